//! Share groups in a shard: members, delivery state, other kinds of group, and failovers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_sharing::{DeliveryState, RecordState, StateRange, StoreError, StoreReply, StoreRequest, Stored};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};
use proptest::prelude::*;

use super::{Heartbeat, Request, Response, Store};
use crate::call::{CommitInTransaction, ListGroups};
use crate::history::{Happened, Removal};
use crate::offsets::MIRRORED_EPOCH;
use crate::offsets::testing::{partition, simple};
use crate::record::from_batch_record;
use crate::resets::{Sender, Undo};
use crate::testing::{Bench, client, topics};
use crate::{Call, Producer, Reply, Settings, TopicsAge};

const CONNECTION: u64 = 7;

fn jobs(partitions: usize) -> Bench {
    Bench::new(Settings::default(), topics(&[("orders", 1, partitions)]))
}

fn key(number: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(number),
    }
}

fn heartbeat(member: &str, member_epoch: i32) -> Request {
    Request::Heartbeat(Heartbeat {
        member: member.to_owned(),
        member_epoch,
        rack: Some("rack".to_owned()),
        client: client("worker"),
        connection: Some(CONNECTION),
        subscribed_names: (member_epoch == 0).then(|| ["orders".to_owned()].into()),
    })
}

fn ask_group(bench: &mut Bench, group: &str, request: Request) -> Result<Response, ErrorCode> {
    match bench.answer(Call::share(group, request)) {
        Reply::Share(result) => result.map_err(|refusal| refusal.error),
        other => panic!("{other:?}"),
    }
}

fn ask(bench: &mut Bench, request: Request) -> Result<Response, ErrorCode> {
    ask_group(bench, "g", request)
}

/// The member's new epoch, and its partitions if the response lists them.
fn beat(bench: &mut Bench, member: &str, epoch: i32) -> Result<(i32, Option<Vec<i32>>), ErrorCode> {
    let Response::Heartbeat {
        member_epoch,
        assignment,
        ..
    } = ask(bench, heartbeat(member, epoch))?
    else {
        panic!("not a heartbeat response");
    };
    Ok((
        member_epoch,
        assignment.map(|topics| topics.into_values().flatten().collect()),
    ))
}

fn reset(bench: &mut Bench, start: i64) -> Result<Response, ErrorCode> {
    ask(bench, Request::AlterOffsets([(key(0), Offset(start))].into()))
}

fn delete(bench: &mut Bench) -> Reply {
    bench.answer(Call::DeleteGroup { group: "g".into() })
}

fn store(bench: &mut Bench, request: StoreRequest) -> Result<StoreReply, StoreError> {
    let call = Store {
        group: "g".into(),
        partition: key(0),
        request,
    };
    match bench.answer(Call::ShareStore(Box::new(call))) {
        Reply::ShareStore(result) => result,
        other => panic!("{other:?}"),
    }
}

fn load(bench: &mut Bench, epoch: i32) -> Result<Stored, StoreError> {
    let leader_epoch = LeaderEpoch(epoch);
    match store(bench, StoreRequest::Load { leader_epoch })? {
        StoreReply::Loaded(stored) => Ok(stored),
        StoreReply::Written => panic!("not a load's reply"),
    }
}

/// Stores the start offset 10, and five finished records above it.
fn write(bench: &mut Bench, loaded: &Stored) -> Result<StoreReply, StoreError> {
    let finished = StateRange {
        offsets: Offset(12)..Offset(17),
        state: RecordState::Finished,
        delivery_count: 0,
    };
    let state = DeliveryState {
        start: Offset(10),
        written_in: loaded.leader_epoch,
        ranges: vec![finished],
    };
    let (state_epoch, version) = (loaded.state_epoch, loaded.version);
    store(
        bench,
        StoreRequest::Write {
            state_epoch,
            version,
            state,
        },
    )
}

/// The lag of each partition, if its log ends at 100.
fn lags(bench: &mut Bench) -> Vec<Option<i64>> {
    let Ok(Response::Offsets(all)) = ask(bench, Request::DescribeOffsets) else {
        panic!("no offsets")
    };
    all.into_values()
        .map(|progress| Some(progress?.lag(Offset(100))))
        .collect()
}

/// Another coordinator decodes the compacted log.
fn fail_over(bench: &mut Bench) {
    let mut seen = BTreeSet::new();
    let encoded = bench.log.iter().rev().map(|record| record.to_bytes().unwrap());
    let latest: Vec<_> = encoded.filter(|(key, _)| seen.insert(key.clone())).collect();
    let decoded = latest
        .iter()
        .rev()
        .map(|(key, value)| from_batch_record(Some(key), value.as_ref()));
    bench.log = decoded.map(|record| record.unwrap().unwrap()).collect();
    bench.reload();
}

