//! Runs the jobs of a worker's flusher, each kind on its own threads. The results return through the worker's inbox.
//!
//! `klamm_hosting::syncs` decides which jobs there are.

use std::sync::Arc;
use std::time::Instant;

use klamm_partition::DiskJob;
use klamm_replication::Lane;

use super::ring;
use crate::pace::bursts::Bursts;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::slow_log::Operation;
use crate::partitions::state::threads::Flushing;

pub(crate) fn start(ctx: &mut Context, job: DiskJob) {
    match job {
        DiskJob::GroupCommit(write) => ring::start(ctx, write),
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
        DiskJob::Sync(..) => {
            let inbox = ctx.inbox();
            ctx.directory.threads.syncs.submit_required(move || {
                // The worker may have ended.
                let _ = inbox.push(Command::Flushed(Box::new(job.run())));
            });
        }
    }
}

fn run(shared: &Shared, directory: &Directory, flushing: Flushing) {
    let begun = Instant::now();
    let result = flushing.job.run();
    let took = begun.elapsed();
    shared.metrics.flush_seconds.observe(took);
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
