//! The cluster metadata: brokers, topics and partition leaders, and how responses and leader hints change them.
//!
//! Brokers learn of changes at different times, so a response may be older than what the client already knows. A
//! partition's state is therefore replaced only if its leader epoch is not lower. If a broker sends no leader epochs,
//! its response is always accepted.

mod fetch;
mod interest;
mod keeper;
mod wanted;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId};

use crate::net::HostPort;

pub(crate) use fetch::uncached;
pub(crate) use interest::{Creation, Interest};
pub(crate) use keeper::Keeper;

/// A broker and the address for clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    pub id: NodeId,
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

impl Broker {
    /// A broker from a response. `None` if there is none, or its port is invalid.
    pub(crate) fn read(id: i32, host: &str, port: i32, rack: Option<&str>) -> Option<Broker> {
        Some(Broker {
            id: node(id)?,
            host: host.to_owned(),
            port: u16::try_from(port).ok()?,
            rack: rack.map(str::to_owned),
        })
    }

    pub(crate) fn address(&self) -> HostPort {
        HostPort {
            host: self.host.clone(),
            port: self.port,
        }
    }
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: Arc<str>,
    /// Zero if the cluster is too old to have topic ids.
    pub id: TopicId,
    pub internal: bool,
    /// Why the topic has no partitions, if it has none.
    pub error: Option<ErrorCode>,
    /// In order of their ids, without gaps.
    pub partitions: Vec<Partition>,
}

impl Topic {
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        self.partitions.get(usize::try_from(id.0).ok()?)
    }
}

/// A partition with its leader and replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    pub id: PartitionId,
    /// `None` while the partition has no live leader.
    pub leader: Option<NodeId>,
    /// -1 if the broker does not report it.
    pub leader_epoch: LeaderEpoch,
    /// The first is the preferred leader.
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    pub offline_replicas: Vec<NodeId>,
    pub error: Option<ErrorCode>,
}

/// The cluster metadata at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    pub cluster_id: Option<String>,
    /// The broker for administrative requests.
    pub controller: Option<NodeId>,
    pub brokers: BTreeMap<NodeId, Broker>,
    /// The topics that were looked up, or that a producer or consumer uses.
    pub topics: BTreeMap<Arc<str>, Arc<Topic>>,
}

/// The content of a Metadata response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClusterUpdate {
    pub cluster_id: Option<String>,
    pub controller: Option<NodeId>,
    pub brokers: Vec<Broker>,
    pub topics: Vec<Topic>,
}

/// The current leader, as named by a broker that refused a request because it is not the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderHint {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    pub leader: NodeId,
    pub leader_epoch: LeaderEpoch,
    /// The leader's address, if the broker sent it.
    pub broker: Option<Broker>,
}

impl Cluster {
    /// Applies a Metadata response.
    pub(crate) fn apply(&mut self, update: ClusterUpdate) {
        if update.cluster_id.is_some() {
            self.cluster_id = update.cluster_id;
        }
        self.controller = update.controller;
        if !update.brokers.is_empty() {
            self.brokers = update.brokers.into_iter().map(|broker| (broker.id, broker)).collect();
        }
        for mut topic in update.topics {
            if let Some(known) = self.topics.get(&topic.name)
                && known.id == topic.id
            {
                keep_newer(known, &mut topic);
            }
            self.topics.insert(Arc::clone(&topic.name), Arc::new(topic));
        }
    }

    /// Applies a leader hint. Returns whether it was newer than what was known.
    pub(crate) fn apply_hint(&mut self, hint: LeaderHint) -> bool {
        let Some(topic) = self.topics.get_mut(&hint.topic) else {
            return false;
        };
        let known = topic.partition(hint.partition);
        if known.is_none_or(|partition| partition.leader_epoch >= hint.leader_epoch) {
            return false;
        }
        if !self.brokers.contains_key(&hint.leader) && hint.broker.is_none() {
            return false;
        }
        let index = hint.partition.0 as usize;
        if let Some(partition) = Arc::make_mut(topic).partitions.get_mut(index) {
            partition.leader = Some(hint.leader);
            partition.leader_epoch = hint.leader_epoch;
            partition.error = None;
        }
        if let Some(broker) = hint.broker {
            self.brokers.insert(broker.id, broker);
        }
        true
    }

    /// A topic by its name, if it was looked up and exists.
    pub fn topic(&self, name: &str) -> Option<&Arc<Topic>> {
        self.topics.get(name).filter(|topic| topic.error.is_none())
    }

    /// The leader of a partition, if known.
    pub fn leader(&self, topic: &str, partition: PartitionId) -> Option<&Broker> {
        self.brokers.get(&self.topic(topic)?.partition(partition)?.leader?)
    }
}

