//! Clients for tests with a [`Bench`], and the answers and records that they expect. The clients behave like real
//! consumers, and the network loses and repeats messages.
//!
//! The model only promises that requests of one client are processed in the order in which it sent them. A request may
//! be lost, processed twice, or processed without an answer. Clients get no answers to requests that they have given
//! up.

use std::collections::BTreeMap;

use klamm_types::{ErrorCode, TopicId};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::group::Group;
use crate::call::{Call, Client as Caller, ConsumerHeartbeat, MemberIdChoice, PartitionsByTopic};
use crate::group::{Change, Group as AnyGroup};
use crate::record::{
    AssignedPartitions, ConsumerCurrent, ConsumerGroup, ConsumerMember, ConsumerTargetEpoch, Record, RecordsOf,
};
use crate::reply::{ConsumerHeartbeatReply, Reply};
use crate::settings::Settings;
use crate::testing::{self, Bench};

/// Random numbers from a seed.
pub struct Dice(StdRng);

impl Dice {
    pub fn new(seed: u64) -> Dice {
        Dice(StdRng::seed_from_u64(seed))
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0.random_range(0..end)
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// No group yet; topic `t` has four partitions, `u` two.
pub fn world() -> Bench {
    Bench::new(settings(), testing::topics(&[("t", 1, 4), ("u", 2, 2)]))
}

/// Member `a` reads `t`, and its heartbeat has told it that `b` has joined to read `topic`.
pub fn after_second_join(topic: &str) -> Bench {
    let mut world = world();
    world.beat(&join("a", &["t"]));
    world.beat(&join("b", &[topic]));
    world.beat(&heartbeat("a", 2));
    world
}

pub fn topic_id(number: u128) -> TopicId {
    TopicId::from_u128(number)
}

pub const GROUP: &str = "g";

/// Settings with which every member always gets the same heartbeat interval, as with Kafka.
pub fn settings() -> Settings {
    let settings = Settings::default();
    Settings {
        consumer_reconcile_interval: settings.consumer_heartbeat_interval,
        consumer_resting_interval: settings.consumer_heartbeat_interval,
        ..settings
    }
}

impl Bench {
    pub fn beat(&mut self, heartbeat: &ConsumerHeartbeat) -> ConsumerHeartbeatReply {
        match self.answer(Call::ConsumerHeartbeat(Box::new(heartbeat.clone()))) {
            Reply::ConsumerHeartbeat(reply) => *reply,
            other => panic!("{other:?} answers a heartbeat"),
        }
    }

    /// Applies and logs a record as if it had been decided.
    pub fn write(&mut self, record: Record) {
        self.shard.apply(self.at, &[Change::Record(record.clone())]);
        self.log.push(record);
        self.shard.validate().unwrap();
    }

    pub fn group(&self) -> Option<&Group> {
        match self.shard.group(GROUP)? {
            AnyGroup::Consumer(group) => Some(group),
            AnyGroup::Classic(_) | AnyGroup::Share(_) | AnyGroup::Streams(_) => None,
        }
    }

    /// Another coordinator takes over. It loads a log from which some superseded records were removed.
    pub fn reload_compacted(&mut self, dice: &mut Dice) {
        let cleaned_to = usize::try_from(dice.below(self.log.len() as u64 + 1)).unwrap();
        let mut newest = BTreeMap::new();
        for (offset, record) in self.log.iter().enumerate().take(cleaned_to) {
            newest.insert(key(record), offset);
        }
        let mut offset = 0;
        self.log.retain(|record| {
            let stays = offset >= cleaned_to || newest[&key(record)] == offset;
            offset += 1;
            stays
        });
        let before = self.shard.group(GROUP).map(persisted);
        self.reload();
        let after = self.shard.group(GROUP).map(persisted);
        assert_eq!(after, before, "the log says another thing");
    }
}

/// The part of a group's state that is in the log.
fn persisted(group: &AnyGroup) -> String {
    match group {
        AnyGroup::Consumer(group) => format!(
            "{} {} {} {:?} {:?} {:?}",
            group.epoch, group.metadata_hash, group.target_epoch, group.members, group.targets, group.patterns
        ),
        // A running rebalance is lost with its coordinator.
        AnyGroup::Classic(_) => "classic".to_owned(),
        AnyGroup::Share(_) => "share".to_owned(),
        AnyGroup::Streams(_) => "streams".to_owned(),
    }
}

fn key(record: &Record) -> (u8, String) {
    match record {
        Record::Offset { topic, partition, .. } => (0, format!("{topic}-{partition}")),
        Record::ClassicGroup { .. } => (2, String::new()),
        Record::ConsumerGroup { .. } => (3, String::new()),
        Record::ConsumerMember { member, .. } => (5, member.clone()),
        Record::ConsumerTargetEpoch { .. } => (6, String::new()),
        Record::ConsumerTarget { member, .. } => (7, member.clone()),
        Record::ConsumerCurrent { member, .. } => (8, member.clone()),
        Record::ConsumerRegex { regex, .. } => (16, regex.clone()),
        Record::OffsetReset { .. } => unreachable!("these tests reset no offsets"),
        Record::Share { .. } => unreachable!("these tests have no share groups"),
        Record::Streams { .. } => unreachable!("these tests have no streams groups"),
    }
}

/// A heartbeat without optional fields.
pub fn heartbeat(member: &str, epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group: GROUP.to_owned(),
        member: member.to_owned(),
        member_id: MemberIdChoice::Client,
        member_epoch: epoch,
        instance: None,
        rack: None,
        client: Caller {
            id: "client".to_owned(),
            host: "/127.0.0.1".to_owned(),
        },
        rebalance_timeout_ms: -1,
        subscribed_names: None,
        subscribed_regex: None,
        server_assignor: None,
        owned: None,
    }
}

/// The first heartbeat of a member.
pub fn join(member: &str, topics: &[&str]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        rebalance_timeout_ms: 5000,
        subscribed_names: Some(topics.iter().map(|topic| (*topic).to_owned()).collect()),
        owned: Some(PartitionsByTopic::new()),
        ..heartbeat(member, 0)
    }
}

