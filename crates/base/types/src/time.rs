//! Two clocks: the wall clock for record timestamps, and the monotonic clock for timeouts.

use std::fmt;
use std::ops::{Add, Sub};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use time::OffsetDateTime;

/// Wall-clock time in milliseconds since 1970. It may jump. `-1` means none, as in Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub i64);

impl Timestamp {
    pub const NONE: Timestamp = Timestamp(-1);

    pub fn is_none(self) -> bool {
        self.0 < 0
    }

    /// Readable UTC time, such as `2026-11-27 18:18:03.123Z`.
    pub fn utc(self) -> String {
        if self.is_none() {
            return "(unknown time)".to_owned();
        }
        let Ok(time) = OffsetDateTime::from_unix_timestamp(self.0 / 1000) else {
            return format!("{self} ms after 1970");
        };
        let (hours, minutes, seconds) = time.to_hms();
        format!(
            "{} {hours:02}:{minutes:02}:{seconds:02}.{:03}Z",
            time.date(),
            self.0 % 1000
        )
    }
}

/// A time before 1970 becomes 0.
impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Timestamp {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Monotonic time in microseconds since an arbitrary start. Only differences are meaningful.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

impl Moment {
    /// The time since `earlier`. Zero if `earlier` is in the future.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

impl Add<Duration> for Moment {
    type Output = Moment;
    fn add(self, duration: Duration) -> Moment {
        Moment(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Moment {
    type Output = Moment;
    fn sub(self, duration: Duration) -> Moment {
        Moment(self.0.saturating_sub(micros(duration)))
    }
}