#[test]
fn undoing_a_reset_restores_the_finished_records_and_fences_the_leader() {
    let mut bench = jobs(1);
    reset(&mut bench, 0).unwrap();
    let loaded = load(&mut bench, 3).unwrap();
    write(&mut bench, &loaded).unwrap();
    let before = load(&mut bench, 3).unwrap();
    for _ in 0..2 {
        bench.undoable(
            Sender::Tool,
            Call::share("g", Request::AlterOffsets([(key(0), Offset(99))].into())),
        );
    }
    let after = load(&mut bench, 3).unwrap();
    bench.reload();
    let id = bench.undo(Undo::Describe(None)).unwrap().id;
    beat(&mut bench, "a", 0).unwrap();
    assert_eq!(bench.undo(Undo::Execute(id)), Err(ErrorCode::NonEmptyGroup));
    beat(&mut bench, "a", -1).unwrap();
    bench.undo(Undo::Execute(id)).unwrap();
    for stale in [&before, &after] {
        assert_eq!(write(&mut bench, stale), Err(StoreError::Stale));
    }
    assert_eq!(load(&mut bench, 3).unwrap().state, before.state);
}

#[test]
fn ten_members_get_one_partition_with_their_first_heartbeats() {
    let mut bench = jobs(1);
    bench.reload_with(Settings {
        share_members_max: 10,
        groups_max: 1,
        ..Settings::default()
    });
    for member in 0..10 {
        assert_eq!(
            beat(&mut bench, &member.to_string(), 0),
            Ok((member + 2, Some(vec![0])))
        );
    }
    assert_eq!(beat(&mut bench, "10", 0), Err(ErrorCode::GroupMaxSizeReached));
    assert_eq!(
        ask_group(&mut bench, "h", heartbeat("a", 0)),
        Err(ErrorCode::PolicyViolation)
    );
    assert_eq!(beat(&mut bench, "0", 2), Ok((11, None)));
    fail_over(&mut bench);
    let written = bench.log.len();
    assert_eq!(beat(&mut bench, "0", 11), Ok((11, None)));
    assert_eq!(bench.log.len(), written, "a failover changes no assignment");
}

