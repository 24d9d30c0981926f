//! Builds the report that each heartbeat carries. It reads only counters and timers, so a blocked worker cannot delay it.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::latency::{microseconds, to_message};
use klamm_metadata_records::requests::{LatencyReport, ReplicaLatency};

use super::Partitions;

/// A worker that has spent this long on one command counts as blocked, and so does a flush.
const BLOCKED_MIN: Duration = Duration::from_millis(500);
/// Many tiny appends load a broker as much as a few large ones.
const APPEND_COST_BYTES: u64 = 1 << 10;

/// Remembers the counters of the previous report.
pub struct LatencyReporter {
    partitions: Partitions,
    stored_bytes: u64,
    sent_bytes: u64,
}

impl LatencyReporter {
    pub fn new(partitions: Partitions) -> LatencyReporter {
        LatencyReporter {
            partitions,
            stored_bytes: 0,
            sent_bytes: 0,
        }
    }

    /// `pause` is how late the caller's timer has fired.
    pub fn report(&mut self, pause: Duration) -> LatencyReport {
        let shared = &self.partitions.shared;
        let metrics = &shared.metrics;
        let stored_bytes = metrics.appended_bytes.get()
            + metrics.appends.get() * APPEND_COST_BYTES
            + metrics.scrubbed_bytes.get()
            + metrics.compaction_read_bytes.get();
        let sent_bytes = metrics.pushed_bytes.get() + metrics.fetched_bytes.get();
        let replicas = std::mem::take(&mut *shared.waits.replicas.lock());
        let replicas = replicas.into_iter().map(|(node, latency)| ReplicaLatency {
            broker: node.0,
            waits: to_message(latency.waits),
            is_behind: latency.is_behind,
        });
        let mut syncs = std::mem::take(&mut *shared.waits.syncs.lock());
        // Otherwise a very slow disk would have no figure in most of the controller's rounds.
        if let Some(unfinished) = self.partitions.oldest_flush().filter(|&age| age >= BLOCKED_MIN) {
            syncs.add(unfinished);
        }
        let (threads, blocked_threads) = self.threads();
        LatencyReport {
            replicas: replicas.collect(),
            syncs: to_message(syncs),
            pause_us: microseconds(pause),
            stored_bytes: stored_bytes - std::mem::replace(&mut self.stored_bytes, stored_bytes),
            sent_bytes: sent_bytes - std::mem::replace(&mut self.sent_bytes, sent_bytes),
            threads,
            blocked_threads,
            round_trips_us: self.round_trips_us(),
        }
    }

    /// How many workers there are, and how many of them keep clients waiting. With several data directories, a hung disk
    /// goes offline, and connections have threads of their own.
    fn threads(&self) -> (u32, u32) {
        let shared = &self.partitions.shared;
        if shared.has_several_directories() {
            return (0, 0);
        }
        let workers = 0..shared.workers.busy_timers().len();
        let blocked = workers.clone();
        let blocked = blocked.filter(|&worker| self.partitions.is_held_up(worker, BLOCKED_MIN));
        (workers.len() as u32, blocked.count() as u32)
    }

    fn round_trips_us(&self) -> BTreeMap<i32, u64> {
        let (image, dialer) = (self.partitions.image(), self.partitions.dialer());
        let peers = image.brokers().iter();
        let peers = peers.filter(|&(&node, broker)| node != self.partitions.node() && !broker.fenced);
        let measured = peers.filter_map(|(&node, broker)| {
            // The dialer measures the round trips of the connections that it keeps.
            dialer.kept(node, &broker.grpc_address).ok()?;
            Some((node.0, microseconds(dialer.round_trips().shortest(node)?)))
        });
        measured.collect()
    }
}
