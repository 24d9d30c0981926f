//! Whether a data directory still responds, for the callers that wait for its workers.
//!
//! A worker that hangs in a system call cannot drop its requests, so the callers must give up by themselves. A broker's
//! only directory is never judged: it has no other disk to protect.

use std::io;
use std::sync::OnceLock;
use std::thread::Thread;

use klamm_hosting::Condition;
use tokio::sync::watch;

const ENFILE: i32 = 23;
const EMFILE: i32 = 24;

/// How long a caller waits for a worker whose disk hangs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Patience {
    /// For a moment, because a read can be repeated and usually shares its response with other disks.
    Read,
    /// Until the leaders ask to be replaced.
    Write,
    /// Until the directory has failed.
    Endless,
}

impl Patience {
    fn limit(self) -> Condition {
        match self {
            Patience::Read => Condition::Stalled,
            Patience::Write => Condition::HeldUp,
            Patience::Endless => Condition::Failed,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Health {
    /// The broker has several directories.
    can_fail: bool,
    condition: watch::Sender<Condition>,
    failure: OnceLock<String>,
    /// The thread that probes the disk.
    pub prober: OnceLock<Thread>,
}

impl Health {
    pub fn new(directories: usize) -> Health {
        Health {
            can_fail: directories > 1,
            condition: watch::Sender::default(),
            failure: OnceLock::new(),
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

    /// Fails the directory, unless the error only shows a lack of space, memory or file descriptors.
    pub fn fail_for(&self, act: &str, error: &io::Error) {
        use io::ErrorKind::{OutOfMemory, QuotaExceeded, StorageFull};
        let is_shortage = matches!(error.kind(), StorageFull | QuotaExceeded | OutOfMemory)
            || matches!(error.raw_os_error(), Some(ENFILE | EMFILE));
        if !is_shortage {
            self.fail(format!("{act} failed: {error}"));
        }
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

    pub fn exhausts(&self, patience: Patience) -> bool {
        *self.condition.borrow() >= patience.limit()
    }

    pub async fn exhausted(&self, patience: Patience) {
        // The sender lives as long as `self`.
        let mut condition = self.condition.subscribe();
        let _ = condition.wait_for(|&condition| condition >= patience.limit()).await;
    }
}

/// Awaits `work`; `None` if the directory's condition exhausts the caller's patience first.
pub(crate) async fn patiently<T>(
    health: Option<&Health>,
    patience: Patience,
    work: impl Future<Output = T>,
) -> Option<T> {
    let Some(health) = health else {
        return Some(work.await);
    };
    tokio::select! {
        biased;
        done = work => Some(done),
        () = health.exhausted(patience) => None,
    }
}
