//! Runs the jobs of the broker's own flushers, each after a random delay. Every data thread has a flusher on each disk,
//! and the flushers of a disk share its journal.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_hosting::syncs::{FlushOrder, Limits, Outcome};
use klamm_log::{FlushJob, Journal, JournalWrite, Log};
use klamm_partition::worker::Waiting;
use klamm_partition::{DiskJob, DiskResult, FlushTask, Flusher, JournalTask, Logs, UsableJournal};
use klamm_replication::{FlushId, Lane};
use klamm_types::TopicPartition;

use super::hosted::{Here, Host, Hosted, Process, ReplicaId};
use super::worker::Command;
use crate::plan::MS;
use crate::rng::Rng;
use crate::world::{AtProcess, World};

/// Small enough that a short run reaches each limit.
pub const LIMITS: Limits = Limits {
    partition_bytes_max: 2_000,
    group_commit_bytes_max: 1_000,
    unsynced_bytes_max: 4_000,
    sync_interval: Duration::from_millis(200),
    retry_interval: Duration::from_millis(10),
    stuck_after: Duration::from_millis(20),
};
/// Four group commits fit into each half, so the journal is often full.
const JOURNAL_BYTES: u64 = 32 << 10;
const SALT: u32 = 1;

/// The data threads of one run of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threads {
    pub count: usize,
    pub has_journal: bool,
}

impl Threads {
    /// The name changes with the threads, so that starts meet journals that they cannot resume, as after an upgrade or
    /// a move to another volume.
    pub fn journal(self) -> Option<PathBuf> {
        self.has_journal.then(|| format!("/journal.{}", self.count / 2).into())
    }

    pub fn owner(self, id: TopicPartition) -> usize {
        let topic: usize = id.topic.0.0.iter().map(|&byte| usize::from(byte)).sum();
        (topic + id.partition.0 as usize) % self.count
    }
}

/// Identifies a flusher within its process.
#[derive(Clone, Copy, Debug)]
pub struct WorkerId {
    drive: usize,
    thread: usize,
}

/// The next step of a disk's journal.
#[derive(Debug)]
pub enum JournalStep {
    Start,
    Tick,
    Write(Box<JournalWrite>),
    /// These two are messages to a data thread.
    Settle(usize, Outcome),
    Sync(Vec<TopicPartition>),
}

impl Host {
    /// Gives a directory its journal, unless the disk fails.
    pub(super) fn open_journal(&self, drive: usize, journal: UsableJournal) {
        let Some(directory) = self.directories.get(&drive) else {
            return;
        };
        let disk = directory.data.disk.as_ref();
        let opened = match journal.content {
            Some(content) => content.resume(disk, &journal.path),
            None => Journal::create(disk, &journal.path, (JOURNAL_BYTES, SALT), &mut || ()),
        };
        if let Ok(journal) = opened {
            directory.journal.open(journal);
        }
    }

    /// Frees the journal space of a replica that leaves this disk.
    pub(super) fn forget_batches(&mut self, now: u64, drive: usize, id: TopicPartition) {
        let now = self.moment(now);
        if let Some(flusher) = self.flusher_of(drive, id) {
            flusher.forget(now, id);
        }
    }

    /// The flusher of a partition on this disk; `None` if the directory is offline.
    fn flusher_of(&mut self, drive: usize, id: TopicPartition) -> Option<&mut Flusher> {
        Some(&mut self.directories.get_mut(&drive)?.flushers[self.threads.owner(id)])
    }
}

/// The logs of one worker.
struct WorkerLogs<'a> {
    hosted: &'a mut BTreeMap<usize, Hosted>,
    waiting: &'a BTreeMap<usize, Waiting<Command>>,
    worker: WorkerId,
    threads: Threads,
}

