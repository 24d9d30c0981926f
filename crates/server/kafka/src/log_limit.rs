//! Keeps what any client can cause from filling the log.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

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

/// Lets the same line through once per interval, and a limited number of different ones.
#[derive(Debug)]
pub(crate) struct Repeats<Line> {
    logged: BTreeMap<Line, Instant>,
    /// When old ones were last looked for.
    swept: Option<Instant>,
}

impl<Line> Default for Repeats<Line> {
    fn default() -> Self {
        Self {
            logged: BTreeMap::new(),
            swept: None,
        }
    }
}

impl<Line: Ord> Repeats<Line> {
    pub const INTERVAL: Duration = Duration::from_secs(60);
    /// Different lines in this time.
    pub const LINES_MAX: usize = 1000;
    const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

    /// Whether the line is to be logged now.
    pub fn may_log(&mut self, now: Instant, line: Line) -> bool {
        let is_old = |logged: &Instant| now.saturating_duration_since(*logged) >= Self::INTERVAL;
        if self.logged.get(&line).is_some_and(|logged| !is_old(logged)) {
            return false;
        }
        let may_sweep = self
            .swept
            .is_none_or(|swept| now.saturating_duration_since(swept) >= Self::SWEEP_INTERVAL);
        if self.logged.len() >= Self::LINES_MAX && may_sweep {
            self.logged.retain(|_, logged| !is_old(logged));
            self.swept = Some(now);
        }
        if self.logged.len() >= Self::LINES_MAX {
            return false;
        }
        self.logged.insert(line, now);
        true
    }

    /// The lines that are remembered.
    #[cfg(test)]
    pub fn lines(&self) -> impl ExactSizeIterator<Item = &Line> {
        self.logged.keys()
    }
}
