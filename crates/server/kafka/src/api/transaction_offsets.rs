//! TxnOffsetCommit (28): stores a group's consumed offsets as part of a transaction. They count once it is committed.

use std::collections::BTreeMap;

use klamm_broker::backend::TransactionalOffsets;
use klamm_coordinator::call::{CommitOffsets, CommitPartition, CommitTopic};
use klamm_coordinator::reply::CommittedTopic;
use klamm_coordinator::transactions::TransactionVersion;
use klamm_metadata::access::Operation;
use klamm_types::{ErrorCode, TopicId};
use klamm_wire::txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
use klamm_wire::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{self, TopicKey};

use super::coordinator::owned;
use super::transactions::producer;

/// From this version on, the group's coordinator adds the offsets to the transaction.
const ADDS_FROM: i16 = 5;
/// Before this version, clients don't know COORDINATOR_LOAD_IN_PROGRESS here.
const LOADING_FROM: i16 = 2;
/// From this version on, topics are identified by id (KIP-1319).
const IDS_FROM: i16 = 6;

/// The errors by topic. A response has either the name or the id.
type Answered = BTreeMap<(String, TopicId), Vec<(i32, ErrorCode)>>;

pub(crate) async fn commit(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: TxnOffsetCommitRequest<'_> = request.decode(&body)?;
    let (known, mut answered) = sort(client, &asked, request.version);
    if !known.is_empty() {
        match commit_known(client, request.version, &asked, known.clone()).await {
            Ok(committed) => {
                for topic in committed {
                    answered
                        .entry((topic.name, topic.id))
                        .or_default()
                        .extend(topic.partitions);
                }
            }
            Err(code) => {
                let code = told(code, request.version);
                for topic in known {
                    let partitions = topic.partitions.iter().map(|part| (part.partition, code));
                    answered.entry((topic.name, topic.id)).or_default().extend(partitions);
                }
            }
        }
    }
    let topics = answered
        .iter()
        .map(|((name, id), partitions)| TxnOffsetCommitResponseTopic {
            name,
            topic_id: id.0,
            partitions: partitions
                .iter()
                .map(|(partition, code)| TxnOffsetCommitResponsePartition {
                    partition_index: *partition,
                    error_code: code.code(),
                })
                .collect(),
        });
    request.answer(&TxnOffsetCommitResponse {
        topics: topics.collect(),
        ..Default::default()
    })
}

/// The partitions that exist and that the client may read, and errors for the others.
fn sort(client: &Client, asked: &TxnOffsetCommitRequest<'_>, version: i16) -> (Vec<CommitTopic>, Answered) {
    let (image, access) = (client.image(), client.access());
    let id = Resource::TransactionalId(asked.transactional_id);
    let permitted = access.check(Operation::Write, id);
    let permitted = permitted.and_then(|()| access.check(Operation::Read, Resource::Group(asked.group_id)));
    let (mut known, mut answered) = (Vec::new(), Answered::new());
    for topic in &asked.topics {
        let key = TopicKey::new(version, IDS_FROM, topic.name, topic.topic_id);
        let found = permitted.and_then(|()| key.find(&image, &access, Operation::Read));
        let (name, id) = found.map_or((topic.name, TopicId(topic.topic_id)), |found| (&*found.name, found.id));
        let refused = answered.entry((name.to_owned(), id)).or_default();
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for part in &topic.partitions {
            match found.and_then(|found| topics::partition(found, part.partition_index)) {
                Ok(_) => partitions.push(CommitPartition {
                    partition: part.partition_index,
                    offset: part.committed_offset,
                    leader_epoch: part.committed_leader_epoch,
                    metadata: owned(part.committed_metadata),
                }),
                Err(code) => refused.push((part.partition_index, code)),
            }
        }
        if !partitions.is_empty() {
            known.push(CommitTopic {
                name: name.to_owned(),
                id,
                partitions,
            });
        }
    }
    (known, answered)
}

async fn commit_known(
    client: &Client,
    version: i16,
    asked: &TxnOffsetCommitRequest<'_>,
    topics: Vec<CommitTopic>,
) -> Result<Vec<CommittedTopic>, ErrorCode> {
    let offsets = TransactionalOffsets {
        transactional_id: asked.transactional_id.to_owned(),
        producer: producer(asked.producer_id, asked.producer_epoch),
        transaction_version: if version >= ADDS_FROM {
            TransactionVersion::V2
        } else {
            TransactionVersion::V1
        },
        offsets: CommitOffsets {
            group: asked.group_id.to_owned(),
            generation: asked.generation_id_or_member_epoch,
            member: asked.member_id.to_owned(),
            instance: owned(asked.group_instance_id),
            retention_ms: -1,
            // The version of OffsetCommit with the same fields.
            version: if version >= IDS_FROM { 10 } else { 9 },
            topics,
        },
    };
    client.transactions().commit_in_transaction(offsets).await
}

/// The error as the producer's version knows it. What passes by itself is reported as a coordinator that is loading, so
/// that the producer tries again.
fn told(code: ErrorCode, version: i16) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress if version < LOADING_FROM => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::ConcurrentTransactions | ErrorCode::NetworkException if version < ADDS_FROM => {
            told(ErrorCode::CoordinatorLoadInProgress, version)
        }
        ErrorCode::ProducerFenced => ErrorCode::InvalidProducerEpoch,
        ErrorCode::TransactionAbortable if version < ADDS_FROM => ErrorCode::InvalidTxnState,
        code => code,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_gets_errors_that_it_knows() {
        let cases = [
            (
                ErrorCode::CoordinatorLoadInProgress,
                1,
                ErrorCode::CoordinatorNotAvailable,
            ),
            (
                ErrorCode::CoordinatorLoadInProgress,
                2,
                ErrorCode::CoordinatorLoadInProgress,
            ),
            (ErrorCode::ConcurrentTransactions, 1, ErrorCode::CoordinatorNotAvailable),
            (
                ErrorCode::ConcurrentTransactions,
                4,
                ErrorCode::CoordinatorLoadInProgress,
            ),
            (ErrorCode::ConcurrentTransactions, 5, ErrorCode::ConcurrentTransactions),
            (ErrorCode::TransactionAbortable, 4, ErrorCode::InvalidTxnState),
            (ErrorCode::TransactionAbortable, 5, ErrorCode::TransactionAbortable),
        ];
        for (code, version, expected) in cases {
            assert_eq!(told(code, version), expected, "{code:?} in version {version}");
        }
    }
}
