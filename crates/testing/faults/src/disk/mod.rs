//! A disk that can be broken, for real processes: a FUSE file system, mounted where a process keeps its data.
//!
//! ```text
//!  process ── write, fsync, rename ──► kernel ──► Shell ── Troubles::judge ──► EIO, ENOSPC, later
//!                                                   │
//!                                                   ├──► BACKING/tree: what the process sees, at once
//!                                                   └──► Unsynced, Names: what the disk has instead
//! ```
//!
//! A write goes through to the folder behind the mount, so a process finds it after it was killed. The state at the
//! last sync is remembered, and [`Disk::power_loss`] restores it. `unsynced` tracks the
//! content of files and the names in folders, as values.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use klamm_faults::disk::{Disk, Survivors, Trouble};
//!
//! # fn main() -> anyhow::Result<()> {
//! let mut disk = Disk::mount(Path::new("node-1/disk"), Path::new("node-1/data"))?;
//! disk.set(Trouble::fail_syncs().only("*.log").times(1));
//! disk.heal();
//! // Once the process that uses it is dead:
//! let lost = disk.power_loss(Survivors::SomePages { seed: 7 })?;
//! # Ok(())
//! # }
//! ```
//!
//! What is simulated:
//! * content and size of a file are durable after fsync or fdatasync of it, or a write with O_SYNC; this includes pages
//!   written through a shared mapping;
//! * a name that is created, moved or removed is durable after fsync of its folder ([`NamesLast`] has a milder mode);
//!   an unlinked file comes back with its content;
//! * pages that a failed sync should have written are not written by later syncs either.
//!
//! What is not: permissions, owners and times; a power loss that keeps only some of the name changes; a write torn
//! within a page; extended attributes, which are refused. Files belong to the user who runs this program. An unlinked
//! file takes space until its folder is synced. Truncating a large file keeps the part that was cut off in memory.
//! Locks are handled by the kernel.
//!
//! It reduces the highest throughput of a server by a third to a half (170 to 200 MB/s instead of 240 to 345, one node,
//! two busy cores), and has no visible effect on latency at 2,000 records per second.
//!
//! It needs `/dev/fuse` and the right to mount: root, or the namespace of
//! [`enter_own_namespace`](crate::network::enter_own_namespace). There the mount ends with the program, however that
//! ends; elsewhere a program that is killed leaves a dead mount behind.

mod files;
mod filesystem;
mod node;
mod restore;
mod speed;
mod tree;
mod trouble;
mod unsynced;

use std::ffi::CString;
use std::fs::File;
use std::io::ErrorKind;
use std::ops::Range;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use anyhow::Context;
use fuser::{BackgroundSession, Config, Session, SessionACL};
use parking_lot::RwLock;
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};
use tracing::warn;

use filesystem::{Controls, Shell};
use tree::Tree;

pub use restore::{Lost, Survivors};
pub use speed::Speed;
pub use tree::NamesLast;
pub use trouble::{Blow, Counters, Operation, Trouble};

const FUSE: &str = "/dev/fuse";
/// Requests that are handled in parallel; stalled ones don't count.
const THREADS: usize = 4;

/// A mounted disk. Dropping it unmounts it.
pub struct Disk {
    backing: PathBuf,
    at: PathBuf,
    last: NamesLast,
    controls: Arc<Controls>,
    mounted: Option<Mounted>,
}

/// One mount; a power loss ends it and starts another.
struct Mounted {
    shell: Shell,
    session: BackgroundSession,
}

impl Disk {
    /// Mounts a disk at an existing folder, with its content in `backing`. Uses [`NamesLast::WithTheirFolder`].
    pub fn mount(backing: &Path, at: &Path) -> anyhow::Result<Disk> {
        Disk::mount_with(backing, at, NamesLast::WithTheirFolder)
    }

    pub fn mount_with(backing: &Path, at: &Path, last: NamesLast) -> anyhow::Result<Disk> {
        let mut disk = Disk {
            backing: backing.to_owned(),
            at: at.canonicalize().with_context(|| format!("finding {}", at.display()))?,
            last,
            controls: Arc::default(),
            mounted: None,
        };
        disk.mount_anew()?;
        Ok(disk)
    }

    /// The mount point.
    pub fn at(&self) -> &Path {
        &self.at
    }

    /// The folder with the disk's content, which no fault hits. Change it only while no process has it open; new names
    /// and sizes take up to a second to show in the mount.
    pub fn content(&self) -> PathBuf {
        self.backing.join("tree")
    }

