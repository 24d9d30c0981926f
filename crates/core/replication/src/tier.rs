//! A partition's tier as replication sees it: the committed pointer, and the state from which a log begins at its end.
//!
//! ```text
//! log start     local start       tiered end           log end
//! │ bucket only │ bucket and disk │ disk only          │
//! ```
//!
//! The tier holds only records below the last stable offset. They are committed, and their transactions have ended.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_record::TxnResult;
use klamm_types::{EpochStarts, LeaderEpoch, LogStartOffset, Offset, ProducerId, Timestamp};

use crate::producers::ProducerTable;

/// The committed pointer of a tiered partition. The default stands for a partition without a pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tier {
    pub log_start: LogStartOffset,
    /// Exclusive, and never below `log_start`.
    pub end: Offset,
    /// The leader epoch of the record before `end`.
    pub last_epoch: LeaderEpoch,
    /// The pointer dates from before a quorum recovery, so the bucket may hold more, and its manifest may be gone.
    pub is_stale: bool,
    /// Recovered metadata do not call the topic tiered, but they may predate that setting. Implies `is_stale`.
    pub is_presumed: bool,
    /// The key of the manifest; empty if there is none.
    pub manifest: Arc<str>,
    pub max_timestamp: Timestamp,
    /// The end of an earlier tier that the operator has disabled. Its records may be missing from any replica.
    pub disabled_end: Offset,
}

impl Default for Tier {
    fn default() -> Tier {
        Tier {
            log_start: LogStartOffset(0),
            end: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            is_stale: false,
            is_presumed: false,
            manifest: Arc::from(""),
            max_timestamp: Timestamp::NONE,
            disabled_end: Offset(0),
        }
    }
}

impl Tier {
    /// Whether no record of the log is in the bucket.
    pub fn is_empty(&self) -> bool {
        self.end <= self.log_start.into()
    }

    /// Whether the leader has yet to find its newest manifest. It accepts no writes until then: its log may be shorter than
    /// the tier, which would then replace the new records.
    pub fn awaits_adoption(&self) -> bool {
        self.is_stale && !self.is_presumed
    }

    /// Whether a leader's log start must move up to its local start, because the records between the tiered end and
    /// that offset were deleted on purpose. Any other gap is left to the operator: a new log start would delete the
    /// records in the bucket.
    pub(crate) fn gives_way_to(&self, local_start: Offset) -> bool {
        !self.is_stale && self.end < local_start && (self.is_empty() || local_start <= self.disabled_end)
    }

    pub fn holds(&self, offset: Offset) -> bool {
        (self.log_start.into()..self.end).contains(&offset)
    }
}

/// What an empty log must know about the records in the bucket before it can continue them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierStart {
    /// The leader epochs from the log start up to [`TierStart::offset`].
    pub epochs: EpochStarts,
    pub producers: ProducerTable,
}

impl TierStart {
    /// Where the log begins.
    pub fn offset(&self) -> Offset {
        self.producers.end()
    }
}

/// The state at a tiered end, as the bucket records it. Answers [`crate::Effect::LoadTierState`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierState {
    pub end: Offset,
    pub epochs: EpochStarts,
    pub producers: ProducerTable,
    /// How each transaction that is open at `end` has ended.
    pub outcomes: BTreeMap<ProducerId, TxnResult>,
}

impl TierState {
    /// The start of a log that continues `tier`. The pointer's last epoch prevails over the manifest's, because the
    /// restarted log is compared with the pointer.
    pub(crate) fn start(&self, tier: &Tier) -> TierStart {
        let entries = self.epochs.entries().iter();
        let below = entries.filter(|entry| entry.start < self.end && entry.epoch <= tier.last_epoch);
        let last = (tier.last_epoch, Offset(self.end.0 - 1));
        TierStart {
            epochs: below.map(|entry| (entry.epoch, entry.start)).chain([last]).collect(),
            producers: self.producers.below(self.end, usize::MAX),
        }
    }
}
