//! Where each leader epoch ends in the log of a replica, by which it is compared with others.
//!
//! The log holds the epochs of the batches in its files. A replica also knows those of accepted batches that are still to
//! be written, and the epoch of a leader that has written nothing yet.

use std::ops::Range;

use klamm_types::{EpochStart, EpochStarts, LeaderEpoch, LogStartOffset, Offset};

/// The epochs of a replica's log, and what is still known of deleted ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EpochTable {
    starts: EpochStarts,
    /// The newest epoch of a record below the log start. The files may still hold it and refuse older epochs after it.
    deleted: LeaderEpoch,
    /// The offset that follows that record; 0 if no record was deleted.
    deleted_end: Offset,
}

/// Where an epoch ends in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch of the log that is not above the requested one.
    pub epoch: LeaderEpoch,
    /// Exclusive.
    pub end_offset: Offset,
}

impl EpochTable {
    pub fn new(starts: EpochStarts, log_start: LogStartOffset) -> EpochTable {
        let mut table = EpochTable {
            starts,
            ..EpochTable::default()
        };
        table.advance_start(log_start);
        table
    }

    /// In order.
    pub fn entries(&self) -> &[EpochStart] {
        self.starts.entries()
    }

    /// See [`EpochStarts::assign`].
    pub fn assign(&mut self, epoch: LeaderEpoch, start: Offset) {
        self.starts.assign(epoch, start);
    }

    /// The newest epoch.
    pub fn latest(&self) -> Option<LeaderEpoch> {
        self.starts.latest()
    }

    /// The epoch of the last record below `log_end`; `NONE` in an empty log.
    pub fn last_record_epoch(&self, log_end: Offset) -> LeaderEpoch {
        let holding = self.entries().iter().rev().find(|entry| entry.start < log_end);
        holding.map_or(LeaderEpoch::NONE, |entry| entry.epoch)
    }

    /// Where `asked` ends. `None` if every epoch of the log is above it.
    pub fn end_of(&self, asked: LeaderEpoch, log_end: Offset) -> Option<EpochEnd> {
        let entries = self.entries();
        let above = entries.partition_point(|entry| entry.epoch <= asked);
        Some(EpochEnd {
            epoch: entries.get(above.checked_sub(1)?)?.epoch,
            end_offset: entries.get(above).map_or(log_end, |next| next.start),
        })
    }

    /// The newest epoch of a deleted record; `NONE` if none was deleted.
    pub fn deleted(&self) -> LeaderEpoch {
        self.deleted
    }

    /// The epoch of the last deleted record, if that record ends at `end`.
    pub fn deleted_before(&self, end: Offset) -> Option<LeaderEpoch> {
        (end > Offset(0) && end == self.deleted_end).then_some(self.deleted)
    }

    /// Removes the epochs that began at or after `to`, where the log was truncated.
    pub fn truncate(&mut self, to: Offset) {
        self.starts.truncate(to);
    }

    /// Adds the epochs of earlier records in front.
    pub fn prepend(&mut self, earlier: &EpochStarts, log_start: LogStartOffset) {
        let first = self.entries().first().copied();
        let is_earlier =
            |entry: &&EpochStart| first.is_none_or(|first| entry.start < first.start && entry.epoch <= first.epoch);
        let all = earlier.entries().iter().filter(is_earlier).chain(self.entries());
        self.starts = all.map(|entry| (entry.epoch, entry.start)).collect();
        self.starts.advance_start(log_start.into());
    }

    /// The first offset in `range` whose record has another epoch in `other`, as far as `other` reaches back.
    pub fn first_difference(&self, other: &EpochStarts, range: Range<Offset>) -> Option<Offset> {
        let starts = self.entries().iter().chain(other.entries()).map(|entry| entry.start);
        let differs = |offset: &Offset| {
            let next = Offset(offset.0 + 1);
            let theirs = other.before(next);
            theirs != LeaderEpoch::NONE && theirs != self.starts.before(next)
        };
        let candidates = starts.chain([range.start]).filter(|offset| range.contains(offset));
        candidates.filter(differs).min()
    }

    /// Moves the log start.
    pub fn advance_start(&mut self, log_start: LogStartOffset) {
        let start = Offset::from(log_start);
        if let Some(deleted) = self.entries().iter().rev().find(|entry| entry.start < start) {
            (self.deleted, self.deleted_end) = (deleted.epoch, start);
        }
        self.starts.advance_start(start);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(entries: &[(i32, i64)]) -> EpochTable {
        let entry = |&(epoch, start)| (LeaderEpoch(epoch), Offset(start));
        EpochTable::new(entries.iter().map(entry).collect(), LogStartOffset(0))
    }

    fn end(epoch: i32, end_offset: i64) -> Option<EpochEnd> {
        Some(EpochEnd {
            epoch: LeaderEpoch(epoch),
            end_offset: Offset(end_offset),
        })
    }

    #[test]
    fn ends_of_epochs() {
        let table = table(&[(1, 0), (3, 10), (6, 20)]);
        assert_eq!(table.end_of(LeaderEpoch(0), Offset(30)), None);
        assert_eq!(table.end_of(LeaderEpoch(1), Offset(30)), end(1, 10));
        assert_eq!(table.end_of(LeaderEpoch(2), Offset(30)), end(1, 10));
        assert_eq!(table.end_of(LeaderEpoch(5), Offset(30)), end(3, 20));
        assert_eq!(table.end_of(LeaderEpoch(6), Offset(30)), end(6, 30));
        assert_eq!(table.end_of(LeaderEpoch(9), Offset(30)), end(6, 30));
    }

    #[test]
    fn the_epoch_of_the_last_record() {
        let epochs = table(&[(1, 0), (4, 10)]);
        assert_eq!(
            epochs.last_record_epoch(Offset(10)),
            LeaderEpoch(1),
            "4 has written nothing"
        );
        assert_eq!(epochs.last_record_epoch(Offset(11)), LeaderEpoch(4));
    }

    #[test]
    fn cuts_at_both_ends() {
        let mut epochs = table(&[(1, 0), (3, 10), (6, 20)]);
        epochs.truncate(Offset(20));
        assert_eq!(epochs.entries(), table(&[(1, 0), (3, 10)]).entries());
        epochs.advance_start(LogStartOffset(5));
        assert_eq!(epochs.entries(), table(&[(1, 5), (3, 10)]).entries());
        epochs.advance_start(LogStartOffset(12));
        assert_eq!(epochs.entries(), table(&[(3, 12)]).entries());
        assert_eq!(epochs.deleted(), LeaderEpoch(3));
        epochs.truncate(Offset(12));
        assert_eq!(epochs.entries(), table(&[]).entries());
        assert_eq!(epochs.last_record_epoch(Offset(12)), LeaderEpoch::NONE);
        assert_eq!(epochs.deleted(), LeaderEpoch(3));
    }
}
