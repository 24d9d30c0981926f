//! Limits a broker to its share of a link's rate. The size of a response is unknown beforehand, so a fetch is charged
//! afterwards, and further fetches wait until the debt is paid.

use std::time::Duration;

use klamm_types::Moment;

const FETCH_BYTES_MIN: f64 = 1024.0;
const FETCH_BYTES_MAX: f64 = (8 << 20) as f64;
/// One fetch, and the credit of an idle link, are each limited to the bytes of this many seconds.
const BURST_SECONDS: f64 = 0.1;
/// The caller asks again after this many seconds at the latest.
const DELAY_SECONDS_MAX: f64 = 60.0;

#[derive(Debug, Default)]
pub struct Pacer {
    /// Bytes per second. `None` means no limit.
    rate: Option<f64>,
    debt: f64,
    paid_at: Moment,
}

impl Pacer {
    /// `share` is the fraction of the link's copying partitions that this broker leads. A rate of 0 means no limit.
    pub fn set_rate(&mut self, now: Moment, link_rate: u64, share: f64) {
        self.charge(now, 0);
        self.rate = Some(link_rate as f64 * share).filter(|&rate| rate > 0.0);
    }

    pub fn fetch_bytes(&self) -> i32 {
        let bytes = self.rate.map_or(FETCH_BYTES_MAX, |rate| rate * BURST_SECONDS);
        bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX) as i32
    }

    pub fn charge(&mut self, now: Moment, bytes: usize) {
        self.debt = self.rate.map_or(0.0, |rate| self.debt_at(now, rate) + bytes as f64);
        self.paid_at = now;
    }

    /// How long the next fetch must wait.
    pub fn delay(&self, now: Moment) -> Duration {
        let seconds = self.rate.map_or(0.0, |rate| self.debt_at(now, rate) / rate);
        Duration::from_secs_f64(seconds.clamp(0.0, DELAY_SECONDS_MAX))
    }

    fn debt_at(&self, now: Moment, rate: f64) -> f64 {
        (self.debt - rate * now.since(self.paid_at).as_secs_f64()).max(-rate * BURST_SECONDS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_keeps_to_its_share_and_follows_a_new_rate_at_once() {
        let (mut pacer, now) = (Pacer::default(), Moment(100_000_000));
        pacer.set_rate(Moment(0), 4_000_000, 0.25);
        assert_eq!((pacer.delay(now), pacer.fetch_bytes()), (Duration::ZERO, 100_000));
        pacer.charge(now, 2_100_000);
        assert_eq!(pacer.delay(now), Duration::from_secs(2));
        pacer.set_rate(now, 4_000_000, 0.5);
        assert_eq!(pacer.delay(now), Duration::from_secs(1));
        pacer.set_rate(now, 0, 0.5);
        assert_eq!((pacer.delay(now), pacer.fetch_bytes()), (Duration::ZERO, 8 << 20));
    }
}
