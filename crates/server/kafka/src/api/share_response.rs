//! Encodes the responses to ShareFetch and ShareAcknowledge.

use klamm_broker::api::PartitionError;
use klamm_broker::backend::ShareResult;
use klamm_sharing::Readiness;
use klamm_types::ErrorCode;
use klamm_wire::{
    ShareAcknowledgeResponse, ShareFetchResponse, share_acknowledge_response as acknowledged,
    share_fetch_response as fetched,
};

use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::brokers::Hints;
use super::fetch_response::joined;
use super::share_groups::Failure;

type Results = Result<Vec<ShareResult>, Failure>;

pub(super) fn fetch_response(
    client: &Client,
    request: &Request,
    group: &str,
    readiness: Readiness,
    results: Results,
) -> Answer {
    let mut results = match results {
        Ok(results) => results,
        Err(failure) => {
            return request.answer(&ShareFetchResponse {
                error_code: failure.error.code(),
                error_message: Some(failure.text()),
                ..Default::default()
            });
        }
    };
    let image = client.image();
    let mut tagged = ShareFetchResponse::default();
    if readiness != Readiness::Unknown {
        tagged.delivery_limit = image.share_config(group).delivery_limit;
        tagged.last_attempt_waits = results.iter().any(last_attempt_waits);
    }
    let mut hints = Hints::new(client, &image);
    let responses = by_topic(&mut results).map(|results| fetched::ShareFetchableTopicResponse {
        topic_id: results[0].partition.topic.0,
        partitions: results.iter().map(|result| fetched_data(result, &mut hints)).collect(),
    });
    let responses = responses.collect();
    let endpoints = hints.nodes().map(|node| fetched::NodeEndpoint {
        node_id: node.node.0,
        host: &node.host,
        port: node.port,
        rack: node.rack,
    });
    request.answer(&ShareFetchResponse {
        acquisition_lock_timeout_ms: lock_timeout_ms(client, group),
        responses,
        node_endpoints: endpoints.collect(),
        ..tagged
    })
}

pub(super) fn acknowledge_response(client: &Client, request: &Request, group: &str, results: Results) -> Answer {
    let mut results = match results {
        Ok(results) => results,
        Err(failure) => {
            return request.answer(&ShareAcknowledgeResponse {
                error_code: failure.error.code(),
                error_message: Some(failure.text()),
                ..Default::default()
            });
        }
    };
    let image = client.image();
    let mut hints = Hints::new(client, &image);
    let responses = by_topic(&mut results).map(|results| acknowledged::ShareAcknowledgeTopicResponse {
        topic_id: results[0].partition.topic.0,
        partitions: results
            .iter()
            .map(|result| acknowledged_data(result, &mut hints))
            .collect(),
    });
    let responses = responses.collect();
    let endpoints = hints.nodes().map(|node| acknowledged::NodeEndpoint {
        node_id: node.node.0,
        host: &node.host,
        port: node.port,
        rack: node.rack,
    });
    request.answer(&ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: lock_timeout_ms(client, group),
        responses,
        node_endpoints: endpoints.collect(),
        ..Default::default()
    })
}

pub(super) fn last_attempt_waits(result: &ShareResult) -> bool {
    result.fetched.as_ref().is_ok_and(|found| found.last_attempt_waits)
}

fn by_topic(results: &mut [ShareResult]) -> impl Iterator<Item = &[ShareResult]> {
    results.sort_unstable_by_key(|result| result.partition);
    results.chunk_by(|one, next| one.partition.topic == next.partition.topic)
}

fn fetched_data<'a>(result: &'a ShareResult, hints: &mut Hints<'_>) -> fetched::PartitionData<'a> {
    let (error_code, error_message) = error_fields(&result.fetched);
    let (acknowledge_error_code, acknowledge_error_message) = error_fields(&result.acknowledged);
    let (leader_id, leader_epoch) = current_leader(result, hints);
    let found = result.fetched.as_ref().ok();
    let acquired = found
        .into_iter()
        .flat_map(|found| &found.acquired)
        .map(|range| fetched::AcquiredRecords {
            first_offset: range.offsets.start.0,
            last_offset: range.offsets.end.0 - 1,
            delivery_count: range.delivery_count,
        });
    fetched::PartitionData {
        partition_index: result.partition.partition.0,
        error_code,
        error_message,
        acknowledge_error_code,
        acknowledge_error_message,
        current_leader: fetched::LeaderIdAndEpoch {
            leader_id,
            leader_epoch,
        },
        records: found.map(|found| joined(found.records.clone())).unwrap_or_default(),
        acquired_records: acquired.collect(),
    }
}

fn acknowledged_data<'a>(result: &'a ShareResult, hints: &mut Hints<'_>) -> acknowledged::PartitionData<'a> {
    let (error_code, error_message) = error_fields(&result.acknowledged);
    let (leader_id, leader_epoch) = current_leader(result, hints);
    acknowledged::PartitionData {
        partition_index: result.partition.partition.0,
        error_code,
        error_message,
        current_leader: acknowledged::LeaderIdAndEpoch {
            leader_id,
            leader_epoch,
        },
    }
}

fn error_fields<T>(result: &Result<T, PartitionError>) -> (i16, Option<&str>) {
    match result {
        Ok(_) => (ErrorCode::None.code(), None),
        Err(error) => (
            error.code.code(),
            Some(error.message.as_deref().unwrap_or(error.code.sentence())),
        ),
    }
}

/// The leader's id and epoch, or -1 if the leader is unknown. As in Kafka, both are 0 unless the leader has changed.
fn current_leader(result: &ShareResult, hints: &mut Hints<'_>) -> (i32, i32) {
    let own_id = hints.own_node().0;
    let errors = [result.fetched.as_ref().err(), result.acknowledged.as_ref().err()];
    match errors
        .into_iter()
        .flatten()
        .find(|error| error.code == ErrorCode::NotLeaderOrFollower)
    {
        Some(error) => hints
            .leader(result.partition, error)
            // A hint at this broker would keep the consumer from refreshing its metadata.
            .filter(|leader| leader.id != own_id)
            .map_or((-1, -1), |leader| (leader.id, leader.epoch)),
        None => (0, 0),
    }
}

fn lock_timeout_ms(client: &Client, group: &str) -> i32 {
    i32::try_from(client.shares().lock_duration(group).as_millis()).unwrap_or(i32::MAX)
}
