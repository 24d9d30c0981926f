//! Where a follower truncates or restarts its log, so that it can continue with the leader's batches.

use klamm_record::Batch;
use klamm_types::{LeaderEpoch, LogStartOffset, Offset};

use super::{Follower, State};
use crate::effect::{Alarm, Effect};
use crate::log_state::Truncation;
use crate::producers::{PRODUCERS_TOLD_MAX, ProducerTable};
use crate::replica::Context;
use crate::tier::TierStart;

impl Follower {
    pub(super) fn truncate(&mut self, ctx: &mut Context<'_>, truncation: Truncation) {
        let (Truncation::To(to) | Truncation::RestartAt(to)) = truncation;
        if truncation == Truncation::RestartAt(ctx.log.local_start.into()) {
            // The next subscription adds the transactions that only the truncated records had ended.
            let producers = ctx.log.producers.below(to, PRODUCERS_TOLD_MAX);
            return self.restart(ctx, to, producers);
        }
        self.begin_truncating(ctx, to);
        ctx.log.want_truncation(truncation);
    }

    pub(super) fn restart(&mut self, ctx: &mut Context<'_>, at: Offset, producers: ProducerTable) {
        self.begin_truncating(ctx, at);
        let log_start = self.begins_for.max(self.leader_log_start);
        ctx.log.want_restart(at, log_start, producers);
    }

    /// Loses nothing: the bucket or the leader has every record of this log.
    pub(super) fn restart_at_tier(&mut self, ctx: &mut Context<'_>, start: TierStart) {
        if !ctx.log.is_tiered() {
            // Until this broker's metadata show the tier, the replica would take the tiered end for the log start.
            return self.wait(ctx);
        }
        (self.state, self.begins_for) = (State::Truncating, LogStartOffset(0));
        self.tier_start = Some((start.offset(), start.epochs.before(start.offset())));
        ctx.log.want_restart_at_tier(start);
    }

    fn begin_truncating(&mut self, ctx: &mut Context<'_>, to: Offset) {
        (ctx.log.has_diverged, self.tier_start) = (true, None);
        let high_watermark = ctx.log.high_watermark;
        // An empty log that begins a little earlier loses nothing.
        if to < high_watermark.into() && !ctx.log.is_empty() {
            ctx.effects
                .push(Effect::Raise(Alarm::TruncatedBelowHighWatermark { to, high_watermark }));
        }
        self.state = State::Truncating;
    }
}

/// Where to truncate. The leader's log holds `epoch` up to `end_offset`; this log may hold less of that epoch, or none.
pub(super) fn divergence(ctx: &Context<'_>, epoch: LeaderEpoch, end_offset: Offset) -> Truncation {
    let start = Offset::from(ctx.log.local_start);
    let own_end = ctx
        .log
        .epochs
        .end_of(epoch, ctx.log.accepted)
        .map_or(start, |end| end.end_offset);
    let to = own_end.min(end_offset).min(ctx.log.accepted);
    // Truncating at or below the local start would keep only deleted records, whose epochs the leader may not know.
    if to <= start {
        Truncation::RestartAt(to)
    } else {
        Truncation::To(to)
    }
}

/// The offset at which an empty log must restart to accept the leader's first batch; `None` if it can accept it as it
/// is.
///
/// After unclean elections, several batches can have the same offset. An empty log may therefore begin in the middle of
/// one of the leader's batches, or after deleted records of a newer epoch. It may also begin with a batch of which the
/// leader has removed the deleted records since.
pub(super) fn cannot_begin_with(ctx: &Context<'_>, first: Option<&Batch>) -> Option<Offset> {
    let first = first.filter(|_| ctx.log.is_empty())?;
    let (elsewhere, deleted) = (first.base_offset() != ctx.log.accepted, ctx.log.epochs.deleted());
    (elsewhere || first.leader_epoch() < deleted).then(|| first.base_offset())
}

/// The producer state with which an empty log must restart; `None` if it has the same open transactions as the leader.
///
/// The state of an empty log comes from records that are gone. After an unclean election, the leader may lack the marker
/// or the first batch of one of their transactions.
pub(super) fn corrected_producers(ctx: &Context<'_>, leaders: &ProducerTable) -> Option<ProducerTable> {
    if !ctx.log.is_empty() {
        return None;
    }
    let mut producers = ctx.log.producers.below(ctx.log.accepted, PRODUCERS_TOLD_MAX);
    let has_changed = producers.adopt_transactions(&leaders.below(ctx.log.accepted, 0));
    has_changed.then_some(producers)
}
