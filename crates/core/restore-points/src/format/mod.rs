//! The objects of a backup: their keys and their contents.
//!
//! ```text
//! GENERATION/cluster/points/ROUND-PARENT-TIME-UNTIL.point              each partition's bounds and index
//! GENERATION/cluster/metadata/ROUND-RANDOM.metadata                    topics, settings, users, ACLs and quotas
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-RANDOM.index  the partition's objects
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-RANDOM.data   batches, in the format of tiered storage
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-KIND.progress the index of an unfinished upload
//! ```
//!
//! `ROUND` is the round that has written the object; later points refer to it while it is unchanged. A point is stored
//! after everything that it names, so every listed point is complete.

mod index;
pub mod keys;
mod messages;
pub mod metadata;
mod point;

pub(crate) use index::is_dense;
pub use index::{Chain, Index};
pub use keys::PointName;
pub use point::{Bounds, Entry, Point, PointTopic};
