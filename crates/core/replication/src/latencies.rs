//! How long each broker takes to store batches, over all partitions that one worker leads. The controller compares
//! these figures to find a slow broker.

use std::collections::BTreeMap;

use klamm_types::{Moment, NodeId, Waits};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicaLatency {
    /// From the leader's append until the replica has stored the batch.
    pub waits: Waits,
    /// The broker is demoted, and one of its replicas is not within the lag bound.
    pub is_behind: bool,
}

/// Filled by the replicas of a worker through [`crate::Replica::share_latencies`].
#[derive(Debug, Default)]
pub struct Latencies {
    pub(crate) new: BTreeMap<NodeId, ReplicaLatency>,
    /// When each broker last stored anything. On a narrow link, one partition can wait long for its turn.
    pub(crate) advanced: BTreeMap<NodeId, Moment>,
}

impl Latencies {
    /// The figures since the last call.
    pub fn take(&mut self) -> BTreeMap<NodeId, ReplicaLatency> {
        std::mem::take(&mut self.new)
    }
}

impl ReplicaLatency {
    pub fn merge(&mut self, other: ReplicaLatency) {
        self.waits.merge(other.waits);
        self.is_behind |= other.is_behind;
    }
}
