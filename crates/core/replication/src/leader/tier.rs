//! The leader of a tiered partition: lets followers begin at the tiered end, and restores markers that the tier implies.

use klamm_record::{Batch, EndTxnMarker, MarkerBatch, TxnResult};
use klamm_types::{LeaderEpoch, LogStartOffset, Offset, ProducerId};

use super::Leader;
use crate::event::{Subscribe, SubscribeAnswer};
use crate::log_state::LogState;
use crate::mirror::Access;
use crate::replica::Context;
use crate::tier::TierStart;

impl Leader {
    /// The end of the records that a follower need not copy, if the bucket holds any record of this log.
    pub(super) fn tiered_end(&self, log: &LogState) -> Option<Offset> {
        let tier = self.view.tier.as_ref()?;
        let end = if tier.is_stale {
            log.local_start.into()
        } else {
            tier.end.clamp(log.local_start.into(), log.written)
        };
        (end > log.log_start.into()).then_some(end)
    }

    /// The highest log start that an in-sync follower has reported.
    pub fn highest_log_start_in_isr(&self) -> LogStartOffset {
        let members = self.view.isr.iter().filter_map(|node| self.peers.get(node));
        let starts = members.filter_map(|peer| peer.acked?.log_start);
        starts.max().unwrap_or_default()
    }

    /// Ends the transactions that are open below the tiered end as the bucket says. Their coordinators have finished
    /// them long ago, and would never send the markers again.
    pub(super) fn restore_lost_markers(&mut self, ctx: &mut Context<'_>) {
        if self.outcomes.is_empty() || self.view.access != Access::Writable {
            return;
        }
        let outcomes = std::mem::take(&mut self.outcomes);
        let markers = self.markers(ctx, |producer| outcomes.get(&producer).copied());
        if !markers.is_empty() {
            ctx.log.append(markers, (ctx.now.moment, ctx.now.wall), ctx.effects);
        }
    }

    /// A marker for each open transaction that has an outcome. The markers continue the log.
    pub(super) fn markers(&self, ctx: &Context<'_>, outcome: impl Fn(ProducerId) -> Option<TxnResult>) -> Vec<Batch> {
        let producers = ctx.log.producers.iter();
        let open = producers.filter(|(_, entry)| entry.transaction_start.is_some());
        let ending = open.filter_map(|(producer_id, entry)| Some((producer_id, entry, outcome(producer_id)?)));
        let mut markers = Vec::new();
        for ((producer_id, entry, result), offset) in ending.zip(ctx.log.accepted.0..) {
            let marker = MarkerBatch {
                marker: EndTxnMarker {
                    result,
                    coordinator_epoch: entry.coordinator_epoch.max(0),
                },
                producer_id,
                producer_epoch: entry.epoch,
                timestamp: ctx.now.wall,
                base_offset: Offset(offset),
                leader_epoch: self.epoch,
            };
            markers.push(marker.build().expect("a marker is small and uncompressed"));
        }
        markers
    }
}

/// Whether followers must copy the whole log, because it may lack the tombstones for records in the bucket.
pub(super) fn bypasses_tier(log: &LogState, tiered_end: Offset) -> bool {
    log.recopy_offset > tiered_end && log.local_start.0 == log.log_start.0
}

/// The answer for a follower that must restart at `tiered_end`: its log is empty, or ends below the leader's local
/// start. A log that diverges is truncated first, so that its records are set aside.
pub(super) fn restart_answer(log: &LogState, subscribe: &Subscribe, tiered_end: Offset) -> Option<SubscribeAnswer> {
    let (next, last_epoch) = (subscribe.next_offset, subscribe.last_epoch);
    let must_restart = match log.epochs.end_of(last_epoch, log.written) {
        // Even at the tiered end, an empty log lacks the epochs and the producers.
        _ if last_epoch == LeaderEpoch::NONE => {
            next < tiered_end || log.epochs.last_record_epoch(tiered_end) != LeaderEpoch::NONE
        }
        Some(end) => end.epoch == last_epoch && next <= end.end_offset && next < log.local_start.into(),
        None if log.lacks_tiered_epochs() => next <= tiered_end,
        // All epochs of the leader's log are newer, so the follower's records from the log start on diverge.
        None => next <= log.log_start.into(),
    };
    must_restart.then(|| {
        let below = log.epochs.entries().iter().filter(|entry| entry.start < tiered_end);
        SubscribeAnswer::Tiered(Box::new(TierStart {
            epochs: below.map(|entry| (entry.epoch, entry.start)).collect(),
            producers: log.producers.below(tiered_end, usize::MAX),
        }))
    })
}
