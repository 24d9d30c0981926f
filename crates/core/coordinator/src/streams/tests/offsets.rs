//! Committed offsets: who may commit, when they expire, and how they survive a migration.

use bytes::Bytes;
use klamm_types::{ProducerEpoch, ProducerId, TopicId};

use super::*;
use crate::batch::Producer;
use crate::call::{
    CommitInTransaction, CommitOffsets, CommitPartition, DeleteOffsets, Join, Leave, LeavingMember, ListGroups,
    MemberIdRule, SkipAssignment, TopicOf,
};
use crate::history::{Happened, Watch};
use crate::offsets::MIRRORED_EPOCH;
use crate::reply::Joined;

fn commit_request((member, generation): (&str, i32), topic: &str, partition: i32) -> CommitOffsets {
    let partitions = vec![CommitPartition {
        partition,
        offset: 7,
        leader_epoch: -1,
        metadata: None,
    }];
    let (name, id) = (topic.to_owned(), TopicId::ZERO);
    CommitOffsets {
        group: GROUP.to_owned(),
        generation,
        member: member.to_owned(),
        instance: None,
        retention_ms: -1,
        version: 9,
        topics: vec![TopicOf { name, id, partitions }],
    }
}

fn commit(bench: &mut Bench, by: (&str, i32), topic: &str, partition: i32) -> ErrorCode {
    match bench.answer(Call::CommitOffsets(Box::new(commit_request(by, topic, partition)))) {
        Reply::CommitOffsets(topics) => topics[0].partitions[0].1,
        other => panic!("{other:?} answers a commit"),
    }
}

fn commit_in_transaction(bench: &mut Bench, by: (&str, i32), partition: i32) -> ErrorCode {
    let (id, epoch) = (ProducerId(1), ProducerEpoch(0));
    let call = CommitInTransaction {
        producer: Producer { id, epoch },
        last_marker: None,
        offsets: commit_request(by, "words", partition),
    };
    match bench.answer(Call::CommitInTransaction(Box::new(call))) {
        Reply::CommitOffsets(topics) => topics[0].partitions[0].1,
        other => panic!("{other:?} answers a commit"),
    }
}

fn has_offset(bench: &Bench, topic: &str) -> bool {
    bench.shard.offsets().get(GROUP, topic, 0).is_some()
}

/// The type and state of each group.
fn listed(bench: &mut Bench) -> Vec<String> {
    let Reply::ListGroups(groups) = bench.answer(Call::ListGroups(ListGroups::default())) else {
        panic!("a list is expected");
    };
    groups.iter().map(|it| format!("{} {}", it.kind, it.state)).collect()
}

fn classic_join(bench: &mut Bench) -> Joined {
    let (id, _) = bench.call(Call::Join(Box::new(Join {
        group: GROUP.to_owned(),
        member: String::new(),
        instance: None,
        client: testing::client("classic"),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![("stream".to_owned(), Bytes::new())],
        reason: None,
        member_id_rule: MemberIdRule::Given,
        skip_assignment: SkipAssignment::Supported,
    })));
    bench.pass(Settings::default().initial_rebalance_delay);
    match bench.inbox.pop() {
        Some((call, Reply::Join(joined))) if call == id => *joined,
        other => panic!("{other:?} answers a join"),
    }
}

fn classic_leave(bench: &mut Bench, member: String) {
    let (group, instance, reason) = (GROUP.to_owned(), None, None);
    let members = vec![LeavingMember {
        member,
        instance,
        reason,
    }];
    bench.answer(Call::Leave(Leave { group, members }));
}

#[test]
fn an_older_epoch_may_commit_only_for_tasks_held_since_then() {
    let mut bench = bench(2, 1);
    let [owner] = started(&mut bench, ["a1"]);
    let first = owner.epoch;
    let mut threads = [owner, Thread::new("b1")];
    settle(&mut bench, &mut threads);
    let second = threads[0].epoch;
    assert_eq!(Vec::from_iter(names(&threads[0].running.active)), ["0_0", "1_0"]);
    fail_over(&mut bench, [0, 0]);
    assert_eq!(commit(&mut bench, ("a1", first), "words", 0), ErrorCode::None);
    // The former owner now has a standby of this task, and the new owner did not have the task then.
    for member in ["a1", "b1"] {
        assert_eq!(
            commit(&mut bench, (member, first), "words", 1),
            ErrorCode::StaleMemberEpoch
        );
    }
    assert_eq!(
        commit(&mut bench, ("a1", first), "counts", 0),
        ErrorCode::StaleMemberEpoch
    );
    assert_eq!(
        commit(&mut bench, ("a1", second + 1), "words", 0),
        ErrorCode::StaleMemberEpoch
    );
    assert_eq!(commit(&mut bench, ("", -1), "words", 0), ErrorCode::UnknownMemberId);
    assert_eq!(commit_in_transaction(&mut bench, ("a1", first), 0), ErrorCode::None);
    assert_eq!(
        commit_in_transaction(&mut bench, ("a1", first), 1),
        ErrorCode::IllegalGeneration
    );
    assert_eq!(commit_in_transaction(&mut bench, ("", -1), 1), ErrorCode::None);

    // The group stops being ready, so the member must revoke all its tasks.
    bench.set_topics(topics(&[("lines", 2), ("words", 2)]));
    assert_eq!(threads[0].beat(&mut bench).assignment, Some(Assignment::default()));
    assert_eq!(commit(&mut bench, ("a1", first), "lines", 0), ErrorCode::None);
    threads[0].revoke();
    threads[0].beat(&mut bench);
    assert_eq!(
        commit(&mut bench, ("a1", second), "lines", 0),
        ErrorCode::StaleMemberEpoch
    );
}

