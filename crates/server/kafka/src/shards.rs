//! Splits a table that all connections use into shards, so that data threads rarely wait for the same lock.
//!
//! Limits apply to the whole table, because each shard learns the other shards' usage. Shards that grow at the same
//! moment may each exceed a limit by one request.

use std::hash::{BuildHasher as _, Hash, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

const SHARDS: usize = 16;

/// The figures of a table, for its limits and its metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage<N = usize> {
    pub entries: N,
    pub partitions: N,
    pub bytes: N,
    pub evicted: N,
}

/// The sums over all shards.
pub(crate) type Totals = Arc<Usage<AtomicUsize>>;

impl Usage<AtomicUsize> {
    pub fn get(&self) -> Usage {
        self.without(Usage::default())
    }

    fn without(&self, own: Usage) -> Usage {
        Usage {
            entries: self.entries.load(Ordering::Relaxed) - own.entries,
            partitions: self.partitions.load(Ordering::Relaxed) - own.partitions,
            bytes: self.bytes.load(Ordering::Relaxed) - own.bytes,
            evicted: self.evicted.load(Ordering::Relaxed) - own.evicted,
        }
    }

    fn replace(&self, old: Usage, new: Usage) {
        self.entries
            .fetch_add(new.entries.wrapping_sub(old.entries), Ordering::Relaxed);
        self.partitions
            .fetch_add(new.partitions.wrapping_sub(old.partitions), Ordering::Relaxed);
        self.bytes
            .fetch_add(new.bytes.wrapping_sub(old.bytes), Ordering::Relaxed);
        self.evicted
            .fetch_add(new.evicted.wrapping_sub(old.evicted), Ordering::Relaxed);
    }
}

pub(crate) trait Shard {
    fn usage(&self) -> Usage;
    /// Takes the usage of all other shards.
    fn set_elsewhere(&mut self, usage: Usage);
}

pub(crate) struct Shards<T> {
    shards: [Mutex<T>; SHARDS],
    hasher: RandomState,
    totals: Totals,
}

impl<T: Shard> Shards<T> {
    pub fn new(totals: &Totals, empty: impl Fn() -> T) -> Shards<T> {
        Shards {
            shards: std::array::from_fn(|_| Mutex::new(empty())),
            hasher: RandomState::new(),
            totals: Arc::clone(totals),
        }
    }

    /// Runs `decide` on the shard of this key.
    pub fn with<R>(&self, key: impl Hash, decide: impl FnOnce(&mut T) -> R) -> R {
        self.visit(&self.shards[self.hasher.hash_one(key) as usize % SHARDS], decide)
    }

    pub fn for_each(&self, mut decide: impl FnMut(&mut T)) {
        self.shards.iter().for_each(|shard| self.visit(shard, &mut decide));
    }

    fn visit<R>(&self, shard: &Mutex<T>, decide: impl FnOnce(&mut T) -> R) -> R {
        let mut shard = shard.lock();
        let before = shard.usage();
        shard.set_elsewhere(self.totals.without(before));
        let decided = decide(&mut shard);
        if shard.usage() != before {
            self.totals.replace(before, shard.usage());
        }
        decided
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Shard for (Usage, Usage) {
        fn usage(&self) -> Usage {
            self.0
        }

        fn set_elsewhere(&mut self, usage: Usage) {
            self.1 = usage;
        }
    }

    #[test]
    fn a_limit_holds_for_all_shards_together() {
        let totals = Totals::default();
        let shards = Shards::new(&totals, <(Usage, Usage)>::default);
        for key in 0..100 {
            shards.with(key, |(own, elsewhere)| {
                own.entries += usize::from(own.entries + elsewhere.entries < 40)
            });
        }
        assert_eq!(totals.get().entries, 40);
        shards.for_each(|(own, _)| own.entries = 0);
        assert_eq!(totals.get(), Usage::default());
    }
}
