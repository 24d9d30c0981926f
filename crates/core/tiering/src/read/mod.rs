//! Reads tiered records through a cache in memory.
//!
//! ```text
//! pointer ──► manifest ──► (page) ──► footer ──► block
//! ```
//!
//! A reader asks the [`Cache`] for an offset. The cache looks for the block, then for the footer, and so on, and queues
//! the first item that is missing. The shell runs the [`Download`]s, and the reader asks again. The cache keeps no list
//! of readers, so a download outlives its request and serves every reader.
//!
//! Within one leader epoch, a tiered offset always has the same record. Items are therefore cached by their offsets, and
//! a reader does not start again when an upload replaces the manifest.

mod ahead;
mod block;
mod cache;
mod download;
mod item;
mod pool;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use crate::{Address, FormatError};

pub use block::{Blocks, CachedBlock, Excerpt};
pub use cache::{Cache, Candidate, Statistics};
pub use download::{Download, Downloaded};

/// One partition's tier, as a single metadata image describes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    pub partition: TopicPartition,
    /// The partition's current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// From the pointer's log start to the tiered end.
    pub offsets: Range<Offset>,
    pub max_timestamp: Timestamp,
    pub manifest: Arc<str>,
}

/// What a reader wants from the tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// From the reader's position to the local start.
    pub offsets: Range<Offset>,
    pub bytes_max: usize,
}

/// Describes records from the cache. Once they are in a response, [`Cache::delivered`] needs this value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receipt {
    scope: item::Scope,
    pub offsets: Range<Offset>,
    pub bytes: usize,
}

/// Why tiered records cannot be read at the moment. No failure says anything about the replica or the reader's offset.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// Holds the store's own description.
    #[error("{0}")]
    Unavailable(Arc<str>),
    #[error("the object {0} is missing from the bucket")]
    Missing(Address),
    #[error("the object {0} is shorter than its manifest says")]
    Short(Address),
    #[error("the object {0} is damaged: {1}")]
    Damaged(Address, FormatError),
    #[error("the manifest {manifest} lists no object with offset {offset}")]
    Unlisted { manifest: Arc<str>, offset: Offset },
}

impl Failure {
    /// Whether the bucket's contents are wrong, so that an operator must look.
    pub fn is_damage(&self) -> bool {
        !matches!(self, Failure::Unavailable(_))
    }
}
