//! One step of a partition's core: gives it an event and performs the resulting effects in order.
//!
//! If an effect has an immediate result, it goes back to the core as an event. Other results arrive through the
//! worker's queue.

use klamm_hosting::syncs::FlushOrder;
use klamm_log::Log;
use klamm_partition::worker::{LogJob, store_recopy_offset};
use klamm_partition::{Shell, Truncation, advance_log_start};
use klamm_replication::{
    Alarm, AlterOutcome, AlterPartition, Effect, Event, IoFault, ProduceError as Refused, ReplaceReason, RequestId,
    Role, effect, event,
};
use klamm_types::{ErrorCode, LeaderEpoch, Timestamp};

use crate::api::{ProduceError, Produced};
use crate::partitions::replicate::{credit, push, subscriptions, throttle};
use crate::partitions::state::command::AcceptedAt;
use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::unverified::Unverified;
use crate::partitions::to_controller::requests::{Damage, ReplaceRequest};
use crate::partitions::write::{append, deletions, endorsements, unflushed};
use crate::space::Level;

/// Gives an event to the core, and performs all resulting effects.
pub(super) fn step(ctx: &mut Context, hosted: &mut Hosted, log: &mut Log, event: Event) {
    if matches!(event, Event::Tick) {
        hosted.replica.share_progress(ctx.now.moment, &mut ctx.throughputs);
    }
    let (event, is_refused) = klamm_partition::admit(log, event);
    if is_refused
        || matches!(
            event,
            Event::FlushFailed {
                fault: IoFault::Shortage,
                ..
            }
        )
    {
        note_shortage(ctx);
    }
    ctx.acknowledging = match &event {
        Event::Acknowledged(acknowledgement) => Some(acknowledgement.follower),
        _ => None,
    };
    let mut effects = std::mem::take(&mut ctx.effects);
    klamm_partition::step(&mut Step { ctx, hosted, log }, event, &mut effects);
    ctx.effects = effects;
    debug_assert_eq!(hosted.replica.validate(), Ok(()));
    // A failed write stops the replica. Code that reads the log end between two events relies on this.
    let is_stopped = hosted.replica.role() == Role::Stopped;
    debug_assert!(
        is_stopped || !hosted.replica.is_appending(),
        "every accepted batch is written by the end of a step"
    );
    klamm_partition::keep_producers(log, &hosted.name, hosted.replica.producers());
    hosted.replica.share_progress(ctx.now.moment, &mut ctx.throughputs);
    log.set_cache_demand(ctx.cache_demand(hosted));
    ctx.note_deadline(hosted);
    ctx.note_latencies(hosted);
    ctx.turns.offer(&hosted.replica, &mut hosted.backlog);
    ctx.notify_share_groups(hosted);
}

/// Warns less and less often, because every retry comes here.
fn note_shortage(ctx: &Context) {
    let postponed = &ctx.shared.metrics.writes_postponed;
    postponed.add(1);
    if postponed.get().is_power_of_two() {
        tracing::warn!(
            count = postponed.get(),
            "writes are waiting because the broker is out of file descriptors or memory"
        );
    }
}

struct Step<'a> {
    ctx: &'a mut Context,
    hosted: &'a mut Hosted,
    log: &'a mut Log,
}

impl Shell for Step<'_> {
    fn decide(&mut self, event: Event, effects: &mut Vec<Effect>) {
        self.hosted.replica.step(self.ctx.now, event, effects);
    }

    fn perform(&mut self, effect: Effect) -> Option<Event> {
        perform(self.ctx, self.hosted, self.log, effect)
    }
}

