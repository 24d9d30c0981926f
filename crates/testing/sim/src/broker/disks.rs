//! Log operations on a disk that takes time.

use std::fmt;

use klamm_invariants::core_orderings;
use klamm_log::{AppendError, Log, LogConfig, Read, ReadError};
use klamm_partition::set_aside::Protection;
use klamm_partition::{CheckpointOffsets, Truncation, TruncationError, fault_of};
use klamm_record::{AbortedTransaction, Batch, CheckRules};
use klamm_replication::{AppendId, Endorsements, Event, Role};
use klamm_types::{LogStartOffset, Offset};

use super::hosted::{Here, Process};
use crate::plan::{MS, Time};
use crate::world::{AtReplica, World};

impl World {
    /// Appends batches, and compares them with what the partition's offsets stand for.
    pub(super) fn append(
        &mut self,
        here: &mut Here<'_>,
        append: AppendId,
        added: (&[Batch], &[AbortedTransaction]),
    ) -> Event {
        let ledger = &mut self.ledgers[here.partition];
        let is_leader = matches!(here.own.replica.role(), Role::Leader { .. });
        if is_leader {
            ledger.lineage.add(here.own.last_epoch(), added.0);
        }
        // A leader from before a loss may have compacted batches that the ledger lacks.
        let is_known = is_leader || !ledger.is_compacted() || ledger.knows(here.own.replica.leader_epoch());
        for batch in added.0.iter().filter(|_| is_known) {
            let given = self.ledgers[here.partition].given(batch);
            self.hold(given);
        }
        let (wall, broker) = (self.wall(here.broker), here.broker);
        // The third broker has a file system that cannot reserve space.
        let may_defer = here.own.replica.may_defer_writes() && broker != 2;
        here.own.log.set_deferring(may_defer);
        let appended = klamm_partition::append(&mut here.own.log, added, wall, |_| self.run_out_of_room(broker));
        self.files(here.replica_id()).written = here.own.log.log_end_offset();
        if self.plan.setup.eager_compaction && added.0.iter().any(Batch::is_filler) && self.checks().is_current(here) {
            let deleted = self.checks().check_deletions(here.partition, &here.own.log);
            self.hold(deleted.map_err(|broken| broken.at(here.replica_id())));
        }
        match appended {
            Ok(_) => Event::AppendWritten { append },
            Err(error) => {
                if let AppendError::NotContiguous { .. } | AppendError::FallingEpoch { .. } = &error {
                    self.hold(Err(core_orderings(format!("the log has refused an append: {error}"))));
                }
                Event::AppendFailed {
                    append,
                    fault: fault_of(&error),
                }
            }
        }
    }

    pub(super) fn truncate(
        &mut self,
        here: &mut Here<'_>,
        truncation: Truncation,
    ) -> Result<Vec<Event>, TruncationError> {
        let (replica_id, wall) = (here.replica_id(), self.wall(here.broker));
        let clean_since = self.brokers[here.broker].image.clean_since(here.own.named.id);
        let protection = Protection::of(&here.own.replica, clean_since, 0);
        let (data, old_end) = (&here.own.data, here.own.log.log_end_offset());
        let events = data.truncate(&here.own.named, &mut here.own.log, truncation.clone(), protection, wall);
        if events.as_ref().is_err_and(TruncationError::is_postponed) {
            return events;
        }
        self.counts.truncations += u64::from(truncation.offset() < old_end);
        let kept = match truncation {
            Truncation::To(to) => to,
            Truncation::RestartAt(ref restart) => {
                self.counts.overtaken_followers += u64::from(restart.at > old_end);
                Offset(0)
            }
            Truncation::RestartAtTier(_) => {
                self.counts.tier_restarts += 1;
                let leader = here.own.view.as_ref().and_then(|view| view.leader);
                self.counts.overruled_leaders += u64::from(leader == Some(self.brokers[here.broker].node));
                Offset(0)
            }
        };
        if !matches!(truncation, Truncation::To(_)) {
            // The log is replaced, and its new first batch may begin below the old log start.
            self.files(replica_id).expired_below = Offset(0);
        }
        let files = self.files(replica_id);
        files.written = here.own.log.log_end_offset();
        files.flushed = files.flushed.min(kept).min(here.own.log.log_end_offset());
        events.inspect_err(|error| {
            self.say(
                format_args!("{replica_id}"),
                format_args!("fails to cut its log: {}", klamm_types::chain(error)),
            )
        })
    }

    pub(super) fn store_log_start(&mut self, here: &mut Here<'_>, log_start: LogStartOffset) {
        here.own.stores_log_start = true;
        let at = self.now + self.disk_delay(here.broker, 900, 30 * MS);
        let done = AtReplica::LogStartDone(here.own.opened_at, log_start);
        self.tell_replica(here.replica_id(), at, done);
    }

