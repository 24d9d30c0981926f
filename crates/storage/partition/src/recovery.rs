//! Opens the replicas of a data directory when a broker starts.
//!
//! The caller takes four steps: [`Recovery::begin`], [`Recovery::scan`], [`Recovery::open`] for each partition, in
//! parallel if it has threads, and [`Recovery::finish`].

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_hosting::{FoundLog, NamedPartition, Roster};
use klamm_log::{Disk, DiskError, LogConfig, PartitionMetadata};
use klamm_types::{DirectoryId, LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition, chain};

use crate::data_dir::{DataDir, Opened};
use crate::directory::{self, DirectoryError, Found, Nameless};
use crate::journals::{JournalLayout, LastStop, OldJournals, UsableJournal};
use crate::open::{Opening, open};

/// What recovery found, for the broker's registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveryReport {
    pub replicas: Vec<RecoveredReplica>,
    /// The logs that end below their stored high watermarks, and the missing logs that a checkpoint or a journal names.
    /// Only the controller knows whether such a replica should be complete.
    pub short_logs: Vec<TopicPartition>,
}

/// One replica as recovery found it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredReplica {
    pub partition: TopicPartition,
    /// Why the replica must not be used, if it is damaged.
    pub damage: Option<String>,
    /// An I/O error has kept the log closed, so the damage may pass.
    pub is_unopened: bool,
    /// The highest leader epoch known to the log; `NONE` in an empty one.
    pub highest_leader_epoch: LeaderEpoch,
    /// Leader epoch of the last record; `NONE` in an empty log.
    pub last_epoch: LeaderEpoch,
    /// A later leader epoch that began with exactly this log.
    pub endorsed_epoch: Option<LeaderEpoch>,
    pub log_end_offset: Offset,
    /// The log may hold records that were acknowledged before they were flushed.
    pub unflushed: bool,
}

/// The directories in a data directory.
#[derive(Debug)]
pub struct Scan {
    pub partitions: Vec<NamedPartition>,
    /// Retired directories that the last run did not get to delete.
    pub leftovers: Vec<PathBuf>,
}

/// The outcome of a recovery.
#[derive(Debug)]
pub struct Recovered {
    pub report: RecoveryReport,
    pub journal: Option<UsableJournal>,
    /// Any log of the directory may lack acknowledged records.
    pub has_damaged_journal: bool,
    /// False if a journal may have the only copy of some records, because a clean stop would make that journal void.
    pub may_stop_cleanly: bool,
}

/// A recovery in progress.
#[derive(Clone)]
pub struct Recovery {
    dir: Arc<DataDir>,
    last_stop: LastStop,
    journals: OldJournals,
    /// As the last run has stored them.
    high_watermarks: Arc<BTreeMap<TopicPartition, Offset>>,
}

impl Recovery {
    /// Reads the journals.
    pub fn begin(dir: Arc<DataDir>, last_stop: LastStop, layout: JournalLayout) -> Result<Recovery, DiskError> {
        let journals = OldJournals::find(&dir, last_stop, layout)?;
        Ok(Recovery {
            high_watermarks: Arc::new(dir.checkpoints.high_watermarks()),
            dir,
            last_stop,
            journals,
        })
    }

    /// Lists the partitions, and cleans up directories without a topic id.
    pub fn scan(&self) -> Result<Scan, DirectoryError> {
        let (disk, data) = (self.dir.disk.as_ref(), self.dir.path.as_path());
        let (mut partitions, mut leftovers) = (BTreeMap::new(), Vec::new());
        for found in directory::list(disk, data)? {
            match found {
                Found::Partition { name, partition: id } => {
                    let metadata = PartitionMetadata { topic_id: id.topic };
                    if let Err(error) = metadata.repair(disk, &data.join(&name)) {
                        tracing::warn!(error = chain(&error), "a partition has only one copy of its topic id");
                    }
                    let named = NamedPartition {
                        id,
                        name: name.as_str().into(),
                    };
                    // A replica works under any name, so nothing tells a copy from its original.
                    if let Some(other) = partitions.insert(id, named) {
                        let text = format!(
                            "{} and {name} hold the same partition; move the copy out of the data directory",
                            other.name
                        );
                        return Err(directory::failed("choosing a log in", data)(std::io::Error::other(
                            text,
                        )));
                    }
                }
                Found::Deleted { name } => leftovers.push(data.join(name)),
                Found::Unfinished { name } => self.dir.remove_unfinished(&data.join(name)),
                Found::Nameless { name } => put_aside(disk, data, &name)?,
            }
        }
        let partitions = partitions.into_values().collect();
        Ok(Scan { partitions, leftovers })
    }

    /// Opens one log. `make_room` is called if the disk has no space for batches that only a journal has.
    pub fn open(&self, partition: &NamedPartition, config: LogConfig, now: Timestamp, make_room: &dyn Fn()) -> Opened {
        let opening = Opening {
            disk: self.dir.locate(partition),
            config,
            checkpoint: self.dir.checkpoints.get(partition.id),
            clean_stop: self.last_stop == LastStop::Clean,
            now,
            journals: self.journals.contents(),
            make_room,
        };
        let (mut log, mut state) = open(&self.dir.path, partition, opening)?;
        state.endorsements = self.dir.checkpoints.endorsements.get(partition.id);
        if self.journals.needs_sync(partition.id) {
            log.flush()?;
        }
        self.dir
            .checkpoints
            .found(partition.id, state.log_end, state.high_watermark);
        Ok((log, state))
    }

