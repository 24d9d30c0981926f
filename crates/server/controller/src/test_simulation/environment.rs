//! The distances and disks of a simulated quorum. The first three environments are those of `klamm-faults`, and the others
//! are the supported extremes.

use std::time::Duration;

use klamm_types::NodeId;
use turmoil::Sim;

use super::node::name;

/// The node in the second region.
const DISTANT: NodeId = NodeId(3);
/// A pessimistic count: the store's writes get no help from a page cache.
const OPERATIONS_PER_SYNC: u32 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Environment {
    OneRack,
    ThreeZones,
    TwoRegions,
    OneDistantNode,
    AllDistant,
    SlowDisks,
    DistantWithSlowDisks,
}

impl Environment {
    pub const ALL: [Environment; 7] = [
        Environment::OneRack,
        Environment::TwoRegions,
        Environment::AllDistant,
        Environment::SlowDisks,
        Environment::OneDistantNode,
        Environment::ThreeZones,
        Environment::DistantWithSlowDisks,
    ];

    /// Even seeds run in one rack, where the most happens in a run.
    pub fn of_seed(seed: u64) -> Environment {
        if seed.is_multiple_of(2) {
            return Environment::OneRack;
        }
        let others = &Environment::ALL[1..];
        others[(seed / 2) as usize % others.len()]
    }

    /// Sets the latencies between the nodes, and the speed of all disks. Clients stay close to every node.
    pub fn apply(self, sim: &Sim<'_>, nodes: &[NodeId]) {
        super::with(|context| context.sync_time = self.sync_time());
        for (index, &one) in nodes.iter().enumerate() {
            for &other in &nodes[..index] {
                let delay = self.round_trip(one, other) / 2;
                if !delay.is_zero() {
                    sim.set_link_latency(name(one), name(other), delay);
                    sim.set_link_max_message_latency(name(one), name(other), delay + delay / 10);
                }
            }
        }
    }

    /// The longest round trip and a sync: about the time of one commit.
    pub fn commit_time(self) -> Duration {
        self.round_trip(NodeId(1), DISTANT) + self.sync_time()
    }

    fn round_trip(self, one: NodeId, other: NodeId) -> Duration {
        let is_far = one == DISTANT || other == DISTANT;
        Duration::from_millis(match self {
            Environment::OneRack | Environment::SlowDisks => 0,
            Environment::TwoRegions if is_far => 80,
            Environment::OneDistantNode if is_far => 200,
            Environment::ThreeZones | Environment::TwoRegions | Environment::OneDistantNode => 2,
            Environment::AllDistant | Environment::DistantWithSlowDisks => 200,
        })
    }

    fn sync_time(self) -> Duration {
        let operation = Duration::from_millis(match self {
            Environment::OneRack | Environment::OneDistantNode | Environment::AllDistant => 0,
            Environment::ThreeZones | Environment::TwoRegions => 1,
            Environment::SlowDisks | Environment::DistantWithSlowDisks => 100,
        });
        operation * OPERATIONS_PER_SYNC
    }
}
