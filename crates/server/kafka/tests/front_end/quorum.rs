//! DescribeQuorum, AddRaftVoter, RemoveRaftVoter.

use std::time::Duration;

use klamm_broker::backend::{Endpoint, QuorumDescription, QuorumNode, QuorumReplica, VoterChange};
use klamm_types::{DirectoryId, ErrorCode, NodeId, Offset, Timestamp, Uuid};
use klamm_wire::add_raft_voter_request::Listener;
use klamm_wire::describe_quorum_request::{PartitionData, TopicData};
use klamm_wire::describe_quorum_response as answer;
use klamm_wire::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::World;

async fn front() -> Front {
    Front::start(Fake::new(World::three())).await
}

fn asked<'a>(topics: &[(&'a str, &[i32])]) -> DescribeQuorumRequest<'a> {
    let topic = |&(topic_name, partitions): &(&'a str, &[i32])| TopicData {
        topic_name,
        partitions: partitions
            .iter()
            .map(|&partition_index| PartitionData { partition_index })
            .collect(),
    };
    DescribeQuorumRequest {
        topics: topics.iter().map(topic).collect(),
    }
}

fn quorum() -> QuorumDescription {
    let replica = |id, end| QuorumReplica {
        node: NodeId(id),
        directory: DirectoryId::from_u128(u128::from(id.unsigned_abs())),
        log_end_offset: Offset(end),
        last_fetch: Timestamp(10),
        last_caught_up: Timestamp(9),
    };
    let listener = Endpoint {
        name: "CONTROLLER".to_owned(),
        host: "h1".to_owned(),
        port: 9190,
    };
    QuorumDescription {
        leader: Some(NodeId(1)),
        leader_epoch: 7,
        high_watermark: Offset(100),
        voters: vec![replica(1, 101)],
        observers: vec![replica(2, 99)],
        brokers: vec![replica(3, 98)],
        nodes: vec![QuorumNode {
            node: NodeId(1),
            listeners: vec![listener],
        }],
    }
}

#[tokio::test]
async fn the_quorum_is_one_topic_with_one_partition() {
    let front = front().await;
    front.fake.with(|state| state.quorum = Some(quorum()));
    for version in 0..=2 {
        let reply = front.call(&asked(&[("__cluster_metadata", &[0])]), version).await;
        let replica = |id: i32, end| answer::ReplicaState {
            replica_id: id,
            replica_directory_id: if version >= 2 {
                Uuid::from_u128(u128::from(id.unsigned_abs()))
            } else {
                Uuid::ZERO
            },
            log_end_offset: end,
            last_fetch_timestamp: if version >= 1 { 10 } else { -1 },
            last_caught_up_timestamp: if version >= 1 { 9 } else { -1 },
        };
        // Versions without this field are decoded with its default.
        let text = Some("");
        let listener = answer::Listener {
            name: "CONTROLLER",
            host: "h1",
            port: 9190,
        };
        let expected = answer::DescribeQuorumResponse {
            error_code: 0,
            error_message: text,
            topics: vec![answer::TopicData {
                topic_name: "__cluster_metadata",
                partitions: vec![answer::PartitionData {
                    partition_index: 0,
                    error_code: 0,
                    error_message: text,
                    leader_id: 1,
                    leader_epoch: 7,
                    high_watermark: 100,
                    current_voters: vec![replica(1, 101)],
                    observers: vec![replica(2, 99), replica(3, 98)],
                }],
            }],
            nodes: if version >= 2 {
                vec![answer::Node {
                    node_id: 1,
                    listeners: vec![listener],
                }]
            } else {
                Vec::new()
            },
        };
        assert_eq!(reply.read::<DescribeQuorumRequest<'_>>(), expected, "version {version}");
    }
    let mut own = crate::prompts::connect(&front, "klamm 0.1.4").await;
    let reply = own.call(&asked(&[("__cluster_metadata", &[0])]), 2).await;
    assert_eq!(
        reply.read::<DescribeQuorumRequest<'_>>().topics[0].partitions[0]
            .observers
            .len(),
        1
    );
}

#[tokio::test]
async fn anything_else_is_unknown() {
    let front = front().await;
    front.fake.with(|state| state.quorum = Some(quorum()));
    for topics in [
        &[("t", &[0][..])][..],
        &[("__cluster_metadata", &[1][..])],
        &[("__cluster_metadata", &[0, 1][..])],
        &[("__cluster_metadata", &[0][..]), ("t", &[0][..])],
    ] {
        let reply = front.call(&asked(topics), 2).await;
        let response = reply.read::<DescribeQuorumRequest<'_>>();
        assert_eq!((response.error_code, response.topics.len()), (0, topics.len()));
        let partitions: Vec<_> = response.topics.iter().flat_map(|topic| &topic.partitions).collect();
        assert!(
            partitions.iter().all(|partition| partition.error_code == 3),
            "{topics:?}"
        );
    }
    let reply = front.call(&asked(&[]), 2).await;
    let response = reply.read::<DescribeQuorumRequest<'_>>();
    assert_eq!(
        (response.error_code, response.error_message, response.topics),
        (0, Some(""), vec![])
    );
}

#[tokio::test]
async fn a_quorum_without_a_leader_is_asked_again() {
    let reply = front().await.call(&asked(&[("__cluster_metadata", &[0])]), 2).await;
    assert_eq!(
        reply.read::<DescribeQuorumRequest<'_>>().error_code,
        ErrorCode::RequestTimedOut.code()
    );
}

#[tokio::test]
async fn voters_are_added_and_removed() {
    let front = front().await;
    let directory = DirectoryId::from_u128(5);
    let mut add = AddRaftVoterRequest {
        cluster_id: Some("AAAAAAAAAAAAAAAAAAASNA"),
        timeout_ms: 1500,
        voter_id: 4,
        voter_directory_id: directory.0,
        listeners: vec![Listener {
            name: "CONTROLLER",
            host: "h4",
            port: 9190,
        }],
        ..Default::default()
    };
    for version in [0, 1] {
        let reply = front.call(&add, version).await;
        let response = reply.read::<AddRaftVoterRequest<'_>>();
        assert_eq!((response.error_code, response.error_message), (0, None));
    }
    let mut remove = RemoveRaftVoterRequest {
        cluster_id: None,
        voter_id: 4,
        voter_directory_id: directory.0,
    };
    let reply = front.call(&remove, 0).await;
    let response = reply.read::<RemoveRaftVoterRequest<'_>>();
    assert_eq!((response.error_code, response.error_message), (0, None));
    let added = VoterChange::Add {
        node: NodeId(4),
        directory,
        listeners: vec![Endpoint {
            name: "CONTROLLER".to_owned(),
            host: "h4".to_owned(),
            port: 9190,
        }],
        timeout: Duration::from_millis(1500),
    };
    let removed = VoterChange::Remove {
        node: NodeId(4),
        directory,
    };
    assert_eq!(
        front.fake.with(|state| state.voter_changes.clone()),
        [added.clone(), added, removed]
    );
    add.cluster_id = Some("another");
    remove.voter_id = -1;
    assert_eq!(
        front.call(&add, 1).await.read::<AddRaftVoterRequest<'_>>().error_code,
        104
    );
    assert_eq!(
        front
            .call(&remove, 0)
            .await
            .read::<RemoveRaftVoterRequest<'_>>()
            .error_code,
        42
    );
}
