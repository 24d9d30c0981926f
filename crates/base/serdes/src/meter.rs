//! Limits the work of validating a payload. Its size alone does not: a few Avro bytes can declare billions of nulls.

use std::cell::Cell;

/// Every payload may take this many steps, and [`STEPS_PER_BYTE`] more for each of its bytes.
const STEPS_BASE: usize = 100_000;
const STEPS_PER_BYTE: usize = 256;
/// The caller is asked for an interruption after this many steps.
const POLL_STEPS: usize = 2048;

/// Why validation ended without a verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The payload has too many values, or is nested too deeply. Another attempt would end the same way.
    Limit,
    /// The caller has no time for this payload.
    Interrupted,
}

/// Counts the steps of one payload after another.
pub struct Meter<'a> {
    steps_left: Cell<usize>,
    since_poll: Cell<usize>,
    stopped: Cell<Option<Stop>>,
    is_interrupted: &'a dyn Fn() -> bool,
}

impl<'a> Meter<'a> {
    pub fn new(is_interrupted: &'a dyn Fn() -> bool) -> Meter<'a> {
        Meter {
            steps_left: Cell::new(0),
            since_poll: Cell::new(0),
            stopped: Cell::new(None),
            is_interrupted,
        }
    }

    /// Gives the next payload its own steps, so that its verdict does not depend on earlier payloads.
    pub fn begin(&self, payload_bytes: usize) {
        self.steps_left
            .set(payload_bytes.saturating_mul(STEPS_PER_BYTE).saturating_add(STEPS_BASE));
        self.stopped.set(None);
    }

    #[inline]
    pub fn spend(&self, steps: usize) -> Result<(), Stop> {
        let left = self.steps_left.get().checked_sub(steps);
        self.steps_left.set(left.ok_or_else(|| self.stop(Stop::Limit))?);
        self.since_poll.set(self.since_poll.get() + steps);
        if self.since_poll.get() < POLL_STEPS {
            Ok(())
        } else {
            self.poll()
        }
    }

    /// Asks the caller now, before work whose duration is unknown.
    pub fn poll(&self) -> Result<(), Stop> {
        self.since_poll.set(0);
        if (self.is_interrupted)() {
            Err(self.stop(Stop::Interrupted))
        } else {
            Ok(())
        }
    }

    /// Records and returns the reason.
    pub fn stop(&self, reason: Stop) -> Stop {
        self.stopped.set(Some(reason));
        reason
    }

    /// Set if the current payload's error is not a verdict.
    pub fn stopped(&self) -> Option<Stop> {
        self.stopped.get()
    }
}
