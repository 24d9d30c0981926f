//! Live messages: everything that arrives, until the reader leaves.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Client, ConsumeError, Consumer, ConsumerConfig, Offset, OffsetReset, Start, TopicPartition};
use tokio::time::Instant;

use super::cursor::{Cursor, PagePosition};
use super::look::Looker;
use super::merge::Order;
use super::row::{self, Progress};
use super::search::Found;
use crate::refusal::{Refusal, needs};
use crate::streams::{Out, Stop};

/// How long the first answer may take. Until then an error has a status of its own.
const FIRST: Duration = Duration::from_millis(200);
/// A quiet stream says so often that it is alive.
const QUIET_MAX: Duration = Duration::from_secs(15);
/// What waits for a slow reader.
const BUFFER_BYTES: usize = 4 << 20;

pub struct Follow {
    consumer: Consumer,
    looker: Looker,
    /// The next offset of each partition.
    positions: BTreeMap<i32, i64>,
    progress: Progress,
    told: Option<Instant>,
    out: Out,
}

impl Follow {
    pub fn new(client: &Client, found: &Found, positions: BTreeMap<i32, i64>, looker: Looker, out: Out) -> Follow {
        let mut consumer = client.consumer(ConsumerConfig {
            // Records that are deleted before they were read are passed over.
            offset_reset: OffsetReset::Earliest,
            buffer_memory: BUFFER_BYTES,
            fetch_bytes_max: BUFFER_BYTES / 4,
            ..ConsumerConfig::default()
        });
        let start = |(partition, offset): (&i32, &i64)| {
            let key = TopicPartition::new(Arc::clone(&found.topic), *partition);
            (key, Start::Offset(Offset(*offset)))
        };
        consumer.assign(positions.iter().map(start));
        Follow {
            consumer,
            looker,
            positions,
            progress: Progress::default(),
            told: None,
            out,
        }
    }

    /// Each burst is written as a whole. The progress behind it has a cursor, with which a later view goes on there.
    pub async fn run(mut self) -> Result<Out, Stop> {
        loop {
            let wait = self.told.map_or(FIRST, |told| QUIET_MAX.saturating_sub(told.elapsed()));
            match self.consumer.poll(wait).await {
                Ok(records) => {
                    for record in &records {
                        tokio::task::coop::consume_budget().await;
                        if let Some(row) = self.looker.look(record).await? {
                            self.out.write(&row).await?;
                            self.progress.matched += 1;
                        }
                        self.positions.insert(record.partition.0, record.offset.0 + 1);
                        self.progress.scanned += 1;
                        self.progress.through = Some(record.timestamp.0);
                    }
                    if let Some(doubt) = self.looker.take_doubt() {
                        self.out.write(&self.looker.output().problem(&doubt)).await?;
                    }
                    let was_told = self.told.is_some_and(|told| told.elapsed() < QUIET_MAX);
                    if !records.is_empty() || !was_told {
                        self.tell_progress().await?;
                    }
                }
                Err(error) if !self.out.has_begun() => return Err(needs("Read")(error).into()),
                Err(error) => {
                    if !self.goes_on(error).await? {
                        let end = row::end(Some(&self.cursor()), false);
                        self.out.write(&end).await?;
                        return Ok(self.out);
                    }
                }
            }
        }
    }

    fn cursor(&self) -> Cursor {
        let position = |(partition, next): (&i32, &i64)| {
            (
                *partition,
                PagePosition {
                    next: *next,
                    end: *next,
                },
            )
        };
        Cursor {
            order: Order::Oldest,
            positions: self.positions.iter().map(position).collect(),
        }
    }

    async fn tell_progress(&mut self) -> Result<(), Stop> {
        self.told = Some(Instant::now());
        let line = self.progress.line(Some(&self.cursor()));
        self.out.write(&line).await?;
        self.out.flush().await
    }

    /// Tells what is wrong, and whether more may come.
    async fn goes_on(&mut self, error: ConsumeError) -> Result<bool, Stop> {
        let next = match &error {
            ConsumeError::Damaged {
                partition,
                next_offset: Some(next),
                ..
            } => Some((partition.clone(), *next)),
            _ => None,
        };
        let may_go_on = next.is_some() || matches!(error, ConsumeError::Unavailable { .. });
        let problem = Refusal::from(error).message;
        let output = self.looker.output();
        self.out.write(&output.problem(&problem)).await?;
        if let Some((partition, next)) = next {
            self.consumer.seek(&partition, Start::Offset(next))?;
            self.positions.insert(partition.partition.0, next.0);
        }
        self.out.flush().await?;
        Ok(may_go_on)
    }
}
