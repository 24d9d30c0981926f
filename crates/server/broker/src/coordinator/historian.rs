//! Records why groups changed, in the topic `__klamm_group_history`.
//!
//! A group's history is in the partition with the same number as its shard. The topic has the replicas of
//! `__consumer_offsets`, so the coordinator nearly always leads the history's partition too. When it does not, just
//! after an election, a limited number of entries wait here. The history is best effort: lost entries are counted, and
//! no group ever waits for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use klamm_coordinator::history::{Entry, GroupEntries, History};
use klamm_metadata::Image;
use klamm_record::{BatchBuilder, BatchOptions};
use klamm_types::{ErrorCode, LeaderEpoch, PartitionId, Timestamp};
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::load::{LoadError, Source};
use super::{HISTORY_TOPIC, Inner, shard_number};
use crate::api::{Acks, ProduceRequest, topic_partition};
use crate::memory::Charge;

/// Entries that may be queued for the historian. If the queue is full, a shard drops its entries and continues.
pub(super) const QUEUE_MAX: usize = 4096;
/// Entries that may wait for a partition that another broker leads.
const WAITING_MAX: usize = 4096;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// A role can change before the image that has the topic is published, so waiting entries also need a timer.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// The most entries deleted in one sweep of one partition.
const SWEEP_MAX: usize = 10_000;
const ENTRIES_PER_BATCH_MAX: usize = 500;
/// What is read of a partition at once. Clients on the same thread wait until it is decoded.
const READ_BYTES_MAX: usize = 256 << 10;
/// How long the history of a group may take, with the wait for those that were asked for before.
/// `klamm group why` waits for 5 s.
const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// Further groups get no history once the histories take the coordinators' budget divided by this. A history outlives its
/// group, so it must never be what fills the budget.
const BUDGET_DIVISOR: usize = 4;

/// A record of the topic: a key, and a value or a tombstone.
type KeyValue = (bytes::Bytes, Option<bytes::Bytes>);

/// See the module.
pub(super) struct Historian {
    inner: Weak<Inner>,
    waiting: VecDeque<Entry>,
    /// The histories that were loaded. Each is valid while this broker leads its partition in that epoch.
    loaded: BTreeMap<PartitionId, (LeaderEpoch, History)>,
    charge: Charge,
}

impl Historian {
    pub fn new(inner: &Arc<Inner>) -> Historian {
        Historian {
            inner: Arc::downgrade(inner),
            charge: inner.partitions.state_memory().charge(0),
            waiting: VecDeque::new(),
            loaded: BTreeMap::new(),
        }
    }

    /// Runs until the runtime stops.
    pub async fn run(mut self, mut entries: mpsc::Receiver<Entry>) {
        let Some(inner) = self.inner.upgrade() else { return };
        let (mut roles, mut stopping) = (inner.partitions.roles_changed(), inner.stopping.subscribe());
        drop(inner);
        let mut sweep = interval_at(Instant::now() + SWEEP_INTERVAL, SWEEP_INTERVAL);
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut batch = Vec::new();
        loop {
            let sweeping = tokio::select! {
                _ = stopping.changed() => return,
                count = entries.recv_many(&mut batch, ENTRIES_PER_BATCH_MAX) => {
                    if count == 0 {
                        return;
                    }
                    false
                }
                changed = roles.changed(), if !self.waiting.is_empty() => {
                    if changed.is_err() {
                        return;
                    }
                    false
                }
                () = sleep(RETRY_INTERVAL), if !self.waiting.is_empty() => false,
                _ = sweep.tick() => true,
            };
            for entry in &batch {
                let text = || klamm_coordinator::history::render::sentence(&entry.happened);
                tracing::debug!(target: "klamm_groups", "group {:?}: {}", entry.group, text().escape_debug());
            }
            self.waiting.extend(batch.drain(..));
            let Some(inner) = self.inner.upgrade() else { return };
            if sweeping {
                self.sweep(&inner).await;
            }
            self.write(&inner).await;
            self.charge.set(self.bytes());
        }
    }

