//! A function for each row of the guide "Coming from rust-rdkafka". Each loop copies one topic to another until Ctrl-C or
//! SIGTERM, so `klamm check` can test it:
//!
//! ```text
//! cargo build --example from_rdkafka
//! klamm check --input orders --output copies -- target/debug/examples/from_rdkafka recv {bootstrap} orders copies
//! ```
//!
//! Further arguments are properties, such as `auto.offset.reset=earliest`. The loops `stream` and `spawn` need `--any-order`,
//! and `read_to_end` stops by itself. `exactly_once.rs` shows transactions.

use std::pin::pin;
use std::time::Duration;

use anyhow::{Result, bail};
use futures_util::{StreamExt, TryStreamExt};
use klamm_client::{
    Assigned, Client, ClientBuilder, Consumer, ConsumerBuilder, ConsumerRecord, OffsetTracker, Producer,
    ProducerRecord, Properties, RebalanceListener, Revoked, TopicPartition, blocking,
};

struct Copier {
    client: Client,
    producer: Producer,
    builder: ConsumerBuilder,
    input: String,
    output: String,
}

async fn connect(properties: &Properties, input: &str, output: &str) -> Result<Copier> {
    let client = ClientBuilder::from_properties(properties)?.connect().await?;
    let producer = client.producer_builder().librdkafka_defaults().properties(properties)?;
    let builder = client.consumer_builder().librdkafka_defaults().properties(properties)?;
    Ok(Copier {
        client,
        producer: producer.build()?,
        builder,
        input: input.to_owned(),
        output: output.to_owned(),
    })
}

fn copy_of(record: &ConsumerRecord, topic: &str) -> ProducerRecord {
    ProducerRecord {
        key: record.key.clone(),
        value: record.value.clone(),
        ..ProducerRecord::to(topic)
    }
}

async fn send(copier: &Copier, record: &ConsumerRecord) -> Result<()> {
    let delivery = copier.producer.send(copy_of(record, &copier.output)).await?;
    delivery.await?;
    Ok(())
}

async fn recv(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    loop {
        let record = consumer.recv().await?;
        send(copier, &record).await?;
        tracker.mark_done(&record);
    }
}

async fn stream(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    let copy = |record| async move {
        send(copier, &record).await?;
        tracker.mark_done(&record);
        Ok(())
    };
    consumer.err_into().try_for_each_concurrent(32, copy).await
}

/// Like `stream`, with a task for each record.
async fn spawn(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    let tasks = consumer.map(|received| {
        let (producer, tracker, output) = (copier.producer.clone(), tracker.clone(), copier.output.clone());
        tokio::spawn(async move {
            let record = received?;
            producer.send(copy_of(&record, &output)).await?.await?;
            tracker.mark_done(&record);
            Ok(())
        })
    });
    tasks.buffer_unordered(32).map(|joined| joined?).try_collect().await
}

/// Copies the records of one poll.
async fn flush(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    let records = consumer.poll(Duration::from_secs(1)).await?;
    for record in &records {
        drop(copier.producer.send(copy_of(record, &copier.output)).await?);
    }
    copier.producer.try_flush().await?;
    records.iter().for_each(|record| tracker.mark_done(record));
    Ok(())
}

async fn commit(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    loop {
        flush(copier, consumer, tracker).await?;
        match consumer.commit().await {
            Err(error) if error.is_retriable() => eprintln!("not committed yet: {error}"),
            committed => committed?,
        }
    }
}

async fn read_to_end(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    let ends = consumer.end_offsets().await?;
    while !consumer.has_reached(&ends) {
        flush(copier, consumer, tracker).await?;
    }
    Ok(())
}

async fn pattern(copier: &Copier, consumer: &mut Consumer, tracker: &OffsetTracker) -> Result<()> {
    // librdkafka's form is `^orders`, which matches a prefix.
    consumer.subscribe_pattern(&format!("{}.*", copier.input))?;
    recv(copier, consumer, tracker).await
}