impl WorkerLogs<'_> {
    fn number_of(&self, id: TopicPartition) -> Option<usize> {
        if self.threads.owner(id) != self.worker.thread {
            return None;
        }
        let found = self
            .hosted
            .iter()
            .find(|(_, own)| (own.named.id, own.drive) == (id, self.worker.drive));
        found.map(|(&number, _)| number)
    }

    fn ready(&self, id: TopicPartition) -> Option<usize> {
        self.number_of(id).filter(|number| !self.waiting.contains_key(number))
    }
}

impl Logs for WorkerLogs<'_> {
    fn is_hosted(&self, partition: TopicPartition) -> bool {
        self.number_of(partition).is_some()
    }

    fn log(&self, partition: TopicPartition) -> Option<&Log> {
        Some(&self.hosted.get(&self.ready(partition)?)?.log)
    }

    fn log_mut(&mut self, partition: TopicPartition) -> Option<&mut Log> {
        Some(&mut self.hosted.get_mut(&self.ready(partition)?)?.log)
    }
}

impl Process {
    /// `None` if the directory is offline.
    fn flusher(&mut self, worker: WorkerId) -> Option<(&mut Flusher, WorkerLogs<'_>)> {
        let directory = self.host.directories.get_mut(&worker.drive)?;
        let logs = WorkerLogs {
            hosted: &mut self.hosted,
            waiting: &self.host.waiting,
            worker,
            threads: self.host.threads,
        };
        Some((&mut directory.flushers[worker.thread], logs))
    }
}

impl World {
    /// The threads with which a broker starts for the `life`th time. They do not depend on the plan's noise.
    pub(super) fn threads_of(&self, broker: usize, life: u32) -> Threads {
        let setup = &self.plan.setup;
        let mut rng = Rng::new(self.plan.seed ^ ((broker as u64 + 1) << 56) ^ (u64::from(life) << 40));
        let count = rng.between(1, setup.threads_max as u64) as usize;
        let is_switched_off = setup.threads_max > 1 && rng.per_mille(100);
        Threads {
            count,
            has_journal: setup.journal && !is_switched_off,
        }
    }

    pub(super) fn request_flush(&mut self, here: &mut Here<'_>, flush: FlushId, lane: Lane) {
        let (partition, drive) = (here.own.named.id, here.own.drive);
        if let Some(flusher) = here.host.flusher_of(drive, partition) {
            flusher.request(FlushOrder { partition, flush, lane });
        }
        // A worker first handles the other commands in its queue.
        let at = self.now + self.rng.below(100);
        let thread = here.host.threads.owner(partition);
        self.tell_process(here.broker, at, AtProcess::StartFlushes(WorkerId { drive, thread }));
    }

    pub(super) fn start_flushes(&mut self, broker: usize, worker: WorkerId, process: &mut Process) {
        let now = process.host.moment(self.now);
        if let Some((flusher, logs)) = process.flusher(worker) {
            flusher.start(now, &logs);
        }
        self.run_flush_tasks(broker, worker, process);
    }

    pub(super) fn sync_overdue(&mut self, broker: usize, process: &Process) {
        for drive in 0..self.plan.setup.disks {
            let Some(directory) = process.host.directories.get(&drive) else {
                continue;
            };
            if directory.journal.release_if_failed()
                && let Some(path) = process.host.threads.journal()
            {
                process.host.open_journal(drive, UsableJournal::void(path));
            }
            let task = JournalTask::Sync(directory.journal.overdue());
            self.run_journal_task((broker, drive), task);
        }
    }

