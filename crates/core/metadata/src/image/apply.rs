//! Applies records to an image. Only this module changes an image.
//!
//! Every record is checked against the image. If one does not fit, two nodes disagree about the same log, and the node
//! must stop. Nothing is decided here.

mod mirrors;
mod partitions;
mod parts;
mod storage;
mod topics;

use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{
    self as schema, BrokerStep, Cause, MetadataBatch, MetadataRecord, ResourceType,
};
use klamm_metadata_records::{BadField, uuid};
use klamm_types::{BrokerEpoch, ClusterId, DirectoryId, Incarnation, NodeId, PartitionId, ProducerId, TopicId};

use super::content::default_or_group;
use super::plans::Plans;
use super::setup::Setup;
use super::{BrokerState, Directory, FeatureRange, Image, Listener, Resource};
use crate::access::AccessRule;
use crate::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX, RECORD_VERSION};
use crate::history::{BrokerEntry, ControllerEntry, Reason, Unreadable};

pub(crate) use parts::split_batch;

/// Why a record could not be applied. The node must stop, because its metadata would differ from the others'.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    #[error("applying entry {index}: unknown kind of record; a newer version of Klamm is needed")]
    UnknownRecord { index: u64 },
    #[error("applying entry {index}: a record of version {version}; this version of Klamm only supports version 1")]
    UnknownVersion { index: u64, version: u32 },
    #[error("applying entry {index}: this version of Klamm does not support the metadata level {level}")]
    UnknownLevel { index: u64, level: u32 },
    #[error("applying entry {index} after entry {applied}: entries must be consecutive")]
    OutOfOrder { index: u64, applied: u64 },
    #[error("applying entry {index}: {kind} {what}")]
    DoesNotFit {
        index: u64,
        kind: &'static str,
        what: &'static str,
    },
    #[error("applying entry {index}: a malformed record")]
    Malformed {
        index: u64,
        #[source]
        source: BadField,
    },
}

/// Why a record does not fit. The caller adds the index of the entry.
enum Misfit {
    Kind(&'static str, &'static str),
    Unknown,
    Version(u32),
    Level(u32),
    Field(BadField),
}

impl From<BadField> for Misfit {
    fn from(source: BadField) -> Misfit {
        Misfit::Field(source)
    }
}

type Applied = Result<(), Misfit>;

impl Image {
    /// Applies one committed entry. After an error the image must not be used any more.
    pub fn apply_batch(&mut self, index: u64, term: u64, batch: &MetadataBatch) -> Result<(), ApplyError> {
        if index <= self.applied_index {
            return Err(ApplyError::OutOfOrder {
                index,
                applied: self.applied_index,
            });
        }
        for record in &batch.records {
            self.apply_at(index, record)?;
        }
        self.applied_index = index;
        self.applied_term = term;
        Ok(())
    }

    /// Applies one record without changing the applied index, to preview an entry before it is committed.
    pub fn apply(&mut self, record: &MetadataRecord) -> Result<(), ApplyError> {
        self.apply_at(self.applied_index.saturating_add(1), record)
    }

    pub(super) fn set_applied(&mut self, index: u64, term: u64) {
        self.applied_index = index;
        self.applied_term = term;
    }

    fn apply_at(&mut self, index: u64, record: &MetadataRecord) -> Result<(), ApplyError> {
        self.apply_record(record).map_err(|misfit| match misfit {
            Misfit::Kind(kind, what) => ApplyError::DoesNotFit { index, kind, what },
            Misfit::Unknown => ApplyError::UnknownRecord { index },
            Misfit::Version(version) => ApplyError::UnknownVersion { index, version },
            Misfit::Level(level) => ApplyError::UnknownLevel { index, level },
            Misfit::Field(source) => ApplyError::Malformed { index, source },
        })
    }

