//! Repeated entries are answered once, and distinct entries are limited.

use klamm_coordinator::transactions::{Listed, ListedTransaction, Reply, State};
use klamm_coordinator::{Call, Producer};
use klamm_types::ErrorCode;
use klamm_wire::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_wire::alter_configs_request::AlterConfigsResource;
use klamm_wire::describe_configs_request::DescribeConfigsResource;
use klamm_wire::describe_producers_request::TopicRequest;
use klamm_wire::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics};
use klamm_wire::update_features_request::FeatureUpdateKey;
use klamm_wire::{
    AddPartitionsToTxnRequest, AlterConfigsRequest, DescribeConfigsRequest, DescribeProducersRequest,
    DescribeTransactionsRequest, ListGroupsRequest, ListTransactionsRequest, OffsetFetchRequest, UpdateFeaturesRequest,
};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::{Part, World};

const TIMES: usize = 10_000;
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const GROUP: i8 = 32;

async fn front() -> Front {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[1]), Part::of(&[1])]);
    Front::start(Fake::new(world)).await
}

fn describe<'a>(resources: &[(i8, &'a str, &[&'a str])]) -> DescribeConfigsRequest<'a> {
    let resources = resources
        .iter()
        .map(|&(resource_type, resource_name, keys)| DescribeConfigsResource {
            resource_type,
            resource_name,
            configuration_keys: Some(keys.to_vec()),
        });
    DescribeConfigsRequest {
        resources: resources.collect(),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_repeated_resource_is_described_once_with_all_its_keys() {
    let front = front().await;
    let repeated = [
        (BROKER, "1", &["node.id"][..]),
        (TOPIC, "t", &["segment.ms"]),
        (BROKER, "+01", &[]),
        (TOPIC, "t", &["flush.ms"]),
    ];
    let once = describe(&[(BROKER, "1", &[]), (TOPIC, "t", &["segment.ms", "flush.ms"])]);
    let reply = front.call(&describe(&repeated.repeat(TIMES)), 4).await;
    assert_eq!(reply.bytes, front.call(&once, 4).await.bytes);
}

#[tokio::test]
async fn settings_of_groups_are_limited_and_those_of_topics_are_not() {
    let front = front().await;
    let names: Vec<String> = (0..=10_000).map(|number| number.to_string()).collect();
    let mut named: Vec<(i8, &str, &[&str])> = names.iter().map(|name| (GROUP, name.as_str(), &[][..])).collect();
    named.push((TOPIC, "t", &[]));
    let reply = front.call(&describe(&named), 4).await;
    let results = reply.read::<DescribeConfigsRequest<'_>>().results;
    let codes: Vec<i16> = results[9_999..].iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::InvalidRequest.code(), 0]);

    let resources = named
        .iter()
        .map(|&(resource_type, resource_name, _)| AlterConfigsResource {
            resource_type,
            resource_name,
            configs: Vec::new(),
        });
    let request = AlterConfigsRequest {
        resources: resources.collect(),
        validate_only: true,
    };
    let reply = front.call(&request, 2).await;
    let results = reply.read::<AlterConfigsRequest<'_>>().responses;
    let codes: Vec<i16> = results[9_999..].iter().map(|one| one.error_code).collect();
    // The fake controller lets every forwarded change time out.
    let forwarded = ErrorCode::RequestTimedOut.code();
    assert_eq!(codes, [forwarded, ErrorCode::PolicyViolation.code(), forwarded]);
}

#[tokio::test]
async fn a_repeated_offset_is_fetched_once() {
    let front = front().await;
    let lists = [vec![1; TIMES], vec![0, 1]];
    let topics = lists.clone().map(|partition_indexes| OffsetFetchRequestTopic {
        name: "t",
        partition_indexes,
    });
    let old = OffsetFetchRequest {
        group_id: "g",
        topics: Some(topics.into()),
        ..Default::default()
    };
    let groups = lists.map(|partition_indexes| OffsetFetchRequestGroup {
        group_id: "g",
        topics: Some(vec![OffsetFetchRequestTopics {
            name: "t",
            partition_indexes,
            ..Default::default()
        }]),
        ..Default::default()
    });
    let new = OffsetFetchRequest {
        groups: groups.into(),
        ..Default::default()
    };
    for (request, version) in [(old, 7), (new, 9)] {
        front.call(&request, version).await;
        let calls = front.fake.with(|state| std::mem::take(&mut state.calls));
        let [Call::FetchOffsets(call)] = &calls[..] else {
            panic!("{calls:?}")
        };
        let topics = call.topics.iter().flatten().map(|topic| topic.partitions.clone());
        assert_eq!(topics.collect::<Vec<_>>(), [[1, 0]], "version {version}");
    }
}

#[tokio::test]
async fn repeated_partitions_and_transactions_are_described_once() {
    let front = front().await;
    let producers = |times| DescribeProducersRequest {
        topics: vec![
            TopicRequest {
                name: "t",
                partition_indexes: vec![0; times]
            };
            times
        ],
    };
    let reply = front.call(&producers(100), 0).await;
    assert_eq!(reply.bytes, front.call(&producers(1), 0).await.bytes);
    let transactions = |times| DescribeTransactionsRequest {
        transactional_ids: vec!["id"; times],
    };
    let reply = front.call(&transactions(TIMES), 0).await;
    assert_eq!(reply.bytes, front.call(&transactions(1), 0).await.bytes);
}

#[tokio::test]
async fn too_many_partitions_close_the_connection() {
    let front = front().await;
    let overlong = "t".repeat(30_000);
    for (name, count) in [("t", 500_001), (overlong.as_str(), TIMES)] {
        let topic = AddPartitionsToTxnTopic {
            name,
            partitions: vec![0; count],
        };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_topics: vec![topic; 2],
            ..Default::default()
        };
        let mut client = front.client().await;
        client.send(&request, 3).await;
        assert!(client.is_closed().await);
    }
}

