//! Runs the jobs of a worker's flusher, each kind on its own threads. The results return through the worker's inbox.
//!
//! `klamm_hosting::syncs` decides which jobs there are.

use std::sync::Arc;
use std::time::Instant;

use klamm_log::FlushJob;
use klamm_partition::{DiskJob, DiskResult};
use klamm_replication::Lane;

use crate::pace::bursts::Bursts;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::disk_writes::BackgroundSync;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::slow_log::Operation;
use crate::partitions::state::threads::Flushing;

/// A background sync waits for the next [`start_syncs`].
pub(crate) fn start(ctx: &Context, job: DiskJob) {
    match job {
        DiskJob::Flush(order, _) => {
            let (shared, directory, inbox) = (Arc::clone(&ctx.shared), ctx.directory.number, ctx.inbox());
            let flushing = Flushing { job, inbox };
            match order.lane {
                Lane::InSync => ctx
                    .directory
                    .threads
                    .flushes
                    .submit_required(move || run(&shared, &shared.directories[directory], flushing)),
                Lane::CatchUp => in_bursts(&shared, &ctx.directory, |bursts, now| bursts.add(flushing, now)),
            }
        }
        DiskJob::Sync(partition, job) => {
            let (worker, bytes) = (ctx.index, job.bytes());
            ctx.directory
                .writes
                .sync_groups
                .lock()
                .add(BackgroundSync { worker, partition, job }, bytes);
        }
    }
}

/// Starts as many groups of background syncs as the disk's budget allows.
pub(crate) fn start_syncs(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    for group in std::iter::from_fn(|| directory.writes.sync_groups.lock().begin()) {
        let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
        directory.threads.syncs.submit_required(move || {
            let begun = Instant::now();
            sync_group(&shared, &here, group);
            here.writes.sync_groups.lock().ended(begun.elapsed());
            start_syncs(&shared, &here);
        });
    }
}

/// The files go to the device one by one, so that a write of the journal never waits behind a whole group.
fn sync_group(shared: &Shared, directory: &Directory, group: Vec<BackgroundSync>) {
    let is_alone = group.len() == 1;
    let mut written = Vec::with_capacity(group.len());
    for BackgroundSync { worker, partition, job } in group {
        let keep_alive = |_: &FlushJob| directory.writes.journal.keep_alive(shared.clock.moment());
        let job = if is_alone {
            Ok(job)
        } else {
            job.write_back().inspect(keep_alive)
        };
        written.push((worker, partition, job));
    }
    for (worker, partition, job) in written {
        let result = DiskResult::Sync(partition, job.and_then(FlushJob::run));
        shared.workers.push(worker, Command::Flushed(Box::new(result)), None);
    }
}

fn run(shared: &Shared, directory: &Directory, flushing: Flushing) {
    let begun = Instant::now();
    let result = flushing.job.run();
    let took = begun.elapsed();
    shared.metrics.flush_seconds.observe(took);
    shared.waits.add_sync(took);
    directory.writes.waited(shared.clock.moment(), took);
    shared
        .slow_log
        .operation(Operation::SegmentSync, &directory.data.path, took);
    // The worker may have ended.
    let _ = flushing.inbox.push(Command::Flushed(Box::new(result)));
}

/// Applies `change` to the catch-up flushes, and runs those that it returns.
fn in_bursts(
    shared: &Arc<Shared>,
    directory: &Arc<Directory>,
    change: impl FnOnce(&mut Bursts<Flushing>, Instant) -> Vec<Flushing>,
) {
    let begins = change(&mut directory.threads.catch_up_flushes.lock(), Instant::now());
    for flushing in begins {
        let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
        directory.threads.flushes.submit_required(move || {
            run(&shared, &here, flushing);
            let pause = here.threads.catch_up_flushes.lock().ended(Instant::now());
            if let Some(pause) = pause {
                let number = here.number;
                shared.metrics.catch_up_pause_seconds.observe(pause);
                shared.after(pause, move |shared| {
                    in_bursts(shared, &shared.directories[number], Bursts::resume);
                });
            }
        });
    }
}
