//! Ends the waits for absent replicas' logs after `klamm.election.wait.ms`.
//!
//! The waits use this controller's monotonic clock, so each wait begins again under a new active controller.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment, TopicPartition};

use super::Step;
use crate::decide::{Overlay, end_wait};

/// The number of ticks between two checks.
const CHECK_TICKS: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct ElectionWaits {
    since: BTreeMap<(TopicPartition, LeaderEpoch), Moment>,
    /// The index of the image in which the waiting partitions were found.
    index: u64,
    next_check: Moment,
}

impl ElectionWaits {
    /// Never shares an entry with a failover or a request.
    pub fn check(&mut self, step: &Step<'_>, overlay: &mut Overlay) {
        let (image, now) = (step.image, step.now.moment);
        if now < self.next_check || !overlay.records().is_empty() {
            return;
        }
        self.next_check = now + step.settings.tick_interval * CHECK_TICKS;
        if self.index != image.applied_index() {
            self.index = image.applied_index();
            let known = std::mem::take(&mut self.since);
            for (topic, partition, state) in image.partitions().filter(|(_, _, state)| image.awaits_logs(state)) {
                let key = (
                    TopicPartition {
                        topic: topic.id,
                        partition,
                    },
                    state.leader_epoch,
                );
                self.since.insert(key, known.get(&key).copied().unwrap_or(now));
            }
        }
        let wait = Duration::from_millis(image.election_wait_ms());
        for (&(key, _), _) in self.since.iter().filter(|&(_, &since)| now.since(since) >= wait) {
            end_wait(overlay, key);
        }
    }
}
