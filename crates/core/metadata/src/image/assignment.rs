//! A partition's replica lists during and after a move.
//!
//! ```text
//!   original   1 2 3       the replication factor and the minimum ISR follow this list until the move finishes
//!   target       2 3 4
//!   replicas   1 2 3 4     every broker that hosts the partition
//! ```
//! After a change of target, `replicas` also keeps the in-sync members of the earlier target that the minimum ISR needs.

use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::node_ids;
use klamm_types::{NodeId, TopicPartition};

use super::content::ids;
use super::{Image, PartitionState};
use crate::config::{HISTORY_TOPIC, OFFSETS_TOPIC, min_isr_for};

/// A move in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The replicas before the move. A cancellation restores this list, however often the target has changed.
    pub original: Vec<NodeId>,
    pub target: Vec<NodeId>,
}

impl PartitionState {
    pub fn is_moving(&self) -> bool {
        self.reassignment.is_some()
    }

    /// The replicas before the current move, or all replicas if there is no move.
    pub fn original(&self) -> &[NodeId] {
        self.reassignment
            .as_ref()
            .map_or(&self.replicas, |lists| &lists.original)
    }

    /// The replicas after the current move, or all replicas if there is no move.
    pub fn target(&self) -> &[NodeId] {
        self.reassignment.as_ref().map_or(&self.replicas, |lists| &lists.target)
    }

    /// Whether the broker hosts the partition only because of the current move.
    pub fn is_adding(&self, broker: NodeId) -> bool {
        self.is_moving() && self.replicas.contains(&broker) && !self.original().contains(&broker)
    }

    /// The replicas that a cancellation would remove.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas.iter().copied().filter(|&broker| self.is_adding(broker))
    }

    /// The replicas that are removed when the move finishes.
    pub fn removing(&self) -> impl Iterator<Item = NodeId> + Clone {
        self.replicas
            .iter()
            .copied()
            .filter(|broker| !self.target().contains(broker))
    }

    /// A move changes the replication factor only when it finishes.
    pub fn replication_factor(&self) -> usize {
        self.original().len()
    }

    pub fn is_under_replicated(&self) -> bool {
        self.isr.len() < self.replication_factor()
    }

    /// The number of in-sync replicas that writes need: `min.insync.replicas`, capped at the replication factor.
    pub fn min_isr(&self, min_insync_replicas: i32) -> usize {
        min_isr_for(min_insync_replicas, self.original())
    }

    /// Whether a move has removed this broker's replica, so that the broker may delete its log.
    pub fn was_moved_from(&self, broker: NodeId) -> bool {
        self.former.contains(&broker)
    }

    pub(crate) fn has_assignment_of(&self, other: &PartitionState) -> bool {
        self.replicas == other.replicas && self.reassignment == other.reassignment && self.former == other.former
    }

    pub fn to_assignment(&self) -> schema::Assignment {
        let lists = self.reassignment.as_ref();
        schema::Assignment {
            replicas: ids(&self.replicas),
            original: lists.map(|lists| ids(&lists.original)).unwrap_or_default(),
            target: lists.map(|lists| ids(&lists.target)).unwrap_or_default(),
            former: ids(&self.former),
        }
    }

    pub(super) fn set_assignment(&mut self, message: &schema::Assignment) {
        self.replicas = node_ids(&message.replicas);
        self.former = node_ids(&message.former);
        self.reassignment = Reassignment::from_lists(&message.original, &message.target).map(Box::new);
    }
}

impl Reassignment {
    /// Messages have empty lists if there is no move.
    pub(crate) fn from_lists(original: &[i32], target: &[i32]) -> Option<Reassignment> {
        (!target.is_empty()).then(|| Reassignment {
            original: node_ids(original),
            target: node_ids(target),
        })
    }
}

impl Image {
    /// The group history partition of a `__consumer_offsets` partition, and vice versa. A coordinator writes to both
    /// partitions, so they share their replicas and their leader.
    pub fn companion(&self, key: TopicPartition) -> Option<TopicPartition> {
        let other = self.topic_by_name(match &*self.topic(key.topic)?.name {
            OFFSETS_TOPIC => HISTORY_TOPIC,
            HISTORY_TOPIC => OFFSETS_TOPIC,
            _ => return None,
        })?;
        other.partition(key.partition)?;
        Some(TopicPartition { topic: other.id, ..key })
    }

    pub(crate) fn is_group_history(&self, key: TopicPartition) -> bool {
        self.topic(key.topic).is_some_and(|topic| &*topic.name == HISTORY_TOPIC)
    }
}
