//! Writes the response to a Fetch (1): the records as they are in the log, error codes that the client's version
//! knows, and only what its session has not been told yet.

use bytes::{Bytes, BytesMut};
use klamm_broker::api::{self, FetchedData, Isolation, PartitionError};
use klamm_types::{ErrorCode, TopicPartition, Uuid};
use klamm_wire::fetch_request::{FetchPartition, FetchRequest};
use klamm_wire::fetch_response::{
    AbortedTransaction, EpochEndOffset, FetchResponse, FetchableTopicResponse, LeaderIdAndEpoch, NodeEndpoint,
    PartitionData,
};

use crate::context::Client;
use crate::fetch_sessions::{Asked, Context, Found, Told, TopicRef, drawn_id};
use crate::net::request::{Answer, Request};

use super::brokers::Hints;
use super::offsets_topic::without_private_records;

const LEADER_HINTS_FROM: i16 = 16;
const STORAGE_ERROR_FROM: i16 = 6;
/// The last version without leader epochs. Clients that are this old fail on newer error codes.
const OLD_CODES_UNTIL: i16 = 4;

/// What was found in one partition.
pub(super) struct Part {
    /// `None` if there is no such partition, or the request is refused for it.
    pub partition: Option<TopicPartition>,
    pub has_private_records: bool,
    pub result: Result<FetchedData, PartitionError>,
}

impl Part {
    pub fn partition(&self) -> Option<TopicPartition> {
        self.partition
    }
}

/// The answer about all partitions, in the order of `asked`.
pub(super) fn write(
    client: &Client,
    request: &Request,
    context: Context,
    isolation: Isolation,
    asked: &[Asked],
    parts: Vec<Part>,
) -> Answer {
    let image = client.image();
    let mut hints = Hints::new(client, &image);
    let data = asked.iter().zip(parts).map(|(asked, part)| match part.result {
        Ok(mut fetched) => {
            if part.has_private_records && !client.peer_state.is_klamm() {
                fetched.records = without_private_records(fetched.records);
            }
            fetched_data(asked.partition, fetched, isolation)
        }
        Err(error) => {
            let hints = (request.version >= LEADER_HINTS_FROM).then_some(&mut hints);
            failed(asked.partition, part.partition, &error, request.version, hints)
        }
    });
    let data: Vec<PartitionData> = data.collect();
    let found: Vec<Found> = match context {
        Context::Sessionless => Vec::new(),
        Context::Full { .. } | Context::Incremental { .. } => data.iter().map(|data| found(data, isolation)).collect(),
    };
    let (session_id, told) = match select(client, context, asked, &found) {
        Ok(selected) => selected,
        Err(code) => return refuse_session(request, code),
    };
    let told = asked
        .iter()
        .zip(data)
        .enumerate()
        .filter(|(at, _)| told.as_ref().is_none_or(|told| told.get(*at) == Some(&true)));
    let responses = by_topic(told.map(|(_, told)| told));
    let node_endpoints = hints.nodes().map(|node| NodeEndpoint {
        node_id: node.node.0,
        host: &node.host,
        port: node.port,
        rack: node.rack,
    });
    request.answer(&FetchResponse {
        session_id,
        responses,
        node_endpoints: node_endpoints.collect(),
        ..Default::default()
    })
}

/// Returns the id of the session, and which partitions the response tells; `None` for all.
fn select(
    client: &Client,
    context: Context,
    asked: &[Asked],
    found: &[Found],
) -> Result<(i32, Option<Vec<bool>>), ErrorCode> {
    match context {
        Context::Sessionless => Ok((0, None)),
        Context::Full { by_id } => {
            let draw = rand::random();
            let id = client.shared.with_fetch_sessions(drawn_id(draw), |sessions, now| {
                sessions.create(now, draw, by_id, asked, found)
            });
            Ok((id, None))
        }
        Context::Incremental { session_id, next_epoch } => {
            let told = client
                .shared
                .with_fetch_sessions(session_id, |sessions, _| sessions.select(session_id, next_epoch, found))?;
            Ok((session_id, Some(told)))
        }
    }
}

fn found(data: &PartitionData, isolation: Isolation) -> Found {
    Found {
        offsets: Told {
            high_watermark: data.high_watermark,
            log_start_offset: data.log_start_offset,
            last_stable_offset: match isolation {
                Isolation::ReadUncommitted => None,
                Isolation::ReadCommitted => Some(data.last_stable_offset),
            },
        },
        any_records: data.records.as_ref().is_some_and(|records| !records.is_empty()),
        urgent: data.error_code != ErrorCode::None.code()
            || data.diverging_epoch != EpochEndOffset::default()
            || data.preferred_read_replica >= 0,
    }
}

