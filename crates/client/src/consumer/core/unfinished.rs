//! The records that a tracked consumer has returned, and that the program has not marked as done.
//!
//! Records are listed one by one, so the gaps that compaction and transactions leave between offsets hold nothing up.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment, Offset, Timestamp};

use super::partition::Position;
use crate::consumer::record::{ConsumerRecord, TopicPartition};

/// With this many unfinished records, the consumer starts no further batch.
const RECORDS_MAX: usize = 1_000_000;
/// A record is reported if it is its partition's oldest at two checks in a row.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
struct Listed {
    /// The values tell a record from another that has taken its offset, after a truncation or in a recreated topic.
    records: BTreeMap<Offset, (LeaderEpoch, Timestamp)>,
    oldest_at_check: Option<Offset>,
}

#[derive(Debug, Default)]
pub(in crate::consumer) struct Unfinished {
    partitions: BTreeMap<TopicPartition, Listed>,
    count: usize,
    check_at: Moment,
}

impl Unfinished {
    /// Adds the records that were read from `position` on. They replace any earlier read of those offsets.
    pub fn add(&mut self, key: &TopicPartition, position: Offset, records: &[ConsumerRecord]) {
        self.forget_from(key, position);
        let listed = self.partitions.entry(key.clone()).or_default();
        listed
            .records
            .extend(records.iter().map(|record| (record.offset, identity(record))));
        self.count += records.len();
    }

    pub fn finish(&mut self, record: &ConsumerRecord) {
        if let Some(listed) = self.partitions.get_mut(&record.topic_partition())
            && listed.records.get(&record.offset) == Some(&identity(record))
        {
            listed.records.remove(&record.offset);
            self.count -= 1;
        }
    }

    pub fn finish_below(&mut self, key: &TopicPartition, end: Offset) {
        if let Some(listed) = self.partitions.get_mut(key) {
            self.count -= listed.records.extract_if(..end, |_, _| true).count();
        }
    }

    /// Forgets records that the consumer will read again.
    pub fn forget_from(&mut self, key: &TopicPartition, start: Offset) {
        if let Some(listed) = self.partitions.get_mut(key) {
            self.count -= listed.records.extract_if(start.., |_, _| true).count();
        }
    }

    pub fn forget(&mut self, key: &TopicPartition) {
        self.count -= self.partitions.remove(key).map_or(0, |listed| listed.records.len());
    }

    /// The offset that may be committed for a partition at this position.
    pub(super) fn limit(&self, key: &TopicPartition, position: Position) -> Position {
        match self
            .partitions
            .get(key)
            .and_then(|listed| listed.records.first_key_value())
        {
            Some((&offset, &(epoch, _))) if offset < position.offset => Position { offset, epoch },
            _ => position,
        }
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn is_full(&self) -> bool {
        self.count >= RECORDS_MAX
    }

    /// One record that has held up its partition's commits since the last check, if the next check is due.
    pub fn take_overdue(&mut self, now: Moment) -> Option<(TopicPartition, Offset)> {
        if now < self.check_at {
            return None;
        }
        self.check_at = now + CHECK_INTERVAL;
        let mut overdue = None;
        for (key, listed) in &mut self.partitions {
            let oldest = listed.records.keys().next().copied();
            if std::mem::replace(&mut listed.oldest_at_check, oldest) == oldest && overdue.is_none() {
                overdue = oldest.map(|offset| (key.clone(), offset));
            }
        }
        overdue
    }

    /// When to call `take_overdue`.
    pub fn check_at(&self) -> Option<Moment> {
        (self.count > 0).then_some(self.check_at)
    }
}

fn identity(record: &ConsumerRecord) -> (LeaderEpoch, Timestamp) {
    (record.leader_epoch, record.timestamp)
}
