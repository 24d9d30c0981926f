//! Produce (0) appends one batch to each partition.
//!
//! Produce has two steps, so that a connection can have several requests waiting. `start` passes the batches to the
//! broker in order; the future that it returns waits for the acknowledgements and writes the response. The broker
//! checks the batches' bytes, their sequence numbers and the leadership of the partitions; this module checks only the
//! request itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_broker::api::{self, Acks, PartitionError, ProduceError, Produced, Transaction, TransactionVersion};
use klamm_broker::backend::ProduceTicket;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::image::Topic;
use klamm_record::{Attributes, BatchError, BatchHeader, Compression};
use klamm_types::{ErrorCode, LeaderEpoch, TopicPartition, Uuid};
use klamm_wire::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use klamm_wire::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Reply, Request, RequestError, Started};
use crate::prompts::{Prompt, Role};
use crate::topics::{self, TopicKey};

use super::brokers::Hints;
use super::limits::{check_partitions, refused_for_size};

/// From this version on, topics are named by id.
pub(crate) const BY_ID_FROM: i16 = 13;
const LEADER_HINTS_FROM: i16 = 10;
const ZSTD_FROM: i16 = 7;
/// From this version on, clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;
/// From this version on, brokers add partitions to transactions.
const TRANSACTION_V2_FROM: i16 = 12;
/// How long a refusal may wait for the metadata that name the next leader.
const NEXT_LEADER_MAX: Duration = Duration::from_millis(100);
/// The only client id that may write to internal topics.
const INTERNAL_WRITER: &str = "__admin_client";

/// One partition of the request and its outcome.
struct Part {
    index: i32,
    partition: Option<TopicPartition>,
    /// `None` if the batch was passed to the broker.
    refusal: Option<ProduceError>,
}

/// One topic of the request. Its data is owned, because the response is written long after the request was read.
struct TopicPart {
    name: String,
    id: Uuid,
    parts: Vec<Part>,
}

/// Passes the batches to the broker in order.
pub(crate) async fn start(client: Arc<Client>, mut request: Request) -> Result<Started, RequestError> {
    let body = request.body();
    let produce: ProduceRequest<'_> = match request.decode(&body) {
        Err(RequestError::NeedsMemory { entries }) => return Ok(Started::NeedsMemory(Box::new(request), entries)),
        decoded => decoded?,
    };
    request.charge_produce();
    let named = produce.topic_data.iter();
    check_partitions(named.map(|topic| (topic.name, topic.partition_data.len())))?;
    let (image, access) = (client.image(), client.access());
    let rules = Rules {
        version: request.version,
        body_bytes: body.len(),
        acks: acks(produce.acks),
        timeout: Duration::from_millis(u64::try_from(produce.timeout_ms).unwrap_or(0)),
        transaction: produce.transactional_id.map(|id| Transaction {
            transactional_id: id.into(),
            transaction_version: if request.version >= TRANSACTION_V2_FROM {
                TransactionVersion::V2
            } else {
                TransactionVersion::V1
            },
        }),
        refused: refused_for_size(&client, &request).or_else(|| refused_as_a_whole(&produce, &access)),
        has_transactions: image.has_transactions(),
        writes_internal: request.client_id() == Some(INTERNAL_WRITER),
        sender: client.sender(request.client_id().unwrap_or_default()),
    };
    let last = last_entries(&produce.topic_data);
    let mut topics = Vec::with_capacity(produce.topic_data.len());
    let mut batches = Vec::with_capacity(last.len());
    for (topic_at, topic) in produce.topic_data.iter().enumerate() {
        let key = TopicKey::new(rules.version, BY_ID_FROM, topic.name, topic.topic_id);
        let found = key.find(&image, &access, Operation::Write).map(|found| &**found);
        let mut parts = Vec::with_capacity(topic.partition_data.len());
        for (at, data) in topic.partition_data.iter().enumerate() {
            if last.get(&(data.index, topic.topic_id.0, topic.name)) == Some(&(topic_at, at)) {
                parts.push(start_partition(&client, &rules, (key, found), data, &mut batches));
            }
        }
        if !parts.is_empty() {
            topics.push(TopicPart {
                name: topic.name.to_owned(),
                id: topic.topic_id,
                parts,
            });
        }
    }
    if client.may_need_prompt() {
        prompt_if_due(&client, &request, &mut topics, &mut batches)?;
    }
    // The batches may have to wait for room, and most of them are copies.
    drop((last, produce));
    drop(body);
    request.release_body();
    client.usage.note_records();
    client.hold_partitions(&batches, |batch| Some(batch.partition)).await;
    let ticket = client.records().produce(batches).await;
    let acks = rules.acks;
    Ok(Started::InFlight(Box::pin(finish(
        client, request, acks, topics, ticket,
    ))))
}

