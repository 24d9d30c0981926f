//! Runs a script of commands over an overlay and prints their results, so that a reader can follow the story.
//!
//! A line that is not indented is a command; the indented lines after it are its outcome: an error, a granted epoch,
//! and every partition that changed. The invariants are checked after each command.

mod faults;
mod output;
mod storage;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use klamm_metadata_records::metadata::{self as schema, Cause};
use klamm_metadata_records::requests as r;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::{Bytes, id_bytes};
use klamm_types::{BrokerEpoch, DirectoryId, Incarnation, NodeId, PartitionId, Timestamp, TopicId};

use crate::decide::{
    Balance, Claim, Fence, Overlay, balance_leaders, bootstrap, decide, fence, recover_quorum, unfence,
};
use crate::feature::{METADATA_LEVEL_MAX, supported};
use crate::history::render;
use crate::image::{Image, PartitionState};

pub(crate) use output::{error_name, outcome, show};

/// Runs the scripts of a file and compares their whole transcripts with them. Each begins with `== ` and its name.
pub(crate) fn check_scripts<W>(file: &str, new: fn() -> W, run: fn(&mut W, &str) -> Vec<String>) {
    let mut failures = String::new();
    for script in file.split("== ").skip(1) {
        let (name, script) = script.split_once('\n').unwrap();
        println!("{name}");
        let mut world = new();
        let mut transcript = String::new();
        for line in script.lines().filter(|line| !line.starts_with(' ')) {
            writeln!(transcript, "{line}").unwrap();
            if !line.is_empty() && !line.starts_with('#') {
                for outcome in run(&mut world, line) {
                    writeln!(transcript, "    {outcome}").unwrap();
                }
            }
        }
        if transcript != script {
            write!(failures, "== {name}\n{transcript}").unwrap();
        }
    }
    assert!(failures.is_empty(), "these scripts went differently:\n{failures}");
}

pub(crate) struct World {
    pub image: Image,
    index: u64,
    /// Every entry so far, the first being entry 1.
    pub log: Vec<schema::MetadataBatch>,
    pub incarnations: u128,
    /// The broker epoch on each disk of the brokers that `boot` has started.
    stored: BTreeMap<DirectoryId, i64>,
    /// When the next decision is made.
    pub now: Timestamp,
}

/// `name=value` arguments of a command and its plain words.
pub(crate) struct Arguments<'a> {
    pub words: Vec<&'a str>,
    pub named: BTreeMap<&'a str, &'a str>,
}

impl<'a> Arguments<'a> {
    pub fn parse(line: &'a str) -> Arguments<'a> {
        let mut arguments = Arguments {
            words: Vec::new(),
            named: BTreeMap::new(),
        };
        for word in line.split_whitespace() {
            match word.split_once('=') {
                Some((name, value)) => {
                    arguments.named.insert(name, value);
                }
                None => arguments.words.push(word),
            }
        }
        arguments
    }

    pub fn has(&self, word: &str) -> bool {
        self.words.contains(&word)
    }

    pub fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.named.get(name).and_then(|text| text.parse().ok())
    }

    /// The parts of `name=part,part`.
    pub fn list(&self, name: &str) -> impl Iterator<Item = &'a str> {
        let list = self.named.get(name).copied();
        list.into_iter().flat_map(|list| list.split(','))
    }
}

impl World {
    pub fn new() -> World {
        World::at_level(METADATA_LEVEL_MAX)
    }

    /// A cluster without brokers, founded at this metadata level.
    pub fn at_level(level: u32) -> World {
        let mut world = World {
            image: Image::new(),
            index: 0,
            log: Vec::new(),
            incarnations: 0,
            stored: BTreeMap::new(),
            now: Timestamp(1_000),
        };
        world.decide(|overlay| bootstrap(overlay, None, level));
        world
    }

    /// A cluster of live brokers 1 to `count`.
    pub fn with_brokers(count: i32) -> World {
        let mut world = World::new();
        world.run(&format!("start {count}"));
        world
    }

    pub fn overlay(&self) -> Overlay {
        Overlay::new(&self.image, self.now, u128::from(self.index) * 77 + 5)
    }

    /// Makes a decision and commits its records, as the log would.
    pub fn decide<T>(&mut self, decision: impl FnOnce(&mut Overlay) -> T) -> T {
        let mut overlay = self.overlay();
        let outcome = decision(&mut overlay);
        let expected = overlay.image().to_records();
        let batch = overlay.into_batch().expect("decisions apply");
        self.index += 1;
        self.image
            .apply_batch(self.index, 1, &batch)
            .expect("the batch applies");
        self.log.push(batch);
        assert_eq!(self.image.to_records(), expected, "the overlay foresaw the image");
        self.image.validate().expect("the invariants hold");
        outcome
    }

