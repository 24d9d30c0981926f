//! All data directories of a node: which are online, and which one holds the quorum.
//!
//! Each identity lists all directories of the node. That list tells a disk that is not mounted from a new one: a listed
//! path without an identity stays offline and untouched until `klamm format` prepares it.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::partitions::{DirectoryConfig, DirectoryStatus, LastStop};
use klamm_log::PooledDisk;
use klamm_types::{DirectoryId, NodeId, chain};
use tokio::sync::oneshot;

use super::directory::{DataDirectory, DirectoryError, Found, LastRun, Sibling, Stored, read_identity};
use crate::ClusterName;
use crate::config::{NodeConfig, Role};

const NOT_MOUNTED: &str = "it has no identity.json; mount its disk, or prepare a new disk with `klamm format`";

#[derive(Debug)]
pub struct DataDirectories {
    /// Holds the quorum. The node cannot run without it.
    pub first: DataDirectory,
    others: Vec<DataDirectory>,
    pub offline: Vec<DirectoryStatus>,
    /// Another directory goes offline if its disk does not respond for this long.
    hang_timeout: Duration,
}

/// A configured path, before anything is written to it.
struct Seen {
    path: PathBuf,
    /// Without symbolic links.
    real_path: PathBuf,
    /// The reason if the directory is unreadable.
    identity: Result<Option<Stored>, String>,
    has_quorum: bool,
}

impl Seen {
    fn stored(&self) -> Option<&Stored> {
        self.identity.as_ref().ok()?.as_ref()
    }
}

impl NodeConfig {
    /// Opens the node's directories, and makes `data_dir` the one that holds the quorum. A node without the broker role
    /// has no use for the others, except to find that one.
    pub(crate) async fn open_directories(&mut self, boot_id: &str) -> Result<DataDirectories, DirectoryError> {
        let (mut paths, hang_timeout) = (self.data_dirs(), Duration::from_millis(self.data_dir_hang_timeout_ms));
        if !self.has_role(Role::Broker) {
            let holds_quorum = paths.iter().position(|path| path.join("quorum").is_dir());
            paths = vec![paths.swap_remove(holds_quorum.unwrap_or(0))];
        }
        let directories = DataDirectories::open(&paths, (NodeId(self.node_id), boot_id), hang_timeout).await?;
        let first = absolute(directories.first.path());
        if let Some(other) = self.more_data_dirs.iter_mut().find(|other| absolute(other) == first) {
            std::mem::swap(other, &mut self.data_dir);
        }
        Ok(directories)
    }
}

impl DataDirectories {
    /// Opens the directories at these paths, of which there MUST be at least one, and creates the new ones.
    pub async fn open(
        paths: &[PathBuf],
        (node, boot_id): (NodeId, &str),
        hang_timeout: Duration,
    ) -> Result<DataDirectories, DirectoryError> {
        let open = |path: PathBuf| {
            let boot_id = boot_id.to_owned();
            move || DataDirectory::open(&path, node, DirectoryId::from_u128(rand::random()), &boot_id)
        };
        let (usable, mut offline, cluster) = match paths {
            [only] => (vec![only.clone()], Vec::new(), None),
            _ => {
                let seen = join_all(paths.iter().map(|path| inspect(absolute(path), hang_timeout))).await;
                check_distinct(&seen)?;
                let (usable, offline) = sort_out(&seen)?;
                (usable, offline, common_cluster(&seen)?)
            }
        };
        let (first, mut others) = (open(usable[0].clone())()?, Vec::new());
        for path in &usable[1..] {
            let reason = match unless_hung(hang_timeout, open(path.clone())).await {
                Ok(Ok(directory)) => {
                    others.push(directory);
                    continue;
                }
                Ok(Err(error @ (DirectoryError::InUse { .. } | DirectoryError::OtherNode { .. }))) => {
                    return Err(error);
                }
                Ok(Err(error)) => chain(&error),
                Err(reason) => reason,
            };
            let known = first.siblings.iter().find(|sibling| sibling.path == *path);
            offline.push(DirectoryStatus::offline(
                known.and_then(Sibling::id),
                path.clone(),
                reason,
            ));
        }
        let mut directories = DataDirectories {
            first,
            others,
            offline,
            hang_timeout,
        };
        if let Some(cluster) = cluster {
            directories.update(move |one| one.follow(cluster.clone())).await?;
        }
        // Only now, so that no listed directory lacks its identity after a crash.
        let siblings = directories.siblings();
        directories.update(move |one| one.list_siblings(&siblings)).await?;
        Ok(directories)
    }

    pub fn online(&self) -> impl Iterator<Item = &DataDirectory> {
        std::iter::once(&self.first).chain(&self.others)
    }

    pub fn count(&self) -> usize {
        1 + self.others.len() + self.offline.len()
    }

