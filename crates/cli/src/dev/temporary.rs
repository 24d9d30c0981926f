//! What makes a cluster temporary: its directory, its hold on its ports, and the process with which it ends.

use std::fs::DirBuilder;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use klamm_control::{Access, Control};
use rustix::fs::{StatVfs, statvfs};

use super::layout::Node;

const PREFIX: &str = "klamm-temporary-";
/// A cluster's start syncs many files one after another, which is slow on a busy disk.
const MEMORY: &str = "/dev/shm";
const MEMORY_BYTES_MIN: u64 = 4 << 30;
/// A pipe would stay open in the owner's forks, and a parent-death signal fires when a single thread ends.
const OWNER_INTERVAL: Duration = Duration::from_millis(50);

/// A directory that only this user can enter. It is removed on drop.
pub struct Directory(PathBuf);

impl Directory {
    pub fn create() -> anyhow::Result<Directory> {
        let has_room = |disk: StatVfs| disk.f_bavail.saturating_mul(disk.f_frsize) >= MEMORY_BYTES_MIN;
        let is_free = chosen_parent().is_none() && statvfs(MEMORY).is_ok_and(has_room);
        let in_memory = is_free.then(|| Directory::create_in(Path::new(MEMORY)).ok()).flatten();
        in_memory.map_or_else(|| Directory::create_in(&parent_on_disk()), Ok)
    }

    fn create_in(parent: &Path) -> anyhow::Result<Directory> {
        let parent = std::path::absolute(parent).context("finding the temporary directory")?;
        let path = parent.join(format!("{PREFIX}{:016x}", rand::random::<u64>()));
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| format!("creating {}", path.display()))?;
        Ok(Directory(path))
    }

    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0) {
            crate::output::note(format_args!("klamm: removing {}: {error}", self.0.display()));
        }
    }
}

fn chosen_parent() -> Option<PathBuf> {
    std::env::var_os("TMPDIR")
        .filter(|path| !path.is_empty())
        .map(PathBuf::from)
}

fn parent_on_disk() -> PathBuf {
    chosen_parent().unwrap_or_else(|| "/tmp".into())
}

/// Removes this user's temporary clusters whose `klamm dev` was killed.
pub fn remove_abandoned() {
    remove_abandoned_in(Path::new(MEMORY));
    remove_abandoned_in(&parent_on_disk());
}

fn remove_abandoned_in(parent: &Path) {
    let user = rustix::process::geteuid().as_raw();
    let entries = std::fs::read_dir(parent).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let (path, is_own) = (
            entry.path(),
            entry.metadata().is_ok_and(|it| it.is_dir() && it.uid() == user),
        );
        // The file is locked before it is written, so this order of checks spares a cluster that is just starting.
        let has_run = || path.join(Access::FILE).metadata().is_ok_and(|file| file.len() > 0);
        if is_own && has_run() && !Control::may_run_in(&path) {
            // Another cluster may be removing the directory too.
            let _ = std::fs::remove_dir_all(&path);
        }
    }
}

/// Sockets that keep the system from giving a node's ports to another program while the node is down.
pub fn hold_ports(node: &Node) -> Vec<OwnedFd> {
    let hold = |address: &String| klamm_os::socket::hold_port(address.parse().ok()?);
    let kafka = node.kafka_addresses(true).unwrap_or_default();
    kafka.iter().chain([&node.grpc, &node.http]).filter_map(hold).collect()
}

/// A process, told apart from later ones with the same id.
pub struct Owner {
    id: u32,
    started: u64,
}

impl Owner {
    /// The given process, or else the parent. `None` if the parent is outside this container.
    pub fn find(given: Option<i32>) -> anyhow::Result<Option<Owner>> {
        let parent = || rustix::process::getppid().map(|pid| pid.as_raw_nonzero().get());
        let Some(id) = given.or_else(parent).map(i32::cast_unsigned) else {
            return Ok(None);
        };
        let started = start_time(id).with_context(|| format!("the owner, process {id}, is not running"))?;
        Ok(Some(Owner { id, started }))
    }

    pub async fn end(&self) {
        while start_time(self.id) == Some(self.started) {
            tokio::time::sleep(OWNER_INTERVAL).await;
        }
    }
}

fn start_time(process: u32) -> Option<u64> {
    Some(klamm_os::process::status(process)?.start_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_clusters_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let cluster = |name: &str, access: &str| {
            let path = parent.path().join(name);
            std::fs::create_dir(&path).unwrap();
            std::fs::write(path.join(Access::FILE), access).unwrap();
            path
        };
        let abandoned = cluster("klamm-temporary-1", "{}");
        let kept = [
            cluster("klamm-temporary-running", "{}"),
            cluster("klamm-temporary-starting", ""),
            cluster("klamm-data", "{}"),
        ];
        let running = std::fs::File::open(kept[0].join(Access::FILE)).unwrap();
        running.lock().unwrap();
        std::os::unix::fs::symlink(&kept[2], parent.path().join("klamm-temporary-link")).unwrap();
        remove_abandoned_in(parent.path());
        assert!(!abandoned.exists());
        assert!(kept.iter().all(|path| path.join(Access::FILE).exists()));
    }
}
