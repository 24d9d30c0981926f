//! A share-partition's entries in the holdings of its broker, and in the observer's list of that broker's locks.

use std::sync::Arc;

use klamm_invariants::{Delivery, LastAttemptAlone};
use klamm_sharing::{Holding, Holdings, SharePartition};
use klamm_types::{Moment, TopicPartition};
use parking_lot::Mutex;

use crate::broker::Here;

/// Dropping the value removes the entries.
#[derive(Debug)]
pub struct Reported {
    holdings: Arc<Mutex<Holdings>>,
    observer: Arc<Mutex<LastAttemptAlone>>,
    partition: usize,
    id: TopicPartition,
    holding: Arc<Holding>,
}

impl Reported {
    pub fn new(here: &Here<'_>) -> Reported {
        Reported {
            holdings: Arc::clone(&here.host.share_holdings),
            observer: Arc::clone(&here.host.last_attempts),
            partition: here.partition,
            id: here.own.named.id,
            holding: Arc::default(),
        }
    }

    pub fn update(&mut self, now: Moment, core: &SharePartition) {
        if let Some(holding) = core.holding_since(&self.holding) {
            self.holding = Arc::new(holding);
            self.holdings.lock().report(now, self.id, Arc::clone(&self.holding));
        }
    }

    /// Tells the observer that the matching locks may have ended.
    pub fn end_locks(&self, matches: impl Fn(&Delivery) -> bool) {
        self.observer.lock().ended(self.partition, matches);
    }
}

impl Drop for Reported {
    fn drop(&mut self) {
        self.holdings.lock().withdraw(self.id, &self.holding);
        self.end_locks(|_| true);
    }
}
