//! Keeps the offsets that a group's last reset has replaced, so that the reset can be undone.
//!
//! Kafka has no request for resetting a consumer group. A tool sends an OffsetCommit without a generation, and so does a
//! consumer that assigns its own partitions. `recognise` tells the two apart. A doubtful commit is kept as a *presumed*
//! reset beside the last *certain* one, and is dropped if its sender turns out to be a consumer. A consumer's further
//! commits write nothing here.
//!
//! A reset is kept until another one replaces it, or its group is removed.

mod recognise;
mod record;
#[cfg(test)]
mod resets_test;
mod undo;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use recognise::remember;
pub use recognise::{Activity, Sender, Undoable};
pub use record::{Certainty, Reset};
pub(crate) use record::{decode, encode};
pub(crate) use undo::undo;
pub use undo::{Described, DescribedPartition, Undo};

use crate::group::Change;
use crate::memory::sizes;
use crate::record::Record;

/// This many groups' tombstones fit into one decision even with the longest group id.
const ORPHANS_PER_TICK_MAX: usize = 32;

/// The resets of a shard.
#[derive(Clone, Debug, Default)]
pub(crate) struct Resets {
    groups: BTreeMap<String, BTreeMap<Certainty, Reset>>,
    /// The groups that have a reset, but no longer exist.
    orphans: BTreeSet<String>,
    /// The size of the resets' partitions.
    bytes: usize,
    /// The size of the keys of `groups`.
    name_bytes: usize,
}

impl Resets {
    pub fn apply(&mut self, group: &str, certainty: Certainty, value: Option<&Reset>) {
        let resets = self.groups.entry(group.to_owned()).or_insert_with(|| {
            self.name_bytes += sizes::text(group);
            BTreeMap::new()
        });
        self.bytes -= resets.remove(&certainty).as_ref().map_or(0, Reset::size);
        if let Some(reset) = value {
            self.bytes += reset.size();
            resets.insert(certainty, reset.clone());
        } else if resets.is_empty() {
            self.groups.remove(group);
            self.name_bytes -= sizes::text(group);
        }
    }

    /// The estimated memory.
    pub fn bytes(&self) -> usize {
        let trees = sizes::map(&self.groups) + self.groups.len() * sizes::node::<(Certainty, Reset)>();
        trees + self.name_bytes + sizes::heap(self.bytes)
    }

    pub fn group_exists(&mut self, group: &str) {
        self.orphans.remove(group);
    }

    pub fn group_is_gone(&mut self, group: &str) {
        if self.groups.contains_key(group) {
            self.orphans.insert(group.to_owned());
        } else {
            self.orphans.remove(group);
        };
    }

    pub fn has_orphans(&self) -> bool {
        !self.orphans.is_empty()
    }

    /// Tombstones for the resets of some removed groups.
    pub fn forget_orphans(&self) -> impl Iterator<Item = Change> {
        let groups = self.orphans.iter().take(ORPHANS_PER_TICK_MAX);
        let records = groups.flat_map(|group| {
            self.of(group)
                .map(|(certainty, _)| reset_record(group, certainty, None))
        });
        records.map(Change::Record)
    }

    /// A group's resets, the newest first.
    fn of(&self, group: &str) -> impl Iterator<Item = (Certainty, &Reset)> {
        let resets = self.groups.get(group).into_iter().flatten();
        resets.map(|(certainty, reset)| (*certainty, reset))
    }
}

fn reset_record(group: &str, certainty: Certainty, value: Option<Reset>) -> Record {
    let group = group.to_owned();
    Record::OffsetReset {
        group,
        certainty,
        value,
    }
}
