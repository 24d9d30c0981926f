//! The two starts of a log. The *log start* is the first offset that clients may read, and replicas pass it on. The
//! *local start* is the first offset on this replica's disk, and concerns no other replica.
//!
//! Without a tier the two are equal. With a tier, freeing a disk moves only the local start. The log start then follows
//! the leader and the pointer, never the first segment.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, LeaderEpoch, LocalStartOffset, LogStartOffset, Offset};

use super::LogState;
use crate::effect::Effect;
use crate::tier::Tier;

/// Whether the partition has a tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tiering {
    /// No metadata have arrived yet.
    Unknown,
    Off,
    On,
}

impl LogState {
    pub fn is_tiered(&self) -> bool {
        self.tiering == Tiering::On
    }

    /// Applies the tier of the newest image.
    pub fn set_tier(&mut self, tier: Option<&Tier>) {
        let now = tier.map_or(Tiering::Off, |_| Tiering::On);
        let before = std::mem::replace(&mut self.tiering, now);
        self.local_start_advanced(self.local_start);
        if (before, now) == (Tiering::Unknown, Tiering::Off) {
            // The log was opened with this start, so the disk has it.
            self.log_start_stored = self.log_start;
        }
    }

    pub fn log_start_advanced(&mut self, log_start: LogStartOffset) {
        if log_start > self.log_start {
            self.log_start = log_start;
            self.local_start = self.local_start.max(LocalStartOffset(log_start.0));
            self.epochs.advance_start(log_start);
            // Only committed records are ever deleted from the start of the log.
            self.raise_high_watermark(HighWatermark(log_start.0));
        }
    }

    pub fn local_start_advanced(&mut self, local_start: LocalStartOffset) {
        self.local_start = self.local_start.max(local_start);
        self.raise_high_watermark(HighWatermark(self.local_start.0));
        if self.tiering == Tiering::Off {
            self.log_start_advanced(LogStartOffset(self.local_start.0));
        }
    }

    /// Requests that a newer log start be stored, one at a time.
    pub fn store_log_start(&mut self, effects: &mut Vec<Effect>) {
        if self.log_start_stored < self.log_start && self.log_start_storing.is_none() {
            self.log_start_storing = Some(self.log_start);
            effects.push(Effect::StoreLogStart {
                log_start: self.log_start,
            });
        }
    }

    pub fn log_start_stored(&mut self, log_start: LogStartOffset) {
        if self.log_start_storing == Some(log_start) {
            self.log_start_storing = None;
            self.log_start_stored = log_start;
        }
    }

    /// Whether a leader with this log would give offsets of the tier to other records, or already has.
    pub fn contradicts(&self, tier: &Tier) -> bool {
        if tier.is_stale || tier.end <= self.log_start.into() || is_planted(Bug::LeadAgainstTier) {
            return false;
        }
        if self.accepted < tier.end {
            return true;
        }
        if tier.is_empty() || tier.last_epoch == LeaderEpoch::NONE {
            return false;
        }
        match self.epochs.last_record_epoch(tier.end) {
            // A crash has interrupted the restart of this log, before its epochs and producers were stored.
            LeaderEpoch::NONE => self.accepted == tier.end,
            epoch => epoch != tier.last_epoch,
        }
    }

    /// Whether the leader epochs of some records in the bucket are unknown, because their file was lost.
    pub fn lacks_tiered_epochs(&self) -> bool {
        let start = Offset::from(self.log_start);
        let first = self.epochs.entries().first();
        start < self.local_start.into() && first.is_none_or(|first| first.start > start)
    }
}