/// Performs one effect. Returns the event that answers it, if there is one at once.
fn perform(ctx: &mut Context, hosted: &mut Hosted, log: &mut Log, effect: Effect) -> Option<Event> {
    match effect {
        Effect::Append {
            append,
            batches,
            aborted,
        } => return Some(append::append(ctx, hosted, log, append, (&batches, &aborted))),
        Effect::Flush(effect::Flush { flush, lane, .. }) => ctx.flusher.request(FlushOrder {
            partition: hosted.id,
            flush,
            lane,
        }),
        Effect::SetUnflushedMark => return unflushed::set(ctx, hosted, log),
        Effect::RemoveUnflushedMark => unflushed::remove(ctx, hosted, log),
        Effect::Truncate { to } => hosted.truncations.ask(LogJob::Truncation(Truncation::To(to))),
        Effect::RestartLog(restart) => hosted
            .truncations
            .ask(LogJob::Truncation(Truncation::RestartAt(restart))),
        Effect::RestartAtTier(start) => hosted
            .truncations
            .ask(LogJob::Truncation(Truncation::RestartAtTier(start))),
        Effect::LoadTierState => ctx.shared.tier.as_ref()?.load_state(hosted.id),
        Effect::AdvanceLogStart { to } => {
            ctx.touch(hosted);
            // DeleteRecords waits until the pointer has the new log start.
            if let Some(tier) = &ctx.shared.tier
                && hosted.replica.tier().is_some_and(|pointer| pointer.log_start < to)
            {
                tier.wake(hosted.id);
            }
            return advance_log_start(log, &hosted.name, to);
        }
        Effect::StoreLogStart { log_start } => deletions::store(ctx, hosted, log, log_start),
        Effect::StoreEndorsements(all) => endorsements::store(ctx, hosted.id, all),
        Effect::StoreRecopyOffset { offset } => return Some(store_recopy_offset(log, &hosted.name, offset)),

        Effect::ProduceAccepted(accepted) => tell_offsets(hosted, accepted),
        Effect::VerifyTransaction(asked) => return verify_transaction(ctx, hosted, asked),
        Effect::CompleteProduce { request, result } => complete_produce(ctx, hosted, request, result),
        Effect::CompleteDeleteRecords { request, result } => deletions::complete(hosted, request, result),
        Effect::WakeFetch { request } => ctx.fetches.wake(request),

        Effect::AnswerSubscribe(answer) => subscriptions::answer(ctx, hosted, answer),
        Effect::Push(push) => return push::start(ctx, hosted, log, push),
        Effect::PushHighWatermark(news) => subscriptions::push_high_watermark(ctx, hosted, news),
        Effect::SubscribeTo(to) => return subscriptions::subscribe(ctx, hosted, to),
        Effect::AcknowledgeToLeader(acknowledge) => subscriptions::acknowledge(ctx, hosted, acknowledge),
        Effect::UnsubscribeFrom(from) => subscriptions::unsubscribe(hosted, from),
        Effect::PaceCredit { subscription, bytes } => {
            credit::wait_for_turn(&ctx.shared, (hosted.id, subscription), bytes);
        }
        Effect::Throttle(throttle, message) => throttle::handle(&ctx.shared, hosted.id, throttle, message),

        Effect::AlterPartition(alter) => return alter_partition(ctx, hosted, alter),
        Effect::AskToBeReplaced { leader_epoch, reason } => ask_to_be_replaced(ctx, hosted, leader_epoch, reason),
        Effect::ReportDamage { from } => ctx.shared.to_controller.requests.damage(hosted.id, Damage::From(from)),
        Effect::ReportDiskFailure(fault) => ctx
            .shared
            .to_controller
            .requests
            .damage(hosted.id, Damage::Stopped(fault)),
        Effect::ReportLog(report) => ctx.shared.to_controller.requests.log(hosted.id, report),
        Effect::Repair => ctx.directory.scrubbing.repair(hosted.id),
        Effect::Reopen => hosted.truncations.ask(LogJob::Reopen),

        Effect::RoleChanged { role } => role_changed(ctx, hosted, role),
        Effect::Raise(alarm) => raise(ctx, hosted, alarm),
    }
    None
}

fn verify_transaction(ctx: &Context, hosted: &Hosted, asked: effect::VerifyTransaction) -> Option<Event> {
    let produce = hosted.produces.get(&asked.request);
    let Some(transactional_id) = produce.and_then(|produce| produce.transactional_id.clone()) else {
        return Some(event::no_coordinator(asked.attempt));
    };
    ctx.shared.unverified.push(Unverified {
        partition: hosted.id,
        attempt: asked.attempt,
        transactional_id,
        producer_id: asked.producer_id,
        producer_epoch: asked.producer_epoch,
        transaction_version: asked.transaction_version,
    });
    None
}

fn tell_offsets(hosted: &mut Hosted, accepted: effect::ProduceAccepted) {
    let produce = hosted.produces.get_mut(&accepted.request);
    if let Some(waiting) = produce.and_then(|produce| produce.reply.accepted.take()) {
        // The coordinator may have stopped waiting.
        let _ = waiting.send(AcceptedAt {
            base_offset: accepted.base_offset,
            next_offset: accepted.next_offset,
        });
    }
}