async fn process(copier: &Copier) -> Result<()> {
    let copy = async |record| Ok(send(copier, &record).await?);
    let builder = copier.builder.clone();
    Ok(builder.process([copier.input.as_str()], stop_signal(), copy).await?)
}

/// Runs until an error, or until a signal ends the process.
fn block(properties: &Properties, input: &str, output: &str) -> Result<()> {
    let client = blocking::Client::connect(ClientBuilder::from_properties(properties)?)?;
    let producer = client.producer(client.producer_builder().librdkafka_defaults().properties(properties)?)?;
    let builder = client.consumer_builder().librdkafka_defaults().properties(properties)?;
    let (mut consumer, tracker) = client.tracked_consumer(builder);
    consumer.subscribe([input])?;
    loop {
        let records = consumer.poll(Duration::from_secs(1))?;
        for record in &records {
            drop(producer.send(copy_of(record, output))?);
        }
        producer.try_flush()?;
        records.iter().for_each(|record| tracker.mark_done(record));
    }
}

fn log_rebalances(consumer: &mut Consumer) {
    struct Log;

    impl RebalanceListener for Log {
        async fn assigned(&mut self, assigned: &mut Assigned) {
            eprintln!("assigned {} partitions", assigned.partitions().len());
        }

        async fn revoked(&mut self, revoked: &mut Revoked) {
            eprintln!("revoking {} partitions", revoked.partitions().count());
        }

        async fn lost(&mut self, partitions: &[TopicPartition]) {
            eprintln!("lost {} partitions", partitions.len());
        }
    }

    consumer.on_rebalance(Log);
}

fn statistics(copier: &Copier, consumer: &Consumer) {
    let read = consumer.statistics().records;
    let written = copier.producer.statistics().records_delivered;
    let connections = copier.client.statistics().connections_opened;
    println!("read {read} records and wrote {written}, over {connections} connections");
}

/// Runs a loop until it fails or a signal arrives. In either case, `close` commits only the finished records.
async fn run_and_close(name: &str, copier: &Copier) -> Result<()> {
    let (mut consumer, tracker) = copier.builder.clone().build_tracked();
    log_rebalances(&mut consumer);
    consumer.subscribe([copier.input.as_str()])?;
    let copying = async {
        match name {
            "recv" => recv(copier, &mut consumer, &tracker).await,
            "stream" => stream(copier, &mut consumer, &tracker).await,
            "spawn" => spawn(copier, &mut consumer, &tracker).await,
            "commit" => commit(copier, &mut consumer, &tracker).await,
            "pattern" => pattern(copier, &mut consumer, &tracker).await,
            "read_to_end" => read_to_end(copier, &mut consumer, &tracker).await,
            _ => bail!("there is no loop {name}"),
        }
    };
    let outcome = tokio::select! {
        outcome = copying => outcome,
        () = stop_signal() => Ok(()),
    };
    statistics(copier, &consumer);
    let closed = consumer.close().await;
    outcome?;
    Ok(closed?)
}

async fn stop_signal() {
    let interrupted = pin!(tokio::signal::ctrl_c());
    #[cfg(unix)]
    if let Ok(mut terminated) = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
        futures_util::future::select(interrupted, pin!(terminated.recv())).await;
        return;
    }
    interrupted.await.unwrap_or_default();
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [name, bootstrap, input, output, settings @ ..] = arguments.as_slice() else {
        bail!("usage: from_rdkafka LOOP BOOTSTRAP INPUT OUTPUT [PROPERTY=VALUE...]");
    };
    let properties = Properties::parse(&settings.join("\n"))
        .set("bootstrap.servers", bootstrap)
        .set("group.id", "copier");
    if name == "block" {
        return block(&properties, input, output);
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let copier = connect(&properties, input, output).await?;
        match name.as_str() {
            "process" => process(&copier).await?,
            _ => run_and_close(name, &copier).await?,
        }
        Ok(copier.producer.try_close().await?)
    })
}
