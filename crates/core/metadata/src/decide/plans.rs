//! Applies the steps of `klamm-planner`. The planner works from an older image, so every step is checked again here.
//! A plan and the reassignments that it starts are written in the same entry.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, Plan, PlanDecision, PlanMove, PlanState, RemovedBroker};
use klamm_metadata_records::node_ids;
use klamm_metadata_records::requests::{UpdatePlanReply, UpdatePlanRequest};
use klamm_types::{ErrorCode, NodeId};

use super::broker_configs::add_cordon;
use super::brokers::{change_broker, unregister};
use super::directories::{clear_target, rebuild, set_target};
use super::elections::elect_preferred;
use super::leadership::read_partition;
use super::moves::{cancel_move, start_move};
use super::overlay::{Overlay, Refusal, Why, error_fields};
use crate::image::directory_bytes;

pub(super) fn update_plan(overlay: &mut Overlay, request: &UpdatePlanRequest) -> UpdatePlanReply {
    let (error_code, error_message) = error_fields(&update(overlay, request));
    UpdatePlanReply {
        error_code,
        error_message,
    }
}

/// A recovered snapshot may contain a plan that has been cancelled since, so an operator must resume the plan.
pub(super) fn pause_after_recovery(overlay: &mut Overlay) {
    if let Some(mut plan) = overlay.image().active_plan().cloned() {
        plan.set_state(PlanState::Paused);
        record(
            overlay,
            plan.id,
            "paused the plan",
            "the quorum was recovered from older metadata",
        );
        store(overlay, plan);
    }
}

fn update(overlay: &mut Overlay, request: &UpdatePlanRequest) -> Result<(), Refusal> {
    if let Some(reason) = overlay.image().lacks_operations("plans") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, reason));
    }
    if request.revision != overlay.image().plan_revision() {
        return Err(Refusal::new(
            ErrorCode::InvalidUpdateVersion,
            "the plan has changed in the meantime; retry",
        ));
    }
    if let Some(broker) = request.remove_broker {
        remove(overlay, NodeId(broker))?;
    }
    if let Some(plan) = &request.plan {
        end_replaced(overlay, plan.id);
    }
    for decision in &request.decisions {
        record(overlay, decision.plan, &decision.action, &decision.reason);
    }
    let Some(mut plan) = request.plan.clone() else {
        return Ok(());
    };
    cancel(overlay, &mut plan, &request.cancel);
    for planned in &request.start {
        if let Err(refusal) = start(overlay, &mut plan, planned) {
            plan.message = format!("a move was refused: {}", refusal.text);
        }
    }
    for partition in &request.elect {
        if let Ok(key) = read_partition(&partition.topic_id, partition.partition) {
            // If the preferred replica cannot lead now, the periodic leader rebalance elects it later.
            drop(elect_preferred(overlay, key));
        }
    }
    let is_new_wait = overlay
        .image()
        .active_plan()
        .is_none_or(|before| before.message != plan.message);
    if plan.is_active() && !plan.message.is_empty() && is_new_wait {
        record(overlay, plan.id, "the plan is waiting", &plan.message);
    }
    if let Some((broker, directory)) = overlay.image().drained_directory()
        && plan.state() == PlanState::Done
    {
        let directory = overlay
            .image()
            .broker(broker)
            .and_then(|state| state.directory(directory));
        if let Some(path) = directory.filter(|one| !one.offline).map(|one| one.path.clone()) {
            add_cordon(overlay, broker, &path);
        }
    }
    store(overlay, plan);
    Ok(())
}

/// Ends the active plan if another plan takes over its moves.
fn end_replaced(overlay: &mut Overlay, successor: i64) {
    if let Some(mut plan) = overlay
        .image()
        .active_plan()
        .filter(|plan| plan.id != successor)
        .cloned()
    {
        plan.set_state(PlanState::Cancelled);
        plan.moves.clear();
        plan.message = format!("plan {successor} replaced it");
        record(overlay, plan.id, "cancelled the automatic plan", &plan.message);
        store(overlay, plan);
    }
}