    pub fn request(&mut self, request: Request) -> Reply {
        self.decide(|overlay| decide(overlay, &request, Claim::Free))
    }

    /// The broker's epoch; -1 if it is not registered.
    fn epoch(&self, broker: i32) -> i64 {
        self.image.broker(NodeId(broker)).map_or(-1, |state| state.epoch.0)
    }

    pub fn topic_id(&self, name: &str) -> TopicId {
        self.image.topic_by_name(name).expect("the topic exists").id
    }

    pub fn partition(&self, place: &str) -> &PartitionState {
        let (topic, partition) = place.rsplit_once('-').expect("topic-partition");
        let partition = PartitionId(partition.parse().expect("a number"));
        let state = self.image.partition(self.topic_id(topic), partition);
        state.expect("the partition exists")
    }

    /// The partition as requests name it.
    fn place(&self, text: &str) -> (Bytes, i32) {
        let (topic, partition) = text.rsplit_once('-').expect("topic-partition");
        let topic_id = id_bytes(self.topic_id(topic).as_bytes());
        (topic_id, partition.parse().expect("a number"))
    }

    /// Runs one command and returns its results as lines.
    pub fn run(&mut self, line: &str) -> Vec<String> {
        let before = self.image.clone();
        let arguments = Arguments::parse(line);
        let mut outcome = self.command(&arguments);
        let mut changed = Vec::new();
        for (topic, partition, state) in self.image.partitions() {
            if before.partition(topic.id, partition).map(AsRef::as_ref) != Some(state) {
                changed.push(format!("{}-{partition}: {}", topic.name, show(state)));
            }
        }
        // Sorted by name, because topic ids are random.
        changed.sort();
        outcome.extend(changed);
        outcome
    }

    fn command(&mut self, arguments: &Arguments<'_>) -> Vec<String> {
        let broker = || arguments.words.get(1).and_then(|id| id.parse().ok()).unwrap_or(0);
        match arguments.words[0] {
            "start" => {
                for broker in 1..=broker() {
                    self.run(&format!("register {broker}"));
                    self.run(&format!("unfence {broker}"));
                }
                vec![]
            }
            "unfence" => {
                let (id, epoch) = (NodeId(broker()), BrokerEpoch(self.epoch(broker())));
                let changed = self.decide(|overlay| unfence(overlay, id, epoch, Cause::CaughtUp));
                if changed { vec![] } else { vec!["nothing".into()] }
            }
            "fence" => {
                let call = Fence {
                    broker: NodeId(broker()),
                    broker_epoch: BrokerEpoch(self.epoch(broker())),
                    cause: Cause::ProcessEnded,
                    evidence: String::new(),
                    last_contact: None,
                };
                let changed = self.decide(|overlay| fence(overlay, &call));
                if changed { vec![] } else { vec!["nothing".into()] }
            }
            "balance" => {
                let balance = Balance {
                    imbalance_percent: 10,
                    moves_max: 100,
                };
                let moved = self.decide(|overlay| balance_leaders(overlay, balance, |_| false));
                vec![format!("moved {moved}")]
            }
            "why" => {
                let history = self
                    .image
                    .partition_history(self.topic_id(arguments.words[1]), PartitionId(0));
                history.iter().map(render::partition).collect()
            }
            "recover" => {
                self.decide(|overlay| recover_quorum(overlay, 100));
                vec![]
            }
            "stop" | "report" | "doctor" | "wait" | "timeout" => self.fault_command(arguments),
            _ => self.storage_command(arguments).unwrap_or_else(|| {
                let request = self.read_request(arguments);
                outcome(&self.request(request))
            }),
        }
    }

