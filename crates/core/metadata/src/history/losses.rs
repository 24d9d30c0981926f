//! Finds the elections that may have lost committed records, so that brokers keep their copies of these records.

use klamm_metadata_records::metadata::Cause;
use klamm_types::{LeaderEpoch, NodeId, TopicPartition};

use super::PartitionEntry;
use crate::image::Image;

/// After these events, an election may compare the other logs without the replica's own.
const LOG_UNAVAILABLE: [Cause; 4] = [
    Cause::Unregistered,
    Cause::Damage,
    Cause::ReplicaStopped,
    Cause::Directory,
];

impl Image {
    /// The leader epoch after which every election is known to have been clean. The current leader has all committed
    /// records of this epoch and later ones. Unverified elections count as unclean, and so do elections that the history
    /// has dropped.
    pub fn clean_since(&self, id: TopicPartition) -> LeaderEpoch {
        let history = self.partition_history(id.topic, id.partition);
        let is_risky = |entry: &&PartitionEntry| entry.possible_loss || entry.reason.cause == Cause::UnverifiedElection;
        match (history.iter().rfind(is_risky), history.first()) {
            (Some(election), _) => election.after.leader_epoch,
            (None, Some(oldest)) => oldest.before.leader_epoch,
            (None, None) => self
                .partition(id.topic, id.partition)
                .map_or(LeaderEpoch(i32::MAX), |state| state.leader_epoch),
        }
    }

    /// Whether an unclean election ignored this broker's complete log, and the broker has not been in sync since.
    pub fn was_passed_over(&self, id: TopicPartition, broker: NodeId) -> bool {
        let history = self.partition_history(id.topic, id.partition);
        let mut out_of_sync = history
            .iter()
            .rev()
            .take_while(|entry| !entry.after.isr.contains(&broker));
        let was_unavailable = out_of_sync
            .clone()
            .any(|entry| entry.reason.broker == Some(broker) && LOG_UNAVAILABLE.contains(&entry.reason.cause));
        out_of_sync.any(|entry| {
            let was_complete = entry.before.isr.contains(&broker) || entry.before.elr.contains(&broker);
            let was_candidate = entry.before.last_known_elr.contains(&broker);
            let has_compared_logs = entry.reason.cause == Cause::LastKnownElection && !was_unavailable;
            entry.possible_loss && (was_complete || (was_candidate && !has_compared_logs))
        })
    }
}
