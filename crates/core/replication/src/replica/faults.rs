//! What a replica does after an I/O error.
//!
//! A flush or a change of the unflushed mark that could not open a file is repeated. After any other error the state of
//! the files is unknown, so the replica stops, leaves ISR and ELR, and then has its log recovered as after a crash.

use std::time::Duration;

use klamm_types::Moment;

use super::{Replica, RoleState};
use crate::effect::{self, Alarm, Effect};
use crate::event::Now;
use crate::io_fault::IoFault;
use crate::log_state::LogState;
use crate::view::OpenedLog;

const SHORTAGE_RETRY: Duration = Duration::from_millis(100);
/// The delay before a recovery doubles at most this often.
const DOUBLINGS_MAX: u32 = 4;
/// A replica that has worked for this long starts with the shortest delay again.
const STABLE_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Retries {
    /// When the postponed work or the next recovery is due.
    pub at: Option<Moment>,
    flush: bool,
    mark: bool,
    is_reopening: bool,
    doublings: u32,
    reopened_at: Moment,
}

/// The fault and the role of a replica whose log has just been opened.
pub(super) fn first_state(opened: &OpenedLog) -> (Option<IoFault>, RoleState) {
    if opened.awaits_repair {
        (Some(IoFault::Damage), RoleState::Stopped)
    } else {
        (None, RoleState::None)
    }
}

impl Replica {
    /// Whether the replica is stopped until its log is repaired.
    pub fn awaits_repair(&self) -> bool {
        self.fault == Some(IoFault::Damage)
    }

    pub(super) fn flush_failed(&mut self, now: Now, fault: IoFault, effects: &mut Vec<Effect>) {
        self.retries.flush = true;
        self.postpone_or_stop(now, fault, effects);
    }

    pub(super) fn mark_failed(&mut self, now: Now, fault: IoFault, effects: &mut Vec<Effect>) {
        self.retries.mark = true;
        self.postpone_or_stop(now, fault, effects);
    }

    fn postpone_or_stop(&mut self, now: Now, fault: IoFault, effects: &mut Vec<Effect>) {
        if fault == IoFault::Shortage && self.fault.is_none() {
            self.retries.at = Some(now.moment + SHORTAGE_RETRY);
        } else {
            self.stop(now, fault, effects);
        }
    }

    pub(super) fn repeat_postponed(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        if self.retries.at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if std::mem::take(&mut self.retries.flush)
            && let Some(flush) = self.log.flushing
        {
            effects.push(Effect::Flush(effect::Flush {
                flush,
                up_to: self.log.written,
                lane: self.flush_lane(),
            }));
        }
        if std::mem::take(&mut self.retries.mark) {
            effects.extend(self.log.pending_mark_work());
        }
    }

    pub(super) fn stop(&mut self, now: Now, fault: IoFault, effects: &mut Vec<Effect>) {
        if self.fault.is_some() {
            return;
        }
        self.fault = Some(fault);
        self.retries.at = None;
        if now.moment.since(self.retries.reopened_at) > STABLE_TIME {
            self.retries.doublings = 0;
        }
        if !matches!(fault, IoFault::Shortage | IoFault::Damage) {
            effects.push(Effect::Raise(Alarm::DiskFailed));
        }
        self.end_stale_role(now, effects);
        self.log.stop();
        self.role = RoleState::Stopped;
    }

    /// Called only once the controller knows of the stop, because a leader cannot resume its epoch.
    pub(super) fn reopen_when_due(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        let retries = &mut self.retries;
        // The attempts before the repair cost nothing.
        let doublings = if self.fault == Some(IoFault::Damage) {
            0
        } else {
            retries.doublings
        };
        let delay = self.limits.reopen_delay * (1 << doublings);
        if !retries.is_reopening && *retries.at.get_or_insert(now + delay) <= now {
            retries.at = None;
            retries.is_reopening = true;
            retries.doublings = (retries.doublings + 1).min(DOUBLINGS_MAX);
            effects.push(Effect::Reopen);
        }
    }

    /// The epochs and the numbers of requests stay, because leaders and the controller see the same registration.
    pub(super) fn reopened(&mut self, now: Moment, opened: Option<Box<OpenedLog>>) {
        self.retries.is_reopening = false;
        let Some(opened) = opened else { return };
        let known_damage = self.damaged_from.map(|from| from.min(opened.log_end));
        self.damaged_from = known_damage.into_iter().chain(opened.damaged_from).min();
        self.damage_reported = false;
        (self.fault, self.role) = first_state(&opened);
        let stopped = std::mem::replace(&mut self.log, LogState::new(*opened, self.limits.producer_ids_max));
        self.log.flushes_given = stopped.flushes_given;
        self.log.mark_told();
        self.retries = Retries {
            doublings: self.retries.doublings,
            reopened_at: now,
            ..Retries::default()
        };
        self.tier_work.forget_state();
        if let Some(view) = self.view.take() {
            self.tier_changed(&view);
            self.view = Some(view);
        }
    }
}
