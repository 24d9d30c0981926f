//! Finds hanging transactions: open in a partition, but not part of a transaction that a coordinator will end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::join_all;
use klamm_client::TopicPartition;
use klamm_client::admin::{Admin, AdminError, ProducerDescription, TransactionDescription, TransactionState};
use klamm_types::{ErrorCode, Offset, PartitionId, Timestamp};

use crate::failure::Failure;

/// A transaction that nobody will end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hanging {
    pub partition: TopicPartition,
    pub start: Offset,
    pub producer: ProducerDescription,
}

/// Looks through one topic or all. `idle`: how long its producer must have been silent in the partition.
pub async fn find(admin: &Admin, topic: Option<&str>, idle: Duration) -> Result<Vec<Hanging>, Failure> {
    let topics = match topic {
        Some(topic) => vec![topic.to_owned()],
        None => admin.list_topics().await?.into_iter().map(|topic| topic.name).collect(),
    };
    let before = Timestamp::from(SystemTime::now().checked_sub(idle).unwrap_or(UNIX_EPOCH));
    let mut silent = Vec::new();
    for topic in &topics {
        silent.extend(open_in(admin, topic).await?);
    }
    silent.retain(|open| open.producer.last_timestamp <= before);
    if silent.is_empty() {
        return Ok(silent);
    }
    let known = known(admin, &silent).await?;
    silent.retain(|open| !will_end(open, &known));
    Ok(silent)
}

/// The open transactions in the partitions of a topic.
pub async fn open_in(admin: &Admin, topic: &str) -> Result<Vec<Hanging>, AdminError> {
    let partitions = admin.describe_topic(topic).await?.partitions;
    let asked = partitions.iter().map(|state| async move {
        let partition = PartitionId(state.partition);
        let producers = admin.describe_producers(topic, partition).await?;
        let open = producers.into_iter().filter_map(|producer| {
            Some(Hanging {
                partition: TopicPartition::new(topic, partition.0),
                start: producer.transaction_start?,
                producer,
            })
        });
        Ok(open.collect::<Vec<_>>())
    });
    let found: Result<Vec<_>, AdminError> = join_all(asked).await.into_iter().collect();
    Ok(found?.into_iter().flatten().collect())
}

/// What the coordinators know about the producers of these transactions, by producer id.
async fn known(admin: &Admin, open: &[Hanging]) -> Result<BTreeMap<i64, TransactionDescription>, AdminError> {
    let producers: BTreeSet<i64> = open.iter().map(|open| open.producer.producer_id).collect();
    let mut known = BTreeMap::new();
    for listed in admin.list_transactions().await? {
        if !producers.contains(&listed.producer_id) {
            continue;
        }
        match admin.describe_transactions(&[&listed.transactional_id]).await {
            Ok(described) => known.extend(described.into_iter().map(|found| (found.producer_id, found))),
            // It has expired in the meantime.
            Err(error) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(known)
}

/// Whether a coordinator will end the transaction in this partition.
fn will_end(open: &Hanging, known: &BTreeMap<i64, TransactionDescription>) -> bool {
    use TransactionState::{Ongoing, PrepareAbort, PrepareCommit, Unknown};
    known.get(&open.producer.producer_id).is_some_and(|transaction| {
        let ends = matches!(transaction.state, Ongoing | PrepareCommit | PrepareAbort | Unknown(_));
        ends && transaction.partitions.contains(&open.partition)
    })
}

#[cfg(test)]
mod tests {
    use klamm_types::NodeId;

    use super::*;

    #[test]
    fn a_transaction_hangs_if_its_coordinator_does_not_know_the_partition() {
        let open = Hanging {
            partition: TopicPartition::new("t", 1),
            start: Offset(5),
            producer: ProducerDescription {
                producer_id: 7,
                producer_epoch: 0,
                last_sequence: 0,
                last_timestamp: Timestamp(0),
                coordinator_epoch: None,
                transaction_start: Some(Offset(5)),
            },
        };
        let known = |state, partition| {
            let transaction = TransactionDescription {
                transactional_id: "id".to_owned(),
                coordinator: NodeId(1),
                state,
                producer_id: 7,
                producer_epoch: 0,
                timeout: Duration::from_secs(60),
                started_at: None,
                partitions: BTreeSet::from([TopicPartition::new("t", partition)]),
            };
            BTreeMap::from([(7, transaction)])
        };
        assert!(!will_end(&open, &BTreeMap::new()));
        assert!(will_end(&open, &known(TransactionState::Ongoing, 1)));
        assert!(will_end(&open, &known(TransactionState::PrepareCommit, 1)));
        assert!(!will_end(&open, &known(TransactionState::Ongoing, 0)));
        assert!(!will_end(&open, &known(TransactionState::CompleteAbort, 1)));
    }
}
