//! The leader's side of replication: compares logs, pushes batches within the credit, and handles acknowledgements.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use super::Leader;
use super::endorsing::Endorsing;
use super::peer::{Acked, Receiving, Subscription};
use super::tier::{bypasses_tier, restart_answer};
use crate::effect::{self, Alarm, Effect, Lane};
use crate::event::{self, Acknowledge, PushFailure, Subscribe, SubscribeAnswer, SubscriptionNumber};
use crate::log_state::LogState;
use crate::producers::PRODUCERS_TOLD_MAX;
use crate::replica::Context;
use crate::throttle::{Allowance, ThrottleGrant};

/// The outcome of a subscription that names this leader's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subscribed {
    Answered,
    /// The follower's registration is newer than this broker's metadata image: retry after the next image.
    Park,
}

impl Leader {
    pub fn subscribe(&mut self, ctx: &mut Context<'_>, subscribe: Subscribe) -> Subscribed {
        let tiered_end = self.tiered_end(ctx.log);
        let (leader_epoch, follower) = (self.epoch, subscribe.follower);
        let refuse = |error| SubscribeAnswer::Refused { error, leader_epoch };
        let Some(peer) = self.peers.get_mut(&follower) else {
            answer_subscribe(ctx, &subscribe, refuse(ErrorCode::ReplicaNotAvailable));
            return Subscribed::Answered;
        };
        match self.view.brokers.get(&follower) {
            Some(broker) if broker.epoch > subscribe.broker_epoch => {
                answer_subscribe(ctx, &subscribe, refuse(ErrorCode::StaleBrokerEpoch));
                return Subscribed::Answered;
            }
            Some(broker) if broker.epoch == subscribe.broker_epoch => {}
            _ => return Subscribed::Park,
        }
        let number = (subscribe.broker_epoch, subscribe.subscription);
        if number <= peer.newest {
            return Subscribed::Answered;
        }
        peer.newest = number;
        peer.end_subscription(ctx.now.moment);
        let in_isr = self.view.isr.contains(&follower);
        // Records in the bucket are not lost, and a leader that inherits them skips ahead of its followers.
        let covered = subscribe.next_offset.max(tiered_end.unwrap_or_default());
        if in_isr && covered < ctx.log.high_watermark.into() && !peer.lost_data {
            peer.lost_data = true;
            ctx.effects.push(Effect::Raise(Alarm::FollowerLostData {
                follower,
                next_offset: subscribe.next_offset,
                high_watermark: ctx.log.high_watermark,
            }));
        }
        if peer.acked.is_some_and(|acked| subscribe.next_offset < acked.written) {
            // The follower holds less than it acknowledged, so its acknowledgements no longer count.
            peer.acked = None;
        }
        let answer = match compare(ctx.log, self.epoch, &subscribe, tiered_end, &self.endorsing) {
            accepted @ SubscribeAnswer::Accepted { .. } => peer.check_recopy(ctx, &subscribe).unwrap_or(accepted),
            other => other,
        };
        if let SubscribeAnswer::Tiered(_) = answer {
            // The restarted log has leader epochs, so its subscription will not show that it is empty.
            peer.recopy_offset = Some(Offset(0));
        }
        if let SubscribeAnswer::Refused { .. } = answer {
            ctx.effects.push(Effect::Raise(Alarm::FollowerAheadOfMetadata {
                follower,
                last_epoch: subscribe.last_epoch,
            }));
        }
        if let SubscribeAnswer::Accepted { .. } = answer {
            let near_end = in_isr || self.view.demoted.contains(&follower) || subscribe.next_offset >= ctx.log.written;
            peer.subscription = Some(Subscription {
                number: subscribe.subscription,
                broker_epoch: subscribe.broker_epoch,
                sent: subscribe.next_offset,
                arrived: subscribe.next_offset,
                credit: i64::try_from(subscribe.credit_bytes).unwrap_or(i64::MAX),
                allowance: None,
                pushing: false,
                lane: if near_end { Lane::InSync } else { Lane::CatchUp },
                moving_to: None,
                told: (ctx.log.high_watermark, ctx.log.log_start),
                receiving: None,
            });
        }
        answer_subscribe(ctx, &subscribe, answer);
        Subscribed::Answered
    }

