//! Divides the machine's memory, files and cores among the parts of a node. This module does no I/O.
//!
//! The number of threads bounds the buffers without a budget. A thread decompresses at most 8 MiB at a time, apart from
//! one thread that takes batches of up to 100 MiB, and keeps 6 MiB between batches. A flush thread has 2 MiB for direct
//! I/O. Compaction's 96 MiB per thread hold 3.3 million keys, and a log with more keys needs several runs.
//!
//! Once the sockets' budget is used up, later connections get smaller kernel buffers, but at least 16 KiB for responses
//! and 200 KiB for requests.
//!
//! The buffers' budgets are peaks that seldom coincide, and together they take nearly all memory. The coordinators' state
//! and what producers borrow therefore overlap with them.

use klamm_broker::memory::StateLimits;
use klamm_broker::partitions::Capacity;

use super::Machine;
use crate::config::NodeConfig;

const MIB: usize = 1 << 20;
/// The program, its threads and the quorum's store.
const BASE_BYTES: usize = 50 * MIB;
/// An idle connection, in this process and in the kernel.
const CONNECTION_BYTES: usize = 16 << 10;
/// A node has at most one data thread for this much memory, because each thread has buffers and helper threads.
const DATA_THREAD_BYTES: usize = 256 * MIB;
/// The same for descriptors.
const DATA_THREAD_FILES: usize = 512;
/// The node's routes with large responses, the registry and the console.
const HTTP_ROUTES: usize = 11;
const LOG_FILES_MIN: usize = 32;

/// What each part of a node may use. Sizes are totals for the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budgets {
    /// The limits that were divided.
    pub machine: Machine,
    pub request_bytes: usize,
    pub largest_request_bytes: usize,
    /// The most array entries in one request.
    pub request_entries: usize,
    /// Per worker. The queued batches also count as requests.
    pub queue_bytes: usize,
    pub response_bytes: usize,
    /// Per HTTP route with large responses.
    pub http_response_bytes: usize,
    /// For records that arrive over HTTP.
    pub http_produce_bytes: usize,
    pub socket_bytes: usize,
    pub fetch_session_bytes: usize,
    /// Applies three times: to a leader's unsent batches, a follower's HTTP/2 windows, and its unwritten batches.
    pub replica_bytes: usize,
    pub tail_bytes: usize,
    pub tier_cache_bytes: usize,
    pub tier_upload_bytes: usize,
    pub connections: usize,
    pub http_connections: usize,
    /// Per port: connections that have sent no request yet, or that are being refused.
    pub pending_connections: usize,
    /// For connections between nodes and to buckets, the quorum's store, journals, and the runtimes.
    pub reserved_files: usize,
    pub log_files: usize,
    pub data_threads: usize,
    pub flush_threads: usize,
    pub background_threads: usize,
    pub partitions: Capacity,
}

