//! A follower: truncates its log to a prefix of the leader's, then appends the batches that the leader pushes.
//!
//! ```text
//!              subscribe                accepted
//!   Waiting ──────────────► Subscribing ─────────► Streaming
//!      ▲                      │      ▲                │
//!      │ refused, stream lost │      │ truncated      │
//!      ├──────────────────────┤      │                │
//!      │                      └───► Truncating        │
//!      │                     diverged, out of range   │
//!      └──────────────────────────────────────────────┘
//! ```
//!
//! The log is truncated where the leader epochs show that it diverges from the leader's log, never at the high
//! watermark. The truncation is durable before anything is appended. Each `Follower` value lives for one leader epoch.

mod objection;
mod truncations;

use klamm_record::Batch;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset};

use self::truncations::{cannot_begin_with, corrected_producers, divergence};
use crate::catch_up::CatchUp;
use crate::credit::CreditWindow;
use crate::effect::{self, Effect, Lane, Role};
use crate::event::{ReplicaBatches, SubscribeAnswer, SubscribeAnswered, SubscriptionNumber};
use crate::log_state::{LogState, PendingAppend, Truncation};
use crate::producers::PRODUCERS_TOLD_MAX;
use crate::replica::Context;
use crate::throttle::{Allowance, Throttle, ThrottleGrant};
use crate::view::{Durability, Limits};

/// Credit is granted at the latest when this part of it is used up.
const CREDIT_PARTS: u64 = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Not subscribed; the next attempt is at `retry_at`.
    Waiting { retry_at: Moment },
    /// The leader has not answered yet.
    Subscribing,
    /// The log is being truncated. Then the follower subscribes again, and the logs are compared again.
    Truncating,
    /// The logs agree, and the leader pushes batches.
    Streaming,
}

#[derive(Debug)]
pub(crate) struct Follower {
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
    subscription: SubscriptionNumber,
    state: State,
    /// The written and flushed offsets and the stored log start last acknowledged under this subscription.
    acknowledged: Option<(Offset, Offset, LogStartOffset)>,
    /// The last acknowledgement said that the endorsements are not stored yet.
    was_storing_endorsements: bool,
    catch_up: CatchUp,
    window: CreditWindow,
    /// While the follower is throttled, all credit comes from this allowance instead of from written bytes.
    allowance: Option<Allowance>,
    /// Credit that the next acknowledgement will grant.
    credit_bytes: u64,
    /// The leader's high watermark, which may be above what is written here.
    leader_high_watermark: HighWatermark,
    /// Appends up to this offset were issued under an older subscription, so their bytes give this one no credit.
    appends_before: Offset,
    /// The leader's log start. `log_start_asked` is the log start that this log was last asked to adopt.
    leader_log_start: LogStartOffset,
    log_start_asked: LogStartOffset,
    /// The offset for which this log began anew. It may lie inside the first batch.
    begins_for: LogStartOffset,
    /// The offset at which this log restarted from the tier, and the leader epoch of the preceding record. A log whose log
    /// start is that offset has no epochs, so without this value the leader would order the same restart forever.
    tier_start: Option<(Offset, LeaderEpoch)>,
    /// No batch is appended until the stored recopy offset has reached this one.
    recopy_offset_min: Offset,
    /// The leader has accepted a subscription, so this log is a prefix of the leader's log.
    pub has_matched: bool,
}

impl Follower {
    pub fn new(ctx: &mut Context<'_>, leader: NodeId, epoch: LeaderEpoch) -> Follower {
        let high_watermark = Offset::from(ctx.log.high_watermark);
        let mut state = State::Waiting {
            retry_at: ctx.now.moment,
        };
        if is_planted(Bug::CutAtHighWatermark) && high_watermark < ctx.log.accepted {
            ctx.log.want_truncation(Truncation::To(high_watermark));
            state = State::Truncating;
        }
        Follower {
            leader,
            epoch,
            subscription: SubscriptionNumber(0),
            state,
            acknowledged: None,
            was_storing_endorsements: false,
            catch_up: CatchUp::default(),
            window: CreditWindow::default(),
            allowance: None,
            credit_bytes: 0,
            leader_high_watermark: HighWatermark(0),
            appends_before: Offset(0),
            leader_log_start: LogStartOffset(0),
            log_start_asked: LogStartOffset(0),
            begins_for: LogStartOffset(0),
            tier_start: None,
            recopy_offset_min: Offset(0),
            has_matched: false,
        }
    }

    pub fn role(&self) -> Role {
        Role::Follower {
            leader: self.leader,
            leader_epoch: self.epoch,
        }
    }

    /// Whether the leader has accepted the subscription, and the stream is still open.
    pub fn is_streaming(&self) -> bool {
        self.state == State::Streaming
    }

