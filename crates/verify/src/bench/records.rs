//! Produces and consumes records, counting and timing each one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use klamm_client::{Client, Consumer, Offset, ProducerConfig, ProducerRecord, TopicPartition};

use super::latency::micros;

/// Unacknowledged records per producer. The client library limits its memory as well.
const UNDER_WAY_MAX: usize = 50_000;
/// The shortest sleep between records when a rate is set.
const TICK: Duration = Duration::from_millis(1);
const POLL: Duration = Duration::from_millis(500);
/// How long the consumer waits for further records when all are sent.
const LATE_MAX: Duration = Duration::from_secs(30);

/// The records that one producer sends.
pub struct Load {
    pub topic: Arc<str>,
    pub config: ProducerConfig,
    pub records: u64,
    pub value: Bytes,
    /// Records per second; `None` is as fast as possible.
    pub rate: Option<f64>,
    /// When the first record is due.
    pub begin: Instant,
}

pub struct Produced {
    /// The latency of each acknowledged record, in microseconds.
    pub samples: Vec<u32>,
    pub failed: u64,
}

pub struct Consumed {
    pub records: u64,
    /// The total size of the values.
    pub bytes: u64,
}

/// When the records of one producer are due.
struct Pace {
    begin: Instant,
    interval: Option<Duration>,
}

impl Pace {
    pub fn new(rate: Option<f64>, begin: Instant) -> Pace {
        let interval = rate
            .filter(|rate| *rate > 0.0)
            .map(|rate| Duration::from_secs_f64(1.0 / rate));
        Pace { begin, interval }
    }

    /// When a record is due; without a rate, now.
    pub fn due(&self, number: u64) -> Instant {
        match self.interval {
            Some(interval) => self.begin + interval.mul_f64(number as f64),
            None => Instant::now(),
        }
    }

    /// Waits until a record is due, for at least one tick.
    pub async fn wait(&self, due: Instant) {
        if self.interval.is_some() && due > Instant::now() {
            tokio::time::sleep((due - Instant::now()).max(TICK)).await;
        }
    }
}

/// Sends the load, and times each record from when it was due until its acknowledgement.
#[inline(never)]
pub fn send(client: Client, load: Load) -> BoxFuture<'static, anyhow::Result<Produced>> {
    Box::pin(async move {
        let producer = client.producer(load.config)?;
        let (topic, value) = (load.topic, load.value);
        let pace = Pace::new(load.rate, load.begin);
        let (mut samples, mut failed) = (Vec::with_capacity(usize::try_from(load.records)?), 0);
        let mut under_way = FuturesUnordered::new();
        for number in 0..load.records {
            let due = pace.due(number);
            let mut waiting = std::pin::pin!(pace.wait(due));
            loop {
                // Records deliveries that finish during the wait, so that their latency is right.
                tokio::select! {
                    biased;
                    () = &mut waiting => break,
                    done = under_way.next(), if !under_way.is_empty() => note(done, &mut samples, &mut failed),
                }
            }
            let delivery = producer
                .send(ProducerRecord::to(topic.clone()).value(value.clone()))
                .await?;
            under_way.push(async move { (due, delivery.await) });
            while under_way.len() >= UNDER_WAY_MAX {
                note(under_way.next().await, &mut samples, &mut failed);
            }
            // Records finished deliveries at once, so that their latency is right.
            while let Some(Some(done)) = futures_util::FutureExt::now_or_never(under_way.next()) {
                note(Some(done), &mut samples, &mut failed);
            }
        }
        while let Some(done) = under_way.next().await {
            note(Some(done), &mut samples, &mut failed);
        }
        producer.close().await;
        Ok(Produced { samples, failed })
    })
}

fn note<T, E>(done: Option<(Instant, Result<T, E>)>, samples: &mut Vec<u32>, failed: &mut u64) {
    match done {
        Some((due, Ok(_))) => samples.push(micros(due.elapsed())),
        Some((_, Err(_))) => *failed += 1,
        None => {}
    }
}

/// Reads until the consumer has reached `ends`, or has read at least `records_max` records.
#[inline(never)]
pub fn read<'a>(
    consumer: &'a mut Consumer,
    ends: &'a BTreeMap<TopicPartition, Offset>,
    records_max: Option<u64>,
) -> BoxFuture<'a, anyhow::Result<Consumed>> {
    Box::pin(async move {
        let (mut records, mut bytes) = (0u64, 0u64);
        while !consumer.has_reached(ends) && records_max.is_none_or(|max| records < max) {
            for record in consumer.poll(POLL).await.context("reading the topic")? {
                records += 1;
                bytes += record.value.map_or(0, |value| value.len() as u64);
            }
        }
        Ok(Consumed { records, bytes })
    })
}

/// Sends records that carry the time at which they were due.
#[inline(never)]
pub fn send_times(client: Client, load: Load) -> BoxFuture<'static, anyhow::Result<()>> {
    Box::pin(async move {
        let producer = client.producer(load.config)?;
        let (topic, pace) = (load.topic, Pace::new(load.rate, load.begin));
        for number in 0..load.records {
            let due = pace.due(number);
            pace.wait(due).await;
            let since = u64::try_from(due.saturating_duration_since(load.begin).as_micros())?;
            let mut value = since.to_be_bytes().to_vec();
            value.resize(load.value.len().max(8), b'x');
            // The result is ignored: the consumer counts a failed delivery as missing.
            drop(producer.send(ProducerRecord::to(topic.clone()).value(value)).await?);
        }
        producer.close().await;
        Ok(())
    })
}

/// Reads the records of [`send_times`], and returns their latencies in microseconds.
#[inline(never)]
pub fn read_times<'a>(
    consumer: &'a mut Consumer,
    records: u64,
    begin: Instant,
    is_all_sent: &'a (dyn Fn() -> bool + Sync),
) -> BoxFuture<'a, anyhow::Result<Vec<u32>>> {
    Box::pin(async move {
        let (mut samples, mut last) = (Vec::new(), Instant::now());
        while (samples.len() as u64) < records {
            for record in consumer.poll(POLL).await.context("reading the topic")? {
                let due = record
                    .value
                    .as_deref()
                    .and_then(|value| value.get(..8))
                    .and_then(|bytes| bytes.try_into().ok());
                let due = Duration::from_micros(u64::from_be_bytes(due.unwrap_or_default()));
                samples.push(micros(begin.elapsed().saturating_sub(due)));
                last = Instant::now();
            }
            if is_all_sent() && last.elapsed() > LATE_MAX {
                break;
            }
        }
        Ok(samples)
    })
}
