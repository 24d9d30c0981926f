//! Reads records, transforms them and writes the results, each exactly once: the results and the offsets up to which the
//! source was read are committed in one transaction.
//!
//! ```text
//! cargo run --example exactly_once -- 127.0.0.1:9092 lines capitals shouting-1
//! ```
//!
//! You can kill and restart it at any time. Start more of them, each with a transactional id of its own, and they share
//! the partitions. Readers of the results need `IsolationLevel::ReadCommitted`.

use std::time::Duration;

use anyhow::bail;
use klamm_client::{
    Client, Consumer, ConsumerRecord, IsolationLevel, OffsetReset, ProducerRecord, Recovery, Start, TransactionError,
    TransactionOutcome, TransactionalProducer,
};

fn transform(record: &ConsumerRecord, target: &str) -> ProducerRecord {
    let text = String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).to_uppercase();
    let result = ProducerRecord::to(target).value(text);
    match record.key.clone() {
        Some(key) => result.key(key),
        None => result,
    }
}

/// Writes the results of these records and commits how far the source was read.
async fn process(
    producer: &mut TransactionalProducer,
    consumer: &Consumer,
    records: &[ConsumerRecord],
    target: &str,
) -> anyhow::Result<()> {
    let transaction = producer.begin().await?;
    for record in records {
        // A commit fails if one of them was not delivered, so the deliveries need not be awaited.
        drop(transaction.send(transform(record, target)).await?);
    }
    transaction.send_positions(consumer).await?;
    transaction.commit().await?;
    Ok(())
}

/// Goes back to the committed offsets, to read the records of an aborted transaction again.
async fn rewind(consumer: &mut Consumer) -> anyhow::Result<()> {
    let committed = consumer.committed(consumer.assignment()).await?;
    for partition in consumer.assignment() {
        let start = committed
            .get(&partition)
            .map_or(Start::Earliest, |committed| Start::Offset(committed.offset));
        consumer.seek(&partition, start)?;
    }
    Ok(())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, source, target, id] = arguments.as_slice() else {
        bail!("usage: exactly_once BOOTSTRAP SOURCE TARGET TRANSACTIONAL_ID");
    };
    let client = Client::builder(bootstrap).connect().await?;
    // First the producer: it ends what its predecessor left open, so that the committed offsets are final.
    let mut producer = client.producer_builder().build_transactional(id).await?;
    let mut consumer = client
        .consumer_builder()
        .group(format!("{source}-to-{target}"))
        .isolation(IsolationLevel::ReadCommitted)
        .offset_reset(OffsetReset::Earliest)
        .auto_commit_interval(None)
        .build();
    consumer.subscribe([source.as_str()])?;
    loop {
        let records = consumer.poll(Duration::from_secs(1)).await?;
        if records.is_empty() {
            continue;
        }
        let Err(failure) = process(&mut producer, &consumer, &records, target).await else {
            println!("{} records", records.len());
            continue;
        };
        let cause = failure.downcast_ref::<TransactionError>();
        if cause.is_some_and(|cause| cause.recovery() == Recovery::Stop) {
            return Err(failure);
        }
        println!("{failure:#}");
        // The commit may have succeeded, although its answer was lost.
        if producer.finish().await? != Some(TransactionOutcome::Committed) {
            rewind(&mut consumer).await?;
        }
    }
}