    /// A registration whose directories store the broker's current epoch, unless the arguments say otherwise.
    pub fn registration(&mut self, broker: i32, arguments: &Arguments<'_>) -> r::RegisterBrokerRequest {
        self.incarnations += 1;
        let current = self.epoch(broker);
        let directory = arguments.number("dir").unwrap_or(0);
        let last_run = match () {
            () if arguments.has("same-boot") => r::LastRun::DiedSameBoot,
            () if arguments.has("other-boot") => r::LastRun::DiedOtherBoot,
            () => r::LastRun::Clean,
        };
        let damaged = arguments.list("damaged").map(|place| self.damaged(place));
        let unopened = arguments.list("unopened").map(|place| self.stopped(place));
        let logs = arguments.list("log").map(|log| {
            let mut fields = log.split(':');
            let (topic_id, partition) = self.place(fields.next().expect("a place"));
            let epoch = fields.next().expect("an epoch").parse().expect("a number");
            r::ReplicaLog {
                topic_id,
                partition,
                highest_leader_epoch: epoch,
                last_epoch: epoch,
                endorsed_epoch: arguments.number("endorsed"),
                log_end_offset: fields.next().expect("an end").parse().expect("a number"),
                unflushed: fields.next() == Some("unflushed"),
                ..Default::default()
            }
        });
        r::RegisterBrokerRequest {
            broker,
            cluster_id: self
                .image
                .cluster_id()
                .map_or_else(Bytes::new, |id| id_bytes(id.as_bytes())),
            incarnation: id_bytes(Incarnation::from_u128(self.incarnations).as_bytes()),
            listeners: vec![schema::Listener {
                name: "PLAINTEXT".into(),
                host: format!("host-{broker}"),
                port: 9092,
            }],
            grpc_address: format!("host-{broker}:9190"),
            http_port: 7080,
            rack: arguments.named.get("rack").map(|rack| (*rack).to_string()),
            directories: vec![r::DirectoryReport {
                directory_id: id_bytes(directory_id(broker, directory).as_bytes()),
                stored_broker_epoch: arguments.number("stored").unwrap_or(current),
                ..Default::default()
            }],
            last_run: last_run.into(),
            damaged: damaged.chain(unopened).collect(),
            replica_logs: logs.collect(),
            short_logs: arguments
                .list("short")
                .map(|place| self.short_log(broker, place))
                .collect(),
            old_copy: arguments.has("old-copy"),
            features: supported(),
            ..Default::default()
        }
    }

    fn damaged(&self, place: &str) -> r::DamagedReplica {
        let (topic_id, partition) = self.place(place);
        r::DamagedReplica {
            topic_id,
            partition,
            reason: "bad checksum".into(),
            ..Default::default()
        }
    }

    pub fn read_request(&mut self, arguments: &Arguments<'_>) -> Request {
        let word = |position: usize| *arguments.words.get(position).expect("an argument");
        let number = |position: usize| word(position).parse::<i32>().expect("a number");
        match word(0) {
            "register" => Request::RegisterBroker(self.registration(number(1), arguments)),
            "create" => Request::CreateTopics(create_request(word(1), arguments)),
            "delete" => Request::DeleteTopics(r::DeleteTopicsRequest {
                topics: vec![r::DeletableTopic {
                    name: Some(word(1).to_owned()),
                    topic_id: None,
                }],
                again: arguments.has("again"),
            }),
            "grow" => Request::CreatePartitions(r::CreatePartitionsRequest {
                topics: vec![r::CreatePartitionsTopic {
                    name: word(1).to_owned(),
                    count: arguments.number("to").expect("a number"),
                    assignments: vec![],
                }],
                validate_only: false,
                again: arguments.has("again"),
            }),
            "set" => Request::IncrementalAlterConfigs(set_request(word(1), arguments)),
            "alter" => Request::AlterPartition(self.alter_request(number(1), word(2), arguments)),
            "shutdown" => Request::ControlledShutdown(r::ControlledShutdownRequest {
                broker: number(1),
                broker_epoch: self.epoch(number(1)),
            }),
            "damage" => Request::ReportDamage(r::ReportDamageRequest {
                broker: number(1),
                broker_epoch: self.epoch(number(1)),
                replicas: vec![self.damaged(word(2))],
                ..Default::default()
            }),
            "fail" => Request::ReportDamage(r::ReportDamageRequest {
                broker: number(1),
                broker_epoch: self.epoch(number(1)),
                failed_directories: vec![id_bytes(directory_id(number(1), 0).as_bytes())],
                ..Default::default()
            }),
            "prefer" => {
                let (topic_id, partition) = self.place(word(1));
                Request::ElectLeaders(r::ElectLeadersRequest {
                    all: false,
                    partitions: vec![r::TopicPartition { topic_id, partition }],
                })
            }
            "operator" => {
                let (topic_id, partition) = self.place(word(1));
                let leader = arguments.number("leader").unwrap_or(-1);
                Request::OperatorElect(r::OperatorElectRequest {
                    elections: vec![r::OperatorElection {
                        topic_id,
                        partition,
                        leader,
                    }],
                })
            }
            "unregister" => Request::UnregisterBroker(r::UnregisterBrokerRequest { broker: number(1) }),
            "move" => Request::AlterReassignments(self.move_request(arguments)),
            "full" | "freed" => Request::ReportDiskFull(r::ReportDiskFullRequest {
                broker: number(1),
                broker_epoch: self.epoch(number(1)),
                full: arguments.has("full"),
                ..Default::default()
            }),
            other => panic!("no command {other}"),
        }
    }