/// Partitions of topics by their id numbers.
pub fn partitions(described: &[(u128, &[i32])]) -> PartitionsByTopic {
    let described = described.iter();
    described
        .map(|(id, partitions)| (topic_id(*id), partitions.iter().copied().collect()))
        .collect()
}

/// A consumer.
#[derive(Clone, Debug)]
pub struct Client {
    pub id: String,
    pub epoch: i32,
    pub names: Vec<String>,
    pub regex: String,
    /// The partitions that it reads.
    pub owned: PartitionsByTopic,
    /// The last assignment that it received.
    pub assignment: PartitionsByTopic,
    /// The last request failed, so the next one must contain all fields.
    pub must_repeat: bool,
    pub last_told_owned: Option<PartitionsByTopic>,
    pub fenced: usize,
}

impl Client {
    pub fn new(id: &str, names: &[&str], regex: &str) -> Client {
        Client {
            id: id.to_owned(),
            epoch: 0,
            names: names.iter().map(|name| (*name).to_owned()).collect(),
            regex: regex.to_owned(),
            owned: PartitionsByTopic::new(),
            assignment: PartitionsByTopic::new(),
            must_repeat: true,
            last_told_owned: None,
            fenced: 0,
        }
    }

    pub fn request(&self) -> ConsumerHeartbeat {
        let full = self.must_repeat || self.epoch == 0;
        let owned_changed = self.last_told_owned.as_ref() != Some(&self.owned);
        ConsumerHeartbeat {
            rebalance_timeout_ms: if full { 5000 } else { -1 },
            subscribed_names: full.then(|| self.names.clone()),
            subscribed_regex: full.then(|| self.regex.clone()),
            owned: (full || owned_changed).then(|| self.owned.clone()),
            ..heartbeat(&self.id, self.epoch)
        }
    }

