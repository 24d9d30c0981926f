//! The requests of a transactional producer. Each function makes a single attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};
use klamm_wire::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_wire::txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
use klamm_wire::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest,
};

use super::judge::{Step, decisive};
use crate::consumer::{CommittedOffset, GroupMembership, TopicPartition};
use crate::error::{RequestError, code_from_wire};
use crate::net::Connection;
use crate::producer::core::{Identity, TransactionVersion};

/// Later versions are for brokers.
const ADD_PARTITIONS_VERSION_MAX: i16 = 3;
/// Later versions of TxnOffsetCommit identify topics by id instead of by name.
const COMMIT_OFFSETS_VERSION_MAX: i16 = 5;
/// From this version on EndTxn gives the next transaction an epoch, and TxnOffsetCommit adds the group by itself.
const TRANSACTION_V2_FROM: i16 = 5;
/// The first version that names the member of the group.
const MEMBER_VERSION: i16 = 3;
/// The first version in which a producer can ask for its next epoch.
const NEXT_EPOCH_VERSION: i16 = 3;

/// The code of the answer, and what else is in it.
pub(super) type Answered<T> = Result<(ErrorCode, T), RequestError>;

fn version_max(transaction_version: TransactionVersion) -> i16 {
    match transaction_version {
        TransactionVersion::V1 => TRANSACTION_V2_FROM - 1,
        TransactionVersion::V2 | TransactionVersion::Outside => i16::MAX,
    }
}

/// Registers the transactional id. `current` is the identity of a producer that needs its next epoch.
pub(super) async fn init(
    connection: &Connection,
    id: &str,
    transaction_timeout: Duration,
    current: Option<Identity>,
    timeout: Duration,
) -> Answered<Identity> {
    let mut request = InitProducerIdRequest {
        transactional_id: Some(id),
        transaction_timeout_ms: i32::try_from(transaction_timeout.as_millis()).unwrap_or(i32::MAX),
        ..Default::default()
    };
    let version = connection.version::<InitProducerIdRequest<'_>>(i16::MAX)?;
    if let Some(current) = current.filter(|_| version >= NEXT_EPOCH_VERSION) {
        request.producer_id = current.producer_id.0;
        request.producer_epoch = current.producer_epoch.0;
    }
    let reply = connection.call_in(&request, version, timeout).await?;
    let answer = reply.read::<InitProducerIdRequest<'_>>()?;
    let identity = Identity {
        producer_id: ProducerId(answer.producer_id),
        producer_epoch: ProducerEpoch(answer.producer_epoch),
    };
    Ok((code_from_wire(answer.error_code), identity))
}

pub(super) async fn add_partitions(
    connection: &Connection,
    id: &str,
    identity: Identity,
    partitions: &[TopicPartition],
    timeout: Duration,
) -> Answered<()> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(&partition.topic).or_default().push(partition.partition.0);
    }
    let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions };
    let request = AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id,
        v3_and_below_producer_id: identity.producer_id.0,
        v3_and_below_producer_epoch: identity.producer_epoch.0,
        v3_and_below_topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };
    let reply = connection
        .call_up_to(&request, ADD_PARTITIONS_VERSION_MAX, timeout)
        .await?;
    let answer = reply.read::<AddPartitionsToTxnRequest<'_>>()?;
    let results = answer.results_by_topic_v3_and_below.iter();
    let codes = results.flat_map(|topic| &topic.results_by_partition);
    let codes = codes.map(|partition| code_from_wire(partition.partition_error_code));
    Ok((decisive(Step::AddPartitions, codes), ()))
}

pub(super) async fn add_offsets(
    connection: &Connection,
    id: &str,
    identity: Identity,
    group_id: &str,
    timeout: Duration,
) -> Answered<()> {
    let request = AddOffsetsToTxnRequest {
        transactional_id: id,
        producer_id: identity.producer_id.0,
        producer_epoch: identity.producer_epoch.0,
        group_id,
    };
    let reply = connection.call(&request, timeout).await?;
    let answer = reply.read::<AddOffsetsToTxnRequest<'_>>()?;
    Ok((code_from_wire(answer.error_code), ()))
}

/// Offsets of a group that become valid with the transaction.
pub(super) struct GroupOffsets {
    pub group: GroupMembership,
    pub offsets: BTreeMap<TopicPartition, CommittedOffset>,
}

pub(super) async fn commit_offsets(
    connection: &Connection,
    id: &str,
    (identity, transaction_version): (Identity, TransactionVersion),
    commit: &GroupOffsets,
    timeout: Duration,
) -> Answered<()> {
    let mut topics: BTreeMap<&str, Vec<TxnOffsetCommitRequestPartition<'_>>> = BTreeMap::new();
    for (key, committed) in &commit.offsets {
        let partition = TxnOffsetCommitRequestPartition {
            partition_index: key.partition.0,
            committed_offset: committed.offset.0,
            committed_leader_epoch: committed.leader_epoch.0,
            committed_metadata: Some(&committed.metadata),
        };
        topics.entry(&key.topic).or_default().push(partition);
    }
    let topic = |(name, partitions)| TxnOffsetCommitRequestTopic {
        name,
        partitions,
        ..Default::default()
    };
    let mut request = TxnOffsetCommitRequest {
        transactional_id: id,
        group_id: &commit.group.group_id,
        producer_id: identity.producer_id.0,
        producer_epoch: identity.producer_epoch.0,
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };
    let newest = version_max(transaction_version).min(COMMIT_OFFSETS_VERSION_MAX);
    let version = connection.version::<TxnOffsetCommitRequest<'_>>(newest)?;
    if version >= MEMBER_VERSION {
        request.generation_id_or_member_epoch = commit.group.generation;
        request.member_id = &commit.group.member_id;
        request.group_instance_id = commit.group.group_instance_id.as_deref();
    }
    let reply = connection.call_in(&request, version, timeout).await?;
    let answer = reply.read::<TxnOffsetCommitRequest<'_>>()?;
    let codes = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let codes = codes.map(|partition| code_from_wire(partition.error_code));
    Ok((decisive(Step::CommitOffsets, codes), ()))
}

/// Commits or aborts. Returns the identity for the next transaction.
pub(super) async fn end(
    connection: &Connection,
    id: &str,
    (identity, transaction_version): (Identity, TransactionVersion),
    committed: bool,
    timeout: Duration,
) -> Answered<Identity> {
    let request = EndTxnRequest {
        transactional_id: id,
        producer_id: identity.producer_id.0,
        producer_epoch: identity.producer_epoch.0,
        committed,
    };
    let reply = connection
        .call_up_to(&request, version_max(transaction_version), timeout)
        .await?;
    let answer = reply.read::<EndTxnRequest<'_>>()?;
    let next = if answer.producer_id < 0 {
        identity
    } else {
        Identity {
            producer_id: ProducerId(answer.producer_id),
            producer_epoch: ProducerEpoch(answer.producer_epoch),
        }
    };
    Ok((code_from_wire(answer.error_code), next))
}
