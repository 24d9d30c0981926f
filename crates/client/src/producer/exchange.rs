//! Turns the core's requests into Produce messages, and responses into events.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::{LeaderEpoch, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId};
use klamm_wire::produce_request::{PartitionProduceData, TopicProduceData};
use klamm_wire::produce_response::{NodeEndpoint, PartitionProduceResponse};
use klamm_wire::{InitProducerIdRequest, ProduceRequest};

use super::core::{Event, Identity, Part, PartitionAnswer, Request, TransactionVersion};
use super::error::ProduceError;
use crate::client::{Client, check};
use crate::error::{RequestError, code_from_wire};
use crate::metadata::{Broker, LeaderHint, node};
use crate::net::connection::Expect;
use crate::net::{Connection, PendingReply, Reply};

/// From this version on, requests name topics by id.
const TOPIC_IDS_FROM: i16 = 13;
/// From this version on, the leader adds the partition to the transaction.
const TRANSACTION_V2_FROM: i16 = 12;

/// Settings of produce requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct ExchangeConfig {
    pub acks: i16,
    pub request_timeout: Duration,
}

/// The result of a request: the event for the core, and the leaders named in the response.
pub(super) struct Exchanged {
    pub event: Event,
    pub hints: Vec<LeaderHint>,
}

impl Exchanged {
    pub fn plain(event: Event) -> Exchanged {
        Exchanged {
            event,
            hints: Vec::new(),
        }
    }
}

/// Queues the request on the connection. Requests are written in the order of these calls.
pub(super) fn submit(
    connection: &Connection,
    request: &Request,
    config: ExchangeConfig,
    transactional_id: Option<&str>,
) -> Result<PendingReply, RequestError> {
    let named = request.parts.iter().any(|part| part.topic_id == TopicId::ZERO);
    let version_max = match request.transaction_version {
        Some(TransactionVersion::V1) => TRANSACTION_V2_FROM - 1,
        _ if named => TOPIC_IDS_FROM - 1,
        _ => i16::MAX,
    };
    let version = connection.version::<ProduceRequest<'_>>(version_max)?;
    // The broker's timeout is shorter than the client's, so that its answer still arrives in time.
    let broker_wait = config.request_timeout.mul_f64(0.8).as_millis();
    let message = ProduceRequest {
        transactional_id,
        acks: config.acks,
        timeout_ms: i32::try_from(broker_wait).unwrap_or(i32::MAX),
        topic_data: topics(&request.parts, version),
    };
    let expect = if config.acks == 0 {
        Expect::Nothing
    } else {
        Expect::Answer
    };
    connection.submit_now(&message, version, expect)
}

/// Groups the batches by topic.
fn topics<'a>(parts: &'a [Part], version: i16) -> Vec<TopicProduceData<'a>> {
    let mut topics: Vec<TopicProduceData<'a>> = Vec::new();
    let mut names: Vec<&'a str> = Vec::new();
    for part in parts {
        let index = names.iter().position(|name| *name == &*part.topic).unwrap_or_else(|| {
            names.push(&part.topic);
            topics.push(TopicProduceData {
                name: if version < TOPIC_IDS_FROM { &part.topic } else { "" },
                topic_id: if version < TOPIC_IDS_FROM {
                    TopicId::ZERO.0
                } else {
                    part.topic_id.0
                },
                ..Default::default()
            });
            names.len() - 1
        });
        topics[index].partition_data.push(PartitionProduceData {
            index: part.partition.0,
            records: Some(part.batch.clone()),
        });
    }
    topics
}

/// Waits for the response to a request and decodes it.
pub(super) async fn finish(pending: PendingReply, request: Request, config: ExchangeConfig) -> Exchanged {
    let id = request.id;
    match pending.wait_for(config.request_timeout).await {
        Ok(_) if config.acks == 0 => {
            let answers = request.parts.iter().map(unacknowledged).collect();
            Exchanged::plain(Event::Answered {
                id,
                answers,
                throttle: Duration::ZERO,
            })
        }
        Ok(reply) => read(&reply, &request).unwrap_or_else(|failure| failed(id, failure)),
        Err(failure) => failed(id, failure),
    }
}

