//! Why groups rebalanced and members were removed: entries of the topic `__klamm_group_history`.
//!
//! The topic is compacted. Each group has a fixed number of keys (slots) in it, which its entries reuse in turn. The
//! topic thus keeps the last entries of every group and does not grow with time. Entries may be lost. [`History`]
//! chooses the slots.
//!
//! * [`bytes`]: the encoding of an entry;
//! * [`render`]: entries as text;
//! * [`unowned`]: finds partitions that have had no owner for too long.

pub mod bytes;
#[cfg(test)]
mod history_test;
pub mod render;
pub mod unowned;

use std::collections::{BTreeMap, BTreeSet};

use ::bytes::Bytes;
use klamm_types::Timestamp;
use serde::{Deserialize, Serialize};

use self::bytes::{Numbered, Unreadable, key, read_key};
use crate::memory::sizes;
pub use unowned::Watch;

/// The entries of one group, from the records of its partition.
#[derive(Debug, Default)]
pub struct GroupEntries(BTreeMap<u32, Numbered>);

impl GroupEntries {
    /// Takes a record of the topic. They must come in the order of the log; those of other groups are skipped.
    pub fn replay(&mut self, group: &str, key: &[u8], value: Option<&[u8]>) {
        let Some((slot, _)) = read_key(key).filter(|(_, name)| name == group) else {
            return;
        };
        match value.and_then(|value| Numbered::from_bytes(key, value).ok()) {
            Some(entry) => drop(self.0.insert(slot, entry)),
            // Deleted, or replaced by an entry in a newer format.
            None => drop(self.0.remove(&slot)),
        }
    }

    /// Oldest first.
    pub fn finish(self) -> Vec<Entry> {
        let mut entries: Vec<Numbered> = self.0.into_values().collect();
        entries.sort_by_key(|numbered| numbered.number);
        entries.into_iter().map(|numbered| numbered.entry).collect()
    }
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub group: String,
    pub at: Timestamp,
    pub happened: Happened,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Happened {
    MemberJoined {
        member: String,
        client_id: String,
        client_host: String,
    },
    /// The member sent LeaveGroup or its KIP-848 equivalent.
    MemberLeft {
        member: String,
        reason: Option<String>,
    },
    MemberRemoved {
        member: String,
        cause: Removal,
    },
    RebalanceStarted {
        cause: String,
    },
    /// With the time since the rebalance started, and the new generation.
    RebalanceEnded {
        generation: i32,
        members: usize,
        took_ms: i64,
    },
    /// A streams group's topics are missing or have the wrong partition counts.
    NotReady {
        cause: String,
    },
    /// A streams group has new targets. `moved` counts the active tasks with a new owner.
    TasksAssigned {
        active: usize,
        standby: usize,
        moved: usize,
        #[serde(default)]
        warmup: usize,
    },
    /// A member of a streams group has asked the whole application to stop.
    ShutdownRequested {
        member: String,
    },
    /// Partitions with committed offsets have had no owner for some time.
    Unowned {
        topic: String,
        partitions: Vec<i32>,
        #[serde(with = "bytes::milliseconds", rename = "since_ms")]
        since: Timestamp,
    },
}

/// Why the coordinator removed a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Removal {
    SessionExpired,
    /// It did not join again in time.
    RebalanceTimedOut,
    /// It did not send SyncGroup in time.
    SyncTimedOut,
    /// It did not give up its partitions in time.
    RevocationTimedOut,
    /// Another process took its instance id.
    Replaced,
    /// An operator removed it.
    Administered,
    /// It rejoined when the group was already full.
    GroupFull,
    /// It was away as a static member when its streams group took a new topology.
    TopologyChanged,
}

