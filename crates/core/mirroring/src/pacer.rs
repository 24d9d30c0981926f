//! Limits a broker to its share of a link's rate. The size of a response is unknown beforehand, so a fetch is charged
//! afterwards, and further fetches wait until the debt is paid.

use std::time::Duration;

use klamm_types::{Moment, TokenBucket};

const FETCH_BYTES_MIN: f64 = 1024.0;
const FETCH_BYTES_MAX: f64 = (8 << 20) as f64;
/// One fetch, and the credit of an idle link, are each limited to the bytes of this time.
const BURST: Duration = Duration::from_millis(100);
/// The caller asks again after this time at the latest.
const DELAY_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Pacer {
    /// `None` means no limit.
    bucket: Option<TokenBucket>,
}

impl Pacer {
    /// `share` is the fraction of the link's copying partitions that this broker leads. A rate of 0 means no limit.
    pub fn set_rate(&mut self, now: Moment, link_rate: u64, share: f64) {
        let rate = link_rate as f64 * share;
        self.bucket
            .get_or_insert(TokenBucket::empty(now, rate, BURST))
            .set_rate(now, rate);
        self.bucket = self.bucket.filter(|_| rate > 0.0);
    }

    pub fn fetch_bytes(&self) -> i32 {
        let bytes = self
            .bucket
            .map_or(FETCH_BYTES_MAX, |bucket| bucket.rate() * BURST.as_secs_f64());
        bytes.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX) as i32
    }

    pub fn charge(&mut self, now: Moment, bytes: usize) {
        if let Some(bucket) = &mut self.bucket {
            bucket.take(now, bytes as f64);
        }
    }

    /// How long the next fetch must wait.
    pub fn delay(&self, now: Moment) -> Duration {
        self.bucket
            .map_or(Duration::ZERO, |bucket| bucket.delay(now).min(DELAY_MAX))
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
