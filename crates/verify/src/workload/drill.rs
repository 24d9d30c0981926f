//! The load of a restore drill, and the reading of what a restore has brought back. `crate::drill` has the checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_client::admin::OffsetSpec;
use klamm_client::{
    Client, ConsumerConfig, ConsumerRecord, GroupConfig, IsolationLevel, Offset, OffsetReset, PartitionId,
    ProducerRecord, Start, TopicPartition, TransactionalProducer, TransactionalProducerConfig,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::run::{connect, create_topic};
use super::{Load, WorkloadError};
use crate::drill::{Commit, Restored, RestoredPartition, Step};

const PAUSE: Duration = Duration::from_millis(100);
const COMMITS_QUEUED_MAX: usize = 10_000;

/// Why a task has to begin anew. It is only logged.
type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A load that keeps running when its cluster is destroyed. Dropping this handle stops the load.
///
/// Of the [`Load`], `records_per_second` counts transactions.
pub struct DrillRun {
    /// The acknowledged commits.
    pub commits: mpsc::Receiver<Commit>,
    _tasks: JoinSet<()>,
}

/// The names of the entries, the copies and the compacted topic. The group has the name of the copies.
fn topics(load: &Load) -> [Arc<str>; 3] {
    ["", "-copies", "-latest"].map(|suffix| format!("{}{suffix}", load.topic).into())
}

impl DrillRun {
    /// Creates the topics and starts the load.
    #[inline(never)]
    pub fn start(load: Load) -> BoxFuture<'static, Result<DrillRun, WorkloadError>> {
        Box::pin(async move {
            let client = connect(&load).await?;
            let [entries, copies, latest] = topics(&load);
            // The other settings may ask for tiering, which a compacted topic can't have.
            let mut compacted = load.configs.clone();
            compacted.retain(|(name, _)| name == "min.insync.replicas");
            compacted.push(("cleanup.policy".to_owned(), "compact".to_owned()));
            for (topic, configs) in [(entries, &load.configs), (copies, &load.configs), (latest, &compacted)] {
                let one = Load {
                    topic: topic.to_string(),
                    configs: configs.clone(),
                    ..load.clone()
                };
                create_topic(&client, &one).await?;
            }
            let (sender, commits) = mpsc::channel(COMMITS_QUEUED_MAX);
            let (mut tasks, started) = (JoinSet::new(), Instant::now());
            for producer in 0..load.producers {
                tasks.spawn(produce(
                    connect(&load).await?,
                    load.clone(),
                    producer,
                    started,
                    sender.clone(),
                ));
            }
            tasks.spawn(async move {
                while let Err(error) = copy(&client, &load).await {
                    tracing::debug!(%error, "the group's member is rejoining");
                    sleep(PAUSE).await;
                }
            });
            Ok(DrillRun { commits, _tasks: tasks })
        })
    }
}

async fn produce(client: Client, load: Load, producer: u32, started: Instant, commits: mpsc::Sender<Commit>) {
    let mut pace = interval(Duration::from_secs(load.producers.into()) / load.records_per_second.clamp(1, 100_000));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let config = || TransactionalProducerConfig::new(format!("{}-{producer}", load.topic));
    let mut step = Step { producer, number: 0 };
    loop {
        if let Ok(mut writer) = client.transactional_producer(config()).await {
            // A new writer ends a transaction whose outcome is unknown. The journal does not list that one.
            while transact(&mut writer, &load, step).await.is_ok() {
                let at_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
                if !step.is_aborted() && commits.send(Commit { step, at_ms }).await.is_err() {
                    return;
                }
                step.number += 1;
                pace.tick().await;
            }
            step.number += 1;
        }
        sleep(PAUSE).await;
    }
}

async fn transact(writer: &mut TransactionalProducer, load: &Load, step: Step) -> Result<(), Failure> {
    let [entries, _, latest] = topics(load);
    let transaction = writer.begin().await?;
    for partition in step.partitions(load.partitions) {
        let entry = ProducerRecord::to(entries.clone()).partition(partition);
        drop(transaction.send(entry.value(step.encode(load.record_bytes))).await?);
    }
    let state = ProducerRecord::to(latest).key(step.producer.to_string());
    let delivery = transaction.send(state.value(step.encode(0))).await?;
    if step.is_aborted() {
        // An abort would otherwise discard the records before they reach a log.
        delivery.await?;
        transaction.abort().await?;
    } else {
        transaction.commit().await?;
    }
    Ok(())
}