/// Turns a request error into an event for the core.
pub(super) fn failed(id: u64, failure: RequestError) -> Exchanged {
    if failure.is_retriable() || failure.may_have_had_effect() {
        tracing::debug!(error = %failure, "produce request failed");
        return Exchanged::plain(Event::Lost {
            id,
            sent: failure.may_have_had_effect(),
        });
    }
    Exchanged::plain(Event::Impossible {
        id,
        error: ProduceError::Request(Arc::new(failure)),
    })
}

fn unacknowledged(part: &Part) -> PartitionAnswer {
    PartitionAnswer {
        topic: Arc::clone(&part.topic),
        partition: part.partition,
        code: klamm_types::ErrorCode::None,
        base_offset: Offset::NONE,
        append_time: Timestamp::NONE,
        message: None,
        bad_records: Default::default(),
    }
}

fn read(reply: &Reply, request: &Request) -> Result<Exchanged, RequestError> {
    let response = reply.read::<ProduceRequest<'_>>()?;
    let (mut answers, mut hints) = (Vec::new(), Vec::new());
    for topic in &response.responses {
        let named = |part: &&Part| {
            if reply.version < TOPIC_IDS_FROM {
                *part.topic == *topic.name
            } else {
                part.topic_id.0 == topic.topic_id
            }
        };
        let Some(part) = request.parts.iter().find(named) else {
            continue;
        };
        for partition in &topic.partition_responses {
            hints.extend(hint(&part.topic, partition, &response.node_endpoints));
            answers.push(answer(&part.topic, partition));
        }
    }
    let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
    Ok(Exchanged {
        event: Event::Answered {
            id: request.id,
            answers,
            throttle,
        },
        hints,
    })
}

fn answer(topic: &Arc<str>, partition: &PartitionProduceResponse<'_>) -> PartitionAnswer {
    let record_messages = partition
        .record_errors
        .iter()
        .filter_map(|error| error.batch_index_error_message);
    let message = partition.error_message.into_iter().chain(record_messages).next();
    PartitionAnswer {
        topic: Arc::clone(topic),
        partition: PartitionId(partition.index),
        code: code_from_wire(partition.error_code),
        base_offset: Offset(partition.base_offset),
        append_time: Timestamp(partition.log_append_time_ms),
        message: message.map(str::to_owned),
        bad_records: partition
            .record_errors
            .iter()
            .map(|error| (error.batch_index, error.batch_index_error_message.map(str::to_owned)))
            .collect(),
    }
}

fn hint(topic: &Arc<str>, partition: &PartitionProduceResponse<'_>, nodes: &[NodeEndpoint<'_>]) -> Option<LeaderHint> {
    let leader = &partition.current_leader;
    let endpoint = nodes.iter().find(|node| node.node_id == leader.leader_id);
    Some(LeaderHint {
        topic: Arc::clone(topic),
        partition: PartitionId(partition.index),
        leader: node(leader.leader_id)?,
        leader_epoch: LeaderEpoch(leader.leader_epoch),
        broker: endpoint.and_then(|node| Broker::read(node.node_id, node.host, node.port, node.rack)),
    })
}

/// Asks a broker for a new producer id.
pub(super) async fn ask_identity(client: Client, first: Option<NodeId>, timeout: Duration) -> Event {
    match try_identity(&client, first, timeout).await {
        Ok(identity) => Event::Identity(identity),
        Err(failure) => {
            tracing::debug!(error = &*failure, "requesting a producer id failed");
            Event::IdentityFailed(failure.downcast_ref().copied())
        }
    }
}

async fn try_identity(
    client: &Client,
    first: Option<NodeId>,
    timeout: Duration,
) -> Result<Identity, Box<dyn std::error::Error + Send + Sync>> {
    let connection = client.any_connection(first).await?;
    let request = InitProducerIdRequest {
        transactional_id: None,
        // Ignored without a transactional id. Same value as in the Java client.
        transaction_timeout_ms: i32::MAX,
        ..Default::default()
    };
    let reply = connection.call(&request, timeout).await?;
    let answer = reply.decode::<InitProducerIdRequest<'_>>()?;
    check(answer.error_code)?;
    Ok(Identity {
        producer_id: ProducerId(answer.producer_id),
        producer_epoch: ProducerEpoch(answer.producer_epoch),
    })
}
