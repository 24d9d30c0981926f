//! One replica of one partition: derives its role from the metadata and passes each event to the code for that role.
//!
//! ```text
//!   role      becomes            when
//!   None      Leader             the image names this broker in an unused epoch; no append or truncation is pending;
//!                                the log agrees with the tier
//!   None      Follower           the image names another leader; no append or truncation is pending
//!   Leader    None               the leader or its epoch changed, this broker registered again, or the log must be copied again
//!   Follower  None               the leader or its epoch changed, this broker registered again, or the log must be copied again
//!   any       Stopped            the disk failed, or damage hides the producers
//!   Stopped   None               the log has been recovered
//! ```
//!
//! A role never changes directly into another one. It passes through `None`, so that the old role has ended, and
//! pending appends and truncations have finished, before the new role begins.

mod damaged_reads;
mod expiry;
mod faults;
mod log_reports;
mod mirroring;
mod parked;
mod queries;
mod recopy;
mod renewal;
mod roles;
#[cfg(test)]
mod tests;
mod tier;

use std::sync::Arc;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset};

use crate::effect::{Effect, Lane, Role};
use crate::event::{
    self, AlterAttempt, AlterOutcome, AppendId, Event, Isolation, Now, Produce, Subscribe, SubscriptionNumber,
};
use crate::follower::Follower;
use crate::io_fault::IoFault;
use crate::leader::{Leader, RefusedBatches, StepDown, refusal};
use crate::log_state::{FlushNeed, LogState, Truncation};
use crate::promises::Promises;
use crate::throttle::{ThrottleGrant, ThrottleUse};
use crate::view::{Durability, Limits, OpenedLog, PartitionView};

use parked::ParkedFetches;
use tier::TierWork;

pub use log_reports::ClaimedLog;
pub use queries::{LatestOffset, ReadFrom};

/// If a tick is late by more than this, the process was probably paused, and the leader measures lag afresh.
const CLOCK_LATE_MAX: Duration = Duration::from_millis(500);

#[derive(Debug)]
enum RoleState {
    None,
    Leader(Box<Leader>),
    Follower(Box<Follower>),
    Stopped,
}

/// One replica of one partition.
#[derive(Debug)]
pub struct Replica {
    me: NodeId,
    limits: Limits,
    /// This process's registration. The replica takes no role until a metadata image shows it.
    broker_epoch: BrokerEpoch,
    view: Option<Arc<PartitionView>>,
    log: LogState,
    role: RoleState,
    /// The newest leader epoch seen in the metadata or in a message from another broker.
    newest_epoch: LeaderEpoch,
    /// The last epoch that this replica led. It never leads the same epoch twice.
    led_epoch: LeaderEpoch,
    /// The disk failed: the role can only be `Stopped`.
    fault: Option<IoFault>,
    retries: faults::Retries,
    reporting: Option<Box<log_reports::Reporting>>,
    /// The log is damaged from this offset on and must be fetched again from the leader.
    damaged_from: Option<Offset>,
    /// The controller has recorded the damage.
    damage_reported: bool,
    damaged_reads: Option<Box<damaged_reads::DamagedReads>>,
    report_at: Option<Moment>,
    parked_subscriptions: Vec<Subscribe>,
    fetches: ParkedFetches,
    refused: RefusedBatches,
    attempts: u64,
    subscriptions: u64,
    promises: Promises,
    tier_work: TierWork,
}

/// The parts of a replica that its role may use during one step.
pub(crate) struct Context<'a> {
    pub now: Now,
    pub me: NodeId,
    /// This broker's registration, as its image shows it.
    pub broker_epoch: BrokerEpoch,
    pub limits: &'a Limits,
    pub log: &'a mut LogState,
    pub refused: &'a mut RefusedBatches,
    /// The last number issued for a request to the controller or to a transaction coordinator.
    pub attempts: &'a mut u64,
    /// The last subscription number issued by this replica.
    pub subscriptions: &'a mut u64,
    pub effects: &'a mut Vec<Effect>,
}

