//! Offsets that were committed in open transactions. They become visible when the transaction is committed, and
//! requests for stable offsets wait for them.
//!
//! Of several offsets for one partition the one that is last in the log wins, whenever its transaction ends. A plain
//! commit, or a later one that became visible first, therefore removes the earlier ones from here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId};

use crate::batch::{Marker, Outcome, Producer};
use crate::memory::sizes;
use crate::record::Committed;
use crate::transactions::TransactionVersion;

/// How many producers without an open transaction are remembered, so that their late requests are refused. Not fewer than
/// the leader of the partition remembers: it would refuse what is accepted here, which ends the shard.
const ENDED_MAX: usize = 65_536;
/// They are remembered for at least this long, and at most twice as long. A leader forgets them after a day by default.
const ENDED_AGE_MIN: Duration = Duration::from_secs(7 * 86_400);

/// By topic and partition, then by producer.
type OfGroup = BTreeMap<(String, i32), OfPartition>;
type OfPartition = BTreeMap<ProducerId, Offset>;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Staged {
    groups: BTreeMap<String, OfGroup>,
    writers: BTreeMap<ProducerId, Writer>,
    /// The producers without an open transaction, the longest ended first.
    ended: BTreeMap<u64, ProducerId>,
    /// Counts what was applied, which is the order of the log.
    last: u64,
    /// The size of `groups`, and of the group names in `writers`.
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Offset {
    /// Its place in the order of the log.
    number: u64,
    committed: Committed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Writer {
    epoch: ProducerEpoch,
    /// Of the last marker.
    coordinator_epoch: i32,
    /// The groups for which the open transaction has written offsets.
    groups: BTreeSet<String>,
    /// The key in `ended`.
    ended: Option<u64>,
    last_marker: u64,
}

/// How far the log had come at an earlier moment. Not part of [`Staged`], which follows from the log alone.
pub(crate) type Bookmark = Option<(Moment, u64)>;

/// An offset that became visible, with group, topic and partition.
pub type Visible = (String, String, i32, Committed);

impl Staged {
    /// Whether this producer may still write.
    pub fn check(&self, producer: Producer) -> Result<(), ErrorCode> {
        match self.writers.get(&producer.id) {
            Some(writer) if writer.epoch > producer.epoch => Err(ErrorCode::InvalidProducerEpoch),
            _ => Ok(()),
        }
    }

    /// The number of the producer's last marker; 0 if none is known.
    pub fn last_marker(&self, producer: ProducerId) -> u64 {
        self.writers.get(&producer).map_or(0, |writer| writer.last_marker)
    }

    /// Whether the marker ends the producer's newest transaction, as far as this shard knows.
    pub fn check_marker(&self, marker: &Marker, transaction_version: TransactionVersion) -> Result<(), ErrorCode> {
        let writer = self.writers.get(&marker.producer.id);
        // In transaction version 2, a marker has a higher epoch than its transaction. With the same epoch it is a
        // repeated one of the transaction before.
        let is_late = |writer: &Writer| !writer.groups.is_empty() && writer.epoch == marker.producer.epoch;
        if transaction_version == TransactionVersion::V2 && writer.is_some_and(is_late) {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        if writer.is_some_and(|writer| writer.coordinator_epoch > marker.coordinator_epoch) {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        self.check(marker.producer)
    }

    /// Applies the record of an open transaction.
    pub fn write(&mut self, producer: Producer, (group, topic, partition): (&str, &str, i32), committed: Committed) {
        self.last += 1;
        let writer = self.writers.entry(producer.id).or_default();
        writer.epoch = writer.epoch.max(producer.epoch);
        if writer.groups.insert(group.to_owned()) {
            self.bytes += group_bytes(group);
        }
        if let Some(ended) = writer.ended.take() {
            self.ended.remove(&ended);
        }
        let of_group = self.groups.entry(group.to_owned()).or_default();
        let of_partition = of_group.entry((topic.to_owned(), partition)).or_default();
        let number = self.last;
        self.bytes += offset_bytes(topic, &committed.metadata);
        if let Some(former) = of_partition.insert(producer.id, Offset { number, committed }) {
            self.bytes -= offset_bytes(topic, &former.committed.metadata);
        }
    }

    /// Applies a marker. Returns the offsets that become visible, in the order of the log.
    pub fn end(&mut self, marker: &Marker) -> Vec<Visible> {
        self.last += 1;
        let writer = self.writers.entry(marker.producer.id).or_default();
        writer.epoch = writer.epoch.max(marker.producer.epoch);
        writer.coordinator_epoch = writer.coordinator_epoch.max(marker.coordinator_epoch);
        let groups = std::mem::take(&mut writer.groups);
        if let Some(before) = writer.ended.replace(self.last) {
            self.ended.remove(&before);
        }
        writer.last_marker = self.last;
        self.ended.insert(self.last, marker.producer.id);
        if self.ended.len() > ENDED_MAX
            && let Some((_, longest)) = self.ended.pop_first()
        {
            self.writers.remove(&longest);
        }
        let mut written = Vec::new();
        for group in groups {
            self.bytes -= group_bytes(&group);
            self.take(&group, marker.producer.id, &mut written);
        }
        if marker.outcome == Outcome::Abort {
            return Vec::new();
        }
        written.sort_by_key(|(number, _)| *number);
        for (number, (group, topic, partition, _)) in &written {
            self.overtake(group, topic, *partition, *number);
        }
        written.into_iter().map(|(_, visible)| visible).collect()
    }

    /// Removes what a producer has written for a group.
    fn take(&mut self, group: &str, producer: ProducerId, written: &mut Vec<(u64, Visible)>) {
        let Some(of_group) = self.groups.get_mut(group) else {
            return;
        };
        of_group.retain(|(topic, partition), of_partition| {
            if let Some(Offset { number, committed }) = of_partition.remove(&producer) {
                self.bytes -= offset_bytes(topic, &committed.metadata);
                written.push((number, (group.to_owned(), topic.clone(), *partition, committed)));
            }
            !of_partition.is_empty()
        });
        if of_group.is_empty() {
            self.groups.remove(group);
        }
    }

    /// The offset was committed without a transaction, or deleted: that is later than all that is here.
    pub fn forget(&mut self, group: &str, topic: &str, partition: i32) {
        self.overtake(group, topic, partition, u64::MAX);
    }

    fn overtake(&mut self, group: &str, topic: &str, partition: i32, number: u64) {
        let Some(of_group) = self.groups.get_mut(group) else {
            return;
        };
        let key = (topic.to_owned(), partition);
        if let Some(of_partition) = of_group.get_mut(&key) {
            for (_, offset) in of_partition.extract_if(.., |_, offset| offset.number <= number) {
                self.bytes -= offset_bytes(topic, &offset.committed.metadata);
            }
            if of_partition.is_empty() {
                of_group.remove(&key);
            }
        }
        if of_group.is_empty() {
            self.groups.remove(group);
        }
    }

    /// Whether an open transaction may still change the offset.
    pub fn contains(&self, group: &str, topic: &str, partition: i32) -> bool {
        let of_group = self.groups.get(group);
        of_group.is_some_and(|offsets| offsets.contains_key(&(topic.to_owned(), partition)))
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// The groups for which open transactions have written offsets, sorted.
    pub fn groups(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// The groups for which this producer's open transaction has written offsets.
    pub fn groups_of(&self, producer: ProducerId) -> Vec<String> {
        let writer = self.writers.get(&producer).into_iter();
        writer.flat_map(|writer| writer.groups.iter().cloned()).collect()
    }

    /// The topics and partitions for which open transactions have written offsets of a group.
    pub fn of_group(&self, group: &str) -> impl Iterator<Item = (&str, i32)> {
        let offsets = self.groups.get(group).into_iter().flatten();
        offsets.map(|((topic, partition), _)| (topic.as_str(), *partition))
    }

    /// Forgets the producers whose last transaction ended long ago. To be called regularly.
    pub(super) fn forget_idle_writers(&mut self, now: Moment, bookmark: &mut Bookmark) {
        let (since, number) = *bookmark.get_or_insert((now, self.last));
        if now.since(since) >= ENDED_AGE_MIN {
            for (_, producer) in self.ended.extract_if(..=number, |_, _| true) {
                self.writers.remove(&producer);
            }
            *bookmark = Some((now, self.last));
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes + sizes::map(&self.writers) + sizes::map(&self.ended)
    }

    /// Checks what must hold after every change.
    pub fn validate(&self) -> Result<(), String> {
        let names = self.writers.values().flat_map(|writer| &writer.groups);
        let mut bytes: usize = names.map(|group| group_bytes(group)).sum();
        for ((topic, _), offsets) in self.groups.values().flatten() {
            let metadata = offsets.values().map(|offset| &offset.committed.metadata);
            bytes += metadata.map(|metadata| offset_bytes(topic, metadata)).sum::<usize>();
        }
        if bytes != self.bytes {
            return Err(format!("the staged offsets have {bytes} bytes, not {}", self.bytes));
        }
        for (group, offsets) in &self.groups {
            if offsets.is_empty() || offsets.values().any(BTreeMap::is_empty) {
                return Err(format!("{group}: an empty map of staged offsets is kept"));
            }
            let writers = offsets.values().flat_map(BTreeMap::keys);
            for id in writers {
                if !self.writers.get(id).is_some_and(|writer| writer.groups.contains(group)) {
                    return Err(format!("{group}: no marker can reach the offsets of producer {id}"));
                }
            }
        }
        Ok(())
    }
}

/// The memory of one staged offset, which nearly always has a tree of its own.
pub(super) fn offset_bytes(topic: &str, metadata: &str) -> usize {
    let trees = sizes::entry::<((String, i32), OfPartition)>() + sizes::node::<(ProducerId, Offset)>();
    trees + sizes::text(topic) + sizes::text(metadata)
}

/// The memory for a group in one producer's transaction.
fn group_bytes(group: &str) -> usize {
    sizes::node::<((String, i32), OfPartition)>() + sizes::node::<String>() + 2 * sizes::text(group)
}
