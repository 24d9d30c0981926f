//! Where a follower truncates or restarts its log, so that it can continue with the leader's batches.

use klamm_record::Batch;
use klamm_types::{LeaderEpoch, Offset};

use crate::log_state::Truncation;
use crate::producers::{PRODUCERS_TOLD_MAX, ProducerTable};
use crate::replica::Context;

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
