//! The APIs of `kafka-reassign-partitions`: what reaches the controller, and what comes back.

use klamm_metadata::feature::OPERATIONS_LEVEL;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{AlterReassignmentsReply, PartitionResult};
use klamm_types::{ErrorCode, PartitionId, TopicPartition};
use klamm_wire::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use klamm_wire::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use klamm_wire::list_partition_reassignments_request::ListPartitionReassignmentsTopics;
use klamm_wire::list_partition_reassignments_response::{OngoingPartitionReassignment, OngoingTopicReassignment};
use klamm_wire::{
    AlterPartitionReassignmentsRequest as Alter, AlterReplicaLogDirsRequest, DescribeLogDirsRequest, ELEMENTS_MAX,
    ListPartitionReassignmentsRequest as List, ManagePlanRequest,
};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::{Part, World};

/// Partition t-0 is on this broker, and t-1 is moving from broker 2 to broker 3.
fn world() -> World {
    let mut world = World::three();
    world.level(OPERATIONS_LEVEL);
    let topic = world.topic("t", 1, &[Part::of(&[1]), Part::of(&[2])]);
    let partition = PartitionId(1);
    world.start_move(TopicPartition { topic, partition }, &[3]);
    world
}

fn alter(targets: Vec<(i32, Option<Vec<i32>>)>) -> Alter<'static> {
    let partitions = targets
        .into_iter()
        .map(|(partition_index, replicas)| ReassignablePartition {
            partition_index,
            replicas,
        });
    Alter {
        allow_replication_factor_change: false,
        topics: vec![ReassignableTopic {
            name: "t",
            partitions: partitions.collect(),
        }],
        ..Default::default()
    }
}

#[tokio::test]
async fn null_cancels_and_results_keep_the_order_of_the_request() {
    let front = Front::start(Fake::new(world())).await;
    let results = [39, 0].map(|error_code| PartitionResult {
        error_code,
        ..Default::default()
    });
    let reply = Reply::AlterReassignments(AlterReassignmentsReply {
        partitions: results.into(),
        ..Default::default()
    });
    front.fake.with(|state| state.replies.extend([Ok(reply)]));
    let answer = front
        .call(&alter(vec![(0, Some(vec![])), (7, None), (1, None)]), 1)
        .await;
    let answer = answer.read::<Alter<'_>>();
    let codes = answer.responses[0]
        .partitions
        .iter()
        .map(|one| (one.partition_index, one.error_code));
    assert_eq!(codes.collect::<Vec<_>>(), [(0, 39), (7, 3), (1, 0)]);
    let Request::AlterReassignments(sent) = front.fake.with(|state| state.submitted[0].0.clone()) else {
        panic!("another request reached the controller");
    };
    let cancels: Vec<_> = sent.partitions.iter().map(|one| (one.partition, one.cancel)).collect();
    assert_eq!(
        (cancels, sent.keep_replication_factor),
        (vec![(0, false), (1, true)], true)
    );
}

#[tokio::test]
async fn an_old_level_and_oversized_requests_never_reach_the_controller() {
    let mut old = World::three();
    old.level(OPERATIONS_LEVEL - 1);
    for (world, targets, code, hint) in [
        (
            old,
            vec![(0, None)],
            ErrorCode::UnsupportedVersion,
            "klamm cluster upgrade",
        ),
        (
            world(),
            vec![(0, None); 10_003],
            ErrorCode::PolicyViolation,
            "At most 10002",
        ),
        (
            world(),
            vec![(0, Some(vec![1; ELEMENTS_MAX / 2 + 1])); 2],
            ErrorCode::PolicyViolation,
            "replicas",
        ),
    ] {
        let front = Front::start(Fake::new(world)).await;
        let answer = front.call(&alter(targets), 1).await;
        let answer = answer.read::<Alter<'_>>();
        assert_eq!(answer.error_code, code.code());
        assert!(answer.error_message.unwrap().contains(hint), "{answer:?}");
        assert!(front.fake.with(|state| state.submitted.is_empty()));
    }
}

#[tokio::test]
async fn each_moving_partition_is_listed_once() {
    let front = Front::start(Fake::new(world())).await;
    let named = ["t", "unknown", "t"].map(|name| ListPartitionReassignmentsTopics {
        name,
        partition_indexes: vec![-1, 0, 1, 1, 9],
    });
    for topics in [None, Some(named.into())] {
        let answer = front.call(&List { topics, timeout_ms: 1 }, 0).await;
        let partitions = vec![OngoingPartitionReassignment {
            partition_index: 1,
            replicas: vec![3, 2],
            adding_replicas: vec![3],
            removing_replicas: vec![2],
        }];
        assert_eq!(
            answer.read::<List<'_>>().topics,
            [OngoingTopicReassignment { name: "t", partitions }]
        );
    }
}

#[tokio::test]
async fn replicas_can_only_be_assigned_to_the_one_data_directory() {
    for (is_cordoned, path, expected) in [
        (false, "/data/", [0, 9, 3]),
        (true, "/data", [0, 39, 3]),
        (false, "/other", [57; 3]),
    ] {
        let mut world = world();
        if is_cordoned {
            world.cordon(1);
        }
        let front = Front::start(Fake::new(world)).await;
        front.fake.with(|state| state.data_directory.path = "/data".to_owned());
        let id = klamm_types::DirectoryId::from_u128(1);
        front.fake.with(|state| state.data_directory.id = Some(id));
        let entry = |partitions| AlterReplicaLogDir {
            path,
            topics: vec![AlterReplicaLogDirTopic { name: "t", partitions }],
        };
        let dirs = vec![entry(vec![0, 1]), entry(vec![2])];
        let answer = front.call(&AlterReplicaLogDirsRequest { dirs }, 2).await;
        let answer = answer.read::<AlterReplicaLogDirsRequest<'_>>();
        let codes = answer.results[0].partitions.iter().map(|one| one.error_code);
        assert_eq!(codes.collect::<Vec<_>>(), expected, "{path}");
        let answer = front
            .call(
                &DescribeLogDirsRequest {
                    topics: None,
                    ..Default::default()
                },
                5,
            )
            .await;
        assert_eq!(
            answer.read::<DescribeLogDirsRequest<'_>>().results[0].is_cordoned,
            is_cordoned
        );
    }
}

#[tokio::test]
async fn invalid_plans_and_plans_before_the_upgrade_do_not_reach_the_controller() {
    let long = "x".repeat(250);
    for (world, action, rate, topic, expected) in [
        (world(), 99, 0, "t", ErrorCode::InvalidRequest),
        (world(), 2, -2, "t", ErrorCode::InvalidRequest),
        (world(), 2, 0, long.as_str(), ErrorCode::InvalidRequest),
        (World::three(), 2, 0, "t", ErrorCode::UnsupportedVersion),
    ] {
        let front = Front::start(Fake::new(world)).await;
        let asked = ManagePlanRequest {
            action,
            rate,
            topic,
            ..Default::default()
        };
        let answer = front.call(&asked, 0).await;
        assert_eq!(answer.read::<ManagePlanRequest<'_>>().error_code, expected.code());
        assert!(front.fake.with(|state| state.submitted.is_empty()));
    }
}