/// Refuses all batches if their producer must refresh its metadata.
fn prompt_if_due(
    client: &Client,
    request: &Request,
    topics: &mut [TopicPart],
    batches: &mut Vec<api::ProduceRequest>,
) -> Result<(), RequestError> {
    let idempotent = batches.iter().map(|batch| {
        let header = BatchHeader::parse(&batch.records).ok()?;
        (header.has_producer_id() && header.base_sequence.0 >= 0 && batch.acks == Acks::All).then_some(header)
    });
    let Some(headers) = idempotent.collect::<Option<Vec<BatchHeader>>>() else {
        return Ok(());
    };
    let partitions = batches.iter().map(|batch| batch.partition);
    match client.take_prompt(request, Role::IdempotentProducer, partitions) {
        None => return Ok(()),
        Some(Prompt::Disconnect) => return Err(RequestError::Prompted),
        Some(Prompt::Refuse) => {}
    }
    let (mut refused, now) = (client.refused_batches.lock(), client.shared.now());
    for (batch, header) in batches.drain(..).zip(headers) {
        let TopicPartition { topic, partition } = batch.partition;
        refused.note(TopicKey::Id(topic.0), partition.0, &header, now);
    }
    for part in topics.iter_mut().flat_map(|topic| &mut topic.parts) {
        if part.refusal.is_none() {
            // Without a partition the refusal gets no leader hint, which would replace the refresh.
            part.partition = None;
            part.refusal = Some(refusal(ErrorCode::NotLeaderOrFollower));
        }
    }
    Ok(())
}

/// The fields of the request that apply to all its partitions.
struct Rules {
    version: i16,
    body_bytes: usize,
    acks: Option<Acks>,
    timeout: Duration,
    transaction: Option<Transaction>,
    refused: Option<PartitionError>,
    has_transactions: bool,
    writes_internal: bool,
    sender: Arc<api::Sender>,
}

/// Transactional batches need a transactional id that the client may use, and one producer. Otherwise nothing of the
/// request is appended.
fn refused_as_a_whole(produce: &ProduceRequest<'_>, access: &Access<'_>) -> Option<PartitionError> {
    let id = produce.transactional_id.map(Resource::TransactionalId);
    if let Some(code) = id.and_then(|id| access.check(Operation::Write, id).err()) {
        return Some(code.into());
    }
    let partitions = produce.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let headers = partitions.filter_map(|data| BatchHeader::parse(data.records.as_ref()?).ok());
    let mut producer = None;
    for header in headers.filter(|header| header.attributes.is_transactional()) {
        if produce.transactional_id.is_none() {
            let text = "a transactional batch in a request without a transactional id";
            return Some(refused(ErrorCode::TransactionalIdAuthorizationFailed, text));
        }
        if *producer.get_or_insert(header.producer_id) != header.producer_id {
            let text = "transactional batches of more than one producer id";
            return Some(refused(ErrorCode::InvalidProducerIdMapping, text));
        }
    }
    None
}

/// If a partition is listed twice, only the last entry is appended.
fn last_entries<'a>(topics: &[TopicProduceData<'a>]) -> BTreeMap<(i32, [u8; 16], &'a str), (usize, usize)> {
    let mut last = BTreeMap::new();
    for (topic_at, topic) in topics.iter().enumerate() {
        for (at, data) in topic.partition_data.iter().enumerate() {
            last.insert((data.index, topic.topic_id.0, topic.name), (topic_at, at));
        }
    }
    last
}

fn acks(acks: i16) -> Option<Acks> {
    match acks {
        -1 => Some(Acks::All),
        0 => Some(Acks::None),
        1 => Some(Acks::Leader),
        _ => None,
    }
}

