//! Sends batches from the log to a follower's stream. The core decides what is pushed, and when.
//!
//! All partitions of a stream share its memory. While the stream is full, pushes wait in order, without their batches.

use std::sync::Arc;

use klamm_log::Log;
use klamm_partition::{Read, ReadFailure, Reader, Records};
use klamm_replication::effect::Push;
use klamm_replication::{Event, Lane, PushFailure, Role, event};

use crate::partitions::state::command::{Command, PendingPush};
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::shared::STREAM_BYTES_MIN;
use crate::replica_streams::StreamHost;
use crate::replica_streams::convert::{self, Bounds};
use crate::replica_streams::queued::QueuedBytes;

/// A few small pushes may enter a full stream, so that a flood of large batches does not delay quiet partitions.
const SMALL_BYTES_MAX: usize = 16 << 10;
const SMALL_PUSHES_MAX: usize = 64;

/// Returns the result if the push is complete. Otherwise the push waits for room on its stream or for the disk.
pub(crate) fn start(ctx: &mut Context, hosted: &Hosted, log: &Log, push: Push) -> Option<Event> {
    let Some(pair) = hosted.follower(push.follower, push.subscription) else {
        return Some(failed(push, PushFailure::Stream));
    };
    let stream = pair.queued(push.lane);
    let has_queue = ctx.waiting_pushes.has_queue(stream);
    // The first comparison spares most pushes the look at the metadata.
    let is_full = stream.is_full(STREAM_BYTES_MIN) && stream.is_full(ctx.shared.stream_bytes_max());
    if !has_queue && !is_full {
        return read(ctx, hosted, log, push, stream);
    }
    if push.lane == Lane::InSync
        && pair.outbox(push.lane).inspect(|queue| queue.whole_count()) < SMALL_PUSHES_MAX
        && let Some(records) = small_rest(hosted, log, push)
    {
        return Some(finish(ctx, hosted, push, Ok(records)));
    }
    if !has_queue {
        wait_for_room(ctx, stream);
    }
    let partition = hosted.id;
    ctx.waiting_pushes.add(
        stream,
        PendingPush {
            partition,
            push,
            read: None,
        },
    );
    None
}

/// All batches of a push, if they are few and in memory.
fn small_rest(hosted: &Hosted, log: &Log, mut push: Push) -> Option<Records> {
    push.bytes_max = push.bytes_max.min(SMALL_BYTES_MAX as u64);
    let Ok(Read::Ready(records)) = Reader::new(&hosted.replica, log).push(&push) else {
        return None;
    };
    (records.batches.size <= SMALL_BYTES_MAX && records.batches.next_offset == push.up_to).then_some(records)
}

/// Tells the worker once the stream has room.
pub(crate) fn wait_for_room(ctx: &Context, stream: &Arc<QueuedBytes>) {
    let (stream, limit, inbox) = (Arc::clone(stream), ctx.shared.stream_bytes_max(), ctx.inbox());
    tokio::spawn(async move {
        stream.wait_for_room(limit).await;
        // The worker may have ended.
        let _ = inbox.push(Command::StreamHasRoom(stream));
    });
}

/// Starts a push whose turn has come, unless its leadership or its subscription has ended meanwhile.
pub(crate) fn resume(ctx: &mut Context, hosted: &Hosted, log: &Log, mut push: Push) -> Option<Event> {
    let replica = &hosted.replica;
    let is_leading = matches!(replica.role(), Role::Leader { leader_epoch } if leader_epoch == push.leader_epoch);
    let Some(pair) = hosted
        .follower(push.follower, push.subscription)
        .filter(|pair| is_leading && !pair.has_ended())
    else {
        return Some(failed(push, PushFailure::Stream));
    };
    // The batches replace a queued high watermark, so they must carry the newest one.
    (push.high_watermark, push.log_start) = (replica.high_watermark(), replica.log_start());
    push.up_to = replica.log_end();
    read(ctx, hosted, log, push, pair.queued(push.lane))
}

/// Batches that are in memory are pushed at once. A background thread reads the others.
fn read(ctx: &mut Context, hosted: &Hosted, log: &Log, push: Push, stream: &Arc<QueuedBytes>) -> Option<Event> {
    match Reader::new(&hosted.replica, log).push(&push) {
        Ok(Read::Ready(records)) => Some(finish(ctx, hosted, push, Ok(records))),
        Ok(Read::Cold(cold)) => {
            ctx.shared.metrics.cold_reads.add(1);
            let (partition, inbox) = (hosted.id, ctx.inbox());
            // A read returns a whole batch, however little credit the push has.
            let expected = stream.expect(ctx.shared.config.limits.push_bytes_max as usize);
            ctx.directory.threads.background.submit_required(move || {
                let read = Some((cold.run(), expected));
                // The worker may have ended.
                let _ = inbox.push(Command::Push(Box::new(PendingPush { partition, push, read })));
            });
            None
        }
        Err(error) => Some(finish(ctx, hosted, push, Err(error))),
    }
}

/// Hands the batches to the follower's stream.
pub(crate) fn finish(ctx: &mut Context, hosted: &Hosted, push: Push, result: Result<Records, ReadFailure>) -> Event {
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
        .stage(&mut ctx.wakeups, |queue| queue.push_batches(hosted.id, message));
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
