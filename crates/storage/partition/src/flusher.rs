//! Connects the sync scheduler of `klamm-hosting` to a worker's logs and journal.
//!
//! The flusher turns the scheduler's effects into jobs and applies their results. It never waits for the disk: the
//! broker runs the jobs on threads or io_uring, and the simulation runs them after a random delay.

use std::collections::VecDeque;

use klamm_hosting::syncs::{self, AtRisk, Effect, FlushOrder, Limits, LogState, Scheduler};
use klamm_log::{
    FlushError, FlushJob, FlushedTo, GROUP_COMMIT_BYTES_MAX, GroupCommit, Journal, JournalWrite, Journalled, Log, Spare,
};
use klamm_replication::{Event, IoFault};
use klamm_types::{Moment, TopicPartition, chain};

use crate::fault_of;

/// The logs of one worker.
pub trait Logs {
    /// MUST be true while the partition is hosted, even while another thread has its log.
    fn is_hosted(&self, partition: TopicPartition) -> bool;
    /// `None` unless the log is open and the worker has it.
    fn log(&self, partition: TopicPartition) -> Option<&Log>;
    fn log_mut(&mut self, partition: TopicPartition) -> Option<&mut Log>;
}

/// A task for the flusher's owner.
#[derive(Debug)]
pub enum FlushTask {
    /// Give the event to the partition's replica.
    Notify(TopicPartition, Event),
    /// Run the job, and pass its result to [`Flusher::finished`].
    Run(DiskJob),
}

/// Work that waits for the disk.
#[derive(Debug)]
pub enum DiskJob {
    /// A sync of segments that a replica waits for.
    Flush(FlushOrder, FlushJob),
    /// A background sync.
    Sync(TopicPartition, FlushJob),
    GroupCommit(JournalWrite),
}

/// The result of a [`DiskJob`].
#[derive(Debug)]
pub enum DiskResult {
    Flush(FlushOrder, Result<FlushedTo, FlushError>),
    Sync(TopicPartition, Result<FlushedTo, FlushError>),
    GroupCommit(std::io::Result<Spare>),
}

impl DiskJob {
    pub fn run(self) -> DiskResult {
        match self {
            DiskJob::Flush(order, job) => DiskResult::Flush(order, job.run()),
            DiskJob::Sync(partition, job) => DiskResult::Sync(partition, job.run()),
            DiskJob::GroupCommit(write) => DiskResult::GroupCommit(write.run()),
        }
    }
}

/// Makes the logs of one worker durable.
#[derive(Debug)]
pub struct Flusher {
    scheduler: Scheduler,
    /// `None` while the journal is being created, or if the disk is too small.
    journal: Option<Journal>,
    /// The journal takes no more group commits, but may still have the only durable copy of some batches.
    has_journal_failed: bool,
    /// How far the group commit in progress makes each of its logs durable.
    journalled: Vec<(TopicPartition, Journalled)>,
    tasks: VecDeque<FlushTask>,
    /// These two are empty between calls, and kept to save allocations.
    group_commit: GroupCommit,
    effects: Vec<Effect>,
}

impl Flusher {
    pub fn new(limits: Limits) -> Flusher {
        let is_readable = limits.group_commit_bytes_max <= GROUP_COMMIT_BYTES_MAX
            && limits.partition_bytes_max < GROUP_COMMIT_BYTES_MAX;
        assert!(is_readable, "recovery takes a larger round for damage");
        Flusher {
            scheduler: Scheduler::new(limits),
            journal: None,
            has_journal_failed: false,
            journalled: Vec::new(),
            tasks: VecDeque::new(),
            group_commit: GroupCommit::default(),
            effects: Vec::new(),
        }
    }

    pub fn use_journal(&mut self, now: Moment, journal: Journal, logs: &dyn Logs) {
        self.journal = Some(journal);
        self.step(now, syncs::Event::JournalOpened, logs);
    }

    /// Queues a flush until the next [`Flusher::start`].
    pub fn request(&mut self, order: FlushOrder) {
        self.scheduler.request(order);
    }

    /// Starts the flushes that can start. MUST be called after requests and after results.
    pub fn start(&mut self, now: Moment, logs: &dyn Logs) {
        self.step(now, syncs::Event::Start, logs);
    }

    /// Takes the next task. Tasks refer to the logs as they are now, so the owner MUST take them all after each call.
    pub fn next_task(&mut self) -> Option<FlushTask> {
        self.tasks.pop_front()
    }

    /// The number of flushes that the group commit in progress completes.
    pub fn group_commit_size(&self) -> usize {
        self.scheduler.group_commit().len()
    }

    /// Syncs the segments of a partition in the background.
    pub fn sync(&mut self, now: Moment, partition: TopicPartition, logs: &dyn Logs) {
        self.step(now, syncs::Event::SyncDue(partition), logs);
    }

    /// Syncs the logs that still block the journal's older half, for example because they were being truncated.
    /// A failed journal needs all its logs synced.
    pub fn sync_overdue(&mut self, now: Moment, logs: &dyn Logs) {
        let Some(journal) = &self.journal else { return };
        let awaiting_sync = if self.has_journal_failed {
            journal.holding().collect()
        } else {
            journal.awaiting_sync().collect()
        };
        self.sync_all(now, awaiting_sync, logs);
    }

    /// Closes a failed journal once the segments have all its batches. Returns true if the owner may now create it anew.
    pub fn release_failed_journal(&mut self) -> bool {
        let released = self
            .journal
            .take_if(|journal| self.has_journal_failed && journal.holding().next().is_none());
        self.has_journal_failed &= released.is_none();
        released.is_some()
    }

    /// Frees the journal space of a released partition.
    pub fn forget(&mut self, partition: TopicPartition) {
        if let Some(journal) = &mut self.journal {
            journal.forget(partition);
        }
    }