    /// Ends the role and unsubscribes from the former leader, with the newest epoch known.
    pub fn step_down(mut self, ctx: &mut Context<'_>, newest_epoch: LeaderEpoch) {
        ctx.log.forget_truncation();
        Allowance::reset(&mut self.allowance, None, ctx.effects);
        if matches!(self.state, State::Subscribing | State::Streaming) {
            unsubscribe(ctx, self.leader, self.subscription, newest_epoch);
        }
    }

    pub fn answered(&mut self, ctx: &mut Context<'_>, answered: SubscribeAnswered) {
        if !self.is_newest(answered.leader, answered.subscription) || answered.leader_epoch != self.epoch {
            return;
        }
        match answered.answer {
            SubscribeAnswer::Refused { .. } => self.wait(ctx),
            _ if self.state != State::Subscribing => {}
            SubscribeAnswer::Accepted {
                high_watermark,
                log_start,
                recopy_offset,
                open_transactions,
                endorsements,
            } => {
                if let Some(producers) = open_transactions.and_then(|leaders| corrected_producers(ctx, &leaders)) {
                    return self.restart(ctx, ctx.log.accepted, producers);
                }
                (self.state, self.has_matched) = (State::Streaming, true);
                self.inherit_recopy_offset(ctx, recopy_offset);
                ctx.log.endorse(&endorsements, ctx.effects);
                self.take_news(high_watermark, log_start);
                self.window.accepted(ctx.now.moment);
                if ctx.log.accepted >= high_watermark.into() {
                    self.open_window();
                }
            }
            SubscribeAnswer::Recopy { log_start, producers } => {
                // The leader has all of these records that are still valid, so nothing is lost.
                (self.begins_for, self.tier_start) = (log_start, None);
                self.state = State::Truncating;
                ctx.log.want_restart(log_start.into(), log_start, producers);
            }
            SubscribeAnswer::Diverged { epoch, end_offset } => {
                let truncation = divergence(ctx, epoch, end_offset);
                self.truncate(ctx, truncation);
            }
            SubscribeAnswer::OutOfRange { log_start, producers } => {
                self.begins_for = log_start;
                self.restart(ctx, log_start.into(), producers);
            }
            SubscribeAnswer::Tiered(start) => self.restart_at_tier(ctx, *start),
        }
    }

    pub fn on_batches(&mut self, ctx: &mut Context<'_>, message: ReplicaBatches) {
        if !self.is_newest(message.leader, message.subscription) {
            if message.leader_epoch < self.epoch {
                // The sender is no longer the leader and does not know it yet.
                unsubscribe(ctx, message.leader, message.subscription, self.epoch);
            }
            return;
        }
        if message.leader_epoch != self.epoch || self.state != State::Streaming {
            return;
        }
        let mut batches = message.batches;
        // A message that the network repeated may begin with batches that the log already holds.
        batches.retain(|batch| batch.next_offset() > ctx.log.accepted);
        let is_next = message.from <= self.next_offset(ctx);
        if let Some(at) = cannot_begin_with(ctx, batches.first().filter(|_| is_next)) {
            let producers = ctx.log.producers.below(at, PRODUCERS_TOLD_MAX);
            self.restart(ctx, at, producers);
            return;
        }
        let is_missing_some = !is_next || !self.continues(ctx, &batches);
        if !batches.is_empty() && (is_missing_some || ctx.log.recopy_offset < self.recopy_offset_min) {
            unsubscribe(ctx, self.leader, self.subscription, self.epoch);
            self.wait(ctx);
            return;
        }
        if !batches.is_empty() {
            if let Some(allowance) = &mut self.allowance {
                allowance.spend(batches.iter().map(|batch| batch.size() as u64).sum(), ctx.effects);
            }
            let now = (ctx.now.moment, ctx.now.wall);
            ctx.log.append(batches, now, ctx.effects);
            self.catch_up
                .received(now.0, message.lane, ctx.log.accepted, message.high_watermark);
            if message.lane == Lane::InSync {
                self.open_window();
            }
        }
        self.take_news(message.high_watermark, message.log_start);
    }

    pub fn append_written(&mut self, done: &PendingAppend) {
        if done.next_offset > self.appends_before {
            self.catch_up.written(done);
        }
    }

    pub fn truncated(&mut self, ctx: &mut Context<'_>) {
        // A log that restarts with a batch around the leader's log start begins below it again.
        self.log_start_asked = LogStartOffset(0);
        if self.state == State::Truncating {
            self.subscribe(ctx);
        }
    }

    pub fn on_stream_lost(&mut self, ctx: &mut Context<'_>, leader: NodeId, subscription: SubscriptionNumber) {
        if self.is_newest(leader, subscription) {
            self.wait(ctx);
        }
    }

