//! Offsets in the logs. ListOffsets (2) looks up the first or last one, or the one for a timestamp.
//! OffsetForLeaderEpoch (23) returns the end of a leader epoch: after a change of leader, consumers use it to check
//! whether records that they have read were truncated.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_broker::api::{
    EpochEnd, EpochEndRequest, FollowerReads, Isolation, ListOffsetRequest, ListedOffset, OffsetSpec, PartitionError,
};
use klamm_metadata::access::Operation;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, LeaderEpoch, Timestamp};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use klamm_wire::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse};
use klamm_wire::offset_for_leader_epoch_request::OffsetForLeaderEpochRequest;
use klamm_wire::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderEpochResponse, OffsetForLeaderTopicResult,
};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{self, TopicKey};

use super::coordinator::for_each;
use super::limits::check_partitions;

/// The replica id of a debugging client, which reads from any replica.
const DEBUGGING_REPLICA: i32 = -2;
const MAX_TIMESTAMP: i64 = -3;
const LEADER_EPOCH_FROM: i16 = 4;
const OFFSET_NOT_AVAILABLE_FROM: i16 = 5;

/// An offset or an epoch's end that the broker looks up.
type Lookup<T> = BoxFuture<'static, Result<T, PartitionError>>;

pub(crate) async fn list(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ListOffsetsRequest<'_> = request.decode(&body)?;
    check_partitions(asked.topics.iter().map(|topic| (topic.name, topic.partitions.len())))?;
    let (image, access) = (client.image(), client.access());
    let mut times: BTreeMap<(&str, i32), usize> = BTreeMap::new();
    for topic in &asked.topics {
        for partition in &topic.partitions {
            *times.entry((topic.name, partition.partition_index)).or_default() += 1;
        }
    }
    let (mut shape, mut lookups) = (Vec::with_capacity(asked.topics.len()), Vec::new());
    for topic in &asked.topics {
        let found = TopicKey::Name(topic.name).find(&image, &access, Operation::Describe);
        let found = found.map(|found| &**found);
        let timeout = u64::try_from(asked.timeout_ms)
            .ok()
            .filter(|&ms| ms > 0 && image.is_tiered(topic.name));
        let mut answered = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            // A partition that is listed twice gets one result, which is an error.
            lookups.push(match times.remove(&(topic.name, partition.partition_index)) {
                Some(1) => {
                    let lookup = lookup(client, request.version, found, (&asked, partition));
                    match timeout.filter(|_| matches!(partition.timestamp, 0.. | MAX_TIMESTAMP)) {
                        Some(ms) => within(Duration::from_millis(ms), lookup),
                        None => lookup,
                    }
                }
                Some(_) => refused(ErrorCode::InvalidRequest),
                None => continue,
            });
            answered.push(partition.partition_index);
        }
        if !answered.is_empty() {
            shape.push((topic.name, answered));
        }
    }
    let mut results = join_all(lookups).await.into_iter();
    let topics = shape.into_iter().map(|(name, indexes)| ListOffsetsTopicResponse {
        name,
        partitions: indexes
            .into_iter()
            .zip(results.by_ref())
            .map(|(index, result)| listed(index, request.version, result))
            .collect(),
    });
    let topics = topics.collect();
    request.answer(&ListOffsetsResponse {
        topics,
        ..Default::default()
    })
}

