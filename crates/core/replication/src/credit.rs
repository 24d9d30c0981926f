//! The credit window of one subscription: how many bytes the leader may have in flight.
//!
//! A follower that is in sync gets the whole window at once, however many partitions its broker has. Unused credit costs
//! nothing, because the shells of both sides bound the bytes that are really queued. The window of a follower that is
//! behind grows with its progress, so that many of them cannot evade the catch-up pace with their first credit.

use std::time::Duration;

use klamm_types::Moment;

const FIRST_BYTES: u64 = 64 << 10;
/// A follower that catches up widens its window by its written bytes divided by this.
const GROWTH_DIVISOR: u64 = 4;
/// The usual window suits this round trip. A longer one gets a multiple.
const ROUND_TRIP: Duration = Duration::from_millis(20);
/// A larger window would exceed the lead that a leader allows itself.
const MULTIPLE_MAX: u128 = 4;

#[derive(Debug, Default)]
pub(crate) struct CreditWindow {
    subscribed_at: Moment,
    bytes: u64,
    bytes_max: u64,
}

impl CreditWindow {
    pub fn new(now: Moment, usual_bytes: u64) -> CreditWindow {
        CreditWindow {
            subscribed_at: now,
            bytes: usual_bytes.min(FIRST_BYTES),
            bytes_max: usual_bytes,
        }
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The leader's answer has taken one round trip.
    pub fn accepted(&mut self, now: Moment) {
        let multiple = now.since(self.subscribed_at).as_micros() / ROUND_TRIP.as_micros();
        self.bytes_max = self.bytes_max.saturating_mul(multiple.clamp(1, MULTIPLE_MAX) as u64);
    }

    /// Opens the whole window. Returns the additional credit.
    pub fn open(&mut self) -> u64 {
        self.widen(u64::MAX)
    }

    /// Returns the credit for written bytes, including the window's growth.
    pub fn renew(&mut self, written_bytes: u64) -> u64 {
        written_bytes + self.widen(written_bytes / GROWTH_DIVISOR)
    }

    fn widen(&mut self, wanted: u64) -> u64 {
        let added = wanted.min(self.bytes_max - self.bytes);
        self.bytes += added;
        added
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_with_progress_and_with_the_round_trip() {
        for (round_trip_ms, mebibytes) in [(0, 4), (39, 4), (40, 8), (200, 16)] {
            let mut window = CreditWindow::new(Moment(7), 4 << 20);
            window.accepted(Moment(7) + Duration::from_millis(round_trip_ms));
            assert_eq!((window.renew(4 << 10), window.bytes()), (5 << 10, 65 << 10));
            assert_eq!(window.open(), (mebibytes << 20) - (65 << 10));
            assert_eq!((window.renew(1000), window.open()), (1000, 0));
        }
    }
}