#[test]
fn lost_responses_are_repeated_and_silent_members_are_removed() {
    let mut bench = jobs(2);
    assert_eq!(beat(&mut bench, "a", 2), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(beat(&mut bench, "a", 0), Ok((2, Some(vec![0, 1]))));
    assert_eq!(beat(&mut bench, "b", 0), Ok((3, Some(vec![1]))));
    fail_over(&mut bench);
    for _ in 0..2 {
        assert_eq!(beat(&mut bench, "a", 2), Ok((3, Some(vec![0]))));
    }
    bench.pass(Duration::from_secs(44));
    assert_eq!(beat(&mut bench, "a", 3), Ok((3, None)));
    assert_eq!(beat(&mut bench, "a", 4), Err(ErrorCode::FencedMemberEpoch));
    bench.pass(Duration::from_secs(1));
    let removed = Happened::MemberRemoved {
        member: "b".into(),
        cause: Removal::SessionExpired,
    };
    assert_eq!(bench.history.last(), Some(&removed));
    assert_eq!(beat(&mut bench, "b", 3), Err(ErrorCode::UnknownMemberId));
    assert_eq!(beat(&mut bench, "a", 3), Ok((4, Some(vec![0, 1]))));
}

/// Members that follow the protocol, by name, with their epochs and partitions.
struct Members {
    bench: Bench,
    known: BTreeMap<&'static str, (i32, Vec<i32>)>,
}

impl Members {
    const INTERVAL: Duration = Duration::from_millis(250);

    /// The members a, b and c, with one partition each.
    fn three() -> Members {
        let mut members = Members {
            bench: jobs(3),
            known: BTreeMap::new(),
        };
        for _ in 0..2 {
            members.beat_after(Members::INTERVAL, &["a", "b", "c"]);
        }
        assert_eq!(members.partitions(), [vec![0], vec![2], vec![1]]);
        members
    }

    fn beat_after(&mut self, pause: Duration, names: &[&'static str]) {
        self.bench.pass(pause);
        for name in names {
            let (epoch, partitions) = self.known.entry(name).or_default();
            let (next, assigned) = beat(&mut self.bench, name, *epoch).unwrap();
            *epoch = next;
            if let Some(assigned) = assigned {
                *partitions = assigned;
            }
        }
    }

    fn disconnect(&mut self, member: &str, connection: u64) {
        let member = member.to_owned();
        ask(&mut self.bench, Request::Disconnected { member, connection }).unwrap();
    }

    fn partitions(&self) -> Vec<Vec<i32>> {
        self.known.values().map(|(_, held)| held.clone()).collect()
    }

    fn absent(&mut self) -> Vec<String> {
        let Ok(Response::Absent(members)) = ask(&mut self.bench, Request::ListAbsent) else {
            panic!("no list")
        };
        members
    }
}

#[test]
fn the_partitions_of_a_disconnected_member_are_lent_until_it_returns() {
    let mut members = Members::three();
    members.disconnect("c", CONNECTION + 1);
    members.disconnect("unknown", CONNECTION);
    assert!(members.absent().is_empty());
    members.disconnect("c", CONNECTION);
    members.beat_after(Duration::ZERO, &["a", "b"]);
    assert_eq!(members.partitions(), [vec![0, 1], vec![2], vec![1]]);
    assert_eq!(members.absent(), ["c"]);
    let cause = "absent: c".to_owned();
    assert!(members.bench.history.contains(&Happened::RebalanceStarted { cause }));
    members.beat_after(Duration::ZERO, &["c", "a", "b"]);
    assert_eq!(members.partitions(), [vec![0], vec![2], vec![1]]);
    assert!(members.absent().is_empty());
}

#[test]
fn a_silent_member_is_absent_after_two_intervals_also_at_a_new_coordinator() {
    for coordinator_dies in [false, true] {
        let mut members = Members::three();
        if coordinator_dies {
            fail_over(&mut members.bench);
        }
        members.beat_after(Members::INTERVAL, &["a", "b"]);
        assert!(members.absent().is_empty());
        members.beat_after(Members::INTERVAL, &["a", "b"]);
        assert_eq!(members.partitions(), [vec![0, 1], vec![2], vec![1]]);
    }
}

#[test]
fn a_stalled_coordinator_or_a_steadily_late_member_causes_no_loans() {
    let mut members = Members::three();
    let written = members.bench.log.len();
    members.beat_after(Duration::from_secs(10), &["a", "b", "c"]);
    for _ in 0..3 {
        for _ in 0..4 {
            members.beat_after(Members::INTERVAL, &["a", "b"]);
        }
        members.beat_after(Duration::ZERO, &["c"]);
    }
    assert_eq!(members.bench.log.len(), written);
}

#[test]
fn heartbeats_are_frequent_only_where_a_partition_could_be_lent() {
    let chosen = Settings {
        consumer_resting_interval: Duration::from_secs(5),
        ..Settings::default()
    };
    for (partitions, members, settings, expected_ms) in [
        (2, 2, Settings::default(), 250),
        (2, 200, Settings::default(), 500),
        (1, 2, Settings::default(), 1000),
        (2, 1, Settings::default(), 1000),
        (2, 2, chosen, 5000),
    ] {
        let mut bench = jobs(partitions);
        bench.reload_with(settings);
        let responses = (0..members).map(|member| ask(&mut bench, heartbeat(&member.to_string(), 0)));
        let last = Vec::from_iter(responses).pop();
        assert!(
            matches!(last, Some(Ok(Response::Heartbeat { interval_ms, .. })) if interval_ms == expected_ms),
            "{last:?}"
        );
    }
}

#[test]
fn an_idle_group_keeps_its_place_until_its_topic_is_deleted() {
    let mut bench = jobs(1);
    beat(&mut bench, "a", 0).unwrap();
    let loaded = load(&mut bench, 0).unwrap();
    write(&mut bench, &loaded).unwrap();
    bench.pass(Settings::default().offsets_retention * 2);
    fail_over(&mut bench);
    bench.shard.set_topics(Arc::default(), TopicsAge::MayBeOlder);
    bench.pass(Duration::from_secs(1));
    assert_eq!(lags(&mut bench), [Some(85)]);
    bench.set_topics(topics(&[("orders", 2, 1)]));
    bench.pass(Duration::ZERO);
    assert_eq!(lags(&mut bench), []);
    bench.pass(Settings::default().offsets_retention_check);
    assert_eq!(bench.shard.group("g"), None);
}

#[test]
fn only_added_partitions_begin_at_their_first_offset() {
    let mut bench = jobs(2);
    reset(&mut bench, 30).unwrap();
    bench.set_topics(topics(&[("orders", 1, 3)]));
    beat(&mut bench, "a", 0).unwrap();
    bench.set_topics(topics(&[("orders", 1, 4)]));
    assert_eq!(beat(&mut bench, "a", 2), Ok((3, Some(vec![0, 1, 2, 3]))));
    assert_eq!(lags(&mut bench), [Some(70), None, Some(100), Some(100)]);
}

#[test]
fn a_load_fences_the_former_leader_at_every_later_coordinator() {
    let mut bench = jobs(1);
    assert_eq!(
        load(&mut bench, 1),
        Err(StoreError::Refused(ErrorCode::GroupIdNotFound))
    );
    beat(&mut bench, "a", 0).unwrap();
    let (former, present) = (load(&mut bench, 1).unwrap(), load(&mut bench, 2).unwrap());
    fail_over(&mut bench);
    assert_eq!(write(&mut bench, &former), Err(StoreError::Stale));
    assert_eq!(
        load(&mut bench, 1),
        Err(StoreError::Refused(ErrorCode::NotLeaderOrFollower))
    );
    assert_eq!(write(&mut bench, &present), Ok(StoreReply::Written));
}

#[test]
fn resets_and_deletions_need_an_empty_group_and_fence_the_leader() {
    let removals: [fn(&mut Bench) -> bool; 3] = [
        |bench| reset(bench, 5).is_ok(),
        |bench| ask(bench, Request::DeleteOffsets([key(0).topic].into())).is_ok(),
        |bench| delete(bench) == Reply::DeleteGroup(ErrorCode::None),
    ];
    for (remove, lag) in removals.into_iter().zip([Some(95), None, None]) {
        let mut bench = jobs(1);
        beat(&mut bench, "a", 0).unwrap();
        let before = load(&mut bench, 0).unwrap();
        write(&mut bench, &before).unwrap();
        assert!(!remove(&mut bench));
        beat(&mut bench, "a", -1).unwrap();
        assert!(remove(&mut bench));
        fail_over(&mut bench);
        beat(&mut bench, "a", 0).unwrap();
        assert!(load(&mut bench, 0).unwrap().state_epoch > before.state_epoch);
        assert_eq!(write(&mut bench, &before), Err(StoreError::Stale));
        assert_eq!(lags(&mut bench), [lag]);
    }
}

#[test]
fn a_group_has_either_committed_offsets_or_delivery_state() {
    let mut bench = jobs(1);
    let (offsets, mut mirrored) = (simple(vec![partition(0, 1)]), simple(vec![partition(0, 1)]));
    mirrored.topics[0].partitions[0].leader_epoch = MIRRORED_EPOCH;
    let commit = Call::CommitOffsets(Box::new(offsets.clone()));
    bench.answer(commit.clone());
    assert_eq!(beat(&mut bench, "a", 0), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(reset(&mut bench, 0), Err(ErrorCode::GroupIdNotFound));
    delete(&mut bench);
    reset(&mut bench, 0).unwrap();
    let producer = Producer {
        id: klamm_types::ProducerId(1),
        epoch: klamm_types::ProducerEpoch(0),
    };
    let transactional = CommitInTransaction {
        producer,
        last_marker: None,
        offsets,
    };
    for (call, error) in [
        (commit, ErrorCode::GroupIdNotFound),
        (
            Call::CommitInTransaction(Box::new(transactional)),
            ErrorCode::GroupIdNotFound,
        ),
        (Call::CommitOffsets(Box::new(mirrored)), ErrorCode::UnknownMemberId),
    ] {
        let Reply::CommitOffsets(topics) = bench.answer(call) else {
            panic!("not a commit's reply")
        };
        assert_eq!(topics[0].partitions, [(0, error)]);
    }
    let Reply::ListGroups(listed) = bench.answer(Call::ListGroups(ListGroups::default())) else {
        panic!("no list")
    };
    assert_eq!(
        Vec::from_iter(listed.iter().map(|group| (&*group.kind, &*group.state))),
        [("share", "Empty")]
    );
}

#[test]
fn a_small_heartbeat_cannot_create_unbounded_state() {
    for (group, partitions) in [("g".to_owned(), 100_001), ("g".repeat(32_000), 300)] {
        let mut bench = jobs(partitions);
        assert_eq!(
            ask_group(&mut bench, &group, heartbeat("a", 0)),
            Err(ErrorCode::InvalidRequest)
        );
        assert_eq!(bench.log, []);
    }
}

proptest! {
    #[test]
    fn the_compacted_log_restores_the_group(steps in proptest::collection::vec((0..9, 0..3_usize), 1..40)) {
        let (mut bench, mut epochs) = (jobs(2), BTreeMap::new());
        for (step, number) in steps {
            let member = number.to_string();
            match step {
                0..=2 => {
                    let epoch = epochs.entry(number).or_insert(0);
                    *epoch = beat(&mut bench, &member, *epoch).map_or(0, |(epoch, _)| epoch);
                }
                3 => _ = beat(&mut bench, &member, -1),
                4 => _ = delete(&mut bench),
                5 => _ = reset(&mut bench, 7),
                6 => _ = load(&mut bench, 3).and_then(|loaded| write(&mut bench, &loaded)),
                7 => _ = bench.set_topics(topics(&[("orders", number as u128 + 1, number + 2)])),
                _ => _ = bench.pass(Duration::from_secs(30)),
            }
        }
        let logged = |bench: &Bench| {
            let group = bench.shard.group("g")?.as_share()?.clone();
            Some((group.epoch, group.members, group.topics))
        };
        let before = logged(&bench);
        fail_over(&mut bench);
        prop_assert_eq!(logged(&bench), before);
    }
}
