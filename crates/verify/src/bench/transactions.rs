//! Transactions of one producer, each begun as soon as the previous one is committed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_client::{ProducerRecord, TransactionalProducer};

use super::latency::micros;

/// The duration of each commit and of each whole transaction, in microseconds.
pub struct Samples {
    pub commits: Vec<u32>,
    pub transactions: Vec<u32>,
}

/// A producer, and what it writes in each transaction.
pub struct Load {
    pub producer: TransactionalProducer,
    pub topic: Arc<str>,
    pub value: Bytes,
    pub partitions: i32,
    pub records: u32,
    pub next_partition: i32,
}

impl Load {
    /// Runs transactions until the time is over.
    #[inline(never)]
    pub fn run_for(&mut self, time: Duration) -> BoxFuture<'_, anyhow::Result<Samples>> {
        Box::pin(async move {
            let (begin, mut commits, mut transactions) = (Instant::now(), Vec::new(), Vec::new());
            while begin.elapsed() < time {
                let (begun, commit) = self.transaction().await?;
                commits.push(micros(commit.elapsed()));
                transactions.push(micros(begun.elapsed()));
            }
            Ok(Samples { commits, transactions })
        })
    }

    /// Returns when the transaction, and when its commit, began.
    async fn transaction(&mut self) -> anyhow::Result<(Instant, Instant)> {
        let begun = Instant::now();
        let transaction = self.producer.begin().await.context("beginning a transaction")?;
        for _ in 0..self.records {
            let record = ProducerRecord::to(self.topic.clone()).value(self.value.clone());
            let sent = transaction.send(record.partition(self.next_partition)).await;
            // A commit fails if a record was not delivered.
            drop(sent.context("sending a record")?);
            self.next_partition = (self.next_partition + 1) % self.partitions;
        }
        let commit = Instant::now();
        transaction.commit().await.context("committing a transaction")?;
        Ok((begun, commit))
    }
}