fn start(overlay: &mut Overlay, plan: &mut Plan, planned: &PlanMove) -> Result<(), Refusal> {
    let key = planned.key();
    let is_own = plan.moves.iter().any(|started| started.key() == key);
    let unchanged = overlay.image().partition(key.topic, key.partition).filter(|state| {
        state.leader.is_some() && state.is_moving() == is_own && state.target() == node_ids(&planned.from)
    });
    let Some(state) = unchanged else { return Ok(()) };
    let from = state.original().iter().map(|id| id.0).collect();
    match planned.within_broker() {
        Some((broker, _)) if is_own || !state.replicas.contains(&broker) => return Ok(()),
        Some((broker, directory)) if overlay.image().is_replica_offline(state, broker) => {
            rebuild(overlay, key, broker, directory)?;
        }
        Some((broker, directory)) => set_target(overlay, key, broker, directory)?,
        None => start_between_brokers(overlay, plan.id, planned)?,
    }
    plan.moves.retain(|started| started.key() != key);
    plan.moves.push(PlanMove {
        from,
        ..planned.clone()
    });
    Ok(())
}

fn start_between_brokers(overlay: &mut Overlay, plan: i64, planned: &PlanMove) -> Result<(), Refusal> {
    let key = planned.key();
    let state = overlay.image().partition(key.topic, key.partition);
    let is_new = |broker: &NodeId| state.is_some_and(|state| !state.replicas.contains(broker));
    let arrivals: Vec<_> = planned.destinations().filter(|(broker, _)| is_new(broker)).collect();
    for &(broker, directory) in &arrivals {
        // If the directory has just failed, the usual placement chooses another one.
        drop(set_target(overlay, key, broker, directory));
    }
    let evidence = format!("plan {plan}: {}", planned.reason);
    let outcome = start_move(overlay, key, &node_ids(&planned.to), &evidence);
    for (broker, _) in arrivals {
        clear_target(overlay, key, broker);
    }
    outcome
}

fn cancel(overlay: &mut Overlay, plan: &mut Plan, moves: &[PlanMove]) {
    let evidence = format!("plan {} was cancelled", plan.id);
    let mut refused = false;
    for started in moves {
        let key = started.key();
        if let Some((broker, directory)) = started.within_broker() {
            let target = overlay.image().directory_target(key, broker);
            if target.is_some_and(|target| target.directory == directory) {
                clear_target(overlay, key, broker);
            }
            continue;
        }
        let state = overlay.image().partition(key.topic, key.partition);
        if state.is_some_and(|state| state.is_moving() && state.target() == node_ids(&started.to)) {
            refused |= cancel_move(overlay, key, &evidence).is_err();
        }
    }
    if refused {
        plan.message
            .push_str("; some moves continue, because too few of their original replicas are in sync");
    }
}

/// Unregisters an empty broker, even a live one, and bars its directories from registering again.
fn remove(overlay: &mut Overlay, id: NodeId) -> Result<(), Refusal> {
    if overlay
        .image()
        .partitions()
        .any(|(_, _, state)| state.replicas.contains(&id))
    {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("broker {id} still has replicas"),
        ));
    }
    let directories = overlay
        .image()
        .broker(id)
        .map(|broker| directory_bytes(&broker.directories));
    if overlay.image().is_alive(id) {
        let why = Why::new(Cause::Unregistered, "a plan has emptied the broker").about(id);
        change_broker(overlay, id, why, |change| change.fenced = true);
    }
    if directories.is_some() {
        unregister(overlay, id)?;
    }
    overlay.write(Record::RemovedBroker(RemovedBroker {
        broker: id.0,
        directories: directories.unwrap_or_default(),
    }));
    Ok(())
}

fn store(overlay: &mut Overlay, mut plan: Plan) {
    let before = overlay.image().latest_plan();
    if before == Some(&plan) {
        return;
    }
    plan.changed_at_ms = overlay.now().0;
    if before.is_none_or(|before| before.id != plan.id) {
        plan.started_at_ms = plan.changed_at_ms;
    }
    plan.revision = overlay.image().plan_revision() + 1;
    overlay.write(Record::Plan(plan));
}

fn record(overlay: &mut Overlay, plan: i64, action: &str, reason: &str) {
    tracing::info!(plan, reason, "{action}");
    overlay.write(Record::PlanDecision(PlanDecision {
        at_ms: overlay.now().0,
        plan,
        action: action.to_owned(),
        reason: reason.to_owned(),
    }));
}
