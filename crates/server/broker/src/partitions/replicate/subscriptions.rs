//! Subscription messages from a leader to its followers and from a follower to its leader. The core decides what to
//! send. A message goes over the streams on which the subscription was made, and is dropped if they have ended.

use klamm_replication::effect::{
    AcknowledgeToLeader, AnswerSubscribe, PushHighWatermark, SubscribeTo, UnsubscribeFrom,
};
use klamm_replication::{Event, Lane, Subscribe, SubscribeAnswer};
use klamm_types::{ErrorCode, LeaderEpoch, TopicPartition};

use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::replica_streams::convert::{self, Bounds, SubscriptionKey};
use crate::replica_streams::followers::FollowerPair;
use crate::space::Level;

/// Sends the answer on both streams, so that it arrives before the batches on either.
pub(crate) fn answer(ctx: &Context, hosted: &mut Hosted, answer: AnswerSubscribe) {
    let Some(pair) = hosted.follower(answer.follower, answer.subscription) else {
        return;
    };
    let key = hosted.key(answer.subscription, answer.leader_epoch);
    let message = convert::to_answer(key, &answer.answer);
    if matches!(answer.answer, SubscribeAnswer::Tiered(_)) {
        // No batches follow, and the other lane must not wait for megabytes of producer state.
        let parts = crate::replica_streams::answer_parts::split(message);
        let outbox = pair.outbox(Lane::CatchUp);
        outbox.put(|queue| parts.into_iter().for_each(|part| queue.push_answer(hosted.id, part)));
    } else {
        for lane in [Lane::InSync, Lane::CatchUp] {
            let message = message.clone();
            pair.outbox(lane).put(|queue| queue.push_answer(hosted.id, message));
        }
    }
    if matches!(answer.answer, SubscribeAnswer::Recopy { .. }) {
        ctx.shared.metrics.recopies.add(1);
        tracing::info!(
            partition = &*hosted.name,
            follower = answer.follower.0,
            "a follower has missed expired tombstones or transaction markers, and copies the partition again"
        );
    }
    if !matches!(answer.answer, SubscribeAnswer::Accepted { .. }) {
        pair.unsubscribed(hosted.id, answer.subscription);
        hosted.followers.remove(&answer.follower);
    }
}

/// Refuses a subscription to a partition that this broker does not host. The follower's core tries again after the next
/// image.
pub(crate) fn refuse_unknown(pair: &FollowerPair, partition: TopicPartition, subscribe: &Subscribe) {
    let key = SubscriptionKey {
        topic_id: convert::topic_bytes(partition),
        partition: partition.partition,
        number: subscribe.subscription,
        leader_epoch: subscribe.leader_epoch,
    };
    let answer = SubscribeAnswer::Refused {
        error: ErrorCode::UnknownTopicId,
        leader_epoch: LeaderEpoch::NONE,
    };
    pair.unsubscribed(partition, subscribe.subscription);
    pair.outbox(Lane::InSync)
        .put(|queue| queue.push_answer(partition, convert::to_answer(key, &answer)));
}

pub(crate) fn push_high_watermark(ctx: &mut Context, hosted: &Hosted, news: PushHighWatermark) {
    let Some(pair) = hosted.follower(news.follower, news.subscription) else {
        return;
    };
    let key = hosted.key(news.subscription, news.leader_epoch);
    let bounds = Bounds {
        high_watermark: news.high_watermark,
        log_start: news.log_start,
    };
    let message = convert::to_high_watermark(key, bounds);
    pair.outbox(news.lane).stage(&mut ctx.wakeups, |queue| {
        queue.push_high_watermark(hosted.id, message);
        if ctx.shared.config.redirects_consumers {
            queue.expedite_high_watermarks();
        }
    });
}

/// Subscribes to a leader, over new streams if there are none. Returns `StreamLost` if no stream is available now.
pub(crate) fn subscribe(ctx: &Context, hosted: &mut Hosted, to: SubscribeTo) -> Option<Event> {
    let key = hosted.key(to.subscription, to.leader_epoch);
    let message = convert::to_subscription(key, to.next_offset, to.last_epoch, to.credit_bytes);
    // No link is opened while the disk is too full to store new batches.
    let has_room = ctx.directory.space.level() < Level::ReadOnly;
    match has_room.then(|| ctx.shared.link(to.leader, ctx.index)).flatten() {
        Some(link) if link.subscribe(hosted.id, to.subscription, message) => {
            hosted.link = Some((to.subscription, link));
            None
        }
        _ => Some(Event::StreamLost {
            leader: to.leader,
            subscription: to.subscription,
        }),
    }
}

pub(crate) fn acknowledge(ctx: &mut Context, hosted: &Hosted, acknowledge: AcknowledgeToLeader) {
    if let Some(link) = hosted.leader(acknowledge.subscription) {
        let key = hosted.key(acknowledge.subscription, acknowledge.leader_epoch);
        let message = convert::to_acknowledgement(key, &acknowledge);
        link.acknowledge(hosted.id, message, &mut ctx.wakeups);
    }
}

pub(crate) fn unsubscribe(hosted: &Hosted, from: UnsubscribeFrom) {
    if let Some(link) = hosted.leader(from.subscription) {
        let key = hosted.key(from.subscription, from.leader_epoch);
        link.unsubscribe(hosted.id, convert::to_unsubscription(key));
    }
}