impl Removal {
    /// Text that follows "removed:".
    pub fn sentence(self) -> &'static str {
        match self {
            Removal::SessionExpired => "no heartbeat within its session timeout",
            Removal::RebalanceTimedOut => "it did not join the rebalance in time",
            Removal::SyncTimedOut => "it did not request its assignment in time",
            Removal::RevocationTimedOut => "it did not revoke its partitions in time",
            Removal::Replaced => "another process took its instance id",
            Removal::Administered => "an operator requested it",
            Removal::GroupFull => "the group was already full when it rejoined",
            Removal::TopologyChanged => "the application restarted with another topology",
        }
    }
}

/// The slots of all groups of one coordinator, with the number and time of each entry but not its content. Loaded from
/// the topic by `replay`; afterwards it also counts entries that are not written yet.
#[derive(Clone, Debug)]
pub struct History {
    /// How many entries a group keeps.
    slots: u32,
    groups: BTreeMap<String, Slots>,
    bytes: usize,
}

/// By slot: the entry's number and when it was written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Slots {
    taken: BTreeMap<u32, (u64, Timestamp)>,
}

impl Slots {
    fn bytes(&self, group: &str) -> usize {
        if self.taken.is_empty() {
            return 0;
        }
        sizes::entry::<(String, Slots)>() + sizes::text(group) + sizes::map(&self.taken)
    }
}

impl History {
    /// `slots` is how many entries each group keeps; at least one.
    pub fn new(slots: u32) -> History {
        History {
            slots: slots.max(1),
            groups: BTreeMap::new(),
            bytes: 0,
        }
    }

    /// Loads a record of the topic. Records must come in log order.
    pub fn replay(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Unreadable> {
        match value {
            Some(value) => {
                let read = Numbered::from_bytes(key, value)?;
                self.take(&read);
            }
            None => {
                let (slot, group) = read_key(key).ok_or(Unreadable::Key)?;
                self.free(&group, slot);
            }
        }
        Ok(())
    }

    /// Returns the record of a new entry. If all slots are taken, it replaces the group's oldest entry.
    pub fn append(&mut self, entry: &Entry) -> (Bytes, Bytes) {
        let slots = self.groups.get(&entry.group);
        let last = slots.and_then(|slots| slots.taken.values().map(|(number, _)| *number).max());
        let number = last.map_or(0, |last| last.saturating_add(1));
        let slot = u32::try_from(number % u64::from(self.slots)).expect("the remainder fits into 32 bits");
        let numbered = Numbered {
            number,
            slot,
            entry: entry.clone(),
        };
        self.take(&numbered);
        numbered.to_bytes()
    }

    /// Frees at most `limit` slots and returns their keys, for which the caller must write tombstones. Freed are
    /// entries from before `oldest`, and slots beyond the limit, which exist if groups once kept more entries.
    pub fn outdated(&mut self, oldest: Timestamp, limit: usize) -> Vec<Bytes> {
        let slots = self.slots;
        let over = self.groups.iter().flat_map(|(group, of_group)| {
            let taken = of_group.taken.iter();
            let over = taken.filter(move |(slot, (_, at))| **slot >= slots || *at < oldest);
            over.map(move |(slot, _)| (group.clone(), *slot))
        });
        let over: BTreeSet<(String, u32)> = over.take(limit).collect();
        for (group, slot) in &over {
            self.free(group, *slot);
        }
        over.iter().map(|(group, slot)| key(group, *slot)).collect()
    }

    pub fn len(&self) -> usize {
        self.groups.values().map(|slots| slots.taken.len()).sum()
    }

    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub fn has_group(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// The estimated memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    fn take(&mut self, numbered: &Numbered) {
        let Entry { group, at, .. } = &numbered.entry;
        let slots = self.groups.entry(group.clone()).or_default();
        self.bytes -= slots.bytes(group);
        slots.taken.insert(numbered.slot, (numbered.number, *at));
        self.bytes += slots.bytes(group);
    }

    fn free(&mut self, group: &str, slot: u32) {
        if let Some(slots) = self.groups.get_mut(group) {
            self.bytes -= slots.bytes(group);
            slots.taken.remove(&slot);
            self.bytes += slots.bytes(group);
            if slots.taken.is_empty() {
                self.groups.remove(group);
            }
        }
    }
}
