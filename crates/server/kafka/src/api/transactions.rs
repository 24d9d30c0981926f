//! Transactions, as producers use them: InitProducerId (22) with a transactional id, AddPartitionsToTxn (24),
//! AddOffsetsToTxn (25) and EndTxn (26).
//!
//! Producers of transaction version 1 add partitions themselves. For those of version 2, the leaders of the partitions
//! do it.

use std::collections::BTreeMap;

use klamm_broker::coordinator::OFFSETS_TOPIC;
use klamm_coordinator::transactions::{AddPartitions, Call, End, Init, Partitions, Reply, TransactionVersion, Verify};
use klamm_coordinator::{Outcome, Producer};
use klamm_metadata::access::Operation;
use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};
use klamm_wire::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use klamm_wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use klamm_wire::init_producer_id_request::InitProducerIdRequest;
use klamm_wire::{
    AddOffsetsToTxnRequest, AddOffsetsToTxnResponse, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse,
    EndTxnRequest, EndTxnResponse,
};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request, RequestError};
use crate::topics::{self, TopicKey};

use super::coordinator::{await_creation, for_each};
use super::limits::check_partitions;

/// From this version on, AddPartitionsToTxn is for brokers, and names several transactions.
const BATCHES_FROM: i16 = 4;

/// A producer as requests name it.
pub(super) fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

