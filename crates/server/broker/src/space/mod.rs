//! The free space on the data directory's disk: it is checked several times a second, so that there is time to react.
//!
//! ```text
//!   free bytes:   ample ──► low ──► full ──► read-only ──► (a write finds no space: the reserve is released)
//!                 nothing   warn    no       no appends
//!                                   produce  at all
//! ```
//!
//! The levels below `Ample` end by themselves when there is free space again. The users of this module decide what they
//! do at each level.
//!
//! * Low: replicas that move away are deleted without waiting for `file.delete.delay.ms`.
//! * Full: retention runs every five seconds, and offset commits continue.
//! * Read-only: leaders drop the broker from their ISRs after 50 ms, if `min.insync.replicas` members have space.
//!
//! Dedicated controllers have the same levels, but accept changes while any space remains.

mod reserve;
mod thresholds;
mod watch;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

use klamm_log::Disk;
use parking_lot::Mutex;
use tokio::sync::watch::{Receiver, Sender};

use reserve::Reserve;
pub use thresholds::{Level, Thresholds};
pub use watch::{INTERVAL, User, Watch, keep};

/// Only `klamm dev` has it set.
static SEEMS_FULL: AtomicBool = AtomicBool::new(false);

/// Makes every measurement in this process find no free byte, or the truth again. The disk itself stays as it is.
pub fn pretend_full(is_full: bool) {
    SEEMS_FULL.store(is_full, Ordering::Relaxed);
}

/// How the free space is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceConfig {
    pub thresholds: Thresholds,
    /// The size of the reserve. It is at most a fiftieth of the disk.
    pub reserve_bytes: u64,
}

#[cfg(test)]
impl SpaceConfig {
    /// For the small disks of tests.
    pub const SMALL: SpaceConfig = SpaceConfig {
        thresholds: Thresholds {
            low: 1 << 20,
            full: 1 << 20,
            read_only: 1 << 20,
        },
        reserve_bytes: 4096,
    };
}

/// The free space on a disk, and its level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    pub level: Level,
    pub capacity: u64,
    /// Free bytes, without the reserve.
    pub available: u64,
    pub thresholds: Thresholds,
}

impl Room {
    /// Two disks together, at the level of the emptier one.
    pub fn plus(self, other: Room) -> Room {
        Room {
            level: self.level.min(other.level),
            capacity: self.capacity.saturating_add(other.capacity),
            available: self.available.saturating_add(other.available),
            thresholds: Thresholds {
                low: self.thresholds.low.saturating_add(other.thresholds.low),
                full: self.thresholds.full.saturating_add(other.thresholds.full),
                read_only: self.thresholds.read_only.saturating_add(other.thresholds.read_only),
            },
        }
    }
}

/// The free space on one data directory's disk.
#[derive(Debug)]
pub struct Space {
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    config: SpaceConfig,
    /// Every append reads the level, so it is kept outside the channel too.
    level: AtomicU8,
    levels: Sender<Level>,
    capacity: AtomicU64,
    available: AtomicU64,
    reserve: Mutex<Reserve>,
}

impl Space {
    /// Checks the disk for the first time, and allocates the reserve if there is space for it.
    pub fn open(disk: Arc<dyn Disk>, data_dir: &Path, config: SpaceConfig) -> io::Result<Space> {
        let capacity = disk.space(data_dir)?.capacity;
        let reserve_bytes = config.reserve_bytes.min(capacity / 50);
        let space = Space {
            reserve: Mutex::new(Reserve::new(Arc::clone(&disk), data_dir, reserve_bytes)),
            disk,
            data_dir: data_dir.to_owned(),
            config,
            level: AtomicU8::new(0),
            levels: Sender::default(),
            capacity: AtomicU64::new(capacity),
            available: AtomicU64::new(0),
        };
        space.look()?;
        Ok(space)
    }

    pub fn level(&self) -> Level {
        Level::ALL[usize::from(self.level.load(Ordering::Relaxed)).min(Level::ALL.len() - 1)]
    }

    pub fn watch(&self) -> Receiver<Level> {
        self.levels.subscribe()
    }

    fn set_level(&self, level: Level) {
        if self.level.swap(level as u8, Ordering::Relaxed) != level as u8 {
            self.levels.send_replace(level);
        }
    }

    pub fn room(&self) -> Room {
        let capacity = self.capacity.load(Ordering::Relaxed);
        Room {
            level: self.level(),
            capacity,
            available: self.available.load(Ordering::Relaxed),
            thresholds: self.config.thresholds.on(capacity),
        }
    }