    fn apply_record(&mut self, record: &MetadataRecord) -> Applied {
        if record.version != RECORD_VERSION {
            return Err(Misfit::Version(record.version));
        }
        if !parts::is_part(record) {
            self.parts.clear();
        }
        match record.record.as_ref().ok_or(Misfit::Unknown)? {
            Record::BatchPart(part) => self.apply_part(part),
            Record::NoOp(schema::NoOp {}) => Ok(()),
            Record::ClusterIdentity(identity) => self.apply_cluster_identity(identity),
            Record::FirstLevel(first) => {
                self.first_level = Some(first.level);
                Ok(())
            }
            Record::FeatureLevel(feature) => self.apply_feature_level(feature),
            Record::RegisterBroker(broker) => self.apply_register_broker(broker),
            Record::UnregisterBroker(broker) => self.apply_unregister_broker(broker),
            Record::BrokerChange(change) => self.apply_broker_change(change),
            Record::BrokerEpochFloor(floor) => self.apply_broker_epoch_floor(floor),
            Record::Demotion(mark) => self
                .set_demotion(mark)
                .then_some(())
                .ok_or(Misfit::Kind("Demotion", "names no registered broker")),
            Record::Topic(topic) => self.apply_topic(topic),
            Record::RenameTopic(topic) => self.apply_rename_topic(topic),
            Record::RemoveTopic(topic) => self.apply_remove_topic(topic),
            Record::Partition(partition) => self.apply_partition(partition),
            Record::PartitionChange(change) => self.apply_partition_change(change),
            Record::Config(config) => self.apply_config(config),
            Record::ProducerIds(ids) => self.apply_producer_ids(ids),
            change @ (Record::UserScramCredential(_)
            | Record::RemoveUserScramCredential(_)
            | Record::AccessRule(_)
            | Record::RemoveAccessRule(_)) => self.apply_security(change),
            Record::ClientQuota(quota) => self.apply_quota(quota),
            Record::ClusterName(name) => self.setup_mut().map(|setup| setup.set_name(name)),
            Record::NodeDefaults(defaults) => self.setup_mut().map(|setup| setup.set_defaults(defaults)),
            Record::InitialItemCreated(item) => self.setup_mut().map(|setup| setup.set_created(item)),
            Record::Plan(plan) => self.plans_mut().map(|plans| plans.set_plan(plan)),
            Record::PlanDecision(decision) => self.plans_mut().map(|plans| plans.add_decision(decision)),
            Record::RemovedBroker(broker) => self.plans_mut().map(|plans| plans.add_removed(broker)),
            Record::MirrorLink(link) => self.apply_mirror_link(link),
            Record::RemoveMirrorLink(link) => self.apply_remove_mirror_link(link),
            Record::MirrorExclusion(exclusion) => self.apply_mirror_exclusion(exclusion),
            Record::MirrorRule(rule) => self.apply_mirror_rule(rule),
            Record::MirrorTopic(topic) => self.apply_mirror_topic(topic),
            Record::MirrorPartition(partition) => self.apply_mirror_partition(partition),
            Record::BucketOrigin(origin) => self.apply_bucket_origin(origin),
            storage @ (Record::DirectoryTarget(_)
            | Record::Generation(_)
            | Record::PartitionTier(_)
            | Record::TierPurge(_)
            | Record::BackupState(_)) => self.apply_storage(storage),
            history => self.apply_history(history),
        }
    }

    fn apply_quota(&mut self, quota: &schema::ClientQuota) -> Applied {
        if !self.has_operations() {
            return Err(Misfit::Kind(
                "ClientQuota",
                "needs a higher metadata level than the cluster has",
            ));
        }
        let applied = Arc::make_mut(&mut self.quotas).apply(quota);
        applied.ok_or(Misfit::Kind("ClientQuota", "is malformed"))
    }

    fn plans_mut(&mut self) -> Result<&mut Plans, Misfit> {
        if self.has_operations() {
            Ok(Arc::make_mut(&mut self.plans))
        } else {
            Err(Misfit::Kind(
                "a plan",
                "needs a higher metadata level than the cluster has",
            ))
        }
    }

