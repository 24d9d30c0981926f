//! What an image holds: registered brokers, topics with their partitions, and the resources that settings belong to.
//! Each is converted to and from its message here.

use std::sync::Arc;

use klamm_metadata_records::metadata::{self as schema, Cause, ResourceType};
use klamm_metadata_records::{Bytes, id_bytes, node_ids};
use klamm_types::{
    BrokerEpoch, DirectoryId, Incarnation, LeaderEpoch, LogEndOffset, NodeId, PartitionEpoch, PartitionId, TopicId,
};

use super::{Directory, Doubt, Reassignment};

/// A named address at which clients reach the broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// The levels of one feature that the broker supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureRange {
    pub name: String,
    pub min_level: u32,
    pub max_level: u32,
}

/// A broker's last registration and its present state. Whether its session is alive is not part of the metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerState {
    pub epoch: BrokerEpoch,
    pub incarnation: Incarnation,
    /// A fenced broker leads no partition, is in no ISR and is hidden from clients.
    pub fenced: bool,
    /// The broker asked for a controlled shutdown: it does not become a leader and joins no ISR until it registers
    /// again.
    pub in_controlled_shutdown: bool,
    /// The broker refuses writes for lack of space. It stays in its ISRs, but other members are preferred as leaders.
    pub disk_full: bool,
    /// The current demotion or the last one. Unlike the rest, it outlasts the registration.
    pub demotion: Option<schema::Demotion>,
    pub listeners: Vec<Listener>,
    /// host:port of its gRPC server.
    pub grpc_address: String,
    pub http_port: u16,
    pub rack: Option<String>,
    /// The working directories, in the order in which the broker reported them.
    pub directories: Vec<DirectoryId>,
    /// All directories, including offline ones. Empty if the broker has only one, and below metadata level 9.
    pub directory_states: Vec<Directory>,
    pub bucket_url: Option<String>,
    pub features: Vec<FeatureRange>,
    /// The last broker epoch in which the broker was unfenced. A directory that stores an older one has missed writes.
    pub last_unfenced_epoch: BrokerEpoch,
    /// The cause of the last change of this state.
    pub cause: Cause,
}

impl BrokerState {
    pub fn listener(&self, name: &str) -> Option<&Listener> {
        self.listeners.iter().find(|listener| listener.name == name)
    }

    pub(crate) fn to_message(&self, broker: NodeId) -> schema::RegisterBroker {
        schema::RegisterBroker {
            broker: broker.0,
            broker_epoch: self.epoch.0,
            incarnation: id_bytes(self.incarnation.as_bytes()),
            listeners: self.listeners.iter().map(Listener::to_message).collect(),
            grpc_address: self.grpc_address.clone(),
            http_port: u32::from(self.http_port),
            rack: self.rack.clone(),
            directories: directory_bytes(&self.directories),
            directory_states: self.directory_states.iter().map(Directory::to_message).collect(),
            bucket_url: self.bucket_url.clone(),
            features: self.features.iter().map(FeatureRange::to_message).collect(),
            fenced: self.fenced,
            disk_full: self.disk_full,
            in_controlled_shutdown: self.in_controlled_shutdown,
            last_unfenced_epoch: self.last_unfenced_epoch.0,
            decision: Some(schema::Decision {
                cause: self.cause.into(),
                ..schema::Decision::default()
            }),
        }
    }
}

impl Listener {
    pub fn to_message(&self) -> schema::Listener {
        schema::Listener {
            name: self.name.clone(),
            host: self.host.clone(),
            port: u32::from(self.port),
        }
    }

    /// `None` if the port is invalid or the name is empty.
    pub fn from_message(message: &schema::Listener) -> Option<Listener> {
        if message.name.is_empty() {
            return None;
        }
        Some(Listener {
            name: message.name.clone(),
            host: message.host.clone(),
            port: u16::try_from(message.port).ok()?,
        })
    }
}

impl FeatureRange {
    pub fn to_message(&self) -> schema::FeatureRange {
        schema::FeatureRange {
            name: self.name.clone(),
            min_level: self.min_level,
            max_level: self.max_level,
        }
    }

    pub fn from_message(message: &schema::FeatureRange) -> FeatureRange {
        FeatureRange {
            name: message.name.clone(),
            min_level: message.min_level,
            max_level: message.max_level,
        }
    }
}

/// A topic with its partitions, numbered from 0 without gaps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub id: TopicId,
    pub name: Arc<str>,
    pub partitions: Vec<Arc<PartitionState>>,
}