    pub fn acknowledged(&mut self, ctx: &mut Context<'_>, acknowledge: Acknowledge) {
        let Some(peer) = self.peers.get_mut(&acknowledge.follower) else {
            return;
        };
        let Some(subscription) = &mut peer.subscription else {
            return;
        };
        let named = (acknowledge.broker_epoch, acknowledge.subscription);
        if acknowledge.leader_epoch != self.epoch || named != (subscription.broker_epoch, subscription.number) {
            return;
        }
        if acknowledge.written > subscription.sent || acknowledge.flushed > acknowledge.written {
            // The follower acknowledges offsets that it cannot have, so none of its acknowledgements count.
            let number = subscription.number;
            peer.acked = None;
            peer.end_subscription(ctx.now.moment);
            refuse_subscription(
                ctx,
                (acknowledge.follower, number),
                self.epoch,
                ErrorCode::InvalidRequest,
            );
            return;
        }
        subscription.arrived = subscription.arrived.max(acknowledge.written);
        let granted = i64::try_from(acknowledge.credit_bytes).unwrap_or(i64::MAX);
        subscription.credit = subscription.credit.saturating_add(granted);
        let before = peer.acked.unwrap_or(Acked {
            written: Offset(0),
            flushed: Offset(0),
            log_start: None,
            is_storing_endorsements: false,
        });
        peer.acked = Some(Acked {
            written: before.written.max(acknowledge.written),
            flushed: before.flushed.max(acknowledge.flushed),
            log_start: acknowledge.log_start,
            is_storing_endorsements: acknowledge.is_storing_endorsements,
        });
        let durability = self.view.settings.durability;
        let end_offset = peer.acked.map(|acked| acked.durable_end(durability));
        if let (Some(receiving), Some(end_offset)) = (&mut subscription.receiving, end_offset) {
            receiving.acknowledged(ctx.now.moment, end_offset, ctx.log.written);
        }
        if self.late.contains(&acknowledge.follower) && self.lag_samples.reaches(end_offset) {
            self.late.remove(&acknowledge.follower);
        }
    }

    pub fn receiving(&mut self, ctx: &Context<'_>, receiving: event::Receiving) {
        let (now, lag_time_max) = (ctx.now.moment, self.view.settings.lag_time_max);
        let subscription = self.subscription(receiving.follower, receiving.subscription);
        if let Some(subscription) = subscription.filter(|newest| newest.broker_epoch == receiving.broker_epoch) {
            let before = subscription.receiving.take();
            subscription.receiving = Some(Receiving::noted(before, now, ctx.log.written, lag_time_max));
            let mut watches = self.stopwatches.iter_mut();
            if let Some(watch) = watches.find(|watch| watch.node == receiving.follower) {
                watch.note_advance(now);
            }
        }
    }

    pub fn pushed(&mut self, ctx: &mut Context<'_>, pushed: event::Pushed) {
        let Some(subscription) = self.subscription(pushed.follower, pushed.subscription) else {
            return;
        };
        subscription.pushing = false;
        if pushed.next <= subscription.sent || pushed.next > ctx.log.written {
            // No batch was read although the log holds more. Immediate retries might never end.
            let failed = event::PushFailed {
                follower: pushed.follower,
                subscription: pushed.subscription,
                failure: PushFailure::OutOfRange,
            };
            self.push_failed(ctx, failed);
            return;
        }
        subscription.sent = pushed.next;
        subscription.credit = subscription.credit.saturating_sub_unsigned(pushed.bytes);
        if let Some(allowance) = &mut subscription.allowance {
            allowance.spend(pushed.bytes, ctx.effects);
        }
    }

    /// Whether the push has sent an in-sync follower the rest of the log. That changes nothing but what to send next, so
    /// the step can skip its other checks. Every batch causes such a step for each follower.
    pub fn is_routine(&mut self, log: &LogState, pushed: &event::Pushed) -> bool {
        let is_complete = pushed.next == log.written && self.view.isr.contains(&pushed.follower);
        let subscription = self.subscription(pushed.follower, pushed.subscription);
        is_complete && subscription.is_some_and(|one| one.sent < pushed.next && one.lane == Lane::InSync)
    }

