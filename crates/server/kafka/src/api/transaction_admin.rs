//! Transactions, as operators see them: WriteTxnMarkers (27), DescribeProducers (61), DescribeTransactions (65) and
//! ListTransactions (66).

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_broker::api::ActiveProducer;
use klamm_coordinator::consumer::pattern::Pattern;
use klamm_coordinator::transactions::{Call, Described, Listed, Reply, TransactionFilter, TransactionVersion};
use klamm_coordinator::{Marker, Outcome, Producer};
use klamm_metadata::access::Operation;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, TopicPartition};
use klamm_wire::describe_producers_response::{PartitionResponse, ProducerState, TopicResponse};
use klamm_wire::describe_transactions_response::{TopicData, TransactionState};
use klamm_wire::write_txn_markers_request::WritableTxnMarker;
use klamm_wire::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use klamm_wire::{
    DescribeProducersRequest, DescribeProducersResponse, DescribeTransactionsRequest, DescribeTransactionsResponse,
    ListTransactionsRequest, ListTransactionsResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    list_transactions_response,
};
use tokio::sync::Semaphore;

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{self, TopicKey, named_partition};

use super::coordinator::for_each;
use super::limits::{check_partitions, distinct, filter_names, merge_topics};
use super::transactions::producer;

/// The version of transactions in which each of them has an epoch of its own.
const TRANSACTION_V2: i8 = 2;

/// Ends transactions in partitions that this broker leads, whatever their coordinator says.
pub(crate) async fn write_markers(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: WriteTxnMarkersRequest<'_> = request.decode(&body)?;
    let named = asked.markers.iter().flat_map(|marker| &marker.topics);
    check_partitions(named.map(|topic| (topic.name, topic.partition_indexes.len())))?;
    for marker in &mut asked.markers {
        merge_topics(
            &mut marker.topics,
            |topic| topic.name,
            |topic| &mut topic.partition_indexes,
        );
    }
    let permitted = client.access().check_either(
        (Operation::Alter, Resource::Cluster),
        (Operation::ClusterAction, Resource::Cluster),
    );
    let written = match permitted {
        Ok(()) => for_each(&asked.markers, |marker| write_marker(client, marker)).await,
        Err(code) => asked.markers.iter().map(|marker| for_all(marker, code)).collect(),
    };
    let markers = asked.markers.iter().zip(&written);
    let markers = markers.map(|(marker, topics)| WritableTxnMarkerResult {
        producer_id: marker.producer_id,
        topics: topics
            .iter()
            .map(|(name, partitions)| WritableTxnMarkerTopicResult {
                name,
                partitions: partitions
                    .iter()
                    .map(|(partition, code)| WritableTxnMarkerPartitionResult {
                        partition_index: *partition,
                        error_code: code.code(),
                    })
                    .collect(),
            })
            .collect(),
    });
    request.answer(&WriteTxnMarkersResponse {
        markers: markers.collect(),
    })
}

type Codes<'a> = BTreeMap<&'a str, Vec<(i32, ErrorCode)>>;

/// The same code for all partitions of a marker.
fn for_all<'a>(asked: &'a WritableTxnMarker<'_>, code: ErrorCode) -> Codes<'a> {
    let topics = asked.topics.iter().map(|topic| {
        let partitions = topic.partition_indexes.iter();
        (topic.name, partitions.map(|&number| (number, code)).collect())
    });
    topics.collect()
}

async fn write_marker<'a>(client: &Client, asked: &'a WritableTxnMarker<'_>) -> Codes<'a> {
    let marker = Marker {
        producer: producer(asked.producer_id, asked.producer_epoch),
        coordinator_epoch: asked.coordinator_epoch,
        outcome: if asked.transaction_result {
            Outcome::Commit
        } else {
            Outcome::Abort
        },
    };
    let transaction_version = if asked.transaction_version >= TRANSACTION_V2 {
        TransactionVersion::V2
    } else {
        TransactionVersion::V1
    };
    let image = client.image();
    let (mut codes, mut named, mut partitions) = (Codes::new(), Vec::new(), Vec::<TopicPartition>::new());
    for topic in &asked.topics {
        for &number in &topic.partition_indexes {
            match named_partition(&image, topic.name, number) {
                Ok(partition) => {
                    named.push((topic.name, number));
                    partitions.push(partition);
                }
                Err(code) => codes.entry(topic.name).or_default().push((number, code)),
            }
        }
    }
    let written = client
        .transactions()
        .write_markers(marker, transaction_version, partitions)
        .await;
    for ((topic, number), code) in named.into_iter().zip(written) {
        codes.entry(topic).or_default().push((number, code));
    }
    codes
}

/// Lists the producers that replicas on this broker remember.
pub(crate) async fn describe_producers(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: DescribeProducersRequest<'_> = request.decode(&body)?;
    let named = asked.topics.iter();
    check_partitions(named.map(|topic| (topic.name, topic.partition_indexes.len())))?;
    merge_topics(
        &mut asked.topics,
        |topic| topic.name,
        |topic| &mut topic.partition_indexes,
    );
    let (image, access) = (client.image(), client.access());
    let mut topics = Vec::with_capacity(asked.topics.len());
    for topic in &asked.topics {
        let found = TopicKey::Name(topic.name).find(&image, &access, Operation::Read);
        let found = found.map(|found| &**found);
        let partitions = for_each(&topic.partition_indexes, |&number| async move {
            describe_partition(client, found, number).await
        });
        topics.push(TopicResponse {
            name: topic.name,
            partitions: partitions.await,
        });
    }
    request.answer(&DescribeProducersResponse {
        topics,
        ..Default::default()
    })
}

