//! OffsetCommit, tested with a whole shard.

use klamm_types::{ErrorCode, TopicId};

use super::testing::*;
use crate::call::{Call, CommitOffsets, CommitPartition, CommitTopic, ListGroups};
use crate::record::Committed;
use crate::reply::{CommittedTopic, ListedGroup, Reply};

#[test]
fn a_client_without_membership_makes_a_group_by_committing() {
    let mut served = orders(&[]);
    let answer = served.commit(simple(vec![partition(1, 42), partition(0, -5)]));
    let expected = CommittedTopic {
        name: "orders".into(),
        id: TopicId::ZERO,
        partitions: vec![(1, ErrorCode::None), (0, ErrorCode::None)],
    };
    assert_eq!(answer, [expected]);
    // Negative offsets are allowed, and the record contains the topic id.
    let log = [
        offset("g", "orders", 1, Some(committed(42))),
        offset("g", "orders", 0, Some(committed(-5))),
    ];
    assert_eq!(served.log, log);
    let listed = served.answer(Call::ListGroups(ListGroups::default()));
    let group = ListedGroup {
        group: "g".into(),
        protocol_type: String::new(),
        state: "Empty".into(),
        kind: "classic".into(),
    };
    assert_eq!(listed, Reply::ListGroups(vec![group]));
    // A lower offset is a reset, not an error.
    assert_eq!(served.commit_code(simple(vec![partition(1, 3)])), ErrorCode::None);
    assert_eq!(served.offsets("g"), [("orders".into(), 0, -5), ("orders".into(), 1, 3)]);
}

#[test]
fn a_generation_of_no_group_has_a_code_of_its_version() {
    let mut served = orders(&[]);
    let old = CommitOffsets {
        version: 8,
        ..of_member("m", 3)
    };
    assert_eq!(served.commit_code(old), ErrorCode::IllegalGeneration);
    assert_eq!(served.commit_code(of_member("m", 3)), ErrorCode::GroupIdNotFound);
    assert_eq!(served.commit_code(of_member("m", -1)), ErrorCode::None);
    // Now the group exists, but the member does not.
    assert_eq!(served.commit_code(of_member("m", 3)), ErrorCode::UnknownMemberId);
}

#[test]
fn a_classic_group_accepts_its_members_at_their_generation() {
    let mut served = orders(&[classic("consumer", &["m", "n"])]);
    let codes = [
        of_member("m", 5),
        of_member("m", 4),
        of_member("m", 6),
        of_member("m", -1),
        of_member("x", 5),
        of_member("", -1),
        CommitOffsets {
            instance: Some("i-m".into()),
            ..of_member("m", 5)
        },
        CommitOffsets {
            instance: Some("i-n".into()),
            ..of_member("m", 5)
        },
        CommitOffsets {
            instance: Some("i-x".into()),
            ..of_member("m", 5)
        },
    ]
    .map(|call| served.commit_code(call));
    let expected = [
        ErrorCode::None,
        ErrorCode::IllegalGeneration,
        ErrorCode::IllegalGeneration,
        ErrorCode::IllegalGeneration,
        ErrorCode::UnknownMemberId,
        ErrorCode::UnknownMemberId,
        ErrorCode::None,
        ErrorCode::FencedInstanceId,
        ErrorCode::UnknownMemberId,
    ];
    assert_eq!(codes, expected);
}

/// A member that only commits stays in the group, because each commit renews its session.
#[test]
fn a_commit_is_a_sign_of_life() {
    let mut served = orders(&[classic("consumer", &["m"])]);
    for _ in 0..4 {
        served.wait(40_000);
        assert_eq!(served.commit_code(of_member("m", 5)), ErrorCode::None);
    }
    served.wait(46_000);
    assert_eq!(served.commit_code(of_member("m", 5)), ErrorCode::UnknownMemberId);
}

#[test]
fn an_empty_classic_group_accepts_clients_without_membership() {
    let mut served = orders(&[classic("consumer", &[])]);
    assert_eq!(served.commit_code(of_member("anyone", -1)), ErrorCode::None);
    assert_eq!(served.commit_code(of_member("m", 5)), ErrorCode::UnknownMemberId);
}

