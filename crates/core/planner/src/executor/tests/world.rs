//! The executor and the real metadata decisions, with brokers that copy a replica in one second.

mod disks;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::decide::{self, Claim, Fence, Overlay};
use klamm_metadata::{Image, feature};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::{Cause, Goal, Listener, Plan};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::*;
use klamm_types::{ClusterId, Moment, NodeId, Timestamp, TopicPartition};

use crate::{Action, Executor, Managed, Quorum, Refusal, View};

/// The size of every replica, and the low mark of every disk.
pub const GIB: u64 = 1 << 30;

#[derive(Default)]
pub struct World {
    pub image: Image,
    pub executor: Executor,
    pub quorum: Quorum,
    pub quorum_changes: Vec<Action>,
    /// In GiB; the default is 1000.
    pub capacities: BTreeMap<i32, u64>,
    /// These brokers never finish a copy.
    pub slow: BTreeSet<i32>,
    /// Disks whose free space, in GiB, does not change when replicas leave.
    pub fixed_free: BTreeMap<i32, u64>,
    /// The capacities of the disks of brokers that have several, in GiB.
    disks: BTreeMap<i32, Vec<u64>>,
    now: Moment,
}

impl World {
    /// Brokers numbered from 1, and the topic `t` with 12 partitions.
    pub fn new(brokers: i32, replication_factor: i32) -> World {
        let mut world = World::default();
        world.commit(|overlay| decide::bootstrap(overlay, Some(ClusterId::from_u128(1)), feature::METADATA_LEVEL_MAX));
        (1..=brokers).for_each(|id| world.join(id));
        world.create("t", 12, replication_factor);
        world
    }

    pub fn commit<T>(&mut self, decision: impl FnOnce(&mut Overlay) -> T) -> T {
        let index = self.image.applied_index() + 1;
        let mut overlay = Overlay::new(&self.image, Timestamp(1), index.into());
        let result = decision(&mut overlay);
        self.image
            .apply_batch(index, 1, &overlay.into_batch().unwrap())
            .unwrap();
        self.image.validate().unwrap();
        result
    }

    pub fn submit(&mut self, request: Request) -> Reply {
        self.commit(|overlay| decide::decide(overlay, &request, Claim::Free))
    }

    pub fn register(&mut self, broker: i32, directory: u8) {
        let directory = DirectoryReport {
            directory_id: id_bytes(&[directory; 16]),
            stored_broker_epoch: -1,
            ..Default::default()
        };
        self.register_with(broker, vec![directory]);
    }

    fn register_with(&mut self, broker: i32, directories: Vec<DirectoryReport>) {
        self.submit(Request::RegisterBroker(RegisterBrokerRequest {
            broker,
            incarnation: id_bytes(&u128::from(self.image.applied_index()).to_be_bytes()),
            listeners: vec![Listener {
                name: "HOST".into(),
                host: "localhost".into(),
                port: 9092,
            }],
            grpc_address: "localhost:9190".into(),
            directories,
            features: feature::supported(),
            ..Default::default()
        }));
    }

    pub fn join(&mut self, id: i32) {
        self.register(id, id.try_into().unwrap());
        self.revive(id);
    }

    pub fn revive(&mut self, id: i32) {
        let epoch = self.image.broker(NodeId(id)).unwrap().epoch;
        self.commit(|overlay| decide::unfence(overlay, NodeId(id), epoch, Cause::AliveAgain));
    }

    pub fn kill(&mut self, id: i32) {
        let fence = Fence {
            broker: NodeId(id),
            broker_epoch: self.image.broker(NodeId(id)).unwrap().epoch,
            cause: Cause::SessionTimeout,
            evidence: String::new(),
            last_contact: None,
        };
        self.commit(|overlay| decide::fence(overlay, &fence));
    }

    /// The new controller starts from a snapshot.
    pub fn fail_over(&mut self) {
        assert_eq!(Image::from_snapshot(&self.image.to_snapshot()).unwrap(), self.image);
        self.executor = Executor::default();
    }

    pub fn create(&mut self, name: &str, num_partitions: i32, replication_factor: i32) {
        let topics = vec![CreatableTopic {
            name: name.into(),
            num_partitions,
            replication_factor,
            ..Default::default()
        }];
        let reply = self.submit(Request::CreateTopics(CreateTopicsRequest {
            topics,
            ..Default::default()
        }));
        assert!(self.image.topic_by_name(name).is_some(), "{reply:?}");
    }

    /// Turns self-healing on, with a delay of 60 s.
    pub fn with_healing(mut self) -> World {
        self.set("cluster.self.healing.delay.ms", "60000");
        self.set("cluster.self.healing", "true");
        self
    }

    pub fn set(&mut self, name: &str, value: &str) {
        let configs = vec![AlterableConfig {
            name: name.into(),
            operation: 0,
            value: Some(value.into()),
        }];
        let resources = vec![AlterConfigsResource {
            resource_type: 4,
            configs,
            ..Default::default()
        }];
        self.submit(Request::IncrementalAlterConfigs(IncrementalAlterConfigsRequest {
            resources,
            ..Default::default()
        }));
    }

