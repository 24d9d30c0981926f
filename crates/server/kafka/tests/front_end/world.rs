//! Builds metadata images by applying records, as a broker would.

use klamm_broker::api::{LeaderHint, topic_partition};
use klamm_metadata::Image;
use klamm_metadata::access::{Operation, PatternType, Permission, ResourceType};
use klamm_metadata::feature::{METADATA_LEVEL, RECORD_VERSION};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{
    AccessRule, BrokerChange, Cause, Config, Decision, FeatureLevel, Leadership, Listener, MetadataBatch,
    MetadataRecord, Partition, PartitionChange, RegisterBroker, Topic,
};
use klamm_types::{LeaderEpoch, NodeId, TopicId, TopicPartition};

/// The name of the listener that the tests connect to.
pub const LISTENER: &str = "HOST";
pub const ANY_DIRECTORY: u128 = 7;
/// The leader epoch in which every partition is created.
const LEADER_EPOCH: i32 = 5;

/// A partition of the topic with the id 1.
pub fn partition(number: i32) -> TopicPartition {
    topic_partition(TopicId::from_u128(1), number)
}

/// What a partition says about its leader.
pub fn hint(leader: i32, epoch: i32) -> LeaderHint {
    LeaderHint {
        leader: Some(NodeId(leader)),
        leader_epoch: LeaderEpoch(epoch),
    }
}

/// One partition to be created.
#[derive(Clone)]
pub struct Part {
    pub leader: i32,
    pub replicas: Vec<i32>,
    pub isr: Vec<i32>,
    pub elr: Vec<i32>,
}

impl Part {
    /// Led by the first replica, all in sync.
    pub fn of(replicas: &[i32]) -> Self {
        Self {
            leader: replicas[0],
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
            elr: Vec::new(),
        }
    }
}

/// An image that is being built.
#[derive(Clone, Default)]
pub struct World {
    pub image: Image,
    index: u64,
}

impl World {
    /// Three live brokers with the tests' listener, at ports 9092 to 9094 of host h1 to h3.
    pub fn three() -> Self {
        let mut world = Self::default();
        for id in 1..=3 {
            world.broker(id, false, LISTENER);
        }
        world
    }

    pub fn apply(&mut self, record: Record) {
        self.index += 1;
        let records = vec![MetadataRecord {
            version: RECORD_VERSION,
            record: Some(record),
        }];
        self.image
            .apply_batch(
                self.index,
                1,
                &MetadataBatch {
                    records,
                    decided_at_ms: 0,
                },
            )
            .unwrap();
    }

    /// The finalized metadata level.
    pub fn level(&mut self, level: u32) {
        let name = METADATA_LEVEL.to_owned();
        self.apply(Record::FeatureLevel(FeatureLevel { name, level }));
    }

    pub fn broker(&mut self, id: i32, fenced: bool, listener: &str) {
        let port = 9091 + u32::try_from(id).unwrap();
        self.apply(Record::RegisterBroker(RegisterBroker {
            broker: id,
            broker_epoch: i64::try_from(self.index).unwrap() + 1,
            incarnation: id_bytes(&[9; 16]),
            listeners: vec![Listener {
                name: listener.to_owned(),
                host: format!("h{id}"),
                port,
            }],
            rack: (id == 3).then(|| "r3".to_owned()),
            fenced,
            last_unfenced_epoch: -1,
            ..Default::default()
        }));
    }

    pub fn fence(&mut self, id: i32, cause: Cause) {
        self.apply(Record::BrokerChange(BrokerChange {
            broker: id,
            broker_epoch: self.image.broker(NodeId(id)).unwrap().epoch.0,
            fenced: true,
            decision: Some(Decision {
                cause: cause.into(),
                ..Default::default()
            }),
            ..Default::default()
        }));
    }

    pub fn topic(&mut self, name: &str, id: u128, partitions: &[Part]) -> TopicId {
        let topic = TopicId::from_u128(id);
        let topic_id = id_bytes(topic.as_bytes());
        self.apply(Record::Topic(Topic {
            topic_id: topic_id.clone(),
            name: name.to_owned(),
        }));
        for (number, part) in (0..).zip(partitions) {
            let directory = id_bytes(&ANY_DIRECTORY.to_be_bytes());
            self.apply(Record::Partition(Partition {
                topic_id: topic_id.clone(),
                partition: number,
                replicas: part.replicas.clone(),
                directories: vec![directory; part.replicas.len()],
                leadership: Some(Leadership {
                    leader: part.leader,
                    isr: part.isr.clone(),
                    elr: part.elr.clone(),
                    leader_epoch: LEADER_EPOCH,
                    ..Default::default()
                }),
                assignment: None,
                decision: None,
            }));
        }
        topic
    }

    /// Begins the next leader epoch of a partition.
    pub fn elect(&mut self, partition: TopicPartition, leader: i32) {
        let state = self.image.partition(partition.topic, partition.partition).unwrap();
        let mut leadership = state.to_leadership();
        leadership.leader = leader;
        leadership.leader_epoch += 1;
        leadership.partition_epoch += 1;
        self.apply(Record::PartitionChange(PartitionChange {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            leadership: Some(leadership),
            ..Default::default()
        }));
    }

    /// Starts a move to brokers that have no replica yet.
    pub fn start_move(&mut self, partition: TopicPartition, target: &[i32]) {
        let state = self.image.partition(partition.topic, partition.partition).unwrap();
        let (mut leadership, mut assignment) = (state.to_leadership(), state.to_assignment());
        leadership.partition_epoch += 1;
        assignment.original.clone_from(&assignment.replicas);
        assignment.replicas = [target, &assignment.original].concat();
        assignment.target = target.to_vec();
        self.apply(Record::PartitionChange(PartitionChange {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            leadership: Some(leadership),
            directories: vec![id_bytes(&ANY_DIRECTORY.to_be_bytes()); assignment.replicas.len()],
            assignment: Some(assignment),
            ..Default::default()
        }));
    }

    pub fn cordon(&mut self, broker: i32) {
        self.apply(Record::Config(Config {
            resource_type: 4,
            resource_name: broker.to_string(),
            name: "cordoned.log.dirs".to_owned(),
            value: Some("*".to_owned()),
        }));
    }

    /// An ACL for clients that don't log in.
    pub fn rule(&mut self, permission: Permission, operation: Operation, resource: (ResourceType, &str)) -> AccessRule {
        let rule = AccessRule {
            resource_type: resource.0.code().into(),
            pattern_type: PatternType::Literal.code().into(),
            resource_name: resource.1.to_owned(),
            principal: "User:ANONYMOUS".to_owned(),
            host: "*".to_owned(),
            operation: operation.code().into(),
            permission: permission.code().into(),
        };
        self.apply(Record::AccessRule(rule.clone()));
        rule
    }

    /// A setting: of a topic, or of the cluster if the topic's name is empty.
    pub fn set(&mut self, topic: &str, name: &str, value: &str) {
        let resource_type = if topic.is_empty() { 4 } else { 2 };
        self.apply(Record::Config(Config {
            resource_type,
            resource_name: topic.to_owned(),
            name: name.to_owned(),
            value: Some(value.to_owned()),
        }));
    }
}
