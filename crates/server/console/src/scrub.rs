//! Each broker's scrub and damaged segments.

use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use klamm_client::Client;
use klamm_client::admin::SegmentDamage;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::offsets::BROKER_TIMEOUT;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new().route("/api/scrub", get(list))
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let (down, live): (Vec<_>, Vec<_>) = admin
        .describe_cluster()
        .await?
        .brokers
        .into_iter()
        .partition(|broker| broker.fenced);
    let mut silent: Vec<i32> = down.iter().map(|broker| broker.id.0).collect();
    let answers = join_all(
        live.iter()
            .map(|broker| timeout(BROKER_TIMEOUT, admin.describe_scrub(broker.id))),
    )
    .await;
    let mut rows = Vec::new();
    for (broker, answer) in live.iter().zip(answers) {
        match answer {
            Ok(Ok(status)) => rows.push(json!({
                "broker": broker.id.0,
                "is_on": status.interval.is_some(),
                "is_overdue": status.is_overdue,
                "age_ms": status.last_pass.map(|age| age.as_millis() as u64),
                "found": status.segments_found,
                "repaired": status.segments_repaired,
                "damaged": status.damaged_segments,
                "damage": status.damage.iter().map(describe).collect::<Value>(),
            })),
            Ok(Err(error)) if error.code().is_some_and(|code| !code.is_retriable()) => {
                return Err(needs("Describe")(error));
            }
            _ => silent.push(broker.id.0),
        }
    }
    Ok(Json(json!({"brokers": rows, "silent": silent})))
}

fn describe(damage: &SegmentDamage) -> String {
    let state = damage.obstacle.as_deref().unwrap_or("the repair is in progress");
    format!("{damage} of {}-{}: {state}", damage.topic, damage.partition)
}