    fn setup_mut(&mut self) -> Result<&mut Setup, Misfit> {
        match self.lacks_setup() {
            Some(_) => Err(Misfit::Kind(
                "a node's setup",
                "needs a higher metadata level than the cluster has",
            )),
            None => Ok(Arc::make_mut(&mut self.setup)),
        }
    }

    fn apply_cluster_identity(&mut self, identity: &schema::ClusterIdentity) -> Applied {
        let id = ClusterId(uuid("cluster_id", &identity.cluster_id)?);
        if self.cluster_id.is_some_and(|known| known != id) {
            return Err(Misfit::Kind("ClusterIdentity", "names another cluster"));
        }
        self.cluster_id = Some(id);
        Ok(())
    }

    fn apply_feature_level(&mut self, feature: &schema::FeatureLevel) -> Applied {
        if feature.name == METADATA_LEVEL && feature.level > METADATA_LEVEL_MAX {
            return Err(Misfit::Level(feature.level));
        }
        let features = Arc::make_mut(&mut self.features);
        if feature.level == 0 {
            features.remove(&feature.name);
        } else {
            features.insert(feature.name.clone(), feature.level);
        }
        if !self.keeps_history() {
            self.history = Arc::default();
        }
        if !self.has_security() {
            self.users = Arc::default();
            self.access = Arc::default();
        }
        if !self.has_operations() {
            self.quotas = Arc::default();
        }
        if self.lacks_setup().is_some() {
            self.setup = Arc::default();
        }
        Ok(())
    }

    fn apply_register_broker(&mut self, message: &schema::RegisterBroker) -> Applied {
        let misfit = |what| Misfit::Kind("RegisterBroker", what);
        let epoch = BrokerEpoch(message.broker_epoch);
        if epoch <= self.highest_broker_epoch {
            return Err(misfit("grants an epoch that is not new"));
        }
        let mut directories = Vec::with_capacity(message.directories.len());
        for bytes in &message.directories {
            directories.push(DirectoryId(uuid("directories", bytes)?));
        }
        let mut listeners = Vec::with_capacity(message.listeners.len());
        for listener in &message.listeners {
            listeners.push(Listener::from_message(listener).ok_or_else(|| misfit("has a malformed listener"))?);
        }
        let state = BrokerState {
            epoch,
            incarnation: Incarnation(uuid("incarnation", &message.incarnation)?),
            fenced: message.fenced,
            disk_full: message.disk_full,
            demotion: self
                .broker(NodeId(message.broker))
                .and_then(BrokerState::demotion_after_restart),
            in_controlled_shutdown: message.in_controlled_shutdown,
            listeners,
            grpc_address: message.grpc_address.clone(),
            http_port: u16::try_from(message.http_port).map_err(|_| misfit("has an HTTP port above 65535"))?,
            rack: message.rack.clone(),
            directories,
            directory_states: directory_states(&message.directory_states)?,
            bucket_url: message.bucket_url.clone(),
            features: message.features.iter().map(FeatureRange::from_message).collect(),
            last_unfenced_epoch: BrokerEpoch(message.last_unfenced_epoch),
            cause: cause_of(message.decision.as_ref()),
        };
        self.highest_broker_epoch = epoch;
        let id = NodeId(message.broker);
        Arc::make_mut(&mut self.brokers).insert(id, Arc::new(state));
        self.note_broker(id, epoch, Some(BrokerStep::Registered), message.decision.as_ref());
        Ok(())
    }

    fn apply_unregister_broker(&mut self, message: &schema::UnregisterBroker) -> Applied {
        let id = NodeId(message.broker);
        if self.broker(id).map(|broker| broker.epoch) != Some(BrokerEpoch(message.broker_epoch)) {
            return Err(Misfit::Kind(
                "UnregisterBroker",
                "names a registration that is not current",
            ));
        }
        Arc::make_mut(&mut self.brokers).remove(&id);
        let epoch = BrokerEpoch(message.broker_epoch);
        self.note_broker(id, epoch, Some(BrokerStep::Unregistered), message.decision.as_ref());
        Arc::make_mut(&mut self.history).broker_departed(&self.brokers);
        Ok(())
    }

