//! The part of the backend for this broker's scrub and repairs. The caller checks access.

use std::time::Duration;

use futures_util::future::BoxFuture;
pub use klamm_partition::repair::{Attempt, GiveUp, Obstacle};
use klamm_types::{TopicId, TopicPartition};

use super::RequestError;

pub trait Scrub: Send + Sync {
    fn status(&self) -> ScrubStatus;

    /// Has the replicas of a topic, or all replicas, read again now. Returns once [`Scrub::status`] counts them.
    fn request(&self, topic: Option<TopicId>, bytes_per_second: u64) -> BoxFuture<'_, Result<(), RequestError>>;

    /// Repairs a replica, and gives up the batches of which no copy exists.
    fn give_up(&self, partition: TopicPartition, order: GiveUp) -> BoxFuture<'_, Result<Vec<Attempt>, RequestError>>;
}

/// The sums over all working data directories.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScrubStatus {
    /// Random, and new at every start.
    pub incarnation: i64,
    /// `None` if the background scrub is off.
    pub interval: Option<Duration>,
    /// Every directory has had a complete pass.
    pub has_pass: bool,
    /// The longest time for which a directory has had no complete pass.
    pub age: Duration,
    pub segments_found: u64,
    pub segments_repaired: u64,
    pub offsets_given_up: u64,
    /// The progress of the requested scrubs.
    pub replicas_left: u64,
    pub bytes_left: u64,
    pub bytes_read: u64,
    pub replicas_skipped: u64,
    pub damage: Vec<DamagedReplica>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedReplica {
    pub partition: TopicPartition,
    pub is_repairing: bool,
    /// The failed attempts; empty before the first one.
    pub attempts: Vec<Attempt>,
}