    /// Writes the checkpoints with this log start, or tries again later.
    pub(super) fn log_start_done(&mut self, here: &mut Here<'_>, log_start: LogStartOffset) {
        let Some(checkpoint) = CheckpointOffsets::of(&here.own.replica, &here.own.log) else {
            return;
        };
        let checkpoints = &here.own.data.checkpoints;
        checkpoints.update(here.own.named.id, checkpoint);
        match checkpoints.write() {
            Ok(()) => {
                here.own.stores_log_start = false;
                self.feed(here, Event::LogStartStored { log_start });
            }
            Err(_) => self.tell_replica(
                here.replica_id(),
                self.now + 25 * MS,
                AtReplica::LogStartDone(here.own.opened_at, log_start),
            ),
        }
    }

    pub(super) fn store_endorsements(&mut self, here: &Here<'_>, endorsements: Endorsements) {
        let file = &here.own.data.checkpoints.endorsements;
        file.set(here.own.named.id, endorsements.clone());
        let at = self.now + self.disk_delay(here.broker, 900, 30 * MS);
        let done = AtReplica::EndorsementsDone(here.own.opened_at, endorsements);
        self.tell_replica(here.replica_id(), at, done);
    }

    /// Writes the endorsements, or tries again later.
    pub(super) fn endorsements_done(&mut self, here: &mut Here<'_>, endorsements: Endorsements) {
        if here.own.data.checkpoints.endorsements.write().is_ok() {
            self.feed(here, Event::EndorsementsStored(endorsements));
        } else {
            let again = AtReplica::EndorsementsDone(here.own.opened_at, endorsements);
            self.tell_replica(here.replica_id(), self.now + 25 * MS, again);
        }
    }

    pub(super) fn checkpoint(&mut self, broker: usize, process: &mut Process) {
        self.for_each_replica(broker, process, |world, here| {
            world.tick_uploader(here);
            if !here.has_log() {
                return;
            }
            if let Some(checkpoint) = CheckpointOffsets::of(&here.own.replica, &here.own.log) {
                here.own.data.checkpoints.update(here.own.named.id, checkpoint);
            }
            if world.rng.per_mille(100) {
                world.feed(here, Event::FlushDue);
            }
            if world.plan.setup.passing_faults && world.storage_rng.per_mille(200) {
                here.own.log.release_files();
            }
            world.compact(here);
            world.schedule_retention(here);
            world.tend(here);
        });
        self.sync_overdue(broker, process);
        // The disk may have space again for incoming moves.
        self.update_throttles(broker, &mut process.host, |_, _| {});
        // After a failure, the next checkpoint is the next attempt.
        for directory in process.host.directories.values() {
            let _ = directory.data.checkpoints.write();
        }
    }

    /// Small segments, so that rolling, snapshots and truncation across several segments occur. As in a broker, a log
    /// keeps all records until the metadata arrive.
    pub(super) fn log_config(&self, partition: usize) -> LogConfig {
        let rolls_often = self.plan.setup.eager_compaction || self.plan.setup.tiering;
        LogConfig {
            segment_bytes: if rolls_often { 2_000 } else { 6_000 },
            index_interval_bytes: 400,
            retention_ms: None,
            retention_bytes: None,
            file_delete_delay_ms: 10,
            tail_bytes_max: 4_000,
            compaction: self.compaction_rules(partition),
            ..LogConfig::default()
        }
    }

    /// How long a disk operation takes.
    pub fn disk_delay(&mut self, index: usize, usual: Time, worst: Time) -> Time {
        let slow = self.slow_until[index].saturating_sub(self.now);
        self.rng.delay(usual, worst) + slow
    }
}

/// Why the invariants cannot read a log.
#[derive(Debug)]
pub enum ReadProblem {
    /// The log is damaged from this offset on.
    Damaged(Offset),
    Failed(ReadError),
}

impl From<ReadError> for ReadProblem {
    fn from(error: ReadError) -> ReadProblem {
        match error {
            ReadError::Corrupt(damage) => ReadProblem::Damaged(damage.offset),
            other => ReadProblem::Failed(other),
        }
    }
}

impl fmt::Display for ReadProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReadProblem::Damaged(from) => write!(f, "the log is damaged from offset {from} on"),
            ReadProblem::Failed(error) => f.write_str(&klamm_types::chain(error)),
        }
    }
}

/// Reads whole batches below `up_to` for the invariants. They read the log directly, so that they do not depend on
/// [`klamm_partition::Reader`], which they check.
pub fn read_batches(log: &Log, from: Offset, bytes_max: usize, up_to: Offset) -> Result<Vec<Batch>, ReadProblem> {
    let bytes = match log.read(from, bytes_max, up_to)? {
        Read::Ready(bytes) => bytes,
        Read::Cold(read) => read.run()?,
    };
    let mut next = from;
    let mut batches = Vec::new();
    for batch in klamm_record::Batches::new(bytes.into_bytes()) {
        let batch = batch.map_err(|_| ReadProblem::Damaged(next))?;
        batch
            .check(&CheckRules::stored())
            .map_err(|_| ReadProblem::Damaged(next))?;
        next = batch.next_offset();
        batches.push(batch);
    }
    if batches.is_empty() && from < up_to.min(log.log_end_offset()) && log.config().compaction.is_none() {
        // `up_to` is the end of a batch, so a batch that extends beyond it is damaged. Only compaction joins batches: a
        // replica that has just started may know an older high watermark.
        return Err(ReadProblem::Damaged(from));
    }
    Ok(batches)
}
