//! Reassignments in progress, and their effect on a partition's replication factor.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::routing::{delete, get};
use axum::{Extension, Json, Router};
use klamm_client::admin::{Admin, PartitionDescription, Reassignment, TopicDescription};
use klamm_client::{Client, NodeId, TopicPartition};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::offsets::BROKER_TIMEOUT;
use crate::refusal::{Refusal, needs};

/// Further reassignments are only counted.
const LISTED_MAX: usize = 1000;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/reassignments", get(list))
        .route("/api/reassignments/{topic}/{partition}", delete(cancel))
}

/// Tells replicas that are being added from replicas that have fallen behind.
#[derive(Default)]
pub struct Moving(BTreeMap<TopicPartition, Reassignment>);

impl Moving {
    /// Asks the cluster only if a replica is out of sync. Empty for a user who may not describe the cluster.
    pub async fn among(admin: &Admin, topics: &[TopicDescription]) -> Moving {
        let is_in_sync = |partition: &PartitionDescription| partition.isr.len() >= partition.replicas.len();
        if topics.iter().all(|topic| topic.partitions.iter().all(is_in_sync)) {
            return Moving::default();
        }
        let listed = timeout(BROKER_TIMEOUT, admin.list_partition_reassignments()).await;
        Moving(listed.ok().and_then(Result::ok).unwrap_or_default())
    }

    pub fn adding(&self, topic: &TopicDescription, partition: &PartitionDescription) -> &[NodeId] {
        if self.0.is_empty() {
            return &[];
        }
        let key = TopicPartition::new(topic.name.as_str(), partition.partition);
        self.0.get(&key).map_or(&[], |reassignment| &reassignment.adding)
    }

    pub fn replication_factor(&self, topic: &TopicDescription, partition: &PartitionDescription) -> usize {
        let adding = self.adding(topic, partition);
        partition.replicas.iter().filter(|node| !adding.contains(node)).count()
    }

    /// The number of under-replicated partitions in a topic.
    pub fn under_replicated(&self, topic: &TopicDescription) -> usize {
        let partitions = topic.partitions.iter();
        partitions
            .filter(|partition| partition.isr.len() < self.replication_factor(topic, partition))
            .count()
    }
}

pub fn ids(nodes: &[NodeId]) -> Vec<i32> {
    nodes.iter().map(|node| node.0).collect()
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let all = client
        .admin()
        .list_partition_reassignments()
        .await
        .map_err(needs("Describe"))?;
    let rows = all.iter().take(LISTED_MAX).map(|(key, reassignment)| {
        json!({
            "topic": &*key.topic,
            "partition": key.partition.0,
            "from": ids(&reassignment.original()),
            "to": ids(&reassignment.target()),
        })
    });
    Ok(Json(json!({"total": all.len(), "moves": rows.collect::<Vec<_>>()})))
}

async fn cancel(
    Extension(client): Extension<Client>,
    Path((topic, partition)): Path<(String, i32)>,
) -> Result<Json<Value>, Refusal> {
    let key = TopicPartition::new(topic, partition);
    client.admin().cancel_reassignment(&key).await.map_err(needs("Alter"))?;
    Ok(Json(json!({})))
}
