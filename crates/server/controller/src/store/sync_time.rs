//! The time that the store's disk needs to make a change durable. Votes and appends wait for it, so deadlines allow for it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// A longer sync counts as this one: the quorum should replace a leader whose disk has stalled, not wait for it.
const SYNC_TIME_MAX: Duration = Duration::from_secs(1);

/// The duration of the last sync. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct SyncTime(Arc<Mutex<Duration>>);

impl SyncTime {
    pub fn get(&self) -> Duration {
        *self.0.lock()
    }

    pub fn record(&self, took: Duration) {
        *self.0.lock() = took.min(SYNC_TIME_MAX);
    }
}
