//! The keys of the records that are not durably finished. They are not stored: each leader reads them from the log.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use klamm_types::Offset;

use crate::HotKey;
use crate::window::{Change, length};

/// Two keys with the same hash only wait for each other.
type KeyHash = u64;

#[derive(Debug, Default)]
pub(crate) struct Keys {
    /// The key of every unfinished record below this offset is known.
    pub scanned: Offset,
    by_offset: BTreeMap<Offset, Option<KeyHash>>,
    by_key: BTreeSet<(KeyHash, Offset)>,
    /// Offsets that are finished only in memory, in the order of their changes.
    finishing: VecDeque<(Range<Offset>, Change)>,
    /// Where such offsets begin if their keys are unknown. Any later record might have one of those keys.
    fences: VecDeque<(Offset, Change)>,
    /// Compacted records that wait for their dead letters. Their keys are unknown, so they act as fences too. In order.
    pub keyless: Vec<Range<Offset>>,
}

impl Keys {
    /// Changes up to `latest` may have finished any record.
    pub fn new(latest: Change) -> Keys {
        Keys {
            fences: [(Offset(0), latest)].into(),
            ..Keys::default()
        }
    }

    /// Adds the highest record so far. Returns whether it has to wait for an earlier record.
    pub fn add(&mut self, offset: Offset, key: Option<&[u8]>) -> bool {
        let hash = key.map(|key| {
            let mut hasher = DefaultHasher::new();
            hasher.write(key);
            hasher.finish()
        });
        self.by_offset.insert(offset, hash);
        hash.is_some_and(|hash| {
            self.by_key.insert((hash, offset));
            self.first_of(hash) != Some(offset)
        })
    }

    /// These offsets are finished once `change` is committed.
    ///
    /// This also applies to offsets that compaction or retention has emptied: the next leader may still have their records.
    pub fn finish(&mut self, offsets: Range<Offset>, change: Change) {
        if self.by_offset.range(offsets.clone()).count() as u64 != length(&offsets) {
            self.fences.push_back((offsets.start, change));
        }
        self.finishing.push_back((offsets, change));
    }

    /// Forgets the durably finished records. Returns the records that are now the first of their keys.
    pub fn settle(&mut self, committed: Change) -> Vec<Offset> {
        let fences = self.fences.partition_point(|(_, change)| *change <= committed);
        self.fences.drain(..fences);
        let settled = self.finishing.partition_point(|(_, change)| *change <= committed);
        let settled: Vec<_> = self.finishing.drain(..settled).collect();
        settled
            .into_iter()
            .flat_map(|(offsets, _)| self.remove(offsets))
            .collect()
    }

    /// Forgets records, and returns the first remaining record of each of their keys.
    pub fn remove(&mut self, offsets: Range<Offset>) -> Vec<Offset> {
        let mut hashes = BTreeSet::new();
        while let Some((&offset, &hash)) = self.by_offset.range(offsets.clone()).next() {
            self.by_offset.remove(&offset);
            if let Some(hash) = hash {
                self.by_key.remove(&(hash, offset));
                hashes.insert(hash);
            }
        }
        hashes.into_iter().filter_map(|hash| self.first_of(hash)).collect()
    }

    pub fn is_fenced(&self) -> bool {
        !self.fences.is_empty() || !self.keyless.is_empty()
    }

    /// No record from this offset on may be delivered yet.
    pub fn limit(&self) -> Offset {
        let known_end = self.keyless.first().map_or(self.scanned, |offsets| offsets.start);
        self.fences.iter().fold(known_end, |limit, (at, _)| limit.min(*at))
    }

    /// The key with the most records, if any key has several.
    pub fn hottest(&self) -> Option<HotKey> {
        let mut keys: Vec<(KeyHash, HotKey)> = Vec::new();
        for &(hash, offset) in &self.by_key {
            match keys.last_mut() {
                Some((last, key)) if *last == hash => key.records += 1,
                _ => keys.push((hash, HotKey { offset, records: 1 })),
            }
        }
        let backlogs = keys.into_iter().map(|(_, key)| key).filter(|key| key.records > 1);
        backlogs.max_by_key(|key| (key.records, -key.offset.0))
    }

    fn first_of(&self, hash: KeyHash) -> Option<Offset> {
        let mut records = self.by_key.range((hash, Offset(i64::MIN))..=(hash, Offset(i64::MAX)));
        records.next().map(|(_, offset)| *offset)
    }
}