/// Adds the partition's batch to `batches`, unless the request alone shows that it must be refused.
fn start_partition(
    client: &Client,
    rules: &Rules,
    (key, topic): (TopicKey<'_>, Result<&Topic, ErrorCode>),
    data: &PartitionProduceData,
    batches: &mut Vec<api::ProduceRequest>,
) -> Part {
    let mut part = Part {
        index: data.index,
        partition: None,
        refusal: None,
    };
    if let Some(error) = &rules.refused {
        part.refusal = Some(error.clone().into());
        return part;
    }
    let found = topic.and_then(|found| Ok((found, topics::partition(found, data.index)?)));
    let (found, partition) = match keep_order(client, key, found, data) {
        Ok(found) => found,
        Err(code) => {
            part.refusal = Some(refusal(code));
            return part;
        }
    };
    part.partition = Some(partition);
    let internal = is_internal_topic(&found.name) && !rules.writes_internal;
    match checked(rules, internal, data.records.as_ref()) {
        Err(error) => part.refusal = Some(error.into()),
        Ok((records, acks)) => {
            let batch = api::ProduceRequest {
                partition,
                records,
                acks,
                timeout: rules.timeout,
                transaction: rules.transaction.clone(),
                sender: Some(Arc::clone(&rules.sender)),
            };
            batches.push(batch);
        }
    }
    part
}

/// Remembers a batch whose partition is unknown, and refuses the batches that would overtake it.
fn keep_order<'t>(
    client: &Client,
    key: TopicKey<'_>,
    found: Result<(&'t Topic, TopicPartition), ErrorCode>,
    data: &PartitionProduceData,
) -> Result<(&'t Topic, TopicPartition), ErrorCode> {
    let mut refused = client.refused_batches.lock();
    if found.is_ok() && refused.is_empty() {
        return found;
    }
    let Some(Ok(header)) = data.records.as_ref().map(|records| BatchHeader::parse(records)) else {
        return found;
    };
    let now = client.shared.now();
    match found {
        // A producer may switch between the topic's name and its id.
        Ok((topic, _)) => {
            refused.check(TopicKey::Name(&topic.name), data.index, &header, now)?;
            refused.check(TopicKey::Id(topic.id.0), data.index, &header, now)?;
        }
        Err(ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId) => {
            refused.note(key, data.index, &header, now)
        }
        Err(_) => {}
    }
    found
}

/// Checks what the request alone shows, in Kafka's order: the topic, the shape of the batch, then acks.
fn checked(rules: &Rules, internal: bool, records: Option<&Bytes>) -> Result<(Bytes, Acks), PartitionError> {
    if internal {
        return Err(refused(
            ErrorCode::InvalidTopicException,
            "only the cluster may write to internal topics",
        ));
    }
    let Some(records) = records.filter(|records| !records.is_empty()) else {
        return Err(refused(
            ErrorCode::InvalidRecord,
            "a produce request needs one batch per partition",
        ));
    };
    let attributes = match BatchHeader::parse(records) {
        Ok(header) => header.attributes,
        // It is a valid batch header; the leader checks the contents of the batch.
        Err(BatchError::BadOffsets { .. }) => Attributes::default(),
        Err(error) => return Err(refused(error.error_code(), &error.to_string())),
    };
    if rules.transaction.is_some() && !rules.has_transactions {
        return Err(refused(
            ErrorCode::UnsupportedVersion,
            "the cluster's metadata level does not support transactions; see `klamm cluster upgrade`",
        ));
    }
    if rules.version < ZSTD_FROM && attributes.compression() == Ok(Compression::Zstd) {
        return Err(refused(
            ErrorCode::UnsupportedCompressionType,
            "zstd needs version 7 of Produce",
        ));
    }
    let Some(acks) = rules.acks else {
        return Err(ErrorCode::InvalidRequiredAcks.into());
    };
    Ok((unshared(records, rules.body_bytes), acks))
}

/// The leader stamps a batch in place if nothing else refers to its buffer. A batch that makes up most of the request
/// inherits the request's buffer. Any other batch is copied, so that caching it does not keep the whole request in memory.
fn unshared(records: &Bytes, body_bytes: usize) -> Bytes {
    if records.len() >= body_bytes / 4 * 3 {
        records.clone()
    } else {
        Bytes::copy_from_slice(records)
    }
}

fn refused(code: ErrorCode, text: &str) -> PartitionError {
    PartitionError {
        message: Some(text.to_owned()),
        ..PartitionError::from(code)
    }
}

/// An error found here, before the log was accessed.
fn refusal(code: ErrorCode) -> ProduceError {
    PartitionError::from(code).into()
}

type Results = Vec<Vec<Result<Produced, ProduceError>>>;

/// Waits for the acknowledgements and writes the response.
async fn finish(
    client: Arc<Client>,
    request: Request,
    acks: Option<Acks>,
    mut topics: Vec<TopicPart>,
    ticket: ProduceTicket,
) -> Answer {
    let mut outcomes = ticket.await.into_iter();
    let mut result_of = |part: &mut Part| match part.refusal.take() {
        Some(error) => Err(error),
        None => outcomes.next().expect("the broker answers every batch"),
    };
    let of_topic = |topic: &mut TopicPart| topic.parts.iter_mut().map(&mut result_of).collect();
    let results: Results = topics.iter_mut().map(of_topic).collect();
    if acks == Some(Acks::None) {
        // There is no response with acks=0; closing the connection is the only way to report a failure.
        let failed = results.iter().flatten().any(Result::is_err);
        return if failed {
            Err(RequestError::UnacknowledgedProduce)
        } else {
            Ok(Reply::Nothing)
        };
    }
    wait_for_next_leaders(&client, ended_epochs(&client, &topics, &results)).await;
    answer(&client, &request, &topics, &results)
}

/// The partitions that refused a batch although they know of no other leader than this broker, with its leader epoch.
fn ended_epochs(client: &Client, topics: &[TopicPart], results: &Results) -> Vec<(TopicPartition, LeaderEpoch)> {
    let me = client.local_node().node_id();
    let parts = topics.iter().flat_map(|topic| &topic.parts);
    let ended = parts.zip(results.iter().flatten()).filter_map(|(part, result)| {
        let hint = result.as_ref().err()?.error.leader?;
        (hint.leader == Some(me)).then_some((part.partition?, hint.leader_epoch))
    });
    ended.collect()
}

/// A leader may learn from a follower that its epoch has ended, shortly before the metadata say who leads next. Clients
/// that are refused without a new leader wait for their whole back-off, so the refusal waits for the metadata instead.
pub(super) async fn wait_for_next_leaders(client: &Client, ended: Vec<(TopicPartition, LeaderEpoch)>) {
    let has_next = |image: &Image| {
        ended.iter().all(|(partition, epoch)| {
            let state = image.partition(partition.topic, partition.partition);
            state.is_none_or(|state| state.leader_epoch > *epoch)
        })
    };
    let known = async {
        loop {
            let image = client.image();
            if has_next(&image) {
                return;
            }
            client.metadata().newer_image(image.applied_index()).await;
        }
    };
    // Without news, the client has to look for the leader itself.
    let _ = tokio::time::timeout(NEXT_LEADER_MAX, known).await;
}

fn answer(client: &Client, request: &Request, topics: &[TopicPart], results: &Results) -> Answer {
    let image = client.image();
    let mut hints = Hints::new(client, &image);
    let mut responses = Vec::with_capacity(topics.len());
    let mut record_errors_left = api::RECORD_ERRORS_MAX;
    for (topic, results) in topics.iter().zip(results) {
        let with_hints = request.version >= LEADER_HINTS_FROM;
        let partition_responses = topic.parts.iter().zip(results).map(|(part, result)| match result {
            Ok(produced) => acknowledged(part.index, produced),
            Err(error) => PartitionProduceResponse {
                error_code: code_for(error.error.code, request.version).code(),
                record_errors: record_errors(&error.error, &mut record_errors_left),
                ..failed(part, error, with_hints.then_some(&mut hints))
            },
        });
        responses.push(TopicProduceResponse {
            name: &topic.name,
            topic_id: topic.id,
            partition_responses: partition_responses.collect(),
        });
    }
    let node_endpoints = hints.nodes().map(|node| NodeEndpoint {
        node_id: node.node.0,
        host: &node.host,
        port: node.port,
        rack: node.rack,
    });
    let response = ProduceResponse {
        responses,
        node_endpoints: node_endpoints.collect(),
        ..Default::default()
    };
    request.answer(&response)
}

/// Replaces error codes of transaction coordinators that producers don't expect here.
fn code_for(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
        code => code,
    }
}

