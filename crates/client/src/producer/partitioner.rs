//! Chooses the partition of a record. Pure. By default, keys go to the same partitions as with the Java client.

use std::time::Duration;

use crc_fast::CrcAlgorithm;
use klamm_types::{Moment, PartitionId};

use super::record::ProducerRecord;
use crate::metadata::Topic;

/// Chooses the partitions of the records that name none. [`KeyHash`] has the rules of other clients, and a closure with
/// these arguments is a partitioner too.
///
/// ```
/// use klamm_client::{PartitionId, ProducerRecord, Topic};
///
/// # fn example(client: klamm_client::Client) -> Result<(), klamm_client::ProducerConfigError> {
/// let urgent_first = |record: &ProducerRecord, _: &Topic| (record.key.as_deref()? == b"urgent").then_some(PartitionId(0));
/// let producer = client.producer_builder().partitioner(urgent_first).build()?;
/// # Ok(())
/// # }
/// ```
pub trait Partitioner: Send + Sync + 'static {
    /// `None` spreads the record like one without a key. The topic has at least one partition.
    fn partition(&self, record: &ProducerRecord, topic: &Topic) -> Option<PartitionId>;
}

impl<F: Fn(&ProducerRecord, &Topic) -> Option<PartitionId> + Send + Sync + 'static> Partitioner for F {
    fn partition(&self, record: &ProducerRecord, topic: &Topic) -> Option<PartitionId> {
        self(record, topic)
    }
}

/// The hashes by which Kafka's clients map keys to partitions. All producers of a topic must use the same hash, or the
/// records of one key lose their order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyHash {
    /// Java's hash, and librdkafka's `murmur2_random`.
    #[default]
    Murmur2,
    /// librdkafka's default, `consistent_random`. It spreads records with an empty key too.
    Crc32,
    /// Sarama's default, and librdkafka's `fnv1a_random`.
    Fnv1a,
}

impl KeyHash {
    /// The partition of a key, even of an empty key.
    pub(crate) fn partition_of(self, key: &[u8], topic: &Topic) -> PartitionId {
        let hash = match self {
            KeyHash::Murmur2 => murmur2(key) & 0x7fff_ffff,
            KeyHash::Crc32 => crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, key) as u32,
            KeyHash::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
        };
        PartitionId((hash as usize % topic.partitions.len().max(1)) as i32)
    }
}

impl Partitioner for KeyHash {
    fn partition(&self, record: &ProducerRecord, topic: &Topic) -> Option<PartitionId> {
        let key = record
            .key
            .as_deref()
            .filter(|key| !key.is_empty() || *self != KeyHash::Crc32)?;
        Some(self.partition_of(key, topic))
    }
}

fn fnv1a(data: &[u8]) -> u32 {
    data.iter().fold(0x811c_9dc5, |hash, &byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    })
}

/// The partition of a key: its murmur2 hash without the sign bit, modulo the number of partitions.
///
/// `partitions` must not be 0.
pub fn partition_for_key(key: &[u8], partitions: usize) -> usize {
    (murmur2(key) & 0x7fff_ffff) as usize % partitions
}

const SEED: u32 = 0x9747_b28c;
const MULTIPLIER: u32 = 0x5bd1_e995;

/// The 32-bit murmur2 hash with Kafka's seed.
pub fn murmur2(data: &[u8]) -> u32 {
    let mut hash = SEED ^ data.len() as u32;
    let (words, tail) = data.as_chunks();
    for word in words {
        let mut k = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        k ^= k >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ k.wrapping_mul(MULTIPLIER);
    }
    if !tail.is_empty() {
        for (position, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * position);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^ (hash >> 15)
}

/// Sends records without a key to one partition until a batch is full, then chooses another.
///
/// Spreading single records would make many small batches instead of a large one (KIP-480, KIP-794).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sticky {
    random: u64,
    current: Option<usize>,
    bytes: usize,
    chosen_at: Moment,
}

