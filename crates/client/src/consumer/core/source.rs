//! Decides whether a partition is fetched from its leader or from a follower in the consumer's rack (KIP-392).
//!
//! The leader chooses the follower. Any failure at the follower returns the partition to the leader with its position
//! unchanged. Offset lookups and validations always go to the leader.

use std::time::Duration;

use klamm_types::{Moment, NodeId};

use super::Core;
use super::partition::{Partition, Phase};
use crate::consumer::record::TopicPartition;

/// The consumer asks the leader for a new choice after this time.
const FOLLOWER_LEASE: Duration = Duration::from_secs(300);
/// How long the consumer stays with the leader after a follower has returned an error.
pub(super) const AFTER_REFUSAL: Duration = Duration::from_secs(1);
/// How long the consumer stays with the leader after a follower was unreachable. Each attempt can cost a timeout.
pub(super) const AFTER_FAILURE: Duration = Duration::from_secs(30);

/// The replica from which a partition is fetched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// The leader, which may redirect the consumer.
    Leader,
    /// The leader. Fetches omit the rack, so that the leader cannot redirect them to the follower that just failed.
    LeaderOnly {
        until: Moment,
    },
    Follower {
        node: NodeId,
        until: Moment,
    },
}

impl Source {
    /// Must not be called while a fetch is in flight, because the source determines how the response is handled.
    pub fn expire(&mut self, now: Moment) {
        if matches!(*self, Source::LeaderOnly { until } | Source::Follower { until, .. } if until <= now) {
            *self = Source::Leader;
        }
    }
}

impl Partition {
    /// The follower that gets the partition's requests in the current phase, if any.
    pub fn follower(&self) -> Option<NodeId> {
        match (self.source, &self.phase) {
            (Source::Follower { node, .. }, Phase::Fetch) => Some(node),
            _ => None,
        }
    }
}

impl Core {
    /// Follows the leader's redirect. Any other redirect is treated as a refusal, so that redirects cannot loop.
    pub(super) fn redirect(&mut self, now: Moment, key: &TopicPartition, node: NodeId) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        if partition.source == Source::Leader && self.cluster.brokers.contains_key(&node) {
            partition.source = Source::Follower {
                node,
                until: now + FOLLOWER_LEASE,
            };
        } else {
            partition.source = Source::LeaderOnly {
                until: now + AFTER_REFUSAL,
            };
            partition.retry_at = now + self.config.retry_backoff;
            self.stale = true;
        }
    }

    /// Returns a partition to its leader for at least `pause`. Returns false if the partition uses no follower.
    pub(super) fn leave_follower(&mut self, now: Moment, key: &TopicPartition, pause: Duration) -> bool {
        let Some(partition) = self.partitions.get_mut(key).filter(|one| one.follower().is_some()) else {
            return false;
        };
        tracing::debug!(partition = %key, "the follower is unavailable; fetching from the leader");
        partition.source = Source::LeaderOnly { until: now + pause };
        self.release(key);
        self.stale = true;
        true
    }

    /// Leaves a follower that has dropped out of the ISR. A frozen follower would otherwise hold the fetch until the
    /// request times out.
    pub(super) fn check_follower(&mut self, now: Moment, key: &TopicPartition) {
        let Some(follower) = self.partitions.get(key).and_then(Partition::follower) else {
            return;
        };
        let state = self
            .cluster
            .topics
            .get(&key.topic)
            .and_then(|topic| topic.partition(key.partition));
        if !state.is_some_and(|state| state.isr.contains(&follower)) {
            self.leave_follower(now, key, AFTER_REFUSAL);
        }
    }
}
