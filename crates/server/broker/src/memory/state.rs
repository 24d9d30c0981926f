//! Adds up the memory of state that outlives requests: that of coordinators, and that of producers.
//!
//! Nothing is reserved here. Shards and workers report what they hold, and their cores refuse growth according to the sums.
//! So a budget can be exceeded by one request per data thread, and by everything that is loaded.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use klamm_coordinator::Memory;
use klamm_replication::producers::ProducerMemory;
use klamm_types::LogLimit;
use parking_lot::Mutex;

use crate::metrics::{Family, Gauge};

/// For this long after a refusal, a budget counts as refusing, unless much of it was freed.
const REFUSING_TIME: Duration = Duration::from_secs(60);

crate::metrics! {
    "klamm_memory_";
    /// The estimated memory of the groups, offsets, transactions and group histories that this broker coordinates.
    coordinator_bytes: Gauge, "bytes";
    /// The value of `klamm_memory_coordinator_bytes` at which new groups and transactional ids are refused.
    coordinator_limit_bytes: Gauge, "bytes";
    /// Requests that were refused in whole or in part, because `coordinator_memory_bytes_max` was used up.
    coordinator_refusals: Counter, "requests";
    /// The estimated memory of the idempotent producers that this broker remembers.
    producer_bytes: Gauge, "bytes";
    /// The value of `klamm_memory_producer_bytes` at which new producers are refused, including what they may borrow now.
    producer_limit_bytes: Gauge, "bytes";
}

/// Sizes are totals for the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateLimits {
    pub coordinator_bytes: usize,
    /// See [`ProducerMemory`].
    pub producer_share_bytes: usize,
    pub pool_bytes: usize,
    /// Producers borrow nothing while the process has more resident memory than this.
    pub resident_bytes_max: usize,
}

/// See the module.
#[derive(Debug)]
pub struct StateMemory {
    limits: StateLimits,
    metrics: Metrics,
    loaded_bytes: Gauge,
    is_short: AtomicBool,
    coordinator_refused_at: Mutex<Option<Instant>>,
    producer_refused_at: Mutex<Option<Instant>>,
    refusal_log: LogLimit,
}

/// One holder's part of the coordinators' memory, which is released when this is dropped.
#[derive(Debug)]
pub struct Charge {
    memory: Arc<StateMemory>,
    bytes: usize,
    /// The least that `bytes` has been.
    loaded_bytes: usize,
}

/// How full a budget is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fill {
    pub used_bytes: usize,
    pub bytes_max: usize,
    pub is_refusing: bool,
}

impl StateMemory {
    pub fn new(limits: StateLimits) -> Arc<StateMemory> {
        Arc::new(StateMemory {
            limits,
            metrics: Metrics::default(),
            loaded_bytes: Gauge::default(),
            is_short: AtomicBool::new(false),
            coordinator_refused_at: Mutex::default(),
            producer_refused_at: Mutex::default(),
            refusal_log: LogLimit::default(),
        })
    }