    /// `move t-0=2,3,4 t-1=cancel`; `all=2,3,4` names every partition.
    fn move_request(&self, arguments: &Arguments<'_>) -> r::AlterReassignmentsRequest {
        let mut partitions = Vec::new();
        for (&name, &target) in &arguments.named {
            let all = self
                .image
                .partitions()
                .map(|(topic, number, _)| (id_bytes(topic.id.as_bytes()), number.0));
            let places = if name == "all" {
                all.collect()
            } else {
                vec![self.place(name)]
            };
            partitions.extend(
                places
                    .into_iter()
                    .map(|(topic_id, partition)| r::PartitionReassignment {
                        topic_id,
                        partition,
                        replicas: arguments.list(name).filter_map(|id| id.parse().ok()).collect(),
                        cancel: target == "cancel",
                    }),
            );
        }
        r::AlterReassignmentsRequest {
            partitions,
            keep_replication_factor: arguments.has("same-factor"),
            again: arguments.has("again"),
        }
    }

    fn alter_request(&self, broker: i32, place: &str, arguments: &Arguments<'_>) -> r::AlterPartitionRequest {
        let (topic_id, partition) = self.place(place);
        let state = self.partition(place);
        let ids = |name| -> Vec<i32> { arguments.list(name).filter_map(|id| id.parse().ok()).collect() };
        r::AlterPartitionRequest {
            broker,
            broker_epoch: arguments.number("broker-epoch").unwrap_or(self.epoch(broker)),
            partitions: vec![r::AlterPartition {
                topic_id,
                partition,
                leader_epoch: arguments.number("leader-epoch").unwrap_or(state.leader_epoch.0),
                partition_epoch: arguments.number("partition-epoch").unwrap_or(state.partition_epoch.0),
                new_isr: ids("isr")
                    .into_iter()
                    .map(|member| r::IsrMember {
                        broker: member,
                        broker_epoch: arguments.number("member-epoch").unwrap_or(self.epoch(member)),
                    })
                    .collect(),
                lost_data: ids("lost"),
            }],
        }
    }
}

pub(crate) fn directory_id(broker: i32, number: i32) -> DirectoryId {
    DirectoryId::from_u128(0xd000 + u128::from(broker.unsigned_abs()) * 16 + u128::from(number.unsigned_abs()))
}

fn set_request(resource: &str, arguments: &Arguments<'_>) -> r::IncrementalAlterConfigsRequest {
    let (resource_type, resource_name) = match resource {
        "cluster" => (4, String::new()),
        other if other.starts_with("broker:") => (4, other.replace("broker:", "")),
        other => match other.strip_prefix("group:") {
            Some(group) => (32, group.to_string()),
            None => (2, other.to_string()),
        },
    };
    let configs = arguments.named.iter().map(|(name, value)| r::AlterableConfig {
        name: (*name).to_string(),
        // `name=-` deletes the setting.
        operation: i32::from(*value == "-"),
        value: Some((*value).to_string()),
    });
    r::IncrementalAlterConfigsRequest {
        resources: vec![r::AlterConfigsResource {
            resource_type,
            resource_name,
            configs: configs.collect(),
        }],
        replace: arguments.has("replace"),
        ..Default::default()
    }
}

fn create_request(name: &str, arguments: &Arguments<'_>) -> r::CreateTopicsRequest {
    let lists = arguments.named.get("replicas").copied().unwrap_or("");
    let assignments = lists
        .split('/')
        .filter(|list| !list.is_empty())
        .zip(0..)
        .map(|(list, partition)| {
            let replicas = list.split(',').map(|id| id.parse().expect("a broker id")).collect();
            r::ReplicaAssignment { partition, replicas }
        });
    let known = ["replicas", "partitions", "rf"];
    let configs = arguments.named.iter().filter(|(name, _)| !known.contains(name));
    r::CreateTopicsRequest {
        topics: vec![r::CreatableTopic {
            name: name.into(),
            num_partitions: arguments.number("partitions").unwrap_or(-1),
            replication_factor: arguments.number("rf").unwrap_or(-1),
            assignments: assignments.collect(),
            configs: configs
                .map(|(name, value)| r::TopicSetting {
                    name: (*name).to_string(),
                    value: Some((*value).to_string()),
                })
                .collect(),
            ..r::CreatableTopic::default()
        }],
        validate_only: false,
    }
}
