//! Summarises many waits in one figure that neither a single outlier nor many short waits can dominate.

use std::time::Duration;

/// A sum of waits. Each is weighted by its length, so [`Waits::typical`] is the length of the wait that an observer
/// would find in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    total_us: u64,
    squares: u128,
}

impl Waits {
    /// The inverse of [`Waits::total`] and [`Waits::typical`].
    pub fn from_parts(total: Duration, typical: Duration) -> Waits {
        Waits {
            total_us: microseconds(total),
            squares: u128::from(microseconds(total)) * u128::from(microseconds(typical)),
        }
    }

    pub fn add(&mut self, wait: Duration) {
        self.merge(Waits::from_parts(wait, wait));
    }

    pub fn merge(&mut self, other: Waits) {
        self.total_us = self.total_us.saturating_add(other.total_us);
        self.squares = self.squares.saturating_add(other.squares);
    }

    pub fn total(self) -> Duration {
        Duration::from_micros(self.total_us)
    }

    /// `None` if there was no wait.
    pub fn typical(self) -> Option<Duration> {
        let mean = self.squares.checked_div(u128::from(self.total_us))?;
        Some(Duration::from_micros(u64::try_from(mean).unwrap_or(u64::MAX)))
    }
}

impl FromIterator<Duration> for Waits {
    fn from_iter<I: IntoIterator<Item = Duration>>(all: I) -> Waits {
        let mut waits = Waits::default();
        all.into_iter().for_each(|wait| waits.add(wait));
        waits
    }
}

fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::iter::repeat_n;

    use super::*;

    #[test]
    fn a_wait_counts_by_its_share_of_the_time() {
        let typical_ms = |short, long_ms| {
            let all = repeat_n(5, short).chain([long_ms]).map(Duration::from_millis);
            all.collect::<Waits>().typical().map(|wait| wait.as_millis())
        };
        assert_eq!([typical_ms(200, 150), typical_ms(40, 800)], [Some(23), Some(641)]);
        assert_eq!(Waits::default().typical(), None);
        let longest = Waits::from_iter([Duration::MAX; 3]);
        assert_eq!(longest.typical(), Some(Duration::from_micros(u64::MAX)));
    }
}
