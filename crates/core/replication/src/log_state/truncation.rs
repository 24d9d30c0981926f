//! Requests a truncation or a restart of the log, and applies its result.

use klamm_types::{HighWatermark, LocalStartOffset, LogStartOffset, Offset};

use super::{LogState, Truncation, TruncationState};
use crate::epochs::EpochTable;
use crate::producers::ProducerTable;
use crate::tier::TierStart;

impl LogState {
    pub fn want_truncation(&mut self, truncation: Truncation) {
        let (Truncation::To(to) | Truncation::RestartAt(to)) = truncation;
        self.truncation = TruncationState::Wanted(truncation);
        (self.inherited, self.inherited_epochs) = (ProducerTable::new(to), None);
        self.inherited_log_start = LogStartOffset(0);
    }

    /// Requests a restart of the log at `at`, with the state of the producers whose records were deleted. The log
    /// adopts `log_start` in the same step. Otherwise a tiered log would claim offsets that the bucket does not hold.
    pub fn want_restart(&mut self, at: Offset, log_start: LogStartOffset, producers: ProducerTable) {
        self.want_truncation(Truncation::RestartAt(at));
        (self.inherited, self.inherited_log_start) = (producers, log_start);
    }

    /// Requests a restart of the log at the tiered end.
    pub fn want_restart_at_tier(&mut self, start: TierStart) {
        self.want_truncation(Truncation::RestartAt(start.offset()));
        (self.inherited, self.inherited_epochs) = (start.producers, Some(start.epochs));
    }

    /// Drops a truncation that has not been issued yet, because the role that wanted it has ended.
    pub fn forget_truncation(&mut self) {
        if matches!(self.truncation, TruncationState::Wanted(_)) {
            self.truncation = TruncationState::No;
            self.has_diverged = false;
        }
    }

    /// Without a tier, the log start is the local start.
    pub(super) fn log_start_after_truncation(&self, local_start: Offset) -> LogStartOffset {
        if self.is_tiered() {
            self.log_start.max(self.inherited_log_start).min(local_start.into())
        } else {
            local_start.into()
        }
    }

    /// Applies a completed truncation and returns it; `None` if none was pending.
    pub fn truncated(
        &mut self,
        start: LocalStartOffset,
        log_end: Offset,
        producers: ProducerTable,
    ) -> Option<Truncation> {
        let TruncationState::Given(truncation) = self.truncation else {
            return None;
        };
        self.truncation = TruncationState::No;
        self.has_diverged = false;
        let producer_ids_max = self.producers.ids_max();
        let log_start = self.log_start_after_truncation(start.into());
        match truncation {
            Truncation::To(_) => self.epochs.truncate(log_end),
            Truncation::RestartAt(_) => {
                self.epochs = EpochTable::new(self.inherited_epochs.take().unwrap_or_default(), log_start);
            }
        }
        (self.log_start, self.local_start) = (log_start, start);
        self.log_start_stored = match truncation {
            // The truncation has stored no log start.
            Truncation::To(_) => self.log_start_stored.min(log_start),
            // A restart clears the checkpoints, and the first segment of a tiered log does not show the log start.
            Truncation::RestartAt(_) if self.is_tiered() => LogStartOffset(0),
            Truncation::RestartAt(_) => log_start,
        };
        self.log_start_storing = None;
        self.accepted = log_end;
        self.written = log_end;
        self.recovered = self.recovered.min(log_end);
        self.flushed = match truncation {
            Truncation::To(_) => self.flushed.min(log_end),
            Truncation::RestartAt(_) => log_end,
        };
        self.high_watermark = HighWatermark(match truncation {
            Truncation::To(_) => self.high_watermark.0.min(log_end.0),
            // Everything below the leader's log start or the tiered end is committed.
            Truncation::RestartAt(_) => log_end.0,
        });
        self.producers = producers;
        self.producers.limit(producer_ids_max);
        self.producers.committed(self.high_watermark);
        Some(truncation)
    }
}
