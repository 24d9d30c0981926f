//! Decides whether compaction explains the records that only one cluster has.
//!
//! A cluster may lack a record if it has a later record with the same key. It may lack an expired tombstone, and the
//! records before it, only if it has no value for the key; otherwise a deleted key would still be alive there.
//!
//! Memory is bounded: a pass tracks the keys with the lowest hashes, and leaves the other keys to further passes.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::RangeInclusive;

use klamm_record::Record;
use klamm_types::Offset;

use super::comparison::Side;
use super::tally::Tally;

pub(super) struct Keys {
    hashes: RangeInclusive<u128>,
    count_max: usize,
    states: BTreeMap<u128, [State; 2]>,
}

/// One key in one cluster.
#[derive(Clone, Copy, Default)]
struct State {
    has_value: bool,
    explained: u64,
    unexplained: u64,
    first_unexplained: i64,
}

impl State {
    fn explain(&mut self) {
        self.explained += std::mem::take(&mut self.unexplained);
    }
}

impl Keys {
    pub fn new(count_max: usize) -> Keys {
        Keys {
            hashes: 0..=u128::MAX,
            count_max,
            states: BTreeMap::new(),
        }
    }

    pub fn present(&mut self, side: Side, record: &Record) {
        if let Some(state) = self.track(side, record) {
            state.has_value = record.value.is_some();
            state.explain();
        }
    }

    pub fn absent(&mut self, side: Side, record: &Record) {
        let Some(state) = self.track(side, record) else { return };
        if state.unexplained == 0 {
            state.first_unexplained = record.offset.0;
        }
        state.unexplained += 1;
    }

    pub fn tombstone_expired(&mut self, side: Side, tombstone: &Record) {
        if let Some(state) = self.track(side, tombstone).filter(|state| !state.has_value) {
            state.explain();
        }
    }

    /// Like [`Keys::present`] for a record after the compared range, where new keys do not matter.
    pub fn present_later(&mut self, side: Side, record: &Record) {
        if let Some(states) = hash(record).and_then(|hash| self.states.get_mut(&hash)) {
            states[side as usize].explain();
        }
    }

    pub fn has_unexplained(&self, side: Side) -> bool {
        self.states.values().any(|states| states[side as usize].unexplained > 0)
    }

    /// Adds the findings to the tally. Returns the tracker for the next pass, if any keys were left out.
    pub fn finish(self, tally: &mut Tally) -> Option<Keys> {
        for states in self.states.values() {
            for (side, state) in Side::BOTH.into_iter().zip(states) {
                tally.compacted += state.explained;
                if state.unexplained > 0 {
                    let detail = format_args!("the {side} lacks this record, and has no later record with its key");
                    tally.report(
                        state.unexplained,
                        Offset(state.first_unexplained),
                        side.absence(),
                        detail,
                    );
                }
            }
        }
        Some(Keys {
            hashes: self.hashes.end().checked_add(1)?..=u128::MAX,
            ..Keys::new(self.count_max)
        })
    }

    fn track(&mut self, side: Side, record: &Record) -> Option<&mut State> {
        let hash = hash(record).filter(|hash| self.hashes.contains(hash))?;
        self.states.entry(hash).or_default();
        if self.states.len() > self.count_max {
            let (highest, _) = self.states.pop_last()?;
            self.hashes = *self.hashes.start()..=highest - 1;
        }
        Some(&mut self.states.get_mut(&hash)?[side as usize])
    }
}

fn hash(record: &Record) -> Option<u128> {
    let key = record.key.as_ref()?;
    let half = |salt: u8| u128::from(BuildHasherDefault::<DefaultHasher>::new().hash_one((salt, key)));
    Some(half(0) << 64 | half(1))
}
