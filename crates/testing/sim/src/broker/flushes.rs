//! Runs the jobs of the broker's own flusher, each after a random delay.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_hosting::syncs::{FlushOrder, Limits};
use klamm_log::{Journal, Log};
use klamm_partition::{DiskJob, FlushTask, Logs, UsableJournal};
use klamm_replication::effect;
use klamm_types::TopicPartition;

use super::hosted::{Here, Hosted, Process, ReplicaId};
use crate::plan::MS;
use crate::world::{AtProcess, World};

/// Small enough that a short run reaches each limit.
pub const LIMITS: Limits = Limits {
    partition_bytes_max: 2_000,
    round_bytes_max: 1_000,
    unsynced_bytes_max: 4_000,
    sync_interval: Duration::from_millis(200),
};
/// Four rounds fit into each half, so the journal is often full.
const JOURNAL_BYTES: u64 = 32 << 10;
const SALT: u32 = 1;

/// The logs of a process. As in a broker, the flusher has no access to a log while it is being truncated.
struct ProcessLogs<'a>(&'a mut BTreeMap<usize, Hosted>);

impl Logs for ProcessLogs<'_> {
    fn is_hosted(&self, partition: TopicPartition) -> bool {
        self.0.values().any(|own| own.named.id == partition)
    }

    fn log(&self, partition: TopicPartition) -> Option<&Log> {
        let own = self.0.values().find(|own| own.named.id == partition)?;
        (!own.is_cutting).then_some(&own.log)
    }

    fn log_mut(&mut self, partition: TopicPartition) -> Option<&mut Log> {
        let own = self.0.values_mut().find(|own| own.named.id == partition)?;
        (!own.is_cutting).then_some(&mut own.log)
    }
}

impl World {
    /// Gives a starting process its journal, unless the disk fails.
    pub(super) fn open_journal(&self, process: &mut Process, journal: UsableJournal) {
        let Process { host, hosted } = process;
        let disk = host.data.disk.as_ref();
        let opened = match journal.content {
            Some(content) => content.resume(disk, &journal.path),
            None => Journal::create(disk, &journal.path, (JOURNAL_BYTES, SALT), &mut || ()),
        };
        if let Ok(journal) = opened {
            host.flusher
                .use_journal(host.moment(self.now), journal, &ProcessLogs(hosted));
        }
    }

    pub(super) fn request_flush(&mut self, here: &mut Here<'_>, wanted: effect::Flush) {
        here.host.flusher.request(FlushOrder {
            partition: here.own.named.id,
            flush: wanted.flush,
            lane: wanted.lane,
        });
        // A worker first handles the other commands in its queue.
        let at = self.now + self.rng.below(100);
        self.tell_process(here.broker, at, AtProcess::StartFlushes);
    }

    pub(super) fn start_flushes(&mut self, broker: usize, process: &mut Process) {
        let Process { host, hosted } = process;
        host.flusher.start(host.moment(self.now), &ProcessLogs(hosted));
        self.run_flush_tasks(broker, process);
    }

    pub(super) fn sync_overdue(&mut self, broker: usize, process: &mut Process) {
        let Process { host, hosted } = process;
        host.flusher.sync_overdue(host.moment(self.now), &ProcessLogs(hosted));
        self.run_flush_tasks(broker, process);
    }

    pub(super) fn run_disk_job(&mut self, broker: usize, process: &mut Process, job: DiskJob) {
        let Process { host, hosted } = process;
        host.flusher
            .finished(host.moment(self.now), job.run(), &mut ProcessLogs(hosted));
        for (&partition, own) in hosted.iter() {
            let files = self.files(ReplicaId { broker, partition });
            files.flushed = files.flushed.max(own.log.durable_offset());
        }
        self.run_flush_tasks(broker, process);
        self.start_flushes(broker, process);
    }

    fn run_flush_tasks(&mut self, broker: usize, process: &mut Process) {
        while let Some(task) = process.host.flusher.next_task() {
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
                        DiskJob::Flush(..) | DiskJob::Round(_) => self.disk_delay(broker, 900, 30 * MS),
                    };
                    self.tell_process(broker, self.now + delay, AtProcess::DiskJob(Box::new(job)));
                }
            }
        }
    }
}
