//! The differences between two images. Effects always come from comparing images, never from reading records. A
//! snapshot and a series of entries that lead to the same image thus have the same effects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{NodeId, PartitionId, TopicId, TopicPartition};

use super::{BrokerState, Image, PartitionState, Resource, Topic};

/// The difference between two images; empty if they are equal.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delta {
    pub brokers: Vec<BrokerDelta>,
    /// Topics that only exist in the new image. Their partitions are not in `partitions`.
    pub topics_created: Vec<Arc<Topic>>,
    /// Topics that only exist in the old image.
    pub topics_deleted: Vec<Arc<Topic>>,
    /// Topics that have another name in the new image, because they were deleted or restored.
    pub topics_renamed: Vec<Arc<Topic>>,
    /// Changed and added partitions of topics that exist in both images.
    pub partitions: Vec<PartitionDelta>,
    /// Resources with different settings, including those of deleted topics.
    pub configs: BTreeSet<Resource>,
    /// The credentials of users.
    pub users_changed: bool,
    pub access_changed: bool,
    pub plan_changed: bool,
    /// A link, a mirrored topic or one of its partitions has a different mirror state.
    pub mirrors_changed: bool,
    /// The topics that exist in both images, with different mirror phases, or left out in only one of them.
    pub mirror_phases: Vec<TopicId>,
    /// The partitions of the new image whose pointers differ. A change of pointer alone is not in `partitions`.
    pub pointers: Vec<TopicPartition>,
    /// The replicas whose directory targets differ. A change of target alone is not in `partitions`.
    pub directory_targets: Vec<(TopicPartition, NodeId)>,
    pub features_changed: bool,
    pub cluster_id_changed: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct BrokerDelta {
    pub broker: NodeId,
    pub before: Option<Arc<BrokerState>>,
    pub after: Option<Arc<BrokerState>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDelta {
    pub topic: TopicId,
    pub partition: PartitionId,
    /// `None` if the partition was added.
    pub before: Option<Arc<PartitionState>>,
    pub after: Arc<PartitionState>,
}

impl Delta {
    pub fn is_empty(&self) -> bool {
        *self == Delta::default()
    }
}

impl Image {
    /// What has changed since `old`. Parts that both images share are skipped without comparing them.
    pub fn changes_since(&self, old: &Image) -> Delta {
        let mut delta = Delta {
            users_changed: self.users != old.users,
            access_changed: self.access != old.access,
            plan_changed: self.plan_revision() != old.plan_revision(),
            features_changed: self.features != old.features,
            cluster_id_changed: self.cluster_id != old.cluster_id,
            ..Delta::default()
        };
        if !Arc::ptr_eq(&self.brokers, &old.brokers) {
            for (broker, before, after) in differences(&old.brokers, &self.brokers) {
                delta.brokers.push(BrokerDelta { broker, before, after });
            }
        }
        if !Arc::ptr_eq(&self.topics, &old.topics) {
            for (_, before, after) in differences(&old.topics, &self.topics) {
                match (before, after) {
                    (Some(before), Some(after)) => {
                        partition_differences(&before, &after, &mut delta.partitions);
                        if before.name != after.name {
                            delta.topics_renamed.push(after);
                        }
                    }
                    (Some(before), None) => delta.topics_deleted.push(before),
                    (None, Some(after)) => delta.topics_created.push(after),
                    (None, None) => {}
                }
            }
        }
        if !Arc::ptr_eq(&self.configs, &old.configs) {
            delta.configs = differences(&old.configs, &self.configs)
                .into_iter()
                .map(|(resource, _, _)| resource)
                .collect();
        }
        if !Arc::ptr_eq(&self.mirrors, &old.mirrors) {
            let topics = differences(&old.mirrors.topics, &self.mirrors.topics);
            delta.mirrors_changed = !topics.is_empty() || self.mirrors.links != old.mirrors.links;
            for (id, _, _) in topics {
                let is_in_both = old.topic(id).is_some() && self.topic(id).is_some();
                let phase = |image: &Image| image.mirrored_topic(id).map(|topic| (topic.phase, topic.is_left_out()));
                if is_in_both && phase(old) != phase(self) {
                    delta.mirror_phases.push(id);
                }
            }
        }
        if self.setup.defaults != old.setup.defaults {
            delta.configs.insert(Resource::ClusterDefaults);
        }
        if !Arc::ptr_eq(&self.tiers.pointers, &old.tiers.pointers) {
            delta.pointers = self.changed_pointers(old);
        }
        if !Arc::ptr_eq(&self.directory_targets, &old.directory_targets) {
            let (before, after) = (&old.directory_targets, &self.directory_targets);
            let replicas: BTreeSet<_> = before.keys().chain(after.keys()).copied().collect();
            let changed = replicas.into_iter().filter(|key| before.get(key) != after.get(key));
            delta.directory_targets = changed.collect();
        }
        delta
    }

    fn changed_pointers(&self, old: &Image) -> Vec<TopicPartition> {
        let mut keys = Vec::new();
        for (topic, before, after) in differences(&old.tiers.pointers, &self.tiers.pointers) {
            let changed = differences(&before.unwrap_or_default(), &after.unwrap_or_default());
            keys.extend(
                changed
                    .into_iter()
                    .map(|(partition, ..)| TopicPartition { topic, partition }),
            );
        }
        keys.retain(|key| self.partition(key.topic, key.partition).is_some());
        keys
    }
}

type Difference<K, V> = (K, Option<Arc<V>>, Option<Arc<V>>);

fn differences<K: Clone + Ord, V: PartialEq>(
    old: &BTreeMap<K, Arc<V>>,
    new: &BTreeMap<K, Arc<V>>,
) -> Vec<Difference<K, V>> {
    let mut found = Vec::new();
    for (key, after) in new {
        match old.get(key) {
            Some(before) if Arc::ptr_eq(before, after) || before == after => {}
            before => found.push((key.clone(), before.cloned(), Some(Arc::clone(after)))),
        }
    }
    for (key, before) in old {
        if !new.contains_key(key) {
            found.push((key.clone(), Some(Arc::clone(before)), None));
        }
    }
    found
}

fn partition_differences(before: &Topic, after: &Topic, found: &mut Vec<PartitionDelta>) {
    for (position, state) in after.partitions.iter().enumerate() {
        let old = before.partitions.get(position);
        if old.is_some_and(|old| Arc::ptr_eq(old, state) || old == state) {
            continue;
        }
        found.push(PartitionDelta {
            topic: after.id,
            partition: PartitionId(i32::try_from(position).unwrap_or(i32::MAX)),
            before: old.cloned(),
            after: Arc::clone(state),
        });
    }
}