/// Joins neighbours of one topic.
fn by_topic<'a>(told: impl Iterator<Item = (&'a Asked, PartitionData)>) -> Vec<FetchableTopicResponse<'a>> {
    let mut responses: Vec<FetchableTopicResponse<'a>> = Vec::new();
    for (asked, data) in told {
        let (topic, topic_id) = match &asked.topic {
            TopicRef::Id(id) => ("", *id),
            TopicRef::Name(name) => (&**name, Uuid::ZERO),
        };
        match responses.last_mut() {
            Some(last) if (last.topic, last.topic_id) == (topic, topic_id) => last.partitions.push(data),
            _ => responses.push(FetchableTopicResponse {
                topic,
                topic_id,
                partitions: vec![data],
            }),
        }
    }
    responses
}

/// Refuses a request because of its session. The client begins anew with a full request.
pub(super) fn refuse_session(request: &Request, code: ErrorCode) -> Answer {
    request.answer(&FetchResponse {
        error_code: code.code(),
        ..Default::default()
    })
}

fn fetched_data(index: i32, mut fetched: FetchedData, isolation: Isolation) -> PartitionData {
    // Some clients expect this order.
    fetched.aborted.sort_by_key(|transaction| transaction.first_offset);
    let diverging = fetched.diverging.map(|(epoch, end)| EpochEndOffset {
        epoch: epoch.0,
        end_offset: end.0,
    });
    PartitionData {
        partition_index: index,
        high_watermark: fetched.high_watermark.0,
        last_stable_offset: fetched.last_stable_offset.0,
        log_start_offset: fetched.log_start_offset.0,
        diverging_epoch: diverging.unwrap_or_default(),
        // For readers of committed records this must be an empty list instead of null, even if no transaction was
        // aborted.
        aborted_transactions: match isolation {
            Isolation::ReadUncommitted => None,
            Isolation::ReadCommitted => Some(fetched.aborted.iter().map(aborted).collect()),
        },
        preferred_read_replica: fetched.preferred_replica.map_or(-1, |node| node.0),
        records: Some(joined(fetched.records)),
        ..Default::default()
    }
}

fn aborted(transaction: &api::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    }
}

/// Joins the chunks of one partition into one field. Copies them if there are several.
pub(super) fn joined(mut pieces: Vec<Bytes>) -> Bytes {
    if pieces.len() <= 1 {
        return pieces.pop().unwrap_or_default();
    }
    let mut whole = BytesMut::with_capacity(pieces.iter().map(Bytes::len).sum());
    for piece in &pieces {
        whole.extend_from_slice(piece);
    }
    whole.freeze()
}

fn failed(
    index: i32,
    partition: Option<TopicPartition>,
    error: &PartitionError,
    version: i16,
    hints: Option<&mut Hints<'_>>,
) -> PartitionData {
    let hinted = matches!(
        error.code,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
    );
    let leader = match (partition, hints) {
        (Some(partition), Some(hints)) if hinted => hints.leader(partition, error),
        _ => None,
    };
    PartitionData {
        partition_index: index,
        error_code: code_for(error.code, version).code(),
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        current_leader: leader.map_or_else(LeaderIdAndEpoch::default, |leader| LeaderIdAndEpoch {
            leader_id: leader.id,
            leader_epoch: leader.epoch,
        }),
        aborted_transactions: Some(Vec::new()),
        // Empty instead of null, because kafka-python 2.0.2 fails on null.
        records: Some(Bytes::new()),
        ..Default::default()
    }
}

/// Replaces error codes that clients of an old version do not know.
fn code_for(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::KafkaStorageError if version < STORAGE_ERROR_FROM => ErrorCode::NotLeaderOrFollower,
        ErrorCode::OffsetOutOfRange
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::TopicAuthorizationFailed
        | ErrorCode::UnknownServerError => code,
        // kafka-python 2.0.2 raises an exception for any other code. This one makes it look up the leader and try
        // again.
        _ if version <= OLD_CODES_UNTIL => ErrorCode::NotLeaderOrFollower,
        _ => code,
    }
}

/// Refuses the whole request. In versions without a top-level error code, each partition gets the code.
pub(super) fn refuse(request: &Request, fetch: &FetchRequest<'_>, code: ErrorCode) -> Answer {
    let responses = if request.version >= super::fetch::BY_ID_FROM {
        Vec::new()
    } else {
        let failed = |asked: &FetchPartition| failed(asked.partition, None, &code.into(), request.version, None);
        let topics = fetch.topics.iter().map(|topic| FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: topic.partitions.iter().map(failed).collect(),
        });
        topics.collect()
    };
    request.answer(&FetchResponse {
        error_code: code.code(),
        responses,
        ..Default::default()
    })
}
