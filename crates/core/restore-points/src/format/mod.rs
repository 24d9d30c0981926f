//! The objects of a backup: their keys and their contents.
//!
//! ```text
//! GENERATION/cluster/points/ROUND-PARENT-TIME-UNTIL.point              each partition's bounds and index
//! GENERATION/cluster/metadata/ROUND-RANDOM.metadata                    topics, settings, users, ACLs and quotas
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-RANDOM.index  the partition's objects
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-RANDOM.data   batches, in the format of tiered storage
//! GENERATION/cluster/partitions/TOPIC-ID/PARTITION/ROUND-KIND.progress the index of an unfinished upload
//! GENERATION/cluster/packs/ROUND-RANDOM.pack                           one broker's small data objects, end to end
//! GENERATION/cluster/packs/ROUND-RANDOM.indexes                        one broker's indexes, end to end
//! ```
//!
//! From metadata level 10 on, all indexes are in packs. Lists name a pack's *member* as `PACK/POSITION-SIZE`. Points,
//! metadata and packs of indexes then also have a *spare* copy, `KEY.spare`, so that no single loss hides records.
//!
//! `ROUND` is the round that has written the object; later points refer to it while it is unchanged. A point is stored
//! after everything that it names, so every listed point is complete.

mod index;
pub mod keys;
mod messages;
pub mod metadata;
mod point;

pub use index::{Chain, Index};
pub use keys::{PointName, Wanted};
pub use point::{Bounds, Entry, Point, PointTopic};
