//! Appends batches to the log, in the worker, on its data thread.

use klamm_log::Log;
use klamm_partition::chain;
use klamm_record::{AbortedTransaction, Batch};
use klamm_replication::{AppendId, Event};

use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;

pub(crate) fn append(
    ctx: &mut Context,
    hosted: &mut Hosted,
    log: &mut Log,
    append: AppendId,
    added: (&[Batch], &[AbortedTransaction]),
) -> Event {
    let space = &ctx.shared.space;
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
        ctx.shared.streams.links.drop_all(ctx.shared.as_ref());
    });
    match appended {
        Ok(appended) => {
            ctx.shared.metrics.appends.add(1);
            ctx.shared.metrics.appended_bytes.add(appended.bytes as u64);
            ctx.touch(hosted);
            Event::AppendWritten { append }
        }
        Err(error) => {
            tracing::error!(partition = &*hosted.name, error = chain(&error), "appending failed");
            Event::AppendFailed { append }
        }
    }
}
