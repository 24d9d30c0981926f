//! DeleteRecords (21): deletes the records of partitions below an offset. The response is sent when every live replica
//! has deleted them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use klamm_broker::api::{DeleteRecordsRequest as Deletion, PartitionError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, LogStartOffset, Offset};
use klamm_wire::delete_records_request::DeleteRecordsRequest;
use klamm_wire::delete_records_response::{
    DeleteRecordsPartitionResult, DeleteRecordsResponse, DeleteRecordsTopicResult,
};

use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{self, TopicKey};

/// Stands for the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The longest timeout that a client can set.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The shortest wait of a leader without live followers. Kafka applies the timeout only to followers, so such a
/// deletion must succeed even with a timeout of 0, although the leader first syncs its new log start.
const LEADER_SYNC_WAIT: Duration = Duration::from_secs(5);

pub(crate) async fn answer(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DeleteRecordsRequest<'_> = request.decode(&body)?;
    let timeout = Duration::from_millis(u64::try_from(asked.timeout_ms).unwrap_or(0)).min(WAIT_MAX);
    // As in Kafka, a partition that is named more than once has one result, for its last offset.
    let mut topics: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
    for topic in asked.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let offsets = topics.entry(topic.name).or_default();
        offsets.extend(topic.partitions.iter().map(|one| (one.partition_index, one.offset)));
    }
    let (image, access) = (client.image(), client.access());
    let mut deletions = Vec::new();
    for (&name, partitions) in &topics {
        let topic = TopicKey::Name(name)
            .find(&image, &access, Operation::Delete)
            .map(|topic| &**topic);
        for (&partition, &offset) in partitions {
            deletions.push(delete(client, &image, (topic, partition), (offset, timeout)));
        }
    }
    let mut results = join_all(deletions).await.into_iter();
    let topics = topics.iter().map(|(&name, partitions)| DeleteRecordsTopicResult {
        name,
        partitions: partitions
            .keys()
            .zip(results.by_ref())
            .map(|(&index, result)| deleted(index, result))
            .collect(),
    });
    let topics = topics.collect();
    request.answer(&DeleteRecordsResponse {
        topics,
        ..Default::default()
    })
}

fn delete(
    client: &Client,
    image: &Image,
    (topic, number): (Result<&Topic, ErrorCode>, i32),
    (offset, timeout): (i64, Duration),
) -> BoxFuture<'static, Result<LogStartOffset, PartitionError>> {
    let refused = |code: ErrorCode| Box::pin(std::future::ready(Err(code.into())));
    if !image.has_delete_records() {
        return refused(ErrorCode::UnsupportedVersion);
    }
    let found = topic.and_then(|topic| Ok((topic, topics::partition(topic, number)?)));
    let (topic, partition) = match found {
        Ok(found) => found,
        Err(code) => return refused(code),
    };
    if is_internal_topic(&topic.name) {
        return refused(ErrorCode::InvalidTopicException);
    }
    let own = client.local_node().node_id();
    let state = topic.partition(partition.partition);
    let leads = state.is_some_and(|state| state.leader == Some(own));
    // Any other broker answers NOT_LEADER_OR_FOLLOWER first.
    if leads && (!image.effective_config(&topic.name).cleanup_delete || image.is_protected(&topic.name)) {
        return refused(ErrorCode::PolicyViolation);
    }
    let mut replicas = state.iter().flat_map(|state| &state.replicas);
    let has_live_follower = replicas.any(|&replica| replica != own && image.is_alive(replica));
    let timeout = if has_live_follower {
        timeout
    } else {
        timeout.max(LEADER_SYNC_WAIT)
    };
    client.records().delete_records(Deletion {
        partition,
        before: (offset != HIGH_WATERMARK).then_some(Offset(offset)),
        timeout,
    })
}

fn deleted(partition_index: i32, result: Result<LogStartOffset, PartitionError>) -> DeleteRecordsPartitionResult {
    let (low_watermark, error_code) = match result {
        Ok(low_watermark) => (low_watermark.0, 0),
        Err(error) => (-1, error.code.code()),
    };
    DeleteRecordsPartitionResult {
        partition_index,
        low_watermark,
        error_code,
    }
}