    /// Counts state that was just loaded, however large it is.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.metrics.coordinator_bytes.replace_part(0, bytes as u64);
        self.loaded_bytes.replace_part(0, bytes as u64);
        Charge {
            memory: self.clone(),
            bytes,
            loaded_bytes: bytes,
        }
    }

    pub fn coordinators(&self) -> Memory {
        Memory {
            budget_bytes: self.limits.coordinator_bytes,
            used_bytes: self.metrics.coordinator_bytes.get() as usize,
            loaded_bytes: self.loaded_bytes.get() as usize,
        }
    }

    pub fn producers(&self) -> ProducerMemory {
        ProducerMemory {
            share_bytes: self.limits.producer_share_bytes,
            pool_bytes: self.limits.pool_bytes,
            used_bytes: self.metrics.producer_bytes.get() as usize,
            coordinator_bytes: self.metrics.coordinator_bytes.get() as usize,
            is_short: self.is_short.load(Ordering::Relaxed),
        }
    }

    /// Updates one worker's part of the producers' memory.
    pub fn replace_producer_bytes(&self, old: usize, new: usize) {
        self.metrics.producer_bytes.replace_part(old as u64, new as u64);
    }

    /// Finds out whether the process has memory to lend. It is measured only if producers may soon need it.
    pub fn measure_process(&self) {
        let may_borrow = self.producers().used_bytes > self.limits.producer_share_bytes / 2;
        let status = may_borrow.then(|| klamm_os::process::status(std::process::id()));
        let resident_bytes = status.flatten().map_or(0, |status| status.resident_bytes as usize);
        let is_short = resident_bytes > self.limits.resident_bytes_max;
        self.is_short.store(is_short, Ordering::Relaxed);
    }

    /// Counts and logs refused requests. `topic` is the internal topic of their coordinator.
    pub fn coordinator_refused(&self, topic: &str, count: u64) {
        self.metrics.coordinator_refusals.add(count);
        *self.coordinator_refused_at.lock() = Some(Instant::now());
        if let Some(missed) = self.refusal_log.may_log() {
            tracing::warn!(
                topic,
                missed,
                "the coordinators hold {} MiB of state and their memory budget is {} MiB, so new state is refused; delete \
                 unused groups, or raise coordinator_memory_bytes_max",
                self.metrics.coordinator_bytes.get() >> 20,
                self.limits.coordinator_bytes >> 20
            );
        }
    }

    pub fn producer_refused(&self) {
        *self.producer_refused_at.lock() = Some(Instant::now());
    }

    pub fn coordinator_fill(&self) -> Fill {
        let memory = self.coordinators();
        Fill::new(
            memory.used_bytes,
            memory.budget_bytes,
            *self.coordinator_refused_at.lock(),
        )
    }

    pub fn producer_fill(&self) -> Fill {
        let memory = self.producers();
        Fill::new(memory.used_bytes, memory.bytes_max(), *self.producer_refused_at.lock())
    }

    pub fn families(&self) -> Vec<Family> {
        let metrics = &self.metrics;
        metrics
            .coordinator_limit_bytes
            .set(self.limits.coordinator_bytes as u64);
        metrics.producer_limit_bytes.set(self.producers().bytes_max() as u64);
        metrics.families()
    }
}

impl Charge {
    pub fn set(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        let loaded_bytes = self.loaded_bytes.min(bytes);
        let memory = &self.memory;
        memory
            .metrics
            .coordinator_bytes
            .replace_part(self.bytes as u64, bytes as u64);
        memory
            .loaded_bytes
            .replace_part(self.loaded_bytes as u64, loaded_bytes as u64);
        (self.bytes, self.loaded_bytes) = (bytes, loaded_bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl Fill {
    fn new(used_bytes: usize, bytes_max: usize, refused_at: Option<Instant>) -> Fill {
        let has_refused = refused_at.is_some_and(|at| at.elapsed() < REFUSING_TIME);
        Fill {
            used_bytes,
            bytes_max,
            is_refusing: used_bytes >= bytes_max || (has_refused && used_bytes >= bytes_max / 4 * 3),
        }
    }

    pub fn is_nearly_full(self) -> bool {
        self.used_bytes >= self.bytes_max / 10 * 9
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_share_the_budget_and_take_it_from_the_producers_pool() {
        let memory = StateMemory::new(StateLimits {
            coordinator_bytes: 100,
            producer_share_bytes: 50,
            pool_bytes: 200,
            resident_bytes_max: 0,
        });
        let seen = || {
            let (coordinators, fill) = (memory.coordinators(), memory.coordinator_fill());
            let producers_max = memory.producers().bytes_max();
            (
                coordinators.used_bytes,
                coordinators.loaded_bytes,
                fill.is_refusing,
                producers_max,
            )
        };
        let mut own = memory.charge(20);
        own.set(10);
        own.set(80);
        assert_eq!(seen(), (80, 10, false, 120));
        let moved_here = memory.charge(500);
        memory.coordinator_refused("topic", 1);
        assert_eq!(seen(), (580, 510, true, 50));
        drop(moved_here);
        assert_eq!(seen(), (80, 10, true, 120));
        drop(own);
        assert_eq!(seen(), (0, 0, false, 200));
        memory.replace_producer_bytes(0, 60);
        memory.measure_process();
        assert!(memory.producer_fill().is_refusing, "the process has nothing to lend");
    }
}
