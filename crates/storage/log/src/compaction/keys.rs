//! The newest offset of each key and the last batches of each producer, in limited memory.
//!
//! A key counts as its 128-bit SipHash. Nobody can choose keys with the same hash, because each run draws a secret of
//! its own, and that two of 50 million keys have the same by chance happens once in 10²³ runs. An entry takes 24 bytes,
//! however long the key is.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use klamm_record::{BatchHeader, DECOMPRESSED_SIZE_MAX};
use klamm_types::{Offset, ProducerId};
use siphasher::sip128::SipHasher13;

/// How many producers are tracked, with their batches and their markers apart. The batches of further producers never
/// count as superseded, so all of them stay.
const PRODUCERS_MAX: usize = 100_000;
/// How many batches of a producer stay. Clients have at most this many in flight, and after a change of leader they may
/// send all of them again.
const BATCHES_KEPT: usize = 5;
/// No record is smaller.
const RECORD_BYTES_MIN: usize = 7;

/// The hash of a key, and the offset after its newest record. All zero if it is free.
type Slot = [u64; 3];

/// What may be among the last ones of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Last {
    Batch(ProducerId),
    /// It has no sequence, so it does not replace the producer's last batch.
    Marker(ProducerId),
}

impl Last {
    /// `None` if the batch has no producer.
    pub fn of(header: &BatchHeader) -> Option<Last> {
        let last = if header.attributes.is_control() {
            Last::Marker
        } else {
            Last::Batch
        };
        header.has_producer_id().then(|| last(header.producer_id))
    }
}

/// A table with open addressing that is never more than four fifths full.
#[derive(Debug)]
pub(super) struct Keys {
    secret: (u64, u64),
    slots: Vec<Slot>,
    used: usize,
    /// The base offsets of each producer's last batches and markers, the newest first.
    producers: HashMap<Last, [Offset; BATCHES_KEPT]>,
}

impl Keys {
    /// A table for the keys of so many records, or of as many as fit into the memory.
    pub fn new(bytes_max: usize, records: usize) -> Keys {
        let slots = slots_for(records).min(bytes_max / size_of::<Slot>());
        let random = RandomState::new();
        Keys {
            secret: (random.hash_one(0), random.hash_one(1)),
            slots: vec![[0; 3]; slots],
            used: 0,
            producers: HashMap::new(),
        }
    }

    /// Whether the keys of so many more records fit. An empty table grows for them, so that each run gets on.
    pub fn have_room(&mut self, records: usize) -> bool {
        let records = records.min(DECOMPRESSED_SIZE_MAX / RECORD_BYTES_MIN);
        if self.used + records <= self.slots.len() / 5 * 4 {
            return true;
        }
        if self.used > 0 {
            return false;
        }
        self.slots = vec![[0; 3]; slots_for(records)];
        true
    }

    /// Notes the offset of a key, for which there must be room. Offsets must rise from call to call.
    pub fn note(&mut self, key: &[u8], offset: Offset) {
        let hash = self.hash(key);
        let at = self.find(hash);
        let slot = &mut self.slots[at];
        self.used += usize::from(slot[2] == 0);
        *slot = [hash[0], hash[1], offset.0 as u64 + 1];
    }

    /// Whether a newer record has the key.
    pub fn are_newer(&self, key: &[u8], offset: Offset) -> bool {
        !self.slots.is_empty() && self.slots[self.find(self.hash(key))][2] > offset.0 as u64 + 1
    }

    fn hash(&self, key: &[u8]) -> [u64; 2] {
        let hash = SipHasher13::new_with_keys(self.secret.0, self.secret.1).hash(key);
        [hash.h1, hash.h2]
    }

    /// The slot with this hash, or the free one in which it belongs.
    fn find(&self, hash: [u64; 2]) -> usize {
        let count = self.slots.len();
        let mut at = ((u128::from(hash[0]) * count as u128) >> 64) as usize;
        while self.slots[at][2] != 0 && self.slots[at][..2] != hash {
            at = if at + 1 == count { 0 } else { at + 1 };
        }
        at
    }

    /// Offsets must rise from call to call.
    pub fn note_producer(&mut self, producer: Last, batch: Offset) {
        if self.producers.len() < PRODUCERS_MAX || self.producers.contains_key(&producer) {
            let newest = self.producers.entry(producer).or_insert([Offset::NONE; BATCHES_KEPT]);
            newest.rotate_right(1);
            newest[0] = batch;
        }
    }

    /// Whether the producer has enough later ones, so that this one is not needed for its state.
    pub fn is_superseded(&self, producer: Last, batch: Offset) -> bool {
        let kept = match producer {
            Last::Batch(_) => BATCHES_KEPT,
            Last::Marker(_) => 1,
        };
        let newest = self.producers.get(&producer);
        newest.is_some_and(|newest| newest[kept - 1] > batch)
    }
}

/// How many slots so many keys need.
fn slots_for(keys: usize) -> usize {
    (keys / 4 + 1).saturating_mul(5)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_record_of_a_key_counts() {
        let mut keys = Keys::new(1 << 20, 3);
        for (offset, key) in [(0, "a"), (2, "b"), (3, "a")] {
            keys.note(key.as_bytes(), Offset(offset));
        }
        assert!(keys.are_newer(b"a", Offset(0)));
        assert!(!keys.are_newer(b"a", Offset(3)));
        assert!(!keys.are_newer(b"b", Offset(2)));
        assert!(!keys.are_newer(b"c", Offset(0)));
        assert!(!Keys::new(0, 0).are_newer(b"a", Offset(0)));
    }

    #[test]
    fn a_mebibyte_holds_34_952_keys() {
        let mut keys = Keys::new(1 << 20, usize::MAX);
        let mut count = 0u32;
        while keys.have_room(1) {
            keys.note(&count.to_be_bytes(), Offset(i64::from(count)));
            count += 1;
        }
        assert_eq!((count, keys.slots.len()), (34_952, 43_690));
        for number in 0..count {
            assert!(!keys.are_newer(&number.to_be_bytes(), Offset(i64::from(number))));
            assert!(number == 0 || keys.are_newer(&number.to_be_bytes(), Offset(i64::from(number) - 1)));
        }
    }

    #[test]
    fn a_batch_that_is_larger_than_the_memory_still_fits() {
        let mut keys = Keys::new(100, 1000);
        assert!(keys.have_room(900));
        (0..900u32).for_each(|number| keys.note(&number.to_be_bytes(), Offset(5)));
        assert!(!keys.have_room(900));
    }

    #[test]
    fn five_batches_and_one_marker_of_a_producer_count() {
        let mut keys = Keys::new(200, 0);
        let (batch, marker) = (Last::Batch(ProducerId(1)), Last::Marker(ProducerId(1)));
        (3..=8).for_each(|offset| keys.note_producer(batch, Offset(offset)));
        (9..=10).for_each(|offset| keys.note_producer(marker, Offset(offset)));
        assert!(keys.is_superseded(batch, Offset(3)));
        assert!(!keys.is_superseded(batch, Offset(4)));
        assert!(!keys.is_superseded(Last::Batch(ProducerId(2)), Offset(3)));
        assert!(keys.is_superseded(marker, Offset(9)));
        assert!(!keys.is_superseded(marker, Offset(10)));
    }
}
