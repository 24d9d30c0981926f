//! Logs how far the recovery of a data directory has come.

use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(2);

/// Waits for the results of `total` logs.
pub(super) fn collect<T>(results: &Receiver<T>, total: usize, directory: &Path) -> Vec<T> {
    let mut logs = Vec::with_capacity(total);
    if total == 0 {
        return logs;
    }
    let (path, began) = (directory.display(), Instant::now());
    let mut due = began;
    loop {
        if due <= Instant::now() {
            tracing::info!(%path, done = logs.len(), total, "recovering the logs");
            due = Instant::now() + INTERVAL;
        }
        match results.recv_timeout(due.saturating_duration_since(Instant::now())) {
            Ok(log) => logs.push(log),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    tracing::info!(%path, total, elapsed_ms = began.elapsed().as_millis(), "recovered the logs");
    logs
}
