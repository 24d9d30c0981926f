//! Grants turns of some bytes each, one after another, within a limit of bytes per second for all of them together.
//!
//! After a pause, a few turns are granted at once, so that a replica with almost nothing to catch up on does not wait.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use klamm_types::{Moment, TokenBucket};

/// How much may be granted at once after a pause, as time at the full rate.
const BURST: Duration = Duration::from_millis(20);
/// A higher rate takes effect after this time at the latest.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// Decides whose turn it is. The caller passes turns on, and calls `come_back` when it is told to.
#[derive(Debug)]
pub struct Turns<T> {
    /// 0: no limit.
    bytes_per_second: u64,
    waiting: VecDeque<(T, u64)>,
    bucket: TokenBucket,
    /// The start of the bucket's clock.
    began: Instant,
    /// A call of `come_back` is due.
    awaited: bool,
}

/// The turns that are granted now, and when to call `come_back` if others wait.
#[derive(Debug, PartialEq, Eq)]
pub struct Due<T> {
    pub now: Vec<(T, u64)>,
    pub come_back_in: Option<Duration>,
}

impl<T> Turns<T> {
    pub fn new(bytes_per_second: u64, now: Instant) -> Self {
        Self {
            bytes_per_second,
            waiting: VecDeque::new(),
            bucket: TokenBucket::empty(Moment(0), bytes_per_second as f64, BURST),
            began: now,
            awaited: false,
        }
    }

    /// Changes the rate for later turns.
    pub fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second;
    }

    /// Adds `who`, which waits for a turn of `bytes`.
    #[must_use]
    pub fn add(&mut self, who: T, bytes: u64, now: Instant) -> Due<T> {
        self.waiting.push_back((who, bytes));
        self.due(now)
    }

    /// The call that an earlier `Due` asked for.
    #[must_use]
    pub fn come_back(&mut self, now: Instant) -> Due<T> {
        self.awaited = false;
        self.due(now)
    }

    fn due(&mut self, now: Instant) -> Due<T> {
        let mut due = Vec::new();
        let now = Moment(0) + now.saturating_duration_since(self.began);
        self.bucket.set_rate(now, self.bytes_per_second as f64);
        let is_limited = self.bytes_per_second > 0;
        while (!is_limited || self.bucket.delay(now).is_zero())
            && let Some((who, bytes)) = self.waiting.pop_front()
        {
            if is_limited {
                self.bucket.take(now, bytes as f64);
            }
            due.push((who, bytes));
        }
        let come_back = !self.awaited && !self.waiting.is_empty();
        self.awaited |= come_back;
        Due {
            now: due,
            come_back_in: come_back.then(|| self.bucket.delay(now).min(WAIT_MAX)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn due<const N: usize>(now: [(char, u64); N], come_back_in: Option<Duration>) -> Due<char> {
        Due {
            now: now.into(),
            come_back_in,
        }
    }

    #[test]
    fn turns_are_taken_in_order_and_paid_for() {
        let begin = Instant::now() + Duration::from_secs(1);
        let mut turns = Turns::new(1_000_000, begin);
        // After a pause, 20 ms are free. A turn that exceeds them is granted as a whole.
        let now = begin + 50 * MS;
        assert_eq!(turns.add('a', 15_000, now), due([('a', 15_000)], None));
        assert_eq!(turns.add('b', 15_000, now), due([('b', 15_000)], None));
        assert_eq!(turns.add('c', 5_000, now), due([], Some(10 * MS)));
        assert_eq!(turns.add('d', 7_000, now), due([], None), "somebody comes back already");
        assert_eq!(turns.come_back(now + 10 * MS), due([('c', 5_000)], Some(5 * MS)));
        assert_eq!(turns.come_back(now + 15 * MS), due([('d', 7_000)], None));
        assert_eq!(turns.add('e', 1, now + 16 * MS), due([], Some(6 * MS)));
        assert_eq!(turns.come_back(now + 22 * MS), due([('e', 1)], None));
    }

    #[test]
    fn without_a_bound_nobody_waits() {
        let now = Instant::now();
        let mut turns = Turns::new(0, now);
        for _ in 0..100 {
            assert_eq!(turns.add('a', u64::MAX, now), due([('a', u64::MAX)], None));
        }
    }
}
