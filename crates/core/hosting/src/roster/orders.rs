//! The roster's results: orders for the shell, and the other consequences of an image.

use std::sync::Arc;

use klamm_metadata::image::Topic;
use klamm_replication::PartitionView;
use klamm_types::{DirectoryId, NodeId, TopicId, TopicPartition};

#[cfg(doc)]
use super::Roster;
use crate::directory_move::Placement;
use crate::rates::Rates;

/// A partition and the name of its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedPartition {
    pub id: TopicPartition,
    pub name: Arc<str>,
}

/// Where an image came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageSource {
    /// Records of the metadata stream were applied to the previous image: a missing topic was deleted.
    Records,
    /// A snapshot replaced the previous image: the directories of a missing topic are renamed and kept, not deleted.
    Snapshot,
}

/// The fate of a released replica's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// The metadata prove that the replica was deleted or has moved: the directory is deleted.
    Delete,
    /// The metadata lack that proof: the directory is kept under another name.
    Stray,
}

/// An order for the shell. The orders for one partition MUST be carried out in sequence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Create an empty log in [`Roster::directory_of`], and start a replica with this view.
    Host(NamedPartition, Arc<PartitionView>),
    /// Start a replica with the log that recovery found in [`Roster::directory_of`].
    Adopt(NamedPartition, Arc<PartitionView>),
    /// Rename the folder of a log that recovery found and no replica uses. The shell MUST then call [`Roster::released`].
    Discard(DirectoryId, NamedPartition, Disposal),
    /// The replica's move to another data directory has begun, changed or ended.
    Place(TopicPartition, Placement),
    /// The partition's state or its topic's settings have changed.
    Update(TopicPartition, Arc<PartitionView>),
    /// Give the directory this name while the replica keeps running. The shell MUST then call [`Roster::renamed`].
    Rename(NamedPartition),
    /// Stop the replica and rename its directory. The shell MUST then call [`Roster::released`], even if the log was
    /// never open or the rename failed.
    Release(NamedPartition, Disposal),
}

impl Order {
    pub fn partition(&self) -> TopicPartition {
        match self {
            Order::Host(partition, _) | Order::Rename(partition) | Order::Release(partition, _) => partition.id,
            Order::Adopt(partition, _) | Order::Discard(_, partition, _) => partition.id,
            Order::Update(partition, _) | Order::Place(partition, _) => *partition,
        }
    }
}

/// The consequences of one image for this broker.
#[derive(Debug, Default)]
pub struct Changes {
    pub orders: Vec<Order>,
    /// New replicas that wait for their directory names. [`Roster::released`] returns their orders later.
    pub deferred: Vec<TopicPartition>,
    /// Topics that are new, or whose effective settings may have changed.
    pub configured: Vec<Arc<Topic>>,
    pub deleted: Vec<TopicId>,
    /// Brokers whose registration has changed.
    pub brokers: Vec<NodeId>,
    /// The broker's replication rates, if they have changed.
    pub rates: Option<Rates>,
    pub counts: LeaderCounts,
}

/// Changes to the partitions that this broker leads, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderCounts {
    pub leaderships: u64,
    pub isr_shrinks: u64,
    pub isr_expands: u64,
}

impl LeaderCounts {
    pub(super) fn add(&mut self, before: Option<&PartitionView>, after: &PartitionView) {
        self.leaderships += u64::from(before.is_none_or(|before| before.leader_epoch != after.leader_epoch));
        if let Some(before) = before {
            self.isr_shrinks += u64::from(!before.isr.is_subset(&after.isr));
            self.isr_expands += u64::from(!after.isr.is_subset(&before.isr));
        }
    }
}
