//! The requests with which an operator accepts the loss of committed records: a forced election, a purge, and giving up
//! a broker that an election waits for.

use klamm_metadata::Image;
use klamm_metadata_records::metadata::Cause;
use klamm_types::LeaderEpoch;

use super::Metadata;
use crate::broker::ReplicaId;
use crate::world::World;

impl Metadata {
    /// The leader epochs from which on this partition may lack committed records, with an operator's permission.
    pub fn losses(&self, partition: usize) -> impl Iterator<Item = LeaderEpoch> {
        self.losses
            .iter()
            .filter(move |loss| loss.0 == partition)
            .map(|loss| loss.1)
    }

    /// Whether the controller could not rule out a loss at some election, so that brokers keep their logs.
    pub fn may_have_lost(&self, partition: usize) -> bool {
        self.losses(partition).next().is_some() || self.risky_elections.iter().any(|election| election.0 == partition)
    }

    /// Whether this partition's topic was ever deleted for good.
    pub fn was_purged(&self, partition: usize) -> bool {
        self.purged.contains(&self.partitions[partition].topic)
    }

    /// A broker deletes a log. Once the recovery hold is released, that may purge a deleted topic that the metadata lack.
    pub fn note_deleted_log(&mut self, partition: usize) {
        let topic = self.partitions[partition].topic;
        if self.deleted.contains(&topic) && self.image.topic(topic).is_none() && !self.image.has_recovery_hold() {
            self.purged.insert(topic);
        }
    }

    pub(super) fn release_stranded(&mut self) {
        let mut stranded = std::mem::take(&mut self.stranded);
        stranded.retain(|&partition, &mut since| {
            let state = self.state(partition);
            !state.is_some_and(|state| state.leader_epoch > since && state.isr.len() > 1)
        });
        self.stranded = stranded;
    }

    pub fn count_elections(&self, cause: Cause) -> u64 {
        self.risky_elections
            .iter()
            .filter(|election| election.1 == cause)
            .count() as u64
    }
}

impl World {
    /// Notes the topics that the newest entry has purged or restored, and the brokers that it has unregistered.
    pub(super) fn follow_removals(&mut self, before: &Image) {
        let image = self.controller.image.clone();
        let purged = before.topics().keys().filter(|&&id| image.topic(id).is_none());
        self.controller.purged.extend(purged);
        let deleted = &mut self.controller.deleted;
        deleted.extend(image.deleted_topics().map(|deleted| deleted.topic.id));
        deleted.retain(|&id| image.live_topic(id).is_none());
        let restored = before
            .deleted_topics()
            .filter_map(|deleted| image.live_topic(deleted.topic.id));
        self.counts.restored_topics += restored.count() as u64;
        for broker in 0..self.brokers.len() {
            let node = self.brokers[broker].node;
            if before.broker(node).is_none() || image.broker(node).is_some() {
                continue;
            }
            self.counts.unregistered_brokers += 1;
            for partition in 0..self.ledgers.len() {
                let is_forced = before.awaits_registration(node)
                    || before.allows_unclean_election(self.controller.topic_name(partition));
                let known = self.controller.partition(partition);
                if let Some(state) = before.partition(known.topic, known.number)
                    && is_forced
                    && state.leader.is_none()
                    && self.checks().end_on_disk(ReplicaId { broker, partition }).is_some()
                {
                    self.controller.losses.insert((partition, state.leader_epoch.next()));
                }
            }
        }
    }

    /// Recovered metadata may list a topic whose logs were deleted on request.
    pub(super) fn accept_loss_of_purged_topics(&mut self) {
        for partition in 0..self.ledgers.len() {
            if let Some(state) = self.controller.state(partition)
                && self.controller.was_purged(partition)
            {
                self.controller.losses.insert((partition, state.leader_epoch));
            }
        }
    }
}
