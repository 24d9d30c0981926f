//! Postpones the compaction and the retention of the logs that a backup is copying up to its cut.
//!
//! A run that begins after the cut could remove a record below the cut because of one above it, and the backup would
//! have neither. A run that has begun earlier knows only records below the cut. Retention keeps the segments that
//! are not copied yet, also if their records have been deleted since the cut.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{Moment, Offset, TopicPartition};
use parking_lot::Mutex;

/// A log that has waited this long is compacted anyway, and the backup needs a new cut.
const WAIT_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub struct CompactionHolds(Mutex<Holds>);

#[derive(Debug, Default)]
struct Holds {
    attempt: u64,
    held: BTreeSet<TopicPartition>,
    /// When compaction was first refused. It outlasts an attempt, so that many attempts cannot starve a log.
    waiting: BTreeMap<TopicPartition, Moment>,
    /// How far the backup has copied each log.
    copied: BTreeMap<TopicPartition, Offset>,
    /// When retention first met a hold since the copy last advanced.
    retained: BTreeMap<TopicPartition, Moment>,
}

impl CompactionHolds {
    /// Replaces the holds of any earlier attempt.
    pub fn hold(&self, attempt: u64, partitions: &[TopicPartition]) {
        let held: BTreeSet<TopicPartition> = partitions.iter().copied().collect();
        let mut holds = self.0.lock();
        holds.waiting.retain(|partition, _| held.contains(partition));
        holds.copied.retain(|partition, _| held.contains(partition));
        holds.retained.retain(|partition, _| held.contains(partition));
        (holds.attempt, holds.held) = (attempt, held);
    }

    /// Returns whether the attempt's hold has lasted until now.
    pub fn release(&self, attempt: u64, partition: TopicPartition) -> bool {
        let mut holds = self.0.lock();
        holds.attempt == attempt && holds.held.remove(&partition)
    }

    pub fn keep_only(&self, attempt: u64, partitions: &BTreeSet<TopicPartition>) {
        let mut holds = self.0.lock();
        if holds.attempt == attempt {
            holds.held.retain(|partition| partitions.contains(partition));
        }
    }

    pub fn release_all(&self, attempt: u64) {
        self.keep_only(attempt, &BTreeSet::new());
    }

    /// The backup has the records below this offset.
    pub fn copied(&self, partition: TopicPartition, end: Offset) {
        let mut holds = self.0.lock();
        if holds.copied.insert(partition, end) != Some(end) {
            holds.retained.remove(&partition);
        }
    }

    /// The offset from which retention must keep the segments. A backup that makes no progress loses this protection.
    pub fn keeps_from(&self, partition: TopicPartition, now: Moment) -> Option<Offset> {
        let mut holds = self.0.lock();
        let is_held =
            holds.held.contains(&partition) && now.since(*holds.retained.entry(partition).or_insert(now)) < WAIT_MAX;
        is_held.then(|| holds.copied.get(&partition).copied().unwrap_or_default())
    }

    /// Whether a run may begin. The worker MUST begin it in the same step.
    pub(crate) fn allows(&self, partition: TopicPartition, now: Moment) -> bool {
        let mut holds = self.0.lock();
        if holds.held.contains(&partition) && now.since(*holds.waiting.entry(partition).or_insert(now)) < WAIT_MAX {
            return false;
        }
        holds.held.remove(&partition);
        holds.waiting.remove(&partition);
        true
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_log_that_has_waited_too_long_breaks_the_hold() {
        let [log, other] = [0, 1].map(|number| TopicPartition {
            topic: TopicId::from_u128(1),
            partition: PartitionId(number),
        });
        let (holds, start) = (CompactionHolds::default(), Moment(0));
        holds.hold(1, &[log]);
        assert!(!holds.allows(log, start) && holds.allows(other, start));
        holds.hold(2, &[log, other]);
        assert!(!holds.release(1, log), "the attempt is over");
        assert!(holds.allows(log, start + WAIT_MAX) && !holds.allows(other, start + WAIT_MAX));
        assert!(!holds.release(2, log) && holds.release(2, other));
        assert!(holds.allows(other, start + WAIT_MAX));
    }
}