/// A node id from a response. Negative ids mean that there is no node.
pub(crate) fn node(id: i32) -> Option<NodeId> {
    (id >= 0).then_some(NodeId(id))
}

fn keep_newer(known: &Topic, topic: &mut Topic) {
    for partition in &mut topic.partitions {
        if let Some(old) = known.partition(partition.id)
            && partition.leader_epoch > LeaderEpoch::NONE
            && old.leader_epoch > partition.leader_epoch
        {
            *partition = old.clone();
        }
    }
    // The response is older than the last increase of the partition count.
    if topic.error.is_none() && known.partitions.len() > topic.partitions.len() {
        topic
            .partitions
            .extend_from_slice(&known.partitions[topic.partitions.len()..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(id: i32) -> Broker {
        Broker {
            id: NodeId(id),
            host: format!("host-{id}"),
            port: 9092,
            rack: None,
        }
    }

    fn partition(id: i32, leader: i32, epoch: i32) -> Partition {
        Partition {
            id: PartitionId(id),
            leader: Some(NodeId(leader)),
            leader_epoch: LeaderEpoch(epoch),
            replicas: vec![NodeId(1), NodeId(2)],
            isr: vec![NodeId(leader)],
            offline_replicas: vec![],
            error: None,
        }
    }

    fn topic(id: u128, partitions: Vec<Partition>) -> Topic {
        Topic {
            name: Arc::from("t"),
            id: TopicId::from_u128(id),
            internal: false,
            error: None,
            partitions,
        }
    }

    fn update(topic: Topic) -> ClusterUpdate {
        ClusterUpdate {
            cluster_id: Some("c".to_owned()),
            controller: Some(NodeId(1)),
            brokers: vec![broker(1), broker(2)],
            topics: vec![topic],
        }
    }

    fn leader(cluster: &Cluster, id: i32) -> Option<i32> {
        cluster.leader("t", PartitionId(id)).map(|broker| broker.id.0)
    }

    #[test]
    fn an_older_answer_changes_nothing() {
        let mut cluster = Cluster::default();
        cluster.apply(update(topic(7, vec![partition(0, 2, 5), partition(1, 1, 3)])));
        cluster.apply(update(topic(7, vec![partition(0, 1, 4)])));
        assert_eq!((leader(&cluster, 0), leader(&cluster, 1)), (Some(2), Some(1)));
        cluster.apply(update(topic(7, vec![partition(0, 1, 6), partition(1, 1, 3)])));
        assert_eq!(leader(&cluster, 0), Some(1));
        // A response without leader epochs is accepted: during an upgrade an old broker may be the only one that
        // answers.
        cluster.apply(update(topic(7, vec![partition(0, 2, -1), partition(1, 1, 3)])));
        assert_eq!(leader(&cluster, 0), Some(2));
    }

    #[test]
    fn a_topic_made_anew_starts_over() {
        let mut cluster = Cluster::default();
        cluster.apply(update(topic(7, vec![partition(0, 2, 5), partition(1, 2, 5)])));
        cluster.apply(update(topic(8, vec![partition(0, 1, 0)])));
        assert_eq!((leader(&cluster, 0), leader(&cluster, 1)), (Some(1), None));
    }

    #[test]
    fn a_topic_that_is_gone() {
        let mut cluster = Cluster::default();
        cluster.apply(update(topic(7, vec![partition(0, 2, 5)])));
        let gone = Topic {
            error: Some(ErrorCode::UnknownTopicOrPartition),
            ..topic(0, vec![])
        };
        cluster.apply(update(gone));
        assert_eq!((cluster.topic("t"), leader(&cluster, 0)), (None, None));
    }

    #[test]
    fn hints_count_by_their_epoch() {
        let mut cluster = Cluster::default();
        cluster.apply(update(topic(7, vec![partition(0, 1, 5)])));
        let hint = |leader, epoch, broker| LeaderHint {
            topic: Arc::from("t"),
            partition: PartitionId(0),
            leader: NodeId(leader),
            leader_epoch: LeaderEpoch(epoch),
            broker,
        };
        assert!(!cluster.apply_hint(hint(2, 5, None)), "not newer");
        assert!(!cluster.apply_hint(hint(3, 6, None)), "the address of 3 is unknown");
        assert!(cluster.apply_hint(hint(2, 6, None)));
        assert_eq!(leader(&cluster, 0), Some(2));
        assert!(cluster.apply_hint(hint(3, 7, Some(broker(3)))));
        assert_eq!(leader(&cluster, 0), Some(3));
        let other = LeaderHint {
            partition: PartitionId(9),
            ..hint(1, 9, None)
        };
        assert!(!cluster.apply_hint(other));
    }
}