    fn apply_broker_change(&mut self, message: &schema::BrokerChange) -> Applied {
        let epoch = BrokerEpoch(message.broker_epoch);
        let working = directories(&message.working_directories)?;
        let id = NodeId(message.broker);
        let broker = Arc::make_mut(&mut self.brokers)
            .get_mut(&id)
            .filter(|broker| broker.epoch == epoch)
            .ok_or(Misfit::Kind("BrokerChange", "names a registration that is not current"))?;
        let old = Arc::clone(broker);
        let broker = Arc::make_mut(broker);
        broker.fenced = message.fenced;
        broker.disk_full = message.disk_full;
        broker.in_controlled_shutdown = message.in_controlled_shutdown;
        broker.cause = cause_of(message.decision.as_ref());
        if !working.is_empty() {
            broker.directories = working;
        }
        if !message.directory_states.is_empty() {
            broker.directory_states = directory_states(&message.directory_states)?;
        }
        if message.bucket_url.is_some() {
            broker.bucket_url.clone_from(&message.bucket_url);
        }
        if !broker.fenced {
            broker.last_unfenced_epoch = epoch;
            for directory in broker.directory_states.iter_mut().filter(|one| !one.offline) {
                directory.last_unfenced_epoch = epoch;
            }
        }
        let step = BrokerEntry::step(&old, broker);
        self.note_broker(id, epoch, step, message.decision.as_ref());
        Ok(())
    }

    fn apply_broker_epoch_floor(&mut self, floor: &schema::BrokerEpochFloor) -> Applied {
        self.highest_broker_epoch = self.highest_broker_epoch.max(BrokerEpoch(floor.broker_epoch));
        Ok(())
    }

    fn check_operations_level(&self, kind: &'static str) -> Applied {
        if self.has_operations() {
            Ok(())
        } else {
            Err(Misfit::Kind(kind, "needs a higher metadata level than the cluster has"))
        }
    }

    fn apply_config(&mut self, message: &schema::Config) -> Applied {
        let misfit = |what| Misfit::Kind("Config", what);
        let mut name = message.name.as_str();
        let resource = match ResourceType::try_from(message.resource_type) {
            Ok(ResourceType::Topic) => Resource::Topic(Arc::from(message.resource_name.as_str())),
            Ok(ResourceType::Broker) if message.resource_name.is_empty() => {
                let (resource, setting) = default_or_group(name);
                name = setting;
                resource
            }
            Ok(ResourceType::Broker) => {
                let id = message
                    .resource_name
                    .parse()
                    .map_err(|_| misfit("names no broker id"))?;
                Resource::Broker(NodeId(id))
            }
            Ok(ResourceType::Unknown) | Err(_) => return Err(Misfit::Unknown),
        };
        if let Resource::Topic(name) = &resource
            && !self.topic_ids.contains_key(name)
        {
            return Err(misfit("names no topic"));
        }
        let configs = Arc::make_mut(&mut self.configs);
        let settings = Arc::make_mut(configs.entry(resource.clone()).or_default());
        match &message.value {
            Some(value) => settings.insert(name.to_string(), value.clone()),
            None => settings.remove(name),
        };
        if settings.is_empty() {
            configs.remove(&resource);
        }
        Ok(())
    }

    fn apply_producer_ids(&mut self, message: &schema::ProducerIds) -> Applied {
        let next = ProducerId(message.next_producer_id);
        if next <= self.next_producer_id {
            return Err(Misfit::Kind("ProducerIds", "assigns ids a second time"));
        }
        self.next_producer_id = next;
        Ok(())
    }

