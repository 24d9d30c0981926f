//! Loads the state from the group's coordinator, writes it back, and keeps the lease.
//!
//! A deposed leader's last committed request started before its successor's load returned. The deposed leader serves
//! only fetches that arrive within [`LEASE`] of that start, and the successor confirms nothing within [`LEASE`] of that
//! return. A fetch that is sent after a confirmation therefore never gets the confirmed record.
//!
//! With key order, a deposed leader must not repeat a record after its successor has moved on to the key's next record.
//! A successor therefore delivers nothing within [`LEASE`] of its load, and a fetch that has waited for records needs a
//! new lease when they come.

use std::ops::Range;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LeaderEpoch, Moment, Offset};

use super::{LEASE, SharePartition};
use crate::window::{Change, Span, Window};
use crate::{Attempts, DeliveryState, Effect, Refusal, StoreError, StoreReply, StoreRequest, Stored};

/// Allows for clocks whose rates differ by a tenth.
const LEASE_MARGIN: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Loading,
    FindingStart,
    /// The change `started` has set the start offset.
    Active {
        started: Change,
    },
    Closed(Refusal),
}

#[derive(Debug, Default)]
pub(super) struct Store {
    pub latest: Change,
    pub committed: Change,
    /// The change that the newest session waits for. Writing it reveals a reset.
    pub revalidation: Change,
    pub lease_end: Moment,
    /// When the leases of all earlier leaders have expired.
    pub confirms_from: Moment,
    /// Since when the coordinator has answered no request.
    pub failing_since: Option<Moment>,
    /// The offsets that the current step has finished.
    pub finished: Vec<(Range<Offset>, Change)>,
    state_epoch: Option<i32>,
    /// The version for the next write; `None` if a load must come first.
    version: Option<i64>,
    in_flight: Option<InFlight>,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    started: Moment,
    includes: Change,
}

impl Store {
    /// Notes that the state must be written.
    pub fn change(&mut self) -> Change {
        self.latest.0 += 1;
        self.latest
    }

    pub fn finish(&mut self, span: &mut Span) {
        span.finish();
        self.finish_offsets(span.offsets.clone());
    }

    pub fn finish_offsets(&mut self, offsets: Range<Offset>) {
        let change = self.change();
        self.finished.push((offsets, change));
    }

    pub fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }
}

impl SharePartition {
    pub(super) fn send_to_store(&mut self, effects: &mut Vec<Effect>) {
        if self.store.is_busy() || matches!(self.phase, Phase::FindingStart | Phase::Closed(_)) {
            return;
        }
        let request = match self.store.state_epoch.zip(self.store.version) {
            None => StoreRequest::Load {
                leader_epoch: self.leader_epoch,
            },
            Some((state_epoch, version)) if self.store.committed < self.store.latest || self.needs_lease() => {
                StoreRequest::Write {
                    state_epoch,
                    version,
                    state: self.window.to_stored(self.leader_epoch),
                }
            }
            Some(_) => return,
        };
        self.store.in_flight = Some(InFlight {
            started: self.now,
            includes: self.store.latest,
        });
        effects.push(Effect::Store(request));
    }

    pub(super) fn on_stored(&mut self, result: Result<StoreReply, StoreError>, effects: &mut Vec<Effect>) {
        let Some(request) = self.store.in_flight.take() else {
            return;
        };
        let failing_since = self.store.failing_since.or(Some(request.started));
        self.store.failing_since = failing_since.filter(|_| result == Err(StoreError::Unavailable));
        if result.is_ok() {
            self.store.lease_end = request.started + LEASE;
        }
        match result {
            Ok(StoreReply::Written) => {
                self.store.version = self.store.version.map(|version| version.wrapping_add(1));
                self.store.committed = request.includes;
            }
            Ok(StoreReply::Loaded(stored)) => {
                self.store.version = Some(stored.version);
                // Within a state epoch, the load succeeds only if no later leader has loaded. The state in memory is
                // then at least as new as the stored state, and the locks remain valid.
                if self.store.state_epoch != Some(stored.state_epoch) || is_planted(Bug::DropLocksOnReload) {
                    self.store.committed = request.includes;
                    self.adopt(&stored, effects);
                }
            }
            Err(StoreError::Stale | StoreError::Unavailable) => self.store.version = None,
            Err(StoreError::Refused(code)) => self.close(code, effects),
        }
    }

    /// With key order: when the leases of all earlier leaders expire, unless that moment has passed.
    pub(super) fn predecessor_deadline(&self) -> Option<Moment> {
        Some(self.store.confirms_from).filter(|end| self.order.is_some() && self.now < *end)
    }

    pub(super) fn track_due(&mut self) {
        let is_due = self.order.is_some()
            && self.predecessor_deadline().is_none()
            && self.deliverable(Attempts::Ordinary).is_some();
        if let Some(order) = &mut self.order {
            order.due_since = is_due.then(|| order.due_since.unwrap_or(self.now));
        }
    }

    pub(super) fn on_start_found(&mut self, start: Offset) {
        if self.phase == Phase::FindingStart {
            self.window.start = start.min(self.log.end).max(self.log.start);
            let started = if is_planted(Bug::KeepStartInMemory) {
                Change::default()
            } else {
                self.store.change()
            };
            self.phase = Phase::Active { started };
        }
    }

    /// Replaces the state in memory, after the first load or after a reset.
    fn adopt(&mut self, stored: &Stored, effects: &mut Vec<Effect>) {
        let reset = Refusal {
            code: ErrorCode::InvalidRecordState,
            message: "The group's offsets were reset.",
        };
        self.fail_unconfirmed(reset, effects);
        self.outdate_turn();
        self.dead_letter_writer.outdate();
        self.store.state_epoch = Some(stored.state_epoch);
        self.store.confirms_from = self.now + LEASE + LEASE_MARGIN;
        self.restart_order();
        let Some(state) = &stored.state else {
            (self.phase, self.window) = (Phase::FindingStart, Window::default());
            effects.push(Effect::FindStart);
            return;
        };
        let valid_end = self.valid_end(state);
        self.window = Window::restore(state, valid_end);
        self.restart_waits();
        if let Some(order) = self.order.as_mut().filter(|_| is_planted(Bug::ForgetKeysOnLoad)) {
            order.keys.scanned = self.window.end();
        }
        let stored_end = state.ranges.last().map_or(state.start, |range| range.offsets.end);
        let started = if stored_end > valid_end {
            self.store.change()
        } else {
            Change::default()
        };
        self.phase = Phase::Active { started };
    }

    /// The offset from which this log may differ from the log that the state refers to. The state reaches beyond this
    /// offset only after an unclean election, or after a reset beyond the log end.
    fn valid_end(&self, state: &DeliveryState) -> Offset {
        let later = self
            .epochs
            .entries()
            .iter()
            .find(|entry| entry.epoch > state.written_in);
        let later = later.filter(|_| state.written_in != LeaderEpoch::NONE);
        later.map_or(self.log.end, |entry| entry.start.min(self.log.end))
    }
}
