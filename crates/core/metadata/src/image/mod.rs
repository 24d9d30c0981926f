//! The image: the metadata as of the last applied entry. It only changes through [`Image::apply_batch`], on leaders,
//! followers and brokers, after a restart and from a snapshot.
//!
//! Clones are cheap, because maps are shared until they change, so an image can have many readers. The image decides
//! nothing. The causes in records only go to its [history](crate::history).

mod apply;
mod assignment;
mod comparison;
mod content;
mod deleted;
mod delta;
mod demotions;
mod directories;
mod doubts;
mod log_reports;
mod mirrors;
mod obstacles;
mod plans;
mod setup;
mod snapshot;
#[cfg(test)]
mod tests;
mod tiers;
mod validate;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use klamm_metadata_records::metadata::{BatchPart, RenameTopic};
use klamm_types::{BrokerEpoch, ClusterId, NodeId, PartitionId, ProducerId, TopicId};

use crate::access::{AccessRules, ScramCredential, ScramMechanism, Users};
use crate::history::{BrokerEntry, ControllerEntry, History, PartitionEntry};
use crate::quota::Quotas;

pub use apply::ApplyError;
pub(crate) use apply::split_batch;
pub use assignment::Reassignment;
pub(crate) use comparison::{furthest_log, furthest_reported_log};
pub use content::{BrokerState, FeatureRange, LastKnown, Listener, LogEnd, PartitionState, Resource, Topic};
pub(crate) use content::{config_message, directory_bytes};
pub use deleted::{DeletedTopic, deleted_name, is_deleted_name};
pub use delta::{BrokerDelta, Delta, PartitionDelta};
pub(crate) use directories::target_record;
pub use directories::{Directory, DirectoryTarget, is_same_path};
pub use doubts::Doubt;
pub use log_reports::LogRequest;
pub use obstacles::WriteObstacle;
pub use setup::{CLUSTER_NAME_BYTES_MAX, InitialItem};
pub use snapshot::SnapshotError;
pub(crate) use snapshot::partition_message;
pub use tiers::{BucketGeneration, TierPointer, TierPurge};
pub(crate) use tiers::{disabled_record, tier_record};
pub use validate::Violation;

/// Settings that were set explicitly, by name.
pub type Settings = BTreeMap<String, String>;

/// The metadata as of one entry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Image {
    applied_index: u64,
    applied_term: u64,
    cluster_id: Option<ClusterId>,
    first_level: Option<u32>,
    features: Arc<BTreeMap<String, u32>>,
    brokers: Arc<BTreeMap<NodeId, Arc<BrokerState>>>,
    highest_broker_epoch: BrokerEpoch,
    topics: Arc<BTreeMap<TopicId, Arc<Topic>>>,
    topic_ids: Arc<BTreeMap<Arc<str>, TopicId>>,
    /// The topics that are deleted or have been restored.
    renamed: Arc<BTreeMap<TopicId, Arc<RenameTopic>>>,
    configs: Arc<BTreeMap<Resource, Arc<Settings>>>,
    next_producer_id: ProducerId,
    users: Arc<Users>,
    access: Arc<AccessRules>,
    quotas: Arc<Quotas>,
    setup: Arc<setup::Setup>,
    plans: Arc<plans::Plans>,
    mirrors: Arc<mirrors::Mirrors>,
    directory_targets: Arc<directories::Targets>,
    tiers: Arc<tiers::Tiers>,
    history: Arc<History>,
    /// The first parts of a batch that spans several entries.
    parts: Vec<BatchPart>,
}

impl Image {
    /// An image without any entry.
    pub fn new() -> Image {
        Image::default()
    }

    /// The index of the last applied entry; 0 before the first.
    pub fn applied_index(&self) -> u64 {
        self.applied_index
    }

    pub fn applied_term(&self) -> u64 {
        self.applied_term
    }

