//! Transactions: those that are open come with their age and topics, and can be aborted.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures_util::{StreamExt, stream};
use klamm_client::admin::{TransactionDescription, TransactionListing, TransactionState};
use klamm_client::{Client, ErrorCode, TransactionalProducerConfig};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::input::Long;
use crate::messages::time;
use crate::offsets::BROKER_TIMEOUT;
use crate::refusal::{Refusal, needs};

/// Open transactions that are described, and how many at once.
const DESCRIBED_MAX: usize = 500;
const AT_ONCE: usize = 16;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/transactions", get(list))
        .route("/api/transactions/{id}/abort", post(abort))
}

fn is_open(state: &TransactionState) -> bool {
    use TransactionState::{Ongoing, PrepareAbort, PrepareCommit, Unknown};
    matches!(state, Ongoing | PrepareCommit | PrepareAbort | Unknown(_))
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let admin = client.admin();
    let listed = admin.list_transactions().await?;
    let open = listed
        .iter()
        .filter(|listed| is_open(&listed.state))
        .take(DESCRIBED_MAX);
    let described = open.map(|listed| async {
        let id = [listed.transactional_id.as_str()];
        let described = timeout(BROKER_TIMEOUT, admin.describe_transactions(&id)).await;
        described.ok()?.ok()?.pop()
    });
    let described: Vec<_> = described.collect();
    let described: Vec<_> = stream::iter(described).buffer_unordered(AT_ONCE).collect().await;
    let described = described.into_iter().flatten();
    let described = described
        .map(|found| (found.transactional_id.clone(), found))
        .collect::<BTreeMap<_, _>>();
    let rows = listed
        .iter()
        .map(|listed| row(listed, described.get(&listed.transactional_id)));
    Ok(Json(json!({"transactions": rows.collect::<Vec<_>>()})))
}

fn row(listed: &TransactionListing, described: Option<&TransactionDescription>) -> Value {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for partition in described.iter().flat_map(|described| &described.partitions) {
        topics.entry(&partition.topic).or_default().push(partition.partition.0);
    }
    let topics = topics
        .into_iter()
        .map(|(topic, partitions)| json!({"topic": topic, "partitions": partitions}));
    json!({
        "id": listed.transactional_id,
        "state": described.map_or(&listed.state, |described| &described.state).to_string(),
        "producerId": Long(listed.producer_id),
        "coordinator": described.map(|described| described.coordinator.0),
        "startedAt": described.and_then(|described| time(described.started_at?.0)),
        "topics": topics.collect::<Vec<_>>(),
    })
}

/// Takes over the transactional id, as a producer does that starts: the coordinator aborts the open transaction, and the
/// producer that had begun it can't go on.
async fn abort(Extension(client): Extension<Client>, Path(id): Path<String>) -> Result<Json<Value>, Refusal> {
    let described = client.admin().describe_transactions(&[&id]).await?;
    if !described.iter().any(|found| is_open(&found.state)) {
        let message = format!("The transactional id {id} has no open transaction");
        return Err(Refusal::conflict(ErrorCode::InvalidTxnState, message));
    }
    let config = TransactionalProducerConfig::new(id);
    drop(client.transactional_producer(config).await.map_err(needs("Write"))?);
    Ok(Json(json!({})))
}