    /// Restores the invariants that hold after every step. `flush_follows`: what is written is flushed at once.
    pub fn finish_step(&mut self, ctx: &mut Context<'_>, flush_follows: bool) {
        if let State::Waiting { retry_at } = self.state
            && retry_at <= ctx.now.moment
        {
            self.subscribe(ctx);
        }
        if self.state != State::Streaming {
            return;
        }
        let reached = self.leader_high_watermark.min(HighWatermark::from(ctx.log.written));
        let is_storing = ctx.log.is_storing_endorsements;
        // If a crash loses the endorsement, the lower high watermark makes this replica endorse the log again as a leader.
        if !is_storing || ctx.log.endorsed_epoch(reached.into()).is_none() {
            ctx.log.raise_high_watermark(reached);
        }
        if std::mem::replace(&mut self.was_storing_endorsements, is_storing) != is_storing {
            self.acknowledged = None;
        }
        self.follow_log_start(ctx);
        // The leader may already count written records while the unflushed mark is not on this replica's disk yet.
        // Until it is, this replica acknowledges only flushed records as written.
        let written = ctx.log.counted(Durability::Replicated);
        let now = (written, ctx.log.flushed, ctx.log.log_start_stored);
        self.catch_up.flushed(ctx.log.flushed);
        self.give_credit(ctx);
        // Nobody waits for written records if they only count once they are flushed: one acknowledgement tells both.
        let flush_tells = flush_follows && ctx.log.flushed < ctx.log.written;
        let only_written = self
            .acknowledged
            .is_some_and(|(_, flushed, log_start)| (flushed, log_start) == (now.1, now.2));
        let little_credit = self.credit_bytes < ctx.limits.credit_bytes / CREDIT_PARTS;
        let can_wait = flush_tells && only_written && little_credit;
        if !can_wait && (self.acknowledged != Some(now) || self.credit_bytes > 0) {
            self.acknowledged = Some(now);
            ctx.effects
                .push(Effect::AcknowledgeToLeader(effect::AcknowledgeToLeader {
                    leader: self.leader,
                    subscription: self.subscription,
                    leader_epoch: self.epoch,
                    written: now.0,
                    flushed: now.1,
                    log_start: now.2,
                    is_storing_endorsements: is_storing,
                    credit_bytes: std::mem::take(&mut self.credit_bytes),
                }));
        }
    }

    /// The shell has released credit that it had delayed.
    pub fn credit_paced(&mut self, subscription: SubscriptionNumber, bytes: u64) {
        if subscription == self.subscription {
            self.credit_bytes += bytes;
        }
    }

    /// Applies the throttle of the newest image. A change starts a new subscription, which voids the leader's credit.
    pub fn set_throttle(&mut self, ctx: &mut Context<'_>, throttle: Option<Throttle>) {
        if throttle != self.throttle() {
            Allowance::reset(&mut self.allowance, throttle, ctx.effects);
            if matches!(self.state, State::Subscribing | State::Streaming) {
                self.subscribe(ctx);
            }
        }
    }

    /// Turns a grant into credit. Returns false if the grant is stale.
    pub fn accept_grant(&mut self, grant: ThrottleGrant) -> bool {
        let allowance = self
            .allowance
            .as_mut()
            .filter(|_| grant.subscription == self.subscription);
        let credit = allowance.and_then(|allowance| allowance.accept(grant));
        self.credit_bytes += credit.unwrap_or(0);
        credit.is_some()
    }

    fn throttle(&self) -> Option<Throttle> {
        self.allowance.as_ref().map(|allowance| allowance.throttle)
    }

    /// Whether the follower must flush before it can grant more credit.
    pub fn needs_flush(&self, limits: &Limits) -> bool {
        self.catch_up.needs_flush(limits.unflushed_bytes_max)
    }

    pub fn flush_lane(&self, log: &LogState, limits: &Limits) -> Lane {
        self.catch_up.flush_lane(log, limits.unflushed_bytes_max)
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        match self.state {
            State::Waiting { retry_at } => Some(retry_at),
            _ => None,
        }
    }

    pub fn validate(&self, log: &LogState) -> Result<(), String> {
        let orders = [
            ("the log's last epoch <= the leader's", log.last_epoch() <= self.epoch),
            (
                "acknowledged <= written",
                self.state != State::Streaming
                    || self.acknowledged.is_none_or(|(written, flushed, _)| {
                        written <= log.written && flushed <= log.flushed && flushed <= written
                    }),
            ),
        ];
        match orders.iter().find(|(_, holds)| !holds) {
            Some((order, _)) => Err(format!("follower: {order}: {self:?} {:?}", log)),
            None => Ok(()),
        }
    }

