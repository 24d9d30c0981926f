//! Sends batches from the log to a follower's stream. The core decides what is pushed, and when.

use klamm_log::{BatchBytes, Log, Read, ReadError};
use klamm_partition::{chain, push_failure};
use klamm_replication::effect::Push;
use klamm_replication::{Event, PushFailure, event};

use crate::partitions::state::command::{Command, PushReadOutcome};
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::replica_streams::convert::{self, Bounds};

/// Reads the batches to push. If they are in memory, they are pushed at once and the result is returned; otherwise a
/// background thread reads them from the disk.
pub(crate) fn start(ctx: &Context, hosted: &Hosted, log: &Log, push: Push) -> Option<Event> {
    let bytes_max = usize::try_from(push.bytes_max).unwrap_or(usize::MAX);
    match log.read(push.from, bytes_max, push.up_to) {
        Ok(Read::Ready(batches)) => Some(finish(ctx, hosted, push, Ok(batches))),
        Ok(Read::Cold(cold)) => {
            ctx.shared.metrics.cold_reads.add(1);
            let (partition, inbox) = (hosted.id, ctx.inbox());
            let submitted = ctx.shared.threads.background.submit(move || {
                let result = cold.run();
                // The worker may have ended.
                let _ = inbox.push(Command::PushRead(Box::new(PushReadOutcome {
                    partition,
                    push,
                    result,
                })));
            });
            submitted.err().map(|_| failed(push, PushFailure::Stream))
        }
        Err(error) => Some(finish(ctx, hosted, push, Err(error))),
    }
}

/// Hands the batches to the follower's stream.
pub(crate) fn finish(ctx: &Context, hosted: &Hosted, push: Push, result: Result<BatchBytes, ReadError>) -> Event {
    let batches = match result {
        Ok(batches) => batches,
        Err(error) => return failed(push, failure_of(hosted, &error)),
    };
    let Some(pair) = hosted
        .follower(push.follower, push.subscription)
        .filter(|pair| !pair.has_ended())
    else {
        return failed(push, PushFailure::Stream);
    };
    let (next, bytes) = (batches.next_offset, batches.size as u64);
    ctx.shared.metrics.pushed_bytes.add(bytes);
    let key = hosted.key(push.subscription, push.leader_epoch);
    let bounds = Bounds {
        high_watermark: push.high_watermark,
        log_start: push.log_start,
    };
    let message = convert::to_batches(key, bounds, push.from, batches);
    pair.outbox(push.lane)
        .put(|queue| queue.push_batches(hosted.id, message));
    Event::Pushed(event::Pushed {
        follower: push.follower,
        subscription: push.subscription,
        next,
        bytes,
    })
}

fn failed(push: Push, failure: PushFailure) -> Event {
    Event::PushFailed(event::PushFailed {
        follower: push.follower,
        subscription: push.subscription,
        failure,
    })
}

fn failure_of(hosted: &Hosted, error: &ReadError) -> PushFailure {
    let failure = push_failure(error);
    match failure {
        PushFailure::Damaged { .. } | PushFailure::Disk => {
            let error = chain(error);
            tracing::error!(partition = &*hosted.name, error, "reading for replication failed");
        }
        PushFailure::OutOfRange | PushFailure::Stream => {}
    }
    failure
}