/// The id and epoch for the producer of a transactional id.
pub(super) async fn init(
    client: &Client,
    version: i16,
    id: &str,
    asked: &InitProducerIdRequest<'_>,
) -> Result<Producer, ErrorCode> {
    client.access().check(Operation::Write, Resource::TransactionalId(id))?;
    if !client.image().has_transactions() {
        // No client retries this: the metadata level must be raised first.
        return Err(ErrorCode::UnsupportedVersion);
    }
    if asked.producer_id < 0 {
        client.note_new_producer();
    }
    let call = Call::Init(Init {
        id: id.to_owned(),
        timeout_ms: asked.transaction_timeout_ms,
        current: producer(asked.producer_id, asked.producer_epoch),
        version,
    });
    match client.transactions().coordinate_transaction(call).await? {
        Reply::Init(ErrorCode::None, producer) => Ok(producer),
        Reply::Init(code, _) => Err(code),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// The errors of one transaction's partitions.
type Results = Vec<(String, Vec<(i32, ErrorCode)>)>;

pub(crate) async fn add_partitions(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AddPartitionsToTxnRequest<'_> = request.decode(&body)?;
    let named = asked.transactions.iter().flat_map(|one| &one.topics);
    let named = named.chain(&asked.v3_and_below_topics);
    check_partitions(named.map(|topic| (topic.name, topic.partitions.len())))?;
    if request.version >= BATCHES_FROM {
        if let Err(code) = client.access().check(Operation::ClusterAction, Resource::Cluster) {
            return request.answer(&AddPartitionsToTxnResponse {
                error_code: code.code(),
                ..Default::default()
            });
        }
        let added = for_each(&asked.transactions, |one| add_one(client, request.version, one)).await;
        let transactions = asked.transactions.iter().zip(&added);
        let transactions = transactions.map(|(one, results)| AddPartitionsToTxnResult {
            transactional_id: one.transactional_id,
            topic_results: topic_results(results),
        });
        return request.answer(&AddPartitionsToTxnResponse {
            results_by_transaction: transactions.collect(),
            ..Default::default()
        });
    }
    let one = AddPartitionsToTxnTransaction {
        transactional_id: asked.v3_and_below_transactional_id,
        producer_id: asked.v3_and_below_producer_id,
        producer_epoch: asked.v3_and_below_producer_epoch,
        verify_only: false,
        topics: asked.v3_and_below_topics,
    };
    let results = add_one(client, request.version, &one).await;
    request.answer(&AddPartitionsToTxnResponse {
        results_by_topic_v3_and_below: topic_results(&results),
        ..Default::default()
    })
}

/// Adds all partitions of a transaction, or none.
async fn add_one(client: &Client, version: i16, asked: &AddPartitionsToTxnTransaction<'_>) -> Results {
    let mut partitions = Partitions::new();
    for topic in &asked.topics {
        let of_topic = partitions.entry(topic.name.to_owned()).or_default();
        of_topic.extend(&topic.partitions);
    }
    if let Some(refused) = refused(client, version, asked) {
        return refused;
    }
    let (id, producer) = (
        asked.transactional_id.to_owned(),
        producer(asked.producer_id, asked.producer_epoch),
    );
    let call = if asked.verify_only {
        Call::Verify(Verify {
            id,
            producer,
            partitions,
        })
    } else {
        Call::AddPartitions(AddPartitions {
            id,
            producer,
            partitions,
            transaction_version: if version >= BATCHES_FROM {
                TransactionVersion::V2
            } else {
                TransactionVersion::V1
            },
            version,
            connection: Some(client.connection.0),
        })
    };
    let code = match client.transactions().coordinate_transaction(call).await {
        Ok(Reply::Verify(answers)) => return by_topic(answers),
        Ok(Reply::AddPartitions(code)) | Err(code) => code,
        Ok(_) => ErrorCode::UnknownServerError,
    };
    for_all(asked, code)
}

/// The same code for all partitions of a transaction.
fn for_all(asked: &AddPartitionsToTxnTransaction<'_>, code: ErrorCode) -> Results {
    let named = asked.topics.iter().flat_map(|topic| {
        let partitions = topic.partitions.iter();
        partitions.map(move |&partition| (topic.name, partition, code))
    });
    by_topic(named)
}

/// The answer if a partition does not exist, or the client may not write to it: then the others are not added either.
fn refused(client: &Client, version: i16, asked: &AddPartitionsToTxnTransaction<'_>) -> Option<Results> {
    let (image, access) = (client.image(), client.access());
    // Brokers add partitions for clients whose permissions they have checked.
    let is_client = version < BATCHES_FROM;
    let id = Resource::TransactionalId(asked.transactional_id);
    if is_client && let Err(code) = access.check(Operation::Write, id) {
        return Some(for_all(asked, code));
    }
    let mut any_refused = false;
    let mut results = Vec::new();
    for topic in &asked.topics {
        let found = if is_client {
            TopicKey::Name(topic.name).find(&image, &access, Operation::Write)
        } else {
            image
                .topic_by_name(topic.name)
                .ok_or(ErrorCode::UnknownTopicOrPartition)
        };
        // A topic that is being sealed may be added: the client may have learned of the promotion before this broker.
        let found = found.and_then(|found| match image.mirrored_topic(found.id) {
            Some(mirrored) if mirrored.follows_source() => Err(ErrorCode::PolicyViolation),
            _ => Ok(found),
        });
        for &number in &topic.partitions {
            let refusal = found.and_then(|found| topics::partition(found, number)).err();
            any_refused |= refusal.is_some();
            let code = refusal.unwrap_or(ErrorCode::OperationNotAttempted);
            results.push((topic.name, number, code));
        }
    }
    any_refused.then(|| by_topic(results))
}

fn by_topic<N: Ord + Into<String>>(answers: impl IntoIterator<Item = (N, i32, ErrorCode)>) -> Results {
    let mut topics: BTreeMap<N, Vec<(i32, ErrorCode)>> = BTreeMap::new();
    for (topic, partition, code) in answers {
        topics.entry(topic).or_default().push((partition, code));
    }
    topics.into_iter().map(|(name, codes)| (name.into(), codes)).collect()
}

fn topic_results(results: &Results) -> Vec<AddPartitionsToTxnTopicResult<'_>> {
    let results = results.iter().map(|(name, partitions)| AddPartitionsToTxnTopicResult {
        name,
        results_by_partition: partitions
            .iter()
            .map(|(partition, code)| AddPartitionsToTxnPartitionResult {
                partition_index: *partition,
                partition_error_code: code.code(),
            })
            .collect(),
    });
    results.collect()
}

/// Adds the partition of `__consumer_offsets` in which the group's offsets are.
pub(crate) async fn add_offsets(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AddOffsetsToTxnRequest<'_> = request.decode(&body)?;
    let code = add_group(client, request.version, &asked).await.err();
    if code.is_none() {
        client.note_added_offsets(ProducerId(asked.producer_id), asked.group_id);
    }
    request.answer(&AddOffsetsToTxnResponse {
        error_code: code.unwrap_or(ErrorCode::None).code(),
        ..Default::default()
    })
}

async fn add_group(client: &Client, version: i16, asked: &AddOffsetsToTxnRequest<'_>) -> Result<(), ErrorCode> {
    if asked.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let access = client.access();
    access.check(Operation::Write, Resource::TransactionalId(asked.transactional_id))?;
    access.check(Operation::Read, Resource::Group(asked.group_id))?;
    let add = AddPartitions {
        id: asked.transactional_id.to_owned(),
        producer: producer(asked.producer_id, asked.producer_epoch),
        partitions: Partitions::new(),
        transaction_version: TransactionVersion::V1,
        version,
        connection: Some(client.connection.0),
    };
    let is_pending = || client.groups().locate_group(asked.group_id).is_err();
    await_creation(client, OFFSETS_TOPIC, is_pending).await;
    let add = add.of_group(asked.group_id, offsets_partitions(client, asked.group_id)?);
    match client
        .transactions()
        .coordinate_transaction(Call::AddPartitions(add))
        .await?
    {
        Reply::AddPartitions(ErrorCode::None) => Ok(()),
        Reply::AddPartitions(code) => Err(code),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// How many partitions `__consumer_offsets` has. If it is missing, starts to create it.
fn offsets_partitions(client: &Client, group: &str) -> Result<i32, ErrorCode> {
    let image = client.image();
    let Some(topic) = image.topic_by_name(OFFSETS_TOPIC) else {
        client.groups().locate_group(group)?;
        return Err(ErrorCode::CoordinatorNotAvailable);
    };
    i32::try_from(topic.partitions.len()).map_err(|_| ErrorCode::UnknownServerError)
}

/// Commits or aborts a transaction.
pub(crate) async fn end(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: EndTxnRequest<'_> = request.decode(&body)?;
    let outcome = if asked.committed {
        Outcome::Commit
    } else {
        Outcome::Abort
    };
    let call = Call::End(End {
        id: asked.transactional_id.to_owned(),
        producer: producer(asked.producer_id, asked.producer_epoch),
        outcome,
        version: request.version,
        connection: Some(client.connection.0),
    });
    let id = Resource::TransactionalId(asked.transactional_id);
    let permitted = client.access().check(Operation::Write, id);
    let reply = match permitted {
        Ok(()) => client.transactions().coordinate_transaction(call).await,
        Err(code) => Err(code),
    };
    let (code, next) = match reply {
        Ok(Reply::End(End::STALE_CONNECTION, _)) => return Err(RequestError::StaleEndTxn),
        Ok(Reply::End(code, next)) => (code, next),
        Ok(_) => (ErrorCode::UnknownServerError, Producer::NONE),
        Err(code) => (code, Producer::NONE),
    };
    if code == ErrorCode::None {
        client.note_transaction_end(ProducerId(asked.producer_id), outcome);
    }
    request.answer(&EndTxnResponse {
        error_code: code.code(),
        producer_id: next.id.0,
        producer_epoch: next.epoch.0,
        ..Default::default()
    })
}