impl Topic {
    pub fn partition(&self, partition: PartitionId) -> Option<&Arc<PartitionState>> {
        self.partitions.get(usize::try_from(partition.0).ok()?)
    }
}

/// The replicas of a partition, its leader, and which replicas may lead.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionState {
    /// In order of preference; the first is the preferred leader.
    pub replicas: Vec<NodeId>,
    pub reassignment: Option<Box<Reassignment>>,
    /// The brokers whose replicas were removed by moves, newest first.
    pub former: Vec<NodeId>,
    /// One per replica, in the same order.
    pub directories: Vec<DirectoryId>,
    /// All members hold every committed record, and the high watermark waits for them.
    pub isr: Vec<NodeId>,
    /// Eligible leader replicas (KIP-966): they left the ISR when it was below its minimum size, so they hold every
    /// committed record too.
    pub elr: Vec<NodeId>,
    /// Replicas that left ISR or ELR without proof that their logs are complete.
    pub last_known_elr: Vec<LastKnown>,
    /// The log ends that replicas have reported since the leader or the ISR last changed; see [`super::LogRequest`].
    pub reported_logs: Vec<LastKnown>,
    /// The replicas that may lead only after a comparison of the logs: eligible replicas that have restarted, and other
    /// replicas whose logs contain an eligible log.
    pub contenders: Vec<NodeId>,
    /// The latest leader epoch that may have begun without some committed records. A log that ends in an earlier epoch
    /// proves nothing against the leader.
    pub loss_epoch: Option<LeaderEpoch>,
    pub doubt: Option<Doubt>,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
}

/// A member of the last ISR or ELR that is not a candidate for a clean election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastKnown {
    pub broker: NodeId,
    /// The end of its log when it registered; `None` if its log does not count (damaged, new, restored).
    pub log_end: Option<LogEnd>,
}

/// The end of a log. Elections compare the fields in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEnd {
    /// The epoch of the last record, or a later epoch whose leader has endorsed exactly this log.
    pub ranking_epoch: LeaderEpoch,
    pub last_epoch: LeaderEpoch,
    pub end_offset: LogEndOffset,
}

impl LogEnd {
    pub(crate) const EMPTY: LogEnd = LogEnd::without_epoch(0);
    /// After a quorum recovery, the replica has no log because its data directory was replaced.
    pub(crate) const NEW_DISK: LogEnd = LogEnd::without_epoch(-1);
    /// After a quorum recovery, the replica's data directory is intact but no longer has the log.
    pub(crate) const DELETED: LogEnd = LogEnd::without_epoch(-2);
    /// The replica's directory is offline, or an I/O error hides the log's end. The log counts again if it returns intact.
    pub(crate) const OFFLINE: LogEnd = LogEnd::without_epoch(-3);
    /// An I/O error has stopped the replica while it held every committed record. The replica becomes eligible again
    /// once recovery has found its log whole.
    pub(crate) const STOPPED: LogEnd = LogEnd::without_epoch(-4);

    const fn without_epoch(end_offset: i64) -> LogEnd {
        LogEnd {
            ranking_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            end_offset: LogEndOffset(end_offset),
        }
    }

    /// Reads the fields of a message.
    pub(crate) fn new(last_epoch: i32, end_offset: i64, endorsed_epoch: Option<i32>) -> LogEnd {
        LogEnd {
            ranking_epoch: LeaderEpoch(last_epoch.max(endorsed_epoch.unwrap_or(last_epoch))),
            last_epoch: LeaderEpoch(last_epoch),
            end_offset: LogEndOffset(end_offset),
        }
    }

    /// The end without its endorsement. Logs that agree in this have the same records.
    pub(crate) fn unendorsed(self) -> LogEnd {
        LogEnd {
            ranking_epoch: self.last_epoch,
            ..self
        }
    }

    pub fn is_missing(self) -> bool {
        [LogEnd::NEW_DISK, LogEnd::DELETED, LogEnd::OFFLINE, LogEnd::STOPPED].contains(&self)
    }
}

impl PartitionState {
    /// The log end of a member of the last known ELR.
    pub(crate) fn last_known_end(&self, broker: NodeId) -> Option<LogEnd> {
        self.last_known_elr.iter().find(|known| known.broker == broker)?.log_end
    }

    pub fn directory_of(&self, broker: NodeId) -> Option<DirectoryId> {
        let position = self.replicas.iter().position(|&replica| replica == broker)?;
        self.directories.get(position).copied()
    }