impl Budgets {
    /// A setting replaces the derived value of its own budget.
    pub fn derive(config: &NodeConfig, machine: Machine) -> Budgets {
        let memory = set_or(config.memory_bytes_max, machine.memory_bytes);
        let part = |divisor: usize, mib_max: usize| (memory / divisor).clamp(MIB, mib_max * MIB);

        let files = machine.open_files;
        let socket_bytes = part(8, 8192);
        let derived_connections = (files / 8 * 5).min(socket_bytes / CONNECTION_BYTES).min(20_000);
        let is_set = config.connections_max != NodeConfig::default().connections_max;
        let connections = if is_set {
            config.connections_max
        } else {
            derived_connections
        };
        let http_connections = (files / 32).clamp(8, 1024);
        let pending_connections = (files / 64).clamp(8, 256);
        let reserved_files = (files / 8).clamp(64, 2048);
        let taken = connections.min(files / 8 * 5) + http_connections + 4 * pending_connections + reserved_files;

        let affordable = (memory / DATA_THREAD_BYTES).min(files / DATA_THREAD_FILES);
        let data_threads = set_or(
            config.partition_threads,
            (machine.cores / 2).min(affordable).clamp(1, 32),
        );
        let compaction_threads = (data_threads / 4).clamp(1, 4);
        let directories = 1 + config.more_data_dirs.len();
        Budgets {
            machine: Machine {
                memory_bytes: memory,
                ..machine
            },
            request_bytes: set_or(config.request_memory_bytes_max, part(8, 512)),
            largest_request_bytes: set_or(config.socket_request_bytes_max, part(16, 100)),
            request_entries: memory / 2048,
            queue_bytes: set_or(
                config.partition_queue_bytes_max,
                part(32 * data_threads * directories, 64),
            ),
            response_bytes: set_or(config.response_memory_bytes_max, part(8, 1280)),
            http_response_bytes: part(32 * HTTP_ROUTES, 64),
            // The smallest supported machine has room for a full chunk of a log shipper.
            http_produce_bytes: part(32, 256).max(part(25, 20)),
            socket_bytes,
            fetch_session_bytes: part(64, 64),
            replica_bytes: set_or(config.replica_queue_bytes_max, part(64, 512)),
            tail_bytes: set_or(config.tail_bytes_max, part(32, 128)),
            tier_cache_bytes: set_or(config.tier_cache_bytes_max, part(16, 256).max(8 * MIB)),
            tier_upload_bytes: set_or(config.tier_upload_bytes_max, part(32, 128)),
            connections,
            http_connections,
            pending_connections,
            reserved_files,
            log_files: files.saturating_sub(taken).max(LOG_FILES_MIN),
            data_threads,
            flush_threads: set_or(config.flush_threads, data_threads.max(4)),
            background_threads: set_or(config.background_threads, data_threads.max(2)),
            partitions: Capacity {
                small_tails_bytes: set_or(config.tail_bytes_max, part(32, 8192)),
                state: state_limits(config, memory),
                share_cache_bytes: part(64, 64 * data_threads),
                compaction_bytes: part(32, 96 * compaction_threads * directories),
                sync_threads: data_threads.clamp(2, 16),
                compaction_threads,
            },
        }
    }

