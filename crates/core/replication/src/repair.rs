//! The rules for repairing a damaged log from another copy: which batches are the same, and when two compacted logs
//! may be mixed. `klamm-partition` does the work.

mod outcomes;

use std::ops::Range;

use klamm_types::{EpochStart, Offset};

pub use self::outcomes::{KnownOutcomes, LostMarker, Outcomes, UnknownOutcome};

/// The leader epochs of a log, and its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct History {
    pub epochs: Vec<EpochStart>,
    pub end: Offset,
}

impl History {
    /// The offset below which both logs have the same batches. Two logs with records of one epoch are both copies of
    /// that leader's log, up to where the epoch ends in either. No leader or high watermark is needed to see that.
    pub fn agreed_end(&self, other: &History) -> Offset {
        let common = self.epochs.iter().enumerate().rev().find_map(|(own, entry)| {
            let others = other
                .epochs
                .binary_search_by_key(&entry.epoch, |entry| entry.epoch)
                .ok()?;
            Some(self.end_of(own).min(other.end_of(others)))
        });
        common.unwrap_or_default()
    }

    fn end_of(&self, number: usize) -> Offset {
        self.epochs.get(number + 1).map_or(self.end, |next| next.start)
    }
}

/// How far compaction has changed a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionState {
    /// No key has an older record below this offset.
    pub compacted_to: Offset,
    /// Tombstones and markers may have expired below this offset.
    pub recopy_offset: Offset,
    /// Changes with every compaction.
    pub version: u64,
}

/// Batches of another copy that could fill a hole, or a part of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splice {
    pub offsets: Range<Offset>,
    pub source: CompactionState,
    /// Compaction has removed no record from the batches.
    pub is_complete: bool,
    /// The copies for the whole hole have exactly the size of the lost bytes.
    pub has_same_size: bool,
}

impl Splice {
    /// Whether the mixture revives no deleted key and leaves no transaction without its marker. Either happens if one
    /// log supplies a record, and the other has let the tombstone or the marker expire. If the splice is unsafe, the
    /// log's whole prefix must come from one source.
    pub fn is_safe(&self, own: CompactionState) -> bool {
        let source = self.source;
        let source_has_all = self.is_complete || source.recopy_offset <= self.offsets.start;
        let own_has_all = own.recopy_offset <= self.offsets.end;
        // Tombstones expire long after their compaction, so usually each log has applied those that the other has lost.
        let are_alike = self.has_same_size || own.compacted_to == source.compacted_to;
        (source_has_all || (are_alike && source.recopy_offset <= own.compacted_to))
            && (own_has_all || (are_alike && own.recopy_offset <= source.compacted_to))
    }

    /// The state of the log after the splice.
    pub fn apply(&self, own: CompactionState) -> CompactionState {
        let Range { start, end } = self.offsets;
        let inherited = Some(self.source.recopy_offset.min(end)).filter(|&offset| offset > start && !self.is_complete);
        CompactionState {
            compacted_to: own.compacted_to.min(self.source.compacted_to.max(start)),
            recopy_offset: own.recopy_offset.max(inherited.unwrap_or_default()),
            ..own
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::LeaderEpoch;

    use super::*;

    #[test]
    fn logs_agree_up_to_the_end_of_their_last_common_epoch() {
        let history = |epochs: &[(i32, i64)], end| {
            let entry = |&(epoch, start)| EpochStart {
                epoch: LeaderEpoch(epoch),
                start: Offset(start),
            };
            History {
                epochs: epochs.iter().map(entry).collect(),
                end: Offset(end),
            }
        };
        let own = history(&[(1, 0), (3, 10)], 20);
        for (other, agreed) in [
            (history(&[(1, 0), (3, 10), (4, 25)], 30), 20),
            (history(&[(1, 0)], 15), 10),
            (history(&[(1, 0), (2, 7)], 30), 7),
            (history(&[(2, 0)], 30), 0),
        ] {
            assert_eq!([own.agreed_end(&other), other.agreed_end(&own)], [Offset(agreed); 2]);
        }
    }

    #[test]
    fn a_splice_is_unsafe_if_only_one_log_has_applied_an_expired_tombstone() {
        let state = |(compacted_to, recopy_offset)| CompactionState {
            compacted_to: Offset(compacted_to),
            recopy_offset: Offset(recopy_offset),
            version: 0,
        };
        for (own, source, has_same_size, is_safe) in [
            ((50, 10), (0, 0), false, true),
            ((0, 0), (50, 15), true, false),
            ((50, 30), (25, 0), true, false),
            ((50, 30), (60, 40), false, false),
            ((50, 30), (60, 40), true, true),
            ((50, 30), (50, 40), false, true),
        ] {
            let splice = Splice {
                offsets: Offset(10)..Offset(20),
                source: state(source),
                is_complete: false,
                has_same_size,
            };
            assert_eq!(splice.is_safe(state(own)), is_safe, "{own:?} {splice:?}");
        }
    }
}