    /// Enters the replicas of a broker's only data directory in the roster. All clones of this value MUST have been
    /// dropped.
    pub fn finish(self, logs: &[(NamedPartition, Opened)], roster: &mut Roster) -> Result<Recovered, DiskError> {
        let recovered = self.conclude(logs)?;
        for (partition, opened) in logs {
            roster.recovered(partition.clone());
            if opened.as_ref().is_ok_and(|(_, state)| state.damaged_from.is_some()) {
                roster.damaged(partition.id);
            }
        }
        Ok(recovered)
    }

    /// Like [`Recovery::finish`], for one of several data directories. The logs wait for the roster's orders, and the
    /// journals drop the batches of a log that no replica runs, so the caller MUST have flushed each log.
    pub fn finish_in(
        self,
        directory: DirectoryId,
        logs: &[(NamedPartition, Opened)],
        roster: &mut Roster,
    ) -> Result<Recovered, DiskError> {
        let recovered = self.conclude(logs)?;
        for ((partition, _), replica) in logs.iter().zip(&recovered.report.replicas) {
            roster.found(FoundLog {
                partition: partition.clone(),
                directory,
                last_epoch: replica.last_epoch,
                end: replica.log_end_offset,
                is_damaged: replica.damage.is_some(),
            });
        }
        Ok(recovered)
    }

    fn short_logs(&self, found: &[RecoveredReplica]) -> Vec<TopicPartition> {
        let ends: BTreeMap<_, _> = found.iter().map(|log| (log.partition, log.log_end_offset)).collect();
        let is_short =
            |&(id, &committed): &(&TopicPartition, &Offset)| committed > ends.get(id).copied().unwrap_or(Offset(0));
        let mut short: Vec<_> = self
            .high_watermarks
            .iter()
            .filter(is_short)
            .map(|(&id, _)| id)
            .collect();
        for journal in self.journals.contents() {
            short.extend(journal.partitions().filter(|id| !ends.contains_key(id)));
        }
        short.sort();
        short.dedup();
        short
    }

    fn conclude(self, logs: &[(NamedPartition, Opened)]) -> Result<Recovered, DiskError> {
        // Checkpoints above a recovered log end must be lowered on the disk before anything new is appended.
        self.dir.checkpoints.write()?;
        let (mut report, mut unopened) = (RecoveryReport::default(), Vec::new());
        for (partition, opened) in logs {
            report.replicas.push(describe(partition.id, opened, &self.journals));
            if let Err(error) = opened {
                let error = chain(error);
                tracing::error!(partition = &*partition.name, error, "a partition cannot be recovered");
                unopened.push(partition.id);
                let mut journals = self.journals.contents();
                journals.retain(|journal| journal.has(partition.id));
                self.dir.unopened.lock().insert(partition.id, journals);
            }
        }
        report.short_logs = self.short_logs(&report.replicas);
        Ok(Recovered {
            report,
            has_damaged_journal: self.journals.is_damaged(),
            may_stop_cleanly: unopened.is_empty() || self.last_stop == LastStop::Clean,
            journal: self.journals.into_usable(&self.dir, &unopened),
        })
    }
}

/// Handles a directory without a readable topic id: removes what an interrupted creation left, renames a log so that an
/// operator can inspect it, and leaves anything else alone.
fn put_aside(disk: &dyn Disk, data: &Path, name: &str) -> Result<(), DirectoryError> {
    let path = data.join(name);
    match directory::judge_nameless(disk, &path)? {
        Nameless::Unfinished => directory::remove(disk, &path, &mut || ()),
        Nameless::Log => {
            let path = directory::mark_stray(disk, data, name, TopicId::ZERO)?;
            tracing::warn!(path = %path.display(), "renamed and kept a partition directory without partition.metadata");
            Ok(())
        }
        Nameless::Foreign => {
            tracing::warn!(path = %path.display(), "ignoring a directory that is only named like a partition");
            Ok(())
        }
    }
}

fn describe(partition: TopicPartition, opened: &Opened, journals: &OldJournals) -> RecoveredReplica {
    match opened {
        Ok((log, opened)) => {
            let held = opened.epochs.before(opened.log_end);
            let (claimed_epoch, endorsed_epoch) = opened.endorsements.claim(held, opened.log_end);
            let last_epoch = opened.epochs.latest().unwrap_or(claimed_epoch);
            RecoveredReplica {
                partition,
                damage: opened
                    .damaged_from
                    .map(|from| format!("the log is damaged from offset {from} on")),
                is_unopened: false,
                highest_leader_epoch: last_epoch,
                last_epoch,
                endorsed_epoch,
                log_end_offset: log.log_end_offset(),
                unflushed: opened.unflushed_mark || journals.is_damaged(),
            }
        }
        Err(error) => RecoveredReplica {
            partition,
            damage: Some(chain(error)),
            is_unopened: true,
            highest_leader_epoch: LeaderEpoch::NONE,
            last_epoch: LeaderEpoch::NONE,
            endorsed_epoch: None,
            log_end_offset: Offset(0),
            unflushed: true,
        },
    }
}
