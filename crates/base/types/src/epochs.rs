//! The leader epochs of a log, each with its first offset. They show how far two logs agree that have had different
//! leaders (KIP-101, KIP-279, KIP-320).

use crate::{LeaderEpoch, Offset};

/// An epoch and the offset of its first batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    pub epoch: LeaderEpoch,
    pub start: Offset,
}

/// The epochs of a log in order. Epochs and offsets strictly rise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochStarts {
    entries: Vec<EpochStart>,
}

impl EpochStarts {
    pub fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    /// The newest epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// The epoch of the batch that ends at `end`. `NONE` if that is before the first entry.
    pub fn before(&self, end: Offset) -> LeaderEpoch {
        let begun = self.entries.partition_point(|entry| entry.start < end);
        begun
            .checked_sub(1)
            .map_or(LeaderEpoch::NONE, |last| self.entries[last].epoch)
    }

    /// Notes that `epoch` begins at `start`, unless that epoch or a later one has begun. Earlier epochs that wrote nothing
    /// before `start` are removed, because logs cannot be compared by them. Returns whether the list has changed, like
    /// the other methods.
    #[inline]
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        // A batch without a leader epoch is ignored.
        if epoch <= self.latest().unwrap_or(LeaderEpoch::NONE) {
            return false;
        }
        self.truncate(start);
        self.entries.push(EpochStart { epoch, start });
        true
    }

    /// Removes the epochs that begin at `end` or later.
    pub fn truncate(&mut self, end: Offset) -> bool {
        let left = self.entries.partition_point(|entry| entry.start < end);
        let changed = left < self.entries.len();
        self.entries.truncate(left);
        changed
    }

    /// Moves the log start. Epochs that ended at or before it are removed; the one that contains it begins there.
    pub fn advance_start(&mut self, log_start: Offset) -> bool {
        let begun = self.entries.partition_point(|entry| entry.start <= log_start);
        if begun == 0 || (begun == 1 && self.entries[0].start == log_start) {
            return false;
        }
        self.entries.drain(..begun - 1);
        self.entries[0].start = log_start;
        true
    }
}

/// Entries that do not rise are skipped.
impl FromIterator<(LeaderEpoch, Offset)> for EpochStarts {
    fn from_iter<I: IntoIterator<Item = (LeaderEpoch, Offset)>>(entries: I) -> EpochStarts {
        let mut epochs = EpochStarts::default();
        for (epoch, start) in entries {
            epochs.assign(epoch, start);
        }
        epochs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn epochs(entries: &[(i32, i64)]) -> EpochStarts {
        let entry = |&(epoch, start)| (LeaderEpoch(epoch), Offset(start));
        entries.iter().map(entry).collect()
    }

    #[test]
    fn shrinks_at_both_ends() {
        let mut found = epochs(&[(2, 10), (4, 20), (7, 30)]);
        assert!(found.truncate(Offset(30)));
        assert_eq!(found, epochs(&[(2, 10), (4, 20)]));
        assert!(found.advance_start(Offset(15)));
        assert_eq!(found, epochs(&[(2, 15), (4, 20)]));
        assert!(found.advance_start(Offset(20)));
        assert!(!found.advance_start(Offset(20)));
        assert!(!found.advance_start(Offset(5)));
        assert_eq!(found, epochs(&[(4, 20)]));
    }

    #[test]
    fn an_epoch_without_records_leaves_no_trace() {
        let mut found = epochs(&[(1, 0), (3, 10)]);
        assert!(found.assign(LeaderEpoch(4), Offset(10)));
        assert_eq!(found, epochs(&[(1, 0), (4, 10)]));
        assert!(!found.assign(LeaderEpoch(2), Offset(50)));
        assert!(!epochs(&[]).assign(LeaderEpoch::NONE, Offset(0)));
    }
}
