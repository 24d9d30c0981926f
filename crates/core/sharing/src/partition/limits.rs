//! How far deliveries may run ahead of the start offset.
//!
//! As in Kafka, the window normally has a fixed number of offsets. With backoff or key order, one record can stay
//! unfinished for a long time, so the limits count unfinished records instead, however far apart they are.

use klamm_types::Offset;

use super::SharePartition;
use crate::window::{State, Window, length, plus};
use crate::{Settings, WINDOW_MAX};

/// Each unfinished record adds at most two ranges to the stored state.
const UNFINISHED_MAX: u64 = WINDOW_MAX as u64 / 2;

/// The numbers of records in the window.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    end: Offset,
    pub unfinished: u64,
    pub locked: u64,
    /// Records that wait for their backoff, or behind their key.
    pub held_back: u64,
}

impl Tally {
    fn of(window: &Window) -> Tally {
        let mut tally = Tally {
            end: window.end(),
            ..Tally::default()
        };
        for span in window.spans.iter().filter(|span| span.state != State::Finished) {
            let records = length(&span.offsets);
            tally.unfinished += records;
            match span.state {
                State::Locked { .. } => tally.locked += records,
                State::Waiting { .. } => tally.held_back += records,
                State::Available { .. } if span.is_blocked => tally.held_back += records,
                _ => {}
            }
        }
        tally
    }

    pub fn is_at_waiting_limit(&self, settings: &Settings) -> bool {
        self.held_back >= settings.waiting_max.into() || (self.held_back > 0 && self.unfinished >= UNFINISHED_MAX)
    }

    /// How many more records may join the window.
    pub fn room(&self, settings: &Settings) -> u64 {
        let in_flight = self.unfinished - self.held_back;
        let locks = u64::from(settings.record_locks_max).saturating_sub(in_flight);
        locks.min(self.room_in_batch(settings))
    }

    fn room_in_batch(&self, settings: &Settings) -> u64 {
        if self.is_at_waiting_limit(settings) {
            0
        } else {
            UNFINISHED_MAX.saturating_sub(self.unfinished)
        }
    }
}

impl SharePartition {
    pub(super) fn count_records(&mut self) {
        if self.settings.holds_records_back() {
            self.tally = Tally::of(&self.window);
        }
    }

    /// Records from this offset on are acquired only to complete a batch.
    pub(super) fn window_limit(&self) -> Offset {
        if self.settings.holds_records_back() {
            return plus(self.tally.end, self.tally.room(&self.settings));
        }
        let configured = plus(self.window.start, self.settings.record_locks_max);
        configured.max(self.window.end()).min(self.batch_limit())
    }

    /// Records from this offset on are not acquired at all.
    pub(super) fn batch_limit(&self) -> Offset {
        if self.settings.holds_records_back() {
            plus(self.tally.end, self.tally.room_in_batch(&self.settings))
        } else {
            plus(self.window.start, WINDOW_MAX)
        }
    }

    /// How many more records may be locked. Many backoffs can end at the same time.
    pub(super) fn free_locks(&self) -> u32 {
        if self.settings.holds_records_back() {
            u64::from(self.settings.record_locks_max).saturating_sub(self.tally.locked) as u32
        } else {
            u32::MAX
        }
    }
}