    /// Limits the disk's speed. The limit outlasts [`Disk::heal`] and power losses.
    pub fn limit(&self, speed: Speed) -> anyhow::Result<()> {
        *self.controls.pacer.write() = Some(speed::Pacer::start(speed).context("limiting the disk's speed")?);
        Ok(())
    }

    /// Adds a fault to those already active.
    pub fn set(&self, trouble: Trouble) {
        self.controls.troubles().set(trouble);
    }

    /// Makes these bytes of files unreadable: EIO, as from a bad sector. `paths` is as in [`Trouble::paths`]. Pages in
    /// the kernel's cache can still be read until the file is opened again.
    pub fn spoil(&self, paths: &str, bytes: Range<u64>) {
        self.controls.troubles().spoil(paths, bytes);
    }

    /// Ends all faults; stalled operations are completed.
    pub fn heal(&self) {
        self.controls.heal();
    }

    pub fn counters(&self) -> Counters {
        self.controls.troubles().counters
    }

    /// The bytes of all write calls, whether they are synced or not.
    pub fn written_bytes(&self) -> u64 {
        self.controls.written_bytes.load(Ordering::Relaxed)
    }

    /// Whether files are open. After a process has ended, the kernel takes a moment to report its files as closed.
    pub fn is_in_use(&self) -> bool {
        let tree = self.mounted.as_ref().map(|mounted| &mounted.shell.tree);
        tree.is_some_and(|tree| tree.files.is_any_open())
    }

    /// Undoes everything that was not synced, ends all faults and mounts the disk again. End the processes that use it
    /// first: handles that are still open fail from then on.
    pub fn power_loss(&mut self, survivors: Survivors) -> anyhow::Result<Lost> {
        let mounted = self.mounted.take().context("the disk is not mounted")?;
        let tree = mounted.shell.tree.clone();
        self.unmount(mounted)?;
        let lost = restore::lose_power(&tree, survivors).context("discarding unsynced writes")?;
        drop(tree);
        self.mount_anew()?;
        Ok(lost)
    }

    fn mount_anew(&mut self) -> anyhow::Result<()> {
        let tree = Tree::open(&self.backing, self.last);
        let tree = tree.with_context(|| format!("opening {}", self.backing.display()))?;
        let shell = Shell {
            tree: Arc::new(tree),
            controls: self.controls.clone(),
            is_over: Arc::new(RwLock::new(false)),
        };
        let fuse = File::options().read(true).write(true).open(FUSE);
        let fuse = OwnedFd::from(fuse.with_context(|| format!("opening {FUSE}"))?);
        let options = format!(
            "fd={},rootmode=40000,user_id={},group_id={},default_permissions,allow_other",
            fuse.as_raw_fd(),
            rustix::process::geteuid().as_raw(),
            rustix::process::getegid().as_raw(),
        );
        let options = CString::new(options).context("a mount option contains a NUL byte")?;
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOATIME;
        mount("klamm-faults", &self.at, "fuse", flags, options.as_c_str())
            .with_context(|| format!("mounting at {}", self.at.display()))?;
        let mut config = Config::default();
        config.n_threads = Some(THREADS);
        let session = Session::from_fd(shell.clone(), fuse, SessionACL::All, config).and_then(Session::spawn);
        match session {
            Ok(session) => self.mounted = Some(Mounted { shell, session }),
            Err(error) => {
                // The first error is more useful than one from unmounting.
                let _ = unmount(&self.at, UnmountFlags::DETACH);
                return Err(error).context("starting the FUSE session");
            }
        }
        Ok(())
    }

    /// Ends a mount even if files are open; their handles then fail. Returns once no operation on the tree is running.
    fn unmount(&self, mounted: Mounted) -> anyhow::Result<()> {
        *mounted.shell.is_over.write() = true;
        self.heal();
        // Force ends the connection. Otherwise, any mount namespace that has copied the mount would keep the session
        // alive. And if this process exited while one of its threads used a file, that thread would wait forever.
        match unmount(&self.at, UnmountFlags::FORCE) {
            Ok(()) => match mounted.session.join() {
                // A thread gets this error instead of `ENODEV` if it was reading a request as the connection ended.
                Err(error) if error.kind() == ErrorKind::ConnectionAborted => Ok(()),
                ended => ended.context("stopping the file system"),
            },
            // Files are open, or a user namespace does not permit force. The session's threads end by themselves.
            Err(Errno::BUSY | Errno::PERM) => unmount(&self.at, UnmountFlags::DETACH).context("unmounting"),
            Err(error) => Err(error).context("unmounting"),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if let Some(mounted) = self.mounted.take()
            && let Err(error) = self.unmount(mounted)
        {
            warn!(at = %self.at.display(), error = format!("{error:#}"), "the disk could not be unmounted");
        }
    }
}
