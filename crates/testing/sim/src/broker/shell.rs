//! Performs a replica's effects, like the shell of a broker. It makes no decisions.

use klamm_invariants::core_orderings;
use klamm_log::{DiskError, Log, ResumeKind, UnflushedMark};
use klamm_partition::worker::LogJob;
use klamm_partition::{Shell, Truncation, advance_log_start, fault_of, without_room};
use klamm_replication::{Alarm, Effect, Event, Now, ProduceError, Produced, RequestId};

use super::hosted::{Asked, Here};
use super::{DiskState, describe};
use crate::mirror::AtCopier;
use crate::plan::MS;
use crate::world::{AtReplica, Message, World};

/// A replica and the world around it, while its core takes a step.
struct Step<'a, 'b> {
    world: &'a mut World,
    here: &'a mut Here<'b>,
}

impl Shell for Step<'_, '_> {
    fn decide(&mut self, event: Event, effects: &mut Vec<Effect>) {
        let Step { world, here } = self;
        let now = Now {
            moment: here.host.moment(world.now),
            wall: world.wall(here.broker),
        };
        let replica_id = here.replica_id();
        if world.trace.is_on() {
            let line = describe::event(&event);
            world
                .trace
                .line(world.now, format_args!("{replica_id}"), format_args!("<- {line}"));
        }
        let queued = effects.len();
        here.own.replica.step(now, event, effects);
        if world.trace.is_on() {
            for effect in &effects[queued..] {
                let line = describe::effect(effect);
                world
                    .trace
                    .line(world.now, format_args!("{replica_id}"), format_args!("   -> {line}"));
            }
        }
        let valid = here.own.replica.validate().map_err(core_orderings);
        world.hold(valid);
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        self.world.perform(self.here, effect)
    }
}

/// The simulated segments have a few thousand bytes.
const RESUME_GAINS_MIN: [(ResumeKind, u64); 2] = [(ResumeKind::Synced, 1_000), (ResumeKind::Unsynced, 400)];

impl World {
    /// Passes an event to the replica, and then all events that follow from it immediately.
    pub(super) fn step(&mut self, here: &mut Here<'_>, event: Event) {
        let event = if self.brokers[here.broker].is_full {
            without_room(event)
        } else {
            event
        };
        let (event, is_refused) = klamm_partition::admit(&here.own.log, event);
        self.counts.postponed_writes += u64::from(is_refused);
        klamm_partition::step(&mut Step { world: self, here }, event, &mut Vec::new());
        klamm_partition::keep_producers(&mut here.own.log, &here.own.named.name, here.own.replica.producers());
        for (kind, gain_min) in RESUME_GAINS_MIN {
            klamm_partition::prepare_resume_point(&mut here.own.log, here.own.replica.producers(), kind, gain_min);
            if let Some(job) = here.own.log.take_resume_job(kind)
                && let Err(error) = job.run()
                && error.has_failed_log()
            {
                return self.step(here, Event::DiskFailed(fault_of(&error)));
            }
        }
        self.checks().check_replica(here);
        self.set_tick(here);
        self.after_step(here);
        self.wake_share_partition(here);
    }

