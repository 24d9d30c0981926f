//! Writes the group commits of a worker's journal: through io_uring where the system permits it, else on a thread.

use std::io;
use std::sync::Arc;

use klamm_log::{Finished, JournalRing, JournalWrite, Spare};
use klamm_partition::DiskResult;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;

use crate::pace::background::BackgroundPace;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::{Context, WorkerRing};
use crate::partitions::state::shared::Shared;
use crate::partitions::state::slow_log::Operation;

fn ring(ctx: &Context) -> io::Result<WorkerRing> {
    let ring = JournalRing::new()?;
    // SAFETY: an `OwnedFd` is the same open descriptor until it is dropped.
    #[allow(unsafe_code)]
    let signal = unsafe { AsyncFd::register_with_interest(ring.signal()?, Interest::READABLE) }?;
    let (shared, index) = (Arc::clone(&ctx.shared), ctx.index);
    let mut listener = JoinSet::new();
    listener.spawn(async move {
        while let Ok(mut ready) = signal.readable().await {
            // First this, then the look into the ring: no write is missed.
            ready.clear_ready();
            ended(&shared, index);
            if shared.workers.inboxes()[index].push(Command::RingReady).is_err() {
                return;
            }
        }
    });
    Ok(WorkerRing {
        ring,
        _listener: listener,
    })
}

/// Makes the worker ready to write its journal. MUST run on the worker's own thread.
pub(crate) fn prepare(ctx: &mut Context) {
    match ring(ctx) {
        Ok(ring) => ctx.ring = Some(ring),
        Err(error) => tracing::info!(%error, "io_uring is unavailable: writing the journal from a thread"),
    }
}

/// Starts to write a group commit. `Command::RingReady` or `Command::Flushed` says that this has ended.
pub(crate) fn start(ctx: &mut Context, write: JournalWrite) {
    ctx.shared.workers.writes()[ctx.index].busy(ctx.now.moment);
    let started = match &mut ctx.ring {
        Some(ring) => ring.ring.start(write),
        None => Err(write),
    };
    if let Err(write) = started {
        write_on_thread(ctx, write);
    }
}

fn write_on_thread(ctx: &Context, write: JournalWrite) {
    let (shared, index) = (Arc::clone(&ctx.shared), ctx.index);
    ctx.directory.threads.journal.submit_required(move || {
        let written = Box::new(DiskResult::GroupCommit(write.run()));
        ended(&shared, index);
        // The worker may have ended.
        let _ = shared.workers.inboxes()[index].push(Command::Flushed(written));
    });
}

/// Notes how long the write of a worker's journal took.
fn ended(shared: &Shared, worker: usize) {
    let write = &shared.workers.writes()[worker];
    if let Some(begun) = write.busy_since() {
        let now = shared.clock.moment();
        let took = now.since(begun);
        shared.metrics.flush_seconds.observe(took);
        if let Some(directory) = shared
            .directories
            .iter()
            .find(|directory| directory.workers.contains(&worker))
        {
            shared
                .slow_log
                .operation(Operation::JournalWrite, &directory.data.path, took);
            if BackgroundPace::is_held_up(took) {
                directory.threads.background_pace.lock().held_up(now);
            }
        }
    }
    write.idle();
}

/// The group commit that the ring has written since the last call.
pub(crate) fn finished(ctx: &mut Context) -> Option<Spare> {
    match ctx.ring.as_mut()?.ring.finished()? {
        Finished::Durable(spare) => Some(spare),
        Finished::Unclear(write) => {
            ctx.shared.workers.writes()[ctx.index].busy(ctx.now.moment);
            write_on_thread(ctx, write);
            None
        }
    }
}