    pub fn to_leadership(&self) -> schema::Leadership {
        schema::Leadership {
            leader: self.leader.map_or(-1, |leader| leader.0),
            isr: ids(&self.isr),
            elr: ids(&self.elr),
            last_known_elr: self.last_known_elr.iter().copied().map(LastKnown::to_message).collect(),
            reported_logs: self.reported_logs.iter().copied().map(LastKnown::to_message).collect(),
            contenders: ids(&self.contenders),
            loss_epoch: self.loss_epoch.map(|epoch| epoch.0),
            doubt: self.doubt.map(Doubt::to_message),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch.0,
        }
    }

    /// Takes over the leadership in a record. Replicas and directories do not change.
    pub fn set_leadership(&mut self, message: &schema::Leadership) {
        self.leader = (message.leader >= 0).then_some(NodeId(message.leader));
        self.isr = node_ids(&message.isr);
        self.elr = node_ids(&message.elr);
        self.last_known_elr = message.last_known_elr.iter().map(LastKnown::from_message).collect();
        self.reported_logs = message.reported_logs.iter().map(LastKnown::from_message).collect();
        self.contenders = node_ids(&message.contenders);
        self.loss_epoch = message.loss_epoch.map(LeaderEpoch);
        self.doubt = message.doubt.map(Doubt::from_message);
        self.leader_epoch = LeaderEpoch(message.leader_epoch);
        self.partition_epoch = PartitionEpoch(message.partition_epoch);
    }
}

impl LastKnown {
    fn to_message(self) -> schema::LastKnownReplica {
        schema::LastKnownReplica {
            broker: self.broker.0,
            log_end: self.log_end.map(|end| schema::LogEnd {
                last_epoch: end.last_epoch.0,
                end_offset: end.end_offset.0,
                endorsed_epoch: (end.ranking_epoch > end.last_epoch).then_some(end.ranking_epoch.0),
            }),
        }
    }

    fn from_message(message: &schema::LastKnownReplica) -> LastKnown {
        LastKnown {
            broker: NodeId(message.broker),
            log_end: message
                .log_end
                .map(|end| LogEnd::new(end.last_epoch, end.end_offset, end.endorsed_epoch)),
        }
    }
}

pub(crate) fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

pub(crate) fn directory_bytes(directories: &[DirectoryId]) -> Vec<Bytes> {
    directories.iter().map(|id| id_bytes(id.as_bytes())).collect()
}

/// `group/SETTING/GROUP`. Names of settings contain no slash; names of groups may.
const GROUP_PREFIX: &str = "group/";

/// What a setting belongs to: a topic, one broker, the whole cluster as a default, or a group.
///
/// Metadata level 2 only has topics and brokers as resource types, and a node stops when it finds an unknown type. The
/// settings of groups are therefore stored among the cluster defaults, under names that no default has. Programs that
/// do not know them keep them and write them to their snapshots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Topic(Arc<str>),
    Broker(NodeId),
    ClusterDefaults,
    /// Last, so that all groups are next to each other in the order.
    Group(Arc<str>),
}

/// The record that sets a setting of `resource`, or removes it if there is no value.
pub(crate) fn config_message(resource: &Resource, name: &str, value: Option<String>) -> schema::Config {
    let (resource_type, resource_name, name) = match resource {
        Resource::Topic(topic) => (ResourceType::Topic, topic.to_string(), name.to_string()),
        Resource::Broker(id) => (ResourceType::Broker, id.to_string(), name.to_string()),
        Resource::ClusterDefaults => (ResourceType::Broker, String::new(), name.to_string()),
        Resource::Group(group) => (
            ResourceType::Broker,
            String::new(),
            format!("{GROUP_PREFIX}{name}/{group}"),
        ),
    };
    schema::Config {
        resource_type: resource_type.into(),
        resource_name,
        name,
        value,
    }
}

/// The resource and the setting that a name among the cluster defaults stands for.
pub(super) fn default_or_group(name: &str) -> (Resource, &str) {
    let of_group = name.strip_prefix(GROUP_PREFIX).and_then(|rest| rest.split_once('/'));
    match of_group {
        Some((setting, group)) => (Resource::Group(Arc::from(group)), setting),
        None => (Resource::ClusterDefaults, name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_that_know_no_groups_see_a_default_of_the_cluster() {
        let message = config_message(&Resource::Group("a/b".into()), "x.ms", None);
        assert_eq!(message.resource_type(), ResourceType::Broker);
        assert_eq!(
            (message.resource_name.as_str(), message.name.as_str()),
            ("", "group/x.ms/a/b")
        );
        assert_eq!(default_or_group(&message.name), (Resource::Group("a/b".into()), "x.ms"));
    }
}
