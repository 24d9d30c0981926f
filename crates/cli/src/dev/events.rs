//! The recent events of a development cluster, which a failed test shows.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use klamm_control::{Event, EventKind};
use parking_lot::Mutex;

const EVENTS_MAX: usize = 10_000;
const TEXT_BYTES_MAX: usize = 1000;

#[derive(Default)]
pub struct Events {
    /// Oldest first.
    kept: Mutex<VecDeque<Event>>,
    follows_logs: AtomicBool,
}

/// The time in milliseconds since 1970.
pub fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl Events {
    pub fn note(&self, kind: EventKind, text: &str) {
        let mut kept = self.kept.lock();
        let event = Event {
            id: kept.back().map_or(1, |last| last.id + 1),
            at_ms: unix_ms(),
            kind,
            text: text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned(),
        };
        if kept.len() == EVENTS_MAX {
            kept.pop_front();
        }
        kept.push_back(event);
    }

    pub fn action(&self, text: &str) {
        self.note(EventKind::Action, text);
    }

    /// Log lines count from now on: those of the cluster's start are the same every time.
    pub fn follow_logs(&self) {
        self.follows_logs.store(true, Ordering::Relaxed);
    }

    pub fn log(&self, node: i32, line: &str) {
        if !self.follows_logs.load(Ordering::Relaxed) {
            return;
        }
        // The event has a time of its own.
        let timed = line.split_once("Z ").filter(|(time, _)| !time.contains(' '));
        let text = timed.map_or(line, |(_, text)| text.trim_start());
        let text = text.trim_start_matches("INFO ").trim_start_matches("DEBUG ");
        self.note(EventKind::Log, &format!("node {node}: {text}"));
    }

    pub fn select(&self, is_wanted: impl Fn(&Event) -> bool) -> Vec<Event> {
        self.kept
            .lock()
            .iter()
            .filter(|event| is_wanted(event))
            .cloned()
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_events_are_kept_with_their_ids() {
        let events = Events::default();
        events.log(1, "2026-01-01T00:00:00.000000Z  INFO starting");
        events.follow_logs();
        for _ in 0..EVENTS_MAX {
            events.action(&"ä".repeat(TEXT_BYTES_MAX));
        }
        events.log(2, "2026-01-01T00:00:01.000000Z  WARN disk space: low");
        let kept = events.select(|_| true);
        assert_eq!(
            (kept.len(), kept[0].id, kept[0].text.len()),
            (EVENTS_MAX, 2, TEXT_BYTES_MAX)
        );
        assert_eq!(kept[EVENTS_MAX - 1].text, "node 2: WARN disk space: low");
    }
}