#[test]
fn a_partition_is_refused_for_itself() {
    let mut served = orders(&[]);
    let with = |metadata: String| CommitPartition {
        metadata: Some(metadata),
        ..partition(2, 1)
    };
    let mut call = simple(vec![
        partition(0, 1),
        partition(3, 1),
        partition(-1, 1),
        with("é".repeat(4096)),
        with("é".repeat(4097)),
        // One character in Rust, but two in Java.
        with("😀".repeat(2049)),
    ]);
    call.topics.push(CommitTopic {
        name: "unknown".into(),
        id: TopicId::ZERO,
        partitions: vec![partition(0, 1)],
    });
    let answer = served.commit(call.clone());
    let codes: Vec<ErrorCode> = answer
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|(_, code)| *code)
        .collect();
    let expected = [
        ErrorCode::None,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::None,
        ErrorCode::OffsetMetadataTooLarge,
        ErrorCode::OffsetMetadataTooLarge,
        ErrorCode::UnknownTopicOrPartition,
    ];
    assert_eq!(codes, expected);
    assert_eq!(served.log.len(), 2);

    // If the member is refused, every partition that exists gets the error.
    call.generation = 5;
    let answer = served.commit(call);
    let codes: Vec<ErrorCode> = answer
        .iter()
        .flat_map(|topic| &topic.partitions)
        .map(|(_, code)| *code)
        .collect();
    let expected = [25, 3, 3, 25, 25, 25, 3].map(|code| ErrorCode::from_code(code).unwrap());
    assert_eq!(codes, expected);
    assert_eq!(served.log.len(), 2);
}

/// If the request names no partition that exists, the group is not checked.
#[test]
fn a_commit_that_names_nothing_known_is_not_checked() {
    let mut served = orders(&[]);
    let mut call = of_member("m", 3);
    call.topics[0].name = "unknown".into();
    assert_eq!(served.commit_code(call.clone()), ErrorCode::UnknownTopicOrPartition);
    call.topics.clear();
    assert_eq!(served.commit(call), []);
    assert_eq!(served.log, []);
}

#[test]
fn an_explicit_retention_is_kept_and_obeyed() {
    let mut served = orders(&[classic("consumer", &["m"])]);
    let call = CommitOffsets {
        retention_ms: 1000,
        version: 4,
        ..of_member("m", 5)
    };
    assert_eq!(served.commit_code(call), ErrorCode::None);
    let written = Committed {
        expire_timestamp: WALL + 1000,
        leader_epoch: -1,
        topic_id: TopicId::ZERO,
        ..committed(42)
    };
    assert_eq!(served.log[1..], [offset("g", "orders", 0, Some(written))]);
    // The offset as the next coordinator will read it from the log.
    let (key, value) = served.log[1].to_bytes().unwrap();
    let read = crate::record::from_batch_record(Some(&key), value.as_ref());
    assert_eq!(read, Ok(Some(served.log[1].clone())));
}

/// Every record repeats the group id, so many partitions with a long id make the records too large.
#[test]
fn a_commit_whose_records_would_be_very_large_is_refused() {
    for (times, error) in [(200, ErrorCode::None), (300, ErrorCode::InvalidCommitOffsetSize)] {
        let mut served = orders(&[]);
        let call = CommitOffsets {
            group: "g".repeat(32_000),
            ..simple(vec![partition(0, 42); times])
        };
        assert_eq!(served.commit_code(call), error);
        assert_eq!(served.log.len(), if error == ErrorCode::None { times } else { 0 });
    }
}

#[test]
fn a_full_shard_accepts_commits_only_for_its_groups() {
    let mut served = orders(&[classic("consumer", &[])]);
    served.reload_with(crate::Settings {
        groups_max: 2,
        ..Default::default()
    });
    let commit = |group: &str| CommitOffsets {
        group: group.into(),
        ..simple(vec![partition(0, 1)])
    };
    let codes = ["g", "second", "third", "second"].map(|group| served.commit_code(commit(group)));
    assert_eq!(
        codes,
        [
            ErrorCode::None,
            ErrorCode::None,
            ErrorCode::PolicyViolation,
            ErrorCode::None
        ]
    );
    served.answer(Call::DeleteGroup { group: "second".into() });
    assert_eq!(served.commit_code(commit("third")), ErrorCode::None);
}

#[test]
fn a_mirror_never_overwrites_the_progress_of_local_consumers() {
    let mirrored = |offset| {
        simple(vec![CommitPartition {
            leader_epoch: super::MIRRORED_EPOCH,
            ..partition(0, offset)
        }])
    };
    let mut served = orders(&[]);
    assert_eq!(served.commit_code(mirrored(7)), ErrorCode::None);
    served.reload();
    assert_eq!(served.commit_code(mirrored(5)), ErrorCode::None);
    assert_eq!(served.commit_code(simple(vec![partition(0, 9)])), ErrorCode::None);
    served.reload();
    assert_eq!(served.commit_code(mirrored(5)), ErrorCode::IllegalGeneration);
    assert_eq!(served.offsets("g"), [("orders".to_owned(), 0, 9)]);
    for members in [&[][..], &["a"]] {
        let mut served = orders(&[classic("consumer", members)]);
        assert_eq!(served.commit_code(mirrored(5)), ErrorCode::UnknownMemberId);
    }
}