impl Sticky {
    pub fn new(seed: u64) -> Sticky {
        Sticky {
            random: seed,
            current: None,
            bytes: 0,
            chosen_at: Moment::default(),
        }
    }

    /// Makes the next record choose another partition, if the current one was chosen at least `time_max` ago.
    pub fn expire(&mut self, now: Moment, time_max: Duration) {
        if now.since(self.chosen_at) >= time_max {
            (self.bytes, self.chosen_at) = (usize::MAX, now);
        }
    }

    /// The partition for the next record. `usable` says whether a partition has a leader. If none has, any may be
    /// chosen.
    pub fn choose(&mut self, partitions: usize, batch_size: usize, usable: impl Fn(usize) -> bool) -> usize {
        match self.current {
            Some(current) if current < partitions && self.bytes < batch_size && usable(current) => current,
            _ => {
                let next = self.draw(partitions, usable);
                self.current = Some(next);
                self.bytes = 0;
                next
            }
        }
    }

    /// Counts a record's size towards the batch.
    pub fn count(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    fn draw(&mut self, partitions: usize, usable: impl Fn(usize) -> bool) -> usize {
        let start = self.next_random() as usize % partitions;
        let turned = (0..partitions).map(|step| (start + step) % partitions);
        // Prefers a different partition, but keeps the current one if no other is usable.
        let mut usable = turned.filter(|&candidate| usable(candidate)).peekable();
        let fallback = usable.peek().copied().unwrap_or(start);
        usable
            .find(|&candidate| Some(candidate) != self.current)
            .unwrap_or(fallback)
    }

    /// SplitMix64. Good enough to spread load, and its only state is the seed.
    fn next_random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.random;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_land_where_java_puts_them() {
        let vectors: [(&str, i32, usize); 5] = [
            ("", 275_646_681, 3),
            ("k", -1_567_496_736, 2),
            ("21", -973_932_308, 0),
            ("foobar", -790_332_482, 0),
            ("key-1", 193_331_640, 0),
        ];
        for (key, hash, partition) in vectors {
            assert_eq!(murmur2(key.as_bytes()) as i32, hash, "{key}");
            assert_eq!(partition_for_key(key.as_bytes(), 6), partition, "{key}");
        }
    }

    #[test]
    fn the_other_hashes_have_their_published_check_values() {
        assert_eq!(
            crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, b"123456789"),
            0xcbf4_3926
        );
        assert_eq!(fnv1a(b"foobar"), 0xbf9c_f968);
    }

    #[test]
    fn a_time_limit_ends_the_turn_of_a_partition() {
        let mut sticky = Sticky::new(1);
        let mut choose = |micros| {
            sticky.expire(Moment(micros), Duration::from_millis(10));
            sticky.choose(4, 100, |_| true)
        };
        let [first, second, third, fourth] = [0, 9_999, 10_000, 19_999].map(&mut choose);
        assert!(first == second && second != third && third == fourth);
    }

    #[test]
    fn sticks_until_the_batch_is_full() {
        let mut sticky = Sticky::new(1);
        let first = sticky.choose(4, 100, |_| true);
        sticky.count(99);
        assert_eq!(sticky.choose(4, 100, |_| true), first);
        sticky.count(1);
        let second = sticky.choose(4, 100, |_| true);
        assert_ne!(second, first);
        assert_ne!(
            sticky.choose(4, 100, |candidate| candidate != second),
            second,
            "its leader is gone"
        );
        assert_eq!(Sticky::new(7).choose(1, 100, |_| false), 0);
    }

    #[test]
    fn all_partitions_get_their_share() {
        let mut sticky = Sticky::new(42);
        let mut counts = [0; 6];
        for _ in 0..6000 {
            counts[sticky.choose(6, 1, |_| true)] += 1;
            sticky.count(1);
        }
        assert!(counts.iter().all(|&count| (800..1200).contains(&count)), "{counts:?}");
    }
}