/// Borrows these parts.
macro_rules! context {
    ($replica:ident, $now:expr, $effects:expr) => {
        Context {
            now: $now,
            me: $replica.me,
            broker_epoch: $replica.broker_epoch,
            limits: &$replica.limits,
            log: &mut $replica.log,
            refused: &mut $replica.refused,
            attempts: &mut $replica.attempts,
            subscriptions: &mut $replica.subscriptions,
            effects: $effects,
        }
    };
}
use context;

impl Replica {
    /// Creates a replica from a recovered log. It has no role until the first metadata image.
    pub fn open(me: NodeId, broker_epoch: BrokerEpoch, limits: Limits, opened: OpenedLog) -> Replica {
        let damaged_from = opened.damaged_from;
        let (fault, role) = faults::first_state(&opened);
        let mut log = LogState::new(opened, limits.producer_ids_max);
        if broker_epoch != BrokerEpoch::NONE {
            log.mark_told();
        }
        Replica {
            me,
            limits,
            broker_epoch,
            view: None,
            damaged_from,
            log,
            role,
            newest_epoch: LeaderEpoch::NONE,
            led_epoch: LeaderEpoch::NONE,
            fault,
            retries: Default::default(),
            reporting: None,
            damage_reported: false,
            damaged_reads: None,
            report_at: None,
            parked_subscriptions: Vec::new(),
            fetches: ParkedFetches::default(),
            refused: RefusedBatches::default(),
            attempts: 0,
            subscriptions: 0,
            promises: Promises::default(),
            tier_work: TierWork::default(),
        }
    }

    /// Numbers this replica's flushes and requests from the clock. A partition can leave a broker and return, and a late
    /// answer to the previous replica must not match a request of the new one.
    #[must_use]
    pub fn with_ids_from(mut self, now: Moment) -> Replica {
        (self.attempts, self.log.flushes_given) = (now.0, now.0);
        self
    }

    /// Handles one event. The resulting actions are appended to `effects`.
    pub fn step(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        if let (Event::Pushed(pushed), RoleState::Leader(leader)) = (&event, &mut self.role)
            && leader.is_routine(&self.log, pushed)
        {
            let ctx = &mut context!(self, now, effects);
            leader.pushed(ctx, *pushed);
            return leader.feed_followers(ctx);
        }
        let before = self.role();
        let was_serving = self.fetches.len() > 0 && self.is_in_sync_follower();
        let is_produce = matches!(&event, Event::Produce(one) if !one.timeout.is_zero());
        let accepted = self.log.accepted;
        self.handle(now, event, effects);
        if is_produce && self.log.accepted > accepted {
            // The step for `AppendWritten` does the remaining work, because an unwritten batch changes nothing else.
            return;
        }
        self.finish_step(now, effects);
        if was_serving && !self.is_in_sync_follower() {
            // The waiting consumers must return to the leader.
            self.fetches.wake_all(effects);
        }
        let role = self.role();
        if let Role::Leader { leader_epoch } = role {
            self.promises.leads(leader_epoch, self.log.high_watermark);
        }
        if role != before {
            effects.push(Effect::RoleChanged { role });
        }
    }

    fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::MetadataChanged(view) => self.metadata_changed(now, view, effects),
            Event::Registered { broker_epoch } => {
                self.broker_epoch = self.broker_epoch.max(broker_epoch);
                self.log.mark_told();
            }
            Event::Tick => self.tick(now, effects),
            Event::DamageReported => self.damage_reported = true,

            Event::Produce(produce) => self.produce(now, *produce, effects),
            Event::Mirror(write) => self.mirror(now, *write, effects),
            Event::TransactionVerified(answer) => {
                self.leading(now, effects, |to, ctx| to.transaction_verified(ctx, answer));
            }
            Event::DeleteRecords(asked) => self.delete_records(now, asked, effects),
            Event::ParkFetch(fetch) => self.park_fetch(fetch, effects),

