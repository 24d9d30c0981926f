//! What a replica does when a read meets damage. It keeps its role and its place in the ISR, because it may have the
//! only intact copy of other batches, and has its log repaired.
//!
//! If a reader still waits after a while, the leader hands over. Every replica may have the same damage, so each does
//! that only rarely.

use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::{Context, Replica, RoleState, context};
use crate::IoFault;
use crate::effect::{Effect, ReplaceReason};
use crate::event::{self, Now, PushFailure};

/// How long readers wait for a repair before the leader hands over.
const HANDOVER_DELAY: Duration = Duration::from_secs(1);
/// Readers retry more often than this, so a longer silence means that the repair has succeeded.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);
const HANDOVER_INTERVAL_MIN: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct DamagedReads {
    offset: Offset,
    last_at: Moment,
    hand_over_at: Moment,
}

impl Replica {
    pub(super) fn push_failed(&mut self, now: Now, failed: event::PushFailed, effects: &mut Vec<Effect>) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        leader.push_failed(&mut context!(self, now, effects), failed);
        match failed.failure {
            PushFailure::Damaged { from } => self.read_damaged(now.moment, from, effects),
            PushFailure::Disk(IoFault::Shortage) | PushFailure::OutOfRange | PushFailure::Stream => {}
            PushFailure::Disk(fault) => self.stop(now, fault, effects),
        }
    }

    pub(super) fn read_damaged(&mut self, now: Moment, offset: Offset, effects: &mut Vec<Effect>) {
        effects.push(Effect::Repair);
        let RoleState::Leader(leader) = &self.role else { return };
        let first = DamagedReads {
            offset,
            last_at: now,
            hand_over_at: now + HANDOVER_DELAY,
        };
        let Some(reads) = &mut self.damaged_reads else {
            self.damaged_reads = Some(Box::new(first));
            return;
        };
        if now.since(reads.last_at) > RETRY_INTERVAL_MAX {
            **reads = DamagedReads {
                hand_over_at: first.hand_over_at.max(reads.hand_over_at),
                ..first
            };
        }
        if reads.offset != offset {
            return;
        }
        reads.last_at = now;
        if now >= reads.hand_over_at && self.view.as_ref().is_some_and(|view| view.isr.len() > 1) {
            reads.hand_over_at = now + HANDOVER_INTERVAL_MIN;
            effects.push(Effect::AskToBeReplaced {
                leader_epoch: leader.epoch,
                reason: ReplaceReason::Damage,
            });
        }
    }
}
