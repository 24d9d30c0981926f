//! AddPartitionsToTxn and AddOffsetsToTxn: which partitions a transaction writes to.

use klamm_types::ErrorCode;

use super::draft::{Draft, Refusal};
use super::{AddPartitions, EPOCH_MAX, Partitions, Reply, State, Transaction, Verify};
use crate::batch::Producer;

pub fn add(draft: &mut Draft<'_>, call: &AddPartitions) -> Result<Reply, Refusal> {
    let now = draft.ground.at.wall.0;
    draft.wait_for_end_before(call.producer)?;
    let transaction = of_producer(&mut draft.entry.transaction, &call.id, call.producer)?;
    match transaction.state {
        State::PrepareCommit | State::PrepareAbort | State::PrepareEpochFence => return Err(Refusal::Wait),
        State::Ongoing => {}
        State::Empty | State::CompleteCommit | State::CompleteAbort if each(&call.partitions).next().is_some() => {
            transaction.state = State::Ongoing;
            transaction.started_ms = now;
            transaction.transaction_version = call.transaction_version;
        }
        State::Empty | State::CompleteCommit | State::CompleteAbort => {}
    }
    let is_known = |(topic, partition)| contains(&transaction.partitions, topic, partition);
    if !each(&call.partitions).all(is_known) {
        for (topic, partition) in each(&call.partitions) {
            let of_topic = transaction.partitions.entry(topic.to_owned()).or_default();
            of_topic.insert(partition);
        }
        transaction.updated_ms = now;
    }
    if transaction.state == State::Ongoing {
        draft.entry.progress.connection = draft.entry.progress.connection.max(call.connection);
    }
    Ok(Reply::AddPartitions(ErrorCode::None))
}

/// Whether the partitions are part of the producer's open transaction. Changes nothing.
pub fn verify(transaction: Option<&Transaction>, call: &Verify) -> Reply {
    let of_all = if call.id.is_empty() {
        Err(ErrorCode::InvalidRequest)
    } else {
        match transaction {
            Some(transaction) if transaction.producer.id == call.producer.id => {
                if transaction.producer.epoch != call.producer.epoch {
                    Err(ErrorCode::ProducerFenced)
                } else if transaction.state.is_prepared() {
                    Err(ErrorCode::ConcurrentTransactions)
                } else {
                    Ok(transaction)
                }
            }
            _ => Err(ErrorCode::InvalidProducerIdMapping),
        }
    };
    let answers = each(&call.partitions).map(|(topic, partition)| {
        let error = match of_all {
            Err(error) => error,
            Ok(transaction) if contains(&transaction.partitions, topic, partition) => ErrorCode::None,
            Ok(_) => ErrorCode::TransactionAbortable,
        };
        (topic.to_owned(), partition, error)
    });
    Reply::Verify(answers.collect())
}

/// The transaction of exactly this producer.
fn of_producer<'a>(
    transaction: &'a mut Option<Transaction>,
    id: &str,
    producer: Producer,
) -> Result<&'a mut Transaction, ErrorCode> {
    if id.is_empty() {
        return Err(ErrorCode::InvalidRequest);
    }
    match transaction {
        Some(transaction) if transaction.producer.id == producer.id => {
            // Nobody is given an epoch above the highest, so who names it has guessed.
            if transaction.producer.epoch == producer.epoch && producer.epoch <= EPOCH_MAX {
                Ok(transaction)
            } else {
                Err(ErrorCode::ProducerFenced)
            }
        }
        _ => Err(ErrorCode::InvalidProducerIdMapping),
    }
}

pub fn each(partitions: &Partitions) -> impl Iterator<Item = (&str, i32)> {
    partitions
        .iter()
        .flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic.as_str(), *partition)))
}

pub fn contains(partitions: &Partitions, topic: &str, partition: i32) -> bool {
    partitions
        .get(topic)
        .is_some_and(|of_topic| of_topic.contains(&partition))
}
