//! Offsets of groups that are committed in transactions.

use klamm_coordinator::call::CommitInTransaction;
use klamm_coordinator::reply::CommittedTopic;
use klamm_coordinator::transactions::{Partitions, TransactionVersion};
use klamm_coordinator::{Call, Reply};
use klamm_types::ErrorCode;

use super::verification::{self, Question};
use super::{Inner, OFFSETS_TOPIC, shard_number};
use crate::backend::TransactionalOffsets;

/// Makes sure that the group's offsets belong to the transaction, and commits them.
pub(super) async fn commit(inner: &Inner, asked: TransactionalOffsets) -> Result<Vec<CommittedTopic>, ErrorCode> {
    let TransactionalOffsets {
        transactional_id,
        producer,
        transaction_version,
        offsets,
    } = asked;
    // Asked first: the transaction may end while its coordinator is asked.
    let call = Call::LastMarker(producer.id);
    let last_marker = match inner.groups.call(inner, &offsets.group, call).await? {
        Reply::LastMarker(marker) => marker,
        _ => return Err(ErrorCode::UnknownServerError),
    };
    let image = inner.published.image();
    let topic = image.topic_by_name(OFFSETS_TOPIC).ok_or(ErrorCode::NotCoordinator)?;
    let number = shard_number(&offsets.group, topic).ok_or(ErrorCode::NotCoordinator)?;
    let question = Question {
        id: transactional_id,
        producer,
        transaction_version,
        partitions: Partitions::from([(OFFSETS_TOPIC.to_owned(), [number.0].into())]),
    };
    verification::ask(inner, &question).await?;
    let call = Call::CommitInTransaction(Box::new(CommitInTransaction {
        producer,
        last_marker: (transaction_version == TransactionVersion::V1).then_some(last_marker),
        offsets,
    }));
    match inner.groups.call_partition(inner, number, call).await? {
        Reply::CommitOffsets(committed) => Ok(committed),
        _ => Err(ErrorCode::UnknownServerError),
    }
}
