//! Topology descriptions: StreamsGroupTopologyDescriptionUpdate (93), and their part of StreamsGroupDescribe.
//!
//! The coordinator stores a description as bytes: the request without its ids.

use bytes::Bytes;
use klamm_coordinator::streams::{Description, Refusal};
use klamm_coordinator::{Call, Reply};
use klamm_metadata::access::Operation;
use klamm_metadata::feature::WARMUP_LEVEL;
use klamm_types::ErrorCode;
use klamm_wire::streams_group_describe_response::{self as shown, DescribedGroup};
use klamm_wire::streams_group_topology_description_update_request::{TopologyDescription, TopologyDescriptionNode};
use klamm_wire::{
    Decode, Reader, StreamsGroupTopologyDescriptionUpdateRequest as Update,
    StreamsGroupTopologyDescriptionUpdateResponse, encode_versioned,
};

use super::{admit, for_member};
use crate::api::coordinator::error_of;
use crate::api::share_groups::Failure;
use crate::context::Client;
use crate::net::request::{Answer, Request};

const STORED_VERSION: i16 = 0;
/// STREAMS_TOPOLOGY_DESCRIPTION_UPDATE_FAILED. A new variant of `ErrorCode` would break exhaustive matches in users' programs.
const UPDATE_FAILED: i16 = 135;

// The types of nodes.
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

// The statuses of a requested description.
const NOT_STORED: i8 = 1;
const UNREADABLE: i8 = 2;
const AVAILABLE: i8 = 3;

/// Stores a member's description of its topology.
pub(crate) async fn store(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let failure = send(client, request.decode(&body)?).await.err();
    request.answer(&StreamsGroupTopologyDescriptionUpdateResponse {
        error_code: failure.as_ref().map_or(0, |failure| match failure.error {
            ErrorCode::MessageTooLarge => UPDATE_FAILED,
            other => other.code(),
        }),
        error_message: failure.as_ref().and_then(|failure| failure.message.as_deref()),
        ..Default::default()
    })
}

async fn send(client: &Client, asked: Update<'_>) -> Result<(), Failure> {
    admit(client, Operation::Read, asked.group_id)?;
    if let Some(message) = client.image().lacks_level(WARMUP_LEVEL, "topology descriptions") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message).into());
    }
    if let Some(cause) = flaw(&asked) {
        return Err(Refusal::new(ErrorCode::InvalidRequest, cause).into());
    }
    let stored = Update {
        topology_description: asked.topology_description,
        ..Update::default()
    };
    let encoded = encode_versioned(&stored, STORED_VERSION);
    let call = Call::StoreStreamsDescription {
        group: asked.group_id.to_owned(),
        description: Description {
            member: asked.member_id.to_owned(),
            topology_epoch: asked.topology_epoch,
            encoded: encoded.map_err(|error| Refusal::new(ErrorCode::InvalidRequest, error.to_string()))?,
        },
    };
    match client.groups().coordinate(call).await {
        Ok(Reply::StoreStreamsDescription(result)) => Ok(result?),
        other => Err(for_member(error_of(other)).into()),
    }
}

/// Java's admin client fails on a node of an unexpected type.
fn flaw(asked: &Update<'_>) -> Option<&'static str> {
    let description = &asked.topology_description;
    let mut stores = description.global_stores.iter();
    Some(if asked.group_id.is_empty() {
        "GroupId can't be empty."
    } else if asked.member_id.is_empty() {
        "the member id is empty"
    } else if nodes(description).any(|node| !matches!(node.node_type, SOURCE | PROCESSOR | SINK)) {
        "every node must be a source, a processor or a sink"
    } else if stores.any(|it| it.source.node_type != SOURCE || it.processor.node_type != PROCESSOR) {
        "a global store must have a source and a processor"
    } else {
        return None;
    })
}

fn nodes<'d, 'a>(description: &'d TopologyDescription<'a>) -> impl Iterator<Item = &'d TopologyDescriptionNode<'a>> {
    let global = description
        .global_stores
        .iter()
        .flat_map(|it| [&it.source, &it.processor]);
    description
        .subtopologies
        .iter()
        .flat_map(|part| &part.nodes)
        .chain(global)
}

fn decode(stored: &Bytes) -> Option<TopologyDescription<'_>> {
    let mut reader = Reader::new(stored);
    let version = reader.i16().ok()?;
    Some(Update::decode(&mut reader, version).ok()?.topology_description)
}

/// Unlike the topology, a description also names output topics and the topics of global stores.
pub(super) fn topics(stored: &Bytes) -> Vec<&str> {
    let description = decode(stored).unwrap_or_default();
    let topics = nodes(&description).flat_map(|node| node.source_topics.iter().chain(&node.sink_topic));
    topics.copied().collect()
}

pub(super) fn add_to<'a>(group: &mut DescribedGroup<'a>, stored: Option<&'a Bytes>) {
    group.topology_description = stored.and_then(decode).map(show);
    group.topology_description_status = match (stored, &group.topology_description) {
        (None, _) => NOT_STORED,
        (Some(_), None) => UNREADABLE,
        (Some(_), Some(_)) => AVAILABLE,
    };
}

fn show(description: TopologyDescription<'_>) -> shown::TopologyDescription<'_> {
    let parts = description.subtopologies.into_iter();
    let parts = parts.map(|part| shown::TopologyDescriptionSubtopology {
        subtopology_id: part.subtopology_id,
        nodes: part.nodes.into_iter().map(show_node).collect(),
    });
    let stores = description.global_stores.into_iter();
    let stores = stores.map(|store| shown::TopologyDescriptionGlobalStore {
        source: show_node(store.source),
        processor: show_node(store.processor),
    });
    shown::TopologyDescription {
        subtopologies: parts.collect(),
        global_stores: stores.collect(),
    }
}

fn show_node(node: TopologyDescriptionNode<'_>) -> shown::TopologyDescriptionNode<'_> {
    shown::TopologyDescriptionNode {
        name: node.name,
        node_type: node.node_type,
        source_topics: node.source_topics,
        sink_topic: node.sink_topic,
        stores: node.stores,
        successors: node.successors,
    }
}
