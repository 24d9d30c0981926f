//! Recovers a single log while the broker runs: after an I/O error, or because it could not be opened before.
//!
//! This is the recovery that follows a crash. It writes everything above the recovery point again, so its sync is no
//! retry of a failed one.

use std::error::Error;
use std::io;
use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_log::disk::is_shortage;
use klamm_log::{Disk, DiskError, JournalContent, Log, LogConfig, OpenMode, PartitionMetadata, RECOVERY_POINT};
use klamm_replication::{Event, IoFault, Replica};
use klamm_types::{Offset, Timestamp, causes, chain};

use crate::data_dir::{DataDir, HostError, Opened};
use crate::open::{Opening, open};

/// Classifies an error by the I/O error among its causes.
pub fn fault_of(error: &(dyn Error + 'static)) -> IoFault {
    match causes(error).find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(error) if is_shortage(error) => IoFault::Shortage,
        error => error
            .and_then(io::Error::raw_os_error)
            .map_or(IoFault::Unknown, IoFault::Os),
    }
}

/// What becomes of a log that lacks records, because the kernel has dropped the pages of a failed sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortfall {
    /// The log counts as damaged, and the leader supplies the rest.
    Copy,
    /// The partition may need the records, which only a restart restores from the journal.
    Refuse,
}

impl Shortfall {
    pub fn of(stopped: &Replica) -> Shortfall {
        match stopped.partition_view() {
            Some(view) if view.isr.len() >= view.min_insync_effective() => Shortfall::Copy,
            _ => Shortfall::Refuse,
        }
    }
}

/// The files of a log that is to be recovered.
pub(crate) struct Remains {
    pub disk: Arc<dyn Disk>,
    pub journals: Vec<Arc<JournalContent>>,
    /// The replica may have acknowledged the records below this offset.
    pub end: Offset,
    pub shortfall: Shortfall,
}

impl DataDir {
    /// Replaces the log of a stopped replica by the recovered one, and returns the event for the replica.
    pub fn reopen(&self, partition: &NamedPartition, log: &mut Log, shortfall: Shortfall, now: Timestamp) -> Event {
        if log.is_blocked() && log.failure().is_none() && log.disk().has_dir(log.dir()) {
            return Event::Reopened(None);
        }
        if shortfall == Shortfall::Copy
            && let Err(error) = self.recreate_folder(partition, log)
        {
            tracing::warn!(
                partition = &*partition.name,
                error = chain(&error),
                "creating a lost folder again failed"
            );
        }
        // The log's disk redirects its first name to the current one.
        let first_name = NamedPartition {
            id: partition.id,
            name: log.dir().file_name().unwrap_or_default().to_string_lossy().into(),
        };
        let recovered = log.prepare_reopening().map_err(HostError::Disk).and_then(|end| {
            let remains = Remains {
                disk: Arc::clone(log.disk()),
                journals: Vec::new(),
                end,
                shortfall,
            };
            self.recover(&first_name, remains, log.config().clone(), now)
        });
        let partition = &*partition.name;
        match recovered {
            Ok((recovered, state)) => {
                tracing::info!(
                    partition,
                    end = state.log_end.0,
                    "recovered the log of a stopped replica"
                );
                *log = recovered;
                Event::Reopened(Some(Box::new(state)))
            }
            Err(error) => {
                tracing::warn!(
                    partition,
                    error = chain(&error),
                    "a stopped replica cannot be recovered yet"
                );
                Event::Reopened(None)
            }
        }
    }

    /// Replaces a folder that has vanished by an empty one, whose log then counts as damaged. If the checkpoints are gone
    /// too, the whole disk is missing, and nothing may be written in its place.
    fn recreate_folder(&self, partition: &NamedPartition, log: &Log) -> Result<(), DiskError> {
        let (disk, dir) = (&**log.disk(), log.dir());
        if disk.has_dir(dir) || self.disk.open(&self.path.join(RECOVERY_POINT), OpenMode::Read).is_err() {
            return Ok(());
        }
        disk.create_dir(dir)
            .and_then(|()| self.disk.sync_dir(&self.path))
            .map_err(DiskError::at("creating", dir))?;
        PartitionMetadata {
            topic_id: partition.id.topic,
        }
        .write(disk, dir)
    }

    pub(crate) fn recover(
        &self,
        partition: &NamedPartition,
        remains: Remains,
        config: LogConfig,
        now: Timestamp,
    ) -> Opened {
        // A directory that has vanished must not come back empty by itself.
        let dir = self.path.join(&*partition.name);
        let synced = remains.disk.sync_dir(&dir).map_err(DiskError::at("syncing", &dir));
        synced.map_err(HostError::Disk)?;
        let opening = Opening {
            disk: remains.disk,
            config,
            checkpoint: self.checkpoints.get(partition.id),
            clean_stop: false,
            now,
            journals: remains.journals,
            make_room: &|| (),
        };
        let (mut log, mut state) = open(&self.path, partition, opening)?;
        if state.log_end < remains.end && state.damaged_from.is_none() {
            if remains.shortfall == Shortfall::Refuse {
                return Err(HostError::Incomplete {
                    found: state.log_end,
                    expected: remains.end,
                });
            }
            state.damaged_from = Some(state.log_end);
        }
        log.flush()?;
        state.flushed = log.flushed_offset();
        state.endorsements = self.checkpoints.endorsements.get(partition.id);
        self.checkpoints
            .found(partition.id, state.log_end, state.high_watermark);
        self.checkpoints.write().map_err(HostError::Disk)?;
        Ok((log, state))
    }
}
