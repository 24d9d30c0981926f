//! What somebody may do with the registry.

/// Asked by every route, as the request's `Extension<Arc<dyn Permits>>`. A request without one is refused.
pub trait Permits: Send + Sync {
    /// Whether subjects and schemas may be read. Subjects that may not be read don't appear in lists.
    fn may_read(&self, subject: &str) -> bool;
    /// Whether schemas may be registered under this subject.
    fn may_write(&self, subject: &str) -> bool;
    /// Whether the subject's versions may be deleted or overwritten, and its own settings and mode changed, except to the
    /// mode IMPORT. The subjects in `aliases` stand for this subject.
    ///
    /// # Errors
    /// The permission that is missing.
    fn check_manage(&self, subject: &str, aliases: &[&str]) -> Result<(), String>;
    /// Whether the level and the mode of all subjects may be set, and the mode IMPORT.
    fn may_configure(&self) -> bool;
}
