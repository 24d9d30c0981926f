//! Shares the [`Holdings`] of a group among the workers and the group's fetches.

use std::sync::Arc;

use klamm_sharing::{Holding, Holdings, SharePartition};
use klamm_types::{Moment, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The holdings of one group on all workers.
#[derive(Default)]
pub(crate) struct GroupHoldings {
    /// May be locked under a call's mutex, but not the other way round.
    pub holdings: Mutex<Holdings>,
    /// Tells the waiting fetches to check their admission.
    pub changed: Notify,
}

/// A share-partition's entry in the holdings of its group. Dropping the value removes the entry.
pub(crate) struct Reported {
    group: Arc<GroupHoldings>,
    partition: TopicPartition,
    holding: Arc<Holding>,
}

impl Reported {
    pub fn new(group: Arc<GroupHoldings>, partition: TopicPartition) -> Reported {
        Reported {
            group,
            partition,
            holding: Arc::default(),
        }
    }

    pub fn update(&mut self, now: Moment, core: &SharePartition) {
        let Some(holding) = core.holding_since(&self.holding) else {
            return;
        };
        self.holding = Arc::new(holding);
        if self
            .group
            .holdings
            .lock()
            .report(now, self.partition, Arc::clone(&self.holding))
        {
            self.group.changed.notify_waiters();
        }
    }
}

impl Drop for Reported {
    fn drop(&mut self) {
        self.group.holdings.lock().withdraw(self.partition, &self.holding);
        self.group.changed.notify_waiters();
    }
}
