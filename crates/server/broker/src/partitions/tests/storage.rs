//! The disks of the tests' brokers.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Disk, RealDisk, SimDisk};

/// Where a broker keeps its logs.
pub struct Storage {
    pub disk: Arc<dyn Disk>,
    /// Each has a data directory at the same path.
    pub more_disks: Vec<Arc<dyn Disk>>,
    pub path: PathBuf,
    pub checkpoint_interval: Duration,
    pub journal_bytes: u64,
    pub data_threads: usize,
    /// The directory is removed when this is dropped.
    pub _dir: Option<tempfile::TempDir>,
}

impl Storage {
    pub fn real() -> Storage {
        let dir = tempfile::tempdir().unwrap();
        Storage {
            disk: Arc::new(RealDisk),
            path: dir.path().to_owned(),
            checkpoint_interval: Duration::from_millis(50),
            journal_bytes: 1 << 20,
            data_threads: 2,
            more_disks: Vec::new(),
            _dir: Some(dir),
        }
    }

    /// The same directory. The result must not outlive this value.
    pub fn share(&self) -> Storage {
        Storage {
            disk: Arc::clone(&self.disk),
            path: self.path.clone(),
            checkpoint_interval: self.checkpoint_interval,
            journal_bytes: self.journal_bytes,
            data_threads: self.data_threads,
            more_disks: self.more_disks.clone(),
            _dir: None,
        }
    }

    pub fn simulated(disk: &Arc<SimDisk>) -> Storage {
        let path = PathBuf::from("/data");
        if let Err(error) = disk.create_dir(&path) {
            assert_eq!(error.kind(), std::io::ErrorKind::AlreadyExists);
        }
        disk.sync_dir(Path::new("/")).unwrap();
        Storage {
            disk: Arc::<SimDisk>::clone(disk),
            path,
            checkpoint_interval: Duration::from_millis(50),
            journal_bytes: 0,
            data_threads: 2,
            more_disks: Vec::new(),
            _dir: None,
        }
    }
}

pub const CAPACITY: crate::partitions::Capacity = crate::partitions::Capacity {
    small_tails_bytes: 128 << 20,
    state: crate::memory::StateLimits {
        coordinator_bytes: 64 << 20,
        producer_share_bytes: 64 << 20,
        pool_bytes: 64 << 20,
        resident_bytes_max: usize::MAX,
    },
    share_cache_bytes: 128 << 20,
    compaction_bytes: 96 << 20,
    sync_threads: 2,
    compaction_threads: 1,
};
