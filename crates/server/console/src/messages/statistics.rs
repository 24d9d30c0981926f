//! Reads a whole topic and counts what is in it: records, keys, nulls and sizes. The answer is a line of JSON now and
//! then, each with the figures so far.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use axum::extract::Path;
use axum::response::Response;
use hdrhistogram::Histogram;
use klamm_client::{Client, ConsumerConfig, ConsumerRecord, Offset, TopicPartition};
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use super::question::{Log, Question};
use super::search::{FETCHED_BYTES_MAX, fetch, find};
use super::{Asker, Output, headers, time};
use crate::input::Asked;
use crate::refusal::Refusal;
use crate::streams::{Out, Stop, respond};

/// More keys are not told apart: so many take about two megabytes.
const KEYS_MAX: usize = 200_000;
const FETCHED_RECORDS_MAX: usize = 20_000;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
const PERCENTILES: [f64; 5] = [50.0, 75.0, 95.0, 99.0, 99.9];

/// The sizes of keys or of values, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Sizes {
    nulls: u64,
    sum: u64,
    smallest: Option<usize>,
    largest: Option<usize>,
}

impl Sizes {
    fn add(&mut self, bytes: Option<&[u8]>) {
        let Some(size) = bytes.map(<[u8]>::len) else {
            self.nulls += 1;
            return;
        };
        self.sum += size as u64;
        self.smallest = Some(self.smallest.map_or(size, |smallest| smallest.min(size)));
        self.largest = self.largest.max(Some(size));
    }
}

/// How often each size occurs: exactly up to 2 KiB, and to a thousandth above.
struct Spread(Histogram<u64>);

impl Spread {
    fn new() -> Spread {
        Spread(Histogram::new_with_max(u32::MAX.into(), 3).expect("these bounds are valid"))
    }

    fn add(&mut self, bytes: Option<&[u8]>) {
        if let Some(bytes) = bytes {
            self.0.saturating_record(bytes.len() as u64);
        }
    }

    /// The size that so many of a hundred don't exceed; `None` if nothing was counted.
    fn size(&self, percent: f64, sizes: Sizes) -> Option<u64> {
        Some(self.0.value_at_percentile(percent).min(sizes.largest? as u64))
    }
}

/// What was found in some records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
struct Figures {
    records: u64,
    oldest: Option<i64>,
    newest: Option<i64>,
    keys: Sizes,
    values: Sizes,
}

impl Figures {
    fn add(&mut self, record: &ConsumerRecord) {
        let at = time(record.timestamp.0);
        self.records += 1;
        self.oldest = self.oldest.into_iter().chain(at).min();
        self.newest = self.newest.max(at);
        self.keys.add(record.key.as_deref());
        self.values.add(record.value.as_deref());
    }
}

struct Count {
    all: Figures,
    partitions: BTreeMap<i32, Figures>,
    key_sizes: Spread,
    value_sizes: Spread,
    /// The hashes of the keys.
    keys: HashSet<u64>,
    hasher: RandomState,
    /// The offsets that were passed, and how many there are.
    passed: i64,
    offsets: i64,
    told: Instant,
}

pub async fn statistics(asker: Asker, Path(topic): Path<String>) -> Result<Response, Refusal> {
    let (open, everything) = (asker.open()?, Question::read(&Asked(Vec::new()))?);
    let write = async move |mut out: Out| -> Result<Out, Stop> {
        let found = find(&asker.client, &topic, &everything).await?.whole()?;
        let mut count = Count {
            all: Figures::default(),
            partitions: found
                .logs
                .iter()
                .map(|log| (log.partition, Figures::default()))
                .collect(),
            key_sizes: Spread::new(),
            value_sizes: Spread::new(),
            keys: HashSet::new(),
            hasher: RandomState::new(),
            passed: 0,
            offsets: found.logs.iter().map(|log| log.end - log.start).sum(),
            told: Instant::now(),
        };
        for log in &found.logs {
            count.read(&asker.client, &topic, *log, &mut out).await?;
        }
        count.tell(&mut out).await?;
        Ok(out)
    };
    Ok(respond(headers(Output::Page { dead_letters: false }, None), open, write).await)
}

impl Count {
    /// Counts the records of a partition, up to where it ended when the count began.
    async fn read(&mut self, client: &Client, topic: &str, log: Log, out: &mut Out) -> Result<(), Stop> {
        let partition = TopicPartition::new(topic, log.partition);
        let config = ConsumerConfig {
            fetch_bytes_max: FETCHED_BYTES_MAX,
            poll_records_max: FETCHED_RECORDS_MAX,
            fetch_wait_max: Duration::ZERO,
            ..ConsumerConfig::default()
        };
        let mut next = log.start;
        while next < log.end {
            let wanted = [(partition.clone(), Offset(next))].into();
            let Some(fetched) = fetch(client, &wanted, &config).await?.remove(&partition) else {
                continue;
            };
            let fetched = fetched?;
            for record in fetched.records.iter().take_while(|record| record.offset.0 < log.end) {
                // Lets other tasks run: nothing else here waits.
                tokio::task::coop::consume_budget().await;
                self.add(record);
            }
            // Without progress, compaction has removed everything up to the end.
            let reached = if fetched.next.0 > next {
                fetched.next.0.min(log.end)
            } else {
                log.end
            };
            self.passed += reached - next;
            next = reached;
            if self.told.elapsed() >= PROGRESS_INTERVAL {
                self.tell(out).await?;
            }
        }
        Ok(())
    }

    fn add(&mut self, record: &ConsumerRecord) {
        self.all.add(record);
        self.key_sizes.add(record.key.as_deref());
        self.value_sizes.add(record.value.as_deref());
        self.partitions.entry(record.partition.0).or_default().add(record);
        if let Some(key) = record.key.as_deref().filter(|_| self.keys.len() < KEYS_MAX) {
            self.keys.insert(self.hasher.hash_one(key));
        }
    }

    async fn tell(&mut self, out: &mut Out) -> Result<(), Stop> {
        self.told = Instant::now();
        let percentiles = PERCENTILES.map(|percent| {
            let key = self.key_sizes.size(percent, self.all.keys);
            json!({"percent": percent, "key": key, "value": self.value_sizes.size(percent, self.all.values)})
        });
        let line = json!({
            "percentiles": percentiles,
            "all": self.all,
            "partitions": self.partitions,
            "differentKeys": self.keys.len(),
            "mayHaveMoreKeys": self.keys.len() == KEYS_MAX,
            "share": if self.offsets > 0 { self.passed as f64 / self.offsets as f64 } else { 1.0 },
        });
        out.write(format!("{line}\n").as_bytes()).await?;
        out.flush().await
    }
}