            Event::AppendWritten { append } => self.append_written(now, append, effects),
            Event::AppendFailed { .. } if is_planted(Bug::LeadOnAfterFailedAppend) => self.log.give_offsets_again(),
            Event::FlushedTo { flush, offset } => self.log.flushed_to(flush, offset),
            Event::FlushFailed { flush, .. } if !self.log.is_flushing(flush) => {}
            Event::FlushFailed { fault, .. } => self.flush_failed(now, fault, effects),
            Event::UnflushedMarkFailed(fault) => self.mark_failed(now, fault, effects),
            Event::AppendFailed { fault, .. } | Event::DiskFailed(fault) => self.stop(now, fault, effects),
            Event::Reopened(opened) => self.reopened(now.moment, opened),
            Event::FlushDue => self.log.want_flush(),
            Event::UnflushedMarkSet => self.log.mark_set(),
            Event::UnflushedMarkRemoved => self.log.mark_removed(),
            Event::Truncated(truncated) => self.truncated(now, truncated, effects),
            Event::LogStartAdvanced { log_start } => self.log.log_start_advanced(log_start),
            Event::LocalStartAdvanced { local_start } => self.log.local_start_advanced(local_start),
            Event::TierStateLoaded(state) => self.tier_state_loaded(state),
            Event::LogStartStored { log_start } => self.log.log_start_stored(log_start),
            Event::EndorsementsStored(stored) => self.log.endorsements_stored(&stored),
            Event::TombstonesExpired { below } => self.tombstones_expired(now, below, effects),
            Event::RecopyOffsetStored { offset } => self.recopy_offset_stored(offset),
            Event::ReadDamaged { from } => self.read_damaged(now.moment, from, effects),
            Event::DamageFound { from } => self.damaged(now, from, effects),

            Event::SubscribeAnswered(answered) => self.subscribe_answered(now, answered, effects),
            Event::ReplicaBatches(message) => self.following(now, effects, |to, ctx| to.on_batches(ctx, message)),
            Event::CreditPaced { subscription, bytes } => {
                self.following(now, effects, |to, _| to.credit_paced(subscription, bytes));
            }
            Event::ThrottleGranted(grant) => self.throttle_granted(grant, effects),
            Event::StreamLost { leader, subscription } => {
                self.following(now, effects, |to, ctx| to.on_stream_lost(ctx, leader, subscription));
            }