    fn bytes(&self) -> usize {
        self.loaded.values().map(|(_, history)| history.bytes()).sum()
    }

    /// Appends the waiting entries whose partitions this broker leads.
    async fn write(&mut self, inner: &Arc<Inner>) {
        if self.waiting.is_empty() {
            return;
        }
        let image = inner.published.image();
        if image.topic_by_name(HISTORY_TOPIC).is_none() {
            inner.internal_topics.create_history_topic(&image);
        }
        let mut by_partition: BTreeMap<PartitionId, Vec<Entry>> = BTreeMap::new();
        let mut left = VecDeque::new();
        for entry in self.waiting.drain(..) {
            match led_partition(inner, &image, &entry.group) {
                Some(partition) => by_partition.entry(partition).or_default().push(entry),
                None => left.push_back(entry),
            }
        }
        self.waiting = left;
        for (partition, entries) in by_partition {
            let Some((source, records)) = self.prepare(inner, &image, partition, &entries).await else {
                self.waiting.extend(entries);
                continue;
            };
            let count = records.len() as u64;
            inner.metrics.history_lost.add(entries.len() as u64 - count);
            if records.is_empty() || write_records(&source, &records).await.is_some() {
                inner.metrics.history_entries.add(count);
            } else {
                self.loaded.remove(&partition);
                inner.metrics.history_lost.add(count);
            }
        }
        let surplus = self.waiting.len().saturating_sub(WAITING_MAX);
        self.waiting.drain(..surplus);
        inner.metrics.history_lost.add(surplus as u64);
    }

    /// Turns entries into records, without those for which there is no memory. `None` if the partition cannot be read yet.
    async fn prepare(
        &mut self,
        inner: &Inner,
        image: &Image,
        partition: PartitionId,
        entries: &[Entry],
    ) -> Option<(Source, Vec<KeyValue>)> {
        let source = source(inner, image, partition)?;
        let has_room = self.bytes() < inner.partitions.state_memory().coordinators().budget_bytes / BUDGET_DIVISOR;
        let history = self.history(inner, partition, &source).await?;
        let mut records = Vec::new();
        for entry in entries {
            if has_room || history.has_group(&entry.group) {
                let (key, value) = history.append(entry);
                records.push((key, Some(value)));
            }
        }
        Some((source, records))
    }

    /// Deletes expired entries.
    async fn sweep(&mut self, inner: &Arc<Inner>) {
        let image = inner.published.image();
        let retention = i64::try_from(inner.config.history_retention.as_millis()).unwrap_or(i64::MAX);
        let oldest = Timestamp(inner.partitions.clock().wall().for_expiry().0.saturating_sub(retention));
        for partition in (0..inner.shard_count(&image)).map(PartitionId) {
            let Some(source) = source(inner, &image, partition) else {
                self.loaded.remove(&partition);
                continue;
            };
            let Some(history) = self.history(inner, partition, &source).await else {
                continue;
            };
            let keys = history.outdated(oldest, SWEEP_MAX).into_iter();
            let tombstones: Vec<KeyValue> = keys.map(|key| (key, None)).collect();
            if !tombstones.is_empty() && write_records(&source, &tombstones).await.is_none() {
                self.loaded.remove(&partition);
            }
        }
    }

    /// The history in a partition, read from the log if it is not known in this leader epoch.
    async fn history(&mut self, inner: &Inner, partition: PartitionId, source: &Source) -> Option<&mut History> {
        let known = self.loaded.get(&partition);
        if known.is_none_or(|(epoch, _)| *epoch != source.leader_epoch) {
            let mut history = History::new(inner.config.history_entries);
            let mut take = |_, key: Option<&bytes::Bytes>, value: Option<&bytes::Bytes>| {
                let key = key.map_or(&[][..], |key| &key[..]);
                if let Err(error) = history.replay(key, value.map(|value| &value[..])) {
                    tracing::debug!(%error, "skipping an entry of a group's history that cannot be decoded");
                }
            };
            if let Err(error) = source.each_record(READ_BYTES_MAX, &mut take).await {
                tracing::debug!(%partition, %error, "the group history is currently unavailable");
                return None;
            }
            self.loaded.insert(partition, (source.leader_epoch, history));
        }
        self.loaded.get_mut(&partition).map(|(_, history)| history)
    }
}

