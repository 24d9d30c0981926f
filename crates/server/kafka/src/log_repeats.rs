//! Keeps a line that clients cause again and again from filling the log.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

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