async fn describe_partition(
    client: &Client,
    topic: Result<&Topic, ErrorCode>,
    number: i32,
) -> PartitionResponse<'static> {
    let found = match topic.and_then(|topic| topics::partition(topic, number)) {
        Ok(partition) => client.producers().describe_producers(partition).await,
        Err(code) => Err(code.into()),
    };
    let (code, producers) = match found {
        Ok(producers) => (ErrorCode::None, producers),
        Err(error) => (error.code, Vec::new()),
    };
    PartitionResponse {
        partition_index: number,
        error_code: code.code(),
        error_message: code.is_error().then(|| code.sentence()),
        active_producers: producers.iter().map(|one| producer_state(client, one)).collect(),
    }
}

fn producer_state(client: &Client, producer: &ActiveProducer) -> ProducerState {
    // Klamm's search for hanging transactions needs the time of arrival, because a record can carry any timestamp.
    let of_record = producer.last_timestamp.filter(|_| !client.peer_state.is_klamm());
    ProducerState {
        producer_id: producer.id.0,
        producer_epoch: i32::from(producer.epoch.0),
        last_sequence: producer.last_sequence.0,
        last_timestamp: of_record.unwrap_or(producer.last_seen).0,
        coordinator_epoch: producer.coordinator_epoch,
        current_txn_start_offset: producer.transaction_start.map_or(-1, |offset| offset.0),
    }
}

pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeTransactionsRequest<'_> = request.decode(&body)?;
    let access = client.access();
    let ids = distinct(&asked.transactional_ids);
    let described = for_each(&ids, |id| describe_one(client, &access, id)).await;
    let states = described.iter().map(|described| TransactionState {
        error_code: described.error.code(),
        transactional_id: &described.id,
        transaction_state: described.state.map_or("", |state| state.name()),
        transaction_timeout_ms: described.timeout_ms,
        transaction_start_time_ms: described.started_ms,
        producer_id: described.producer.id.0,
        producer_epoch: described.producer.epoch.0,
        topics: described
            .partitions
            .iter()
            .filter(|(topic, _)| access.is_visible(Resource::Topic(topic)))
            .map(|(topic, partitions)| TopicData {
                topic,
                partitions: partitions.iter().copied().collect(),
            })
            .collect(),
    });
    request.answer(&DescribeTransactionsResponse {
        transaction_states: states.collect(),
        ..Default::default()
    })
}

async fn describe_one(client: &Client, access: &Access<'_>, id: &str) -> Described {
    let call = Call::Describe { id: id.to_owned() };
    let reply = match access.check(Operation::Describe, Resource::TransactionalId(id)) {
        Ok(()) => client.transactions().coordinate_transaction(call).await,
        Err(code) => Err(code),
    };
    let error = match reply {
        Ok(Reply::Describe(described)) => return *described,
        Ok(_) => ErrorCode::UnknownServerError,
        Err(code) => code,
    };
    Described {
        error,
        id: id.to_owned(),
        state: None,
        timeout_ms: 0,
        started_ms: -1,
        producer: Producer::NONE,
        partitions: BTreeMap::new(),
    }
}

/// Lists the transactions that this broker coordinates.
pub(crate) async fn list(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ListTransactionsRequest<'_> = request.decode(&body)?;
    let listed = match list_visible(client, &asked).await {
        Ok(listed) => listed,
        Err(code) => {
            return request.answer(&ListTransactionsResponse {
                error_code: code.code(),
                ..Default::default()
            });
        }
    };
    let states = listed
        .transactions
        .iter()
        .map(|one| list_transactions_response::TransactionState {
            transactional_id: &one.id,
            producer_id: one.producer.id.0,
            transaction_state: one.state.name(),
        });
    request.answer(&ListTransactionsResponse {
        error_code: listed.error.code(),
        unknown_state_filters: listed.unknown_states.iter().map(String::as_str).collect(),
        transaction_states: states.collect(),
        ..Default::default()
    })
}

/// The transactions that match the request's filters and that the client may see.
async fn list_visible(client: &Client, asked: &ListTransactionsRequest<'_>) -> Result<Listed, ErrorCode> {
    let filter = TransactionFilter {
        states: filter_names(&asked.state_filters)?,
        producer_ids: Arc::new(asked.producer_id_filters.iter().copied().collect()),
        open_longer_than_ms: (asked.duration_filter >= 0).then_some(asked.duration_filter),
    };
    let mut listed = client.transactions().list_transactions(filter).await?;
    let access = client.access();
    listed
        .transactions
        .retain(|one| access.is_visible(Resource::TransactionalId(&one.id)));
    match asked.transactional_id_pattern {
        None | Some("") => Ok(listed),
        Some(pattern) => keep_matching(listed, pattern.to_owned()).await,
    }
}

/// Filters by transactional id. The client decides how costly its pattern is, so patterns are compiled and matched off
/// the data threads, one at a time.
async fn keep_matching(mut listed: Listed, pattern: String) -> Result<Listed, ErrorCode> {
    static MATCHER: Semaphore = Semaphore::const_new(1);
    let permit = MATCHER.acquire().await.expect("the semaphore is never closed");
    let matched = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        let pattern = Pattern::new(&pattern).ok_or(ErrorCode::InvalidRegularExpression)?;
        listed.transactions.retain(|one| pattern.matches(&one.id));
        Ok(listed)
    });
    matched.await.unwrap_or(Err(ErrorCode::UnknownServerError))
}
