//! The decisions of a mirror whose source is a bucket: an *attached* bucket, or the restore of a whole cluster.
//!
//! ```text
//!   log start            stable end       end
//!   │ inherited objects │ appended batches │ seal: aborts, producer reset
//! ```
//!
//! A new partition *inherits* the source's tiered objects through a manifest of its own. Its leader appends everything
//! else at the source's offsets, and seals the log, as in any mirror.

pub mod groups;
pub mod items;
pub mod lineage;
pub mod log;
#[cfg(test)]
mod tests;
pub mod topics;
