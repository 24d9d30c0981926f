//! The planner: computes the moves that take a cluster to a goal.
//!
//! Required moves come first: off draining brokers, and to a new replication factor. Balancing then evens out racks,
//! replica counts, disk usage and leaders, in that order. No phase undoes an earlier one, and all changes to a partition
//! are merged into one move. Space that a move frees is never counted, so the moves can run in any order.

mod balance;
mod disks;
mod draft;
mod leaders;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use klamm_types::{NodeId, TopicPartition};

pub use disks::{Disk, DiskLayout, DiskMove, DiskReason, Host, Resident};
use draft::Draft;

/// An index into [`Cluster::brokers`].
pub type BrokerIndex = usize;
/// An index into [`Cluster::partitions`].
pub type PartitionIndex = usize;

/// The planner's input.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub brokers: Vec<Broker>,
    /// Sorted by key.
    pub partitions: Vec<Partition>,
    /// The disks of the live brokers that have several. [`Host::plan`] places the replicas within each broker.
    pub hosts: BTreeMap<NodeId, Host>,
}

#[derive(Clone, Debug, Default)]
pub struct Broker {
    pub id: NodeId,
    /// A broker without a rack counts as a rack of its own.
    pub rack: Option<String>,
    pub role: Role,
    /// An open broker that is down is expected back soon. It gets a replica only if no live broker is as suitable.
    pub down: bool,
    /// 0 if unknown.
    pub capacity_bytes: u64,
    /// Required moves must add less than this.
    pub room_bytes: u64,
    /// With several disks, a replica must also be smaller than the largest room of one disk.
    pub disk_room_bytes: Option<u64>,
    /// The part of the room that only required moves may use.
    pub reserved_bytes: u64,
    /// How much data must leave to relieve the disk.
    pub excess_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    #[default]
    Open,
    /// Keeps its replicas but gets no new ones.
    Closed,
    /// Must give up all its replicas.
    Draining,
}

#[derive(Clone, Debug)]
pub struct Partition {
    pub key: TopicPartition,
    /// The preferred leader comes first. For a partition that is moving, this is the target.
    pub replicas: Vec<BrokerIndex>,
    /// The replicas that are in sync. They need no room, and are the last to be dropped.
    pub in_sync: Vec<BrokerIndex>,
    /// Targets of the current move that cannot complete their copy.
    pub failed_targets: Vec<BrokerIndex>,
    /// Replicas that must leave their disks, and fit on no other disk of their brokers.
    pub evicted: Vec<BrokerIndex>,
    /// The replication factor to reach.
    pub replication_factor: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// 2 if a companion partition moves along with this one, otherwise 1.
    pub weight: i64,
    pub movable: bool,
}

/// The optional work of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only the required moves.
    Required,
    /// Also even out the leaders of partitions that do not move.
    Leaders,
    /// Also move the excess off nearly full disks.
    Relief,
    /// Even out everything.
    Balance,
}

/// The planner's output.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The most urgent moves come first.
    pub moves: Vec<Move>,
    /// Partitions whose required move is impossible for now.
    pub blocked: Vec<PartitionIndex>,
    /// The number of partitions that end up in fewer racks although they keep their replication factor.
    pub racks_lost: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub partition: PartitionIndex,
    pub to: Vec<BrokerIndex>,
    pub reason: Reason,
}

/// The first reason for which a partition was changed, in order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    FailedTarget(NodeId),
    Drain(NodeId),
    Evicted(NodeId),
    ReplicationFactor,
    Relief(NodeId),
    Racks,
    Replicas,
    DiskUsage,
    Leaders,
}

/// Computes the moves. The same input always gives the same output.
pub fn plan(cluster: &Cluster, scope: Scope) -> Layout {
    let mut draft = Draft::new(cluster);
    let blocked = repair::make_required_moves(&mut draft);
    draft.withhold_reserves();
    match scope {
        Scope::Required | Scope::Leaders => {}
        Scope::Relief => repair::relieve_disks(&mut draft),
        Scope::Balance => {
            repair::spread_over_racks(&mut draft);
            balance::even_out(&mut draft);
        }
    }
    leaders::even_out(&mut draft, scope);
    draft.into_layout(blocked)
}

impl Cluster {
    pub fn partition(&self, key: TopicPartition) -> Option<&Partition> {
        let index = self.partitions.binary_search_by_key(&key, |partition| partition.key);
        Some(&self.partitions[index.ok()?])
    }

    pub fn broker(&self, id: NodeId) -> Option<&Broker> {
        self.brokers.iter().find(|broker| broker.id == id)
    }

    pub fn ids(&self, brokers: &[BrokerIndex]) -> Vec<NodeId> {
        brokers.iter().map(|&broker| self.brokers[broker].id).collect()
    }
}

impl Broker {
    /// Whether the broker takes part in balancing.
    pub fn is_available(&self) -> bool {
        self.role == Role::Open && !self.down
    }
}
