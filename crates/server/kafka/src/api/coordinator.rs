//! FindCoordinator (10) finds the broker that coordinates a group or a transactional id; the other APIs of groups share
//! what is below it.
//!
//! A share-partition's state lives with its group, so its key leads to the group's coordinator.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::coordinator::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use klamm_coordinator::record::partition_for;
use klamm_coordinator::{Call, Reply};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::image::PartitionState;
use klamm_types::{ErrorCode, NodeId, PartitionId, Uuid};
use klamm_wire::find_coordinator_request::FindCoordinatorRequest;
use klamm_wire::find_coordinator_response::{Coordinator, FindCoordinatorResponse};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::brokers;

/// Concurrent calls for one request, which may name very many groups.
const CALLS_AT_A_TIME: usize = 64;
const KEYS_FROM: i16 = 4;
const SHARE_FROM: i16 = 6;
/// How long a request waits for the creation of its internal topic.
const CREATION_WAIT: Duration = Duration::from_secs(3);

/// What a coordinator is asked for.
#[derive(Clone, Copy)]
enum KeyType {
    Group,
    Transaction,
    Share,
}

impl KeyType {
    fn from_code(code: i8) -> Option<KeyType> {
        match code {
            0 => Some(KeyType::Group),
            1 => Some(KeyType::Transaction),
            2 => Some(KeyType::Share),
            _ => None,
        }
    }
}

/// A broker with the address for the client.
struct Found {
    node: i32,
    host: String,
    port: i32,
}

pub(crate) async fn find(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: FindCoordinatorRequest<'_> = request.decode(&body)?;
    await_internal_topic(client, request.version, &asked).await;
    client
        .hold(|image, suspect| names_coordinator(image, &asked, suspect))
        .await;
    if request.version >= KEYS_FROM {
        return answer_many(client, request, &asked);
    }
    let found = locate(client, &client.access(), request.version, (asked.key_type, asked.key));
    request.answer(&match &found {
        Ok(found) => FindCoordinatorResponse {
            error_message: Some("NONE"),
            node_id: found.node,
            host: &found.host,
            port: found.port,
            ..Default::default()
        },
        Err((code, message)) => FindCoordinatorResponse {
            error_code: code.code(),
            error_message: Some(message),
            node_id: -1,
            port: -1,
            ..Default::default()
        },
    })
}

fn names_coordinator(image: &Image, asked: &FindCoordinatorRequest<'_>, broker: NodeId) -> bool {
    let topic = match KeyType::from_code(asked.key_type) {
        Some(KeyType::Group) => OFFSETS_TOPIC,
        Some(KeyType::Transaction) => TRANSACTIONS_TOPIC,
        Some(KeyType::Share) | None => return false,
    };
    let single = asked.coordinator_keys.is_empty().then_some(&asked.key);
    let keys = asked.coordinator_keys.iter().chain(single);
    keys.filter_map(|key| partition_of(image, topic, key))
        .any(|(_, state)| state.leader == Some(broker))
}

/// The partition of an internal topic whose leader coordinates this group or transactional id.
pub(crate) fn partition_of<'a>(image: &'a Image, topic: &str, key: &str) -> Option<(PartitionId, &'a PartitionState)> {
    let topic = image.topic_by_name(topic)?;
    let partition = PartitionId(partition_for(key, i32::try_from(topic.partitions.len()).ok()?)?);
    Some((partition, image.partition(topic.id, partition)?))
}

/// The first lookup in a cluster creates the internal topic. That takes less time than a client's back-off after
/// COORDINATOR_NOT_AVAILABLE, which lasts up to a second.
async fn await_internal_topic(client: &Client, version: i16, asked: &FindCoordinatorRequest<'_>) {
    let key = asked.coordinator_keys.first().copied().unwrap_or(asked.key);
    let (topic, resource) = match KeyType::from_code(asked.key_type) {
        Some(KeyType::Group) => (OFFSETS_TOPIC, Resource::Group(key)),
        Some(KeyType::Transaction) => (TRANSACTIONS_TOPIC, Resource::TransactionalId(key)),
        Some(KeyType::Share) if version >= SHARE_FROM && group_of_share_key(key).is_some() => {
            (OFFSETS_TOPIC, Resource::Cluster)
        }
        Some(KeyType::Share) | None => return,
    };
    let is_pending = || {
        let access = client.access();
        // Checking visibility first keeps a refusal from being logged twice.
        let locate = || locate(client, &access, version, (asked.key_type, key));
        access.is_visible(resource) && matches!(locate(), Err((ErrorCode::CoordinatorNotAvailable, _)))
    };
    await_creation(client, topic, is_pending).await;
}

