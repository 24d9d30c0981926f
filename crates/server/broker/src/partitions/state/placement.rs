//! Spreads partitions evenly over the workers of a data directory.
//!
//! A partition keeps its worker for the whole run, even if it leaves and returns, so that its commands stay in order. The
//! table has a fixed size and needs no lock. Partitions that hash to the same entry share a worker.

use std::hash::BuildHasher as _;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use foldhash::quality::FixedState;
use klamm_types::TopicPartition;

const ENTRIES: usize = 1 << 16;
const UNASSIGNED: u16 = u16::MAX;

pub(crate) struct WorkerTable {
    entries: Box<[AtomicU16]>,
    workers: usize,
    assigned: AtomicUsize,
}

impl WorkerTable {
    pub fn new(workers: usize) -> WorkerTable {
        WorkerTable {
            entries: (0..if workers == 1 { 1 } else { ENTRIES })
                .map(|_| UNASSIGNED.into())
                .collect(),
            workers,
            assigned: 0.into(),
        }
    }

    /// The first worker answers for unassigned partitions.
    pub fn worker(&self, partition: TopicPartition) -> usize {
        match self.entry(partition).load(Ordering::Acquire) {
            UNASSIGNED => 0,
            worker => worker.into(),
        }
    }

    /// Deals the unassigned partitions to the workers in turn. MUST precede a replica's first command.
    pub fn assign(&self, partitions: impl IntoIterator<Item = TopicPartition>) {
        let is_new = |partition: &_| self.entry(*partition).load(Ordering::Acquire) == UNASSIGNED;
        let mut new: Vec<_> = partitions.into_iter().filter(is_new).collect();
        new.sort_unstable();
        // A broker usually leads every second or third of its replicas. Dealing those in a row spreads the leaders too.
        let mut ranked: Vec<_> = new.into_iter().enumerate().collect();
        ranked.sort_by_key(|&(rank, partition)| (partition.topic, rank % 3, rank % 2));
        for partition in ranked.into_iter().map(|(_, partition)| partition).filter(is_new) {
            let worker = (self.assigned.fetch_add(1, Ordering::Relaxed) % self.workers) as u16;
            // If another thread has been faster, its choice stays.
            let _ = self
                .entry(partition)
                .compare_exchange(UNASSIGNED, worker, Ordering::AcqRel, Ordering::Acquire);
        }
    }

    fn entry(&self, partition: TopicPartition) -> &AtomicU16 {
        &self.entries[hash_of(partition) as usize & (self.entries.len() - 1)]
    }
}

/// A topic's partitions get consecutive values, so they collide only in a table that is smaller than the topic.
pub(crate) fn hash_of(partition: TopicPartition) -> u64 {
    FixedState::default()
        .hash_one(partition.topic)
        .wrapping_add_signed(partition.partition.0.into())
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn replicas_and_leaders_spread_evenly_and_keep_their_workers() {
        let id = |topic, number| TopicPartition {
            topic: TopicId::from_u128(topic),
            partition: PartitionId(number),
        };
        let table = WorkerTable::new(6);
        let load = |partitions: Vec<TopicPartition>| {
            let mut load = [0; 6];
            partitions.into_iter().for_each(|one| load[table.worker(one)] += 1);
            load
        };
        (1..=6).for_each(|topic| table.assign([id(topic, 0)]));
        assert_eq!(load((1..=6).map(|topic| id(topic, 0)).collect()), [1; 6]);

        let wide = (0..36).map(|number| id(7, number));
        table.assign(wide.clone());
        table.assign([id(7, 3)]);
        for step in 1..=3 {
            assert_eq!(load(wide.clone().step_by(step).collect()), [6 / step; 6]);
        }
    }
}