#[test]
fn the_offsets_of_inputs_expire_only_while_the_group_is_empty() {
    let settings = Settings {
        offsets_retention: Duration::from_secs(10),
        offsets_retention_check: Duration::from_secs(10),
        ..settings(0)
    };
    let mut bench = Bench::new(settings, word_topics(1));
    let [mut thread] = started(&mut bench, ["a1"]);
    let all = ["lines", "words", "counts"];
    for topic in all {
        assert_eq!(commit(&mut bench, ("a1", thread.epoch), topic, 0), ErrorCode::None);
    }
    bench.pass(Duration::from_secs(30));
    assert_eq!(all.map(|topic| has_offset(&bench, topic)), [true, true, false]);
    let delete = |bench: &mut Bench| {
        let (group, topics) = (GROUP.to_owned(), vec![("words".to_owned(), vec![0])]);
        match bench.answer(Call::DeleteOffsets(DeleteOffsets { group, topics })) {
            Reply::DeleteOffsets(deleted) => deleted.topics[0].1[0].1,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(delete(&mut bench), ErrorCode::GroupSubscribedToTopic);
    thread.leave(&mut bench, -1);
    assert_eq!(delete(&mut bench), ErrorCode::None);
    assert_eq!(listed(&mut bench), ["streams Empty"]);
    bench.pass(Duration::from_secs(10));
    assert_eq!((has_offset(&bench, "lines"), listed(&mut bench).len()), (false, 0));
}

#[test]
fn a_group_with_only_mirrored_offsets_can_be_joined_and_later_deleted() {
    let mut bench = bench(1, 0);
    let mut mirrored = commit_request(("", -1), "lines", 0);
    mirrored.topics[0].partitions[0].leader_epoch = MIRRORED_EPOCH;
    bench.answer(Call::CommitOffsets(Box::new(mirrored)));
    let [mut thread] = started(&mut bench, ["a1"]);
    assert!(has_offset(&bench, "lines"));
    let delete = Call::DeleteGroup { group: GROUP.into() };
    assert_eq!(
        bench.answer(delete.clone()),
        Reply::DeleteGroup(ErrorCode::NonEmptyGroup)
    );
    thread.leave(&mut bench, -1);
    assert_eq!(commit(&mut bench, ("", -1), "words", 0), ErrorCode::None);
    assert_eq!(bench.answer(delete), Reply::DeleteGroup(ErrorCode::None));
    let end = bench.log.len();
    fail_over(&mut bench, [end, end]);
    assert_eq!(bench.log, []);
    assert_eq!(try_describe(&mut bench).unwrap_err().error, ErrorCode::GroupIdNotFound);
}

#[test]
fn inputs_without_an_owner_are_reported() {
    let mut bench = bench(1, 0);
    let [mut thread] = started(&mut bench, ["a1"]);
    commit(&mut bench, ("a1", thread.epoch), "lines", 0);
    let mut watch = Watch::new(Duration::ZERO);
    assert_eq!(watch.observe(bench.at, &bench.shard), []);
    bench.set_topics(topics(&[("lines", 1)]));
    for _ in 0..2 {
        thread.beat(&mut bench);
        thread.revoke();
    }
    let entries = watch.observe(bench.at, &bench.shard);
    assert!(matches!(&entries[0].happened, Happened::Unowned { topic, .. } if topic == "lines"));
}

/// Loads the log after every possible compaction.
fn assert_loads(bench: &mut Bench) {
    let state = |bench: &mut Bench| (listed(bench), try_describe(bench), has_offset(bench, "lines"));
    let (log, expected) = (bench.log.clone(), state(bench));
    for end in 0..=log.len() {
        for expired in [0, end / 2, end] {
            fail_over(bench, [expired, end]);
            assert_eq!(
                state(bench),
                expected,
                "compacted to {end}, without tombstones to {expired}"
            );
            bench.log.clone_from(&log);
        }
    }
}

#[test]
fn a_group_migrates_both_ways_and_loads_after_any_compaction() {
    let mut bench = bench(2, 1);
    assert_eq!(commit(&mut bench, ("", -1), "lines", 0), ErrorCode::None);
    for _ in 0..2 {
        let joined = classic_join(&mut bench);
        assert_eq!(joined.error, ErrorCode::None);
        assert_eq!(
            refusal(&mut bench, Thread::new("a1").request()),
            ErrorCode::GroupIdNotFound
        );
        classic_leave(&mut bench, joined.member);
        assert_eq!(listed(&mut bench), ["classic Empty"]);
        assert_loads(&mut bench);

        let [first] = started(&mut bench, ["a1"]);
        let mut threads = [first, Thread::new("b1")];
        settle(&mut bench, &mut threads);
        threads[1].leave(&mut bench, -1);
        threads[1] = Thread::new("b2");
        settle(&mut bench, &mut threads);
        assert_eq!(classic_join(&mut bench).error, ErrorCode::InconsistentGroupProtocol);
        assert_eq!(listed(&mut bench), ["streams Stable"]);
        assert_loads(&mut bench);
        for thread in &mut threads {
            thread.leave(&mut bench, -1);
        }
        assert!(has_offset(&bench, "lines"));
    }
}
