//! Applies the records that create and change partitions.

use std::sync::Arc;

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::uuid;
use klamm_types::{PartitionId, TopicId, TopicPartition};

use super::{Applied, Misfit, directories};
use crate::history::Changed;
use crate::image::{Image, PartitionState};

impl Image {
    pub(super) fn apply_partition(&mut self, message: &schema::Partition) -> Applied {
        let misfit = |what| Misfit::Kind("Partition", what);
        let topic = TopicId(uuid("topic_id", &message.topic_id)?);
        let leadership = message.leadership.as_ref().ok_or_else(|| misfit("has no leadership"))?;
        let mut state = PartitionState {
            replicas: klamm_metadata_records::node_ids(&message.replicas),
            directories: directories(&message.directories)?,
            ..PartitionState::default()
        };
        state.set_leadership(leadership);
        if let Some(assignment) = &message.assignment {
            self.check_operations_level("Partition")?;
            state.set_assignment(assignment);
        }
        if state.directories.len() != state.replicas.len() {
            return Err(misfit("does not name one directory per replica"));
        }
        let topic = Arc::make_mut(&mut self.topics)
            .get_mut(&topic)
            .map(Arc::make_mut)
            .ok_or_else(|| misfit("names no topic"))?;
        if usize::try_from(message.partition) != Ok(topic.partitions.len()) {
            return Err(misfit("is not the topic's next partition"));
        }
        topic.partitions.push(Arc::new(state));
        Ok(())
    }

    pub(super) fn apply_partition_change(&mut self, message: &schema::PartitionChange) -> Applied {
        let misfit = |what| Misfit::Kind("PartitionChange", what);
        let topic = TopicId(uuid("topic_id", &message.topic_id)?);
        let partition = PartitionId(message.partition);
        let old = self.partition(topic, partition).cloned();
        let old = old.ok_or_else(|| misfit("names no partition"))?;
        let mut new = PartitionState::clone(&old);
        new.set_leadership(message.leadership.as_ref().ok_or_else(|| misfit("has no leadership"))?);
        if let Some(assignment) = &message.assignment {
            self.check_operations_level("PartitionChange")?;
            new.set_assignment(assignment);
        }
        if !message.directories.is_empty() {
            new.directories = directories(&message.directories)?;
        }
        if new.directories.len() != new.replicas.len() {
            return Err(misfit("does not name one directory per replica"));
        }
        if new.partition_epoch != old.partition_epoch.next() {
            return Err(misfit("does not follow the partition epoch"));
        }
        if new.leader_epoch < old.leader_epoch || (new.leader_epoch == old.leader_epoch && new.leader != old.leader) {
            return Err(misfit("changes the leader without a new leader epoch"));
        }
        if message.possible_loss {
            self.note_possible_loss(topic);
        }
        self.end_targets(TopicPartition { topic, partition }, &old, &new);
        let changed = Changed {
            old: &old,
            new: &new,
            decision: message.decision.as_ref(),
            possible_loss: message.possible_loss,
        };
        if self.keeps_history() && changed.is_one() {
            Arc::make_mut(&mut self.history).partition_changed(topic, partition, &changed);
        }
        let topic = Arc::make_mut(&mut self.topics).get_mut(&topic).map(Arc::make_mut);
        let slot = topic.and_then(|topic| topic.partitions.get_mut(usize::try_from(partition.0).ok()?));
        *slot.ok_or_else(|| misfit("names no partition"))? = Arc::new(new);
        Ok(())
    }
}
