//! The in-sync replicas: which ones count towards the high watermark, which changes are proposed, and which lag.
//!
//! A proposed ISR counts at once, but can only enlarge the set: until the metadata stream shows the outcome, the high
//! watermark waits for the committed ISR *and* every member proposed since (KIP-497). No reply to a request discards a
//! proposal that may still be applied.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, Moment, NodeId, Offset};

use super::Leader;
use super::pace::SAMPLES;
use super::peer::{Peer, STALL_LAG_FACTOR};
use super::pursuit::Pursuit;
use crate::effect::{AlterPartition, Effect, ReplaceReason};
use crate::event::{AlterAttempt, AlterOutcome};
use crate::log_state::LogState;
use crate::replica::Context;
use crate::view::{BrokerState, Durability};

/// After a retry that changed nothing, the leader waits this many more retry intervals.
const NO_CHANGE_BACKOFF: u32 = 20;
/// How long a follower with a full disk may stay unsubscribed. If it can still append, it subscribes sooner than this.
const FULL_SILENCE_MAX: Duration = Duration::from_millis(50);

/// ISR changes requested on top of the committed partition epoch.
#[derive(Debug, Default)]
pub(crate) struct Proposal {
    /// The members proposed in all attempts.
    pub counted: BTreeSet<NodeId>,
    /// The attempt that has not been answered yet.
    outstanding: Option<AlterAttempt>,
    /// An attempt may have been applied without confirmation. From then on only the metadata stream resolves the
    /// proposal.
    uncertain: bool,
    /// The metadata stream will bring a newer partition epoch. Until then no request is sent.
    decided: bool,
    retry_at: Option<Moment>,
}

