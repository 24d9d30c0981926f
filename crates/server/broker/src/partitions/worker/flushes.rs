//! The worker's side of its flusher: starts the flusher's jobs, and passes their results back.

use klamm_log::Journal;
use klamm_partition::{DiskResult, FlushTask, UsableJournal};

use super::{Worker, resume_points};
use crate::partitions::state::hosted::Slot;
use crate::partitions::write::{flush, journals, ring};

impl Worker {
    /// Starts the flushes that replicas have requested, or that waited for the journal.
    pub(super) fn start_flushes(&mut self) {
        self.ctx.flusher.start(self.ctx.now.moment, &self.slots);
        self.run_flush_tasks();
    }

    pub(super) fn use_journal(&mut self, journal: Journal) {
        ring::prepare(&mut self.ctx);
        self.ctx.flusher.use_journal(self.ctx.now.moment, journal, &self.slots);
    }

    pub(super) fn renew_failed_journal(&mut self) {
        if !self.stopping && self.ctx.flusher.release_failed_journal() {
            let directory = &self.ctx.directory;
            let journal = UsableJournal::void(&directory.data, self.ctx.index - directory.workers.start);
            journals::prepare(&self.ctx.shared, directory, journal);
        }
    }

    pub(super) fn ring_ready(&mut self) {
        if let Some(spare) = ring::finished(&mut self.ctx) {
            self.flushed(DiskResult::GroupCommit(Ok(spare)));
        }
    }

    pub(super) fn flushed(&mut self, result: DiskResult) {
        let synced = match &result {
            DiskResult::Flush(order, Ok(_)) => Some(order.partition),
            DiskResult::Sync(partition, Ok(_)) => Some(*partition),
            DiskResult::GroupCommit(Ok(_)) => {
                let metrics = &self.ctx.shared.metrics;
                metrics.journal_rounds.add(1);
                metrics.journal_flushes.add(self.ctx.flusher.group_commit_size() as u64);
                None
            }
            DiskResult::Flush(_, Err(_)) | DiskResult::Sync(_, Err(_)) => {
                self.ctx.directory.health.suspect();
                None
            }
            DiskResult::GroupCommit(Err(error)) => {
                self.ctx.directory.health.fail_for("writing the journal", error);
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
        while let Some(task) = self.ctx.flusher.next_task() {
            match task {
                FlushTask::Notify(partition, event) => self.feed(partition, event),
                FlushTask::Run(job) => flush::start(&mut self.ctx, job),
            }
        }
    }
}
