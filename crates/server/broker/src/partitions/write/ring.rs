//! Lets a directory's only worker write the journal through io_uring, which saves the switch to the journal thread.

use std::io;
use std::sync::Arc;

use klamm_hosting::syncs::Outcome;
use klamm_log::{Finished, JournalRing, JournalWrite};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::JoinSet;

use super::group_commits;
use crate::partitions::state::command::Command;
use crate::partitions::state::context::{Context, WorkerRing};

fn ring(ctx: &Context) -> io::Result<WorkerRing> {
    let ring = JournalRing::new()?;
    // SAFETY: an `OwnedFd` is the same open descriptor until it is dropped.
    #[allow(unsafe_code)]
    let signal = unsafe { AsyncFd::register_with_interest(ring.signal()?, Interest::READABLE) }?;
    let (shared, directory, index) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.directory), ctx.index);
    let mut listener = JoinSet::new();
    listener.spawn(async move {
        while let Ok(mut ready) = signal.readable().await {
            // First this, then the look into the ring: no write is missed.
            ready.clear_ready();
            group_commits::stop_timer(&shared, &directory);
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
    if ctx.directory.workers.len() > 1 || ctx.shared.config.journal_bytes == 0 {
        return;
    }
    match ring(ctx) {
        Ok(ring) => ctx.ring = Some(ring),
        Err(error) => tracing::info!(%error, "io_uring is unavailable: writing the journal from a thread"),
    }
}

/// Has the worker's part written. `Command::RingReady` or `Command::Settle` says that this has ended.
pub(crate) fn start(ctx: &mut Context) {
    match &mut ctx.ring {
        Some(ring) => {
            let started = group_commits::start(&ctx.shared, &ctx.directory).map(|write| ring.ring.start(write));
            if let Some(Err(write)) = started {
                write_on_thread(ctx, write);
            }
        }
        None if ctx.cohorts.is_empty() => group_commits::request_now(&ctx.shared, &ctx.directory),
        None => group_commits::request(&ctx.shared, &ctx.directory),
    }
}

fn write_on_thread(ctx: &Context, write: JournalWrite) {
    let (shared, directory) = (Arc::clone(&ctx.shared), Arc::clone(&ctx.directory));
    ctx.directory
        .threads
        .journal
        .submit_required(move || group_commits::write(&shared, &directory, write));
}

/// The outcome of the group commit that the ring has written since the last call.
pub(crate) fn finished(ctx: &mut Context) -> Option<Outcome> {
    match ctx.ring.as_mut()?.ring.finished()? {
        Finished::Durable(spare) => Some(group_commits::finish(&ctx.shared, &ctx.directory, Ok(spare)).pop()?.1),
        Finished::Unclear(write) => {
            ctx.directory.writes.journal_write.busy(ctx.now.moment);
            write_on_thread(ctx, write);
            None
        }
    }
}
