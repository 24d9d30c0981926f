//! The copy of a replica that moves to another data directory. `klamm_hosting::DirectoryMove` decides the steps.
//!
//! The copy grows in a `-future` folder, which every start deletes. It gets a partition's name and its checkpoints
//! before the move is committed, so after a crash recovery finds two complete logs and the metadata choose one.
//!
//! The journals need no part in this. Each directory replays only its own journals into its own logs, and a batch
//! from a replica's earlier stay is replayed only after its original predecessor, as after any truncation.

use std::path::PathBuf;
use std::sync::Arc;

use klamm_hosting::{Disposal, NamedPartition};
use klamm_log::{ChangeError, CopyProgress, Disk, DiskError, Log, LogConfig, LogCopy, LogSnapshot};
use klamm_replication::{Endorsements, Replica};
use klamm_types::{Offset, Timestamp};

use crate::data_dir::{DataDir, HostError};
use crate::open::{Opening, open};
use crate::{CheckpointOffsets, directory};

/// Why a copy cannot go on. It MUST then be discarded.
#[derive(Debug, thiserror::Error)]
pub enum FutureError {
    #[error("copying a log")]
    Copy(#[from] DiskError),
    #[error(transparent)]
    Host(#[from] HostError),
    #[error("the copy is damaged, or ends at offset {found} instead of {expected}")]
    Differs { expected: Offset, found: Offset },
}

/// A log that stands still, and the state that its copy needs besides the files.
#[derive(Debug)]
pub struct HeldLog {
    files: LogSnapshot,
    checkpoint: CheckpointOffsets,
    endorsements: Endorsements,
    config: LogConfig,
}

impl HeldLog {
    /// The log MUST NOT change until [`FutureReplica::complete`] has returned, or its result no longer counts.
    pub fn of(replica: &Replica, log: &mut Log) -> Result<HeldLog, ChangeError> {
        let (end, producers) = (log.log_end_offset(), replica.producers());
        if producers.end() == end && !producers.is_empty() {
            log.write_producer_snapshot(end, &producers.encode())?;
        }
        let files = log.final_snapshot()?;
        let checkpoint = CheckpointOffsets {
            recovery_point: end,
            ..CheckpointOffsets::of(replica, log).unwrap_or_default()
        };
        let config = log.config().clone();
        Ok(HeldLog {
            files,
            checkpoint,
            endorsements: replica.endorsements().clone(),
            config,
        })
    }
}

/// Kafka's name for the copy. The methods that return a `Result` wait for both disks.
#[derive(Debug)]
pub struct FutureReplica {
    data: Arc<DataDir>,
    /// The name that the roster has reserved for the complete copy.
    partition: NamedPartition,
    /// The original's name, from which the `-future` folder takes its own.
    original: Arc<str>,
    folder: Option<(PathBuf, LogCopy)>,
    may_have_name: bool,
}

impl FutureReplica {
    /// A copy in `data`. Nothing is written yet.
    pub fn new(data: Arc<DataDir>, partition: NamedPartition, original: Arc<str>) -> FutureReplica {
        FutureReplica {
            data,
            partition,
            original,
            folder: None,
            may_have_name: false,
        }
    }

    pub fn partition(&self) -> &NamedPartition {
        &self.partition
    }

    pub fn progress(&self, log: &LogSnapshot) -> CopyProgress {
        match &self.folder {
            Some((_, copy)) => copy.progress(log),
            None => LogCopy::new(Arc::clone(&self.data.disk), PathBuf::new()).progress(log),
        }
    }

    /// Copies at most `bytes_max` more bytes, and returns their number.
    pub fn copy(&mut self, log: &LogSnapshot, bytes_max: u64) -> Result<u64, FutureError> {
        Ok(self.folder()?.1.advance(log, bytes_max)?)
    }

    /// Copies the rest, makes the copy a durable replica of its directory, and opens it.
    pub fn complete(&mut self, held: HeldLog, now: Timestamp) -> Result<Log, FutureError> {
        let HeldLog {
            files,
            checkpoint,
            endorsements,
            config,
        } = held;
        let (path, copy) = self.folder()?;
        copy.finish(&files)?;
        let path = path.clone();
        let disk = self.take_name(path, checkpoint, endorsements)?;
        let opening = Opening {
            disk,
            config,
            checkpoint: Some(checkpoint),
            clean_stop: true,
            now,
            journals: Vec::new(),
            make_room: &|| (),
        };
        let (log, state) = open(&self.data.path, &self.partition, opening).map_err(HostError::from)?;
        let (expected, found) = (checkpoint.recovery_point, log.log_end_offset());
        if found == expected && state.damaged_from.is_none() {
            Ok(log)
        } else {
            Err(FutureError::Differs { expected, found })
        }
    }

    fn take_name(
        &mut self,
        path: PathBuf,
        checkpoint: CheckpointOffsets,
        endorsements: Endorsements,
    ) -> Result<Arc<dyn Disk>, HostError> {
        let (data, partition) = (&self.data, &self.partition);
        data.retire_again(partition)?;
        // The original's disk may have hung for so long that the replica was rebuilt here meanwhile.
        if let Some(other) = data.location(partition.id) {
            let path = data.path.join(&*other.name());
            let taken = directory::failed("replacing", &path);
            return Err(taken(std::io::ErrorKind::AlreadyExists.into()).into());
        }
        data.checkpoints.forget(&[partition.id])?;
        directory::vacate(data.disk.as_ref(), &data.path, &partition.name)?;
        self.may_have_name = true;
        let disk = data.locate(partition);
        let renamed = data.disk.rename(&path, &data.path.join(&*partition.name));
        renamed.map_err(directory::failed("renaming", &path))?;
        directory::sync(data.disk.as_ref(), &data.path)?;
        data.checkpoints.endorsements.set(partition.id, endorsements);
        data.checkpoints.update(partition.id, checkpoint);
        data.checkpoints.write()?;
        Ok(disk)
    }

    fn folder(&mut self) -> Result<&mut (PathBuf, LogCopy), DiskError> {
        let folder = match self.folder.take() {
            Some(folder) => folder,
            None => {
                let (disk, topic) = (&self.data.disk, self.partition.id.topic);
                let path = directory::future_path(disk.as_ref(), &self.data.path, &self.original, topic);
                disk.create_dir(&path).map_err(DiskError::at("creating", &path))?;
                (path.clone(), LogCopy::new(Arc::clone(disk), path))
            }
        };
        Ok(self.folder.insert(folder))
    }

    /// Gives the copy up, and returns the folder for [`DataDir::remove`]. Waits for the copy's disk.
    pub fn discard(self) -> Option<PathBuf> {
        let retire = || self.data.retire(&self.partition, None, Disposal::Delete);
        let location = self.data.location(self.partition.id);
        let has_name = self.may_have_name && location.is_some_and(|location| location.name() == self.partition.name);
        let retired = has_name.then(retire).flatten();
        let folder = self.folder.map(|(path, _)| path);
        retired.or(folder.filter(|path| self.data.disk.has_dir(path)))
    }
}
