//! The settings of the data path, as the node passes them in.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::Disk;
use klamm_partition::LastStop;
use klamm_replication::Limits;
use klamm_transport::{Dialer, WallClock};
use klamm_types::{DirectoryId, NodeId};
use tokio::runtime::Handle;

use crate::data_threads::DataThreads;
use crate::space::SpaceConfig;
use crate::tier::Tier;

/// A data directory that belongs to this broker.
#[derive(Clone, Debug)]
pub struct DirectoryConfig {
    pub id: DirectoryId,
    pub path: PathBuf,
    pub disk: Arc<dyn Disk>,
    pub last_stop: LastStop,
    /// Directories with the same number share their space.
    pub file_system: u64,
}

/// Limits that follow from the size of the machine. Sizes are totals for the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// With many busy partitions, their tails may exceed `tails_bytes_max` up to this size.
    pub small_tails_bytes: usize,
    pub state: crate::memory::StateLimits,
    /// For the batches of share-partitions with key order.
    pub share_cache_bytes: usize,
    /// For the keys of compaction runs.
    pub compaction_bytes: usize,
    /// Per data directory.
    pub sync_threads: usize,
    /// Per data directory.
    pub compaction_threads: usize,
}

/// The background scrub of each data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubConfig {
    /// 0: off.
    pub bytes_per_second: u64,
    pub interval: Duration,
}

/// The configuration of one broker's data path.
#[derive(Clone, Debug)]
pub struct PartitionsConfig {
    pub node: NodeId,
    /// One of several data directories has failed if its disk answers nothing for this long.
    pub directory_hang_timeout: Duration,
    /// Whether leaders redirect consumers to a follower in the consumer's rack.
    pub redirects_consumers: bool,
    pub flush_threads: usize,
    /// The journal's size for each data thread; 0: none.
    pub journal_bytes: u64,
    /// An absolute path for the journals, instead of their data directories.
    pub journal_dir: Option<PathBuf>,
    /// The share of the time, in percent, in which the disk may flush batches that this broker catches up on.
    pub catch_up_disk_percent: u32,
    /// How fast leaders may send batches that this broker catches up on; 0: no limit.
    pub catch_up_bytes_per_second: u64,
    /// How fast compaction may read; 0: no limit.
    pub compaction_bytes_per_second: u64,
    /// Threads for cold reads, recovery, truncations and retention.
    pub background_threads: usize,
    /// The most bytes of produced batches that may wait in front of one worker.
    pub inbox_bytes_max: usize,
    /// Memory for recent batches of one partition.
    pub tail_bytes_max: usize,
    /// The same for all partitions together.
    pub tails_bytes_max: usize,
    /// Applies three times: to the replicated batches that this broker has yet to send, to receive, and to write.
    pub replica_bytes_max: usize,
    /// Writes that take this long are logged; zero: none.
    pub slow_request: Duration,
    pub checkpoint_interval: Duration,
    pub retention_interval: Duration,
    pub scrub: ScrubConfig,
    pub space: SpaceConfig,
    pub capacity: Capacity,
    pub limits: Limits,
    /// For what must go on while a disk holds up the data threads.
    pub control_runtime: Handle,
    pub data_threads: DataThreads,
    /// Connects to other brokers.
    pub dialer: Dialer,
    pub wall_clock: WallClock,
    /// `None` without a bucket.
    pub tier: Option<Tier>,
}