/// What happened in a group, oldest first. NOT_LEADER_OR_FOLLOWER if another broker coordinates the group.
///
/// It takes a whole partition to find out, and anybody who may see a group can ask. So only one is read at a time, on
/// the thread that the partition belongs to, and no longer than somebody waits for it.
pub(super) async fn read(inner: &Inner, group: &str) -> Result<Vec<Entry>, ErrorCode> {
    let image = inner.published.image();
    if image.applied_index() == 0 {
        return Err(ErrorCode::BrokerNotAvailable);
    }
    if image.topic_by_name(HISTORY_TOPIC).is_none() {
        return Ok(Vec::new());
    }
    let source = led_partition(inner, &image, group).and_then(|partition| source(inner, &image, partition));
    let source = source.ok_or(ErrorCode::NotLeaderOrFollower)?;
    let reading = async {
        let _turn = inner.history_read.lock().await;
        let thread = inner.partitions.thread_of(source.partition);
        AbortOnDropHandle::new(thread.spawn(read_group(source, group.to_owned()))).await
    };
    match timeout(READ_TIMEOUT, reading).await {
        Ok(Ok(entries)) => entries,
        // The node stops.
        Ok(Err(_)) => Err(ErrorCode::BrokerNotAvailable),
        Err(_) => Err(ErrorCode::RequestTimedOut),
    }
}

async fn read_group(source: Source, group: String) -> Result<Vec<Entry>, ErrorCode> {
    let mut entries = GroupEntries::default();
    let mut take = |_, key: Option<&bytes::Bytes>, value: Option<&bytes::Bytes>| {
        let key = key.map_or(&[][..], |key| &key[..]);
        entries.replay(&group, key, value.map(|value| &value[..]));
    };
    let read = source.each_record(READ_BYTES_MAX, &mut take).await;
    read.map_err(|error| match error {
        LoadError::Read { error, .. } => error.code,
        LoadError::Batch(_) | LoadError::Record(_) => ErrorCode::UnknownServerError,
    })?;
    Ok(entries.finish())
}

/// The history partition of a group, if this broker leads it.
fn led_partition(inner: &Inner, image: &Image, group: &str) -> Option<PartitionId> {
    let topic = image.topic_by_name(HISTORY_TOPIC)?;
    let number = shard_number(group, topic)?;
    inner.partitions.leads(topic_partition(topic.id, number.0))?;
    Some(number)
}

fn source(inner: &Inner, image: &Image, partition: PartitionId) -> Option<Source> {
    let topic = image.topic_by_name(HISTORY_TOPIC)?;
    let partition = topic_partition(topic.id, partition.0);
    Some(Source {
        partitions: inner.partitions.clone(),
        partition,
        leader_epoch: inner.partitions.leads(partition)?,
    })
}

async fn write_records(source: &Source, records: &[KeyValue]) -> Option<()> {
    let wall = source.partitions.clock().now().wall;
    let mut batch = BatchBuilder::new(BatchOptions::default());
    for (key, value) in records {
        batch.append(wall, Some(key), value.as_deref(), &[]).ok()?;
    }
    let request = ProduceRequest {
        partition: source.partition,
        records: batch.build().ok()?.into_bytes(),
        acks: Acks::All,
        timeout: APPEND_TIMEOUT,
        transaction: None,
        sender: None,
    };
    let ticket = source
        .partitions
        .append_as_coordinator(request, source.leader_epoch)
        .await;
    ticket.into_ticket().wait().await.ok().map(|_| ())
}
