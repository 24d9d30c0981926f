//! Shared by the tests of this module: shards that have loaded groups and offsets, and requests to them.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ErrorCode, TopicId};

use crate::call::{Call, CommitOffsets, CommitPartition, CommitTopic, FetchOffsets, FetchTopic, Stability};
use crate::record::{ClassicGroup, ClassicMember, Committed, EXPIRE_BY_RULE, Record};
use crate::reply::{CommittedTopic, Reply};
use crate::settings::Settings;
pub(super) use crate::testing::{Bench, WALL, client, topics};
use crate::topics::Topics;

pub(super) const DAY_MS: i64 = 86_400_000;

/// A shard that has loaded these records.
pub(super) fn loaded(topics: Topics, records: &[Record]) -> Bench {
    let mut bench = Bench::new(Settings::default(), topics);
    bench.log = records.to_vec();
    bench.reload();
    bench
}

pub(super) fn orders(records: &[Record]) -> Bench {
    loaded(topics(&[("orders", 1, 3), ("other", 2, 1)]), records)
}

impl Bench {
    pub(super) fn commit(&mut self, call: CommitOffsets) -> Vec<CommittedTopic> {
        match self.answer(Call::CommitOffsets(Box::new(call))) {
            Reply::CommitOffsets(topics) => topics,
            other => panic!("{other:?}"),
        }
    }

    /// Commits, and returns the error code of partition 0 of `orders`.
    pub(super) fn commit_code(&mut self, call: CommitOffsets) -> ErrorCode {
        self.commit(call)[0].partitions[0].1
    }

    /// Lets time pass at once, and ticks as long as one is due. Returns how many changes each tick made.
    pub(super) fn wait(&mut self, ms: i64) -> Vec<usize> {
        let ms = Duration::from_millis(u64::try_from(ms).unwrap());
        self.set_time(self.at.moment + ms);
        let ticks = self.pass(Duration::ZERO).into_iter();
        ticks.map(|(_, decision)| decision.changes.len()).collect()
    }

    pub(super) fn offsets(&self, group: &str) -> Vec<(String, i32, i64)> {
        let offsets = self.shard.offsets().of_group(group);
        offsets
            .map(|(topic, partition, committed)| (topic.to_owned(), partition, committed.offset))
            .collect()
    }
}

pub(crate) fn partition(partition: i32, offset: i64) -> CommitPartition {
    CommitPartition {
        partition,
        offset,
        leader_epoch: 4,
        metadata: None,
    }
}

/// A commit of a client that is not a member.
pub(crate) fn simple(partitions: Vec<CommitPartition>) -> CommitOffsets {
    CommitOffsets {
        group: "g".into(),
        generation: -1,
        member: String::new(),
        instance: None,
        retention_ms: -1,
        version: 9,
        topics: vec![CommitTopic {
            name: "orders".into(),
            id: TopicId::ZERO,
            partitions,
        }],
    }
}

pub(crate) fn fetch(topics: Option<&[(&str, &[i32])]>, stability: Stability) -> Call {
    Call::FetchOffsets(FetchOffsets {
        group: "g".into(),
        member: None,
        member_epoch: -1,
        topics: topics.map(|topics| {
            let topics = topics.iter().map(|(name, partitions)| FetchTopic {
                name: (*name).into(),
                id: TopicId::from_u128(9),
                partitions: partitions.to_vec(),
            });
            topics.collect()
        }),
        stability,
    })
}

pub(super) fn of_member(member: &str, generation: i32) -> CommitOffsets {
    CommitOffsets {
        generation,
        member: member.into(),
        ..simple(vec![partition(0, 42)])
    }
}

pub(super) fn committed(offset: i64) -> Committed {
    Committed {
        offset,
        leader_epoch: 4,
        metadata: String::new(),
        commit_timestamp: WALL,
        expire_timestamp: EXPIRE_BY_RULE,
        topic_id: TopicId::from_u128(1),
    }
}

pub(super) fn offset(group: &str, topic: &str, partition: i32, value: Option<Committed>) -> Record {
    Record::Offset {
        group: group.into(),
        topic: topic.into(),
        partition,
        value,
    }
}

/// `orders` in the consumer protocol, version 0.
pub(super) const SUBSCRIPTION: &[u8] = b"\x00\x00\x00\x00\x00\x01\x00\x06orders\xff\xff\xff\xff";

pub(super) fn classic(protocol_type: &str, members: &[&str]) -> Record {
    let members = members.iter().map(|member| ClassicMember {
        member: (*member).into(),
        instance: Some(format!("i-{member}")),
        client: client("c"),
        rebalance_timeout_ms: 60_000,
        session_timeout_ms: 45_000,
        subscription: Bytes::from_static(SUBSCRIPTION),
        assignment: Bytes::from_static(b"assigned"),
    });
    let members: Vec<ClassicMember> = members.collect();
    Record::ClassicGroup {
        group: "g".into(),
        value: Some(ClassicGroup {
            protocol_type: protocol_type.into(),
            generation: 5,
            protocol: (!members.is_empty()).then(|| "range".into()),
            leader: members.first().map(|member| member.member.clone()),
            state_timestamp: WALL - DAY_MS,
            members,
        }),
    }
}

pub(super) fn no_group() -> Record {
    Record::ClassicGroup {
        group: "g".into(),
        value: None,
    }
}

pub(super) fn noted(offset: i64) -> Committed {
    Committed {
        metadata: "note".into(),
        ..committed(offset)
    }
}