    /// Applies the result of a job.
    pub fn finished(&mut self, now: Moment, result: DiskResult, logs: &mut dyn Logs) {
        match result {
            DiskResult::Flush(FlushOrder { partition, flush, .. }, result) => {
                let Some(log) = logs.log_mut(partition) else { return };
                self.segments_synced(partition, log, &result);
                let event = match result {
                    Ok(FlushedTo { offset, .. }) => Event::FlushedTo { flush, offset },
                    Err(error) => Event::FlushFailed {
                        flush,
                        fault: fault_of(&error),
                    },
                };
                self.tasks.push_back(FlushTask::Notify(partition, event));
            }
            DiskResult::Sync(partition, result) => {
                if let Some(log) = logs.log_mut(partition) {
                    self.segments_synced(partition, log, &result);
                    let fault = result.err().map(|error| fault_of(&error));
                    // After a shortage, the journal asks for the sync again when it needs the space.
                    if let Some(fault) = fault.filter(|&fault| fault != IoFault::Shortage) {
                        self.tasks
                            .push_back(FlushTask::Notify(partition, Event::DiskFailed(fault)));
                    }
                }
                self.step(now, syncs::Event::SyncEnded(partition), logs);
            }
            DiskResult::GroupCommit(Ok(spare)) => {
                if let Some(journal) = &mut self.journal {
                    journal.written(spare);
                    for &(partition, done) in &self.journalled {
                        if let Some(log) = logs.log_mut(partition) {
                            log.journal_done(done);
                        }
                    }
                }
                self.step(now, syncs::Event::GroupCommitWritten, logs);
            }
            DiskResult::GroupCommit(Err(error)) => {
                tracing::error!(%error, "writing the journal failed; falling back to syncing segments");
                self.step(now, syncs::Event::GroupCommitFailed, logs);
            }
        }
    }

    fn segments_synced(&mut self, partition: TopicPartition, log: &mut Log, result: &Result<FlushedTo, FlushError>) {
        match result {
            Ok(flushed) => {
                log.flush_done(*flushed);
                if let Some(journal) = &mut self.journal {
                    journal.segments_synced(partition, log);
                }
            }
            Err(FlushError::Disk(error)) if error.is_shortage() => tracing::debug!(%error, "a flush is postponed"),
            // The first error has been logged.
            Err(FlushError::Failed(_)) => {}
            Err(error) => {
                let name = log.dir().file_name().unwrap_or_default().to_string_lossy();
                tracing::error!(partition = &*name, error = chain(error), "flushing failed");
            }
        }
    }

    fn sync_all(&mut self, now: Moment, mut partitions: Vec<TopicPartition>, logs: &dyn Logs) {
        // The journal lists partitions in hash order, and a simulation must be repeatable.
        partitions.sort_unstable();
        for partition in partitions {
            self.sync(now, partition, logs);
        }
    }

    fn step(&mut self, now: Moment, event: syncs::Event, logs: &dyn Logs) {
        let mut effects = std::mem::take(&mut self.effects);
        let states = |partition| state_of(logs, partition);
        self.scheduler.step(now, event, &states, &mut effects);
        for effect in effects.drain(..) {
            let task = self.perform(now, effect, logs);
            self.tasks.extend(task);
        }
        self.effects = effects;
    }

    fn perform(&mut self, now: Moment, effect: Effect, logs: &dyn Logs) -> Option<FlushTask> {
        let job = |partition| logs.log(partition)?.start_flush();
        match effect {
            Effect::Complete(FlushOrder { partition, flush, .. }) => {
                let offset = logs.log(partition)?.durable_offset();
                return Some(FlushTask::Notify(partition, Event::FlushedTo { flush, offset }));
            }
            Effect::Flush(order) => return Some(FlushTask::Run(DiskJob::Flush(order, job(order.partition)?))),
            Effect::Sync(partition) => return Some(FlushTask::Run(DiskJob::Sync(partition, job(partition)?))),
            Effect::WriteGroupCommit => self.write_group_commit(now, logs),
            Effect::Forget(partition) => self.forget(partition),
            Effect::CloseJournal => self.has_journal_failed = true,
        }
        None
    }

    fn write_group_commit(&mut self, now: Moment, logs: &dyn Logs) {
        match self.place_group_commit(logs) {
            Some(write) => self.tasks.push_back(FlushTask::Run(DiskJob::GroupCommit(write))),
            None => {
                self.group_commit = GroupCommit::default();
                self.step(now, syncs::Event::GroupCommitRefused, logs);
            }
        }
        let awaiting_sync = self.journal.as_mut().map(Journal::take_awaiting_sync);
        self.sync_all(now, awaiting_sync.unwrap_or_default(), logs);
    }

    fn place_group_commit(&mut self, logs: &dyn Logs) -> Option<JournalWrite> {
        self.journalled.clear();
        for &FlushOrder { partition, .. } in self.scheduler.group_commit() {
            let done = self.group_commit.add(partition, logs.log(partition)?)?;
            self.journalled.push((partition, done));
        }
        self.journal.as_mut()?.place(&mut self.group_commit)
    }
}

fn state_of(logs: &dyn Logs, partition: TopicPartition) -> LogState {
    match logs.log(partition) {
        None if logs.is_hosted(partition) => LogState::Busy,
        None => LogState::Gone,
        Some(log) if log.flushed_offset() >= log.log_end_offset() => LogState::Synced,
        Some(log) => LogState::Unsynced {
            bytes: log.unsynced_bytes(),
            at_risk: if log.durable_offset() >= log.log_end_offset() {
                AtRisk::Empty
            } else {
                log.bytes_for_journal().map_or(AtRisk::NeedsSync, AtRisk::InMemory)
            },
        },
    }
}
