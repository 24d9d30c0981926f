//! Brokers whose replica streams broke. A hint makes the controller check the broker, but does not fence it.
//!
//! Adding a hint never blocks, and there is at most one for each broker: while a hint about a broker epoch is waiting
//! or being sent, further broken streams of that broker add nothing.

use std::collections::BTreeMap;

use klamm_types::{BrokerEpoch, NodeId};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A broker that may have died.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Suspicion {
    pub broker: NodeId,
    pub broker_epoch: BrokerEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hint {
    Waiting(BrokerEpoch),
    UnderWay(BrokerEpoch),
}

impl Hint {
    fn epoch(self) -> BrokerEpoch {
        match self {
            Hint::Waiting(epoch) | Hint::UnderWay(epoch) => epoch,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Suspects {
    hints: Mutex<BTreeMap<NodeId, Hint>>,
    changed: Notify,
}

impl Suspects {
    pub fn note(&self, suspicion: Suspicion) {
        let Suspicion { broker, broker_epoch } = suspicion;
        let mut hints = self.hints.lock();
        if hints.get(&broker).is_none_or(|hint| hint.epoch() < broker_epoch) {
            hints.insert(broker, Hint::Waiting(broker_epoch));
            drop(hints);
            self.changed.notify_one();
        }
    }

    /// Waits for the next hint. It counts as being sent until `told` is called.
    pub async fn next(&self) -> Suspicion {
        loop {
            if let Some(suspicion) = self.try_take() {
                return suspicion;
            }
            self.changed.notified().await;
        }
    }

    fn try_take(&self) -> Option<Suspicion> {
        self.hints.lock().iter_mut().find_map(|(&broker, hint)| match *hint {
            Hint::Waiting(broker_epoch) => {
                *hint = Hint::UnderWay(broker_epoch);
                Some(Suspicion { broker, broker_epoch })
            }
            Hint::UnderWay(_) => None,
        })
    }

    /// The attempt to send the hint has ended, successfully or not.
    pub fn told(&self, suspicion: Suspicion) {
        let mut hints = self.hints.lock();
        if hints.get(&suspicion.broker) == Some(&Hint::UnderWay(suspicion.broker_epoch)) {
            hints.remove(&suspicion.broker);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(broker: i32, epoch: i64) -> Suspicion {
        Suspicion {
            broker: NodeId(broker),
            broker_epoch: BrokerEpoch(epoch),
        }
    }

    #[test]
    fn one_hint_about_a_broker_epoch_at_a_time() {
        let suspects = Suspects::default();
        suspects.note(of(2, 7));
        suspects.note(of(2, 7));
        suspects.note(of(1, 5));
        assert_eq!(suspects.try_take(), Some(of(1, 5)));
        assert_eq!(suspects.try_take(), Some(of(2, 7)));
        suspects.note(of(2, 7));
        assert_eq!(suspects.try_take(), None, "it is on its way");
        suspects.note(of(2, 6));
        assert_eq!(suspects.try_take(), None, "an older run of the broker says nothing");
        suspects.note(of(2, 8));
        suspects.told(of(2, 7));
        assert_eq!(suspects.try_take(), Some(of(2, 8)));
        suspects.told(of(2, 8));
        suspects.note(of(2, 8));
        assert_eq!(suspects.try_take(), Some(of(2, 8)), "its streams broke again");
    }
}