fn acknowledged(index: i32, produced: &Produced) -> PartitionProduceResponse<'static> {
    PartitionProduceResponse {
        index,
        base_offset: produced.base_offset.0,
        log_append_time_ms: produced.log_append_time.0,
        log_start_offset: produced.log_start.0,
        ..Default::default()
    }
}

/// Names as many bad records as the response still has room for, and always the first one of a batch.
fn record_errors<'e>(error: &'e PartitionError, left: &mut usize) -> Vec<BatchIndexAndErrorMessage<'e>> {
    let named = error.record_errors.iter().take((*left).max(1));
    *left = left.saturating_sub(named.len());
    let named = named.map(|bad| BatchIndexAndErrorMessage {
        batch_index: bad.index,
        batch_index_error_message: Some(&bad.message),
    });
    named.collect()
}

fn failed<'e>(part: &Part, failure: &'e ProduceError, hints: Option<&mut Hints<'_>>) -> PartitionProduceResponse<'e> {
    let error = &failure.error;
    let leader = match (part.partition, hints, error.code) {
        (Some(partition), Some(hints), ErrorCode::NotLeaderOrFollower) => hints.leader(partition, error),
        _ => None,
    };
    PartitionProduceResponse {
        index: part.index,
        error_code: error.code.code(),
        base_offset: failure.base_offset.0,
        log_start_offset: failure.log_start_offset.0,
        error_message: error.message.as_deref(),
        current_leader: leader.map_or_else(LeaderIdAndEpoch::default, |leader| LeaderIdAndEpoch {
            leader_id: leader.id,
            leader_epoch: leader.epoch,
        }),
        ..Default::default()
    }
}
