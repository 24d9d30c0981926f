//! One worker: reads entries as a member of a consumer group, writes a receipt for each, and commits how far it has read in
//! the same transaction. From time to time it aborts one, or leaves in the middle of it, and others take over.

use std::sync::Arc;
use std::time::Duration;

use klamm_client::{
    Client, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, GroupConfig, IsolationLevel, OffsetReset,
    ProducerRecord, Start, TopicPartition, TransactionalProducer, TransactionalProducerConfig,
};
use tokio::sync::watch;
use tokio::time::sleep;

use super::transfer::outcome;
use super::{PAUSE, Shared};
use crate::transactions::{Ended, Entry, Receipt};

const POLL: Duration = Duration::from_millis(100);
/// One of so many transactions is aborted on purpose.
const ABORTED: u64 = 20;
/// A group waits so long for a member that was killed.
const SESSION: Duration = Duration::from_secs(10);

/// Why a worker has to join anew. It is only logged.
type Failure = Box<dyn std::error::Error + Send + Sync>;

pub(super) fn group(shared: &Shared) -> String {
    format!("{}-workers", shared.load.topic)
}

pub(super) struct Task {
    shared: Shared,
    client: Client,
    number: u32,
    stop: watch::Receiver<bool>,
    accounts: Arc<str>,
    receipts: Arc<str>,
    transactions: u64,
    /// The last turn in which this worker left.
    left_in: Option<u128>,
}

impl Task {
    pub fn new(shared: &Shared, client: Client, number: u32, stop: watch::Receiver<bool>) -> Task {
        Task {
            client,
            number,
            stop,
            accounts: shared.accounts(),
            receipts: shared.receipts(),
            transactions: 0,
            left_in: None,
            shared: shared.clone(),
        }
    }

    pub async fn run(mut self) {
        while !*self.stop.borrow() {
            if let Err(failure) = self.work().await {
                tracing::debug!(error = %failure, "a worker is rejoining");
                sleep(PAUSE).await;
            }
        }
    }

    /// The present turn to leave, if it is this worker's. They take turns by the clock: if those that could not leave in
    /// time did it later, all would leave together, and the group would be empty and put off.
    fn turn(&self) -> Option<u128> {
        let load = &self.shared.load;
        let interval = load.rejoin_interval?.as_millis().max(1);
        let turn = self.shared.started.elapsed().as_millis() / interval;
        (turn % u128::from(load.group_members) == u128::from(self.number)).then_some(turn)
    }

    /// Works until it is stopped, has to leave, or fails.
    async fn work(&mut self) -> Result<(), Failure> {
        let id = format!("{}-{}", group(&self.shared), self.number);
        // First the producer: it ends what was left open, so that the committed offsets are final.
        let producer = self.client.transactional_producer(TransactionalProducerConfig::new(id));
        let mut producer = producer.await?;
        let mut consumer = self.join();
        let worked = self.process_all(&mut producer, &mut consumer).await;
        // The others need not wait for this member. Nothing is committed here, so an error changes nothing.
        let _ = consumer.close().await;
        worked
    }

    fn join(&self) -> Consumer {
        let group = GroupConfig {
            auto_commit_interval: None,
            group_protocol: self.shared.load.group_protocol,
            session_timeout: SESSION,
            ..GroupConfig::new(group(&self.shared))
        };
        let mut consumer = self.client.consumer(ConsumerConfig {
            isolation: IsolationLevel::ReadCommitted,
            offset_reset: OffsetReset::Earliest,
            group: Some(group),
            ..ConsumerConfig::default()
        });
        // This fails only for invalid settings, and these are valid. Later errors are returned by `poll`.
        let _ = consumer.subscribe([self.accounts.clone()]);
        consumer
    }

    async fn process_all(
        &mut self,
        producer: &mut TransactionalProducer,
        consumer: &mut Consumer,
    ) -> Result<(), Failure> {
        let joined_with = self.transactions;
        while !*self.stop.borrow() {
            let records = match consumer.poll(POLL).await {
                Ok(records) => records,
                // The group refuses this member for good.
                Err(failure @ ConsumeError::Group(_)) => return Err(failure.into()),
                Err(failure) => {
                    tracing::debug!(error = %failure, "a worker could not read");
                    sleep(PAUSE).await;
                    continue;
                }
            };
            if records.is_empty() {
                continue;
            }
            // Not before it has worked: a new group is put off while members come and go.
            let has_worked = self.transactions > joined_with;
            let turn = self.turn().filter(|turn| has_worked && self.left_in != Some(*turn));
            self.transactions += 1;
            let transaction = producer.begin().await?;
            for record in &records {
                if let Some(receipt) = self.receipt_for(record) {
                    drop(transaction.send(receipt).await?);
                }
            }
            let positions = transaction.send_positions(consumer).await;
            if turn.is_some() {
                self.left_in = turn;
                // The transaction stays open until this worker returns.
                return Ok(());
            }
            let committed = match positions {
                Ok(()) if self.transactions.is_multiple_of(ABORTED) => {
                    transaction.abort().await?;
                    back(consumer).await?;
                    continue;
                }
                Ok(()) => transaction.commit().await,
                Err(failure) => Err(failure),
            };
            match outcome(producer, committed, self.shared.load.delivery_timeout).await {
                Ended::Committed => {}
                Ended::Aborted => back(consumer).await?,
                Ended::Unknown => return Err("it is not known whether the receipts were committed".into()),
            }
        }
        Ok(())
    }

    fn receipt_for(&self, record: &ConsumerRecord) -> Option<ProducerRecord> {
        let receipt = Receipt {
            entry: record.offset.0,
            value: Entry::decode(record.value.as_deref()?)?.value,
        };
        let made = ProducerRecord::to(self.receipts.clone()).partition(record.partition.0);
        Some(made.value(receipt.encode()))
    }
}

/// Goes back to the committed offsets, to process the records of an aborted transaction again.
async fn back(consumer: &mut Consumer) -> Result<(), Failure> {
    let assigned: Vec<TopicPartition> = consumer.assignment();
    let committed = consumer.committed(assigned.clone()).await?;
    for partition in assigned {
        let start = committed.get(&partition);
        let start = start.map_or(Start::Earliest, |committed| Start::Offset(committed.offset));
        consumer.seek(&partition, start)?;
    }
    Ok(())
}
