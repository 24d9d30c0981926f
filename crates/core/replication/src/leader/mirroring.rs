//! The leader of a mirrored partition: appends the source's batches, follows its log start, and seals the log.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_record::{Batch, TxnResult};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Offset, ProducerId, Timestamp};

use super::Leader;
use super::produce::AckCondition;
use crate::effect::{Effect, Produced};
use crate::log_state::LogState;
use crate::mirror::{Access, MirrorAction, MirrorPosition, MirrorWrite};
use crate::replica::Context;

/// The source's log start, and the last log start that the shell was asked to adopt.
#[derive(Debug, Default)]
pub(super) struct SourceStart {
    reported: LogStartOffset,
    asked: LogStartOffset,
}

impl Leader {
    /// Carries out a mirror's write. After an error the log is unchanged.
    pub fn on_mirror(&mut self, ctx: &mut Context<'_>, write: MirrorWrite) -> Result<(), ErrorCode> {
        let skips_fence = is_planted(Bug::AcceptLateCopy);
        if write.leader_epoch != self.epoch && !skips_fence {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let log_end = ctx.log.accepted;
        let (batches, base_offset, condition, timeout) = match (write.action, self.view.access) {
            (MirrorAction::Append(source), access) if access == Access::Mirrored || skips_fence => {
                if source.log_end != log_end {
                    return Err(ErrorCode::OffsetNotAvailable);
                }
                let (log_start, drops_transactions) = (source.log_start, source.drops_transactions(&ctx.log.producers));
                let batches = source.into_local(self.epoch, &ctx.log.producers)?;
                // The log start moves even if the batches are refused below, because that frees disk space.
                self.source_start.reported = log_start;
                // The records of a dropped transaction would look committed, so no later leader may serve them.
                if drops_transactions && !self.isr_has_deleted(ctx, log_end.into()) {
                    return Err(ErrorCode::ReplicaNotAvailable);
                }
                (batches, log_end, AckCondition::Written, Duration::ZERO)
            }
            (MirrorAction::AwaitCommit { timeout }, _) => (Vec::new(), log_end, AckCondition::HighWatermark, timeout),
            (MirrorAction::Seal { timeout, committed }, Access::Sealing { since }) if since <= self.epoch => (
                self.seal_batches(ctx, &committed),
                copied_end(ctx.log, since),
                AckCondition::HighWatermark,
                timeout,
            ),
            _ => return Err(ErrorCode::FencedLeaderEpoch),
        };
        if !batches.is_empty() {
            if write.disk_full {
                return Err(ErrorCode::KafkaStorageError);
            }
            if !self.has_min_isr() {
                return Err(ErrorCode::NotEnoughReplicas);
            }
            ctx.log.append(batches, (ctx.now.moment, ctx.now.wall), ctx.effects);
        }
        let produced = Produced {
            base_offset,
            next_offset: ctx.log.accepted,
            leader_epoch: self.epoch,
            log_append_time: Timestamp::NONE,
            log_start: ctx.log.log_start,
        };
        self.waiting
            .insert(condition, write.request, ctx.now.moment + timeout, produced);
        Ok(())
    }

    pub fn mirror_position(&self, log: &LogState) -> MirrorPosition {
        MirrorPosition {
            leader_epoch: self.epoch,
            log_start: log.log_start,
            log_end: log.accepted,
            high_watermark: log.high_watermark,
            last_stable_offset: log.last_stable_offset(),
            has_min_isr: self.has_min_isr(),
        }
    }

    /// Moves the log start towards the source's. Only committed records may be deleted.
    pub(super) fn follow_source_start(&mut self, ctx: &mut Context<'_>) {
        let to = self.source_start.reported.min(LogStartOffset(ctx.log.high_watermark.0));
        if to > ctx.log.log_start && to > self.source_start.asked {
            self.source_start.asked = to;
            ctx.effects.push(Effect::AdvanceLogStart { to });
        }
    }

    /// Whether all in-sync replicas have stored this log start. Other replicas must store it before they join the ISR.
    fn isr_has_deleted(&self, ctx: &Context<'_>, below: LogStartOffset) -> bool {
        self.counted().all(|node| {
            if node == ctx.me {
                ctx.log.log_start_stored >= below
            } else {
                self.peers.get(&node).and_then(|peer| peer.acked?.log_start) >= Some(below)
            }
        })
    }

    /// Seals a promoted log that still ends with a copied batch, which can happen after an unclean election. An empty log
    /// is left alone, because its producers may be local ones.
    pub(super) fn restore_lost_seal(&self, ctx: &mut Context<'_>) {
        let has_records = ctx.log.accepted > ctx.log.log_start.into();
        let ends_with_copy = |since| since <= self.epoch && has_records && ctx.log.last_epoch() < since;
        if self.view.sealing_epoch.is_some_and(ends_with_copy) && self.view.access == Access::Writable {
            let batches = self.seal_batches(ctx, &BTreeSet::new());
            ctx.log.append(batches, (ctx.now.moment, ctx.now.wall), ctx.effects);
        }
    }

    /// A marker for each open transaction, then the producer reset. Each leader appends these batches once, since it
    /// may hold only a part of its predecessor's.
    fn seal_batches(&self, ctx: &Context<'_>, committed: &BTreeSet<ProducerId>) -> Vec<Batch> {
        // Sealing begins with a new epoch, and nothing else is appended until the promotion.
        if ctx.log.accepted > self.epoch_start {
            return Vec::new();
        }
        let mut batches = self.markers(ctx, |producer| {
            if committed.contains(&producer) {
                Some(TxnResult::Commit)
            } else {
                Some(self.outcomes.get(&producer).copied().unwrap_or(TxnResult::Abort))
            }
        });
        let next = batches.last().map_or(ctx.log.accepted, Batch::next_offset);
        batches.push(Batch::producer_reset(next, self.epoch, ctx.now.wall));
        batches
    }
}

/// The end of the batches from before the epoch in which sealing began.
fn copied_end(log: &LogState, since: LeaderEpoch) -> Offset {
    let first = log.epochs.entries().iter().find(|entry| entry.epoch >= since);
    first.map_or(log.accepted, |entry| entry.start)
}
