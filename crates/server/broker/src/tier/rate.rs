//! Limits the bytes per second of all uploads, or of all downloads.

use std::time::Instant;

use crate::pace::turns::Turns;

pub struct RateLimit(tokio::sync::Mutex<Turns<()>>);

impl Default for RateLimit {
    fn default() -> RateLimit {
        RateLimit(tokio::sync::Mutex::new(Turns::new(0, Instant::now())))
    }
}

impl RateLimit {
    /// Pays in small parts, so that a new rate applies at once. A rate of 0 means no limit.
    pub async fn pay(&self, mut bytes: u64, current_rate: impl Fn() -> u64) {
        while bytes > 0 {
            let rate = current_rate();
            if rate == 0 {
                return;
            }
            let part = bytes.min(rate.div_ceil(10));
            bytes -= part;
            let mut turns = self.0.lock().await;
            turns.set_rate(rate);
            let mut due = turns.add((), part, Instant::now());
            while due.now.is_empty() {
                tokio::time::sleep(due.come_back_in.unwrap_or_default()).await;
                due = turns.come_back(Instant::now());
            }
        }
    }
}