impl Leader {
    /// The members of the committed ISR and of all proposals.
    pub(super) fn counted(&self) -> impl Iterator<Item = NodeId> + '_ {
        let away = is_planted(Bug::CountProposedAway) && self.proposal.is_some();
        let committed = self.view.isr.iter().filter(move |_| !away);
        let proposed = self.proposal.iter().flat_map(|proposal| proposal.counted.iter());
        committed.chain(proposed).copied()
    }

    /// The offset to which the high watermark may rise; `None` if it must not move.
    pub(super) fn committed_offset(&self, ctx: &Context<'_>) -> Option<Offset> {
        let too_few = self.view.isr.len() < self.view.min_insync_effective();
        if too_few && !is_planted(Bug::CommitBelowMinimum) {
            return None;
        }
        let durability = self.view.settings.durability;
        let mut least = ctx.log.counted(durability);
        for node in self.counted() {
            if node != ctx.me {
                least = least.min(self.peers.get(&node)?.durable_end(durability)?);
            }
        }
        for peer in self.peers.values().filter(|peer| peer.awaited_until().is_some()) {
            least = least.min(peer.durable_end(durability)?);
        }
        Some(least)
    }

    pub(super) fn track_pursuits(&mut self, ctx: &Context<'_>) {
        let (now, high_watermark) = (ctx.now.moment, ctx.log.high_watermark.into());
        for &node in &self.view.replicas {
            let end = self.candidate_end(ctx, node);
            let is_urgent = end.is_some() && self.view.demoted.contains(&node) && self.has_stopping_member();
            let Some(peer) = self.peers.get_mut(&node) else {
                continue;
            };
            match (end, &mut peer.pursuit) {
                (None, pursuit) => *pursuit = None,
                (Some(end), Some(pursuit)) => {
                    pursuit.advance(now, end, high_watermark, self.view.settings.lag_time_max)
                }
                (Some(end), None) if end < high_watermark => {
                    peer.pursuit = Some(Box::new(Pursuit::new(now, high_watermark)))
                }
                (Some(_), None) => {}
            }
            if let Some(pursuit) = peer.pursuit.as_mut().filter(|_| is_urgent) {
                pursuit
                    .awaited_until
                    .get_or_insert(now + self.view.settings.lag_time_max);
            }
        }
    }

    /// Requests the ISR that the leader wants, if it differs from the committed one and no request is pending.
    pub(super) fn propose(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now.moment;
        if let Some(proposal) = &self.proposal {
            let waits = proposal.retry_at.is_some_and(|at| at > now);
            if proposal.outstanding.is_some() || proposal.decided || waits {
                return;
            }
        } else if self.propose_after.is_some_and(|at| at > now) {
            return;
        }
        self.propose_after = None;
        let uncertain = self.proposal.as_ref().is_some_and(|proposal| proposal.uncertain);
        // After an uncertain attempt even the committed ISR is requested again: whichever attempt the controller
        // applies, the others then have a stale partition epoch.
        if self.wanted_isr(ctx).eq(self.view.isr.iter().copied()) && !uncertain {
            self.proposal = None;
            return;
        }
        let wanted: BTreeSet<NodeId> = self.wanted_isr(ctx).collect();
        *ctx.attempts += 1;
        let attempt = AlterAttempt(*ctx.attempts);
        let proposal = self.proposal.get_or_insert_default();
        proposal.counted.extend(wanted.iter().copied());
        proposal.outstanding = Some(attempt);
        proposal.retry_at = None;
        let lost_data = self.peers.iter().filter(|(_, peer)| peer.lost_data);
        let lost_data = lost_data.map(|(&node, _)| node).collect();
        let isr = wanted.into_iter().map(|node| (node, self.broker_epoch(ctx, node)));
        ctx.effects.push(Effect::AlterPartition(AlterPartition {
            attempt,
            leader_epoch: self.epoch,
            partition_epoch: self.view.partition_epoch,
            isr: isr.collect(),
            lost_data,
        }));
    }

    pub fn alter_partition_answered(
        &mut self,
        ctx: &Context<'_>,
        attempt: AlterAttempt,
        outcome: AlterOutcome,
    ) -> StepDown {
        let Some(proposal) = &mut self.proposal else {
            return StepDown::No;
        };
        if proposal.outstanding != Some(attempt) {
            return StepDown::No;
        }
        proposal.outstanding = None;
        let retry_at = ctx.now.moment + ctx.limits.alter_partition_retry;
        match outcome {
            AlterOutcome::Committed { partition_epoch } => {
                proposal.decided = partition_epoch > self.view.partition_epoch;
                if proposal.uncertain && !proposal.decided {
                    // Without a newer epoch, the answer does not show whether the uncertain attempt was applied.
                    proposal.retry_at = Some(retry_at + ctx.limits.alter_partition_retry * NO_CHANGE_BACKOFF);
                } else if !proposal.decided {
                    self.proposal = None;
                    self.propose_after = Some(retry_at);
                }
            }
            AlterOutcome::StalePartitionEpoch => proposal.decided = true,
            AlterOutcome::Fenced => return StepDown::Yes,
            AlterOutcome::Unknown => {
                proposal.uncertain = true;
                proposal.retry_at = Some(retry_at);
            }
            AlterOutcome::Ineligible | AlterOutcome::Refused { .. } | AlterOutcome::NotDecided => {
                if proposal.uncertain {
                    proposal.retry_at = Some(retry_at);
                } else {
                    self.proposal = None;
                    self.propose_after = Some(retry_at);
                }
            }
        }
        StepDown::No
    }

    /// Finds the replicas that lag, the leader included. Called only when the leader's own clock can be trusted.
    pub(super) fn judge_lateness(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.now.moment;
        let settings = self.view.settings;
        self.lag_samples.prune(now, settings.lag_time_max);
        self.excuse_overloaded(ctx);
        for &node in &self.view.isr {
            let Some(peer) = self.peers.get(&node) else {
                continue;
            };
            if self.out_of_sync_at(node, peer).is_some_and(|at| at <= now) {
                self.late.insert(node);
            } else {
                self.late.remove(&node);
            }
        }
        if self.own_late_at(ctx.log).is_some_and(|at| at <= now) {
            self.replace_asked = Some(now);
            ctx.effects.push(Effect::AskToBeReplaced {
                leader_epoch: self.epoch,
                reason: ReplaceReason::SlowDisk,
            });
        }
    }

    fn out_of_sync_at(&self, node: NodeId, peer: &Peer) -> Option<Moment> {
        let moments = [
            self.silent_at(node, peer),
            self.late_at(node, peer),
            self.endorsing.late_at(peer),
        ];
        moments.into_iter().flatten().min()
    }

    /// When an unsubscribed follower falls, or fell, out of sync. A follower unsubscribes when its disk has no space
    /// left, and is then removed early if enough members have space.
    fn silent_at(&self, node: NodeId, peer: &Peer) -> Option<Moment> {
        if peer.subscription.is_some() {
            return None;
        }
        let view = &self.view;
        let is_dispensable =
            view.full.contains(&node) && view.isr.difference(&view.full).count() >= view.min_insync_effective();
        Some(
            peer.silent_since
                + if is_dispensable {
                    FULL_SILENCE_MAX
                } else {
                    view.settings.lag_time_max
                },
        )
    }

    /// Gives more time to the members that lag but advance about as fast as the others.
    fn excuse_overloaded(&mut self, ctx: &Context<'_>) {
        let (now, lag_time_max) = (ctx.now.moment, self.view.settings.lag_time_max);
        let is_overloaded = |&&node: &&NodeId| {
            !self.lag_samples.reaches(self.level_of(ctx, node))
                && (self.paces.keeps_pace(now, node, lag_time_max) || self.spares(now, node))
        };
        let next_check = |&node: &NodeId| {
            let times = if self.paces.is_congested(node) || self.spares(now, node) {
                STALL_LAG_FACTOR
            } else {
                1
            };
            let stalled_at = self.paces.waiting_since(node).unwrap_or(now) + lag_time_max.saturating_mul(times);
            (node, stalled_at.min(now + lag_time_max / SAMPLES))
        };
        self.excused = self.view.isr.iter().filter(is_overloaded).map(next_check).collect();
    }

    /// When a member that stays at `end_offset` falls, or fell, out of sync. If no other member is ahead of it, all
    /// disks are stalled and removing one member would not help, so the leader waits much longer.
    fn behind_at(&self, node: NodeId, end_offset: Option<Offset>) -> Option<Moment> {
        let lag_time_max = self.view.settings.lag_time_max;
        match self.lag_samples.late_at(end_offset, lag_time_max) {
            Some(behind) => Some(self.excused.get(&node).map_or(behind, |&until| until.max(behind))),
            None => Some(self.paces.waiting_since(node)? + lag_time_max.saturating_mul(STALL_LAG_FACTOR)),
        }
    }

    /// When a follower that acknowledges nothing more falls, or fell, out of sync. `None` if it holds everything.
    fn late_at(&self, node: NodeId, peer: &Peer) -> Option<Moment> {
        let settings = self.view.settings;
        let behind = self.behind_at(node, peer.durable_end(settings.durability))?;
        let receiving = peer.subscription.as_ref().and_then(|one| one.receiving.as_ref());
        let extended = receiving.map(|receiving| receiving.late_at(settings.lag_time_max));
        Some(extended.map_or(behind, |extended| extended.max(behind)))
    }

    /// When the leader must ask, perhaps again, to be replaced because its own disk is slow.
    fn own_late_at(&self, log: &LogState) -> Option<Moment> {
        let settings = self.view.settings;
        let unwritten = log
            .oldest_pending()
            .map(|pending| pending.since + settings.lag_time_max);
        let unflushed = match log.effective(settings.durability) {
            Durability::Fsync => self.behind_at(self.view.leader?, Some(log.flushed)),
            Durability::Replicated => None,
        };
        let unendorsed = self.endorsing.own_late_at(log);
        let late_at = unwritten.into_iter().chain(unflushed).chain(unendorsed).min()?;
        let again = self
            .replace_asked
            .map_or(Moment(0), |asked| asked + settings.lag_time_max);
        Some(late_at.max(again))
    }

    /// When the ISR must be checked next.
    pub(super) fn isr_deadline(&self, log: &LogState) -> Option<Moment> {
        let mut deadline = self.own_late_at(log);
        let mut consider = |moment: Option<Moment>| {
            deadline = [deadline, moment].into_iter().flatten().min();
        };
        consider(self.lag_bound_deadline());
        match &self.proposal {
            Some(proposal) => consider(proposal.retry_at),
            None => consider(self.propose_after),
        }
        for (node, peer) in &self.peers {
            consider(peer.awaited_until());
            // A member that is known to be late is already being removed by the proposal.
            if self.view.isr.contains(node) && !self.late.contains(node) {
                consider(self.out_of_sync_at(*node, peer));
            }
        }
        deadline
    }

    /// The ISR members that stay, in ascending order, followed by the replicas that may join.
    fn wanted_isr(&self, ctx: &Context<'_>) -> impl Iterator<Item = NodeId> {
        let stays = move |node: &NodeId| {
            let lost_data = self.peers.get(node).is_some_and(|peer| peer.lost_data);
            *node == ctx.me || !(self.late.contains(node) || lost_data)
        };
        let staying = self.view.isr.iter().copied().filter(stays);
        let joining = self
            .view
            .replicas
            .iter()
            .copied()
            .filter(move |&node| self.may_join(ctx, node));
        staying.chain(joining)
    }

    fn may_join(&self, ctx: &Context<'_>, node: NodeId) -> bool {
        self.candidate_end(ctx, node) >= Some(ctx.log.high_watermark.into())
    }

    /// The durable log end of a follower that may join the ISR at the high watermark. The follower needs an active broker,
    /// all records from before this leader epoch, the log end of `replica.lag.time.max.ms` ago, the log start, and the
    /// endorsements that the leader holds.
    fn candidate_end(&self, ctx: &Context<'_>, node: NodeId) -> Option<Offset> {
        if node == ctx.me || self.view.isr.contains(&node) || self.view.left_out.contains(&node) {
            return None;
        }
        let peer = self.peers.get(&node)?;
        let subscription = peer.subscription.as_ref()?;
        let end_offset = peer.durable_end(self.view.settings.durability)?;
        let active = self
            .view
            .brokers
            .get(&node)
            .is_some_and(|broker| broker.state == BrokerState::Active && broker.epoch == subscription.broker_epoch);
        // Otherwise deleted records might be back after an election.
        let log_start = peer.acked.and_then(|acked| acked.log_start);
        let is_candidate = active
            && end_offset >= self.epoch_start
            && (!peer.is_storing_endorsements() || ctx.log.live_endorsements().next().is_none())
            && self.lag_samples.reaches(Some(end_offset))
            && log_start.is_none_or(|log_start| log_start >= ctx.log.log_start);
        is_candidate.then_some(end_offset)
    }

    /// The broker epoch under which the leader knows a member: the one stated on its stream, else the one in the
    /// metadata.
    fn broker_epoch(&self, ctx: &Context<'_>, node: NodeId) -> BrokerEpoch {
        if node == ctx.me {
            return ctx.broker_epoch;
        }
        let subscription = self.peers.get(&node).and_then(|peer| peer.subscription.as_ref());
        let stated = subscription.map(|subscription| subscription.broker_epoch);
        stated.or(self.view.broker_epoch(node)).unwrap_or(BrokerEpoch::NONE)
    }
}

/// Whether the leader has learnt that it no longer leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepDown {
    Yes,
    No,
}