/// Runs until an error.
async fn copy(client: &Client, load: &Load) -> Result<(), Failure> {
    let [entries, copies, _] = topics(load);
    let config = TransactionalProducerConfig::new(copies.to_string());
    let mut writer = client.transactional_producer(config).await?;
    let group = GroupConfig {
        auto_commit_interval: None,
        group_protocol: load.group_protocol,
        session_timeout: Duration::from_secs(10),
        ..GroupConfig::new(copies.to_string())
    };
    let mut consumer = client.consumer(ConsumerConfig {
        group: Some(group),
        ..committed_from_the_start()
    });
    consumer.subscribe([entries])?;
    loop {
        let records = consumer.poll(PAUSE).await?;
        if records.is_empty() {
            continue;
        }
        let transaction = writer.begin().await?;
        for record in &records {
            let copy = ProducerRecord::to(copies.clone()).partition(record.partition.0);
            drop(transaction.send(copy.value(record.offset.0.to_string())).await?);
        }
        transaction.send_positions(&consumer).await?;
        transaction.commit().await?;
    }
}

fn committed_from_the_start() -> ConsumerConfig {
    ConsumerConfig {
        isolation: IsolationLevel::ReadCommitted,
        offset_reset: OffsetReset::Earliest,
        ..ConsumerConfig::default()
    }
}

/// Reads the drill's topics and group in a restored cluster.
#[inline(never)]
pub fn read_restored(load: Load) -> BoxFuture<'static, Result<Restored, WorkloadError>> {
    Box::pin(async move {
        let (client, [entries, copies, latest]) = (connect(&load).await?, topics(&load));
        let mut partitions = vec![RestoredPartition::default(); load.partitions.try_into().unwrap_or(0)];
        let step = |record: &ConsumerRecord| Step::decode(record.value.as_deref()?);
        let ends = read(&client, &load, &entries, |index, record| {
            partitions[index].entries.push((record.offset.0, step(record)));
        });
        let ends = ends.await?;
        read(&client, &load, &copies, |index, record| {
            let text = record.value.as_deref().and_then(|value| str::from_utf8(value).ok());
            partitions[index].copies.push(text.and_then(|text| text.parse().ok()));
        })
        .await?;
        let mut numbers = BTreeMap::new();
        read(&client, &load, &latest, |_, record| {
            numbers.extend(step(record).map(|step| (step.producer, step.number)));
        })
        .await?;
        let offsets = client.admin().list_group_offsets(&copies).await?;
        for (partition, (key, end)) in partitions.iter_mut().zip(&ends) {
            partition.end = end.0;
            partition.committed = offsets.get(key).map_or(0, |committed| committed.offset.0);
        }
        Ok(Restored {
            partitions,
            latest: numbers,
        })
    })
}

/// Shows each committed record with its partition's index, and returns the partitions' ends.
async fn read(
    client: &Client,
    load: &Load,
    topic: &Arc<str>,
    mut note: impl FnMut(usize, &ConsumerRecord),
) -> Result<BTreeMap<TopicPartition, Offset>, WorkloadError> {
    let (admin, mut ends) = (client.admin(), BTreeMap::new());
    for partition in 0..load.partitions {
        let end = admin
            .list_offset(topic, PartitionId(partition), OffsetSpec::Latest)
            .await?;
        ends.insert(
            TopicPartition::new(topic.clone(), partition),
            end.map_or(Offset(0), |end| end.offset),
        );
    }
    let mut consumer = client.consumer(committed_from_the_start());
    consumer.assign(ends.keys().map(|key| (key.clone(), Start::Earliest)));
    let (mut read_at, mut reason) = (
        Instant::now(),
        "a transaction is still open in the partition".to_owned(),
    );
    while !consumer.has_reached(&ends) {
        match consumer.poll(PAUSE).await {
            Ok(records) => {
                for record in &records {
                    note(record.partition.0.unsigned_abs() as usize, record);
                    read_at = Instant::now();
                }
            }
            Err(error) => {
                reason = error.to_string();
                sleep(PAUSE).await;
            }
        }
        let at = |key: &TopicPartition| consumer.position(key).unwrap_or(Offset(0));
        let mut behind = ends.iter().filter(|(key, end)| at(key) < **end);
        if let Some((key, end)) = behind.next().filter(|_| read_at.elapsed() >= load.api_timeout) {
            return Err(WorkloadError::Unread {
                partition: key.partition.0,
                end: end.0,
                at: at(key).0,
                waited: load.api_timeout,
                reason,
            });
        }
    }
    Ok(ends)
}
