//! A leader that no follower can reach asks to be replaced.
//!
//! The ISR is then below its minimum, so the high watermark stands still and every ELR member holds all committed
//! records. A restarted member may be an old copy of itself, so the leader first checks that member's log end.

use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment};

use super::Leader;
use super::peer::{Acked, Peer, STALL_LAG_FACTOR};
use crate::effect::{Effect, ReplaceReason};
use crate::epochs::EpochEnd;
use crate::replica::Context;

/// Exists while eligible replicas report that they are cut off.
#[derive(Debug)]
pub(super) struct Isolation {
    /// What each follower had acknowledged when the wait began.
    acked: Vec<Option<Acked>>,
    wait: Duration,
    pub ask_at: Moment,
}

impl Leader {
    pub(super) fn watch_isolation(&mut self, ctx: &mut Context<'_>) {
        let restarted = &self.view.restarted_ends;
        let may_be_old_copies = !restarted.is_empty() && !restarted.iter().any(|&end| self.is_complete(ctx, end));
        if self.view.cut_off.is_empty() || may_be_old_copies {
            self.isolation = None;
            return;
        }
        let now = ctx.now.moment;
        if self.isolation.as_ref().is_some_and(|known| now < known.ask_at) {
            return;
        }
        let lag_time_max = self.view.settings.lag_time_max;
        let acked: Vec<_> = self.peers.values().map(|peer| peer.acked).collect();
        let is_copying_slowly = |peer: &Peer| {
            peer.subscription.as_ref().is_some_and(|one| {
                let is_throttled = one.allowance.is_some() && one.arrived == one.sent;
                is_throttled || one.receiving.is_some_and(|parts| parts.late_at(lag_time_max) > now)
            })
        };
        let mut wait = lag_time_max;
        if let Some(known) = &self.isolation
            && known.acked == acked
            && self.proposal.is_none()
            && !self.peers.values().any(is_copying_slowly)
        {
            wait = known
                .wait
                .saturating_mul(2)
                .min(lag_time_max.saturating_mul(STALL_LAG_FACTOR));
            ctx.effects.push(Effect::AskToBeReplaced {
                leader_epoch: self.epoch,
                reason: ReplaceReason::Unreachable,
            });
        }
        let ask_at = now + wait;
        self.isolation = Some(Box::new(Isolation { acked, wait, ask_at }));
    }

    /// Whether a log with this end surely holds all committed records.
    fn is_complete(&self, ctx: &Context<'_>, end: EpochEnd) -> bool {
        // A restart or an election sets the high watermark back, so any record of an earlier epoch may be committed.
        let committed = self.epoch_start.max(ctx.log.high_watermark.into());
        let own = ctx.log.epochs.end_of(end.epoch, ctx.log.written);
        let agrees = own.is_some_and(|own| own.epoch == end.epoch && own.end_offset >= committed);
        // A log without an epoch is empty, and every offset below its end was committed.
        end.end_offset >= committed && (agrees || end.epoch == LeaderEpoch::NONE)
    }
}
