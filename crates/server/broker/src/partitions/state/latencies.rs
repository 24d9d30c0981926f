//! The waits that workers and disk threads have measured, until the next heartbeat takes them to the controller.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_replication::ReplicaLatency;
use klamm_types::{NodeId, Waits};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct MeasuredWaits {
    pub replicas: Mutex<BTreeMap<NodeId, ReplicaLatency>>,
    pub syncs: Mutex<Waits>,
}

impl MeasuredWaits {
    pub fn add_replicas(&self, latencies: BTreeMap<NodeId, ReplicaLatency>) {
        let mut replicas = self.replicas.lock();
        for (node, latency) in latencies {
            replicas.entry(node).or_default().merge(latency);
        }
    }

    pub fn add_sync(&self, took: Duration) {
        self.syncs.lock().add(took);
    }
}
