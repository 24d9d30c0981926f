//! A node's time of day, checked against the other nodes' clocks.
//!
//! A clock that is ahead would expire data at once. A clock that is behind would stamp new data with an old time, which
//! the other nodes would then expire. So a node with a skewed clock expires nothing, and stamps with the majority's time.
//!
//! The majority's time advances with the monotonic clock, so a jump shows in the very next reading. If the majority itself
//! jumps forward, stamps follow it, but expiry stays paused for a while.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Instant, SystemTime};

use klamm_types::Timestamp;

const UNKNOWN: i64 = i64::MIN;
const UNCHECKED: i64 = i64::MAX;
/// Leaves room for the flag beside an origin, and for the two constants.
const ORIGIN_MAX: i64 = i64::MAX / 4;

/// Clones share the majority's time.
#[derive(Clone, Debug)]
pub struct WallClock {
    start: Instant,
    skew_max_ms: u64,
    /// One of the two constants, or the majority's time at `start` above one bit for [`Expiry::Delayed`]. A reader must
    /// never combine the origin of one comparison with the flag of another.
    followed: Arc<AtomicI64>,
}

/// Whether ages may be measured against the majority's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    Allowed,
    Delayed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WallTime {
    /// The system's time, or the majority's if the system's clock is skewed.
    pub time: Timestamp,
    /// How far the system's clock is ahead of the majority's. `None` while no majority is known.
    pub skew_ms: Option<i64>,
    /// Nothing may be deleted for its age.
    pub pauses_expiry: bool,
    system: Timestamp,
}

impl WallTime {
    /// The time against which ages are measured. While expiry is paused, that time is 1970, so nothing is old.
    pub fn for_expiry(self) -> Timestamp {
        if self.pauses_expiry { Timestamp(0) } else { self.time }
    }

    /// The later of the system's and the majority's time.
    pub fn latest(self) -> Timestamp {
        self.time.max(self.system)
    }
}

impl WallClock {
    /// Expiry is paused until [`WallClock::follow`] is called.
    pub fn new(skew_max_ms: u64) -> WallClock {
        WallClock {
            start: Instant::now(),
            skew_max_ms,
            followed: Arc::new(UNKNOWN.into()),
        }
    }

    /// The system's clock, without any check.
    pub fn unchecked() -> WallClock {
        let clock = WallClock::new(u64::MAX);
        clock.followed.store(UNCHECKED, Ordering::Relaxed);
        clock
    }

    pub fn skew_max_ms(&self) -> u64 {
        self.skew_max_ms
    }

    pub fn now(&self) -> WallTime {
        self.check(system_time(), Instant::now())
    }

    /// Compares a clock that showed `time` at `instant` with the majority's.
    pub fn check(&self, time: Timestamp, instant: Instant) -> WallTime {
        let (skew_ms, is_delayed) = match self.followed.load(Ordering::Relaxed) {
            UNKNOWN => (None, false),
            UNCHECKED => (Some(0), false),
            followed => (
                Some(self.origin_of(time, instant).0.saturating_sub(followed >> 1)),
                followed & 1 == 1,
            ),
        };
        let correction = skew_ms.filter(|skew| skew.unsigned_abs() > self.skew_max_ms);
        WallTime {
            time: Timestamp(time.0.saturating_sub(correction.unwrap_or(0))),
            skew_ms,
            pauses_expiry: skew_ms.is_none() || correction.is_some() || is_delayed,
            system: time,
        }
    }

    /// The time that a clock showed when this value was created, given that it showed `time` at `instant`.
    pub fn origin_of(&self, time: Timestamp, instant: Instant) -> Timestamp {
        let elapsed = instant.saturating_duration_since(self.start).as_millis();
        Timestamp(time.0.saturating_sub(i64::try_from(elapsed).unwrap_or(i64::MAX)))
    }

    /// The time that a clock with this origin shows now.
    pub fn time_of(&self, origin: Timestamp) -> Timestamp {
        let elapsed = self.start.elapsed().as_millis();
        Timestamp(origin.0.saturating_add(i64::try_from(elapsed).unwrap_or(i64::MAX)))
    }

    /// Sets the origin of the majority's clocks. A node without peers is its own majority.
    pub fn follow(&self, origin: Timestamp, expiry: Expiry) {
        let followed = (origin.0.clamp(-ORIGIN_MAX, ORIGIN_MAX) << 1) | i64::from(expiry == Expiry::Delayed);
        self.followed.store(followed, Ordering::Relaxed);
    }
}

/// Milliseconds since 1970, by this machine's clock alone.
pub fn system_time() -> Timestamp {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_jump_pauses_expiry_at_once_and_leaves_the_stamps_right() {
        let clock = WallClock::new(100);
        let read = |system| {
            let now = clock.check(Timestamp(system), clock.start + Duration::from_secs(1));
            (now.time.0, now.for_expiry().0, now.latest().0, now.skew_ms)
        };
        assert_eq!(read(6_000), (6_000, 0, 6_000, None));
        clock.follow(Timestamp(5_000), Expiry::Allowed);
        assert_eq!(read(6_100), (6_100, 6_100, 6_100, Some(100)));
        assert_eq!(read(9_000), (6_000, 0, 9_000, Some(3_000)));
        assert_eq!(read(1_000), (6_000, 0, 6_000, Some(-5_000)));
        clock.follow(Timestamp(8_000), Expiry::Delayed);
        assert_eq!(read(9_050), (9_050, 0, 9_050, Some(50)));
        assert_eq!(read(6_000), (9_000, 0, 9_000, Some(-3_000)));
    }
}
