//! Mirrors of other clusters: their progress, pausing, the rate limit and promotion. The steps that can lose records are
//! left to `klamm mirror`.

use axum::extract::Path;
use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::Client;
use klamm_client::admin::{Mirror, NotCopied};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Shared;
use crate::input::Posted;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/mirrors", get(list))
        .route("/api/mirrors/{name}", get(status).patch(control))
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let mirrors = client.admin().list_mirrors().await.map_err(needs("Describe"))?;
    let names: Value = mirrors.into_iter().map(|mirror| mirror.name).collect();
    Ok(Json(json!({"mirrors": names})))
}

async fn status(Extension(client): Extension<Client>, Path(name): Path<String>) -> Result<Json<Value>, Refusal> {
    let mirror = client.admin().mirror_status(&name).await.map_err(needs("Describe"))?;
    Ok(Json(to_json(&mirror)))
}

#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "lowercase")]
enum Control {
    Pause,
    Resume,
    Rate {
        rate: Option<u64>,
    },
    Promote {
        #[serde(default, rename = "acceptOmissions")]
        accepts_omissions: bool,
    },
}

async fn control(
    Extension(client): Extension<Client>,
    Path(name): Path<String>,
    Posted(control): Posted<Control>,
) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let mirror = match control {
        Control::Pause => admin.pause_mirror(&name).await,
        Control::Resume => admin.resume_mirror(&name).await,
        Control::Rate { rate } => admin.set_mirror_rate(&name, rate).await,
        Control::Promote { accepts_omissions } => {
            if accepts_omissions {
                admin.promote_mirror_accepting_omissions(&name, None).await
            } else {
                admin.promote_mirror(&name, None).await
            }
        }
    };
    Ok(Json(to_json(&mirror.map_err(needs("Alter"))?)))
}

fn to_json(mirror: &Mirror) -> Value {
    let topics = mirror.topics.iter().map(|topic| {
        json!({
            "name": topic.name,
            "state": topic.state.to_string(),
            "failedOver": topic.failed_over,
            "lag": topic.lag().map(|lag| lag.to_string()),
            "rate": topic.bytes_per_second().to_string(),
            "secondsLeft": topic.time_left().map(|left| left.as_secs_f64().ceil()),
            "message": topic.message,
            "obstacle": topic.partitions.iter().find_map(|partition| partition.obstacle.as_ref()),
        })
    });
    let item = |item: &NotCopied| json!({"kind": item.kind, "name": item.name, "reason": item.reason, "blocksPromotion": item.blocks_promotion});
    json!({
        "name": mirror.name,
        "from": mirror.bootstrap_servers,
        "pattern": mirror.topic_pattern,
        "excludePattern": mirror.exclude_pattern,
        "rateLimit": mirror.rate.map(|rate| rate.to_string()),
        "paused": mirror.paused,
        "closed": mirror.closed,
        "error": mirror.error,
        "topics": topics.collect::<Value>(),
        "notCopied": mirror.not_copied.iter().map(item).collect::<Value>(),
        "warnings": mirror.warnings.iter().map(item).collect::<Value>(),
    })
}
