//! How a replica gets and loses its role: by metadata, by damage, by a failed disk.

use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, LeaderEpoch, Offset};

use super::{Context, Replica, RoleState, context};
use crate::effect::{Alarm, Effect, ReplaceReason, Role};
use crate::event::Now;
use crate::follower::Follower;
use crate::leader::Leader;
use crate::log_state::Truncation;
use crate::producers::PRODUCERS_TOLD_MAX;

/// How often damage and failed disks are reported until a metadata image shows the result.
pub(super) const REPORT_INTERVAL: Duration = Duration::from_millis(500);

impl Replica {
    /// The role that the metadata and the newest known epoch allow, if any.
    pub(super) fn role_allowed(&self) -> Option<Role> {
        let view = self.view.as_ref()?;
        let registered = view.broker_epoch(self.me) == Some(self.broker_epoch) || is_planted(Bug::LeadUnregistered);
        let current = view.leader_epoch >= self.newest_epoch;
        if self.fault.is_some() || self.damaged_from.is_some() || !registered || !current {
            return None;
        }
        let leader = view.leader?;
        let leader_epoch = view.leader_epoch;
        if leader == self.me {
            return Some(Role::Leader { leader_epoch });
        }
        view.replicas
            .contains(&self.me)
            .then_some(Role::Follower { leader, leader_epoch })
    }

    /// Ends the role if it is no longer allowed. [`Replica::begin_role`] starts the next one.
    pub(super) fn end_stale_role(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let allowed = self.role_allowed();
        let same = match &self.role {
            RoleState::None | RoleState::Stopped => return,
            RoleState::Leader(leader) => allowed == Some(leader.role()) && !self.is_overtaken_by_tier(),
            RoleState::Follower(follower) => allowed == Some(follower.role()),
        };
        if same {
            return;
        }
        if allowed == Some(self.role()) && self.tier().is_some_and(|tier| tier.end > self.log.accepted) {
            // The log only skips ahead to the tiered end, so the same epoch assigns no offset twice.
            self.led_epoch = LeaderEpoch::NONE;
        }
        let newest_epoch = self.newest_epoch;
        let code = if self.fault.is_some() {
            ErrorCode::KafkaStorageError
        } else {
            ErrorCode::NotLeaderOrFollower
        };
        let role = std::mem::replace(&mut self.role, RoleState::None);
        let mut ctx = context!(self, now, effects);
        match role {
            RoleState::Leader(leader) => leader.step_down(&mut ctx, code, newest_epoch),
            RoleState::Follower(follower) => follower.step_down(&mut ctx, newest_epoch),
            RoleState::None | RoleState::Stopped => {}
        }
        self.fetches.wake_all(effects);
    }

    /// Takes the allowed role once no append or truncation is pending.
    pub(super) fn begin_role(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !matches!(self.role, RoleState::None) || !self.log.is_settled() {
            return;
        }
        let Some(allowed) = self.role_allowed() else {
            if self.fault.is_none() && self.damaged_from.is_none() {
                // Nothing is left to report, or the deadline would lie in the past for as long as there is no role.
                self.report_at = None;
            }
            return;
        };
        match allowed {
            Role::Leader { leader_epoch } => {
                let Some(outcomes) = self.agree_with_tier(effects) else {
                    self.report_at = None;
                    return;
                };
                let spent = self.led_epoch >= leader_epoch || self.log.last_epoch() >= leader_epoch;
                if spent {
                    self.ask_to_be_replaced(now, leader_epoch, effects);
                    return;
                }
                self.led_epoch = leader_epoch;
                let Some(view) = self.view.clone() else {
                    return;
                };
                let leader = Leader::new(&mut context!(self, now, effects), view, outcomes);
                self.role = RoleState::Leader(Box::new(leader));
            }
            Role::Follower { leader, leader_epoch } => {
                // An epoch that this replica led without writing anything is forgotten: records of an older epoch may
                // still be written at the offsets where it would have begun.
                self.log.epochs.truncate(self.log.accepted);
                let follower = Follower::new(&mut context!(self, now, effects), leader, leader_epoch);
                self.role = RoleState::Follower(Box::new(follower));
            }
            Role::None | Role::Stopped => {}
        }
    }

    pub(super) fn ask_to_be_replaced(&mut self, now: Now, leader_epoch: LeaderEpoch, effects: &mut Vec<Effect>) {
        if self.report_at.is_none_or(|at| at <= now.moment) {
            self.report_at = Some(now.moment + REPORT_INTERVAL);
            effects.push(Effect::AskToBeReplaced {
                leader_epoch,
                reason: ReplaceReason::EpochSpent,
            });
        }
    }

    pub(super) fn damaged(&mut self, now: Now, from: Offset, effects: &mut Vec<Effect>) {
        if self.awaits_repair() {
            // The truncation rebuilds the producers.
            (self.fault, self.role) = (None, RoleState::None);
            self.retries = Default::default();
        }
        if self.damaged_from.is_none_or(|known| from < known) {
            self.damaged_from = Some(from);
            self.damage_reported = false;
            self.report_at = None;
            effects.push(Effect::Raise(Alarm::Damaged { from }));
        }
        self.end_stale_role(now, effects);
    }

    /// Reports a damaged log or a failed disk. Once this replica is out of ISR and ELR, a damaged log is truncated, and
    /// the missing records are fetched again.
    pub(super) fn settle_without_role(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let Some(view) = self
            .view
            .as_ref()
            .filter(|_| self.fault.is_some() || self.damaged_from.is_some())
        else {
            return;
        };
        let registered = view.broker_epoch(self.me) == Some(self.broker_epoch);
        let counts = view.isr.contains(&self.me) || view.elr.contains(&self.me) || view.leader == Some(self.me);
        let heard = !counts && (self.damaged_from.is_none() || self.damage_reported);
        if !registered || !heard {
            if self.fault.is_some() {
                self.retries.at = None;
            }
            if self.report_at.is_none_or(|at| at <= now.moment) {
                self.report_at = Some(now.moment + REPORT_INTERVAL);
                let damage = self.damaged_from.map(|from| Effect::ReportDamage { from });
                effects.extend(damage.or(self.fault.map(Effect::ReportDiskFailure)));
            }
            return;
        }
        self.report_at = None;
        if self.fault.is_some() {
            self.reopen_when_due(now.moment, effects);
        } else if let Some(from) = self.damaged_from.filter(|_| self.log.is_settled()) {
            let start = Offset::from(self.log.local_start);
            // A log that is damaged at or below its start cannot be truncated there, so it restarts empty.
            if from > start {
                self.log.want_truncation(Truncation::To(from));
            } else {
                let producers = self.log.producers.below(start, PRODUCERS_TOLD_MAX);
                self.log.want_restart(start, self.log.log_start, producers);
            }
        }
    }
}
