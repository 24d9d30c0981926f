//! DescribeQuorum (55) shows the controller quorum, as the metadata partition that Kafka's tools expect. AddRaftVoter
//! (80), RemoveRaftVoter (81) and UnregisterController (94) change it: any broker accepts them, and the quorum's leader
//! performs them.

use std::time::Duration;

use klamm_broker::backend::{Endpoint, QuorumDescription, QuorumNode, QuorumReplica, RequestError, VoterChange};
use klamm_metadata::access::Operation;
use klamm_types::{DirectoryId, ErrorCode, NodeId, Uuid};
use klamm_wire::describe_quorum_request::DescribeQuorumRequest;
use klamm_wire::describe_quorum_response::{
    DescribeQuorumResponse, Listener, Node, PartitionData, ReplicaState, TopicData,
};
use klamm_wire::{
    AddRaftVoterRequest, AddRaftVoterResponse, RemoveRaftVoterRequest, RemoveRaftVoterResponse,
    UnregisterControllerRequest, UnregisterControllerResponse,
};

use super::controller::timed_out;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};

/// Kafka's name for the metadata log, which has one partition.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// From this version on, responses contain directory ids and nodes.
const NODES_FROM: i16 = 2;

pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeQuorumRequest<'_> = request.decode(&body)?;
    if let Err(code) = client.access().check(Operation::Describe, Resource::Cluster) {
        return request.answer(&DescribeQuorumResponse {
            error_code: code.code(),
            error_message: Some(code.sentence()),
            ..Default::default()
        });
    }
    if !asks_for_metadata(&asked) {
        return request.answer(&unknown(&asked));
    }
    match client.quorum().describe_quorum().await {
        Ok(mut quorum) => {
            // For Klamm's client and commands, an observer is a controller that could become a voter.
            if !client.peer_state.is_klamm() {
                quorum.observers.append(&mut quorum.brokers);
            }
            request.answer(&described(&quorum, request.version))
        }
        Err(error) => request.answer(&DescribeQuorumResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        }),
    }
}

/// Like Kafka, answers only requests for exactly this one partition.
fn asks_for_metadata(asked: &DescribeQuorumRequest<'_>) -> bool {
    let [topic] = asked.topics.as_slice() else { return false };
    let [partition] = topic.partitions.as_slice() else {
        return false;
    };
    topic.topic_name == METADATA_TOPIC && partition.partition_index == 0
}

fn unknown<'a>(asked: &DescribeQuorumRequest<'a>) -> DescribeQuorumResponse<'a> {
    let topics = asked.topics.iter().map(|topic| TopicData {
        topic_name: topic.topic_name,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| PartitionData {
                partition_index: partition.partition_index,
                error_code: ErrorCode::UnknownTopicOrPartition.code(),
                error_message: Some(ErrorCode::UnknownTopicOrPartition.sentence()),
                ..Default::default()
            })
            .collect(),
    });
    DescribeQuorumResponse {
        error_message: Some(""),
        topics: topics.collect(),
        ..Default::default()
    }
}

fn described(quorum: &QuorumDescription, version: i16) -> DescribeQuorumResponse<'_> {
    let replicas = |replicas: &[QuorumReplica]| replicas.iter().map(|one| replica(one, version)).collect();
    let partition = PartitionData {
        partition_index: 0,
        error_code: 0,
        error_message: Some(""),
        leader_id: quorum.leader.map_or(-1, |leader| leader.0),
        leader_epoch: quorum.leader_epoch,
        high_watermark: quorum.high_watermark.0,
        current_voters: replicas(&quorum.voters),
        observers: replicas(&quorum.observers),
    };
    let nodes = if version >= NODES_FROM {
        quorum.nodes.iter().map(node).collect()
    } else {
        Vec::new()
    };
    DescribeQuorumResponse {
        error_code: 0,
        error_message: Some(""),
        topics: vec![TopicData {
            topic_name: METADATA_TOPIC,
            partitions: vec![partition],
        }],
        nodes,
    }
}

fn replica(replica: &QuorumReplica, version: i16) -> ReplicaState {
    ReplicaState {
        replica_id: replica.node.0,
        replica_directory_id: if version >= NODES_FROM {
            replica.directory.0
        } else {
            Uuid::ZERO
        },
        log_end_offset: replica.log_end_offset.0,
        last_fetch_timestamp: replica.last_fetch.0,
        last_caught_up_timestamp: replica.last_caught_up.0,
    }
}

fn node(node: &QuorumNode) -> Node<'_> {
    Node {
        node_id: node.node.0,
        listeners: node.listeners.iter().map(listener).collect(),
    }
}

fn listener(endpoint: &Endpoint) -> Listener<'_> {
    Listener {
        name: &endpoint.name,
        host: &endpoint.host,
        port: endpoint.port,
    }
}

pub(crate) async fn add_voter(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AddRaftVoterRequest<'_> = request.decode(&body)?;
    let listeners = asked.listeners.iter().map(|listener| Endpoint {
        name: listener.name.to_owned(),
        host: listener.host.to_owned(),
        port: listener.port,
    });
    // The response is always sent after the change is committed, even if the client asks for an earlier one.
    let change = VoterChange::Add {
        node: NodeId(asked.voter_id),
        directory: DirectoryId(asked.voter_directory_id),
        listeners: listeners.collect(),
        timeout: Duration::from_millis(u64::try_from(asked.timeout_ms).unwrap_or(0)),
    };
    let result = change_voters(client, asked.cluster_id, asked.voter_id, change).await;
    let (error_code, error_message) = parts(&result);
    request.answer(&AddRaftVoterResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

pub(crate) async fn remove_voter(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: RemoveRaftVoterRequest<'_> = request.decode(&body)?;
    let change = VoterChange::Remove {
        node: NodeId(asked.voter_id),
        directory: DirectoryId(asked.voter_directory_id),
    };
    let result = change_voters(client, asked.cluster_id, asked.voter_id, change).await;
    let (error_code, error_message) = parts(&result);
    request.answer(&RemoveRaftVoterResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

pub(crate) async fn unregister_controller(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: UnregisterControllerRequest = request.decode(&body)?;
    let change = VoterChange::Unregister {
        node: NodeId(asked.controller_id),
    };
    let result = change_voters(client, None, asked.controller_id, change).await;
    let (error_code, error_message) = parts(&result);
    request.answer(&UnregisterControllerResponse {
        error_code,
        error_message,
        ..Default::default()
    })
}

async fn change_voters(
    client: &Client,
    cluster_id: Option<&str>,
    voter_id: i32,
    change: VoterChange,
) -> Result<(), RequestError> {
    client.access().check(Operation::Alter, Resource::Cluster)?;
    let own = client.local_node().cluster_id();
    if cluster_id.is_some_and(|named| named != own) {
        return Err(RequestError {
            code: ErrorCode::InconsistentClusterId,
            message: format!("this cluster is {own}"),
        });
    }
    if voter_id < 0 {
        return Err(RequestError {
            code: ErrorCode::InvalidRequest,
            message: "a controller's id must not be negative".to_owned(),
        });
    }
    match client.quorum().change_voters(change).await {
        Err(error) if error.code == ErrorCode::RequestTimedOut => Err(timed_out(&error.message)),
        result => result,
    }
}

fn parts(result: &Result<(), RequestError>) -> (i16, Option<&str>) {
    match result {
        Ok(()) => (0, None),
        Err(error) => (error.code.code(), Some(&error.message)),
    }
}
