//! Reports the failed acknowledgements that the program does not learn about from their confirmations.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_types::LogLimit;
use parking_lot::Mutex;

use super::core::Kind;
use super::error::AcknowledgeError;

/// The failed acknowledgements of one consumer.
#[derive(Debug)]
pub(super) struct Failures {
    group: String,
    pub count: u64,
    /// The failures whose confirmations still exist, and have not been awaited.
    pending: BTreeMap<u64, (Kind, AcknowledgeError)>,
    /// The first failed accept or reject whose confirmation was dropped.
    ignored: Option<AcknowledgeError>,
    /// The number of ignored failures since the latest warning, and the newest of them.
    unlogged: Option<(u64, AcknowledgeError)>,
    log_limit: LogLimit,
}

/// A failure on its way to the program. Dropping it without [`Failed::observe`] logs a warning.
#[derive(Debug)]
pub(super) struct Failed {
    failures: Arc<Mutex<Failures>>,
    id: u64,
    error: AcknowledgeError,
}

impl Failures {
    pub fn new(group: String) -> Failures {
        Failures {
            group,
            count: 0,
            pending: BTreeMap::new(),
            ignored: None,
            unlogged: None,
            log_limit: LogLimit::default(),
        }
    }

    /// A failed accept or reject that the program has not seen.
    pub fn unobserved(&self) -> Option<AcknowledgeError> {
        let pending = self.pending.values().find(|(kind, _)| kind.finishes());
        self.ignored.or(pending.map(|(_, error)| *error))
    }

    fn ignore(&mut self, id: u64) {
        let Some((kind, error)) = self.pending.remove(&id) else {
            return;
        };
        self.ignored = self.ignored.or(kind.finishes().then_some(error));
        self.unlogged = Some((self.unlogged.map_or(1, |(count, _)| count + 1), error));
        if self.log_limit.may_log().is_some() {
            self.log();
        }
    }

    fn log(&mut self) {
        if let Some((count, error)) = self.unlogged.take() {
            tracing::warn!(
                group = self.group,
                count,
                ?error,
                "acknowledgements that nobody awaited have failed, so their records may be delivered again"
            );
        }
    }
}

impl Drop for Failures {
    fn drop(&mut self) {
        self.log();
    }
}

impl Failed {
    pub fn new(failures: &Arc<Mutex<Failures>>, kind: Kind, error: AcknowledgeError) -> Failed {
        let mut all = failures.lock();
        all.count += 1;
        let id = all.count;
        all.pending.insert(id, (kind, error));
        Failed {
            failures: Arc::clone(failures),
            id,
            error,
        }
    }

    pub fn observe(self) -> AcknowledgeError {
        self.failures.lock().pending.remove(&self.id);
        self.error
    }
}

impl Drop for Failed {
    fn drop(&mut self) {
        self.failures.lock().ignore(self.id);
    }
}