    /// The online directories, as the data path needs them. Each gets an equal share of `log_files`.
    pub(crate) fn for_partitions(&self, log_files: usize) -> Vec<DirectoryConfig> {
        let config = |one: &DataDirectory| DirectoryConfig {
            id: one.id,
            path: absolute(one.path()),
            disk: Arc::new(PooledDisk::new(log_files / self.online().count())),
            last_stop: match one.last_run {
                LastRun::Clean => LastStop::Clean,
                LastRun::DiedSameBoot | LastRun::DiedOtherBoot => LastStop::Unclean,
            },
            file_system: std::fs::metadata(one.path()).map_or(0, |metadata| metadata.dev()),
        };
        self.online().map(config).collect()
    }

    fn siblings(&self) -> Vec<Sibling> {
        let online = self.online().map(|one| Sibling::new(one.id, absolute(one.path())));
        let offline = self.offline.iter();
        let offline = offline.filter_map(|one| Some(Sibling::new(one.id?, one.path.clone())));
        online.chain(offline).filter(|_| self.count() > 1).collect()
    }

    /// Binds all directories to a cluster, durably. Fails if the first one belongs to another cluster.
    pub async fn join(&mut self, cluster: ClusterName) -> Result<(), DirectoryError> {
        self.first.join(cluster.clone())?;
        self.update(move |one| one.follow(cluster.clone())).await
    }

    /// Changes every online directory. Only an error in the first is returned; any other goes offline.
    pub async fn update(
        &mut self,
        change: impl Fn(&mut DataDirectory) -> Result<(), DirectoryError> + Clone + Send + 'static,
    ) -> Result<(), DirectoryError> {
        change(&mut self.first)?;
        let hang_timeout = self.hang_timeout;
        let changes = std::mem::take(&mut self.others).into_iter().map(move |mut directory| {
            let (id, path, change) = (directory.id, directory.path().to_owned(), change.clone());
            let work = move || {
                change(&mut directory)
                    .map(|()| directory)
                    .map_err(|error| chain(&error))
            };
            async move {
                let changed = unless_hung(hang_timeout, work).await.and_then(|changed| changed);
                changed.map_err(|reason| DirectoryStatus::offline(Some(id), path, reason))
            }
        });
        for changed in join_all(changes.collect::<Vec<_>>()).await {
            match changed {
                Ok(directory) => self.others.push(directory),
                Err(offline) => self.offline.push(offline),
            }
        }
        Ok(())
    }

    /// Stops writing to the directories that these statuses show as failed.
    pub fn drop_failed(&mut self, statuses: Vec<DirectoryStatus>) {
        for failed in statuses.into_iter().filter(|status| status.failure.is_some()) {
            if let Some(index) = self.others.iter().position(|other| Some(other.id) == failed.id) {
                // Closing the lock file may hang.
                std::mem::forget(self.others.remove(index));
                self.offline.push(failed);
            }
        }
    }
}

/// The paths that lack an identity although another directory lists them. Their disks may merely be unmounted.
pub fn unmounted(paths: &[PathBuf]) -> Vec<PathBuf> {
    let (mut listed, mut empty) = (BTreeSet::new(), Vec::new());
    for path in paths {
        match read_identity(path) {
            Ok(Found::Identity(stored)) => listed.extend(stored.siblings.into_iter().map(|sibling| sibling.path)),
            Ok(Found::Nothing) => empty.push(path.clone()),
            Ok(Found::Damaged) | Err(_) => {}
        }
    }
    empty.retain(|path| listed.contains(&absolute(path)));
    empty
}

/// The path as clients and the metadata see it.
pub fn absolute(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    absolute.components().collect()
}

/// Runs `work` on a thread of its own, which is abandoned if the disk hangs.
async fn unless_hung<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    let (done, outcome) = oneshot::channel();
    let thread = std::thread::Builder::new().spawn(move || drop(done.send(work())));
    thread.map_err(|error| format!("starting a thread failed: {error}"))?;
    let outcome = tokio::time::timeout(timeout, outcome).await.ok().and_then(Result::ok);
    outcome.ok_or_else(|| format!("the disk has not responded for {} ms", timeout.as_millis()))
}

async fn inspect(path: PathBuf, hang_timeout: Duration) -> Seen {
    let here = path.clone();
    let look = move || {
        let identity = match read_identity(&here) {
            Ok(Found::Identity(stored)) => Ok(Some(stored)),
            Ok(Found::Nothing) => Ok(None),
            Ok(Found::Damaged) => Err("its identity.json is damaged".to_owned()),
            Err(error) => Err(format!("reading its identity.json failed: {error}")),
        };
        Seen {
            real_path: resolve(&here).unwrap_or_else(|_| here.clone()),
            has_quorum: here.join("quorum").is_dir(),
            identity,
            path: here,
        }
    };
    let seen = unless_hung(hang_timeout, look).await;
    seen.unwrap_or_else(|reason| Seen {
        real_path: path.clone(),
        path,
        identity: Err(reason),
        has_quorum: false,
    })
}

