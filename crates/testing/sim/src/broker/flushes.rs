//! Runs the jobs of the broker's own flushers, each after a random delay. Every data thread has a flusher on each disk.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_hosting::syncs::{FlushOrder, Limits};
use klamm_log::{Journal, Log};
use klamm_partition::worker::Waiting;
use klamm_partition::{DiskJob, FlushTask, Flusher, Logs, UsableJournal};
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
};
/// Four group commits fit into each half, so the journal is often full.
const JOURNAL_BYTES: u64 = 32 << 10;
const SALT: u32 = 1;

/// The data threads of one run of a process, and their journals on each disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threads {
    pub count: usize,
    pub journals: usize,
}

impl Threads {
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

impl Host {
    /// The flusher of a partition on this disk; `None` if the directory is offline.
    pub(super) fn flusher_of(&mut self, drive: usize, id: TopicPartition) -> Option<&mut Flusher> {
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
        let journals = if setup.journal && !is_switched_off { count } else { 0 };
        Threads { count, journals }
    }

    /// Gives a worker its journal, unless the disk fails.
    pub(super) fn open_journal(&self, process: &mut Process, drive: usize, journal: UsableJournal) {
        let Some(data) = process.host.data(drive) else { return };
        let (disk, now) = (data.disk.as_ref(), process.host.moment(self.now));
        let worker = WorkerId {
            drive,
            thread: journal.worker,
        };
        let opened = match journal.content {
            Some(content) => content.resume(disk, &journal.path),
            None => Journal::create(disk, &journal.path, (JOURNAL_BYTES, SALT), &mut || ()),
        };
        if let (Ok(journal), Some((flusher, logs))) = (opened, process.flusher(worker)) {
            flusher.use_journal(now, journal, &logs);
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

    pub(super) fn sync_overdue(&mut self, broker: usize, process: &mut Process) {
        let now = process.host.moment(self.now);
        let threads = process.host.threads.count;
        let workers_of = |drive| (0..threads).map(move |thread| WorkerId { drive, thread });
        for worker in (0..self.plan.setup.disks).flat_map(workers_of) {
            if let Some((flusher, logs)) = process.flusher(worker) {
                flusher.sync_overdue(now, &logs);
                if flusher.release_failed_journal()
                    && let Some(data) = process.host.data(worker.drive)
                {
                    self.open_journal(process, worker.drive, UsableJournal::void(&data, worker.thread));
                }
            }
            self.run_flush_tasks(broker, worker, process);
        }
    }

    pub(super) fn run_disk_job(&mut self, broker: usize, worker: WorkerId, process: &mut Process, job: DiskJob) {
        let now = process.host.moment(self.now);
        if let Some((flusher, mut logs)) = process.flusher(worker) {
            flusher.finished(now, job.run(), &mut logs);
        }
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
                FlushTask::Run(job) => {
                    let delay = match job {
                        // Slow background syncs let the journal fill up.
                        DiskJob::Sync(..) => self.disk_delay(broker, 100 * MS, 400 * MS),
                        DiskJob::Flush(..) | DiskJob::GroupCommit(_) => self.disk_delay(broker, 900, 30 * MS),
                    };
                    self.tell_process(broker, self.now + delay, AtProcess::DiskJob(worker, Box::new(job)));
                }
            }
        }
    }
}
