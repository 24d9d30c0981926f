//! The problems with brokers, disks, backups, replicas, queues and mirrors that `klamm doctor` reports too.

use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::Client;
use klamm_client::admin::{BrokerHealth, ProblemArea, Severity};
use serde_json::{Value, json};

use crate::Shared;
use crate::cluster::health;
use crate::refusal::Refusal;

/// Further problems are only counted.
const LISTED_MAX: usize = 100;

pub fn routes() -> Router<Shared> {
    Router::new().route("/api/problems", get(list))
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let (problems, health) = tokio::join!(admin.find_problems(), health(&admin));
    let problems = problems?;
    let rows = problems.iter().map(|problem| {
        let severity = match problem.severity {
            Severity::Critical => "critical",
            Severity::Warning => "warning",
            Severity::Unchecked => "unchecked",
        };
        json!({
            "area": problem.area.noun(),
            "name": problem.name,
            "severity": severity,
            "text": problem.text,
            "advice": problem.advice,
        })
    });
    let mut rows: Vec<Value> = health.iter().filter_map(of_broker).chain(rows).collect();
    rows.sort_by_key(|row| row["severity"] != "critical");
    let total = rows.len();
    rows.truncate(LISTED_MAX);
    Ok(Json(json!({"total": total, "problems": rows})))
}

/// `None` unless the broker is slow or demoted.
fn of_broker(health: &BrokerHealth) -> Option<Value> {
    let (broker, summary) = (health.broker, health.summary.as_ref()?);
    let step = match health.demotion() {
        Some(_) => format!("`klamm cluster undemote {broker}` ends the demotion"),
        None => format!("`klamm cluster demote {broker} --leave-isr` lets the other nodes work without it"),
    };
    Some(json!({
        "area": ProblemArea::Broker.noun(),
        "name": broker.to_string(),
        "severity": if health.is_slow { "critical" } else { "warning" },
        "text": format!("it {summary}"),
        "advice": format!("`klamm doctor` says what to check; {step}"),
    }))
}