    /// `None` until the first controller has written it.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster_id
    }

    /// The metadata level at which the cluster was created; `None` below level 9.
    pub fn first_level(&self) -> Option<u32> {
        self.first_level
    }

    /// Finalized levels by feature name.
    pub fn features(&self) -> &BTreeMap<String, u32> {
        &self.features
    }

    /// Registered brokers, including fenced ones.
    pub fn brokers(&self) -> &BTreeMap<NodeId, Arc<BrokerState>> {
        &self.brokers
    }

    pub fn broker(&self, id: NodeId) -> Option<&BrokerState> {
        self.brokers.get(&id).map(Arc::as_ref)
    }

    /// Whether the broker is registered and not fenced.
    pub fn is_alive(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether the broker is alive and not shutting down, so that it may become a leader and join an ISR.
    pub fn may_lead(&self, id: NodeId) -> bool {
        self.broker(id)
            .is_some_and(|broker| !broker.fenced && !broker.in_controlled_shutdown)
    }

    /// Whether all of the broker's working directories are full.
    pub fn is_disk_full(&self, id: NodeId) -> bool {
        self.broker(id).is_some_and(|broker| broker.disk_full)
    }

    /// The highest broker epoch ever granted; 0 before the first.
    pub fn highest_broker_epoch(&self) -> BrokerEpoch {
        self.highest_broker_epoch
    }

    /// All topics that have replicas, including [deleted topics](Image::deleted_topics).
    pub fn topics(&self) -> &BTreeMap<TopicId, Arc<Topic>> {
        &self.topics
    }

    /// Topic ids by name, sorted. Includes deleted topics.
    pub fn topic_ids(&self) -> &BTreeMap<Arc<str>, TopicId> {
        &self.topic_ids
    }

    pub fn topic(&self, id: TopicId) -> Option<&Arc<Topic>> {
        self.topics.get(&id)
    }

    /// Never finds a deleted topic.
    pub fn topic_by_name(&self, name: &str) -> Option<&Arc<Topic>> {
        self.live_topic(*self.topic_ids.get(name)?)
    }

    pub fn partition(&self, topic: TopicId, partition: PartitionId) -> Option<&Arc<PartitionState>> {
        self.topics.get(&topic)?.partition(partition)
    }

    /// Every partition, sorted by topic id and number.
    pub fn partitions(&self) -> impl Iterator<Item = (&Topic, PartitionId, &PartitionState)> {
        self.topics.values().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .zip(0..)
                .map(|(state, number)| (topic.as_ref(), PartitionId(number), state.as_ref()))
        })
    }

    /// All settings that were set explicitly, by resource.
    pub fn configs(&self) -> &BTreeMap<Resource, Arc<Settings>> {
        &self.configs
    }

    /// One setting, if it was set explicitly for this resource.
    pub fn config(&self, resource: &Resource, name: &str) -> Option<&str> {
        self.configs.get(resource)?.get(name).map(String::as_str)
    }

    /// The first producer id that was never assigned.
    pub fn next_producer_id(&self) -> ProducerId {
        self.next_producer_id
    }

    /// The ACLs; none below the metadata level that has them.
    pub fn access(&self) -> &AccessRules {
        &self.access
    }

    /// The ACLs, for those who keep them for longer than the image.
    pub fn shared_access(&self) -> &Arc<AccessRules> {
        &self.access
    }

    /// The client quotas. Images share the pointer until a quota changes.
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }

    /// What a user's password is checked against.
    pub fn scram_credential(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.users.get(user, mechanism)
    }

    /// The credentials of all users, by name, then mechanism.
    pub fn users(&self) -> impl ExactSizeIterator<Item = (&str, &ScramCredential)> {
        self.users.iter()
    }

    /// The last changes of a partition, oldest first. Empty if nothing has changed since it was created.
    pub fn partition_history(&self, topic: TopicId, partition: PartitionId) -> Vec<PartitionEntry> {
        self.history.partition(topic, partition)
    }

    /// The last changes of each broker's state, by broker, oldest first. Includes some brokers that are no longer
    /// registered.
    pub fn broker_history(&self) -> impl Iterator<Item = (NodeId, &BrokerEntry)> {
        self.history.brokers()
    }

    /// The nodes that were the active controller, oldest first.
    pub fn controller_history(&self) -> &VecDeque<ControllerEntry> {
        self.history.controllers()
    }
}