#[tokio::test]
async fn filters_and_feature_updates_are_limited() {
    let front = front().await;
    let (long, invalid) = ("s".repeat(1025), ErrorCode::InvalidRequest.code());
    for (states_filter, code) in [(vec!["Stable"; TIMES], 0), (vec![long.as_str()], invalid)] {
        let request = ListGroupsRequest {
            states_filter,
            ..Default::default()
        };
        let reply = front.call(&request, 5).await;
        assert_eq!(reply.read::<ListGroupsRequest<'_>>().error_code, code);
    }
    let request = ListTransactionsRequest {
        state_filters: vec![&long],
        ..Default::default()
    };
    let reply = front.call(&request, 2).await;
    assert_eq!(reply.read::<ListTransactionsRequest<'_>>().error_code, invalid);

    let request = UpdateFeaturesRequest {
        feature_updates: vec![FeatureUpdateKey::default(); 101],
        ..Default::default()
    };
    let reply = front.call(&request, 1).await;
    let response = reply.read::<UpdateFeaturesRequest<'_>>();
    assert_eq!((response.error_code, response.results.len()), (invalid, 0));
}

#[tokio::test]
async fn the_front_end_matches_the_pattern_of_transactional_ids() {
    let front = front().await;
    let invalid = ErrorCode::InvalidRegularExpression.code();
    for (pattern, expected) in [("t", (0, 1)), ("u.*", (0, 0)), ("", (0, 1)), ("(", (invalid, 0))] {
        let listed = Reply::List(Listed {
            error: ErrorCode::None,
            unknown_states: Vec::new(),
            transactions: vec![ListedTransaction {
                id: "t".to_owned(),
                producer: Producer::NONE,
                state: State::Ongoing,
            }],
        });
        front.fake.with(|state| state.transaction_replies.push_back(Ok(listed)));
        let request = ListTransactionsRequest {
            transactional_id_pattern: Some(pattern),
            ..Default::default()
        };
        let reply = front.call(&request, 2).await;
        let response = reply.read::<ListTransactionsRequest<'_>>();
        assert_eq!(
            (response.error_code, response.transaction_states.len()),
            expected,
            "{pattern}"
        );
    }
}
