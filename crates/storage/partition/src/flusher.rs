//! Connects the sync scheduler of `klamm-hosting` to a worker's logs and its disk's journal.
//!
//! The flusher turns the scheduler's effects into jobs and applies their results. It never waits for the disk: the
//! broker runs the jobs on threads, and the simulation runs them after a random delay.

use std::collections::VecDeque;
use std::sync::Arc;

use klamm_hosting::syncs::{self, AtRisk, Effect, FlushOrder, LogState, Outcome, Scheduler};
use klamm_log::{FlushError, FlushJob, FlushedTo, GroupCommit, Journalled, Log};
use klamm_replication::{Event, IoFault};
use klamm_types::{Moment, TopicPartition, chain};

use crate::fault_of;
use crate::shared_journal::SharedJournal;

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
    /// A part waits in the journal. Call [`SharedJournal::start`] soon.
    Submitted,
    /// A log has left the journal's older half. Call [`SharedJournal::start`], and wake the waiting writers.
    Drained,
}

/// Work that waits for the disk.
#[derive(Debug)]
pub enum DiskJob {
    /// A sync of segments that a replica waits for.
    Flush(FlushOrder, FlushJob),
    /// A background sync.
    Sync(TopicPartition, FlushJob),
}

/// The result of a [`DiskJob`].
#[derive(Debug)]
pub enum DiskResult {
    Flush(FlushOrder, Result<FlushedTo, FlushError>),
    Sync(TopicPartition, Result<FlushedTo, FlushError>),
}

impl DiskJob {
    pub fn run(self) -> DiskResult {
        match self {
            DiskJob::Flush(order, job) => DiskResult::Flush(order, job.run()),
            DiskJob::Sync(partition, job) => DiskResult::Sync(partition, job.run()),
        }
    }
}

/// Makes the logs of one worker durable.
#[derive(Debug)]
pub struct Flusher {
    scheduler: Scheduler,
    journal: Arc<SharedJournal>,
    /// The number by which the journal knows this worker.
    worker: usize,
    /// How far the group commit in progress makes each of its logs durable.
    journalled: Vec<(TopicPartition, Journalled)>,
    tasks: VecDeque<FlushTask>,
    /// Empty between calls, and kept to save allocations.
    effects: Vec<Effect>,
}

impl Flusher {
    pub fn new(journal: Arc<SharedJournal>, worker: usize) -> Flusher {
        Flusher {
            scheduler: Scheduler::new(journal.limits),
            journal,
            worker,
            journalled: Vec::new(),
            tasks: VecDeque::new(),
            effects: Vec::new(),
        }
    }

    /// Queues a flush until the next [`Flusher::start`].
    pub fn request(&mut self, order: FlushOrder) {
        self.scheduler.request(order);
    }

    /// Starts the flushes that can start. MUST be called after requests and after results.
    pub fn start(&mut self, now: Moment, logs: &dyn Logs) {
        let has_journal = self.journal.is_open();
        self.step(now, syncs::Event::Start { has_journal }, logs);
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

    /// Frees the journal space of a released partition.
    pub fn forget(&mut self, now: Moment, partition: TopicPartition) {
        self.free(now, partition, None);
    }

    /// Ends the worker's part of a group commit.
    pub fn settle(&mut self, now: Moment, outcome: Outcome, logs: &mut dyn Logs) {
        for (partition, done) in self.journalled.drain(..).filter(|_| outcome != Outcome::Refused) {
            if let Some(log) = logs.log_mut(partition) {
                log.journal_done(done);
            }
        }
        self.step(now, syncs::Event::Settled(outcome), logs);
    }

    /// Applies the result of a job.
    pub fn finished(&mut self, now: Moment, result: DiskResult, logs: &mut dyn Logs) {
        match result {
            DiskResult::Flush(FlushOrder { partition, flush, .. }, result) => {
                let Some(log) = logs.log_mut(partition) else { return };
                self.segments_synced(now, partition, log, &result);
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
                let has_succeeded = result.is_ok();
                if let Some(log) = logs.log_mut(partition) {
                    self.segments_synced(now, partition, log, &result);
                    let fault = result.err().map(|error| fault_of(&error));
                    // After a shortage, the journal asks for the sync again when it needs the space.
                    if let Some(fault) = fault.filter(|&fault| fault != IoFault::Shortage) {
                        self.tasks
                            .push_back(FlushTask::Notify(partition, Event::DiskFailed(fault)));
                    }
                }
                self.step(now, syncs::Event::SyncEnded(partition), logs);
                // The job may be older than the drain.
                if has_succeeded && self.journal.awaits(partition) {
                    self.sync(now, partition, logs);
                }
            }
        }
    }

    fn segments_synced(
        &mut self,
        now: Moment,
        partition: TopicPartition,
        log: &mut Log,
        result: &Result<FlushedTo, FlushError>,
    ) {
        match result {
            Ok(flushed) => {
                log.flush_done(*flushed);
                self.free(now, partition, Some(log));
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

    fn free(&mut self, now: Moment, partition: TopicPartition, log: Option<&Log>) {
        if self.journal.free(now, partition, log) {
            self.tasks.push_back(FlushTask::Drained);
        }
    }

    fn step(&mut self, now: Moment, event: syncs::Event, logs: &dyn Logs) {
        let mut effects = std::mem::take(&mut self.effects);
        let states = |partition| state_of(logs, partition);
        self.scheduler.step(event, &states, &mut effects);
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
            Effect::WriteGroupCommit => match self.collect_part(logs) {
                Some(part) => {
                    self.journal.submit(self.worker, part);
                    return Some(FlushTask::Submitted);
                }
                None => self.step(now, syncs::Event::Settled(Outcome::Refused), logs),
            },
            Effect::Forget(partition) => self.forget(now, partition),
        }
        None
    }

    fn collect_part(&mut self, logs: &dyn Logs) -> Option<GroupCommit> {
        let mut part = GroupCommit::default();
        self.journalled.clear();
        for &FlushOrder { partition, .. } in self.scheduler.group_commit() {
            let done = part.add(partition, logs.log(partition)?)?;
            self.journalled.push((partition, done));
        }
        Some(part)
    }
}

/// The journal cannot be drained without this worker, and the next run waits for its file.
impl Drop for Flusher {
    fn drop(&mut self) {
        self.journal.close();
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