/// Follows the symbolic links in a path whose end may not exist yet.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == io::ErrorKind::NotFound => {
            Ok(resolve(parent)?.join(name))
        }
        (resolved, _) => resolved,
    }
}

fn check_distinct(seen: &[Seen]) -> Result<(), DirectoryError> {
    for (index, one) in seen.iter().enumerate() {
        for other in &seen[index + 1..] {
            let ids = one.stored().zip(other.stored());
            let problem = if one.real_path == other.real_path {
                "are the same directory"
            } else if one.real_path.starts_with(&other.real_path) || other.real_path.starts_with(&one.real_path) {
                "are nested"
            } else if ids.is_some_and(|(one, other)| one.directory_id == other.directory_id) {
                "have the same directory id, so they are one disk, or one is a copy of the other"
            } else {
                continue;
            };
            let paths = (one.path.clone(), other.path.clone());
            return Err(DirectoryError::NotDistinct { paths, problem });
        }
    }
    Ok(())
}

/// The cluster of the directories that a node has used, or else the first one that `klamm format` has named.
fn common_cluster(seen: &[Seen]) -> Result<Option<ClusterName>, DirectoryError> {
    let mut named: Vec<_> = seen
        .iter()
        .filter_map(|one| Some((one, one.stored()?.cluster()?)))
        .collect();
    let is_used = |one: &Seen| one.stored().is_some_and(|stored| stored.broker_epoch >= 0);
    named.sort_by_key(|(one, _)| !is_used(one));
    let Some((_, expected)) = named.first().cloned() else {
        return Ok(None);
    };
    match named
        .into_iter()
        .find(|(one, found)| is_used(one) && found.id() != expected.id())
    {
        Some((one, found)) => Err(DirectoryError::OtherCluster {
            path: one.path.clone(),
            found,
            expected,
        }),
        None => Ok(Some(expected)),
    }
}

