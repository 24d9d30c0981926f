//! Frees librdkafka's transactional producer from waiting for a group's former coordinator.
//!
//! The producer caches the group's coordinator, and keeps that entry when the broker leaves the metadata. After its next
//! AddOffsetsToTxn, the producer waits for the removed broker without a timeout. A new lookup starts only
//! when another connection opens or closes.
//!
//! The transaction's coordinator sees that hang as an AddOffsetsToTxn that no EndTxn follows. It closes the idle
//! connection, if the group's coordinator may have moved since the producer's last commit. A producer that was merely
//! slow reconnects, and its commit prevents further prompts.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_broker::api::PromptedClients;
use klamm_coordinator::Outcome;
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_types::{LeaderEpoch, PartitionId, ProducerId};
use tokio::time::Instant;

use crate::api::coordinator::partition_of;
use crate::context::Client;

/// The producer looks for the coordinator at most once a second, and an attempt without a connection counts too. It would
/// ignore an earlier prompt.
const CHECK_INTERVAL: Duration = Duration::from_millis(1500);
/// A forgotten producer may get a needless prompt.
const ENTRIES_MAX: usize = 16_384;

/// A producer, and its group's partition of `__consumer_offsets`. A leader epoch of that partition names a coordinator.
type Key = (ProducerId, PartitionId);

/// The coordinators that the producers of this broker are known to have reached.
#[derive(Debug, Default)]
pub(super) struct KnownCoordinators(BTreeMap<Key, Epochs>);

#[derive(Debug)]
struct Epochs {
    /// The producer has cached no older coordinator.
    reached: LeaderEpoch,
    /// The coordinator at the time of the open transaction's AddOffsetsToTxn.
    pending: LeaderEpoch,
}

/// The state of one connection.
#[derive(Default)]
pub(super) struct Progress {
    /// The producer has started on this connection, and has not added any offsets yet.
    is_new: bool,
    /// The latest AddOffsetsToTxn of the open transaction, and the time of the next check.
    awaited: Option<(Key, Instant)>,
}

impl KnownCoordinators {
    /// `epochs.reached` applies only to a producer without an entry.
    fn add_offsets(&mut self, key: Key, epochs: Epochs) {
        if let Some(known) = self.0.get_mut(&key) {
            known.pending = epochs.pending;
            return;
        }
        if self.0.len() >= ENTRIES_MAX {
            self.0.pop_first();
        }
        self.0.insert(key, epochs);
    }

    fn of_producer(&mut self, producer: ProducerId) -> impl Iterator<Item = &mut Epochs> {
        let keys = (producer, PartitionId(0))..=(producer, PartitionId(i32::MAX));
        self.0.range_mut(keys).map(|(_, epochs)| epochs)
    }

    fn end(&mut self, producer: ProducerId, outcome: Outcome) {
        for epochs in self.of_producer(producer) {
            match outcome {
                Outcome::Commit => epochs.reached = epochs.pending,
                // The former coordinator may have caused the abort, and is then still cached.
                Outcome::Abort => epochs.pending = epochs.reached,
            }
        }
    }

    fn has_reached(&self, key: Key, current: LeaderEpoch) -> bool {
        self.0.get(&key).is_some_and(|epochs| epochs.reached == current)
    }
}

impl Client {
    /// Notes an InitProducerId request without a producer id.
    pub fn note_new_producer(&self) {
        self.peer_state.transaction.lock().is_new = true;
    }

    pub fn note_added_offsets(&self, producer: ProducerId, group: &str) {
        if !self.is_watched_producer() {
            return;
        }
        let image = self.image();
        let Some((partition, state)) = partition_of(&image, OFFSETS_TOPIC, group) else {
            return;
        };
        let mut progress = self.peer_state.transaction.lock();
        progress.awaited = Some(((producer, partition), Instant::now() + CHECK_INTERVAL));
        let pending = state.leader_epoch;
        // A producer's first lookup finds the current coordinator.
        let is_first = std::mem::take(&mut progress.is_new);
        let reached = if is_first { pending } else { LeaderEpoch(0) };
        let mut known = self.shared.prompts.coordinators.lock();
        known.add_offsets((producer, partition), Epochs { reached, pending });
    }

    pub fn note_transaction_end(&self, producer: ProducerId, outcome: Outcome) {
        if self.is_watched_producer() {
            self.peer_state.transaction.lock().awaited = None;
            self.shared.prompts.coordinators.lock().end(producer, outcome);
        }
    }

    /// When the connection should call `take_coordinator_prompt`.
    pub fn next_coordinator_check(&self) -> Option<Instant> {
        self.peer_state.transaction.lock().awaited.map(|(_, due)| due)
    }

    /// Returns whether the connection must be closed. It must have no request in flight.
    pub fn take_coordinator_prompt(&self) -> bool {
        let mut progress = self.peer_state.transaction.lock();
        let Some((key, due)) = progress.awaited.as_mut().filter(|(_, due)| *due <= Instant::now()) else {
            return false;
        };
        *due = Instant::now() + CHECK_INTERVAL;
        let image = self.image();
        let state = image
            .topic_by_name(OFFSETS_TOPIC)
            .and_then(|topic| image.partition(topic.id, key.1));
        let known = self.shared.prompts.coordinators.lock();
        // The producer looks only once, so there must be a coordinator to find.
        let is_due = state.is_some_and(|state| state.leader.is_some() && !known.has_reached(*key, state.leader_epoch));
        self.shared.metrics.coordinator_prompts.add(is_due.into());
        is_due
    }

    fn is_watched_producer(&self) -> bool {
        self.peer_state.drops_unlisted_brokers() && self.shared.settings.prompted_clients != PromptedClients::None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unknown_at(epoch: i32) -> Epochs {
        Epochs {
            reached: LeaderEpoch(0),
            pending: LeaderEpoch(epoch),
        }
    }

    #[test]
    fn only_a_commit_with_offsets_shows_that_the_producer_has_reached_the_coordinator() {
        let mut known = KnownCoordinators::default();
        let key = (ProducerId(7), PartitionId(3));
        known.add_offsets(key, unknown_at(0));
        assert!(known.has_reached(key, LeaderEpoch(0)));
        known.add_offsets(key, unknown_at(1));
        known.end(ProducerId(8), Outcome::Commit);
        known.end(key.0, Outcome::Abort);
        known.end(key.0, Outcome::Commit);
        assert!(!known.has_reached(key, LeaderEpoch(1)));
        known.add_offsets(key, unknown_at(1));
        known.end(key.0, Outcome::Commit);
        known.add_offsets(key, unknown_at(1));
        assert!(known.has_reached(key, LeaderEpoch(1)));
        assert!(!known.has_reached(key, LeaderEpoch(2)));

        for producer in (100..).take(ENTRIES_MAX) {
            known.add_offsets((ProducerId(producer), key.1), unknown_at(1));
        }
        assert_eq!(known.0.len(), ENTRIES_MAX);
        assert!(!known.has_reached(key, LeaderEpoch(1)));
    }
}