    /// Applies a change of the users or the ACLs. Fails if the metadata level has none.
    fn apply_security(&mut self, record: &Record) -> Applied {
        if !self.has_security() {
            return Err(Misfit::Kind(
                "a user or an ACL",
                "needs a higher metadata level than the cluster has",
            ));
        }
        let (kind, changed) = match record {
            Record::UserScramCredential(credential) => {
                let changed = Arc::make_mut(&mut self.users).set(credential);
                ("UserScramCredential", changed)
            }
            Record::RemoveUserScramCredential(credential) => {
                let changed = Arc::make_mut(&mut self.users).remove(credential);
                ("RemoveUserScramCredential", changed)
            }
            Record::AccessRule(rule) => {
                let changed = Arc::make_mut(&mut self.access).insert(read_rule(rule)?);
                ("AccessRule", changed)
            }
            Record::RemoveAccessRule(rule) => {
                let changed = Arc::make_mut(&mut self.access).remove(read_rule(rule)?);
                ("RemoveAccessRule", changed)
            }
            _ => return Err(Misfit::Unknown),
        };
        changed.map_err(|what| Misfit::Kind(kind, what))
    }

    pub(super) fn note_broker(
        &mut self,
        broker: NodeId,
        broker_epoch: BrokerEpoch,
        step: Option<BrokerStep>,
        decision: Option<&schema::Decision>,
    ) {
        let Some(step) = step.filter(|_| self.keeps_history()) else {
            return;
        };
        let entry = BrokerEntry {
            reason: Reason::from_message(decision),
            broker_epoch,
            step,
        };
        Arc::make_mut(&mut self.history).broker_changed(broker, entry);
    }

    /// Applies a change of controller, or a history from a snapshot. Fails if the metadata level has no histories.
    fn apply_history(&mut self, record: &Record) -> Applied {
        let unreadable = |kind| move |Unreadable(what)| Misfit::Kind(kind, what);
        if !self.keeps_history() {
            return Err(Misfit::Kind(
                "a history",
                "needs a higher metadata level than the cluster has",
            ));
        }
        let history = Arc::make_mut(&mut self.history);
        match record {
            Record::ControllerChange(change) => {
                let entry = ControllerEntry::from_message(change);
                history.controller_changed(entry);
                Ok(())
            }
            Record::HistoryText(text) => history.set_text(text).map_err(unreadable("HistoryText")),
            Record::PartitionHistory(message) => {
                let kind = "PartitionHistory";
                let topic = TopicId(uuid("topic_id", &message.topic_id)?);
                let known = self.topics.get(&topic);
                if known.is_none_or(|topic| topic.partition(PartitionId(message.partition)).is_none()) {
                    return Err(Misfit::Kind(kind, "names no partition"));
                }
                history.set_partition(topic, message).map_err(unreadable(kind))
            }
            Record::BrokerHistory(message) => history.set_broker(message).map_err(unreadable("BrokerHistory")),
            Record::ControllerHistory(message) => {
                let kind = "ControllerHistory";
                history.set_controllers(message).map_err(unreadable(kind))
            }
            _ => Err(Misfit::Unknown),
        }
    }
}

fn directories(messages: &[klamm_metadata_records::Bytes]) -> Result<Vec<DirectoryId>, BadField> {
    messages
        .iter()
        .map(|bytes| uuid("directories", bytes).map(DirectoryId))
        .collect()
}

fn directory_states(messages: &[schema::Directory]) -> Result<Vec<Directory>, BadField> {
    messages.iter().map(Directory::from_message).collect()
}

fn cause_of(decision: Option<&schema::Decision>) -> Cause {
    decision.map_or(Cause::Unknown, schema::Decision::cause)
}

fn read_rule(message: &schema::AccessRule) -> Result<AccessRule<'_>, Misfit> {
    AccessRule::from_message(message).map_err(|_| Misfit::Kind("an ACL", "has an unknown code"))
}
