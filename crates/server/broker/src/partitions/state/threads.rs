//! The threads that wait for the disk or do long computations, so that the workers need not.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use klamm_partition::DiskJob;
use parking_lot::Mutex;

use crate::disk_threads::{DiskThreads, DiskThreadsConfig};
use crate::pace::background::BackgroundPace;
use crate::pace::bursts::Bursts;
use crate::partitions::state::command::Command;
use crate::partitions::state::config::PartitionsConfig;
use crate::partitions::state::inbox::Inbox;

/// Limit on jobs queued for the background threads.
const BACKGROUND_OPEN_MAX: usize = 65_536;
/// Limit on logs queued for compaction. The others are checked again a little later.
const COMPACTIONS_OPEN_MAX: usize = 64;
/// Limit on resume points that wait to be stored.
const RESUME_POINTS_OPEN_MAX: usize = 256;

/// A flush, ready to be run by any thread.
pub(crate) struct Flushing {
    pub job: DiskJob,
    /// The inbox of the worker that asked for the flush.
    pub inbox: Arc<Inbox<Command>>,
}

/// The threads of one data directory.
pub(crate) struct Threads {
    pub flushes: DiskThreads,
    /// Writes group commits where io_uring can't. One thread suffices for one write at a time.
    pub journal: DiskThreads,
    /// Syncs segments whose batches are in a journal.
    pub syncs: DiskThreads,
    pub catch_up_flushes: Mutex<Bursts<Flushing>>,
    /// The cold reads of consumers, which must not delay replication.
    pub reads: DiskThreads,
    /// Other cold reads, recovery and truncations.
    pub background: DiskThreads,
    /// Creates logs. A new topic can take thousands of syncs, which a failover's truncations must not wait for.
    pub creations: DiskThreads,
    /// One thread, because nobody waits for it: deleted files are no longer in use.
    pub removals: DiskThreads,
    /// The runs share the memory, the disk space and the pace.
    pub compactions: DiskThreads,
    pub resume_points: DiskThreads,
    /// Unsynced points must not wait behind syncs.
    pub unsynced_resume_points: DiskThreads,
    pub background_pace: Mutex<BackgroundPace>,
    /// Set when the broker stops or the directory fails: compaction and removals end early.
    pub ending: AtomicBool,
}

impl Threads {
    pub fn start(config: &PartitionsConfig) -> std::io::Result<Threads> {
        Ok(Threads {
            flushes: pool("klamm-flush", config.flush_threads, usize::MAX)?,
            journal: pool("klamm-journal", 1, usize::MAX)?,
            syncs: pool("klamm-sync", config.capacity.sync_threads, usize::MAX)?,
            catch_up_flushes: Mutex::new(Bursts::new(config.flush_threads, config.catch_up_disk_percent)),
            reads: pool("klamm-read", config.background_threads, BACKGROUND_OPEN_MAX)?,
            background: pool("klamm-background", config.background_threads, BACKGROUND_OPEN_MAX)?,
            creations: pool("klamm-creation", config.flush_threads, usize::MAX)?,
            removals: pool("klamm-removal", 1, usize::MAX)?,
            resume_points: pool("klamm-resume", 1, RESUME_POINTS_OPEN_MAX)?,
            unsynced_resume_points: pool("klamm-resume", 1, RESUME_POINTS_OPEN_MAX)?,
            compactions: pool(
                "klamm-compaction",
                config.capacity.compaction_threads,
                COMPACTIONS_OPEN_MAX,
            )?,
            background_pace: Mutex::new(BackgroundPace::new(config.compaction_bytes_per_second)),
            ending: AtomicBool::new(false),
        })
    }
}

/// The threads that check produced batches.
pub(crate) struct Checks {
    /// Checks, validates and recompresses batches that are too much work for a data thread.
    pub ordinary: DiskThreads,
    /// One thread for invalid batches and the largest ones, so that they delay only each other and only one at a time is
    /// decompressed in memory.
    pub large: DiskThreads,
}

impl Checks {
    pub fn start(data_threads: usize) -> std::io::Result<Checks> {
        let builder = || std::thread::Builder::new().stack_size(klamm_validation::STACK_BYTES);
        let pool = |name, threads| {
            DiskThreads::start_with(
                DiskThreadsConfig {
                    name,
                    threads,
                    open_max: usize::MAX,
                },
                builder,
            )
        };
        Ok(Checks {
            ordinary: pool("klamm-check", 2 * data_threads)?,
            large: pool("klamm-large", 1)?,
        })
    }
}

fn pool(name: &'static str, threads: usize, open_max: usize) -> std::io::Result<DiskThreads> {
    DiskThreads::start(DiskThreadsConfig {
        name,
        threads,
        open_max,
    })
}
