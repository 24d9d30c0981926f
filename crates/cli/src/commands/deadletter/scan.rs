//! Reads a topic from its beginning to its end as of now, or a single record.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, anyhow};
use klamm_client::{
    Client, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, DeadLetter, IsolationLevel, Offset, OffsetReset,
    PartitionId, Start, TopicPartition,
};
use klamm_types::counted;

use super::super::ensure_topic;
use crate::failure::Failure;

const POLL: Duration = Duration::from_millis(500);

pub struct Scan {
    consumer: Consumer,
    ends: BTreeMap<TopicPartition, Offset>,
}

impl Scan {
    /// Reads one partition, or all.
    pub async fn start(client: &Client, topic: &str, partition: Option<PartitionId>) -> Result<Scan, Failure> {
        Scan::start_at(client, topic, partition, Start::Earliest).await
    }

    async fn start_at(
        client: &Client,
        topic: &str,
        partition: Option<PartitionId>,
        start: Start,
    ) -> Result<Scan, Failure> {
        ensure_topic(client, topic).await?;
        let doing = || format!("reading {topic}");
        let mut consumer = client.consumer(ConsumerConfig {
            // Records may be deleted meanwhile.
            offset_reset: OffsetReset::Earliest,
            // What a transaction took back is no dead letter.
            isolation: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        match partition {
            None => {
                consumer.assign_topic(topic, start).await.with_context(doing)?;
            }
            Some(partition) => {
                let found = client.topic(topic).await.with_context(doing)?;
                if !found.partitions.iter().any(|one| one.id == partition) {
                    let count = counted(found.partitions.len(), "partition");
                    let text = format!("topic \"{topic}\" has no partition {partition}; it has {count}");
                    return Err(Failure::new(Failure::REFUSED, anyhow!(text)));
                }
                consumer.assign([(TopicPartition::new(topic, partition.0), start)]);
            }
        }
        let ends = consumer.end_offsets().await.with_context(doing)?;
        Ok(Scan { consumer, ends })
    }

    /// The next records, perhaps none; `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<ConsumerRecord>>, Failure> {
        if self.consumer.has_reached(&self.ends) {
            return Ok(None);
        }
        let mut records = self.consumer.poll(POLL).await.context("reading records")?;
        // Some may have been written since.
        records.retain(|record| {
            let key = TopicPartition::new(record.topic.clone(), record.partition.0);
            self.ends.get(&key).is_some_and(|end| record.offset < *end)
        });
        Ok(Some(records))
    }
}

/// The record at this offset.
pub async fn read_one(
    client: &Client,
    topic: &str,
    partition: PartitionId,
    offset: Offset,
) -> Result<ConsumerRecord, Failure> {
    let missing = || {
        let text = format!("{topic}-{partition} has no record at offset {offset}");
        Failure::new(Failure::REFUSED, anyhow!(text))
    };
    let mut scan = Scan::start_at(client, topic, Some(partition), Start::Offset(offset)).await?;
    while let Some(records) = scan.next().await? {
        // A record behind it comes first if this one was deleted.
        if let Some(first) = records.into_iter().next() {
            return if first.offset == offset {
                Ok(first)
            } else {
                Err(missing())
            };
        }
    }
    Err(missing())
}

/// Completes a share group's dead letter from its source topic. `None` if the dead letter has its own copy.
pub async fn completed(client: &Client, record: &ConsumerRecord) -> Result<Option<ConsumerRecord>, Failure> {
    let Some((source, offset)) = DeadLetter::uncopied_origin(record) else {
        return Ok(None);
    };
    ensure_topic(client, &source.topic).await?;
    let one = ConsumerConfig {
        isolation: IsolationLevel::ReadUncommitted,
        partition_fetch_bytes_max: 1,
        poll_records_max: 1,
        fetch_wait_max: Duration::ZERO,
        ..ConsumerConfig::default()
    };
    let doing = || format!("reading the original record from {source}");
    let mut fetched = client
        .fetch(&[(source.clone(), offset)].into(), &one)
        .await
        .with_context(doing)?;
    let original = match fetched.remove(&source) {
        Some(Err(ConsumeError::OffsetOutOfRange { .. })) | None => None,
        Some(found) => found.with_context(doing)?.records.into_iter().next(),
    };
    match original.and_then(|original| DeadLetter::with_original(record, original)) {
        None => {
            let text = format!(
                "the dead letter holds no copy of the record, and offset {offset} of {source} was deleted or replaced"
            );
            Err(Failure::new(Failure::REFUSED, anyhow!(text)))
        }
        complete => Ok(complete),
    }
}
