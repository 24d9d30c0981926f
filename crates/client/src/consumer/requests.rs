//! Turns the core's orders into requests and decodes the responses. The core handles retries.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Offset, PartitionId, ProducerId, TopicId};
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};
use klamm_wire::fetch_response::{NodeEndpoint, PartitionData};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use klamm_wire::{ApiKey, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};

use super::config::IsolationLevel;
use super::core::{
    Aborted, EpochPart, FetchAnswer, FetchOrder, FetchPart, FetchedPart, ListPart, ListedPart, ValidatePart,
};
use super::record::TopicPartition;
use crate::error::{RequestError, code_from_wire};
use crate::metadata::{Broker, LeaderHint, node};
use crate::net::{Connection, Reply};

/// The first Fetch version that identifies topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// The first ListOffsets version with an isolation level.
const LIST_ISOLATION_FROM: i16 = 2;
/// Brokers answer older versions of OffsetForLeaderEpoch only to other brokers.
const EPOCH_ENDS_FROM: i16 = 3;
/// The replica id that consumers send.
const NO_REPLICA: i32 = -1;
/// No fetch session: every request lists all its partitions.
const NO_SESSION: (i32, i32) = (0, -1);

/// Settings shared by all requests.
#[derive(Clone, Debug)]
pub(super) struct ExchangeConfig {
    pub rack: Option<Arc<str>>,
    pub isolation: IsolationLevel,
    pub bytes_min: usize,
    pub wait_max: Duration,
    pub request_timeout: Duration,
}

/// A fetch response, and the leader changes that it mentions.
pub(super) struct Fetched {
    pub answer: FetchAnswer,
    pub hints: Vec<LeaderHint>,
}

fn to_i32(number: usize) -> i32 {
    i32::try_from(number).unwrap_or(i32::MAX)
}

pub(super) async fn fetch(
    connection: &Connection,
    order: &FetchOrder,
    config: ExchangeConfig,
) -> Result<Fetched, RequestError> {
    let nameless = order.parts.iter().any(|part| part.topic_id == TopicId::ZERO);
    let version = connection.version::<FetchRequest<'_>>(if nameless { TOPIC_IDS_FROM - 1 } else { i16::MAX })?;
    let (session_id, session_epoch) = NO_SESSION;
    let request = FetchRequest {
        max_wait_ms: i32::try_from(config.wait_max.as_millis()).unwrap_or(i32::MAX),
        min_bytes: to_i32(config.bytes_min),
        max_bytes: to_i32(order.bytes_max),
        isolation_level: config.isolation.code(),
        session_id,
        session_epoch,
        topics: fetch_topics(order, version),
        rack_id: config.rack.as_deref().filter(|_| order.sends_rack).unwrap_or_default(),
        ..Default::default()
    };
    let reply = connection
        .call_in(
            &request,
            version,
            config.wait_max.saturating_add(config.request_timeout),
        )
        .await?;
    read_fetch(&reply, order)
}

/// Adjacent partitions of the same topic share an entry. A topic may have several entries, because the order of the
/// partitions matters.
fn fetch_topics(order: &FetchOrder, version: i16) -> Vec<FetchTopic<'_>> {
    let by_id = version >= TOPIC_IDS_FROM;
    let partition = |part: &FetchPart| FetchPartition {
        partition: part.partition.partition.0,
        current_leader_epoch: part.leader_epoch.0,
        fetch_offset: part.offset.0,
        partition_max_bytes: to_i32(order.partition_bytes_max),
        ..Default::default()
    };
    topics_of(
        &order.parts,
        |part| &part.partition,
        |name, parts| FetchTopic {
            topic: if by_id { "" } else { name },
            topic_id: if by_id { parts[0].topic_id.0 } else { TopicId::ZERO.0 },
            partitions: parts.iter().map(partition).collect(),
        },
    )
}

/// One entry for each run of parts of the same topic.
fn topics_of<'a, P, T>(
    parts: &'a [P],
    key: fn(&P) -> &TopicPartition,
    entry: impl Fn(&'a str, &'a [P]) -> T,
) -> Vec<T> {
    let same_topic = |one: &P, next: &P| key(one).topic == key(next).topic;
    let runs = parts.chunk_by(same_topic);
    runs.map(|run| entry(&key(&run[0]).topic, run)).collect()
}

fn read_fetch(reply: &Reply, order: &FetchOrder) -> Result<Fetched, RequestError> {
    let response = reply.read::<FetchRequest<'_>>()?;
    let (mut parts, mut hints) = (Vec::new(), Vec::new());
    for topic in response.responses {
        let asked = |part: &&FetchPart| {
            if reply.version >= TOPIC_IDS_FROM {
                part.topic_id.0 == topic.topic_id
            } else {
                &*part.partition.topic == topic.topic
            }
        };
        let Some(name) = order.parts.iter().find(asked).map(|part| &part.partition.topic) else {
            continue;
        };
        for data in topic.partitions {
            hints.extend(hint(name, &data, &response.node_endpoints));
            parts.push(read_part(name, data));
        }
    }
    let answer = FetchAnswer {
        code: code_from_wire(response.error_code),
        throttle: Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0)),
        bytes: reply.frame.len(),
        parts,
    };
    Ok(Fetched { answer, hints })
}

