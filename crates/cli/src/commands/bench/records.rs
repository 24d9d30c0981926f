//! Measures producing, reading a topic from its beginning, and the latency from producer to consumer.

use std::io::Read;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Context;
use klamm_client::admin::NewTopic;
use klamm_client::{Bytes, Client, ConsumerConfig, ProducerConfig, Start};
use klamm_verify::bench::Latency;
use klamm_verify::bench::records::{Consumed, Load, read, read_times, send, send_times};
use tokio::sync::watch;

use super::{ConsumeArgs, Counted, LoadArgs, Report, Watch, report};
use crate::Common;
use crate::commands::connect;
use crate::failure::Failure;

/// Produces as fast as possible or at a given rate.
pub(super) async fn produce(common: &Common, args: &LoadArgs, value_file: Option<&Path>) -> Result<Report, Failure> {
    let value = match value_file {
        Some(path) => read_value(path).with_context(|| format!("reading {}", path.display()))?,
        None => filler(args),
    };
    prepare(&connect(common).await?, args).await?;
    let mut clients = Vec::new();
    for _ in 0..args.producers.max(1) {
        clients.push(connect(common).await?);
    }
    let (watch, begin) = (Watch::start(&args.pid), Instant::now());
    let tasks = (0..).zip(clients).map(|(number, client)| {
        tokio::spawn(send(
            client,
            Load {
                value: value.clone(),
                ..share(args, number, begin)
            },
        ))
    });
    let tasks: Vec<_> = tasks.collect();
    let (mut samples, mut failed) = (Vec::new(), 0);
    for task in tasks {
        let produced = task.await.context("running a producer")??;
        samples.extend(produced.samples);
        failed += produced.failed;
    }
    let records = samples.len() as u64;
    let counted = Counted {
        records,
        bytes: records * value.len() as u64,
        seconds: begin.elapsed().as_secs_f64(),
        failed,
        latency: Latency::of(samples),
    };
    Ok(report("produce", counted, watch))
}

fn filler(args: &LoadArgs) -> Bytes {
    vec![b'x'; args.record_bytes].into()
}

fn read_value(path: &Path) -> anyhow::Result<Bytes> {
    let (limit, mut value) = (ProducerConfig::default().request_size_max, Vec::new());
    std::fs::File::open(path)?.take(limit as u64).read_to_end(&mut value)?;
    anyhow::ensure!(value.len() < limit, "a value must be shorter than {limit} bytes");
    Ok(value.into())
}

/// Creates the topic if requested.
async fn prepare(client: &Client, args: &LoadArgs) -> Result<(), Failure> {
    let Some(partitions) = args.create_partitions else {
        return Ok(());
    };
    let mut topic = NewTopic::new(&args.topic)
        .partitions(partitions)
        .replication_factor(args.replication_factor);
    for (name, value) in args.settings.pairs() {
        topic = topic.config(name, value);
    }
    client.admin().create_topic(topic).await?;
    Ok(())
}

/// One producer's share of the load.
fn share(args: &LoadArgs, number: u64, begin: Instant) -> Load {
    let producers = u64::from(args.producers.max(1));
    Load {
        topic: args.topic.as_str().into(),
        config: producer_config(args),
        records: args.records / producers + u64::from(number < args.records % producers),
        value: filler(args),
        rate: args.rate.map(|rate| rate as f64 / producers as f64),
        begin,
    }
}

fn producer_config(args: &LoadArgs) -> ProducerConfig {
    ProducerConfig {
        compression: args.compression,
        linger: args.linger_ms,
        batch_size: args.batch_bytes,
        ..ProducerConfig::default()
    }
}

/// Reads a topic from its beginning.
pub(super) async fn consume(common: &Common, args: &ConsumeArgs) -> Result<Report, Failure> {
    let client = connect(common).await?;
    let config = ConsumerConfig {
        poll_records_max: 10_000,
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer(config);
    let (watch, begin) = (Watch::start(&args.pid), Instant::now());
    consumer
        .assign_topic(&args.topic, Start::Earliest)
        .await
        .context("reading the topic")?;
    let ends = consumer
        .end_offsets()
        .await
        .context("looking up the end offsets of the topic")?;
    let Consumed { records, bytes } = read(&mut consumer, &ends, args.records).await?;
    let seconds = begin.elapsed().as_secs_f64();
    Ok(report(
        "consume",
        Counted {
            records,
            bytes,
            seconds,
            failed: 0,
            latency: None,
        },
        watch,
    ))
}

/// Measures from producer to consumer: each record carries the time at which it was due to be sent.
pub(super) async fn end_to_end(common: &Common, args: &LoadArgs) -> Result<Report, Failure> {
    let client = connect(common).await?;
    prepare(&client, args).await?;
    let mut consumer = client.consumer(ConsumerConfig {
        poll_records_max: 10_000,
        ..ConsumerConfig::default()
    });
    consumer
        .assign_topic(&args.topic, Start::Latest)
        .await
        .context("reading the topic")?;
    // Start reading here: only later records carry timestamps of this run.
    consumer
        .end_offsets()
        .await
        .context("looking up the end offsets of the topic")?;
    let (watched, begin) = (Watch::start(&args.pid), Instant::now());
    let producers = u64::from(args.producers.max(1));
    let (done, all_sent) = watch::channel(0u64);
    let done = Arc::new(done);
    for number in 0..producers {
        let task = send_times(connect(common).await?, share(args, number, begin));
        let done = done.clone();
        tokio::spawn(async move {
            if let Err(error) = task.await {
                tracing::warn!(%error, "a benchmark producer failed");
            }
            done.send_modify(|count| *count += 1);
        });
    }
    let is_all_sent = || *all_sent.borrow() == producers;
    let samples = read_times(&mut consumer, args.records, begin, &is_all_sent).await?;
    let records = samples.len() as u64;
    let counted = Counted {
        records,
        bytes: records * args.record_bytes as u64,
        seconds: begin.elapsed().as_secs_f64(),
        failed: args.records.saturating_sub(records),
        latency: Latency::of(samples),
    };
    Ok(report("end-to-end", counted, watched))
}
