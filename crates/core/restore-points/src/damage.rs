//! The losses that sweeps and verifications have found in the newest point, and that the next round repairs.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicPartition;

use crate::keys::ObjectId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// The objects and indexes that are missing or damaged.
    pub lost: BTreeMap<TopicPartition, BTreeSet<ObjectId>>,
    /// The point itself or its metadata are missing or damaged.
    pub metadata: bool,
    /// These partitions alone keep an old pack alive, and with it other partitions' deleted records.
    pub repack: BTreeSet<TopicPartition>,
}

impl Damage {
    /// Whether a round is due at once.
    pub fn is_urgent(&self) -> bool {
        self.metadata || !self.lost.is_empty()
    }

    pub fn add(&mut self, found: Damage) {
        for (partition, ids) in found.lost {
            self.lost.entry(partition).or_default().extend(ids);
        }
        self.metadata |= found.metadata;
        self.repack.extend(found.repack);
    }

    pub fn remove(&mut self, repaired: &Damage) {
        self.lost
            .retain(|partition, ids| repaired.lost.get(partition) != Some(ids));
        self.metadata &= !repaired.metadata;
        self.repack.retain(|partition| !repaired.repack.contains(partition));
    }
}
