//! The disks of all brokers, the tiers of a topic, and the state of the backups.

use axum::extract::Path;
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use klamm_client::Client;
use klamm_client::admin::{Admin, ClusterBroker, Disk, PartitionTiers};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::input::Long;
use crate::offsets::BROKER_TIMEOUT;
use crate::refusal::{Refusal, needs};

const POINTS_MAX: usize = 5000;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/disks", get(disks))
        .route("/api/topics/{name}/tiers", get(tiers))
        .route("/api/backups", get(backups).post(request_point))
        .route("/api/backups/points", get(points))
}

async fn disks(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let brokers = admin.describe_cluster().await?.brokers;
    let (mut rows, mut silent) = (Vec::new(), Vec::new());
    let answers = join_all(brokers.iter().map(|broker| disks_of(&admin, broker))).await;
    for (broker, answer) in brokers.iter().zip(answers) {
        match answer? {
            Some(disks) => rows.extend(disks.iter().map(|disk| disk_summary(broker, disk))),
            None => silent.push(broker.id.0),
        }
    }
    Ok(Json(json!({"disks": rows, "silent": silent})))
}

/// `None` if the broker does not answer.
async fn disks_of(admin: &Admin, broker: &ClusterBroker) -> Result<Option<Vec<Disk>>, Refusal> {
    if broker.fenced {
        return Ok(None);
    }
    match timeout(BROKER_TIMEOUT, admin.describe_disks(broker.id)).await {
        Ok(Err(error)) if error.code().is_some_and(|code| !code.is_retriable()) => Err(needs("Describe")(error)),
        answer => Ok(answer.ok().and_then(Result::ok)),
    }
}

fn disk_summary(broker: &ClusterBroker, disk: &Disk) -> Value {
    json!({
        "broker": broker.id.0,
        "path": disk.path,
        "failure": disk.failure.as_ref().map(|failure| &failure.reason),
        "cordoned": disk.cordoned,
        "saturated": disk.is_saturated(),
        "disk": disk.total_bytes.zip(disk.usable_bytes).map(crate::cluster::disk_row),
        "replicas": disk.replicas.len(),
        "arriving": disk.future_replicas.len(),
        "bytes": disk.bytes().to_string(),
    })
}

async fn tiers(Extension(client): Extension<Client>, Path(name): Path<String>) -> Result<Json<Value>, Refusal> {
    let partitions = client.admin().describe_tiers(&name).await.map_err(needs("Describe"))?;
    let row = |tiers: &PartitionTiers| {
        let offsets = tiers.offsets.map(|offsets| {
            json!({
                "start": Long(offsets.log_start.0),
                "localStart": Long(offsets.local_start.0),
                "tieredEnd": offsets.tiered_end.map(|end| Long(end.0)),
                "end": Long(offsets.high_watermark.0),
                "waiting": offsets.waiting().to_string(),
            })
        });
        json!({
            "partition": tiers.partition.0,
            "offsets": offsets,
            "localBytes": tiers.local_bytes.map(|bytes| bytes.to_string()),
            "tieredBytes": tiers.tiered_bytes.map(|bytes| bytes.to_string()),
        })
    };
    Ok(Json(
        json!({"partitions": partitions.iter().map(row).collect::<Value>()}),
    ))
}

async fn backups(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let status = client.admin().backup_status().await.map_err(needs("Describe"))?;
    let newest = status.newest.map(|point| {
        json!({
            "at": point.time.0,
            "durationMs": point.duration.as_millis(),
            "partitions": point.partitions,
            "bytes": point.bytes.to_string(),
        })
    });
    Ok(Json(json!({
        "maxLossMs": status.max_loss.map(|time| time.as_millis()),
        "retentionMs": status.retention.map(|time| time.as_millis()),
        "possibleLossMs": status.possible_loss.map(|time| time.as_millis()),
        "isLate": status.is_late(),
        "problem": status.problem,
        "bytesUploaded": status.bytes_uploaded.to_string(),
        "bytesLeft": status.bytes_left.to_string(),
        "newest": newest,
        "excludedTopics": status.excluded_topics,
        "bucket": status.bucket_url,
        "generation": status.generation,
        "verifiedAt": status.verified_at.map(|at| at.0),
        "damage": status.damage,
        "conflict": status.conflict,
        "inheritedBytes": status.inherited.iter().map(|topic| topic.bytes).sum::<u64>().to_string(),
    })))
}

async fn points(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let points = client.admin().list_restore_points().await.map_err(needs("Describe"))?;
    let rows = points
        .iter()
        .take(POINTS_MAX)
        .map(|point| json!({"number": point.round.to_string(), "at": point.time.0, "isBroken": point.is_broken, "isDisputed": point.is_disputed}));
    Ok(Json(json!({"points": rows.collect::<Value>(), "total": points.len()})))
}

async fn request_point(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let request = client.admin().request_restore_point().await.map_err(needs("Alter"))?;
    Ok(Json(json!({"request": request.to_string()})))
}