    /// Handles the answer to `request`.
    pub fn hear(&mut self, request: &ConsumerHeartbeat, reply: &ConsumerHeartbeatReply) {
        if reply.error != ErrorCode::None {
            self.must_repeat = true;
            if matches!(
                reply.error,
                ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound
            ) {
                self.fenced += 1;
                self.epoch = 0;
                self.owned.clear();
                self.assignment.clear();
                self.last_told_owned = None;
            }
            return;
        }
        self.must_repeat = false;
        self.epoch = reply.member_epoch;
        if request.owned.is_some() {
            self.last_told_owned.clone_from(&request.owned);
        }
        if let Some(assignment) = &reply.assignment {
            self.assignment.clone_from(assignment);
        }
        // The client reads new partitions at once, which is the hardest case for the coordinator.
        for (topic, partitions) in &self.assignment {
            self.owned.entry(*topic).or_default().extend(partitions);
        }
    }

    /// The client stops waiting for an answer.
    pub fn give_up(&mut self) {
        self.must_repeat = true;
    }

    /// The client stops reading partitions that it must give up.
    pub fn revoke(&mut self) {
        for (topic, partitions) in &mut self.owned {
            let assigned = self.assignment.get(topic);
            partitions.retain(|partition| assigned.is_some_and(|assigned| assigned.contains(partition)));
        }
        self.owned.retain(|_, partitions| !partitions.is_empty());
    }
}

pub fn group() -> String {
    GROUP.to_owned()
}

/// An answer without an error.
pub fn told(
    member: &str,
    epoch: i32,
    interval_ms: i32,
    assignment: Option<PartitionsByTopic>,
) -> ConsumerHeartbeatReply {
    ConsumerHeartbeatReply {
        error: ErrorCode::None,
        message: None,
        member: Some(member.to_owned()),
        member_epoch: epoch,
        heartbeat_interval_ms: interval_ms,
        assignment,
    }
}

pub fn refused(world: &mut Bench, request: &ConsumerHeartbeat) -> ErrorCode {
    let records = world.log.len();
    let reply = world.beat(request);
    assert!(reply.message.is_some());
    let empty = (None, 0, 0, None);
    assert_eq!(
        (
            reply.member,
            reply.member_epoch,
            reply.heartbeat_interval_ms,
            reply.assignment
        ),
        empty
    );
    assert_eq!(world.log.len(), records, "a refusal writes nothing");
    reply.error
}

pub fn records(world: &mut Bench, request: &ConsumerHeartbeat) -> Vec<Record> {
    let (_, decision) = world.call(Call::ConsumerHeartbeat(Box::new(request.clone())));
    testing::records(&decision)
}

/// Partitions with the epochs at which they were assigned.
pub fn since(described: &[(u128, &[(i32, i32)])]) -> AssignedPartitions {
    let described = described.iter();
    described
        .map(|(id, partitions)| (topic_id(*id), partitions.iter().copied().collect()))
        .collect()
}

pub fn target(member: &str, value: Option<PartitionsByTopic>) -> Record {
    RecordsOf(GROUP).target(member, value)
}

pub fn current(member: &str, value: Option<ConsumerCurrent>) -> Record {
    RecordsOf(GROUP).current(member, value)
}

pub fn subscription(member: &str, value: Option<ConsumerMember>) -> Record {
    RecordsOf(GROUP).member(member, value)
}

pub fn epoch(world: &Bench, epoch: i32) -> Record {
    let metadata_hash = world.group().unwrap().metadata_hash;
    RecordsOf(GROUP).group(Some(ConsumerGroup { epoch, metadata_hash }))
}

pub fn target_epoch(world: &Bench, epoch: i32) -> Record {
    let timestamp = world.at.wall.0;
    RecordsOf(GROUP).target_epoch(Some(ConsumerTargetEpoch { epoch, timestamp }))
}

pub fn described_member(names: &[&str]) -> ConsumerMember {
    ConsumerMember {
        instance: None,
        rack: None,
        client: testing::client("client"),
        subscribed_names: names.iter().map(|name| (*name).to_owned()).collect(),
        subscribed_regex: Some(String::new()),
        rebalance_timeout_ms: 5000,
        server_assignor: None,
        classic: None,
    }
}