    /// Adds a grant to a follower's allowance. Returns false if the grant is stale.
    pub fn accept_grant(&mut self, grant: ThrottleGrant) -> bool {
        let subscription = self.subscription(grant.follower, grant.subscription);
        subscription
            .and_then(|one| one.allowance.as_mut()?.accept(grant))
            .is_some()
    }

    pub fn push_failed(&mut self, ctx: &mut Context<'_>, failed: event::PushFailed) {
        let (follower, number) = (failed.follower, failed.subscription);
        if self.subscription(follower, number).is_none() {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&follower) {
            peer.end_subscription(ctx.now.moment);
        }
        let error = match failed.failure {
            PushFailure::OutOfRange => ErrorCode::OffsetOutOfRange,
            PushFailure::Damaged { .. } | PushFailure::Disk(_) => ErrorCode::KafkaStorageError,
            PushFailure::Stream => return,
        };
        refuse_subscription(ctx, (follower, number), self.epoch, error);
    }

    /// Sends each follower the next batches that its credit allows, or else a changed high watermark or log start.
    pub fn feed_followers(&mut self, ctx: &mut Context<'_>) {
        let news = (ctx.log.high_watermark, ctx.log.log_start);
        let mut out_of_range = Vec::new();
        for (&follower, peer) in &mut self.peers {
            // A demoted follower's catch-up is never paced, because writes may come to depend on it.
            let is_urgent = self.view.isr.contains(&follower) || self.view.demoted.contains(&follower);
            let Some(subscription) = &mut peer.subscription else {
                continue;
            };
            if subscription.sent < ctx.log.local_start.into() {
                out_of_range.push((follower, subscription.number));
                peer.end_subscription(ctx.now.moment);
                continue;
            }
            change_lane(subscription, is_urgent, ctx.log.written);
            let has_more = subscription.sent < ctx.log.written;
            let may_push = !subscription.pushing && subscription.moving_to.is_none() && subscription.credit > 0;
            // The high watermark already waits for a proposed ISR member.
            let is_proposed = || {
                self.proposal
                    .as_ref()
                    .is_some_and(|one| one.counted.contains(&follower))
            };
            let throttle = self.view.throttles.get(&follower).copied().filter(|_| !is_proposed());
            if throttle != subscription.allowance.as_ref().map(|allowance| allowance.throttle) {
                Allowance::reset(&mut subscription.allowance, throttle, ctx.effects);
            }
            let mut bytes_max = ctx.limits.push_bytes_max.min(subscription.credit.unsigned_abs());
            if let Some(allowance) = subscription.allowance.as_mut().filter(|_| has_more && may_push) {
                allowance.refill(follower, subscription.number, ctx.effects);
                bytes_max = bytes_max.min(allowance.bytes);
            }
            if has_more && may_push && bytes_max > 0 {
                subscription.pushing = true;
                subscription.told = news;
                ctx.effects.push(Effect::Push(effect::Push {
                    follower,
                    subscription: subscription.number,
                    leader_epoch: self.epoch,
                    lane: subscription.lane,
                    from: subscription.sent,
                    up_to: ctx.log.written,
                    bytes_max,
                    high_watermark: news.0,
                    log_start: news.1,
                }));
            } else if subscription.told != news {
                subscription.told = news;
                ctx.effects.push(Effect::PushHighWatermark(effect::PushHighWatermark {
                    follower,
                    subscription: subscription.number,
                    leader_epoch: self.epoch,
                    lane: subscription.lane,
                    high_watermark: news.0,
                    log_start: news.1,
                }));
            }
        }
        for named in out_of_range {
            refuse_subscription(ctx, named, self.epoch, ErrorCode::OffsetOutOfRange);
        }
    }

    /// Whether a follower is connected and in sync, and its log includes `offset` or ends there.
    pub fn can_serve(&self, follower: NodeId, offset: Offset) -> bool {
        let peer = self.peers.get(&follower).filter(|peer| peer.subscription.is_some());
        let Some(acked) = peer.and_then(|peer| peer.acked) else {
            return false;
        };
        let is_in_sync = self.view.isr.contains(&follower) && !self.late.contains(&follower);
        is_in_sync && offset <= acked.written && acked.log_start.is_some_and(|start| offset >= start.into())
    }

