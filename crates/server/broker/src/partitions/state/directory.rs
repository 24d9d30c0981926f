//! One data directory of a broker, with everything that may wait for its disk.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use klamm_hosting::NamedPartition;
use klamm_log::Log;
use klamm_partition::{DataDir, FutureReplica};
use klamm_types::DirectoryId;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::clock::Clock;
use crate::partitions::state::command::Release;
use crate::partitions::state::disk_writes::DiskWrites;
use crate::partitions::state::health::Health;
use crate::partitions::state::hosted::MarkGate;
use crate::partitions::state::scrubbing::Scrubbing;
use crate::partitions::state::threads::Threads;
use crate::partitions::state::unstored::Unstored;
use crate::partitions::state::workers::BusyTimer;
use crate::space::{Level, Room, Space};

/// A change to a replica's folder that waits for a background thread.
pub(crate) enum DirectoryJob {
    Rename(NamedPartition),
    Retire(Retiring),
    /// Delete the copy of a move that has not taken place.
    Discard(Box<FutureReplica>),
}

/// A released replica whose folder has not been renamed yet.
pub(crate) struct Retiring {
    pub release: Box<Release>,
    /// `None` if the log is not open.
    pub log: Option<(Box<Log>, Arc<MarkGate>)>,
    pub delete_delay: Duration,
}

/// A data directory that the broker is configured with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryStatus {
    /// `None` if the directory has never been usable.
    pub id: Option<DirectoryId>,
    pub path: PathBuf,
    /// Why the directory is offline.
    pub failure: Option<String>,
    /// `None` while the directory is offline.
    pub room: Option<Room>,
    /// Directories with the same number share their space.
    pub file_system: u64,
    /// The share of the recent time in which writers have queued for the disk.
    pub saturation_percent: u8,
}

impl DirectoryStatus {
    pub fn offline(id: Option<DirectoryId>, path: PathBuf, failure: String) -> DirectoryStatus {
        DirectoryStatus {
            id,
            path,
            failure: Some(failure),
            room: None,
            file_system: 0,
            saturation_percent: 0,
        }
    }
}

pub(crate) struct Directory {
    pub id: DirectoryId,
    /// The position in the broker's list.
    pub number: usize,
    pub file_system: u64,
    /// The numbers of the directory's workers.
    pub workers: Range<usize>,
    pub data: Arc<DataDir>,
    pub space: Space,
    pub threads: Threads,
    pub writes: DiskWrites,
    pub health: Arc<Health>,
    pub scrubbing: Scrubbing,
    pub probe: BusyTimer,
    pub unstored: Unstored,
    /// The queue of the job that renames and retires folders; `None` while no such job runs.
    pub retiring: Mutex<Option<Vec<DirectoryJob>>>,
    /// A log was not closed cleanly.
    pub unclean: AtomicBool,
    /// The stop is complete, so the disk needs no more probes.
    pub is_closed: AtomicBool,
    pub set_aside_bytes: AtomicU64,
    pub stray_bytes: AtomicU64,
    pub clock: Clock,
    /// A runtime that never waits for this disk, unless it is the broker's only one.
    pub timers: Handle,
}

impl Directory {
    /// Runs `job` after `delay` on the thread that removes files. If the broker stops first, it does not run.
    pub fn remove_later(self: &Arc<Self>, delay: Duration, job: impl FnOnce(&Directory) + Send + 'static) {
        let weak = Arc::downgrade(self);
        self.timers.spawn(async move {
            tokio::time::sleep(delay).await;
            if let Some(directory) = weak.upgrade() {
                let here = Arc::clone(&directory);
                directory.threads.removals.submit_required(move || job(&here));
            }
        });
    }

    /// Notes that a log was not closed cleanly.
    pub fn stopped_unclean(&self) {
        self.unclean.store(true, Ordering::Relaxed);
    }

    /// The free space above the low mark, which moves may use.
    pub fn spare_bytes(&self) -> u64 {
        let room = self.space.room();
        match room.level {
            Level::Ample => room.available.saturating_sub(room.thresholds.low),
            Level::Low | Level::Full | Level::ReadOnly => 0,
        }
    }

    pub fn status(&self) -> DirectoryStatus {
        let failure = self.health.failure().map(str::to_owned);
        DirectoryStatus {
            id: Some(self.id),
            path: self.data.path.clone(),
            room: failure.is_none().then(|| self.space.room()),
            failure,
            file_system: self.file_system,
            saturation_percent: self.writes.saturation_percent(self.clock.moment()),
        }
    }
}
