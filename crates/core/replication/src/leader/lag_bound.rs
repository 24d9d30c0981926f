//! Bounds the lag of a demoted follower, by slowing the producers to its pace.
//!
//! The high watermark does not wait for that follower, but after one more failure the partition takes no writes until it
//! has caught up. So the follower may lack only as many records as it has stored within `klamm.demotion.lag.max.ms`.
//!
//! A follower that begins further behind has a *debt*, which a quarter of its progress pays off. One that stores nothing
//! for that whole time is as good as down, and holds no producer back.

use std::time::Duration;

use klamm_types::{Moment, NodeId, Offset};

use super::Leader;
use super::pace::Samples;
use super::peer::STALL_LAG_FACTOR;
use super::timing::Stopwatch;
use crate::replica::Context;
use crate::view::BrokerState;

/// Before it has shown its speed, a follower may lack the leader's window divided by this: 256 KiB.
const FIRST_DIVISOR: u64 = 64;
const REPAYMENT_DIVISOR: i64 = 4;

#[derive(Debug)]
pub(super) struct LagBound {
    end: Offset,
    stored: Samples,
    /// In offsets. `None` while the follower is stalled.
    debt: Option<i64>,
    is_behind: bool,
    /// Set while producers wait for the follower: when it will count as stalled.
    holds_until: Option<Moment>,
}

/// The partition's state at the end of a step.
#[derive(Clone, Copy, Debug)]
struct Situation {
    now: Moment,
    log_end: Offset,
    lag_max: Duration,
    /// The follower must reach the log end, so that it can join the ISR.
    is_urgent: bool,
    first_offsets: i64,
}

impl Leader {
    /// Returns whether producers must wait for a demoted follower.
    pub(super) fn bound_demoted(&mut self, ctx: &Context<'_>) -> bool {
        let settings = self.view.settings;
        let is_urgent = !self.view.demoted.is_empty() && self.has_stopping_member();
        let lag_max = settings.demotion_lag_max.or(is_urgent.then_some(settings.lag_time_max));
        let mut holds = false;
        for watch in &mut self.stopwatches {
            let is_bounded = self.view.demoted.contains(&watch.node) && !self.view.isr.contains(&watch.node);
            let Some(lag_max) = lag_max.filter(|_| is_bounded) else {
                watch.bound = None;
                continue;
            };
            let situation = Situation {
                now: ctx.now.moment,
                log_end: ctx.log.written,
                lag_max,
                is_urgent,
                first_offsets: (ctx.limits.ahead_bytes_max / FIRST_DIVISOR).cast_signed()
                    / self.window.record_bytes(self.epoch_start),
            };
            let mut bound = watch.bound.take().unwrap_or_else(|| Box::new(LagBound::new(watch.end)));
            bound.update(watch, situation);
            holds |= bound.holds_until.is_some();
            watch.bound = Some(bound);
        }
        holds
    }

    /// Such a member waits until a demoted follower has taken its place.
    pub(super) fn has_stopping_member(&self) -> bool {
        let mut members = self.view.isr.iter().filter_map(|member| self.view.brokers.get(member));
        self.view.left_out.is_empty() && members.any(|broker| broker.state == BrokerState::Fenced)
    }

    /// Whether a demoted follower would need longer than the bound to rejoin the ISR.
    pub(super) fn is_behind(&self, node: NodeId) -> bool {
        let Some(peer) = self.peers.get(&node).filter(|_| !self.view.isr.contains(&node)) else {
            return false;
        };
        let watch = self.stopwatches.iter().find(|watch| watch.node == node);
        let bound = watch.and_then(|watch| watch.bound.as_ref());
        peer.subscription.is_none() || bound.is_some_and(|bound| bound.is_behind)
    }

    pub(super) fn lag_bound_deadline(&self) -> Option<Moment> {
        let bounds = self.stopwatches.iter().filter_map(|watch| watch.bound.as_ref());
        bounds.filter_map(|bound| bound.holds_until).min()
    }
}

impl LagBound {
    fn new(end: Offset) -> LagBound {
        LagBound {
            end,
            stored: Samples::default(),
            debt: None,
            is_behind: false,
            holds_until: None,
        }
    }

    fn update(&mut self, watch: &Stopwatch, situation: Situation) {
        let Situation { now, lag_max, .. } = situation;
        let progress = (watch.end.0 - std::mem::replace(&mut self.end, watch.end).0).max(0);
        if progress > 0 {
            self.stored.add(now, progress, Duration::ZERO, lag_max);
        }
        let lacking = situation.log_end.0 - watch.end.0;
        let stalls_at = (watch.broker_advanced + lag_max).min(watch.advanced + lag_max * STALL_LAG_FACTOR);
        let repaid = (progress + REPAYMENT_DIVISOR - 1) / REPAYMENT_DIVISOR;
        let debt = self.debt.map_or(lacking, |debt| (debt - repaid).clamp(0, lacking));
        self.debt = (now < stalls_at).then_some(debt);
        let mut allowed = self.stored.amount(now, lag_max) as i64;
        if watch.waited(now) < lag_max {
            allowed = allowed.max(situation.first_offsets);
        }
        self.is_behind = self.debt.is_none_or(|debt| debt > allowed.max(situation.first_offsets));
        let is_closing_in = situation.is_urgent && !self.is_behind;
        let must_wait = self
            .debt
            .is_some_and(|debt| lacking > if is_closing_in { 0 } else { debt + allowed });
        self.holds_until = must_wait.then_some(stalls_at);
    }
}
