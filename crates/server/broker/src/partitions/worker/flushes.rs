//! The worker's side of its flusher: starts the flusher's jobs, and passes their results back.

use klamm_hosting::syncs::Outcome;
use klamm_partition::{DiskJob, DiskResult, FlushTask};
use klamm_types::TopicPartition;

use super::{Worker, resume_points};
use crate::partitions::state::hosted::Slot;
use crate::partitions::write::{flush, ring};

impl Worker {
    /// Starts the flushes that replicas have requested, or that waited for the journal.
    pub(super) fn start_flushes(&mut self) {
        self.ctx.wakeups.wake_all();
        self.ctx.flusher.start(self.ctx.now.moment, &self.slots);
        self.run_flush_tasks();
        self.ctx.cohorts.clear();
    }

    pub(super) fn sync_all(&mut self, partitions: Vec<TopicPartition>) {
        for partition in partitions {
            self.ctx.flusher.sync(self.ctx.now.moment, partition, &self.slots);
        }
        self.run_flush_tasks();
    }

    pub(super) fn ring_ready(&mut self) {
        if let Some(outcome) = ring::finished(&mut self.ctx) {
            self.settle(outcome);
        }
    }

    pub(super) fn settle(&mut self, outcome: Outcome) {
        let counter = match outcome {
            Outcome::Written { .. } => &self.ctx.shared.metrics.journal_flushes,
            Outcome::Refused => &self.ctx.shared.metrics.journal_fallbacks,
        };
        counter.add(self.ctx.flusher.group_commit_size() as u64);
        self.ctx.flusher.settle(self.ctx.now.moment, outcome, &mut self.slots);
        self.run_flush_tasks();
    }

    pub(super) fn flushed(&mut self, result: DiskResult) {
        let synced = match &result {
            DiskResult::Flush(order, Ok(_)) => Some(order.partition),
            DiskResult::Sync(partition, Ok(_)) => Some(*partition),
            DiskResult::Flush(_, Err(_)) | DiskResult::Sync(_, Err(_)) => {
                self.ctx.directory.health.suspect();
                None
            }
        };
        self.ctx.flusher.finished(self.ctx.now.moment, result, &mut self.slots);
        if let Some(Slot::Ready(hosted, log)) = synced.and_then(|partition| self.slots.get_mut(&partition)) {
            // The recovery point has advanced.
            self.ctx.touch(hosted);
            resume_points::store(&self.ctx, hosted, log);
        }
        self.run_flush_tasks();
    }

    pub(super) fn run_flush_tasks(&mut self) {
        let (mut has_syncs, mut has_drained) = (false, false);
        while let Some(task) = self.ctx.flusher.next_task() {
            match task {
                FlushTask::Notify(partition, event) => self.feed(partition, event),
                FlushTask::Run(job) => {
                    has_syncs |= matches!(job, DiskJob::Sync(..));
                    flush::start(&self.ctx, job);
                }
                FlushTask::Submitted => ring::start(&mut self.ctx),
                FlushTask::Drained => has_drained = true,
            }
        }
        if has_syncs {
            flush::start_syncs(&self.ctx.shared, &self.ctx.directory);
        }
        if has_drained {
            self.ctx.directory.writes.drained();
            if self.ctx.directory.writes.journal.has_waiting_parts() {
                ring::start(&mut self.ctx);
            }
        }
    }
}
