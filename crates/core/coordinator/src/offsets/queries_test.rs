//! OffsetFetch, ListGroups and DescribeGroups, tested with a whole shard.

use bytes::Bytes;
use klamm_types::{ErrorCode, TopicId};

use super::testing::*;
use crate::call::{Call, ListGroups, Stability};
use crate::record::Record;
use crate::reply::{DescribedGroup, DescribedMember, FetchedOffsets, FetchedPartition, FetchedTopic, Reply};

fn fetched(partition: i32, offset: i64, error: ErrorCode) -> FetchedPartition {
    FetchedPartition {
        partition,
        offset,
        leader_epoch: if offset == -1 { -1 } else { 4 },
        metadata: if offset == -1 { String::new() } else { "note".into() },
        error,
    }
}

fn fetched_topics(topics: &[(&str, u128, Vec<FetchedPartition>)]) -> Reply {
    let topics = topics.iter().map(|(name, id, partitions)| FetchedTopic {
        name: (*name).into(),
        id: TopicId::from_u128(*id),
        partitions: partitions.clone(),
    });
    Reply::FetchOffsets(FetchedOffsets {
        error: ErrorCode::None,
        topics: topics.collect(),
    })
}

#[test]
fn what_was_committed_is_fetched() {
    let mut served = orders(&[
        offset("g", "orders", 1, Some(noted(10))),
        offset("g", "orders", 0, Some(noted(11))),
        offset("h", "orders", 2, Some(noted(12))),
    ]);
    let call = fetch(Some(&[("orders", &[1, 2]), ("unknown", &[0])]), Stability::Any);
    let orders = vec![fetched(1, 10, ErrorCode::None), fetched(2, -1, ErrorCode::None)];
    let unknown = vec![fetched(0, -1, ErrorCode::None)];
    let expected = fetched_topics(&[("orders", 9, orders), ("unknown", 9, unknown)]);
    assert_eq!(served.answer(call), expected);

    let all = vec![fetched(0, 11, ErrorCode::None), fetched(1, 10, ErrorCode::None)];
    let expected = fetched_topics(&[("orders", 1, all)]);
    assert_eq!(served.answer(fetch(None, Stability::Required)), expected);
}

#[test]
fn a_group_that_does_not_exist_has_no_offsets_and_no_error() {
    let mut served = orders(&[]);
    assert_eq!(served.answer(fetch(None, Stability::Any)), fetched_topics(&[]));
    let expected = fetched_topics(&[("orders", 9, vec![fetched(0, -1, ErrorCode::None)])]);
    assert_eq!(
        served.answer(fetch(Some(&[("orders", &[0])]), Stability::Any)),
        expected
    );
}

fn described(records: &[Record]) -> DescribedGroup {
    match orders(records).answer(Call::DescribeGroup { group: "g".into() }) {
        Reply::DescribeGroup(group) => *group,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_group_is_described_as_it_is() {
    let empty = DescribedGroup {
        error: ErrorCode::None,
        message: None,
        group: "g".into(),
        state: "Empty".into(),
        protocol_type: String::new(),
        protocol: String::new(),
        members: Vec::new(),
    };
    assert_eq!(described(&[offset("g", "orders", 0, Some(noted(10)))]), empty);
    let emptied = DescribedGroup {
        protocol_type: "consumer".into(),
        ..empty.clone()
    };
    assert_eq!(described(&[classic("consumer", &[])]), emptied);
    let stable = DescribedGroup {
        state: "Stable".into(),
        protocol: "range".into(),
        members: vec![DescribedMember {
            member: "m".into(),
            instance: Some("i-m".into()),
            client: client("c"),
            metadata: Bytes::from_static(SUBSCRIPTION),
            assignment: Bytes::from_static(b"assigned"),
        }],
        ..emptied
    };
    assert_eq!(described(&[classic("consumer", &["m"])]), stable);
    let dead = DescribedGroup {
        error: ErrorCode::GroupIdNotFound,
        message: Some("Group g not found.".into()),
        state: "Dead".into(),
        ..empty
    };
    assert_eq!(described(&[]), dead);
}

#[test]
fn the_list_passes_filters_in_any_case() {
    let mut served = orders(&[classic("consumer", &["m"]), offset("a", "orders", 0, Some(noted(1)))]);
    let mut names = |states: &[&str], types: &[&str]| {
        let filter = ListGroups {
            states: states.iter().map(|&state| state.into()).collect(),
            types: types.iter().map(|&kind| kind.into()).collect(),
        };
        match served.answer(Call::ListGroups(filter)) {
            Reply::ListGroups(groups) => groups.into_iter().map(|group| group.group).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(names(&[], &[]), ["a", "g"]);
    assert_eq!(names(&["sTABLE"], &[]), ["g"]);
    assert_eq!(names(&["Empty", "nonsense"], &["CLASSIC"]), ["a"]);
    assert_eq!(names(&[], &["consumer"]), Vec::<String>::new());
    assert_eq!(names(&[], &["nonsense"]), Vec::<String>::new());
}
