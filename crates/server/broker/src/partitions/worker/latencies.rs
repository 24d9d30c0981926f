//! Collects the latencies that the worker's leaders have measured. An idle worker collects nothing, and keeps sleeping.

use std::time::Duration;

use klamm_replication::Latencies;
use klamm_types::Moment;

use super::Worker;
use crate::partitions::state::hosted::Slot;

/// Each of the controller's rounds sees several collections.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Collector {
    totals: Latencies,
    pub due: Option<Moment>,
}

impl Worker {
    pub(super) fn collect_latencies(&mut self) {
        let now = self.ctx.now.moment;
        if self.latencies.due.take_if(|due| *due <= now).is_some() {
            for partition in std::mem::take(&mut self.ctx.timed) {
                if let Some(Slot::Ready(hosted, _) | Slot::Truncating(hosted, _)) = self.slots.get_mut(&partition) {
                    hosted.replica.share_latencies(now, &mut self.latencies.totals);
                    hosted.is_timed = false;
                    self.ctx.note_latencies(hosted);
                }
            }
            self.ctx.shared.waits.add_replicas(self.latencies.totals.take());
        }
        if !self.ctx.timed.is_empty() {
            self.latencies.due.get_or_insert(now + INTERVAL);
        }
    }
}
