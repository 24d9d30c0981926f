//! The last changes of leaders, in-sync replicas and brokers, with their causes.
//!
//! The history is part of the image: every node fills it in the same way when it applies records, and snapshots contain
//! it. The history therefore outlives controllers, nodes and the start of the log. A topic could not hold the history,
//! because a topic is unwritable exactly when partitions have no leader. The history has a size limit, and begins at
//! metadata level 2, so its first entry is the same on every node.
//!
//! This file has the changes of brokers, and which nodes were the active controller. The others are:
//!
//! * `partitions`: the changes of partitions, in a compact form, because there are many;
//! * `texts`: evidence texts that many entries share;
//! * `snapshot`: conversion to records and back;
//! * `render`: entries as text.

mod losses;
mod partitions;
pub mod render;
mod snapshot;
#[cfg(test)]
mod tests;
mod texts;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use klamm_metadata_records::metadata::{self as schema, BrokerStep, Cause};
use klamm_types::{BrokerEpoch, NodeId, PartitionId, Timestamp, TopicId};

pub(crate) use partitions::Changed;
pub use partitions::{Leadership, PartitionEntry};
pub use snapshot::Unreadable;

use partitions::{PARTITION_ENTRIES_MAX, Ring};
use texts::Texts;

use crate::image::BrokerState;

/// How many changes are kept for each broker.
const BROKER_ENTRIES_MAX: usize = 64;
/// How many changes of controller are kept.
const CONTROLLER_ENTRIES_MAX: usize = 64;
/// How many unregistered brokers keep their history: those with the newest registrations.
const DEPARTED_MAX: usize = 16;

/// One change of a broker's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEntry {
    pub reason: Reason,
    pub broker_epoch: BrokerEpoch,
    pub step: BrokerStep,
}

/// A node became the active controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerEntry {
    pub reason: Reason,
    pub controller: NodeId,
    /// As in DescribeQuorum.
    pub term: u64,
}

/// Why something changed, from the decision in its record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    pub at: Timestamp,
    pub cause: Cause,
    /// The broker that caused the change.
    pub broker: Option<NodeId>,
    /// When that broker last worked, if it had stopped working.
    pub last_contact: Option<Timestamp>,
    /// What the controller had observed; may be empty.
    pub evidence: String,
}

/// All histories of one image.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct History {
    texts: Texts,
    partitions: BTreeMap<TopicId, Arc<BTreeMap<PartitionId, Ring>>>,
    brokers: BTreeMap<NodeId, Arc<VecDeque<BrokerEntry>>>,
    controllers: Arc<VecDeque<ControllerEntry>>,
}

impl Reason {
    pub(crate) fn from_message(decision: Option<&schema::Decision>) -> Reason {
        let missing = schema::Decision::default();
        let decision = decision.unwrap_or(&missing);
        Reason {
            at: Timestamp(decision.decided_at_ms),
            cause: decision.cause(),
            broker: decision.broker.map(NodeId),
            last_contact: decision.last_contact_at_ms.map(Timestamp),
            evidence: decision.evidence.clone(),
        }
    }

    fn to_message(&self) -> schema::Decision {
        schema::Decision {
            cause: self.cause.into(),
            evidence: self.evidence.clone(),
            decided_at_ms: self.at.0,
            broker: self.broker.map(|broker| broker.0),
            last_contact_at_ms: self.last_contact.map(|at| at.0),
        }
    }
}

impl BrokerEntry {
    /// The step that leads from one state of a registration to another.
    pub(crate) fn step(old: &BrokerState, new: &BrokerState) -> Option<BrokerStep> {
        match (old.fenced, new.fenced) {
            (false, true) => Some(BrokerStep::Fenced),
            (true, false) => Some(BrokerStep::Unfenced),
            _ if !old.in_controlled_shutdown && new.in_controlled_shutdown => Some(BrokerStep::Stopping),
            _ if !old.disk_full && new.disk_full => Some(BrokerStep::DiskFull),
            _ if old.disk_full && !new.disk_full => Some(BrokerStep::DiskFreed),
            _ if old.directories != new.directories => Some(BrokerStep::DirectoryFailed),
            _ => None,
        }
    }
}

impl History {
    pub(crate) fn broker_changed(&mut self, broker: NodeId, entry: BrokerEntry) {
        let entries = Arc::make_mut(self.brokers.entry(broker).or_default());
        push(entries, entry, BROKER_ENTRIES_MAX);
    }

    /// Called after a broker was unregistered; `registered` holds the remaining ones. If too many unregistered brokers
    /// have a history, the one with the oldest registration loses it.
    pub(crate) fn broker_departed<T>(&mut self, registered: &BTreeMap<NodeId, T>) {
        let departed = || self.brokers.iter().filter(|(id, _)| !registered.contains_key(id));
        if departed().count() <= DEPARTED_MAX {
            return;
        }
        let registration = |entries: &VecDeque<BrokerEntry>| entries.back().map(|entry| entry.broker_epoch);
        let oldest = departed().min_by_key(|(_, entries)| registration(entries));
        if let Some(id) = oldest.map(|(&id, _)| id) {
            self.brokers.remove(&id);
        }
    }

    pub(crate) fn controller_changed(&mut self, entry: ControllerEntry) {
        push(Arc::make_mut(&mut self.controllers), entry, CONTROLLER_ENTRIES_MAX);
    }

    /// By broker, oldest first.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = (NodeId, &BrokerEntry)> {
        let all = self.brokers.iter();
        all.flat_map(|(&id, entries)| entries.iter().map(move |entry| (id, entry)))
    }

    /// Oldest first.
    pub(crate) fn controllers(&self) -> &VecDeque<ControllerEntry> {
        &self.controllers
    }

    /// The first broken invariant, if any: limits, and the use counts of texts.
    pub(crate) fn violation(&self) -> Option<&'static str> {
        let mut uses: BTreeMap<u32, u32> = BTreeMap::new();
        for ring in self.partitions.values().flat_map(|rings| rings.values()) {
            let entries = ring.entries();
            if !(2..=PARTITION_ENTRIES_MAX + 1).contains(&entries.len()) {
                return Some("a partition has entries, within the limit");
            }
            for entry in entries.iter().filter(|entry| entry.text > 0) {
                *uses.entry(entry.text).or_default() += 1;
            }
        }
        if !self.texts.are_used(&uses) {
            return Some("the texts are exactly those that entries refer to");
        }
        let broker_entries_max = self.brokers.values().map(|entries| entries.len()).max();
        if broker_entries_max.is_some_and(|entries| !(1..=BROKER_ENTRIES_MAX).contains(&entries)) {
            return Some("a broker has entries, within the limit");
        }
        (self.controllers.len() > CONTROLLER_ENTRIES_MAX).then_some("the controllers are within the limit")
    }
}

fn push<T>(entries: &mut VecDeque<T>, entry: T, max: usize) {
    if entries.len() >= max {
        entries.pop_front();
    }
    entries.push_back(entry);
}
