//! Delays expiry after the time that a node follows has jumped forward.
//!
//! Clocks that share a time server jump together, so a majority does not prove a jump right. The end of a suspension
//! looks just the same, so the delay must end by itself.

use klamm_types::Timestamp;

/// A jump that still delays expiry. Its times are on the clock that has jumped, so they stay valid across a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The sum of all steps since the delay began.
    pub size_ms: i64,
    /// The time right after the last step.
    pub seen: Timestamp,
    pub ends: Timestamp,
    /// Further steps cannot move the end beyond this time, so a machine that often sleeps still expires data.
    pub ends_max: Timestamp,
}

#[derive(Debug)]
pub struct JumpWatch {
    /// Steps up to this size are drift.
    step_max_ms: i64,
    delay_max_ms: i64,
    origin: Option<Timestamp>,
    jump: Option<Jump>,
}

impl JumpWatch {
    /// `stored` is the jump that the node's previous run left.
    pub fn new(step_max_ms: u64, delay_max_ms: u64, stored: Option<Jump>) -> JumpWatch {
        let signed = |ms| i64::try_from(ms).unwrap_or(i64::MAX);
        JumpWatch {
            step_max_ms: signed(step_max_ms),
            delay_max_ms: signed(delay_max_ms),
            origin: None,
            jump: stored,
        }
    }

    /// The origin that was observed last.
    pub fn origin(&self) -> Option<Timestamp> {
        self.origin
    }

    /// Notes the origin that the node follows, and the time that this origin gives. Returns the jump that delays expiry.
    pub fn observe(&mut self, origin: Timestamp, now: Timestamp) -> Option<Jump> {
        let before = self.origin.replace(origin).unwrap_or(origin);
        let step_ms = origin.0.saturating_sub(before.0);
        // A clock that was set back while the node was stopped has stepped at least this far.
        let unseen_ms = self.jump.map_or(0, |jump| now.0.saturating_sub(jump.seen.0).min(0));
        if let Some(step_ms) = [step_ms, unseen_ms]
            .into_iter()
            .find(|ms| ms.saturating_abs() > self.step_max_ms)
        {
            self.jump = Some(self.after_step(step_ms, now));
        }
        self.jump = self.jump.filter(|jump| {
            let left_ms = jump.ends.0.saturating_sub(now.0);
            jump.size_ms > self.step_max_ms && left_ms > 0 && self.delay_max_ms > 0
        });
        self.jump
    }

    fn after_step(&self, step_ms: i64, now: Timestamp) -> Jump {
        let size_ms = self.jump.map_or(0, |jump| jump.size_ms).saturating_add(step_ms);
        let ends_max = match self.jump {
            Some(jump) => later(jump.ends_max, step_ms),
            None => later(now, self.delay_max_ms.saturating_mul(2)),
        };
        Jump {
            size_ms,
            seen: now,
            // A wait as long as the jump suffices: the data that the jump has aged is then really that old.
            ends: later(now, size_ms.min(self.delay_max_ms)).min(ends_max),
            ends_max,
        }
    }
}

fn later(time: Timestamp, ms: i64) -> Timestamp {
    Timestamp(time.0.saturating_add(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each reading is the monotonic time and the origin. Returns how much of the delay is left at each reading.
    fn delays(watch: &mut JumpWatch, readings: &[(i64, i64)]) -> Vec<i64> {
        let left = readings.iter().map(|&(elapsed, origin)| {
            let now = Timestamp(origin.saturating_add(elapsed));
            watch
                .observe(Timestamp(origin), now)
                .map_or(0, |jump| jump.ends.0 - now.0)
        });
        left.collect()
    }

    #[test]
    fn a_forward_jump_delays_expiry_for_a_limited_time() {
        for (story, readings, expected) in [
            ("drift", [(0, 0), (1, 10), (2, 20), (3, 10)], [0, 0, 0, 0]),
            ("backward", [(0, 0), (1, -900), (2, -900), (3, i64::MIN)], [0, 0, 0, 0]),
            ("lasting", [(0, 0), (1, 900), (100, 900), (101, 900)], [0, 100, 1, 0]),
            ("short sleep", [(0, 0), (1, 30), (30, 30), (31, 30)], [0, 30, 1, 0]),
            ("corrected", [(0, 0), (1, 900), (2, 500), (3, 5)], [0, 100, 100, 0]),
            (
                "many sleeps",
                [(0, 0), (0, 900), (90, 1800), (180, 2700)],
                [0, 100, 100, 20],
            ),
        ] {
            assert_eq!(
                delays(&mut JumpWatch::new(10, 100, None), &readings),
                expected,
                "{story}"
            );
        }
        assert_eq!(delays(&mut JumpWatch::new(10, 0, None), &[(0, 0), (1, 900)]), [0, 0]);
    }

    #[test]
    fn a_restart_keeps_the_delay_unless_the_clock_was_corrected() {
        let mut watch = JumpWatch::new(10, 100, None);
        delays(&mut watch, &[(0, 0), (0, 900)]);
        let restarted = |readings: &[(i64, i64)]| delays(&mut JumpWatch::new(10, 100, watch.jump), readings);
        assert_eq!(restarted(&[(0, 940), (1, 40)]), [60, 0]);
        assert_eq!(restarted(&[(0, 5)]), [0]);
        assert_eq!(restarted(&[(0, 800), (1, 800)]), [100, 99]);
        assert_eq!(restarted(&[(0, 1000)]), [0]);
    }
}
