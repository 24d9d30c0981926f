//! Shares the rules of request faults between the control interface and the nodes' processes.

use klamm_kafka::{FaultStage, FaultSubject};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::events::unix_ms;
use super::nodes::look_again;
use super::orders::Watch;
use super::rules::Rules;

#[derive(Default)]
pub struct Faults {
    rules: Mutex<Rules>,
    watch: watch::Sender<Watch>,
    /// Wakes the readers of the trace.
    pub traced: Notify,
}

impl Faults {
    /// Uses the rules. If they need other requests afterwards, the nodes are told.
    pub fn with<T>(&self, use_rules: impl FnOnce(&mut Rules) -> T) -> T {
        let mut rules = self.rules.lock();
        let result = use_rules(&mut rules);
        let requests = rules.watched();
        self.watch.send_if_modified(|watch| {
            let differs = watch.requests != requests;
            if differs {
                (watch.version, watch.requests) = (watch.version + 1, requests);
            }
            differs
        });
        result
    }

    /// Adds a request to the trace, if one is running.
    pub fn trace(&self, stage: FaultStage, subject: &FaultSubject) {
        if let Some(tracer) = &mut self.rules.lock().tracer {
            tracer.note(unix_ms(), stage, subject);
            self.traced.notify_waiters();
        }
    }

    /// Resolves when the fault has been removed.
    pub async fn removal(&self, id: u64) {
        let since = tokio::time::Instant::now();
        while self.rules.lock().faults().any(|fault| fault.id == id) {
            look_again(since).await;
        }
    }

    pub fn watch(&self) -> watch::Receiver<Watch> {
        self.watch.subscribe()
    }
}
