//! The changes that ManagePlan has made.

use klamm_metadata_records::metadata::GoalKind;
use klamm_metadata_records::requests::PlanAction;
use klamm_wire::ManagePlanRequest;

use super::{Change, Changes, Exchange, cluster, short};

pub(super) fn manage_plan(exchange: &Exchange) -> Changes {
    let asked: ManagePlanRequest<'_> = exchange.asked()?;
    let action = match PlanAction::try_from(i32::from(asked.action)) {
        Ok(PlanAction::Execute) => "start plan",
        Ok(PlanAction::Pause) => "pause plan",
        Ok(PlanAction::Resume) => "resume plan",
        Ok(PlanAction::SetRate) => "change plan rate",
        Ok(PlanAction::Cancel) => "cancel plan",
        _ => return Ok(Vec::new()),
    };
    let goal = match GoalKind::try_from(i32::from(asked.goal)) {
        Ok(GoalKind::Balance) => Some("balance".to_owned()),
        Ok(GoalKind::RemoveBroker) => Some(format!("remove broker {}", asked.broker_id)),
        Ok(GoalKind::RemoveBrokerRole) => Some(format!("remove broker {} but keep its vote", asked.broker_id)),
        Ok(GoalKind::ReplicationFactor) => Some(format!(
            "replication factor {} for {}",
            asked.replication_factor,
            short(asked.topic)
        )),
        Ok(GoalKind::DrainDirectory) => Some(format!(
            "drain {} of broker {}",
            short(asked.directory),
            asked.broker_id
        )),
        _ => None,
    };
    let answered = exchange.answered::<ManagePlanRequest<'_>>()?;
    let plan = answered
        .plans
        .iter()
        .map(|plan| format!("plan {}, rate {}", plan.plan_id, plan.rate));
    let change = Change::new(action, cluster()).with(plan.chain(goal));
    Ok(change.after(answered.error_code).into_iter().collect())
}