fn lookup(
    client: &Client,
    version: i16,
    topic: Result<&Topic, ErrorCode>,
    (asked, partition): (&ListOffsetsRequest<'_>, &ListOffsetsPartition),
) -> Lookup<ListedOffset> {
    let isolation = match asked.isolation_level {
        0 => Isolation::ReadUncommitted,
        1 => Isolation::ReadCommitted,
        _ => return refused(ErrorCode::UnknownServerError),
    };
    let found = match topic.and_then(|topic| topics::partition(topic, partition.partition_index)) {
        Ok(found) => found,
        Err(code) => return refused(code),
    };
    let Some(spec) = spec(partition.timestamp, version) else {
        return refused(ErrorCode::UnsupportedVersion);
    };
    let followers = if asked.replica_id == DEBUGGING_REPLICA {
        FollowerReads::Allowed
    } else {
        FollowerReads::Refused
    };
    client.records().list_offset(ListOffsetRequest {
        partition: found,
        current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
        spec,
        isolation,
        followers,
    })
}

/// Translates the timestamp in a request. Negative values have special meanings, some only from a certain version on.
fn spec(timestamp: i64, version: i16) -> Option<OffsetSpec> {
    match (timestamp, version) {
        (0.., _) => Some(OffsetSpec::AtOrAfter(Timestamp(timestamp))),
        (-1, _) => Some(OffsetSpec::Latest),
        (-2, _) => Some(OffsetSpec::Earliest),
        (MAX_TIMESTAMP, 7..) => Some(OffsetSpec::MaxTimestamp),
        (-4, 8..) => Some(OffsetSpec::EarliestLocal),
        (-5, 9..) => Some(OffsetSpec::LatestTiered),
        (-6, 11..) => Some(OffsetSpec::EarliestPendingUpload),
        _ => None,
    }
}

/// As in Kafka, a request's timeout applies only to searches in tiered topics.
fn within(timeout: Duration, lookup: Lookup<ListedOffset>) -> Lookup<ListedOffset> {
    Box::pin(async move {
        let found = tokio::time::timeout(timeout, lookup).await;
        found.unwrap_or_else(|_| Err(ErrorCode::RequestTimedOut.into()))
    })
}

fn refused<T: Send + 'static>(code: ErrorCode) -> Lookup<T> {
    Box::pin(std::future::ready(Err(code.into())))
}

fn listed(index: i32, version: i16, result: Result<ListedOffset, PartitionError>) -> ListOffsetsPartitionResponse {
    match result {
        Ok(listed) => ListOffsetsPartitionResponse {
            partition_index: index,
            error_code: 0,
            timestamp: listed.timestamp.0,
            offset: listed.offset.0,
            leader_epoch: if version >= LEADER_EPOCH_FROM {
                listed.leader_epoch.0
            } else {
                -1
            },
        },
        Err(error) => ListOffsetsPartitionResponse {
            partition_index: index,
            error_code: code_for(error.code, version).code(),
            timestamp: -1,
            offset: -1,
            leader_epoch: -1,
        },
    }
}

/// Replaces error codes for old versions by ones that their clients retry on.
fn code_for(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::OffsetNotAvailable if version < OFFSET_NOT_AVAILABLE_FROM => ErrorCode::LeaderNotAvailable,
        ErrorCode::KafkaStorageError if version < OFFSET_NOT_AVAILABLE_FROM => ErrorCode::NotLeaderOrFollower,
        _ => code,
    }
}

pub(crate) async fn epoch_ends(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: OffsetForLeaderEpochRequest<'_> = request.decode(&body)?;
    let (image, access) = (client.image(), client.access());
    let mut lookups = Vec::new();
    for topic in &asked.topics {
        let permitted = access.check_either(
            (Operation::ClusterAction, Resource::Cluster),
            (Operation::Describe, Resource::Topic(topic.topic)),
        );
        let found = image.topic_by_name(topic.topic);
        let found = permitted.and(found.ok_or(ErrorCode::UnknownTopicOrPartition));
        for partition in &topic.partitions {
            let found = found.and_then(|found| topics::partition(found, partition.partition));
            lookups.push(found.map(|found| EpochEndRequest {
                partition: found,
                current_leader_epoch: LeaderEpoch(partition.current_leader_epoch),
                leader_epoch: LeaderEpoch(partition.leader_epoch),
            }));
        }
    }
    client
        .hold_partitions(&lookups, |lookup| Some(lookup.ok()?.partition))
        .await;
    // A request may repeat a partition many times, so its lookups must not all be queued at once.
    let results = for_each(&lookups, |lookup| async move {
        client.records().epoch_end((*lookup)?).await
    });
    let mut results = results.await.into_iter();
    let topics = asked.topics.iter().map(|topic| OffsetForLeaderTopicResult {
        topic: topic.topic,
        partitions: topic
            .partitions
            .iter()
            .zip(results.by_ref())
            .map(|(partition, result)| epoch_end(partition.partition, result))
            .collect(),
    });
    let topics = topics.collect();
    request.answer(&OffsetForLeaderEpochResponse {
        topics,
        ..Default::default()
    })
}

fn epoch_end(partition: i32, result: Result<EpochEnd, PartitionError>) -> EpochEndOffset {
    match result {
        Ok(end) => EpochEndOffset {
            error_code: 0,
            partition,
            leader_epoch: end.epoch.0,
            end_offset: end.end_offset.0,
        },
        Err(error) => EpochEndOffset {
            error_code: error.code.code(),
            partition,
            leader_epoch: -1,
            end_offset: -1,
        },
    }
}