    pub fn ask(&mut self, action: PlanAction, goal: Option<Goal>) -> Result<ManagePlanReply, Refusal> {
        self.manage(&ManagePlanRequest {
            action: action.into(),
            goal,
            ..Default::default()
        })
    }

    pub fn manage(&mut self, request: &ManagePlanRequest) -> Result<ManagePlanReply, Refusal> {
        self.report();
        let view = View {
            now: self.now,
            image: &self.image,
            quorum: &self.quorum,
        };
        match self.executor.manage(&view, request)? {
            Managed::Reply(reply) => Ok(reply),
            Managed::Update(update) => {
                self.perform(Action::Update(update));
                self.ask(PlanAction::Describe, None)
            }
        }
    }

    pub fn run(&mut self, seconds: u32) {
        for _ in 0..seconds {
            if let Some(action) = self.step() {
                self.perform(action);
            }
        }
    }

    /// The reports are older than the image, as in a real cluster.
    pub fn step(&mut self) -> Option<Action> {
        self.now = self.now + Duration::from_secs(1);
        self.report();
        self.catch_up();
        self.copy_between_disks();
        self.executor.step(&View {
            now: self.now,
            image: &self.image,
            quorum: &self.quorum,
        })
    }

    fn perform(&mut self, action: Action) {
        let quorum = &mut self.quorum;
        match action {
            Action::Update(update) => {
                let reply = self.submit(Request::UpdatePlan(update));
                return assert_eq!(reply, Reply::UpdatePlan(UpdatePlanReply::default()));
            }
            Action::AddVoter(id) => assert!(quorum.observers.remove(&id) && quorum.voters.insert(id)),
            Action::RemoveVoter(id) => assert!(quorum.voters.remove(&id) && quorum.observers.insert(id)),
            Action::ForgetObserver(id) => assert!(quorum.observers.remove(&id)),
            Action::Resign => {
                quorum.leader = quorum.voters.last().copied();
                self.fail_over();
            }
        }
        self.quorum_changes.push(action);
    }

    fn report(&mut self) {
        for (&id, broker) in self.image.brokers().iter().filter(|(_, broker)| !broker.fenced) {
            let hosted = self
                .image
                .partitions()
                .filter(|(_, _, state)| state.original().contains(&id) || state.isr.contains(&id))
                .filter(|(_, _, state)| !self.image.is_replica_offline(state, id));
            let replicas: Vec<_> = hosted
                .map(|(topic, partition, _)| ReplicaUsage {
                    topic_id: id_bytes(topic.id.as_bytes()),
                    partition: partition.0,
                    bytes: GIB,
                })
                .collect();
            let capacity = self.capacities.get(&id.0).copied().unwrap_or(1000);
            let report = ReportUsageRequest {
                broker: id.0,
                broker_epoch: broker.epoch.0,
                capacity_bytes: capacity * GIB,
                free_bytes: self
                    .fixed_free
                    .get(&id.0)
                    .unwrap_or(&(capacity - replicas.len() as u64))
                    * GIB,
                low_bytes: GIB,
                replicas,
                directories: self.disk_usage(id.0),
                future_replicas: Vec::new(),
            };
            self.executor.report(self.now, &report);
        }
    }

    fn catch_up(&mut self) {
        let image = self.image.clone();
        let epoch = |id| image.broker(id).unwrap().epoch.0;
        for (topic, partition, state) in image.partitions() {
            let is_paused = image.plan_limit(TopicPartition {
                topic: topic.id,
                partition,
            }) == Some(0);
            let can_copy = |id: NodeId| image.may_replica_lead(state, id) && !self.slow.contains(&id.0) && !is_paused;
            let members = state
                .replicas
                .iter()
                .filter(|&id| state.isr.contains(id) || can_copy(*id));
            let new_isr: Vec<_> = members
                .map(|&id| IsrMember {
                    broker: id.0,
                    broker_epoch: epoch(id),
                })
                .collect();
            let Some(leader) = state.leader.filter(|_| new_isr.len() > state.isr.len()) else {
                continue;
            };
            let partitions = vec![AlterPartition {
                topic_id: id_bytes(topic.id.as_bytes()),
                partition: partition.0,
                leader_epoch: state.leader_epoch.0,
                partition_epoch: state.partition_epoch.0,
                new_isr,
                ..Default::default()
            }];
            self.submit(Request::AlterPartition(AlterPartitionRequest {
                broker: leader.0,
                broker_epoch: epoch(leader),
                partitions,
            }));
        }
    }

    pub fn plan(&self) -> &Plan {
        self.image.latest_plan().unwrap()
    }

    /// For each registered broker, including the replicas that are being added.
    pub fn replicas(&self) -> Vec<usize> {
        let count = |id| {
            self.image
                .partitions()
                .filter(|(_, _, state)| state.replicas.contains(id))
                .count()
        };
        self.image.brokers().keys().map(count).collect()
    }

    pub fn leaders(&self) -> Vec<usize> {
        let count = |&id| {
            self.image
                .partitions()
                .filter(|(_, _, state)| state.leader == Some(id))
                .count()
        };
        self.image.brokers().keys().map(count).collect()
    }

    pub fn decisions(&self) -> Vec<String> {
        self.image
            .plan_decisions()
            .map(|decision| format!("{}: {}", decision.action, decision.reason))
            .collect()
    }
}
