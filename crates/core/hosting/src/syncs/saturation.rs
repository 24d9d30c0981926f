//! Measures the share of the recent time in which writers have queued for a disk.
//!
//! Group commit keeps even a fast disk busy all the time, so only long waits count.

use std::time::Duration;

use klamm_types::Moment;

/// A wait of this age has about a third of its first weight.
const MEMORY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct Saturation {
    share: f64,
    counted_to: Moment,
}

impl Saturation {
    /// A disk within its limits needs less time for a write.
    pub const WAIT_MIN: Duration = Duration::from_millis(10);

    /// Notes a wait that has just ended. Waits that overlap count once.
    pub fn waited(&mut self, now: Moment, took: Duration) {
        self.share = self.share(now) + 1.0 - weight(took.min(now.since(self.counted_to)));
        self.counted_to = self.counted_to.max(now);
    }

    /// From 0 to 1.
    pub fn share(&self, now: Moment) -> f64 {
        self.share * weight(now.since(self.counted_to))
    }
}

fn weight(age: Duration) -> f64 {
    (-age.div_duration_f64(MEMORY)).exp()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overlapping_waits_count_once_and_fade() {
        for (wait_ms, percent) in [(25, 25), (100, 100), (700, 100)] {
            let (mut saturation, mut now) = (Saturation::default(), Moment(0));
            for _ in 0..3000 {
                now = now + Duration::from_millis(100);
                saturation.waited(now, Duration::from_millis(wait_ms));
            }
            assert_eq!((100.0 * saturation.share(now)).round() as u32, percent);
            assert!(saturation.share(now + 3 * MEMORY) < 0.05);
        }
    }
}
