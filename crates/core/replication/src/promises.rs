//! Checks those promises of the crate `invariants` that one replica can check alone, in builds with debug assertions:
//! all tests and development clusters. Release builds leave them out, because their cost grows with the number of
//! epochs.
//!
//! A broken promise stops the replica's thread; the cluster continues without it.

use klamm_invariants::{Broken, Held, HighWatermarkMonotonic, SingleLeaderPerEpoch, isr_superset};
use klamm_types::planted::is_any_planted;
use klamm_types::{HighWatermark, LeaderEpoch, NodeId};

/// The promises checked for one replica.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    leaders: SingleLeaderPerEpoch,
    marks: HighWatermarkMonotonic,
}

fn held<T>(result: Result<T, Broken>) {
    if let Err(broken) = result {
        // A planted bug tests the simulation's own checks, so it must get past this one.
        debug_assert!(is_any_planted(), "{broken}");
    }
}

impl Promises {
    /// Checks the leader that the metadata names for an epoch.
    pub fn elected(&mut self, epoch: LeaderEpoch, leader: Option<NodeId>) {
        if cfg!(debug_assertions)
            && let Some(leader) = leader
        {
            held(self.leaders.leads(epoch, leader, 0));
        }
    }

    /// Checks the high watermark of this replica while it leads.
    pub fn leads(&mut self, epoch: LeaderEpoch, high_watermark: HighWatermark) {
        if cfg!(debug_assertions) {
            held(self.marks.leads(epoch, high_watermark));
        }
    }
}

/// Checks a leader's new high watermark: at least `minimum` replicas, and the whole ISR, must hold the log up to it.
pub(crate) fn raised(high_watermark: HighWatermark, replicas: impl Iterator<Item = Held>, minimum: usize) {
    if cfg!(debug_assertions) {
        held(isr_superset(high_watermark, &replicas.collect::<Vec<_>>(), minimum));
    }
}
