//! The data directory's own files: who owns it, which broker epoch it saw last, and how the last run ended.
//!
//! ```text
//!   identity.json   ids, last broker epoch, sibling directories       rewritten and fsynced at each registration
//!   boot-id         the kernel's boot id of the current run           written before the first write of a run
//!   clean-stop      empty; the last thing a clean run writes          removed, directory synced, before the first write
//!   lock            held while a process uses the directory
//! ```
//! From these, the controller decides what a restarted replica may claim. This code only reports them, and does not
//! look into partitions.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use klamm_broker::partitions::is_partition_name;
use klamm_types::{BrokerEpoch, ClusterId, DirectoryId, NodeId};
use rustix::fs::{FlockOperation, flock};
use serde::{Deserialize, Serialize};

use super::foreign::kafka_file;
use crate::ClusterName;

/// How the run before this one ended, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LastRun {
    /// There was no earlier run, or it closed everything and recorded that.
    Clean,
    /// The process died, but the kernel kept running: everything written is in the page cache or on the disk.
    DiedSameBoot,
    /// The machine went down too, or it is unknown whether it did: writes that were not flushed may be lost.
    DiedOtherBoot,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("using the data directory {path}: {doing}")]
    Io {
        path: PathBuf,
        doing: &'static str,
        #[source]
        source: io::Error,
    },
    #[error("the data directory {path} is in use by another process")]
    InUse { path: PathBuf },
    #[error("the data directory {path} belongs to node {found}, but this is node {expected}")]
    OtherNode {
        path: PathBuf,
        found: NodeId,
        expected: NodeId,
    },
    #[error("the data directory {path} belongs to cluster {found}, but this node belongs to {expected}")]
    OtherCluster {
        path: PathBuf,
        found: ClusterName,
        expected: ClusterName,
    },
    #[error(
        "the data directory {path} holds partitions but no readable identity.json; restore the file, or move the \
         directory away to start with empty replicas"
    )]
    NoIdentity { path: PathBuf },
    #[error(
        "the data directory {path} holds Apache Kafka's data (found {file}), which Klamm cannot take over; nothing \
         was changed. Give Klamm an empty directory or a new volume. To keep the records, run Kafka alongside Klamm \
         and copy the topics, for example with MirrorMaker 2"
    )]
    OfKafka { path: PathBuf, file: PathBuf },
    #[error("the data directories {} and {} {problem}", paths.0.display(), paths.1.display())]
    NotDistinct {
        paths: (PathBuf, PathBuf),
        problem: &'static str,
    },
    #[error("the data directory {path} holds this node's metadata, but {reason}")]
    FirstOffline { path: PathBuf, reason: String },
}

#[derive(Serialize, Deserialize)]
pub(super) struct Stored {
    version: u32,
    /// Empty until the node belongs to a cluster.
    cluster_id: String,
    /// The text that `cluster_id` was derived from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_name: Option<String>,
    node_id: i32,
    pub directory_id: String,
    pub broker_epoch: i64,
    /// A run ended because its machine went down, and no registration has reported that yet.
    #[serde(default)]
    unreported_other_boot: bool,
    /// All directories of a node that has several, the quorum's first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub siblings: Vec<Sibling>,
}