            Event::Subscribe(subscribe) => self.subscribe(now, subscribe, effects),
            Event::Unsubscribe(ended) => {
                self.heard_from_follower(ended.leader_epoch);
                self.subscription_ended(now, (ended.follower, ended.subscription), None, effects);
            }
            Event::FollowerStreamEnded(ended) => {
                let epoch = Some(ended.broker_epoch);
                self.subscription_ended(now, (ended.follower, ended.subscription), epoch, effects);
            }
            Event::Acknowledged(acknowledge) => self.leading(now, effects, |to, ctx| to.acknowledged(ctx, acknowledge)),
            Event::Receiving(receiving) => self.leading(now, effects, |to, ctx| to.receiving(ctx, receiving)),
            Event::Pushed(pushed) => self.leading(now, effects, |to, ctx| to.pushed(ctx, pushed)),
            Event::PushFailed(failed) => self.push_failed(now, failed, effects),
            Event::AlterPartitionAnswered { attempt, outcome } => self.alter_answered(now, attempt, outcome, effects),
        }
    }

    /// Calls `act` if this replica is a follower.
    fn following(&mut self, now: Now, effects: &mut Vec<Effect>, act: impl FnOnce(&mut Follower, &mut Context<'_>)) {
        if let RoleState::Follower(follower) = &mut self.role {
            act(follower, &mut context!(self, now, effects));
        }
    }

    /// Calls `act` if this replica is the leader.
    fn leading(&mut self, now: Now, effects: &mut Vec<Effect>, act: impl FnOnce(&mut Leader, &mut Context<'_>)) {
        if let RoleState::Leader(leader) = &mut self.role {
            act(leader, &mut context!(self, now, effects));
        }
    }

    fn metadata_changed(&mut self, now: Now, view: Arc<PartitionView>, effects: &mut Vec<Effect>) {
        // A quorum recovery raises the leader epoch, but the partition epoch may go back.
        if let Some(known) = &self.view
            && (view.leader_epoch, view.partition_epoch) < (known.leader_epoch, known.partition_epoch)
        {
            return;
        }
        self.promises.elected(view.leader_epoch, view.leader);
        self.heard_of(view.leader_epoch);
        self.tier_changed(&view);
        if let RoleState::Leader(leader) = &mut self.role
            && view.leader == Some(self.me)
            && view.leader_epoch == leader.epoch
        {
            leader.view_changed(&mut context!(self, now, effects), Arc::clone(&view));
        }
        let is_renewed = self.is_renewed_by(&view);
        self.view = Some(view);
        if is_renewed {
            self.renew_leadership(now, effects);
        }
        self.end_stale_role(now, effects);
    }

    fn throttle_granted(&mut self, grant: ThrottleGrant, effects: &mut Vec<Effect>) {
        let is_accepted = match &mut self.role {
            RoleState::Leader(leader) => leader.accept_grant(grant),
            RoleState::Follower(follower) => follower.accept_grant(grant),
            RoleState::None | RoleState::Stopped => false,
        };
        if !is_accepted {
            effects.push(Effect::Throttle(
                grant.throttle,
                ThrottleUse::Refund { bytes: grant.bytes },
            ));
        }
    }

    fn append_written(&mut self, now: Now, append: AppendId, effects: &mut Vec<Effect>) {
        let Some(done) = self.log.append_written(append) else {
            return;
        };
        match &mut self.role {
            RoleState::Leader(leader) => leader.append_written(&context!(self, now, effects), &done),
            RoleState::Follower(follower) => follower.append_written(&done),
            RoleState::None | RoleState::Stopped => {}
        }
    }

    fn truncated(&mut self, now: Now, truncated: event::Truncated, effects: &mut Vec<Effect>) {
        let event::Truncated {
            local_start,
            log_end,
            producers,
        } = truncated;
        if let Some(truncation) = self.log.truncated(local_start, log_end, *producers) {
            // Only truncation at or below the damage removes it.
            let remains = |&from: &Offset| matches!(truncation, Truncation::To(_)) && log_end > from;
            self.damaged_from = self.damaged_from.filter(remains);
            self.following(now, effects, Follower::truncated);
        }
    }

    /// Handles a follower that unsubscribed or whose stream ended. If `broker_epoch` is given, the subscription ends
    /// only if it was made under that epoch.
    fn subscription_ended(
        &mut self,
        now: Now,
        ended: (NodeId, SubscriptionNumber),
        broker_epoch: Option<BrokerEpoch>,
        effects: &mut Vec<Effect>,
    ) {
        self.parked_subscriptions
            .retain(|parked| (parked.follower, parked.subscription) != ended);
        self.leading(now, effects, |leader, ctx| {
            leader.subscription_ended(ctx, ended, broker_epoch);
        });
    }

    fn alter_answered(&mut self, now: Now, attempt: AlterAttempt, outcome: AlterOutcome, effects: &mut Vec<Effect>) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let newer = match leader.alter_partition_answered(&context!(self, now, effects), attempt, outcome) {
            StepDown::Yes => leader.epoch.next(),
            StepDown::No => leader.epoch,
        };
        self.heard_of(newer);
    }

    fn tick(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let due = self.next_deadline();
        let clock_late = due.is_some_and(|due| now.moment.since(due) > CLOCK_LATE_MAX);
        if let RoleState::Leader(leader) = &mut self.role {
            let mut ctx = context!(self, now, effects);
            if clock_late {
                leader.restart_waits(&ctx);
            }
            leader.tick(&mut ctx);
        }
    }

    fn produce(&mut self, now: Now, produce: Produce, effects: &mut Vec<Effect>) {
        let RoleState::Leader(leader) = &mut self.role else {
            self.refused.note(produce.batch.header(), now.moment);
            let code = match self.role {
                RoleState::Stopped => ErrorCode::KafkaStorageError,
                _ => ErrorCode::NotLeaderOrFollower,
            };
            effects.push(Effect::CompleteProduce {
                request: produce.request,
                result: Err(refusal(code, LogStartOffset(-1))),
            });
            return;
        };
        leader.on_produce(&mut context!(self, now, effects), produce);
    }

    fn delete_records(&mut self, now: Now, asked: event::DeleteRecords, effects: &mut Vec<Effect>) {
        let code = match &mut self.role {
            RoleState::Leader(leader) => return leader.delete_records(&mut context!(self, now, effects), asked),
            RoleState::Stopped => ErrorCode::KafkaStorageError,
            RoleState::Follower(_) | RoleState::None => ErrorCode::NotLeaderOrFollower,
        };
        effects.push(Effect::CompleteDeleteRecords {
            request: asked.request,
            result: Err(code),
        });
    }

    fn heard_of(&mut self, leader_epoch: LeaderEpoch) {
        self.newest_epoch = self.newest_epoch.max(leader_epoch);
    }

    /// Restores the invariants that hold after every step.
    fn finish_step(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.end_stale_role(now, effects);
        self.begin_role(now, effects);
        self.follow_tier(effects);
        self.answer_parked(now, effects);
        let only_flushed_count =
            |view: &PartitionView| self.log.effective(view.settings.durability) == Durability::Fsync;
        let flush_follows = self.view.as_deref().is_some_and(only_flushed_count) && self.flush_lane() == Lane::InSync;
        match &mut self.role {
            RoleState::Leader(leader) => {
                let mut ctx = context!(self, now, effects);
                leader.finish_step(&mut ctx);
                leader.expire_waiting(&mut ctx);
            }
            RoleState::Follower(follower) => {
                let throttle = self.view.as_ref().and_then(|view| view.throttles.get(&self.me));
                let mut ctx = context!(self, now, effects);
                follower.set_throttle(&mut ctx, throttle.copied());
                follower.finish_step(&mut ctx, flush_follows);
            }
            RoleState::None | RoleState::Stopped => self.settle_without_role(now, effects),
        }
        for isolation in [Isolation::ReadUncommitted, Isolation::ReadCommitted] {
            self.fetches.wake_below(isolation, self.fetch_bound(isolation), effects);
        }
        let limits = self
            .view
            .as_ref()
            .filter(|_| self.fault.is_none())
            .map(|view| view.settings.flush_limits);
        self.log
            .check_flush_limits(now.moment, limits.unwrap_or_default(), self.limits.unflushed_bytes_max);
        if self.fault.is_none() {
            self.repeat_postponed(now.moment, effects);
            let (need, lane) = (self.flush_need(), self.flush_lane());
            self.log.give_work(need, lane, effects);
            if self.view.as_ref().is_some_and(|view| view.endorses) {
                self.log.endorse_if_emptied(effects);
            }
            self.log.store_log_start(effects);
            if let Some(view) = &self.view {
                self.log.give_mark_work(view.settings.durability, effects);
            }
        }
        self.report_log(now.moment, effects);
    }

    fn flush_need(&self) -> FlushNeed {
        if let RoleState::Follower(follower) = &self.role
            && follower.needs_flush(&self.limits)
        {
            return FlushNeed::Always;
        }
        let configured = self.view.as_ref().map(|view| view.settings.durability);
        match configured.map(|durability| self.log.effective(durability)) {
            Some(Durability::Fsync) => FlushNeed::Always,
            Some(Durability::Replicated) | None => FlushNeed::WhenDue,
        }
    }

    fn flush_lane(&self) -> Lane {
        match &self.role {
            RoleState::Follower(follower) => follower.flush_lane(&self.log, &self.limits),
            RoleState::Leader(_) | RoleState::None | RoleState::Stopped => Lane::InSync,
        }
    }
}