    /// Measures the free space. Releases the reserve if hardly anything else is left, and allocates it if there is
    /// enough.
    pub fn look(&self) -> io::Result<()> {
        let mut reserve = self.reserve.lock();
        let mut found = self.disk.space(&self.data_dir)?;
        if SEEMS_FULL.load(Ordering::Relaxed) {
            found.available = 0;
        }
        // Space that the reserve still needs must not be used for anything else.
        let available = found.available.saturating_sub(reserve.missing());
        let level = self.config.thresholds.on(found.capacity).level(self.level(), available);
        // The reserve must be there before appends begin again. If this fails, the next check tries again.
        let allocated = if level < Level::ReadOnly {
            reserve.allocate()
        } else {
            Ok(())
        };
        self.capacity.store(found.capacity, Ordering::Relaxed);
        self.available.store(available, Ordering::Relaxed);
        self.set_level(level);
        if level == Level::ReadOnly && found.available < reserve.bytes() / 8 {
            // Checkpoints and the controller's store need little space, but they need it. Sooner, another program that
            // fills the disk would take the reserve, too.
            reserve.release()?;
        }
        allocated
    }

    /// A write found no free space: stops all appends, and releases the reserve for operations in progress.
    pub fn ran_out(&self) -> io::Result<()> {
        let mut reserve = self.reserve.lock();
        self.set_level(Level::ReadOnly);
        self.available.store(0, Ordering::Relaxed);
        reserve.release()
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::{OpenMode, SimDisk};

    use super::*;

    const CONFIG: SpaceConfig = SpaceConfig {
        thresholds: Thresholds {
            low: 1 << 30,
            full: 1 << 30,
            read_only: 1 << 30,
        },
        reserve_bytes: 1 << 30,
    };

    /// A disk of 10,000 bytes with a directory; the thresholds lie at 2000, 1000 and 500 bytes, the reserve has 200.
    fn disk() -> Arc<SimDisk> {
        let disk = SimDisk::new();
        disk.set_capacity(Some(10_000));
        disk.create_dir(Path::new("/data")).unwrap();
        Arc::new(disk)
    }

    fn opened() -> (Arc<SimDisk>, Space) {
        let disk = disk();
        let space = Space::open(disk.clone(), Path::new("/data"), CONFIG).unwrap();
        (disk, space)
    }

    fn fill(disk: &SimDisk, to: u64) {
        let file = disk.open(Path::new("/data/other"), OpenMode::Create).unwrap();
        file.set_size(0).unwrap();
        file.allocate(to).unwrap();
    }

    #[test]
    fn levels_come_and_go_with_the_room() {
        let (disk, space) = opened();
        assert_eq!(space.room().available, 9800);
        assert_eq!(disk.file_size(Path::new("/data/reserve")), Some(200));
        for (filled, level) in [
            (7800, Level::Ample),
            (7801, Level::Low),
            (8900, Level::Full),
            (9400, Level::ReadOnly),
            (9237, Level::Full),
            (5000, Level::Ample),
        ] {
            fill(&disk, filled);
            space.look().unwrap();
            assert_eq!(space.level(), level, "{filled}");
        }
    }

    #[test]
    fn who_finds_no_room_gets_the_reserve_which_comes_back_later() {
        let (disk, space) = opened();
        fill(&disk, 9800);
        space.ran_out().unwrap();
        assert_eq!(space.level(), Level::ReadOnly);
        assert_eq!(disk.space(Path::new("/data")).unwrap().available, 200);
        space.look().unwrap();
        assert_eq!(
            (space.level(), space.room().available),
            (Level::ReadOnly, 0),
            "it is owed"
        );
        fill(&disk, 5000);
        space.look().unwrap();
        assert_eq!(space.level(), Level::Ample);
        assert_eq!(disk.file_size(Path::new("/data/reserve")), Some(200));
    }

    #[test]
    fn the_last_room_is_for_those_who_need_little() {
        let (disk, space) = opened();
        fill(&disk, 9790);
        space.look().unwrap();
        assert_eq!((space.level(), space.room().available), (Level::ReadOnly, 10));
        assert_eq!(disk.space(Path::new("/data")).unwrap().available, 210);
        space.look().unwrap();
        assert_eq!((space.level(), space.room().available), (Level::ReadOnly, 10));
        fill(&disk, 0);
        space.look().unwrap();
        assert_eq!(disk.file_size(Path::new("/data/reserve")), Some(200));
    }

    #[test]
    fn a_reserve_that_finds_no_room_leaves_nothing_behind() {
        let disk = disk();
        fill(&disk, 9900);
        let space = Space::open(disk.clone(), Path::new("/data"), CONFIG).unwrap();
        assert_eq!(space.level(), Level::ReadOnly);
        assert_eq!(disk.file_size(Path::new("/data/reserve")), None);
    }
}
