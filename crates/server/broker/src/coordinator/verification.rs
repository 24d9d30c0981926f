//! Whether partitions belong to a producer's open transaction: asks the coordinator of its transactional id, wherever
//! that is.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_coordinator::Producer;
use klamm_coordinator::transactions::{AddPartitions, Call, Partitions, Reply, TransactionVersion, Verify};
use klamm_metadata::Image;
use klamm_replication::VerificationAttempt;
use klamm_types::{ErrorCode, PartitionId, TopicPartition};
use tokio::time::Instant;

use super::shards::leader_of;
use super::{Inner, TRANSACTIONS_TOPIC, topics};
use crate::partitions::Unverified;

/// How long a coordinator is looked for. The partitions wait a little longer.
const TIMEOUT: Duration = Duration::from_secs(8);
/// The pause before a coordinator is asked again that is not there yet.
const PAUSE: Duration = Duration::from_millis(50);
/// The newest version of AddPartitionsToTxn, whose error codes are the most exact.
const VERSION: i16 = 5;

/// Do these partitions belong to the producer's open transaction? In transaction version 2, the coordinator adds them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Question {
    pub id: String,
    pub producer: Producer,
    pub transaction_version: TransactionVersion,
    pub partitions: Partitions,
}

/// Answers the questions of this broker's partitions until the node stops.
pub(super) async fn run(inner: Weak<Inner>) {
    let Some(strong) = inner.upgrade() else { return };
    let (partitions, mut stopping) = (strong.partitions.clone(), strong.stopping.subscribe());
    drop(strong);
    loop {
        let asked = tokio::select! {
            _ = stopping.changed() => return,
            asked = partitions.unverified() => asked,
        };
        let Some(inner) = inner.upgrade() else { return };
        for (question, asking) in grouped(&inner.published.image(), asked) {
            tokio::spawn(answer(inner.clone(), question, asking));
        }
    }
}

/// The partitions that ask, and their attempts.
type Asking = Vec<(TopicPartition, VerificationAttempt)>;

/// One question for each transaction, however many partitions ask.
fn grouped(image: &Image, asked: Vec<Unverified>) -> Vec<(Question, Asking)> {
    let mut questions: BTreeMap<(String, Producer, bool), (Question, Asking)> = BTreeMap::new();
    for one in asked {
        // Without its topic, the partition is about to be released, and its batches are refused.
        let Some(topic) = image.topic(one.partition.topic) else {
            continue;
        };
        let producer = Producer {
            id: one.producer_id,
            epoch: one.producer_epoch,
        };
        let transaction_version = match one.transaction_version {
            klamm_replication::TransactionVersion::V1 => TransactionVersion::V1,
            klamm_replication::TransactionVersion::V2 => TransactionVersion::V2,
        };
        let key = (
            one.transactional_id.to_string(),
            producer,
            transaction_version == TransactionVersion::V2,
        );
        let (question, asking) = questions.entry(key).or_insert_with(|| {
            let question = Question {
                id: one.transactional_id.to_string(),
                producer,
                transaction_version,
                partitions: Partitions::new(),
            };
            (question, Vec::new())
        });
        let of_topic = question.partitions.entry(topic.name.to_string()).or_default();
        of_topic.insert(one.partition.partition.0);
        asking.push((one.partition, one.attempt));
    }
    questions.into_values().collect()
}

async fn answer(inner: Arc<Inner>, question: Question, asking: Asking) {
    let result = ask(&inner, &question).await;
    for (partition, attempt) in asking {
        inner.partitions.verified(partition, attempt, result);
    }
}

/// Asks the coordinator, and waits for it if it is moving.
pub(super) async fn ask(inner: &Inner, question: &Question) -> Result<(), ErrorCode> {
    let until = Instant::now() + TIMEOUT;
    loop {
        let answer = ask_once(inner, question).await;
        // In transaction version 2, the producer may go on before its last transaction has ended.
        let is_ending =
            answer == Err(ErrorCode::ConcurrentTransactions) && question.transaction_version == TransactionVersion::V2;
        let is_moving = matches!(
            answer,
            Err(ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorLoadInProgress
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::NetworkException)
        );
        if !(is_moving || is_ending) || Instant::now() + PAUSE >= until {
            return answer;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn ask_once(inner: &Inner, question: &Question) -> Result<(), ErrorCode> {
    let coordinator = leader_of(&inner.published.image(), TRANSACTIONS_TOPIC, &question.id)?;
    if coordinator == inner.node {
        ask_here(inner, question).await
    } else {
        inner.peers.verify(coordinator, question).await
    }
}

/// Asks the coordinator on this broker.
pub(super) async fn ask_here(inner: &Inner, question: &Question) -> Result<(), ErrorCode> {
    // A transaction gets only partitions that its coordinator knows. So a partition that is missing later was deleted.
    let image = inner.published.image();
    if !question.partitions.iter().all(|(topic, numbers)| {
        let topic = topics::for_transactions(&image, topic);
        topic.is_some_and(|topic| {
            numbers
                .iter()
                .all(|&number| topic.partition(PartitionId(number)).is_some())
        })
    }) {
        return Err(ErrorCode::UnknownTopicOrPartition);
    }
    let Question {
        id,
        producer,
        transaction_version,
        partitions,
    } = question.clone();
    let call = match transaction_version {
        TransactionVersion::V1 => Call::Verify(Verify {
            id: id.clone(),
            producer,
            partitions,
        }),
        TransactionVersion::V2 => Call::AddPartitions(AddPartitions {
            id: id.clone(),
            producer,
            partitions,
            transaction_version,
            version: VERSION,
            connection: None,
        }),
    };
    let code = match inner.transactions.call(inner, &id, call).await? {
        Reply::AddPartitions(code) => code,
        Reply::Verify(answers) => {
            let mut codes = answers.into_iter().map(|(_, _, code)| code);
            codes.find(|code| code.is_error()).unwrap_or(ErrorCode::None)
        }
        _ => ErrorCode::UnknownServerError,
    };
    match code {
        ErrorCode::None => Ok(()),
        code => Err(code),
    }
}
