//! Requests metadata from one broker after another, and reads the response.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId, TopicId};
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use klamm_wire::{MetadataRequest, MetadataResponse};

use super::{Broker, Cluster, ClusterUpdate, Partition, Topic, node};
use crate::error::{RequestError, code_from_wire};
use crate::net::race::{BROKER_HEDGE_DELAY, ask_in_turn};
use crate::net::{Connection, HostPort, Pool};

/// Before this version, brokers may send a new leader with an outdated leader epoch. The leader would refuse requests
/// with that epoch.
const LEADER_EPOCHS_FROM: i16 = 9;

/// How long to wait for a broker before the next one is asked as well, if the first is not connected yet. It may be dead
/// and its address silent, while others know the new leaders.
const UNCONNECTED_HEDGE_DELAY: Duration = Duration::from_millis(30);

/// What to request, and how long to wait for each broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MetadataQuery {
    pub topics: Vec<Arc<str>>,
    /// More topics, which the broker may create.
    pub creatable: Vec<Arc<str>>,
    pub timeout: Duration,
}

/// Asks the candidates in order. Returns the first response and the address it came from, or `None` if there are no
/// candidates.
pub(super) async fn ask_any(
    pool: &Pool,
    candidates: Vec<HostPort>,
    query: &MetadataQuery,
) -> Option<Result<(HostPort, ClusterUpdate), RequestError>> {
    let is_connected = candidates.first().is_some_and(|first| pool.is_connected(first));
    let hedge_delay = if is_connected {
        BROKER_HEDGE_DELAY
    } else {
        UNCONNECTED_HEDGE_DELAY
    };
    ask_in_turn(candidates, hedge_delay, |address| ask(pool, address, query)).await
}

/// Closes the connection unless the response has arrived, so that unanswered requests don't pile up at slow brokers.
struct CloseUnlessDone(Option<Connection>);

impl Drop for CloseUnlessDone {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            connection.close();
        }
    }
}

async fn ask(pool: &Pool, address: HostPort, query: &MetadataQuery) -> Result<(HostPort, ClusterUpdate), RequestError> {
    let connection = pool.get(&address).await.map_err(RequestError::Connect)?;
    let mut guard = CloseUnlessDone(Some(connection.clone()));
    let update = fetch(&connection, query).await?;
    guard.0 = None;
    Ok((address, update))
}

/// One broker's view of these topics, which is not merged with earlier responses. Creates no topic.
pub(crate) async fn uncached(
    connection: &Connection,
    topics: &[String],
    timeout: Duration,
) -> Result<Cluster, RequestError> {
    let query = MetadataQuery {
        topics: topics.iter().map(|name| Arc::from(name.as_str())).collect(),
        creatable: Vec::new(),
        timeout,
    };
    let mut cluster = Cluster::default();
    cluster.apply(fetch(connection, &query).await?);
    Ok(cluster)
}

/// The permission to create topics holds for a whole request, so the creatable topics need a request of their own.
async fn fetch(connection: &Connection, query: &MetadataQuery) -> Result<ClusterUpdate, RequestError> {
    if query.creatable.is_empty() {
        return request(connection, &query.topics, false, query.timeout).await;
    }
    let mut update = request(connection, &query.creatable, true, query.timeout).await?;
    if !query.topics.is_empty() {
        let created = std::mem::take(&mut update.topics);
        update = request(connection, &query.topics, false, query.timeout).await?;
        update.topics.extend(created);
    }
    Ok(update)
}

async fn request(
    connection: &Connection,
    topics: &[Arc<str>],
    may_create: bool,
    timeout: Duration,
) -> Result<ClusterUpdate, RequestError> {
    let version = connection.version::<MetadataRequest<'_>>(i16::MAX)?;
    let topics = topics.iter().map(|name| MetadataRequestTopic {
        name: Some(&**name),
        ..Default::default()
    });
    let request = MetadataRequest {
        topics: Some(topics.collect()),
        // Versions below 4 have no such flag and always create topics.
        allow_auto_topic_creation: may_create || version < 4,
        ..Default::default()
    };
    let reply = connection.call_in(&request, version, timeout).await?;
    Ok(read(&reply.read::<MetadataRequest<'_>>()?, version))
}

fn read(answer: &MetadataResponse<'_>, version: i16) -> ClusterUpdate {
    let mut topics: Vec<Topic> = answer.topics.iter().filter_map(read_topic).collect();
    if version < LEADER_EPOCHS_FROM {
        for partition in topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
            partition.leader_epoch = LeaderEpoch::NONE;
        }
    }
    let brokers = answer
        .brokers
        .iter()
        .filter_map(|broker| Broker::read(broker.node_id, broker.host, broker.port, broker.rack));
    ClusterUpdate {
        cluster_id: answer.cluster_id.map(str::to_owned),
        controller: node(answer.controller_id),
        brokers: brokers.collect(),
        topics,
    }
}

fn read_topic(topic: &MetadataResponseTopic<'_>) -> Option<Topic> {
    let code = code_from_wire(topic.error_code);
    let mut partitions: Vec<Partition> = topic.partitions.iter().map(read_partition).collect();
    partitions.sort_by_key(|partition| partition.id);
    let complete = partitions
        .iter()
        .enumerate()
        .all(|(index, partition)| partition.id.0 as usize == index);
    let error = match code {
        ErrorCode::None if !complete || partitions.is_empty() => Some(ErrorCode::UnknownTopicOrPartition),
        ErrorCode::None => None,
        code => Some(code),
    };
    Some(Topic {
        name: Arc::from(topic.name?),
        id: TopicId(topic.topic_id),
        internal: topic.is_internal,
        partitions: if error.is_some() { Vec::new() } else { partitions },
        error,
    })
}

fn read_partition(partition: &MetadataResponsePartition) -> Partition {
    let nodes = |ids: &[i32]| ids.iter().map(|&id| NodeId(id)).collect();
    let code = code_from_wire(partition.error_code);
    Partition {
        id: PartitionId(partition.partition_index),
        leader: node(partition.leader_id),
        leader_epoch: LeaderEpoch(partition.leader_epoch),
        replicas: nodes(&partition.replica_nodes),
        isr: nodes(&partition.isr_nodes),
        offline_replicas: nodes(&partition.offline_replicas),
        error: code.is_error().then_some(code),
    }
}