fn complete_produce(ctx: &Context, hosted: &mut Hosted, request: RequestId, result: Result<Produced, Refused>) {
    let Some(pending) = hosted.produces.remove(&request) else {
        return;
    };
    finish_trace(ctx, hosted, request, result.as_ref().err().map(|error| error.code));
    let answer = match result {
        Ok(produced) => Ok(Produced {
            log_append_time: match produced.log_append_time {
                Timestamp::NONE => pending.log_append_time,
                time => time,
            },
            ..produced
        }),
        Err(error) => {
            ctx.shared.metrics.produce_errors.add(1);
            let mut told = hosted.error(error.code);
            if error.code == ErrorCode::KafkaStorageError && ctx.directory.space.level() >= Level::Full {
                told.message =
                    Some("the disk is full; retry until the partition has another leader or space is free".to_owned());
            }
            if error.code == ErrorCode::KafkaStorageError
                && hosted.replica.tier().is_some_and(|tier| tier.awaits_adoption())
            {
                told.message =
                    Some("after a quorum recovery, the leader must first find its records in the bucket".to_owned());
            }
            if error.code == ErrorCode::PolicyViolation {
                told.message = ctx.shared.hosting.image.load().mirror_write_refusal(hosted.id.topic);
            }
            Err(ProduceError {
                error: told,
                base_offset: error.base_offset,
                log_start_offset: error.log_start,
            })
        }
    };
    pending.reply.done.send(answer);
}

fn finish_trace(ctx: &Context, hosted: &mut Hosted, request: RequestId, error: Option<ErrorCode>) {
    let (shared, now) = (&ctx.shared, ctx.now.moment);
    let Some(trace) = hosted.traces.answered(request, hosted.replica.may_defer_writes(), now) else {
        return;
    };
    if shared.slow_log.is_slow(trace.total()) {
        shared.metrics.slow_produces.add(1);
        shared.slow_log.produce(&hosted.name, &trace, ctx.acknowledging, error);
    }
    trace.export(&shared.clock, &hosted.name, error);
}

fn alter_partition(ctx: &Context, hosted: &Hosted, alter: AlterPartition) -> Option<Event> {
    ctx.shared.metrics.isr_proposals.add(1);
    tracing::debug!(partition = &*hosted.name, isr = ?alter.isr, "proposing an ISR change");
    if let Some(view) = hosted.replica.partition_view() {
        let changes = &ctx.shared.to_controller.isr_changes;
        changes.note(hosted.id, &view.isr, &alter.isr);
    }
    let replaced = ctx.shared.to_controller.requests.alter(hosted.id, alter)?;
    let outcome = AlterOutcome::NotDecided;
    Some(Event::AlterPartitionAnswered {
        attempt: replaced.attempt,
        outcome,
    })
}

fn ask_to_be_replaced(ctx: &Context, hosted: &Hosted, leader_epoch: LeaderEpoch, reason: ReplaceReason) {
    let Some(view) = hosted.replica.partition_view() else {
        return;
    };
    let Some(isr) = view.successors(ctx.shared.config.node, reason) else {
        tracing::warn!(
            partition = &*hosted.name,
            ?reason,
            "this broker cannot be replaced as leader: no other replica is in sync"
        );
        return;
    };
    if reason == ReplaceReason::Unreachable {
        tracing::warn!(
            partition = &*hosted.name,
            "no follower can reach this leader, so it asks to be replaced; check the firewall and MTU of its gRPC port"
        );
    } else {
        tracing::warn!(partition = &*hosted.name, ?reason, "asking to be replaced as leader");
    }
    let request = ReplaceRequest {
        leader_epoch,
        partition_epoch: view.partition_epoch,
        isr,
        reason,
    };
    ctx.shared.to_controller.requests.replace(hosted.id, request);
}

fn role_changed(ctx: &Context, hosted: &Hosted, role: Role) {
    tracing::debug!(partition = &*hosted.name, ?role, "the role has changed");
    ctx.shared.hosting.roles.set(hosted.id, role);
}

fn raise(ctx: &Context, hosted: &Hosted, alarm: Alarm) {
    ctx.shared.metrics.alarms.add(1);
    if alarm == Alarm::DiskFailed {
        ctx.shared.metrics.disk_failures.add(1);
    }
    tracing::error!(partition = &*hosted.name, ?alarm, "a replica needs attention");
}