/// Waits until an internal topic exists. `is_pending` starts the creation, and says whether waiting makes sense.
pub(super) async fn await_creation(client: &Client, topic: &str, is_pending: impl Fn() -> bool) {
    let created = async {
        loop {
            let image = client.image();
            if image.topic_by_name(topic).is_some() || !is_pending() {
                return;
            }
            client.metadata().newer_image(image.applied_index()).await;
        }
    };
    // After a timeout the client gets the usual error and retries.
    let _ = tokio::time::timeout(CREATION_WAIT, created).await;
}

fn answer_many(client: &Client, request: &Request, asked: &FindCoordinatorRequest<'_>) -> Answer {
    let (keys, access) = (asked.coordinator_keys.iter(), client.access());
    let found: Vec<_> = keys
        .map(|key| (*key, locate(client, &access, request.version, (asked.key_type, key))))
        .collect();
    let coordinators = found.iter().map(|(key, found)| match found {
        Ok(found) => Coordinator {
            key,
            node_id: found.node,
            host: &found.host,
            port: found.port,
            error_message: Some(""),
            ..Default::default()
        },
        Err((code, message)) => Coordinator {
            key,
            node_id: -1,
            port: -1,
            error_code: code.code(),
            error_message: Some(message),
            ..Default::default()
        },
    });
    request.answer(&FindCoordinatorResponse {
        coordinators: coordinators.collect(),
        ..Default::default()
    })
}

fn locate(
    client: &Client,
    access: &Access<'_>,
    version: i16,
    (kind, key): (i8, &str),
) -> Result<Found, (ErrorCode, String)> {
    let told = |code: ErrorCode| (code, code.sentence().to_owned());
    let kind = KeyType::from_code(kind).ok_or_else(|| told(ErrorCode::InvalidRequest))?;
    let permitted = match kind {
        KeyType::Group => access.check(Operation::Describe, Resource::Group(key)),
        KeyType::Transaction => access.check(Operation::Describe, Resource::TransactionalId(key)),
        KeyType::Share if version < SHARE_FROM => Err(ErrorCode::InvalidRequest),
        KeyType::Share => access.check(Operation::ClusterAction, Resource::Cluster),
    };
    permitted.map_err(told)?;
    let located = match kind {
        KeyType::Group => client.groups().locate_group(key),
        KeyType::Transaction => client.transactions().locate_transaction(key),
        KeyType::Share => match group_of_share_key(key) {
            Some(group) => client.groups().locate_group(group),
            None => Err(ErrorCode::InvalidRequest),
        },
    };
    let node = located.map_err(told)?;
    let image = client.image();
    let endpoint = brokers::find(client, &image, node).ok_or_else(|| told(ErrorCode::CoordinatorNotAvailable))?;
    Ok(Found {
        node: node.0,
        host: endpoint.host,
        port: endpoint.port,
    })
}

/// The key is `GROUP:TOPIC_ID:PARTITION`, and the group id may contain colons.
fn group_of_share_key(key: &str) -> Option<&str> {
    let (rest, partition) = key.rsplit_once(':')?;
    let (group, topic) = rest.rsplit_once(':')?;
    let is_valid = !group.trim().is_empty() && topic.parse::<Uuid>().is_ok() && partition.parse::<i32>().is_ok();
    is_valid.then_some(group)
}

/// Sends a call to the coordinator of its group, if the client may do this with the group.
pub(super) async fn coordinate(client: &Client, operation: Operation, call: Call) -> Result<Reply, ErrorCode> {
    let group = call.group().unwrap_or_default();
    client.access().check(operation, Resource::Group(group))?;
    client.groups().coordinate(call).await
}

/// Makes a call for each group, a limited number at a time. The results are in the order of the groups.
pub(super) async fn for_each<'a, T, F: Future>(groups: &'a [T], call: impl Fn(&'a T) -> F) -> Vec<F::Output> {
    let mut results = Vec::with_capacity(groups.len());
    for groups in groups.chunks(CALLS_AT_A_TIME) {
        results.extend(join_all(groups.iter().map(&call)).await);
    }
    results
}

/// The error of a call that did not get its reply. A reply to another call is a bug.
pub(super) fn error_of(reply: Result<Reply, ErrorCode>) -> ErrorCode {
    reply.err().unwrap_or(ErrorCode::UnknownServerError)
}

pub(super) fn owned(text: Option<&str>) -> Option<String> {
    text.map(str::to_owned)
}