impl Stored {
    pub fn cluster(&self) -> Option<ClusterName> {
        self.cluster_name.as_ref().unwrap_or(&self.cluster_id).parse().ok()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sibling {
    pub directory_id: String,
    pub path: PathBuf,
}

impl Sibling {
    pub fn new(id: DirectoryId, path: PathBuf) -> Sibling {
        let directory_id = id.to_string();
        Sibling { directory_id, path }
    }

    pub fn id(&self) -> Option<DirectoryId> {
        self.directory_id.parse().ok()
    }
}

/// The lock file. Closing it would not be enough to unlock it: a child that another thread is starting has it open, too.
#[derive(Debug)]
struct Lock(File);

impl Drop for Lock {
    fn drop(&mut self) {
        // It is unlocked at the latest when the last process closes it.
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

/// An open data directory. It is locked as long as this value lives.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    node: NodeId,
    pub id: DirectoryId,
    pub cluster: Option<ClusterId>,
    /// The text that `cluster` was derived from, if any.
    pub cluster_name: Option<String>,
    pub stored_epoch: BrokerEpoch,
    /// The worst end of a run that no registration has reported yet.
    pub last_run: LastRun,
    pub(super) siblings: Vec<Sibling>,
    _lock: Lock,
}

const IDENTITY: &str = "identity.json";
const BOOT_ID: &str = "boot-id";
const CLEAN_STOP: &str = "clean-stop";
const LOCK: &str = "lock";

impl DataDirectory {
    /// Opens a data directory, or creates one. `fresh_id` is the id of a new one; `boot_id` is the kernel's.
    pub fn open(path: &Path, node: NodeId, fresh_id: DirectoryId, boot_id: &str) -> Result<Self, DirectoryError> {
        let failed = |doing| {
            move |source| DirectoryError::Io {
                path: path.to_owned(),
                doing,
                source,
            }
        };
        if !path.join(IDENTITY).exists()
            && let Some(file) = kafka_file(path)
        {
            let path = path.to_owned();
            return Err(DirectoryError::OfKafka { path, file });
        }
        fs::create_dir_all(path).map_err(failed("creating it"))?;
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path.join(LOCK));
        let lock = Lock(lock.map_err(failed("opening its lock"))?);
        if flock(&lock.0, FlockOperation::NonBlockingLockExclusive).is_err() {
            return Err(DirectoryError::InUse { path: path.to_owned() });
        }
        let stored = read_identity(path).map_err(failed("reading its identity"))?;
        let mut directory = Self {
            path: path.to_owned(),
            node,
            id: fresh_id,
            cluster: None,
            cluster_name: None,
            stored_epoch: BrokerEpoch::NONE,
            last_run: last_run(path, boot_id).map_err(failed("checking for a clean shutdown"))?,
            siblings: Vec::new(),
            _lock: lock,
        };
        match stored {
            Found::Identity(stored) => directory.adopt(&stored)?,
            Found::Nothing if holds_partitions(path).map_err(failed("listing it"))? => {
                return Err(DirectoryError::NoIdentity { path: path.to_owned() });
            }
            Found::Nothing => {
                directory.last_run = LastRun::Clean;
                directory.write_identity()?;
            }
            Found::Damaged => return Err(DirectoryError::NoIdentity { path: path.to_owned() }),
        }
        Ok(directory)
    }

    fn adopt(&mut self, stored: &Stored) -> Result<(), DirectoryError> {
        let found = NodeId(stored.node_id);
        if found != self.node {
            return Err(DirectoryError::OtherNode {
                path: self.path.clone(),
                found,
                expected: self.node,
            });
        }
        let damaged = || DirectoryError::NoIdentity {
            path: self.path.clone(),
        };
        self.id = stored.directory_id.parse().map_err(|_| damaged())?;
        if !stored.cluster_id.is_empty() {
            self.cluster = Some(stored.cluster_id.parse().map_err(|_| damaged())?);
        }
        self.cluster_name.clone_from(&stored.cluster_name);
        self.siblings.clone_from(&stored.siblings);
        self.stored_epoch = BrokerEpoch(stored.broker_epoch);
        if stored.unreported_other_boot {
            // The run since then may have ended cleanly, but what was lost before it is still lost.
            self.last_run = LastRun::DiedOtherBoot;
        }
        Ok(())
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Binds the directory to a cluster, durably. Fails if it belongs to another one.
    pub fn join(&mut self, cluster: impl Into<ClusterName>) -> Result<(), DirectoryError> {
        let cluster: ClusterName = cluster.into();
        match self.cluster {
            Some(found) if found != cluster.id() => Err(DirectoryError::OtherCluster {
                path: self.path.clone(),
                found: self
                    .cluster_name
                    .as_ref()
                    .and_then(|name| name.parse().ok())
                    .unwrap_or(found.into()),
                expected: cluster,
            }),
            Some(_) if self.cluster_name.is_some() || cluster.free_text().is_none() => Ok(()),
            _ => {
                (self.cluster, self.cluster_name) = (Some(cluster.id()), cluster.free_text());
                self.write_identity()
            }
        }
    }

    /// Like [`Self::join`], but a directory that no broker has used gives up its own cluster. `klamm format` makes one up
    /// for a new disk unless it is told the id.
    pub(super) fn follow(&mut self, cluster: ClusterName) -> Result<(), DirectoryError> {
        if self.stored_epoch == BrokerEpoch::NONE && self.cluster != Some(cluster.id()) {
            (self.cluster, self.cluster_name) = (None, None);
        }
        self.join(cluster)
    }

    pub(super) fn list_siblings(&mut self, siblings: &[Sibling]) -> Result<(), DirectoryError> {
        if self.siblings == siblings {
            return Ok(());
        }
        self.siblings = siblings.to_vec();
        self.write_identity()
    }

    /// Stores the epoch that the quorum has granted, durably; called before the broker asks to be unfenced. The
    /// registration has reported how the last run ended, so from now on only the current run counts.
    pub fn store_epoch(&mut self, epoch: BrokerEpoch) -> Result<(), DirectoryError> {
        self.stored_epoch = epoch;
        self.last_run = LastRun::DiedSameBoot;
        self.write_identity()
    }

    /// Records the start of a run, durably. If it ends without [`Self::mark_clean`], the process has died.
    pub fn mark_running(&self, boot_id: &str) -> Result<(), DirectoryError> {
        if self.last_run == LastRun::DiedOtherBoot {
            // Otherwise the new boot id would make a second death before the registration look harmless.
            self.write_identity()?;
        }
        self.io("recording the start", || {
            write_durably(&self.path, BOOT_ID, boot_id.as_bytes())?;
            remove_if_there(&self.path.join(CLEAN_STOP))?;
            File::open(&self.path)?.sync_all()
        })
    }

    /// Records that everything is closed and flushed. This is the last write of a run.
    pub fn mark_clean(&self) -> Result<(), DirectoryError> {
        self.io("recording a clean shutdown", || {
            write_durably(&self.path, CLEAN_STOP, b"")
        })
    }

    fn write_identity(&self) -> Result<(), DirectoryError> {
        let stored = Stored {
            version: 1,
            cluster_id: self.cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
            cluster_name: self.cluster_name.clone(),
            node_id: self.node.0,
            directory_id: self.id.to_string(),
            broker_epoch: self.stored_epoch.0,
            unreported_other_boot: self.last_run == LastRun::DiedOtherBoot,
            siblings: self.siblings.clone(),
        };
        self.io("writing its identity", || {
            let text = serde_json::to_vec_pretty(&stored).map_err(io::Error::other)?;
            write_durably(&self.path, IDENTITY, &text)
        })
    }

    fn io(&self, doing: &'static str, act: impl FnOnce() -> io::Result<()>) -> Result<(), DirectoryError> {
        act().map_err(|source| DirectoryError::Io {
            path: self.path.clone(),
            doing,
            source,
        })
    }
}

/// The cluster that a data directory belongs to, according to its files. Does not lock or change the directory.
pub fn stored_cluster(path: &Path) -> io::Result<Option<ClusterName>> {
    Ok(match read_identity(path)? {
        Found::Identity(stored) => stored.cluster(),
        Found::Nothing | Found::Damaged => None,
    })
}

/// The ids of a directory and of its node, read without opening the directory.
pub fn stored_ids(path: &Path) -> io::Result<Option<(DirectoryId, NodeId)>> {
    Ok(match read_identity(path)? {
        Found::Identity(stored) => stored.directory_id.parse().ok().zip(Some(NodeId(stored.node_id))),
        Found::Nothing | Found::Damaged => None,
    })
}

pub(super) enum Found {
    Identity(Stored),
    Nothing,
    Damaged,
}

pub(super) fn read_identity(path: &Path) -> io::Result<Found> {
    match fs::read(path.join(IDENTITY)) {
        Ok(bytes) => Ok(serde_json::from_slice(&bytes).map_or(Found::Damaged, Found::Identity)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
        Err(error) => Err(error),
    }
}

fn last_run(path: &Path, boot_id: &str) -> io::Result<LastRun> {
    if path.join(CLEAN_STOP).try_exists()? {
        return Ok(LastRun::Clean);
    }
    let last = match fs::read_to_string(path.join(BOOT_ID)) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    let same = !boot_id.is_empty() && last.trim() == boot_id;
    Ok(if same {
        LastRun::DiedSameBoot
    } else {
        LastRun::DiedOtherBoot
    })
}

/// Whether there is a directory that only a partition can have left.
fn holds_partitions(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() {
            continue;
        }
        match entry.path().join("partition.metadata").try_exists() {
            Ok(false) => {}
            Ok(true) => return Ok(true),
            // A directory that does not have a partition's name may be unreadable, such as the lost+found of a file
            // system.
            Err(_) if !entry.file_name().to_str().is_some_and(is_partition_name) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(false)
}

pub(crate) fn remove_if_there(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

/// Replaces a small file so that a crash leaves either the old or the new content.
pub(crate) fn write_durably(folder: &Path, name: &str, content: &[u8]) -> io::Result<()> {
    let temporary = folder.join(format!("{name}.new"));
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(&temporary, folder.join(name))?;
    File::open(folder)?.sync_all()
}

#[cfg(test)]
mod tests;
