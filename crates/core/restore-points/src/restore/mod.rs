//! The decisions of a mirror whose source is a bucket: an *attached* bucket, or the restore of a cluster or a topic.
//!
//! ```text
//!   log start            stable end       end
//!   │ inherited objects │ appended batches │ seal: aborts, producer reset
//! ```
//!
//! A new partition *inherits* the source's tiered objects through a manifest of its own. Its leader appends everything
//! else at the source's offsets, and seals the log, as in any mirror. Once the topic is writable, the tier's writer
//! copies the inherited objects.
//!
//! Objects are inherited only when the topic is created, because one log cannot alternate between the source's leader
//! epochs and its own.

pub mod copy;
pub mod groups;
pub mod inherit;
pub mod items;
pub mod lineage;
pub mod log;
pub mod phases;
pub mod selection;
pub mod sources;
pub mod takeover;
#[cfg(test)]
mod tests;
pub mod topics;
