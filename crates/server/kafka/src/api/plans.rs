//! ManagePlan (20000), which only Klamm has: previews, starts and controls plans. The active controller answers, except
//! for the list of decisions, which every broker has in its image.
//!
//! Plans use a Kafka API to share the logins, ACLs and audit log. ApiVersions lists that API only for Klamm's client.

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata_records::metadata::{BrokerStep, Goal, Plan, PlanDecision};
use klamm_metadata_records::requests::{self, BrokerOutlook, ManagePlanReply, MoveProgress, PlanAction};
use klamm_types::ErrorCode;
use klamm_wire::manage_plan_response::{BrokerData, DecisionData, MoveData, PlanData};
use klamm_wire::{ManagePlanRequest, ManagePlanResponse};

use super::controller::submit_within;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};

const TOPIC_BYTES_MAX: usize = 249;
const PATH_BYTES_MAX: usize = 4096;

pub(crate) async fn manage(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ManagePlanRequest<'_> = request.decode(&body)?;
    let outcome = match check(client, &asked) {
        Ok(PlanAction::ListDecisions) => return list_decisions(&client.image(), request),
        // No plan can exist yet, and the controller may be too old to know the request.
        Ok(PlanAction::Describe) if !client.image().has_operations() => Ok(ManagePlanReply::default()),
        Ok(action) => submit_within(client, to_controller(action, &asked), asked.timeout_ms).await,
        Err(error) => Err(error),
    };
    match outcome {
        Ok(reply) => request.answer(&ManagePlanResponse {
            error_code: i16::try_from(reply.error_code).unwrap_or(ErrorCode::UnknownServerError.code()),
            error_message: Some(&reply.error_message),
            plans: reply.plan.iter().filter_map(|plan| plan_data(plan, &reply)).collect(),
            ..Default::default()
        }),
        Err(error) => request.answer(&ManagePlanResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        }),
    }
}

fn check(client: &Client, asked: &ManagePlanRequest<'_>) -> Result<PlanAction, RequestError> {
    let refuse = |code, message| Err(RequestError { code, message });
    let Ok(action) = PlanAction::try_from(i32::from(asked.action)) else {
        return refuse(ErrorCode::InvalidRequest, format!("unknown action {}", asked.action));
    };
    let operation = match action {
        PlanAction::Describe | PlanAction::Preview | PlanAction::ListDecisions => Operation::Describe,
        _ => Operation::Alter,
    };
    client.access().check(operation, Resource::Cluster)?;
    if asked.rate < -1 {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("the rate {} is negative", asked.rate),
        );
    }
    if asked.topic.len() > TOPIC_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("the topic name is longer than {TOPIC_BYTES_MAX} bytes"),
        );
    }
    if asked.directory.len() > PATH_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("the directory's path is longer than {PATH_BYTES_MAX} bytes"),
        );
    }
    match client.image().lacks_operations("plans") {
        Some(reason) if !matches!(action, PlanAction::Describe | PlanAction::ListDecisions) => {
            refuse(ErrorCode::UnsupportedVersion, reason)
        }
        _ => Ok(action),
    }
}

fn to_controller(action: PlanAction, asked: &ManagePlanRequest<'_>) -> requests::ManagePlanRequest {
    requests::ManagePlanRequest {
        action: action.into(),
        goal: Some(Goal {
            kind: asked.goal.into(),
            broker: asked.broker_id,
            topic: asked.topic.to_owned(),
            replication_factor: asked.replication_factor.into(),
            directory: asked.directory.to_owned(),
        }),
        rate: u64::try_from(asked.rate).ok(),
        plan: asked.plan_id,
        token: rand::random(),
    }
}

fn list_decisions(image: &Image, request: &Request) -> Answer {
    let handovers = image.broker_history().filter_map(|(broker, entry)| {
        let (action, reason) = match entry.step {
            BrokerStep::DiskFull => (
                format!("moved leaderships off broker {broker} where possible"),
                "its disk is full",
            ),
            BrokerStep::DiskFreed => (
                format!("allowed broker {broker} to lead again"),
                "its disk has free space",
            ),
            _ => return None,
        };
        Some(PlanDecision {
            at_ms: entry.reason.at.0,
            plan: 0,
            action,
            reason: reason.to_owned(),
        })
    });
    let mut decisions: Vec<_> = image.plan_decisions().cloned().chain(handovers).collect();
    decisions.sort_by_key(|decision| decision.at_ms);
    let decisions = decisions.iter().map(|decision| DecisionData {
        at_ms: decision.at_ms,
        plan_id: decision.plan,
        action: &decision.action,
        reason: &decision.reason,
    });
    request.answer(&ManagePlanResponse {
        decisions: decisions.collect(),
        ..Default::default()
    })
}

fn plan_data<'a>(plan: &'a Plan, reply: &'a ManagePlanReply) -> Option<PlanData<'a>> {
    let goal = plan.goal.as_ref()?;
    Some(PlanData {
        plan_id: plan.id,
        goal: goal.kind() as i8,
        broker_id: goal.broker,
        topic: &goal.topic,
        directory: &goal.directory,
        replication_factor: i16::try_from(goal.replication_factor).unwrap_or(i16::MAX),
        automatic: plan.automatic,
        state: plan.state() as i8,
        rate: signed(plan.rate),
        started_at_ms: plan.started_at_ms,
        moves_total: signed(reply.moves_total),
        moves_done: signed(plan.moves_done),
        bytes_total: signed(reply.bytes_total),
        bytes_done: signed(reply.bytes_done),
        time_left_ms: reply.time_left_ms.map_or(-1, signed),
        message: &plan.message,
        warnings: reply.warnings.iter().map(String::as_str).collect(),
        moves: reply.moves.iter().map(move_data).collect(),
        brokers: reply.brokers.iter().map(broker_data).collect(),
    })
}

fn move_data(progress: &MoveProgress) -> MoveData<'_> {
    MoveData {
        topic: &progress.topic,
        partition_index: progress.partition,
        from_replicas: progress.from.clone(),
        to_replicas: progress.to.clone(),
        bytes_total: signed(progress.bytes),
        bytes_done: signed(progress.bytes_done),
        started: progress.started,
        reason: &progress.reason,
    }
}

fn broker_data(outlook: &BrokerOutlook) -> BrokerData<'_> {
    let (before, after) = (outlook.before.unwrap_or_default(), outlook.after.unwrap_or_default());
    BrokerData {
        broker_id: outlook.broker,
        rack: outlook.rack.as_deref(),
        capacity_bytes: signed(outlook.capacity_bytes),
        replicas_before: signed(before.replicas),
        replicas_after: signed(after.replicas),
        leaders_before: signed(before.leaders),
        leaders_after: signed(after.leaders),
        bytes_before: signed(before.bytes),
        bytes_after: signed(after.bytes),
    }
}

fn signed(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
