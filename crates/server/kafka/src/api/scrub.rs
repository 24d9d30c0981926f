//! ManageScrub (20020), which only Klamm has. Each broker answers for its own replicas.

use klamm_broker::backend::{Attempt, DamagedReplica, GiveUp, Obstacle, RequestError, ScrubStatus};
use klamm_metadata::access::Operation;
use klamm_record::TxnResult;
use klamm_types::{ErrorCode, PartitionId, TopicId, TopicPartition};
use klamm_wire::manage_scrub_response::{DamageData, OffsetRange};
use klamm_wire::{ManageScrubRequest, ManageScrubResponse};

use super::backups::{refuse, signed};
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::message;

const DESCRIBE: i8 = 0;
const SCRUB: i8 = 1;
const PREVIEW: i8 = 2;
pub(crate) const GIVE_UP: i8 = 3;
const SEGMENTS_MAX: usize = 1000;
const RATE_MIN: i64 = 1 << 20;

pub(crate) async fn manage(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ManageScrubRequest<'_> = request.decode(&body)?;
    let status = match act(client, &asked).await {
        Ok(status) => status,
        Err(error) => {
            return request.answer(&ManageScrubResponse {
                error_code: error.code.code(),
                error_message: message(&error.message),
                ..Default::default()
            });
        }
    };
    let mut segments = Vec::new();
    for replica in &status.damage {
        segments.extend(replica.attempts.is_empty().then_some((replica, None, None)));
        for attempt in &replica.attempts {
            segments.push((
                replica,
                Some(attempt),
                attempt.outcome.as_ref().err().map(Obstacle::to_string),
            ));
        }
    }
    let (image, access) = (client.image(), client.access());
    let damage = segments.iter().take(SEGMENTS_MAX).map(|(replica, attempt, obstacle)| {
        // The damage stays visible, but not the name of its topic.
        let topic = image.topic(replica.partition.topic).map(|topic| &*topic.name);
        DamageData {
            topic: topic
                .filter(|name| access.is_visible(Resource::Topic(name)))
                .unwrap_or("(hidden)"),
            partition: replica.partition.partition.0,
            segment: attempt.map_or(-1, |attempt| attempt.segment.0),
            is_repairing: replica.is_repairing,
            has_no_copy: attempt.is_some_and(has_no_copy),
            obstacle: obstacle.as_deref(),
            offsets: attempt.map(offsets).unwrap_or_default(),
        }
    });
    request.answer(&ManageScrubResponse {
        incarnation: status.incarnation,
        interval_ms: status
            .interval
            .map_or(-1, |interval| signed(interval.as_millis() as u64)),
        has_pass: status.has_pass,
        age_ms: signed(status.age.as_millis() as u64),
        segments_found: signed(status.segments_found),
        segments_repaired: signed(status.segments_repaired),
        offsets_given_up: signed(status.offsets_given_up),
        replicas_left: signed(status.replicas_left),
        bytes_left: signed(status.bytes_left),
        bytes_read: signed(status.bytes_read),
        replicas_skipped: signed(status.replicas_skipped),
        damaged_segments: signed(segments.len() as u64),
        damage: damage.collect(),
        ..Default::default()
    })
}

fn has_no_copy(attempt: &Attempt) -> bool {
    !attempt.lost.is_empty() && matches!(attempt.outcome, Ok(()) | Err(Obstacle::NoCopy | Obstacle::Outcome(_)))
}

fn offsets(attempt: &Attempt) -> Vec<OffsetRange> {
    let ranges = if has_no_copy(attempt) {
        &attempt.lost
    } else {
        &attempt.damaged
    };
    ranges
        .iter()
        .map(|range| OffsetRange {
            start: range.start.0,
            end: range.end.0,
        })
        .collect()
}

async fn act(client: &Client, asked: &ManageScrubRequest<'_>) -> Result<ScrubStatus, RequestError> {
    let operation = if asked.action == DESCRIBE {
        Operation::Describe
    } else {
        Operation::Alter
    };
    client.access().check(operation, Resource::Cluster)?;
    let scrub = client.scrub().ok_or(ErrorCode::UnsupportedVersion)?;
    match (asked.action, asked.topic) {
        (DESCRIBE, _) => {}
        (SCRUB, _) if asked.bytes_per_second < RATE_MIN => {
            return refuse(
                ErrorCode::InvalidRequest,
                "The rate must be at least 1 MiB/s.".to_owned(),
            );
        }
        (SCRUB, name) => {
            let topic = name
                .map(|name| topic_id(client, name, Operation::Describe))
                .transpose()?;
            scrub.request(topic, asked.bytes_per_second.unsigned_abs()).await?;
        }
        (PREVIEW | GIVE_UP, Some(name)) => {
            let partition = own_partition(client, name, PartitionId(asked.partition))?;
            let assumed = match asked.unknown_transactions {
                0 => None,
                1 => Some(TxnResult::Abort),
                2 => Some(TxnResult::Commit),
                other => return refuse(ErrorCode::InvalidRequest, format!("unknown outcome {other}")),
            };
            let order = GiveUp {
                is_preview: asked.action == PREVIEW,
                assumed,
            };
            let attempts = scrub.give_up(partition, order).await?;
            let tried = (!attempts.is_empty()).then_some(DamagedReplica {
                partition,
                is_repairing: false,
                attempts,
            });
            return Ok(ScrubStatus {
                damage: Vec::from_iter(tried),
                ..scrub.status()
            });
        }
        (other, _) => {
            return refuse(
                ErrorCode::InvalidRequest,
                format!("action {other} is unknown or lacks its topic"),
            );
        }
    }
    Ok(scrub.status())
}

fn topic_id(client: &Client, name: &str, operation: Operation) -> Result<TopicId, RequestError> {
    client.access().check(operation, Resource::Topic(name))?;
    Ok(client
        .image()
        .topic_by_name(name)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?
        .id)
}

/// Giving up records needs the same right as deleting them.
fn own_partition(client: &Client, name: &str, partition: PartitionId) -> Result<TopicPartition, RequestError> {
    let (topic, image) = (topic_id(client, name, Operation::Delete)?, client.image());
    let state = image
        .partition(topic, partition)
        .ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if !state.replicas.contains(&client.local_node().node_id()) {
        return Err(ErrorCode::ReplicaNotAvailable.into());
    }
    Ok(TopicPartition { topic, partition })
}
