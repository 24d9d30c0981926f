//! Stores the resume points of a worker's logs, so that a recovery reads only their newest batches.
//!
//! The unsynced point follows the segment's syncs in steps of 2 MiB. After a power loss the synced point may apply,
//! which is stored after 64 MiB, or at a checkpoint for the logs that have grown most.

use std::cmp::Reverse;

use klamm_log::{Log, ResumeJob, ResumeKind};
use klamm_partition::{fault_of, prepare_resume_point};
use klamm_replication::Event;
use klamm_types::{TopicPartition, chain};

use super::Worker;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::{Hosted, Slot};

/// Reading fewer bytes takes no longer than storing a point.
const GAIN_BYTES_MIN: u64 = 256 << 10;
/// The points that a directory's workers prepare at one checkpoint. Each costs at least one sync.
const POINTS_MAX: usize = 64;

impl Worker {
    /// Prepares synced points for the logs that gain most. The other logs compete again at the next checkpoint.
    pub(super) fn prepare_resume_points(&mut self, touched: &[TopicPartition]) {
        let with_gain = |&partition| match self.slots.get(&partition)? {
            Slot::Ready(_, log) => Some((Reverse(log.resume_point_gain(ResumeKind::Synced)), partition)),
            _ => None,
        };
        let mut due: Vec<_> = self
            .awaiting_resume_point
            .iter()
            .chain(touched)
            .filter_map(with_gain)
            .collect();
        due.retain(|(gain, _)| gain.0 >= GAIN_BYTES_MIN);
        due.sort_unstable();
        due.dedup();
        let mut due = due.into_iter().map(|(_, partition)| partition);
        let is_behind = self.ctx.directory.threads.resume_points.open() > POINTS_MAX;
        let own = POINTS_MAX.div_ceil(self.ctx.directory.workers.len());
        for partition in due.by_ref().take(if is_behind { 0 } else { own }) {
            if let Some(Slot::Ready(hosted, log)) = self.slots.get_mut(&partition) {
                prepare_resume_point(log, hosted.replica.producers(), ResumeKind::Synced, GAIN_BYTES_MIN);
                store(&self.ctx, hosted, log);
            }
        }
        self.awaiting_resume_point = due.collect();
    }
}

/// Stores the log's prepared points in the background, if the log is flushed that far.
pub(super) fn store(ctx: &Context, hosted: &Hosted, log: &mut Log) {
    for kind in ResumeKind::ALL {
        if let Some(job) = log.take_resume_job(kind) {
            submit(ctx, hosted, kind, job);
        }
    }
}

fn submit(ctx: &Context, hosted: &Hosted, kind: ResumeKind, job: ResumeJob) {
    let threads = match kind {
        ResumeKind::Synced => &ctx.directory.threads.resume_points,
        ResumeKind::Unsynced => &ctx.directory.threads.unsynced_resume_points,
    };
    let (partition, name, inbox) = (hosted.id, hosted.name.clone(), ctx.inbox());
    // A refused job only makes the next recovery read more.
    let _ = threads.submit(move || {
        let Err(error) = job.run() else { return };
        tracing::warn!(
            partition = &*name,
            error = chain(&error),
            "storing a resume point failed"
        );
        if error.has_failed_log() {
            let _ = inbox.push(Command::event(partition, Event::DiskFailed(fault_of(&error))));
        }
    });
}