    fn subscription(&mut self, follower: NodeId, number: SubscriptionNumber) -> Option<&mut Subscription> {
        let subscription = self.peers.get_mut(&follower)?.subscription.as_mut()?;
        (subscription.number == number).then_some(subscription)
    }
}

/// Each partition uses one lane at a time. It changes lanes when the follower reaches the log end or falls behind, and
/// only once everything sent on the old lane has arrived.
fn change_lane(subscription: &mut Subscription, is_urgent: bool, written: Offset) {
    let at_end = subscription.sent >= written;
    match subscription.lane {
        Lane::CatchUp if at_end || is_urgent => subscription.moving_to = Some(Lane::InSync),
        Lane::InSync if !is_urgent && !at_end && subscription.credit <= 0 => {
            subscription.moving_to = Some(Lane::CatchUp);
        }
        _ => {}
    }
    if let Some(lane) = subscription.moving_to
        && !subscription.pushing
        && subscription.arrived >= subscription.sent
    {
        subscription.lane = lane;
        subscription.moving_to = None;
    }
}

/// Checks whether the follower's log is a prefix of the leader's (KIP-101, KIP-279, KIP-320).
fn compare(
    log: &LogState,
    leader_epoch: LeaderEpoch,
    subscribe: &Subscribe,
    tiered_end: Option<Offset>,
    endorsing: &Endorsing,
) -> SubscribeAnswer {
    let next = subscribe.next_offset;
    let out_of_range = || SubscribeAnswer::OutOfRange {
        log_start: log.log_start,
        producers: log.producers.below(log.log_start.into(), PRODUCERS_TOLD_MAX),
    };
    if subscribe.last_epoch > leader_epoch {
        return SubscribeAnswer::Refused {
            error: ErrorCode::UnknownLeaderEpoch,
            leader_epoch,
        };
    }
    if tiered_end.is_some_and(|end| bypasses_tier(log, end)) {
        if subscribe.last_epoch == LeaderEpoch::NONE && next > log.log_start.into() {
            return out_of_range();
        }
    } else if let Some(restart) = tiered_end.and_then(|end| restart_answer(log, subscribe, end)) {
        return restart;
    }
    if next < log.log_start.into() {
        return out_of_range();
    }
    let is_empty = subscribe.last_epoch == LeaderEpoch::NONE;
    let inherited = endorsing.endorsements.since(log.high_watermark.into());
    let accepted = SubscribeAnswer::Accepted {
        high_watermark: log.high_watermark,
        log_start: log.log_start,
        recopy_offset: log.recopy_offset,
        open_transactions: (is_empty && next > Offset(0)).then(|| Box::new(log.producers.below(next, 0))),
        // The log may have been emptied since this epoch began.
        endorsements: inherited.chain(log.live_endorsements()).collect(),
    };
    if is_empty {
        // An empty log has no records that could diverge, but it must not begin beyond the leader's log end.
        return if next <= log.written { accepted } else { out_of_range() };
    }
    match log.epochs.end_of(subscribe.last_epoch, log.written) {
        // All epochs in the leader's log are newer, so the logs cannot be compared and the follower keeps nothing.
        None => out_of_range(),
        Some(end) if end.epoch == subscribe.last_epoch && next <= end.end_offset => accepted,
        Some(_) if is_planted(Bug::SkipDivergenceCheck) && next <= log.written => accepted,
        Some(end) => SubscribeAnswer::Diverged {
            epoch: end.epoch,
            end_offset: end.end_offset,
        },
    }
}

pub(crate) fn answer_subscribe(ctx: &mut Context<'_>, subscribe: &Subscribe, answer: SubscribeAnswer) {
    ctx.effects.push(Effect::AnswerSubscribe(effect::AnswerSubscribe {
        follower: subscribe.follower,
        subscription: subscribe.subscription,
        leader_epoch: subscribe.leader_epoch,
        answer,
    }));
}

pub(super) fn refuse_subscription(
    ctx: &mut Context<'_>,
    (follower, subscription): (NodeId, SubscriptionNumber),
    leader_epoch: LeaderEpoch,
    error: ErrorCode,
) {
    ctx.effects.push(Effect::AnswerSubscribe(effect::AnswerSubscribe {
        follower,
        subscription,
        leader_epoch,
        answer: SubscribeAnswer::Refused { error, leader_epoch },
    }));
}
