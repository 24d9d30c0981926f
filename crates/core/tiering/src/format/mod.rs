//! The objects in a bucket: their keys and their contents.
//!
//! ```text
//! GENERATION/root                                          the cluster's id and the parent generation
//! GENERATION/claim-RANDOM                                  shows every broker that it has the cluster's bucket
//! GENERATION/probes/heartbeat                              shows other clusters that this one is running
//! GENERATION/writers/…                                     shows a second writer
//! GENERATION/cluster/…                                     backups
//! GENERATION/TOPIC-ID/deleted                              the topic has been deleted
//! GENERATION/TOPIC-ID/PARTITION/EPOCH-BASE-END-RANDOM.data
//! GENERATION/TOPIC-ID/PARTITION/EPOCH-BASE-END-RANDOM.page
//! GENERATION/TOPIC-ID/PARTITION/EPOCH-SEQUENCE-RANDOM.manifest
//! GENERATION/TOPIC-ID/PARTITION/EPOCH-RANDOM.inherited
//! GENERATION/TOPIC-ID/PARTITION/EPOCH-END-SEQUENCE-PARENT-RANDOM.fork
//! ```
//!
//! Keys are relative to the prefix in the bucket's URL. `EPOCH` is the writer's leader epoch.

pub mod envelope;
pub mod keys;
mod listing;
mod manifest;
mod marks;
mod messages;
mod object;
mod repair;
mod root;
#[cfg(test)]
mod tests;

pub use envelope::FormatError;
pub use keys::{Address, KeyName, PartitionPrefix};
pub use listing::{Encoded, Listing, Located, ObjectEntry, PAGE_ENTRIES, Page, PageEntry};
pub use manifest::{Expiry, Manifest, Pointer, Retired, TopicDescription};
pub use marks::{Mark, TieredEnds};
pub use object::{
    BLOCK_BYTES, Block, BuiltObject, Footer, OBJECT_BYTES_MAX, ObjectBuilder, OpenTransaction, ProducerState,
};
pub use repair::salvage;
pub use root::Root;
