//! The disks that a fault needs for the data of its nodes: a small one that can be filled, and a breakable one whose
//! machine can lose power.

use std::ffi::OsString;
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use rustix::fs::{FallocateFlags, fallocate, statvfs};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use crate::disk::{self, Disk, Speed, Survivors};
use crate::fault::Trouble;

/// Enough for the writes of a run and the disk reserve of a node.
const OPTIONS: &std::ffi::CStr = c"size=600m,mode=0755";
const FILLER: &str = "filler";
const PIECE_MAX: u64 = 64 << 20;
const PIECE_MIN: u64 = 4 << 10;
/// A node may free space while its disk is being filled.
const LEFT_MAX: u64 = 1 << 20;

/// Slightly more than `disk_full_bytes`, which is capped at a tenth of the disk.
const ALMOST_FULL_BYTES: u64 = 63 << 20;

/// Dropping it unmounts it.
pub struct SmallDisk {
    at: PathBuf,
}

impl SmallDisk {
    pub fn mount(at: &Path) -> anyhow::Result<SmallDisk> {
        std::fs::create_dir_all(at).with_context(|| format!("creating {}", at.display()))?;
        mount("tmpfs", at, "tmpfs", MountFlags::empty(), OPTIONS)
            .with_context(|| format!("mounting a small disk at {} (root is needed)", at.display()))?;
        Ok(SmallDisk { at: at.to_owned() })
    }

    /// Takes all free space, in ever smaller pieces, since other processes write meanwhile and a piece is allocated as
    /// a whole or not at all.
    pub fn fill(&self) -> anyhow::Result<()> {
        let path = self.at.join(FILLER);
        let file = File::create(&path).with_context(|| format!("creating {}", path.display()))?;
        let (mut length, mut piece) = (0, PIECE_MAX);
        while piece >= PIECE_MIN {
            if fallocate(&file, FallocateFlags::empty(), length, piece).is_ok() {
                length += piece;
            } else {
                piece /= 2;
            }
        }
        let room = statvfs(&self.at)?;
        let left = room.f_bavail * room.f_frsize;
        ensure!(left < LEFT_MAX, "{left} bytes are left on {}", self.at.display());
        Ok(())
    }

    /// Leaves just enough space for the node to accept a few more seconds of writes.
    pub fn fill_almost(&self) -> anyhow::Result<()> {
        let room = statvfs(&self.at)?;
        let length = (room.f_bavail * room.f_frsize).saturating_sub(ALMOST_FULL_BYTES);
        let file = File::create(self.at.join(FILLER))?;
        fallocate(&file, FallocateFlags::empty(), 0, length).with_context(|| format!("filling {}", self.at.display()))
    }

    pub fn free(&self) -> anyhow::Result<()> {
        std::fs::remove_file(self.at.join(FILLER)).context("freeing the space")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A process may still hold a file for a moment.
        if let Err(error) = unmount(&self.at, UnmountFlags::DETACH) {
            tracing::warn!(at = %self.at.display(), %error, "a small disk could not be unmounted");
        }
    }
}

/// The kernel's file with the id of the current boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// Runs a node in its own mount namespace: replaces the boot id file by $1, and unmounts the disks of the other nodes
/// ($2 is this node's first disk). Otherwise those could not end while this node runs.
const ENTER: &str = r#"mount --bind "$1" /proc/sys/kernel/random/boot_id || exit 1
while read -r what at rest; do
  case $at in "$2" | "$2-2" | "${2%/*/*}/bucket") continue ;; esac
  if [ "$what" = klamm-faults ]; then umount --lazy "$at"; fi
done </proc/self/mounts
shift 2
exec "$@""#;

pub struct BreakableDisk {
    disk: Disk,
    boot_id: PathBuf,
}

impl BreakableDisk {
    /// Mounts it at a node's data folder; its content is stored beside that folder.
    pub fn mount(at: &Path, speed: Option<Speed>) -> anyhow::Result<BreakableDisk> {
        std::fs::create_dir_all(at).with_context(|| format!("creating {}", at.display()))?;
        let backing = BreakableDisk::backing(at);
        std::fs::create_dir_all(&backing).with_context(|| format!("creating {}", backing.display()))?;
        let disk = Disk::mount(&backing, at)?;
        if let Some(speed) = speed {
            disk.limit(speed)?;
        }
        let boot_id = at.with_extension("boot-id");
        std::fs::copy(BOOT_ID, &boot_id).context("copying the boot id")?;
        Ok(BreakableDisk { disk, boot_id })
    }

    /// The folder that stores the content of the disk at `at`.
    pub fn backing(at: &Path) -> PathBuf {
        at.with_extension("disk")
    }

    pub fn at(&self) -> &Path {
        self.disk.at()
    }

    /// The words to put before the node's command line.
    pub fn prefix(&self) -> Vec<OsString> {
        let words = ["unshare", "--mount", "--", "sh", "-c", ENTER, "-"];
        let words = words.into_iter().map(OsString::from);
        words
            .chain([self.boot_id.clone().into(), self.disk.at().into()])
            .collect()
    }

    /// Starts a fault. Those that concern files hit only the segments of this topic.
    pub fn set(&self, trouble: Trouble, topic: &str) {
        let segments = format!("*{topic}-*.log");
        self.disk.set(match trouble {
            Trouble::Dead => {
                self.disk.spoil("*", 0..u64::MAX);
                disk::Trouble::fail_everything()
            }
            Trouble::Hang => disk::Trouble::stall(None),
            Trouble::FailedWrite => disk::Trouble::fail_writes().only(&segments),
            Trouble::FailedSync => disk::Trouble::fail_syncs().only(&segments),
            Trouble::Stall(length) => disk::Trouble::stall(Some(length)),
            Trouble::SlowFlood(length) => {
                disk::Trouble::stall(Some(length)).only(&format!("*{}-*.log", crate::flood::name(topic)))
            }
            Trouble::StalledSync(length) => disk::Trouble::stall_syncs(Some(length)),
        });
    }

    pub fn mend(&self) {
        self.disk.heal();
    }

    /// How many operations have failed or stalled.
    pub fn hits(&self) -> u64 {
        let counters = self.disk.counters();
        counters.failed_writes + counters.failed_syncs + counters.failed_creates + counters.stalled
    }

    /// Undoes everything that was not synced, except for random pages, and changes the boot id.
    pub fn lose_power(&mut self) -> anyhow::Result<()> {
        self.disk
            .power_loss(Survivors::SomePages { seed: rand::random() })
            .context("simulating a power loss")?;
        let random: u128 = rand::random();
        let hex = format!("{random:032x}");
        let parts = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
        std::fs::write(&self.boot_id, parts.join("-") + "\n").context("writing the new boot id")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_disk_is_filled_and_emptied() {
        if !rustix::process::geteuid().is_root() {
            klamm_tests::skip("only root can mount a disk");
            return;
        }
        let folder = tempfile::tempdir().unwrap();
        let at = folder.path().join("data");
        let disk = SmallDisk::mount(&at).unwrap();
        disk.fill().unwrap();
        let full = std::fs::write(at.join("more"), vec![0; 1 << 20]);
        assert_eq!(full.unwrap_err().kind(), std::io::ErrorKind::StorageFull);
        disk.free().unwrap();
        std::fs::write(at.join("more"), vec![0; 1 << 20]).unwrap();
        drop(disk);
        assert!(!at.join("more").exists());
    }
}
