//! What somebody may do with the registry.

/// Asked by every route, as the request's `Extension<Arc<dyn Permits>>`. A request without one is refused.
pub trait Permits: Send + Sync {
    /// Whether subjects and schemas may be read. Subjects that may not be read don't appear in lists.
    fn may_read(&self, subject: &str) -> bool;
    /// Whether schemas of this subject may be registered and deleted, and its own level and mode set, except for the
    /// mode IMPORT.
    fn may_write(&self, subject: &str) -> bool;
    /// Whether the level and the mode of all subjects may be set, and the mode IMPORT.
    fn may_configure(&self) -> bool;
}
