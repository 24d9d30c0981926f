//! The problems with disks, backups, replicas, queues and mirrors that `klamm doctor` reports too.

use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::Client;
use klamm_client::admin::Severity;
use serde_json::{Value, json};

use crate::Shared;
use crate::refusal::Refusal;

/// Further problems are only counted.
const LISTED_MAX: usize = 100;

pub fn routes() -> Router<Shared> {
    Router::new().route("/api/problems", get(list))
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let problems = client.admin().find_problems().await?;
    let rows = problems.iter().take(LISTED_MAX).map(|problem| {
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
    Ok(Json(
        json!({"total": problems.len(), "problems": rows.collect::<Value>()}),
    ))
}
