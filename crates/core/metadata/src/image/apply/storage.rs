//! Applies the records about the bucket and about moves between data directories.

use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::{metadata as schema, uuid};
use klamm_types::{DirectoryId, NodeId, Offset, PartitionId, TopicId, TopicPartition};

use super::{Applied, Misfit};
use crate::image::{BucketGeneration, DirectoryTarget, Image, PartitionState, TierPointer, TierPurge};

impl Image {
    pub(super) fn apply_storage(&mut self, record: &Record) -> Applied {
        if !self.has_storage() {
            return Err(Misfit::Kind(
                "a record about storage",
                "needs a higher metadata level than the cluster has",
            ));
        }
        match record {
            Record::DirectoryTarget(target) => self.apply_directory_target(target)?,
            Record::Generation(generation) => {
                Arc::make_mut(&mut self.tiers).generation = Some(BucketGeneration::from_message(generation)?);
            }
            Record::PartitionTier(tier) => self.apply_partition_tier(tier)?,
            Record::TierPurge(message) => {
                let purge = TierPurge::from_message(message)?;
                let purges = Arc::make_mut(&mut Arc::make_mut(&mut self.tiers).purges);
                if message.finished {
                    purges.remove(&purge.topic);
                } else {
                    purges.insert(purge.topic, Arc::new(purge));
                };
            }
            Record::BackupState(state) => Arc::make_mut(&mut self.tiers).backup = state.clone(),
            _ => return Err(Misfit::Unknown),
        }
        Ok(())
    }

    fn existing_partition(&self, kind: &'static str, topic: &[u8], partition: i32) -> Result<TopicPartition, Misfit> {
        let (topic, partition) = (TopicId(uuid("topic_id", topic)?), PartitionId(partition));
        match self.partition(topic, partition) {
            Some(_) => Ok(TopicPartition { topic, partition }),
            None => Err(Misfit::Kind(kind, "names no partition")),
        }
    }

    fn apply_partition_tier(&mut self, message: &schema::PartitionTier) -> Applied {
        let key = self.existing_partition("PartitionTier", &message.topic_id, message.partition)?;
        if message.disabled_end > self.disabled_tier_end(key).0 {
            let ends = Arc::make_mut(&mut Arc::make_mut(&mut self.tiers).disabled_ends);
            ends.insert(key, Offset(message.disabled_end));
        }
        let topics = Arc::make_mut(&mut Arc::make_mut(&mut self.tiers).pointers);
        let pointers = Arc::make_mut(topics.entry(key.topic).or_default());
        match &message.pointer {
            Some(pointer) => pointers.insert(key.partition, Arc::new(TierPointer::from_message(pointer))),
            None => pointers.remove(&key.partition),
        };
        if pointers.is_empty() {
            topics.remove(&key.topic);
        }
        Ok(())
    }

    fn apply_directory_target(&mut self, message: &schema::DirectoryTarget) -> Applied {
        let key = self.existing_partition("DirectoryTarget", &message.topic_id, message.partition)?;
        let replica = (key, NodeId(message.broker));
        let targets = Arc::make_mut(&mut self.directory_targets);
        if message.directory.is_empty() {
            targets.remove(&replica);
        } else {
            let directory = DirectoryId(uuid("directory", &message.directory)?);
            let id = message.id;
            targets.insert(replica, DirectoryTarget { directory, id });
        }
        Ok(())
    }

    /// A target ends when its replica arrives in any directory, or leaves the broker.
    pub(super) fn end_targets(&mut self, key: TopicPartition, old: &PartitionState, new: &PartitionState) {
        if self.directory_targets.is_empty() {
            return;
        }
        for &broker in old.replicas.iter().chain(&new.replicas) {
            if old.directory_of(broker) != new.directory_of(broker) && self.directory_target(key, broker).is_some() {
                Arc::make_mut(&mut self.directory_targets).remove(&(key, broker));
            }
        }
    }

    pub(super) fn forget_storage(&mut self, topic: TopicId) {
        if self.tiers.pointers.contains_key(&topic) {
            Arc::make_mut(&mut Arc::make_mut(&mut self.tiers).pointers).remove(&topic);
        }
        if self.tiers.disabled_ends.keys().any(|key| key.topic == topic) {
            Arc::make_mut(&mut Arc::make_mut(&mut self.tiers).disabled_ends).retain(|key, _| key.topic != topic);
        }
        if self.directory_targets.keys().any(|(key, _)| key.topic == topic) {
            Arc::make_mut(&mut self.directory_targets).retain(|(key, _), _| key.topic != topic);
        }
    }
}
