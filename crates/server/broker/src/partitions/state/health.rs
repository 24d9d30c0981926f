//! Whether a data directory still responds, for the callers that wait for its workers.
//!
//! A worker that hangs in a system call cannot drop its requests, so the callers must give up by themselves. A broker's
//! only directory is never judged: it has no other disk to protect.

use std::io;
use std::ops::RangeInclusive;
use std::sync::OnceLock;
use std::thread::Thread;
use std::time::{Duration, Instant};

use klamm_hosting::Condition;
use klamm_log::disk::is_shortage;
use parking_lot::Mutex;
use tokio::sync::watch;

/// A directory fails once its errors have gone on for this long. Until then, only the affected replicas stop.
const ERRORS_TIME_MIN: Duration = Duration::from_millis(1500);
/// Errors that are further apart are unrelated.
const ERRORS_GAP_MAX: Duration = Duration::from_secs(10);

/// How long a caller waits for a worker whose disk hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HangTolerance {
    /// For a moment, because a read can be repeated and usually shares its response with other disks.
    Read,
    /// Until the leaders ask to be replaced.
    Write,
    /// Until the directory has failed.
    Endless,
}

impl HangTolerance {
    fn limit(self) -> Condition {
        match self {
            HangTolerance::Read => Condition::Stalled,
            HangTolerance::Write => Condition::HeldUp,
            HangTolerance::Endless => Condition::Failed,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Health {
    /// The broker has several directories.
    can_fail: bool,
    condition: watch::Sender<Condition>,
    failure: OnceLock<String>,
    /// The times of the first and the latest error of a series.
    errors: Mutex<Option<RangeInclusive<Instant>>>,
    /// The thread that probes the disk.
    pub prober: OnceLock<Thread>,
}

impl Health {
    pub fn new(directories: usize) -> Health {
        Health {
            can_fail: directories > 1,
            condition: watch::Sender::default(),
            failure: OnceLock::new(),
            errors: Mutex::default(),
            prober: OnceLock::new(),
        }
    }

    /// Why the directory has failed. It then stays offline until the next start.
    pub fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    pub fn has_failed(&self) -> bool {
        self.failure.get().is_some()
    }

    pub fn fail(&self, reason: String) {
        if self.can_fail && self.failure.set(reason).is_ok() {
            self.condition.send_replace(Condition::Failed);
        }
    }

    /// Fails the directory if it has vanished, or if errors persist. A lack of space, memory or descriptors never counts.
    pub fn fail_for(&self, act: &str, error: &io::Error) {
        use io::ErrorKind::{NotFound, OutOfMemory, QuotaExceeded, StorageFull};
        if matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory) || is_shortage(error) {
            return;
        }
        if error.kind() == NotFound || self.errors_persist(Instant::now()) {
            self.fail(format!("{act} failed: {error}"));
        }
    }

    /// Notes an error.
    fn errors_persist(&self, now: Instant) -> bool {
        let mut errors = self.errors.lock();
        let series = errors.take().filter(|series| now - *series.end() <= ERRORS_GAP_MAX);
        let first = series.map_or(now, |series| *series.start());
        *errors = Some(first..=now);
        now - first >= ERRORS_TIME_MIN
    }

    /// Probes the disk now, because an operation on one log has failed.
    pub fn suspect(&self) {
        if let Some(prober) = self.prober.get() {
            prober.unpark();
        }
    }

    /// Changes the condition of a directory that has not failed.
    pub fn set(&self, newer: Condition) {
        self.condition
            .send_if_modified(|known| *known != Condition::Failed && std::mem::replace(known, newer) != newer);
    }

    pub fn exhausts(&self, tolerance: HangTolerance) -> bool {
        *self.condition.borrow() >= tolerance.limit()
    }

    pub async fn exhausted(&self, tolerance: HangTolerance) {
        // The sender lives as long as `self`.
        let mut condition = self.condition.subscribe();
        let _ = condition.wait_for(|&condition| condition >= tolerance.limit()).await;
    }
}

/// Awaits `work`; `None` if the directory's condition exhausts the caller's tolerance first.
pub(crate) async fn unless_hung<T>(
    health: Option<&Health>,
    tolerance: HangTolerance,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Some(health) = health else {
        return Some(work.await);
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = health.exhausted(tolerance) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_series_of_errors_fails_a_directory() {
        let (health, start) = (Health::new(2), Instant::now());
        let verdicts = [0, 1, 60, 61, 62].map(|seconds| health.errors_persist(start + Duration::from_secs(seconds)));
        assert_eq!(verdicts, [false, false, false, false, true]);
    }
}
