//! What a full budget refuses, and what it must not. Every other test checks the sizes, through `Shard::validate`.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::ErrorCode::{self, CoordinatorNotAvailable, PolicyViolation};
use klamm_types::{ProducerEpoch, ProducerId};

use super::{FULL, Growth, Memory};
use crate::batch::{Marker, Outcome, Producer};
use crate::call::{Call, CommitInTransaction, CommitOffsets, CommitPartition, Join, MemberIdRule, SkipAssignment};
use crate::consumer::test_world::{heartbeat, join};
use crate::offsets::testing::{partition, simple};
use crate::reply::Reply;
use crate::settings::Settings;
use crate::share;
use crate::testing::{Bench, client, memory, topics};
use crate::transactions::TransactionVersion;

const OK: ErrorCode = ErrorCode::None;

fn bench() -> Bench {
    Bench::new(Settings::default(), topics(&[("orders", 1, 3)]))
}

/// `partitions` has numbers with the length of their metadata.
fn offsets(group: &str, partitions: &[(i32, usize)]) -> CommitOffsets {
    let partitions = partitions.iter().map(|&(number, length)| CommitPartition {
        metadata: Some("m".repeat(length)),
        ..partition(number, 7)
    });
    CommitOffsets {
        group: group.to_owned(),
        ..simple(partitions.collect())
    }
}

fn codes(reply: Reply) -> Vec<ErrorCode> {
    let Reply::CommitOffsets(topics) = reply else {
        panic!("{reply:?}")
    };
    topics[0].partitions.iter().map(|(_, error)| *error).collect()
}

fn commit(bench: &mut Bench, group: &str, partitions: &[(i32, usize)]) -> Vec<ErrorCode> {
    codes(bench.answer(Call::CommitOffsets(Box::new(offsets(group, partitions)))))
}

#[test]
fn a_failover_raises_only_the_limits_of_running_applications() {
    let kinds = [
        Growth::New,
        Growth::Lasting,
        Growth::Running { bytes: 1 << 20 },
        Growth::Running { bytes: 1000 },
    ];
    let limits = |loaded_bytes| {
        let at = |used| Memory {
            loaded_bytes,
            ..memory(used)
        };
        kinds.map(|growth| (0..).find(|&used| !at(used).allows(growth)).unwrap())
    };
    assert_eq!(limits(0), [100, 125, 150, 200]);
    assert_eq!(limits(300), [100, 125, 350, 400]);
}

#[test]
fn a_full_budget_refuses_only_the_offsets_that_need_more_memory_and_no_replay() {
    let mut bench = bench();
    assert_eq!(commit(&mut bench, "g", &[(0, 2000)]), [OK]);
    assert!((3000..4500).contains(&bench.shard.bytes()), "{}", bench.shard.bytes());
    bench.fill_memory(100);
    assert_eq!(commit(&mut bench, "new", &[(0, 0)]), [PolicyViolation]);
    assert_eq!(commit(&mut bench, "g", &[(1, 0)]), [OK]);
    bench.fill_memory(125);
    let answer = commit(&mut bench, "g", &[(0, 4000), (1, 10), (2, 0)]);
    assert_eq!(answer, [PolicyViolation, OK, PolicyViolation]);
    bench.fill_memory(10_000);
    let bytes = bench.shard.bytes();
    bench.reload();
    assert_eq!(bench.shard.bytes(), bytes);
    assert_eq!(
        commit(&mut bench, "g", &[(0, 2000), (1, 20)]),
        [OK, CoordinatorNotAvailable]
    );
    bench.answer(Call::DeleteGroup { group: "g".into() });
    assert_eq!(bench.shard.bytes(), 0);
}