/// The paths that may be opened, the quorum's first, and the directories that are offline.
fn sort_out(seen: &[Seen]) -> Result<(Vec<PathBuf>, Vec<DirectoryStatus>), DirectoryError> {
    let identities = || seen.iter().filter_map(Seen::stored);
    let newest = identities().filter(|stored| !stored.siblings.is_empty()).rev();
    let listed = newest.max_by_key(|stored| stored.broker_epoch);
    let listed = listed.map_or(&[][..], |stored| &stored.siblings);
    let present: BTreeSet<&str> = identities().map(|stored| &*stored.directory_id).collect();
    let is_missing = |sibling: &&Sibling| !present.contains(&*sibling.directory_id);
    let mut missing: Vec<&Sibling> = listed.iter().filter(is_missing).collect();
    let (mut usable, mut offline) = (Vec::new(), Vec::new());
    for one in seen {
        let is_listed = listed.iter().any(|sibling| sibling.path == one.path);
        let reason = match &one.identity {
            Err(reason) => reason.clone(),
            Ok(None) if is_listed => NOT_MOUNTED.to_owned(),
            Ok(_) => {
                usable.push(one);
                continue;
            }
        };
        let own = missing.extract_if(.., |sibling| sibling.path == one.path).next();
        offline.push(DirectoryStatus::offline(
            own.and_then(Sibling::id),
            one.path.clone(),
            reason,
        ));
    }
    // The disk that was at such a path is now mounted at the path of a missing one.
    let is_displaced = |sibling: &&Sibling| {
        let successor = seen.iter().find(|one| one.path == sibling.path).and_then(Seen::stored);
        successor.is_some_and(|stored| listed.iter().any(|other| other.directory_id == stored.directory_id))
    };
    let unnamed = offline.iter_mut().filter(|status| status.id.is_none());
    for (status, sibling) in unnamed.zip(missing.into_iter().filter(is_displaced)) {
        status.id = sibling.id();
    }
    match usable.iter().position(|one| one.has_quorum) {
        Some(index) => usable[..=index].rotate_right(1),
        None => {
            let quorum = listed.first().and_then(Sibling::id);
            let is_first =
                |status: &&DirectoryStatus| status.path == seen[0].path || (quorum.is_some() && status.id == quorum);
            if let Some(first) = offline.iter().find(is_first) {
                let (path, reason) = (first.path.clone(), first.failure.clone().unwrap_or_default());
                return Err(DirectoryError::FirstOffline { path, reason });
            }
        }
    }
    Ok((usable.into_iter().map(|one| one.path.clone()).collect(), offline))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use klamm_types::{BrokerEpoch, ClusterId};

    use super::*;

    async fn open(root: &Path, names: &[&str]) -> Result<DataDirectories, DirectoryError> {
        let paths: Vec<_> = names.iter().map(|name| root.join(name)).collect();
        DataDirectories::open(&paths, (NodeId(1), "boot"), Duration::from_secs(60)).await
    }

    /// Directories `a`, `b` and `c` after a run, and their ids.
    async fn used() -> (tempfile::TempDir, Vec<DirectoryId>) {
        let root = tempfile::tempdir().unwrap();
        let mut directories = open(root.path(), &["a", "b", "c"]).await.unwrap();
        directories.join(ClusterId::from_u128(9).into()).await.unwrap();
        directories.update(|one| one.store_epoch(BrokerEpoch(3))).await.unwrap();
        fs::create_dir(root.path().join("a/quorum")).unwrap();
        (root, online(&directories))
    }

    fn online(directories: &DataDirectories) -> Vec<DirectoryId> {
        directories.online().map(|one| one.id).collect()
    }

    fn offline(directories: &DataDirectories) -> Vec<Option<DirectoryId>> {
        directories.offline.iter().map(|one| one.id).collect()
    }

    fn rename(root: &Path, from: &str, to: &str) {
        fs::rename(root.join(from), root.join(to)).unwrap();
    }

    #[tokio::test]
    async fn an_unmounted_disk_stays_offline_until_it_returns_or_is_formatted() {
        let (root, ids) = used().await;
        let root = root.path();
        rename(root, "b", "unmounted");
        for _ in 0..2 {
            let directories = open(root, &["a", "b", "c"]).await.unwrap();
            assert_eq!(
                (online(&directories), offline(&directories)),
                (vec![ids[0], ids[2]], vec![Some(ids[1])])
            );
            assert!(!root.join("b").exists());
        }
        let paths = ["a", "b", "c", "new"].map(|name| root.join(name));
        assert_eq!(unmounted(&paths), [root.join("b")]);
        let fresh = DirectoryId::from_u128(77);
        let mut formatted = DataDirectory::open(&root.join("b"), NodeId(1), fresh, "boot").unwrap();
        formatted.join(ClusterId::from_u128(10)).unwrap();
        drop(formatted);
        let directories = open(root, &["a", "b", "c", "new"]).await.unwrap();
        assert_eq!(
            (&online(&directories)[..3], offline(&directories)),
            (&[ids[0], fresh, ids[2]][..], vec![])
        );
        assert!(
            directories
                .online()
                .all(|one| one.cluster == Some(ClusterId::from_u128(9)))
        );
        drop(directories);

        rename(root, "a", "gone");
        let refused = open(root, &["a", "b", "c"]).await;
        assert!(
            matches!(refused, Err(DirectoryError::FirstOffline { .. })),
            "{refused:?}"
        );
        assert!(!root.join("a").exists());
    }

    #[tokio::test]
    async fn mount_points_may_be_swapped() {
        let (root, ids) = used().await;
        let root = root.path();
        for (from, to) in [("a", "other"), ("b", "a"), ("other", "b")] {
            rename(root, from, to);
        }
        let directories = open(root, &["a", "b", "c"]).await.unwrap();
        assert_eq!(
            (online(&directories), directories.first.path()),
            (ids.clone(), &*root.join("b"))
        );
        drop(directories);
        rename(root, "a", "unmounted");
        rename(root, "c", "a");
        let directories = open(root, &["a", "b", "c"]).await.unwrap();
        assert_eq!(
            (online(&directories), offline(&directories)),
            (vec![ids[0], ids[2]], vec![Some(ids[1])])
        );
    }

    #[tokio::test]
    async fn two_paths_of_one_disk_are_refused() {
        let (root, _) = used().await;
        let root = root.path();
        std::os::unix::fs::symlink(root.join("b"), root.join("link")).unwrap();
        fs::create_dir(root.join("copy")).unwrap();
        fs::copy(root.join("b/identity.json"), root.join("copy/identity.json")).unwrap();
        for (other, problem) in [
            ("./b/", "are the same directory"),
            ("link", "are the same directory"),
            ("link/inner", "are nested"),
            ("copy", "have the same directory id"),
        ] {
            let error = open(root, &["a", "b", other]).await.unwrap_err().to_string();
            assert!(error.contains(problem), "{other}: {error}");
        }
        assert!(!root.join("b/inner").exists());
    }

    #[tokio::test]
    async fn a_sole_directory_lists_no_siblings() {
        let (root, _) = used().await;
        drop(open(root.path(), &["a"]).await.unwrap());
        let identity = fs::read_to_string(root.path().join("a/identity.json")).unwrap();
        assert!(!identity.contains("siblings"), "{identity}");
    }
}
