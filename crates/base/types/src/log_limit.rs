//! Keeps frequent events from filling the log.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

const LOG_INTERVAL_MS: u64 = 1000;

/// Lets one log line through per interval and counts the suppressed ones.
#[derive(Debug)]
pub struct LogLimit {
    since: Instant,
    next_ms: AtomicU64,
    missed: AtomicU64,
}

impl Default for LogLimit {
    fn default() -> Self {
        Self {
            since: Instant::now(),
            next_ms: AtomicU64::new(0),
            missed: AtomicU64::new(0),
        }
    }
}

impl LogLimit {
    /// Returns how many lines were suppressed before this one, or `None` if this one is suppressed too.
    pub fn may_log(&self) -> Option<u64> {
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let next = self.next_ms.load(Ordering::Relaxed);
        let taken = now >= next
            && self
                .next_ms
                .compare_exchange(
                    next,
                    now.saturating_add(LOG_INTERVAL_MS),
                    Ordering::Relaxed,
                    Ordering::Relaxed,
                )
                .is_ok();
        if taken {
            return Some(self.missed.swap(0, Ordering::Relaxed));
        }
        self.missed.fetch_add(1, Ordering::Relaxed);
        None
    }
}