    pub(super) fn step_journal(&mut self, (broker, drive): (usize, usize), process: &mut Process, step: JournalStep) {
        let Some(directory) = process.host.directories.get(&drive) else {
            return;
        };
        let (journal, now) = (&directory.journal, process.host.moment(self.now));
        let starts_again = matches!(step, JournalStep::Tick | JournalStep::Write(_));
        let tasks = match step {
            JournalStep::Start => journal.start(now),
            JournalStep::Tick => vec![JournalTask::Sync(journal.tick(now))],
            JournalStep::Write(write) => {
                let outcomes = journal.written(now, write.run()).into_iter();
                self.counts.shared_group_commits += u64::from(outcomes.len() > 1);
                outcomes
                    .map(|(thread, outcome)| JournalTask::Settle(thread, outcome))
                    .collect()
            }
            JournalStep::Settle(thread, outcome) => {
                let worker = WorkerId { drive, thread };
                if let Some((flusher, mut logs)) = process.flusher(worker) {
                    flusher.settle(now, outcome, &mut logs);
                }
                return self.after_result(broker, worker, process);
            }
            JournalStep::Sync(partitions) => {
                for id in partitions {
                    let worker = WorkerId {
                        drive,
                        thread: process.host.threads.owner(id),
                    };
                    if let Some((flusher, logs)) = process.flusher(worker) {
                        flusher.sync(now, id, &logs);
                    }
                    self.run_flush_tasks(broker, worker, process);
                }
                return;
            }
        };
        for task in tasks {
            self.run_journal_task((broker, drive), task);
        }
        if starts_again {
            self.delay_step((broker, drive), JournalStep::Start);
        }
    }

    fn run_journal_task(&mut self, (broker, drive): (usize, usize), task: JournalTask) {
        let (delay, step) = match task {
            JournalTask::Write(write) => (
                self.disk_delay(broker, 900, 30 * MS),
                JournalStep::Write(Box::new(write)),
            ),
            JournalTask::Tick(delay) => (delay.as_micros() as u64, JournalStep::Tick),
            JournalTask::Settle(thread, outcome) => {
                return self.delay_step((broker, drive), JournalStep::Settle(thread, outcome));
            }
            JournalTask::Sync(partitions) if partitions.is_empty() => return,
            JournalTask::Sync(partitions) => return self.delay_step((broker, drive), JournalStep::Sync(partitions)),
        };
        self.tell_process(broker, self.now + delay, AtProcess::Journal(drive, step));
    }

    /// A step on another thread takes a moment, in which anything may happen to the logs.
    fn delay_step(&mut self, (broker, drive): (usize, usize), step: JournalStep) {
        let at = self.now + self.rng.below(200);
        self.tell_process(broker, at, AtProcess::Journal(drive, step));
    }

    pub(super) fn run_disk_job(&mut self, broker: usize, worker: WorkerId, process: &mut Process, job: DiskJob) {
        let now = process.host.moment(self.now);
        if let Some((flusher, mut logs)) = process.flusher(worker) {
            let result = match job {
                DiskJob::Sync(id, job) => DiskResult::Sync(id, job.write_back().and_then(FlushJob::run)),
                DiskJob::Flush(..) => job.run(),
            };
            flusher.finished(now, result, &mut logs);
        }
        self.after_result(broker, worker, process);
    }

    fn after_result(&mut self, broker: usize, worker: WorkerId, process: &mut Process) {
        for (&partition, own) in &process.hosted {
            let files = self.files(ReplicaId { broker, partition });
            files.flushed = files.flushed.max(own.log.durable_offset());
        }
        self.run_flush_tasks(broker, worker, process);
        self.start_flushes(broker, worker, process);
    }

    fn run_flush_tasks(&mut self, broker: usize, worker: WorkerId, process: &mut Process) {
        while let Some(task) = process.flusher(worker).and_then(|(flusher, _)| flusher.next_task()) {
            match task {
                FlushTask::Notify(id, event) => {
                    let partition = self.controller.number_of(id);
                    if let Some(mut here) = process.here(ReplicaId { broker, partition }) {
                        self.feed(&mut here, event);
                    }
                }
                FlushTask::Submitted | FlushTask::Drained => {
                    self.delay_step((broker, worker.drive), JournalStep::Start)
                }
                FlushTask::Run(job) => {
                    let delay = match job {
                        // Slow background syncs let the journal fill up.
                        DiskJob::Sync(..) => self.disk_delay(broker, 100 * MS, 400 * MS),
                        DiskJob::Flush(..) => self.disk_delay(broker, 900, 30 * MS),
                    };
                    self.tell_process(broker, self.now + delay, AtProcess::DiskJob(worker, Box::new(job)));
                }
            }
        }
    }
}
