//! Appends batches to the log, in the worker, on its data thread.

use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_log::Log;
use klamm_partition::fault_of;
use klamm_record::{AbortedTransaction, Batch};
use klamm_replication::{Access, AppendId, Event};
use klamm_types::chain;

use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::space::Level;

/// After a write, local producers count as active for at least half of this time.
const ACTIVITY_SPAN: Duration = Duration::from_secs(10);

pub(crate) fn append(
    ctx: &mut Context,
    hosted: &mut Hosted,
    log: &mut Log,
    append: AppendId,
    added: (&[Batch], &[AbortedTransaction]),
) -> Event {
    let space = &ctx.directory.space;
    // Deferred writes reserve more space than they need.
    log.set_deferring(hosted.replica.may_defer_writes() && space.level() == Level::Ample);
    let appended = klamm_partition::append(log, added, ctx.now.wall, |error| {
        let error = chain(error);
        tracing::error!(
            partition = &*hosted.name,
            error,
            "the disk is full: appends have stopped"
        );
        if let Err(error) = space.ran_out() {
            tracing::error!(error = chain(&error), "releasing the reserved disk space failed");
        }
        // Leaders stop waiting for this broker once its subscriptions have ended.
        ctx.shared.unsubscribe(&ctx.directory);
    });
    match appended {
        Ok(appended) => {
            ctx.shared.metrics.appends.add(1);
            ctx.shared.metrics.appended_bytes.add(appended.bytes as u64);
            hosted
                .traces
                .appended(appended.log_end_offset, || ctx.shared.clock.moment());
            note_local_write(ctx, hosted);
            ctx.touch(hosted);
            Event::AppendWritten { append }
        }
        Err(error) => {
            tracing::error!(partition = &*hosted.name, error = chain(&error), "appending failed");
            ctx.directory.health.suspect();
            Event::AppendFailed {
                append,
                fault: fault_of(&error),
            }
        }
    }
}

/// Internal topics don't count, because a mirror itself commits group offsets.
fn note_local_write(ctx: &Context, hosted: &Hosted) {
    let (until, now) = (&ctx.shared.producers_active_until, ctx.now.moment);
    // All workers share the value, so it is seldom written.
    if until.load(Ordering::Relaxed) < (now + ACTIVITY_SPAN / 2).0
        && hosted
            .replica
            .partition_view()
            .is_some_and(|view| view.access == Access::Writable)
        && !hosted.name.starts_with("__")
    {
        until.store((now + ACTIVITY_SPAN).0, Ordering::Relaxed);
    }
}
