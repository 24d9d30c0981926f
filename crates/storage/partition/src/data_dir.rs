//! A data directory: creates, truncates, closes and retires the logs in it, and keeps their checkpoints in step.
//!
//! Every method may wait for the disk. The caller MUST NOT work on one directory name from two threads at once; the
//! roster of `klamm-hosting` issues its orders accordingly.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_hosting::{Disposal, NamedPartition, RenameOutcome};
use klamm_log::{ChangeError, Disk, DiskError, FlushError, JournalContent, Log, LogConfig};
use klamm_replication::{Event, IoFault, OpenedLog, Replica};
use klamm_types::{Offset, Timestamp, TopicPartition, chain};
use parking_lot::Mutex;

use crate::checkpoint::Checkpoints;
use crate::directory::{self, DirectoryError};
use crate::location::Location;
use crate::open::{OpenError, Opening, open};
use crate::reopen::{Remains, Shortfall, fault_of};
use crate::set_aside::{self, Protection};
use crate::{CheckpointOffsets, Truncation, TruncationError};

/// Why a partition cannot be hosted.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    #[error("creating the directory of a partition")]
    Directory(#[from] DirectoryError),
    #[error("removing a partition from the checkpoints")]
    Checkpoints(#[from] DiskError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("flushing a recovered log")]
    Flush(#[from] FlushError),
    #[error("recovering a log")]
    Disk(#[source] DiskError),
    #[error("the log ends at offset {found} instead of {expected}; restart the broker to replay its journal")]
    Incomplete { found: Offset, expected: Offset },
}

/// An open log and the initial state of its replica, or the reason why the log is unusable.
pub type Opened = Result<(Log, OpenedLog), HostError>;

#[derive(Debug)]
pub struct DataDir {
    pub disk: Arc<dyn Disk>,
    pub path: PathBuf,
    pub checkpoints: Checkpoints,
    has_failed_to_retire: AtomicBool,
    /// The directories of hosted replicas, and of released replicas that could not be retired.
    locations: Mutex<BTreeMap<TopicPartition, Arc<Location>>>,
    /// The released replicas among `locations`.
    unretired: Mutex<BTreeSet<TopicPartition>>,
    /// The replicas that have a directory but could not open their logs, each with the journals that hold its batches.
    pub(crate) unopened: Mutex<BTreeMap<TopicPartition, Vec<Arc<JournalContent>>>>,
}

impl DataDir {
    /// Reads the checkpoints. [`crate::Recovery`] opens the logs.
    pub fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<DataDir, DiskError> {
        Ok(DataDir {
            checkpoints: Checkpoints::open(Arc::clone(&disk), path)?,
            disk,
            path: path.to_owned(),
            has_failed_to_retire: AtomicBool::new(false),
            locations: Mutex::default(),
            unretired: Mutex::default(),
            unopened: Mutex::default(),
        })
    }

    /// Whether the next start may find the log of a released replica. Such a log was not flushed, so the stop MUST NOT
    /// count as clean.
    pub fn has_failed_to_retire(&self) -> bool {
        self.has_failed_to_retire.load(Ordering::Relaxed)
    }

    /// Creates the directory and the log of a new replica, or tries again to open a log that could not be opened.
    pub fn create(&self, partition: &NamedPartition, config: LogConfig, now: Timestamp) -> Opened {
        let journals = self.unopened.lock().get(&partition.id).cloned();
        if let Some(journals) = journals {
            let remains = Remains {
                disk: self.locate(partition),
                journals,
                end: Offset(0),
                shortfall: Shortfall::Refuse,
            };
            let opened = self.recover(partition, remains, config, now)?;
            self.unopened.lock().remove(&partition.id);
            return Ok(opened);
        }
        self.checkpoints.forget(&[partition.id])?;
        // Recovery must never find two directories of one partition in one data directory.
        if self
            .location(partition.id)
            .is_some_and(|earlier| earlier.name() != partition.name)
        {
            self.retire_directory(partition, Disposal::Stray)?;
            directory::sync(self.disk.as_ref(), &self.path)?;
        }
        let disk = self.locate(partition);
        directory::create(self.disk.as_ref(), &self.path, &partition.name, partition.id.topic)?;
        let opening = Opening {
            disk,
            config,
            checkpoint: None,
            clean_stop: false,
            now,
            journals: Vec::new(),
            make_room: &|| (),
        };
        let opened = open(&self.path, partition, opening);
        if opened.is_err() {
            self.unopened.lock().insert(partition.id, Vec::new());
        }
        Ok(opened?)
    }

    /// Truncates a log, and returns the events for its replica. Protected records are set aside first.
    pub fn truncate(
        &self,
        partition: &NamedPartition,
        log: &mut Log,
        truncation: Truncation,
        protection: Protection,
        now: Timestamp,
    ) -> Result<Vec<Event>, TruncationError> {
        log.check_descriptors().map_err(TruncationError::SetAside)?;
        if matches!(truncation, Truncation::To(to) if log.truncation_end(to).is_err()) && log.is_blocked() {
            return Err(TruncationError::Blocked);
        }
        if let Some(path) = set_aside::save(self, partition, log, &truncation, protection)? {
            tracing::warn!(path = %path.display(), "set records aside before a truncation; see `klamm set-aside list`");
        }
        let lower = |to| self.checkpoints.lower(partition.id, to);
        crate::truncation::truncate(log, &partition.name, truncation, now, lower)
    }

    /// Gives the directories of running replicas these names, with one sync.
    pub fn rename_all<'a>(&self, replicas: impl IntoIterator<Item = &'a NamedPartition>) -> Vec<RenameOutcome> {
        let outcomes: Vec<_> = replicas
            .into_iter()
            .map(|partition| self.rename_running(partition))
            .collect();
        if outcomes.contains(&RenameOutcome::Renamed)
            && let Err(error) = directory::sync(self.disk.as_ref(), &self.path)
        {
            tracing::warn!(error = chain(&error), "syncing the renames of partitions failed");
        }
        outcomes
    }

    fn rename_running(&self, partition: &NamedPartition) -> RenameOutcome {
        // A replica whose creation failed has no directory of its own.
        let owns_directory = |location: &Arc<Location>| {
            let owner = directory::read_topic_id(self.disk.as_ref(), &self.path.join(&*location.name()));
            owner.is_ok_and(|owner| owner == Some(partition.id.topic))
        };
        let Some(location) = self.location(partition.id).filter(owns_directory) else {
            return RenameOutcome::Failed;
        };
        match location.move_to(self.path.join(&*partition.name)) {
            Ok(()) => RenameOutcome::Renamed,
            Err(error) => {
                let (from, to) = (location.name(), &partition.name);
                tracing::warn!(%from, %to, %error, "renaming a partition's directory failed; it keeps its old name");
                RenameOutcome::Failed
            }
        }
    }

    /// Registers a replica's directory, and returns the disk for its log.
    pub(crate) fn locate(&self, partition: &NamedPartition) -> Arc<dyn Disk> {
        let location = Arc::new(Location::new(Arc::clone(&self.disk), self.path.join(&*partition.name)));
        self.locations.lock().insert(partition.id, Arc::clone(&location));
        self.unretired.lock().remove(&partition.id);
        location
    }

    pub(crate) fn location(&self, id: TopicPartition) -> Option<Arc<Location>> {
        self.locations.lock().get(&id).cloned()
    }

    /// Closes a log cleanly, and returns its recovery point. The next write of the checkpoints stores the log's offsets.
    pub fn close(&self, partition: &NamedPartition, replica: &Replica, log: Log) -> Result<Offset, ChangeError> {
        let checkpoint = CheckpointOffsets::of(replica, &log);
        let recovery_point = crate::write::close(log, &partition.name, replica.producers())?;
        if let Some(checkpoint) = checkpoint {
            self.checkpoints.update(
                partition.id,
                CheckpointOffsets {
                    recovery_point,
                    ..checkpoint
                },
            );
        }
        Ok(recovery_point)
    }

    /// Retires one replica; see [`DataDir::retire_all`].
    pub fn retire(&self, partition: &NamedPartition, log: Option<Log>, disposal: Disposal) -> Option<PathBuf> {
        self.retire_all([(partition, log, disposal)]).pop()?
    }

    /// Renames the directories of released replicas, with one sync and one write of the checkpoints. A replica has no
    /// log if opening failed. Returns each replica's new path if its directory is to be deleted. After a failure, the
    /// next start or the next replica of that name renames the directory.
    pub fn retire_all<'a>(
        &self,
        replicas: impl IntoIterator<Item = (&'a NamedPartition, Option<Log>, Disposal)>,
    ) -> Vec<Option<PathBuf>> {
        let (mut partitions, mut paths) = (Vec::new(), Vec::new());
        for (partition, log, disposal) in replicas {
            if let Some(mut log) = log {
                // The newest records may be durable only in the journal, which is never replayed into a stray.
                if disposal == Disposal::Stray
                    && let Err(error) = log.flush()
                {
                    tracing::warn!(
                        partition = &*partition.name,
                        error = chain(&error),
                        "syncing a stray log failed"
                    );
                }
                log.abandon();
            }
            partitions.push(partition.id);
            self.unopened.lock().remove(&partition.id);
            paths.push(self.rename(partition, disposal));
        }
        if let Err(error) = directory::sync(self.disk.as_ref(), &self.path) {
            tracing::error!(
                error = chain(&error),
                "syncing the renames of released partitions failed"
            );
            // A crash may undo the renames, so the logs must stay intact until the next start.
            paths.fill(None);
            self.has_failed_to_retire.store(true, Ordering::Relaxed);
        }
        if let Err(error) = self.checkpoints.forget(&partitions) {
            tracing::error!(error = chain(&error), "removing partitions from the checkpoints failed");
        }
        paths
    }

    fn rename(&self, partition: &NamedPartition, disposal: Disposal) -> Option<PathBuf> {
        let name = &*partition.name;
        let renamed = self.retire_directory(partition, disposal);
        let path = renamed.unwrap_or_else(|error| {
            let error = chain(&error);
            tracing::error!(
                partition = name,
                error,
                "renaming the directory of a released partition failed"
            );
            self.has_failed_to_retire.store(true, Ordering::Relaxed);
            self.unretired.lock().insert(partition.id);
            None
        })?;
        if disposal == Disposal::Stray {
            tracing::warn!(path = %path.display(), "renamed and kept a partition that is not in the metadata");
        }
        (disposal == Disposal::Delete).then_some(path)
    }

    /// Keeps the directory of the partition's released replica as a stray, if retiring it has failed.
    pub(crate) fn retire_again(&self, partition: &NamedPartition) -> Result<(), DirectoryError> {
        if self.unretired.lock().contains(&partition.id) {
            self.retire_directory(partition, Disposal::Stray)?;
            directory::sync(self.disk.as_ref(), &self.path)?;
        }
        Ok(())
    }

    /// The directory may have been renamed since the roster released the replica.
    fn retire_directory(
        &self,
        partition: &NamedPartition,
        disposal: Disposal,
    ) -> Result<Option<PathBuf>, DirectoryError> {
        let id = partition.id;
        let name = self
            .location(id)
            .map_or_else(|| Arc::clone(&partition.name), |location| location.name());
        let path = directory::retire(self.disk.as_ref(), &self.path, &NamedPartition { id, name }, disposal)?;
        self.locations.lock().remove(&id);
        self.unretired.lock().remove(&id);
        Ok(path)
    }

    /// Deletes an incomplete copy of records, if there is one.
    pub(crate) fn remove_unfinished(&self, path: &Path) {
        if let Err(error) = set_aside::remove_unfinished(self.disk.as_ref(), path) {
            tracing::warn!(error = chain(&error), "removing an incomplete copy of records failed");
        }
    }

    /// Deletes a retired directory. `rest` is called after each piece of a large file. Returns true if a shortage has
    /// left the directory in place, so that the caller should try again later.
    pub fn remove(&self, path: &Path, rest: &mut dyn FnMut()) -> bool {
        directory::remove(self.disk.as_ref(), path, rest).is_err_and(|error| {
            tracing::warn!(error = chain(&error), "removing a deleted partition failed");
            fault_of(&error) == IoFault::Shortage && self.disk.has_dir(path)
        })
    }
}
