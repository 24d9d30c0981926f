//! Keeps a recurring problem from flooding the log.

use std::time::Duration;

use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(10);

/// Whether it is time to log the same problem again. `last_logged` is updated if so.
pub fn is_due(last_logged: &mut Option<Instant>) -> bool {
    let due = last_logged.is_none_or(|last| last.elapsed() > INTERVAL);
    if due {
        *last_logged = Some(Instant::now());
    }
    due
}
