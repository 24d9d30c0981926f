//! The controller's plan and its decisions. A preview is a GET request, so a read-only console can show one.

use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::admin::{BrokerLoad, Plan, PlanGoal, PlanRate};
use klamm_client::{Client, ErrorCode, NodeId};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Shared;
use crate::input::{Asked, Long, Posted};
use crate::reassignments::ids;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/plan", get(current).post(execute).patch(control))
        .route("/api/plan/preview", get(preview))
        .route("/api/decisions", get(decisions))
}

#[derive(Deserialize)]
struct Wanted {
    goal: String,
    broker: Option<i32>,
    topic: Option<String>,
    factor: Option<i16>,
    directory: Option<String>,
    rate: Option<u64>,
}

impl Wanted {
    fn goal(&self) -> Result<PlanGoal, Refusal> {
        match (self.goal.as_str(), self.broker, self.topic.clone().zip(self.factor)) {
            ("balance", ..) => Ok(PlanGoal::Balance),
            ("remove", Some(broker), _) => Ok(PlanGoal::RemoveBroker(NodeId(broker))),
            ("remove-role", Some(broker), _) => Ok(PlanGoal::RemoveBrokerRole(NodeId(broker))),
            ("drain", Some(broker), _) => Ok(PlanGoal::DrainDirectory {
                broker: NodeId(broker),
                path: self.directory.clone().unwrap_or_default(),
            }),
            ("replicate", _, Some((topic, replication_factor))) => Ok(PlanGoal::ReplicationFactor {
                topic,
                replication_factor,
            }),
            _ => Err(Refusal::bad(
                "The goal must be balance, remove or remove-role with a broker, drain with a broker and a directory, or \
                 replicate with a topic and a factor",
            )),
        }
    }
}

fn rate(bytes_per_second: Option<u64>) -> PlanRate {
    bytes_per_second.map_or(PlanRate::Default, PlanRate::BytesPerSecond)
}

async fn current(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let plan = client.admin().current_plan().await.map_err(needs("Describe"))?;
    Ok(Json(json!({"plan": plan.as_ref().map(to_json)})))
}

async fn preview(Extension(client): Extension<Client>, asked: Asked) -> Result<Json<Value>, Refusal> {
    let wanted = Wanted {
        goal: asked.read("goal")?.unwrap_or_default(),
        broker: asked.read("broker")?,
        topic: asked.read("topic")?,
        factor: asked.read("factor")?,
        directory: asked.read("directory")?,
        rate: asked.read("rate")?,
    };
    let plan = client.admin().preview_plan(&wanted.goal()?, rate(wanted.rate)).await;
    Ok(Json(to_json(&plan.map_err(needs("Describe"))?)))
}

async fn execute(Extension(client): Extension<Client>, Posted(wanted): Posted<Wanted>) -> Result<Json<Value>, Refusal> {
    let plan = client.admin().execute_plan(&wanted.goal()?, rate(wanted.rate)).await;
    Ok(Json(to_json(&plan.map_err(needs("Alter"))?)))
}

#[derive(Deserialize)]
struct Control {
    /// The plan that the page showed. A dialog may stay open while another plan starts.
    id: Long,
    action: Action,
    rate: Option<u64>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Action {
    Pause,
    Resume,
    Cancel,
    Rate,
}

async fn control(
    Extension(client): Extension<Client>,
    Posted(control): Posted<Control>,
) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let current = admin.current_plan().await.map_err(needs("Describe"))?;
    if current.is_none_or(|plan| plan.id != control.id.0 || !plan.state.is_active()) {
        return Err(Refusal::conflict(
            ErrorCode::NoReassignmentInProgress,
            "This plan has ended",
        ));
    }
    let plan = match control.action {
        Action::Pause => admin.pause_plan().await,
        Action::Resume => admin.resume_plan().await,
        Action::Cancel => admin.cancel_plan().await,
        Action::Rate => admin.set_plan_rate(rate(control.rate)).await,
    };
    Ok(Json(to_json(&plan.map_err(needs("Alter"))?)))
}

/// Newest first.
async fn decisions(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let all = client.admin().plan_decisions().await.map_err(needs("Describe"))?;
    let rows = all
        .iter()
        .rev()
        .map(|one| json!({"at": one.at_ms, "action": one.action, "reason": one.reason}));
    Ok(Json(json!({"decisions": rows.collect::<Vec<_>>()})))
}

fn to_json(plan: &Plan) -> Value {
    let moves = plan.moves.iter().map(|one| {
        json!({
            "topic": one.topic,
            "partition": one.partition.0,
            "from": ids(&one.from),
            "to": ids(&one.to),
            "bytes": one.bytes.to_string(),
            "bytesDone": one.bytes_done.to_string(),
            "started": one.started,
            "reason": one.reason,
        })
    });
    let load = |of: BrokerLoad| json!({"replicas": of.replicas, "leaders": of.leaders, "bytes": of.bytes.to_string()});
    let brokers = plan
        .brokers
        .iter()
        .map(|one| json!({"id": one.id.0, "before": load(one.before), "after": load(one.after)}));
    json!({
        "id": Long(plan.id),
        "goal": plan.goal.to_string(),
        "automatic": plan.automatic,
        "state": plan.state.to_string(),
        "rate": plan.rate.map(|rate| rate.to_string()),
        "startedAt": plan.started_at_ms,
        "movesTotal": plan.moves_total,
        "movesDone": plan.moves_done,
        "bytesTotal": plan.bytes_total.to_string(),
        "bytesDone": plan.bytes_done.to_string(),
        "secondsLeft": plan.time_left.map(|left| left.as_secs_f64().ceil()),
        "message": plan.message,
        "warnings": plan.warnings,
        "moves": moves.collect::<Vec<_>>(),
        "brokers": brokers.collect::<Vec<_>>(),
    })
}