    /// The values in effect of the settings whose defaults are derived.
    pub(crate) fn settings(&self) -> [(&'static str, usize); 15] {
        [
            ("memory_bytes_max", self.machine.memory_bytes),
            ("request_memory_bytes_max", self.request_bytes),
            ("socket_request_bytes_max", self.largest_request_bytes),
            ("partition_queue_bytes_max", self.queue_bytes),
            ("response_memory_bytes_max", self.response_bytes),
            ("replica_queue_bytes_max", self.replica_bytes),
            ("tail_bytes_max", self.tail_bytes),
            ("producer_memory_bytes_max", self.partitions.state.pool_bytes),
            ("coordinator_memory_bytes_max", self.partitions.state.coordinator_bytes),
            ("tier_cache_bytes_max", self.tier_cache_bytes),
            ("tier_upload_bytes_max", self.tier_upload_bytes),
            ("connections_max", self.connections),
            ("partition_threads", self.data_threads),
            ("flush_threads", self.flush_threads),
            ("background_threads", self.background_threads),
        ]
    }

    pub(super) fn memory(&self) -> [(&'static str, usize); 16] {
        let requests = self.request_bytes.max(self.largest_request_bytes);
        [
            ("requests", requests),
            ("request_entries", requests),
            ("responses", self.response_bytes),
            ("http_responses", HTTP_ROUTES * self.http_response_bytes),
            ("http_produce", self.http_produce_bytes),
            ("sockets", self.socket_bytes),
            ("fetch_sessions", self.fetch_session_bytes),
            ("replication", self.replica_bytes.saturating_mul(3)),
            ("recent_batches", self.partitions.small_tails_bytes),
            ("deferred_writes", self.partitions.small_tails_bytes),
            ("producers", self.partitions.state.producer_share_bytes),
            ("coordinators", self.partitions.state.coordinator_bytes),
            ("key_order", self.partitions.share_cache_bytes),
            ("compaction", self.partitions.compaction_bytes),
            ("tier_cache", self.tier_cache_bytes),
            ("tier_uploads", self.tier_upload_bytes),
        ]
    }

    pub(super) fn files(&self) -> [(&'static str, usize); 5] {
        [
            ("clients", self.connections),
            ("http", self.http_connections + self.pending_connections),
            ("pending", 3 * self.pending_connections),
            ("logs", self.log_files),
            ("reserved", self.reserved_files),
        ]
    }

    pub(super) fn threads(&self) -> [(&'static str, usize); 5] {
        [
            ("data", self.data_threads),
            ("flush", self.flush_threads),
            ("sync", self.partitions.sync_threads),
            ("background", self.background_threads),
            ("compaction", self.partitions.compaction_threads),
        ]
    }

    /// Describes each limit of `machine` that the budgets exceed.
    pub(super) fn warnings(&self, machine: Machine) -> Vec<String> {
        let sum = |budgets: &[(&str, usize)]| budgets.iter().map(|budget| budget.1).fold(0, usize::saturating_add);
        let mut warnings = Vec::new();
        let state = self.partitions.state;
        let buffers = sum(&self.memory()) - state.coordinator_bytes;
        // Running groups and followers' producers may take twice their budgets.
        let states = state
            .coordinator_bytes
            .saturating_add(state.pool_bytes)
            .saturating_mul(2);
        let memory = buffers.max(states).saturating_add(BASE_BYTES);
        let limit = machine.memory_bytes.min(self.machine.memory_bytes);
        if memory > limit {
            warnings.push(format!(
                "the node may need {} MiB under load, but its memory limit is {} MiB; raise the limit, or lower the \
                 memory settings",
                memory / MIB,
                limit / MIB
            ));
        }
        let files = sum(&self.files());
        if files > machine.open_files {
            warnings.push(format!(
                "the node may need {files} open files, but its limit is {}; raise the limit (ulimit -Hn), or lower \
                 connections_max",
                machine.open_files
            ));
        }
        warnings
    }
}

/// Producers borrow nothing if their memory is set.
fn state_limits(config: &NodeConfig, memory: usize) -> StateLimits {
    StateLimits {
        coordinator_bytes: set_or(config.coordinator_memory_bytes_max, memory / 8),
        producer_share_bytes: set_or(config.producer_memory_bytes_max, (memory / 16).min(8192 * MIB)),
        pool_bytes: set_or(config.producer_memory_bytes_max, memory / 4),
        resident_bytes_max: memory / 4 * 3,
    }
}

fn set_or(set: usize, derived: usize) -> usize {
    if set == 0 { derived } else { set }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: Machine = Machine {
        memory_bytes: 512 * MIB,
        open_files: 1024,
        cores: 2,
    };

    #[test]
    fn derived_budgets_fit_every_supported_machine() {
        for memory_bytes in (29..42).map(|power| 1 << power) {
            for open_files in [512, 1024, 4096, 65_536, i32::MAX as usize] {
                for cores in [1, 2, 16, 192] {
                    let machine = Machine {
                        memory_bytes,
                        open_files,
                        cores,
                    };
                    let warnings = Budgets::derive(&NodeConfig::default(), machine).warnings(machine);
                    assert_eq!(warnings, [""; 0], "{machine:?}");
                }
            }
        }
    }

    #[test]
    fn threads_grow_with_the_cores_if_the_memory_allows() {
        let threads = |cores, gib: usize| {
            let machine = Machine {
                memory_bytes: gib << 30,
                open_files: 1 << 20,
                cores,
            };
            Budgets::derive(&NodeConfig::default(), machine)
                .threads()
                .map(|(_, count)| count)
        };
        assert_eq!(threads(2, 8), [1, 4, 2, 2, 1]);
        assert_eq!(threads(16, 64), [8, 8, 8, 8, 2]);
        assert_eq!(threads(96, 256), [32, 32, 16, 32, 4]);
        assert_eq!(threads(96, 1), [4, 4, 4, 4, 1]);
    }

    #[test]
    fn settings_win_and_cause_a_warning_if_they_cannot_fit() {
        let mut config = NodeConfig::default();
        let derived = Budgets::derive(&config, SMALL);
        assert_eq!(derived.files().map(|(_, count)| count), [640, 48, 48, 160, 128]);
        config.connections_max = 5000;
        config.response_memory_bytes_max = usize::MAX;
        let budgets = Budgets::derive(&config, SMALL);
        assert_eq!(
            budgets,
            Budgets {
                connections: 5000,
                response_bytes: usize::MAX,
                ..derived
            }
        );
        let warnings = budgets.warnings(SMALL);
        assert!(
            warnings[0].contains("limit is 512 MiB") && warnings[1].contains("5384 open files"),
            "{warnings:?}"
        );
    }
}
