//! Decides when the next attempt at a recovery point begins, and how long it may hold commits.
//!
//! The possible loss peaks just before a point is committed, at the interval plus the time that this point has taken.

use std::time::Duration;

/// The first attempt holds commits for at most this long. A cut usually needs a few milliseconds of it.
const HOLD_FIRST: Duration = Duration::from_millis(250);
pub const HOLD_MAX: Duration = Duration::from_secs(2);
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Compaction and commits get some time between two rounds, however late the next point is.
const REST_MIN: Duration = Duration::from_millis(100);

/// The wait before the next attempt, when the newest point has this age and has taken this long.
pub fn wait(max_loss: Duration, age: Duration, took: Duration) -> Duration {
    let interval = (max_loss / 2).min(max_loss.saturating_sub(took.saturating_mul(3)));
    interval.max(took.saturating_add(REST_MIN)).saturating_sub(age)
}

/// The wait after so many failed attempts in a row. It is at least four times the hold that the last one has used.
pub fn retry_wait(max_loss: Duration, failures: u32, held: Duration) -> Duration {
    let doubled = RETRY_FIRST.saturating_mul(1 << failures.saturating_sub(1).min(16));
    let longest = (max_loss / 4).clamp(RETRY_FIRST, RETRY_MAX);
    doubled.min(longest).max(held.min(HOLD_MAX) * 4)
}

/// The limit of the hold, after so many holds have been too short.
pub fn hold(too_short: u32) -> Duration {
    (HOLD_FIRST * (1 << too_short.min(8))).min(HOLD_MAX)
}

/// The time between two sweeps. Each sweep lists all objects.
pub fn sweep_interval(max_loss: Duration, retention: Duration) -> Duration {
    (retention / 4).max(max_loss).min(Duration::from_secs(3600))
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    #[test]
    fn a_slow_round_begins_earlier() {
        let after = |took| wait(seconds(60), seconds(took), seconds(took));
        assert_eq!([after(1), after(12), after(70)], [seconds(29), seconds(12), REST_MIN]);
        assert_eq!(wait(seconds(60), seconds(31), seconds(1)), Duration::ZERO);
    }

    #[test]
    fn failing_attempts_leave_most_of_the_time_to_commits() {
        assert_eq!(retry_wait(seconds(60), 1, Duration::ZERO), RETRY_FIRST);
        assert_eq!(retry_wait(seconds(600), u32::MAX, Duration::ZERO), RETRY_MAX);
        assert_eq!(retry_wait(seconds(1), 9, hold(u32::MAX)), seconds(8));
        assert_eq!([hold(0), hold(1)], [HOLD_FIRST, HOLD_FIRST * 2]);
    }
}
