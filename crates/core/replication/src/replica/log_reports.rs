//! Reports the log end while the metadata ask for it, or when the leader lacks committed records.

use klamm_types::{LeaderEpoch, Moment, Offset};

use super::Replica;
use super::roles::REPORT_INTERVAL;
use crate::effect::{Effect, LogFinding, LogReport};
use crate::event::{Now, SubscribeAnswered};
use crate::view::{Durability, LogDemand};

/// A wait is overdue after this many times `replica.lag.time.max.ms`.
const OVERDUE_TIMES: u32 = 2;

/// The wait starts again when the demand, the leader epoch or the log end changes.
#[derive(Debug)]
pub(super) struct Reporting {
    subject: (LogDemand, LeaderEpoch, Offset),
    overdue_at: Moment,
    pub next_at: Moment,
}

/// The end of a log, by which an election ranks the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimedLog {
    pub end: Offset,
    /// The leader epoch of the last record; usually `NONE` in an empty log, see [`crate::Endorsements::claim`].
    pub last_epoch: LeaderEpoch,
    /// A later leader epoch that began with exactly this log. For an emptied log, the epoch of the last deleted record.
    pub endorsed_epoch: Option<LeaderEpoch>,
}

impl Replica {
    /// The log end for a running broker's next registration. A stopped replica leaves out the records that did not count
    /// as durable yet, because the I/O error may have destroyed those records.
    pub fn claimed_log(&self) -> ClaimedLog {
        let end = match &self.view {
            Some(view) if self.fault.is_some() => self.log.counted(view.settings.durability).max(self.log.recovered),
            _ => self.log.written,
        };
        self.claim(end)
    }

    fn claim(&self, end: Offset) -> ClaimedLog {
        let held = self.log.epochs.last_record_epoch(end);
        let (last_epoch, endorsed_epoch) = self.log.endorsements.claim(held, end);
        ClaimedLog {
            end,
            last_epoch,
            endorsed_epoch,
        }
    }

    pub(super) fn report_log(&mut self, now: Moment, effects: &mut Vec<Effect>) {
        let known = self.reporting.take();
        let Some(view) = &self.view else { return };
        let Some(demand) = view.log_demand else { return };
        let is_working = self.fault.is_none() && self.damaged_from.is_none() && self.log.is_settled();
        // Without any epoch, a log can be repaired only by following a leader, so no election should wait for it.
        let is_unreadable = self.awaits_repair() && self.is_damaged() && self.log.last_epoch() == LeaderEpoch::NONE;
        let may_report = is_working || (is_unreadable && demand == LogDemand::Now);
        let is_held_back =
            demand == LogDemand::IfCutOff && (self.log.flushing.is_some() || view.throttles.contains_key(&self.me));
        if !may_report || is_held_back || view.broker_epoch(self.me) != Some(self.broker_epoch) {
            return;
        }
        let finding = match demand {
            LogDemand::IfContains { last_epoch, end } if !self.contains(last_epoch, end, view.settings.durability) => {
                return;
            }
            LogDemand::IfContains { .. } => Some(LogFinding::ContainsEligibleLog),
            LogDemand::Now | LogDemand::IfCutOff => None,
        };
        let subject = (demand, view.leader_epoch, self.log.written);
        let mut reporting = match known {
            Some(known) if known.subject == subject => known,
            _ => {
                let overdue_at = now + view.settings.lag_time_max.saturating_mul(OVERDUE_TIMES);
                let next_at = if demand == LogDemand::IfCutOff { overdue_at } else { now };
                Box::new(Reporting {
                    subject,
                    overdue_at,
                    next_at,
                })
            }
        };
        if reporting.next_at <= now {
            reporting.next_at = now + REPORT_INTERVAL.min(view.settings.lag_time_max);
            let claimed = self.claim(if is_unreadable { Offset(0) } else { self.log.written });
            effects.push(Effect::ReportLog(LogReport {
                leader_epoch: view.leader_epoch,
                last_epoch: claimed.last_epoch,
                endorsed_epoch: claimed.endorsed_epoch,
                end: claimed.end,
                is_overdue: reporting.overdue_at <= now,
                finding,
            }));
        }
        self.reporting = Some(reporting);
    }

    pub(super) fn subscribe_answered(&mut self, now: Now, answered: SubscribeAnswered, effects: &mut Vec<Effect>) {
        let objects_from = self.view.as_ref().and_then(|view| view.objects_from);
        self.following(now, effects, |follower, ctx| {
            if objects_from.is_some_and(|from| follower.must_object(ctx, &answered, from)) {
                follower.object(ctx);
            } else {
                follower.answered(ctx, answered);
            }
        });
    }

    /// Whether this log has every committed record of a log with this end.
    fn contains(&self, last_epoch: LeaderEpoch, end: Offset, durability: Durability) -> bool {
        let own = self.log.epochs.end_of(last_epoch, self.log.written);
        let is_prefix = own.is_some_and(|own| own.epoch == last_epoch && own.end_offset >= end);
        (is_prefix || end <= self.log.high_watermark.into()) && end <= self.log.counted(durability)
    }
}
