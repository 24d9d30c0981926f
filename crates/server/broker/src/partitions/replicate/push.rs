//! Sends batches from the log to a follower's stream. The core decides what is pushed, and when.

use klamm_log::Log;
use klamm_partition::{Read, ReadFailure, Reader, Records};
use klamm_replication::effect::Push;
use klamm_replication::{Event, PushFailure, event};

use crate::partitions::state::command::{Command, PushReadOutcome};
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::replica_streams::convert::{self, Bounds};

/// Reads the batches to push. If they are in memory, they are pushed at once and the result is returned; otherwise a
/// background thread reads them from the disk.
pub(crate) fn start(ctx: &Context, hosted: &Hosted, log: &Log, push: Push) -> Option<Event> {
    match Reader::new(&hosted.replica, log).push(&push) {
        Ok(Read::Ready(records)) => Some(finish(ctx, hosted, push, Ok(records))),
        Ok(Read::Cold(cold)) => {
            ctx.shared.metrics.cold_reads.add(1);
            let (partition, inbox) = (hosted.id, ctx.inbox());
            let submitted = ctx.directory.threads.background.submit(move || {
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
pub(crate) fn finish(ctx: &Context, hosted: &Hosted, push: Push, result: Result<Records, ReadFailure>) -> Event {
    let batches = match result {
        Ok(records) => records.batches,
        Err(failure) => return failed(push, failure.for_push(&hosted.name)),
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
