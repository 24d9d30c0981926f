//! The transactions that hold back the last stable offset of a partition.
//!
//! A transaction begins with its first batch and ends with its marker. Readers of committed records may pass it only
//! once the marker is committed, because until then the marker may still be truncated.

use std::collections::{BTreeSet, VecDeque};

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, Offset, ProducerEpoch, ProducerId};

/// How many ended transactions are remembered one by one. Beyond this, the newest ones are treated as one transaction,
/// which can only keep the last stable offset lower for a moment.
const ENDED_MAX: usize = 1000;

/// A transaction whose marker may still be truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ended {
    pub first: Offset,
    pub marker: Offset,
}

/// What is needed to treat an ended transaction as open again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Revocable {
    pub offsets: Ended,
    pub producer: ProducerId,
    /// The producer's epoch before the marker.
    pub epoch: ProducerEpoch,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Transactions {
    /// By their first offsets.
    open: BTreeSet<(Offset, ProducerId)>,
    /// Both offsets rise. A transaction that is committed before one with a lower first offset is left out, because it
    /// never decides the last stable offset.
    ended: VecDeque<Ended>,
    /// The newest transactions whose markers are not committed, in the order of their markers. Snapshots omit them.
    revocable: VecDeque<Revocable>,
}

/// Compares what a snapshot keeps.
impl PartialEq for Transactions {
    fn eq(&self, other: &Transactions) -> bool {
        (&self.open, &self.ended) == (&other.open, &other.ended)
    }
}

impl Eq for Transactions {}

impl Transactions {
    pub fn begin(&mut self, first: Offset, producer: ProducerId) {
        self.open.insert((first, producer));
    }

    pub fn remove(&mut self, first: Offset, producer: ProducerId) {
        self.open.remove(&(first, producer));
    }

    /// Ended transactions stay, because their markers may still be truncated.
    pub fn forget_open(&mut self) {
        self.open.clear();
    }

    /// A transaction that is no longer open has ended with the marker at this offset.
    pub fn end(&mut self, ended: Ended) {
        while self.ended.back().is_some_and(|last| last.first >= ended.first) {
            self.ended.pop_back();
        }
        let is_full = self.ended.len() >= ENDED_MAX;
        match self.ended.back_mut() {
            Some(last) if is_full => last.marker = ended.marker,
            _ => self.ended.push_back(ended),
        }
    }

    /// Markers MUST be added in the order of their offsets.
    pub fn add_revocable(&mut self, revocable: Revocable) {
        if self.revocable.len() >= ENDED_MAX {
            self.revocable.pop_front();
        }
        self.revocable.push_back(revocable);
    }

    /// The transactions that began below `at`, and whose markers lie at or above it and are not committed.
    pub fn revocable_across(&self, at: Offset) -> impl Iterator<Item = Revocable> {
        let spans = move |one: &Revocable| one.offsets.first < at && at <= one.offsets.marker;
        self.revocable.iter().copied().filter(spans)
    }

    /// Forgets the ended transactions whose markers are committed.
    pub fn committed(&mut self, high_watermark: HighWatermark) {
        let is_committed = |first: &Revocable| first.offsets.marker.0 < high_watermark.0;
        while self.revocable.front().is_some_and(is_committed) {
            self.revocable.pop_front();
        }
        while self
            .ended
            .front()
            .is_some_and(|first| first.marker.0 < high_watermark.0)
        {
            self.ended.pop_front();
        }
    }

    /// The first offset of the oldest open transaction.
    pub fn first_open(&self) -> Option<Offset> {
        self.open.first().map(|&(first, _)| first)
    }

    /// The first offset of the oldest transaction that is open or whose marker is not committed.
    pub fn first_unstable(&self) -> Option<Offset> {
        let ended = self.ended.front().map(|ended| ended.first);
        let ended = ended.filter(|_| !is_planted(Bug::TrustAcceptedMarker));
        self.first_open().into_iter().chain(ended).min()
    }

    /// The producers whose transactions began below this offset, the oldest first.
    pub fn open_below(&self, at: Offset) -> impl Iterator<Item = ProducerId> {
        let open = self.open.iter().take_while(move |&&(first, _)| first < at);
        open.map(|&(_, producer)| producer)
    }

    /// The producers whose transactions began at or above this offset.
    pub fn open_from(&self, at: Offset) -> impl Iterator<Item = ProducerId> {
        let open = self.open.iter().skip_while(move |&&(first, _)| first < at);
        open.map(|&(_, producer)| producer)
    }

    pub fn ended(&self) -> impl ExactSizeIterator<Item = Ended> {
        self.ended.iter().copied()
    }

    pub fn is_empty(&self) -> bool {
        self.open.is_empty() && self.ended.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ended(first: i64, marker: i64) -> Ended {
        Ended {
            first: Offset(first),
            marker: Offset(marker),
        }
    }

    #[test]
    fn the_oldest_uncommitted_end_decides() {
        let mut transactions = Transactions::default();
        transactions.end(ended(4, 10));
        transactions.end(ended(6, 12));
        assert_eq!(transactions.first_unstable(), Some(Offset(4)));
        transactions.committed(HighWatermark(10));
        assert_eq!(transactions.first_unstable(), Some(Offset(4)), "the marker is at 10");
        transactions.committed(HighWatermark(11));
        assert_eq!(transactions.first_unstable(), Some(Offset(6)));
        transactions.end(ended(2, 14));
        assert_eq!(transactions.first_unstable(), Some(Offset(2)));
        transactions.committed(HighWatermark(15));
        assert!(transactions.is_empty());
    }

    #[test]
    fn many_ends_take_little_memory_and_never_raise_the_offset() {
        let mut transactions = Transactions::default();
        for number in 0..5000 {
            transactions.end(ended(number * 2, number * 2 + 1));
        }
        assert_eq!(transactions.ended().len(), ENDED_MAX);
        for high_watermark in 0..10_000 {
            transactions.committed(HighWatermark(high_watermark));
            let unstable = transactions.first_unstable().expect("the last marker is not committed");
            assert!(unstable.0 <= high_watermark, "{unstable} at {high_watermark}");
        }
        transactions.committed(HighWatermark(10_000));
        assert!(transactions.is_empty());
    }
}
