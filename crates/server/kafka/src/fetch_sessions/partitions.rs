//! The partitions of one session: what the client asks for, and what it was told last.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, Uuid};

/// A topic as the client names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TopicRef {
    Id(Uuid),
    Name(Arc<str>),
}

/// What a client asks of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Asked {
    pub topic: TopicRef,
    pub partition: i32,
    pub fetch_offset: Offset,
    pub current_leader_epoch: LeaderEpoch,
    pub last_fetched_epoch: LeaderEpoch,
    /// As sent; a negative limit is refused when the partition is read.
    pub max_bytes: i32,
}

/// The offsets that the client was told last. -1 after an error, so that the next success is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    pub high_watermark: i64,
    pub log_start_offset: i64,
    /// Only for readers of committed records.
    pub last_stable_offset: Option<i64>,
}

/// What was found in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Found {
    pub offsets: Told,
    pub any_records: bool,
    /// An error, or a log that diverges.
    pub urgent: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    asked: Asked,
    told: Told,
}

/// Ordered: what comes first is served first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Partitions {
    entries: Vec<Entry>,
    memory_bytes: usize,
}

const NOTHING_TOLD: Told = Told {
    high_watermark: -1,
    log_start_offset: -1,
    last_stable_offset: None,
};

impl Partitions {
    pub fn new(asked: &[Asked], found: &[Found]) -> Self {
        let entry = |(asked, found): (&Asked, &Found)| Entry {
            asked: asked.clone(),
            told: found.offsets,
        };
        let entries: Vec<Entry> = asked.iter().zip(found).map(entry).collect();
        let memory_bytes = memory_of(&entries);
        Self { entries, memory_bytes }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// An upper bound: names are counted for each partition, but shared by those of one request.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub fn asked(&self) -> Vec<Asked> {
        self.entries.iter().map(|entry| entry.asked.clone()).collect()
    }

    /// Changes what is asked of the listed partitions, adds those that are new, then removes the forgotten ones.
    pub fn update(&mut self, listed: &[Asked], forgotten: &[(TopicRef, i32)]) {
        if listed.is_empty() && forgotten.is_empty() {
            return;
        }
        let places: BTreeMap<(&TopicRef, i32), usize> = listed
            .iter()
            .enumerate()
            .map(|(at, asked)| ((&asked.topic, asked.partition), at))
            .collect();
        let mut is_new = vec![true; listed.len()];
        for entry in &mut self.entries {
            let place = places.get(&(&entry.asked.topic, entry.asked.partition)).copied();
            if let Some(at) = place {
                is_new[at] = false;
                // The entry keeps its own topic, whose name it shares with others.
                let topic = entry.asked.topic.clone();
                entry.asked = Asked {
                    topic,
                    ..listed[at].clone()
                };
            }
        }
        let added = listed.iter().zip(is_new).filter(|(_, is_new)| *is_new);
        let added = added.map(|(asked, _)| Entry {
            asked: asked.clone(),
            told: NOTHING_TOLD,
        });
        self.entries.extend(added);
        let forgotten: BTreeSet<(&TopicRef, i32)> = forgotten.iter().map(|(topic, part)| (topic, *part)).collect();
        if !forgotten.is_empty() {
            self.entries
                .retain(|entry| !forgotten.contains(&(&entry.asked.topic, entry.asked.partition)));
        }
        self.entries.shrink_to_fit();
        self.memory_bytes = memory_of(&self.entries);
    }

    /// Which partitions have news. Those with records move to the end, so that none starves the others.
    pub fn select(&mut self, found: &[Found]) -> Vec<bool> {
        let mut told = Vec::with_capacity(found.len());
        for (entry, found) in self.entries.iter_mut().zip(found) {
            told.push(found.urgent || found.any_records || entry.told != found.offsets);
            entry.told = found.offsets;
        }
        if found.iter().any(|found| found.any_records) {
            let entries = std::mem::take(&mut self.entries).into_iter().zip(found);
            let (served, waiting): (Vec<_>, Vec<_>) = entries.partition(|(_, found)| found.any_records);
            self.entries = waiting.into_iter().chain(served).map(|(entry, _)| entry).collect();
        }
        told
    }
}

fn memory_of(entries: &[Entry]) -> usize {
    let name = |entry: &Entry| match &entry.asked.topic {
        TopicRef::Id(_) => 0,
        TopicRef::Name(name) => name.len() + 2 * size_of::<usize>(),
    };
    std::mem::size_of_val(entries) + entries.iter().map(name).sum::<usize>()
}
