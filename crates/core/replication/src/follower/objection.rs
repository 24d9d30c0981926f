//! A follower keeps committed records that its leader lacks, and lets the controller decide between the two logs.

use std::time::Duration;

use klamm_types::LeaderEpoch;

use super::truncations::divergence;
use super::{Follower, State};
use crate::effect::{Effect, LogFinding, LogReport};
use crate::event::{SubscribeAnswer, SubscribeAnswered};
use crate::log_state::Truncation;
use crate::replica::Context;

/// The pause before the next subscription, whose answer repeats the objection unless the controller has overruled it.
const RETRY: Duration = Duration::from_millis(500);

impl Follower {
    /// Whether the answer would truncate committed records of a log that ends in the epoch `from` or later.
    pub fn must_object(&self, ctx: &Context<'_>, answered: &SubscribeAnswered, from: LeaderEpoch) -> bool {
        let (Truncation::To(to) | Truncation::RestartAt(to)) = match answered.answer {
            SubscribeAnswer::Diverged { epoch, end_offset } => divergence(ctx, epoch, end_offset),
            SubscribeAnswer::OutOfRange { log_start, .. } => Truncation::RestartAt(log_start.into()),
            _ => return false,
        };
        let is_awaited = self.state == State::Subscribing
            && self.is_newest(answered.leader, answered.subscription)
            && answered.leader_epoch == self.epoch;
        let loses_records = to < ctx.log.high_watermark.into() && !ctx.log.is_empty();
        is_awaited && loses_records && ctx.log.ranking_epoch(ctx.log.accepted) >= from
    }

    pub fn object(&mut self, ctx: &mut Context<'_>) {
        self.state = State::Waiting {
            retry_at: ctx.now.moment + RETRY,
        };
        ctx.effects.push(Effect::ReportLog(LogReport {
            leader_epoch: self.epoch,
            last_epoch: ctx.log.last_epoch(),
            endorsed_epoch: ctx.log.endorsed_epoch(ctx.log.written),
            end: ctx.log.written,
            is_overdue: false,
            finding: Some(LogFinding::LeaderLacksRecords),
        }));
    }
}
