//! Notices the stalls that only the leader can see. Each condition is normal for a short time.

use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::SharePartition;
use crate::window::{State, length, plus};
use crate::{Attempts, Stall};

/// Longer than a coordinator's failover.
const STORE_FAILING_MAX: Duration = Duration::from_secs(5);
/// A crashed consumer holds up its records for one lock duration.
const LOCK_DURATIONS_MAX: u32 = 2;

/// The partition has unfinished records, but none was deliverable or finished after `since`.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastProgress {
    /// The start offset plus the number of finished offsets above it.
    finished: Offset,
    since: Moment,
}

impl SharePartition {
    /// Why the group could not make progress in the latest step. The shell knows why dead letters fail.
    pub fn stall(&self) -> Option<Stall> {
        if self
            .store
            .failing_since
            .is_some_and(|since| self.now.since(since) >= STORE_FAILING_MAX)
        {
            return Some(Stall::Coordinator);
        }
        let waited = self.now.since(self.last_progress?.since);
        if waited < self.settings.lock_duration * LOCK_DURATIONS_MAX {
            return None;
        }
        let Some(first) = self.window.spans.first() else {
            let is_open = self.visible_end() < self.log.high_watermark;
            return is_open.then_some(Stall::OpenTransaction(self.log.last_stable));
        };
        if self.window_limit() >= self.visible_end() || matches!(first.state, State::Archiving { .. }) {
            return None;
        }
        if self.settings.holds_records_back() && self.tally.is_at_waiting_limit(&self.settings) {
            return Some(Stall::WaitingLimit(self.window.start));
        }
        let mut spans = self.window.spans.iter();
        let oldest =
            spans.find(|span| !matches!(span.state, State::Waiting { .. } | State::Finished) && !span.is_blocked)?;
        matches!(oldest.state, State::Locked { .. }).then_some(Stall::InFlightLimit(oldest.offsets.start))
    }

    pub(super) fn track_progress(&mut self) {
        let spans = self.window.spans.iter().filter(|span| span.state == State::Finished);
        let finished = spans.fold(self.window.start, |sum, span| plus(sum, length(&span.offsets)));
        let deliverable = || {
            self.deliverable(Attempts::Ordinary)
                .or_else(|| self.deliverable(Attempts::Last))
        };
        if !self.is_started() || finished >= self.log.high_watermark || deliverable().is_some() {
            self.last_progress = None;
        } else if self
            .last_progress
            .is_none_or(|last_progress| last_progress.finished != finished)
        {
            self.last_progress = Some(LastProgress {
                finished,
                since: self.now,
            });
        }
    }
}