#[test]
fn staged_offsets_count_until_their_transaction_ends_and_its_producer_is_forgotten() {
    let mut bench = bench();
    let producer = Producer {
        id: ProducerId(1),
        epoch: ProducerEpoch(0),
    };
    let stage = |bench: &mut Bench| {
        codes(bench.answer(Call::CommitInTransaction(Box::new(CommitInTransaction {
            producer,
            last_marker: None,
            offsets: offsets("g", &[(0, 4000), (1, 0)]),
        }))))
    };
    commit(&mut bench, "g", &[(0, 4000)]);
    let before = bench.shard.bytes();
    bench.fill_memory(199);
    assert_eq!(stage(&mut bench), [OK, PolicyViolation]);
    assert!(bench.shard.bytes() > before + 4000);
    bench.fill_memory(200);
    assert_eq!(stage(&mut bench), [CoordinatorNotAvailable, PolicyViolation]);
    let marker = Marker {
        producer,
        coordinator_epoch: 0,
        outcome: Outcome::Commit,
    };
    let ended = bench.answer(Call::EndTransaction(marker, TransactionVersion::V1));
    assert_eq!(ended, Reply::EndTransaction(OK));
    bench.pass(Duration::from_secs(15 * 86_400));
    assert_eq!(bench.shard.bytes(), 0);
}

#[test]
fn a_classic_group_takes_small_members_for_longer_than_large_ones() {
    let mut bench = bench();
    let mut join = |used_bytes, metadata_bytes| {
        bench.fill_memory(used_bytes);
        let (id, decision) = bench.call(Call::Join(Box::new(Join {
            group: "g".into(),
            member: String::new(),
            instance: None,
            client: client("a"),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "connect".into(),
            protocols: vec![("range".into(), Bytes::from(vec![0; metadata_bytes]))],
            reason: None,
            member_id_rule: MemberIdRule::Given,
            skip_assignment: SkipAssignment::Supported,
        })));
        assert_eq!(decision.lacks_memory, decision.changes.is_empty());
        match decision.replies.first() {
            Some((call, Reply::Join(joined))) if *call == id => joined.error,
            _ => OK,
        }
    };
    let answers = [
        (100, 10),
        (99, 10),
        (150, 100_000),
        (150, 10),
        (200, 10),
        (149, 100_000),
    ];
    assert_eq!(
        answers.map(|(used_bytes, metadata_bytes)| join(used_bytes, metadata_bytes)),
        [
            PolicyViolation,
            OK,
            CoordinatorNotAvailable,
            OK,
            CoordinatorNotAvailable,
            OK
        ]
    );
    assert!(bench.shard.bytes() > 100_000);
    bench.pass(Duration::from_secs(1200));
    assert_eq!(bench.shard.bytes(), 0);
}

#[test]
fn the_members_of_a_consumer_group_finish_a_rebalance_without_any_memory() {
    let mut bench = bench();
    bench.fill_memory(100);
    let refused = bench.beat(&join("a", &["orders"]));
    assert_eq!(
        (refused.error, refused.message.as_deref()),
        (PolicyViolation, Some(FULL))
    );
    bench.fill_memory(0);
    bench.beat(&join("a", &["orders"]));
    bench.fill_memory(199);
    let epoch = bench.beat(&join("b", &["orders"])).member_epoch;
    bench.fill_memory(10_000);
    assert_eq!(bench.beat(&join("c", &["orders"])).error, CoordinatorNotAvailable);
    assert_eq!(bench.beat(&heartbeat("a", -1)).error, OK);
    let assignment = bench.beat(&heartbeat("b", epoch)).assignment.unwrap();
    assert_eq!(assignment.values().flatten().count(), 3);
}

#[test]
fn a_full_budget_refuses_new_share_groups_and_then_new_members() {
    let mut bench = bench();
    let mut beat = |used_bytes, group: &str, member: &str, member_epoch| {
        bench.fill_memory(used_bytes);
        let heartbeat = share::Heartbeat {
            member: member.to_owned(),
            member_epoch,
            subscribed_names: Some(["orders".to_owned()].into()),
            ..Default::default()
        };
        match bench.answer(Call::share(group, share::Request::Heartbeat(heartbeat))) {
            Reply::Share(result) => result.map_or_else(|refusal| refusal.error, |_| OK),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(beat(99, "g", "a", 0), OK);
    assert_eq!(beat(100, "h", "a", 0), PolicyViolation);
    assert_eq!(beat(199, "g", "b", 0), OK);
    assert_eq!(beat(200, "g", "c", 0), CoordinatorNotAvailable);
    assert_eq!([beat(200, "g", "a", 2), beat(200, "g", "a", -1)], [OK; 2]);
}