    fn perform(&mut self, here: &mut Here<'_>, effect: Effect) -> Option<Event> {
        let mut truncate = |truncation| here.own.truncations.ask(LogJob::Truncation(truncation));
        match effect {
            Effect::Append {
                append,
                batches,
                aborted,
            } => return Some(self.append(here, append, (&batches, &aborted))),
            Effect::Flush(wanted) => self.request_flush(here, wanted.flush, wanted.lane),
            Effect::PaceCredit { subscription, bytes } => {
                let at = self.now + self.rng.delay(900, 30 * MS);
                let paced = Event::CreditPaced { subscription, bytes };
                self.tell_replica(here.replica_id(), at, AtReplica::Event(Box::new(paced)));
            }
            Effect::Throttle(throttle, message) => self.use_throttle(here, throttle, message),
            Effect::SetUnflushedMark => return Some(set_mark(&here.own.log).unwrap_or_else(mark_failed)),
            Effect::RemoveUnflushedMark => return Some(remove_mark(&here.own.log).unwrap_or_else(mark_failed)),
            Effect::Truncate { to } => truncate(Truncation::To(to)),
            Effect::RestartLog(restart) => truncate(Truncation::RestartAt(restart)),
            Effect::RestartAtTier(start) => truncate(Truncation::RestartAtTier(start)),
            Effect::LoadTierState => self.load_tier_state(here),
            Effect::AdvanceLogStart { to } => {
                if self.plan.setup.mirroring {
                    // A mirror may delete batches in the step that commits them.
                    self.checks().check_log(here);
                }
                return advance_log_start(&mut here.own.log, &here.own.named.name, to);
            }
            Effect::StoreRecopyOffset { offset } => return Some(here.own.store_recopy_offset(offset)),
            Effect::StoreEndorsements(endorsements) => self.store_endorsements(here, endorsements),
            Effect::StoreLogStart { log_start } => self.store_log_start(here, log_start),

            Effect::ProduceAccepted(_) => {}
            Effect::VerifyTransaction(asked) => self.verify_transaction(here, asked),
            Effect::CompleteProduce { request, result } => self.complete_produce(here, request, result),
            Effect::CompleteDeleteRecords { request, result } => {
                here.own.requests.remove(&request);
                if let Ok(low_watermark) = result {
                    self.checks().deletion_answered(here, low_watermark.into());
                }
            }
            Effect::WakeFetch { request } => here.host.fetches.wake(request),

            Effect::AnswerSubscribe(answer) => self.answer_follower(here, answer),
            Effect::Push(push) => return self.start_push(here, push),
            Effect::PushHighWatermark(news) => self.push_high_watermark(here, news),
            Effect::SubscribeTo(to) => self.subscribe_to(here, to),
            Effect::AcknowledgeToLeader(told) => {
                here.own.log_epoch = told.leader_epoch;
                self.send_to_leader(here, told.leader, Message::Acknowledge(told));
            }
            Effect::UnsubscribeFrom(from) => self.send_to_leader(here, from.leader, Message::Unsubscribe(from)),

            Effect::AlterPartition(alter) => self.ask_for_isr(here, alter),
            Effect::AskToBeReplaced { leader_epoch, reason } => self.ask_to_be_replaced(here, leader_epoch, reason),
            Effect::ReportDamage { .. } => self.report_damage(here),
            Effect::ReportDiskFailure(fault) => self.report_stop(here.replica_id(), here.host.broker_epoch, fault),
            Effect::ReportLog(report) => self.report_log(here, report),
            // Every checkpoint looks for damage.
            Effect::Repair => {}
            Effect::Reopen => here.own.truncations.ask(LogJob::Reopen),
            Effect::RoleChanged { role } => {
                self.checks().role_changed(here, role);
                self.coordinate(here, role);
            }
            Effect::Raise(Alarm::DiskFailed) => self.disk_failed(here),
            Effect::Raise(alarm) => self.checks().raised(here, alarm),
        }
        None
    }

    fn complete_produce(&mut self, here: &mut Here<'_>, request: RequestId, result: Result<Produced, ProduceError>) {
        let result = result.map(|produced| produced.base_offset).map_err(|error| error.code);
        if result.is_ok() && !self.checks().is_current(here) {
            self.checks().doubt_recent_writes(here.partition);
        }
        match here.own.requests.remove(&request) {
            Some(Asked::Produce { client, attempt }) => self.produce_answered(here, (client, attempt), result),
            Some(Asked::Mirror { attempt }) => {
                self.tell_copier(here.replica_id(), 0, AtCopier::Written(attempt, result))
            }
            Some(Asked::Bundle) => self.bundle_done(here, request, result.map(|_| ())),
            Some(Asked::InTransaction { producer, attempt }) => {
                self.transactional_answered((producer, attempt), result)
            }
            Some(Asked::Marker { attempt }) => self.marker_done(attempt, result),
            Some(Asked::Deletion) | None => {}
        }
    }

    /// A disk that fails for no passing reason is replaced.
    fn disk_failed(&mut self, here: &Here<'_>) {
        let broker = &mut self.brokers[here.broker];
        let may_recover = broker.disk_state == DiskState::FailsOnce || self.plan.setup.passing_faults;
        if !may_recover && !broker.drives[here.own.drive].has_failed {
            broker.disk_state = DiskState::Broken;
        }
    }

    fn set_tick(&mut self, here: &mut Here<'_>) {
        let Some(due) = here.own.replica.next_deadline() else {
            return;
        };
        let at = here.host.time_of(due).max(self.now + 50);
        if here.own.tick_at.is_none_or(|set| at < set) {
            here.own.tick_at = Some(at);
            self.tell_replica(here.replica_id(), at, AtReplica::Tick);
        }
    }
}

fn set_mark(log: &Log) -> Result<Event, DiskError> {
    log.write_deferred()?;
    UnflushedMark::set(log.disk().as_ref(), log.dir()).map(|()| Event::UnflushedMarkSet)
}

fn remove_mark(log: &Log) -> Result<Event, DiskError> {
    UnflushedMark::remove(log.disk().as_ref(), log.dir()).map(|()| Event::UnflushedMarkRemoved)
}

fn mark_failed(error: DiskError) -> Event {
    Event::UnflushedMarkFailed(fault_of(&error))
}
