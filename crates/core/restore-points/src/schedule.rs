//! Decides when the next attempt at a restore point begins, and how long it may hold commits.
//!
//! The possible loss peaks just before a point is committed, at the interval plus the time that this point has taken.

use std::time::Duration;

/// The limit of a hold, unless the cluster has shown that it needs more. A hold ends as soon as the cut is read.
pub const HOLD_MIN: Duration = Duration::from_millis(250);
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

/// The wait after so many failed attempts in a row. It is at least twice the hold that the last one has used.
pub fn retry_wait(max_loss: Duration, failures: u32, held: Duration) -> Duration {
    let doubled = RETRY_FIRST.saturating_mul(1 << failures.saturating_sub(1).min(16));
    let longest = (max_loss / 4).clamp(RETRY_FIRST, RETRY_MAX);
    doubled.min(longest).max(held.min(HOLD_MAX) * 2)
}

/// The limit of the next hold, after a cut has taken this long. The limit falls slowly, so that a busy cluster does not
/// begin each point with attempts that fail.
pub fn next_hold(limit: Duration, took: Duration) -> Duration {
    (limit / 4 * 3).max(took.saturating_mul(2)).clamp(HOLD_MIN, HOLD_MAX)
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
        assert_eq!(retry_wait(seconds(1), 9, HOLD_MAX), seconds(4));
    }

    #[test]
    fn the_hold_rises_at_once_and_falls_slowly() {
        let ms = Duration::from_millis;
        let after = |limit, took| next_hold(ms(limit), ms(took)).as_millis();
        assert_eq!([after(250, 5), after(250, 300), after(600, 5000)], [250, 600, 2000]);
        assert_eq!(after(2000, 5), 1500);
    }
}