    /// Whether the batches continue this log: offsets rise (compaction leaves gaps), and epochs never decrease.
    fn continues(&self, ctx: &Context<'_>, batches: &[Batch]) -> bool {
        let mut next = ctx.log.accepted;
        let mut epoch = ctx.log.last_epoch();
        for batch in batches {
            if batch.base_offset() < next || batch.leader_epoch() < epoch || batch.leader_epoch() > self.epoch {
                return false;
            }
            next = batch.next_offset();
            epoch = batch.leader_epoch();
        }
        true
    }

    fn is_newest(&self, leader: NodeId, subscription: SubscriptionNumber) -> bool {
        let subscribed = matches!(self.state, State::Subscribing | State::Streaming);
        subscribed && leader == self.leader && subscription == self.subscription
    }

    fn subscribe(&mut self, ctx: &mut Context<'_>) {
        // Subscription numbers must grow even if this replica is closed and opened again, so they follow the clock.
        let number = (*ctx.subscriptions + 1).max(ctx.now.moment.0);
        *ctx.subscriptions = number;
        self.subscription = SubscriptionNumber(number);
        self.state = State::Subscribing;
        self.acknowledged = None;
        self.catch_up = CatchUp::default();
        self.window = CreditWindow::new(ctx.now.moment, ctx.limits.credit_bytes);
        self.credit_bytes = 0;
        self.appends_before = ctx.log.accepted;
        let throttle = self.throttle();
        Allowance::reset(&mut self.allowance, throttle, ctx.effects);
        let tier_start = self.tier_start.filter(|&(at, _)| at == ctx.log.accepted);
        ctx.effects.push(Effect::SubscribeTo(effect::SubscribeTo {
            leader: self.leader,
            subscription: self.subscription,
            leader_epoch: self.epoch,
            next_offset: self.next_offset(ctx),
            last_epoch: tier_start.map_or(ctx.log.last_epoch(), |(_, epoch)| epoch),
            credit_bytes: if throttle.is_some() { 0 } else { self.window.bytes() },
        }));
    }

    /// The first offset that is wanted from the leader. An empty log that begins with the batch that holds the leader's
    /// log start asks for that log start, because the leader serves nothing below it.
    fn next_offset(&self, ctx: &Context<'_>) -> Offset {
        if ctx.log.is_empty() {
            ctx.log.accepted.max(self.begins_for.into())
        } else {
            ctx.log.accepted
        }
    }

    fn open_window(&mut self) {
        if self.allowance.is_none() {
            self.credit_bytes += self.window.open();
        }
    }

    /// Grants credit for written bytes. The shell delays it while this replica catches up.
    fn give_credit(&mut self, ctx: &mut Context<'_>) {
        let bytes = self.window.renew(self.catch_up.grant(ctx.limits.unflushed_bytes_max));
        if let Some(allowance) = &mut self.allowance {
            if !self.catch_up.needs_flush(ctx.limits.unflushed_bytes_max) {
                allowance.refill(ctx.me, self.subscription, ctx.effects);
            }
        } else if bytes > 0 && self.catch_up.is_held_back() {
            ctx.effects.push(Effect::PaceCredit {
                subscription: self.subscription,
                bytes,
            });
        } else {
            self.credit_bytes += bytes;
        }
    }

    fn wait(&mut self, ctx: &Context<'_>) {
        self.state = State::Waiting {
            retry_at: ctx.now.moment + ctx.limits.subscribe_retry,
        };
    }

    /// From its current end on, this log will lack the same tombstones and markers as the leader's log.
    fn inherit_recopy_offset(&mut self, ctx: &mut Context<'_>, leaders: Offset) {
        let (own, end) = (ctx.log.recopy_offset, ctx.log.accepted);
        let offset = if end < leaders { leaders } else { own.min(end) };
        self.recopy_offset_min = offset;
        if offset != own {
            ctx.effects.push(Effect::StoreRecopyOffset { offset });
        }
    }

    fn take_news(&mut self, high_watermark: HighWatermark, log_start: LogStartOffset) {
        self.leader_high_watermark = self.leader_high_watermark.max(high_watermark);
        self.leader_log_start = self.leader_log_start.max(log_start);
    }

    /// Moves the log start to the leader's once this log has been written that far.
    fn follow_log_start(&mut self, ctx: &mut Context<'_>) {
        let to = self.leader_log_start;
        let news = to > ctx.log.log_start && to > self.log_start_asked;
        if news && Offset::from(to) <= ctx.log.written {
            self.log_start_asked = to;
            ctx.effects.push(Effect::AdvanceLogStart { to });
        }
    }
}

/// Unsubscribes from a leader, which is told the newest epoch.
fn unsubscribe(ctx: &mut Context<'_>, leader: NodeId, subscription: SubscriptionNumber, leader_epoch: LeaderEpoch) {
    ctx.effects.push(Effect::UnsubscribeFrom(effect::UnsubscribeFrom {
        leader,
        subscription,
        leader_epoch,
    }));
}
