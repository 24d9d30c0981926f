//! Runs the jobs of the broker's own flusher, each after a random delay.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_hosting::syncs::{FlushOrder, Limits};
use klamm_log::{Journal, Log};
use klamm_partition::worker::Waiting;
use klamm_partition::{DiskJob, FlushTask, Flusher, Logs, UsableJournal};
use klamm_replication::{FlushId, Lane};
use klamm_types::TopicPartition;

use super::hosted::{Here, Hosted, Process, ReplicaId};
use super::worker::Command;
use crate::plan::MS;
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

/// The logs of a process on one disk.
struct ProcessLogs<'a> {
    hosted: &'a mut BTreeMap<usize, Hosted>,
    waiting: &'a BTreeMap<usize, Waiting<Command>>,
    drive: usize,
}

impl ProcessLogs<'_> {
    fn number_of(&self, id: TopicPartition) -> Option<usize> {
        let found = self
            .hosted
            .iter()
            .find(|(_, own)| (own.named.id, own.drive) == (id, self.drive));
        found.map(|(&number, _)| number)
    }

    fn ready(&self, id: TopicPartition) -> Option<usize> {
        self.number_of(id).filter(|number| !self.waiting.contains_key(number))
    }
}

impl Logs for ProcessLogs<'_> {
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
    fn flusher(&mut self, drive: usize) -> Option<(&mut Flusher, ProcessLogs<'_>)> {
        let directory = self.host.directories.get_mut(&drive)?;
        let (hosted, waiting) = (&mut self.hosted, &self.host.waiting);
        Some((&mut directory.flusher, ProcessLogs { hosted, waiting, drive }))
    }
}

impl World {
    /// Gives a directory its journal, unless the disk fails.
    pub(super) fn open_journal(&self, process: &mut Process, drive: usize, journal: UsableJournal) {
        let Some(data) = process.host.data(drive) else { return };
        let (disk, now) = (data.disk.as_ref(), process.host.moment(self.now));
        let opened = match journal.content {
            Some(content) => content.resume(disk, &journal.path),
            None => Journal::create(disk, &journal.path, (JOURNAL_BYTES, SALT), &mut || ()),
        };
        if let (Ok(journal), Some((flusher, logs))) = (opened, process.flusher(drive)) {
            flusher.use_journal(now, journal, &logs);
        }
    }

    pub(super) fn request_flush(&mut self, here: &mut Here<'_>, flush: FlushId, lane: Lane) {
        let (partition, drive) = (here.own.named.id, here.own.drive);
        if let Some(directory) = here.host.directories.get_mut(&drive) {
            directory.flusher.request(FlushOrder { partition, flush, lane });
        }
        // A worker first handles the other commands in its queue.
        let at = self.now + self.rng.below(100);
        self.tell_process(here.broker, at, AtProcess::StartFlushes(drive));
    }

    pub(super) fn start_flushes(&mut self, (broker, drive): (usize, usize), process: &mut Process) {
        let now = process.host.moment(self.now);
        if let Some((flusher, logs)) = process.flusher(drive) {
            flusher.start(now, &logs);
        }
        self.run_flush_tasks((broker, drive), process);
    }

    pub(super) fn sync_overdue(&mut self, broker: usize, process: &mut Process) {
        let now = process.host.moment(self.now);
        for drive in 0..self.plan.setup.disks {
            if let Some((flusher, logs)) = process.flusher(drive) {
                flusher.sync_overdue(now, &logs);
                if flusher.release_failed_journal()
                    && let Some(data) = process.host.data(drive)
                {
                    self.open_journal(process, drive, UsableJournal::void(&data, 0));
                }
            }
            self.run_flush_tasks((broker, drive), process);
        }
    }

    pub(super) fn run_disk_job(&mut self, (broker, drive): (usize, usize), process: &mut Process, job: DiskJob) {
        let now = process.host.moment(self.now);
        if let Some((flusher, mut logs)) = process.flusher(drive) {
            flusher.finished(now, job.run(), &mut logs);
        }
        for (&partition, own) in &process.hosted {
            let files = self.files(ReplicaId { broker, partition });
            files.flushed = files.flushed.max(own.log.durable_offset());
        }
        self.run_flush_tasks((broker, drive), process);
        self.start_flushes((broker, drive), process);
    }

    fn run_flush_tasks(&mut self, (broker, drive): (usize, usize), process: &mut Process) {
        while let Some(task) = process.flusher(drive).and_then(|(flusher, _)| flusher.next_task()) {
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
                    self.tell_process(broker, self.now + delay, AtProcess::DiskJob(drive, Box::new(job)));
                }
            }
        }
    }
}