fn read_part(topic: &Arc<str>, data: PartitionData) -> FetchedPart {
    let aborted = data
        .aborted_transactions
        .unwrap_or_default()
        .into_iter()
        .map(|aborted| Aborted {
            first_offset: Offset(aborted.first_offset),
            producer_id: ProducerId(aborted.producer_id),
        });
    FetchedPart {
        partition: TopicPartition::new(Arc::clone(topic), data.partition_index),
        code: code_from_wire(data.error_code),
        high_watermark: Offset(data.high_watermark),
        last_stable: Offset(data.last_stable_offset),
        log_start: Offset(data.log_start_offset),
        aborted: aborted.collect(),
        records: data.records.unwrap_or_default(),
        preferred_replica: node(data.preferred_read_replica),
    }
}

fn hint(topic: &Arc<str>, data: &PartitionData, nodes: &[NodeEndpoint<'_>]) -> Option<LeaderHint> {
    let leader = &data.current_leader;
    let endpoint = nodes.iter().find(|node| node.node_id == leader.leader_id);
    Some(LeaderHint {
        topic: Arc::clone(topic),
        partition: PartitionId(data.partition_index),
        leader: node(leader.leader_id)?,
        leader_epoch: LeaderEpoch(leader.leader_epoch),
        broker: endpoint.and_then(|node| Broker::read(node.node_id, node.host, node.port, node.rack)),
    })
}

/// Asks a leader for offsets by timestamp, or for the start or end of logs.
pub(super) async fn list_offsets(
    connection: &Connection,
    parts: &[ListPart],
    isolation: IsolationLevel,
    timeout: Duration,
) -> Result<Vec<ListedPart>, RequestError> {
    let version = connection.version::<ListOffsetsRequest<'_>>(i16::MAX)?;
    let partition = |part: &ListPart| ListOffsetsPartition {
        partition_index: part.partition.partition.0,
        current_leader_epoch: part.leader_epoch.0,
        timestamp: part.timestamp.0,
    };
    let topics = topics_of(
        parts,
        |part| &part.partition,
        |name, parts| ListOffsetsTopic {
            name,
            partitions: parts.iter().map(partition).collect(),
        },
    );
    let request = ListOffsetsRequest {
        replica_id: NO_REPLICA,
        isolation_level: if version >= LIST_ISOLATION_FROM {
            isolation.code()
        } else {
            0
        },
        topics,
        timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
    };
    let reply = connection.call_in(&request, version, timeout).await?;
    let response = reply.read::<ListOffsetsRequest<'_>>()?;
    let mut listed = Vec::with_capacity(parts.len());
    for topic in &response.topics {
        let name: Arc<str> = Arc::from(topic.name);
        listed.extend(topic.partitions.iter().map(|found| ListedPart {
            partition: TopicPartition::new(Arc::clone(&name), found.partition_index),
            code: code_from_wire(found.error_code),
            offset: Offset(found.offset),
        }));
    }
    Ok(listed)
}

/// Asks a leader for the end offsets of the epochs in which positions were read.
pub(super) async fn epoch_ends(
    connection: &Connection,
    parts: &[ValidatePart],
    timeout: Duration,
) -> Result<Vec<EpochPart>, RequestError> {
    let version = connection.version::<OffsetForLeaderEpochRequest<'_>>(i16::MAX)?;
    if version < EPOCH_ENDS_FROM {
        return Err(connection.unsupported(ApiKey::OffsetForLeaderEpoch));
    }
    let partition = |part: &ValidatePart| OffsetForLeaderPartition {
        partition: part.partition.partition.0,
        current_leader_epoch: part.leader_epoch.0,
        leader_epoch: part.epoch.0,
    };
    let topics = topics_of(
        parts,
        |part| &part.partition,
        |topic, parts| OffsetForLeaderTopic {
            topic,
            partitions: parts.iter().map(partition).collect(),
        },
    );
    let request = OffsetForLeaderEpochRequest {
        replica_id: NO_REPLICA,
        topics,
    };
    let reply = connection.call_in(&request, version, timeout).await?;
    let response = reply.read::<OffsetForLeaderEpochRequest<'_>>()?;
    let mut ends = Vec::with_capacity(parts.len());
    for topic in &response.topics {
        let name: Arc<str> = Arc::from(topic.topic);
        ends.extend(topic.partitions.iter().map(|found| EpochPart {
            partition: TopicPartition::new(Arc::clone(&name), found.partition),
            code: code_from_wire(found.error_code),
            epoch: LeaderEpoch(found.leader_epoch),
            end: Offset(found.end_offset),
        }));
    }
    Ok(ends)
}
