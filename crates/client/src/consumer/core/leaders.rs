//! Tracks the leader of each partition, and reacts to changes.

use std::sync::Arc;

use klamm_types::{Moment, TopicId};

use super::Core;
use super::partition::{Leader, Phase, Position};
use super::source::Source;
use crate::consumer::config::{OffsetReset, Start};
use crate::consumer::error::{ConsumeError, Obstacle};
use crate::consumer::record::TopicPartition;
use crate::metadata::Cluster;

/// What the cluster metadata says about a partition.
enum Word {
    Leader(Leader, TopicId),
    /// There is no leader at the moment.
    Missing(Obstacle),
    /// The partition cannot be read, and a retry does not help.
    Refused(ConsumeError),
}

fn word(cluster: &Cluster, key: &TopicPartition) -> Word {
    let Some(topic) = cluster.topics.get(&key.topic) else {
        return Word::Missing(Obstacle::UnknownPartition);
    };
    if let Some(code) = topic.error {
        if code.is_retriable() {
            return Word::Missing(Obstacle::UnknownPartition);
        }
        return Word::Refused(ConsumeError::Refused {
            partition: key.clone(),
            code,
        });
    }
    let Some(partition) = topic.partition(key.partition) else {
        return Word::Missing(Obstacle::UnknownPartition);
    };
    match partition.leader.filter(|leader| cluster.brokers.contains_key(leader)) {
        Some(node) => Word::Leader(
            Leader {
                node,
                epoch: partition.leader_epoch,
            },
            topic.id,
        ),
        None => Word::Missing(Obstacle::NoLeader),
    }
}

impl Core {
    /// Applies the current metadata to all partitions.
    pub(super) fn adopt_leaders(&mut self, now: Moment) {
        let cluster = Arc::clone(&self.cluster);
        self.unadopted = false;
        for key in self.assignment() {
            match word(&cluster, &key) {
                Word::Leader(leader, topic_id) => {
                    self.adopt_topic(&key, topic_id);
                    self.adopt_leader(&key, leader);
                    self.check_follower(now, &key);
                }
                Word::Missing(obstacle) => {
                    if let Some(partition) = self.partitions.get_mut(&key) {
                        partition.has_leader = false;
                        partition.hinder(now, obstacle);
                    }
                }
                Word::Refused(failure) => self.stop(&key, failure),
            }
        }
    }

    fn adopt_leader(&mut self, key: &TopicPartition, leader: Leader) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        partition.has_leader = true;
        let Some(before) = partition.leader.replace(leader) else {
            return;
        };
        if before == leader {
            return;
        }
        // Responses of the former leader are ignored, and the new one is asked at once.
        partition.set_asked(None);
        partition.retry_at = Moment::default();
        partition.source = Source::Leader;
        self.release(key);
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        if before.epoch == leader.epoch || !matches!(partition.phase, Phase::Fetch) {
            return;
        }
        let read = partition
            .position
            .is_some_and(|position| position.epoch.0 >= 0 && position.epoch < leader.epoch);
        // Buffered batches are dropped and fetched again, so that only the position has to be validated.
        self.drop_buffer(key);
        if let Some(partition) = self.partitions.get_mut(key).filter(|_| read) {
            partition.phase = Phase::Validate { asked: None };
        }
    }

    /// Resets the partition if its topic was deleted and created again: the old position is meaningless there.
    fn adopt_topic(&mut self, key: &TopicPartition, topic_id: TopicId) {
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let before = partition.topic_id.replace(topic_id);
        if !before.is_some_and(|before| before != topic_id && before != TopicId::ZERO && topic_id != TopicId::ZERO) {
            return;
        }
        partition.leader = None;
        partition.source = Source::Leader;
        partition.set_asked(None);
        (partition.high_watermark, partition.readable_end, partition.log_start) = (None, None, None);
        // The old position must not be committed for the new topic.
        partition.processed = None;
        self.unfinished.forget(key);
        if let Some(position) = partition.position.take() {
            self.drop_buffer(key);
            tracing::warn!(partition = %key, "the topic was replaced by another of the same name");
            self.leave(key, position, ConsumeError::TopicReplaced { partition: key.clone() });
        }
    }

    /// Applies `offset_reset` to a position that is not in the log. The buffer need not be empty; it is returned first.
    pub(super) fn leave(&mut self, key: &TopicPartition, position: Position, failure: ConsumeError) {
        let start = match self.config.offset_reset {
            OffsetReset::Error => return self.stop(key, failure),
            OffsetReset::Earliest => Start::Earliest,
            OffsetReset::Latest => Start::Latest,
        };
        tracing::warn!(partition = %key, offset = %position.offset, ?start, "the position is out of range");
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.phase = Phase::Lookup { start, asked: None };
            partition.is_resetting = start == Start::Latest;
        }
    }

    /// Sends no more requests for the partition until the program seeks.
    pub(super) fn stop(&mut self, key: &TopicPartition, failure: ConsumeError) {
        self.release(key);
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.phase = Phase::Stopped(failure);
        }
    }
}
