//! Topics: names at once, sizes for those that somebody looks at, and changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::extract::Path;
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use klamm_client::admin::{
    Admin, DeleteBefore, DiskReplica, MirrorState, NewTopic, OffsetSpec, PartitionDescription, TopicDescription,
};
use klamm_client::{Client, ErrorCode, Offset, PartitionId, TopicPartition};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::input::{Asked, Long, Posted};
use crate::messages::time;
use crate::offsets::{self, BROKER_TIMEOUT, Led, leaders};
use crate::reassignments::{Moving, ids};
use crate::refusal::{Refusal, needs};

/// Whose sizes are asked for at once.
const SIZES_MAX: usize = 100;
/// Partitions whose records are deleted at once.
const DELETIONS_MAX: usize = 1000;
const DELETIONS_AT_ONCE: usize = 16;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/topics", get(list).post(create))
        .route("/api/topics/{topic}", get(describe_or_sizes).delete(delete))
        .route("/api/topics/{topic}/partitions", post(add_partitions))
        .route("/api/topics/{topic}/delete-records", post(delete_records))
}

/// A topic in the list.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Row<'t> {
    pub name: &'t str,
    pub internal: bool,
    pub partitions: usize,
    pub replicas: usize,
    pub offline: usize,
    pub out_of_sync: usize,
}

/// Nothing is asked for each topic, so that thousands of them appear at once.
pub async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let topics = client.admin().describe_all_topics().await?;
    let moving = Moving::among(&client.admin(), &topics).await;
    let rows: Vec<Row<'_>> = topics.iter().map(|topic| row(topic, &moving)).collect();
    Ok(Json(json!({"topics": rows})))
}

fn row<'t>(topic: &'t TopicDescription, moving: &Moving) -> Row<'t> {
    let partitions = &topic.partitions;
    Row {
        name: &topic.name,
        internal: is_internal(topic),
        partitions: partitions.len(),
        replicas: partitions
            .iter()
            .map(|partition| moving.replication_factor(topic, partition))
            .max()
            .unwrap_or(0),
        offline: partitions.iter().filter(|partition| is_offline(partition)).count(),
        out_of_sync: moving.under_replicated(topic),
    }
}

/// Brokers report the schema registry's topic as an ordinary one, so that clients can mirror it.
fn is_internal(topic: &TopicDescription) -> bool {
    topic.internal || topic.name == "_schemas"
}

pub fn is_offline(partition: &PartitionDescription) -> bool {
    partition.leader.is_none()
}

/// The topic, if it exists and may be seen. Never creates it.
pub async fn must_exist(client: &Client, topic: &str) -> Result<TopicDescription, Refusal> {
    let found = client.admin().describe_topic(topic).await;
    found.map_err(|error| Refusal::from(error).hidden())
}

/// What the leaders know about the sizes of partitions.
struct Sizes {
    starts: offsets::Offsets,
    ends: offsets::Offsets,
    newest: offsets::Offsets,
    /// The leaders' replicas.
    replicas: BTreeMap<TopicPartition, DiskReplica>,
}

impl Sizes {
    async fn of(admin: &Admin, topics: &[TopicDescription]) -> Sizes {
        let led = leaders(topics);
        let (starts, ends, newest, replicas) = tokio::join!(
            offsets::list(admin, &led, OffsetSpec::Earliest),
            offsets::list(admin, &led, OffsetSpec::Latest),
            offsets::list(admin, &led, OffsetSpec::MaxTimestamp),
            replicas(admin, &led),
        );
        Sizes {
            starts,
            ends,
            newest,
            replicas,
        }
    }

    fn of_topic(&self, topic: &TopicDescription) -> Value {
        let name: Arc<str> = topic.name.as_str().into();
        let key = |partition: &PartitionDescription| TopicPartition::new(Arc::clone(&name), partition.partition);
        let keys: Vec<TopicPartition> = topic.partitions.iter().map(key).collect();
        let records = |key| Some((offsets::of(&self.ends, key)? - offsets::of(&self.starts, key)?).max(0));
        // A part of the partitions would be a wrong sum.
        let records: Option<i64> = keys.iter().map(records).sum();
        let bytes: Option<u64> = keys.iter().map(|key| Some(self.replicas.get(key)?.bytes)).sum();
        let tiered = keys
            .iter()
            .filter_map(|key| self.replicas.get(key)?.tiered_bytes)
            .reduce(u64::saturating_add);
        let newest = keys.iter().filter_map(|key| self.newest.get(key)?.as_ref().ok());
        json!({
            "records": records.map(Long),
            "bytes": bytes.map(|bytes| bytes.to_string()),
            "tieredBytes": tiered.map(|bytes| bytes.to_string()),
            "newest": newest.map(|found| found.timestamp.0).max().and_then(time),
        })
    }
}

/// The sizes of the leaders' replicas. Whoever may not see them gets none.
async fn replicas(admin: &Admin, led: &Led) -> BTreeMap<TopicPartition, DiskReplica> {
    let asked = led.iter().map(|(leader, partitions)| async move {
        let directories = timeout(BROKER_TIMEOUT, admin.describe_disks_of(*leader, partitions)).await;
        let directories = directories.ok().and_then(Result::ok).unwrap_or_default();
        let replicas = directories.into_iter().flat_map(|directory| directory.replicas);
        replicas
            .map(|replica| (replica.partition.clone(), replica))
            .collect::<Vec<_>>()
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// The name of the mirror that keeps each topic read-only. Empty for a user who may not describe the cluster.
async fn mirrors_by_topic(admin: &Admin) -> BTreeMap<String, String> {
    let mirrors = timeout(BROKER_TIMEOUT, admin.list_mirrors()).await;
    let mut names = BTreeMap::new();
    for mirror in mirrors.ok().and_then(Result::ok).unwrap_or_default() {
        let read_only = mirror
            .topics
            .into_iter()
            .filter(|topic| topic.state != MirrorState::Promoted);
        names.extend(read_only.map(|topic| (topic.name, mirror.name.clone())));
    }
    names
}

/// `/api/topics/sizes?name=…` returns the sizes of topics. Without names it is a topic that is called so.
async fn describe_or_sizes(
    Extension(client): Extension<Client>,
    Path(topic): Path<String>,
    asked: Asked,
) -> Result<Json<Value>, Refusal> {
    if topic == "sizes" && asked.has("name") {
        sizes(&client, &asked).await
    } else {
        describe(&client, &topic).await
    }
}

async fn sizes(client: &Client, asked: &Asked) -> Result<Json<Value>, Refusal> {
    let names: BTreeSet<&str> = asked.some("name", SIZES_MAX)?.into_iter().collect();
    let names: Vec<&str> = names.into_iter().collect();
    let admin = client.admin();
    let topics = admin.describe_topics(&names).await?;
    let (sizes, mirrors) = tokio::join!(Sizes::of(&admin, &topics), mirrors_by_topic(&admin));
    let sizes = topics.iter().map(|topic| {
        let mut row = sizes.of_topic(topic);
        if let Some(mirror) = mirrors.get(&topic.name) {
            row["mirror"] = json!(mirror);
        }
        (topic.name.clone(), row)
    });
    Ok(Json(json!({"sizes": sizes.collect::<serde_json::Map<_, _>>()})))
}

async fn describe(client: &Client, topic: &str) -> Result<Json<Value>, Refusal> {
    let topic = must_exist(client, topic).await?;
    let (admin, topics) = (client.admin(), std::slice::from_ref(&topic));
    let moving = Moving::among(&admin, topics).await;
    let (sizes, mirrors) = tokio::join!(Sizes::of(&admin, topics), mirrors_by_topic(&admin));
    let partition = |partition: &PartitionDescription| {
        let key = TopicPartition::new(topic.name.as_str(), partition.partition);
        json!({
            "partition": partition.partition,
            "leader": partition.leader.map(|node| node.0),
            "epoch": partition.leader_epoch,
            "replicas": ids(&partition.replicas),
            "isr": ids(&partition.isr),
            "adding": ids(moving.adding(&topic, partition)),
            "start": offsets::of(&sizes.starts, &key).map(Long),
            "end": offsets::of(&sizes.ends, &key).map(Long),
            "bytes": sizes.replicas.get(&key).map(|replica| replica.bytes.to_string()),
            "tieredBytes": sizes.replicas.get(&key).and_then(|replica| Some(replica.tiered_bytes?.to_string())),
        })
    };
    Ok(Json(json!({
        "name": topic.name,
        "id": topic.id.to_string(),
        "internal": is_internal(&topic),
        "mirror": mirrors.get(&topic.name),
        "partitions": topic.partitions.iter().map(partition).collect::<Vec<_>>(),
    })))
}

#[derive(Deserialize)]
struct Wanted {
    name: String,
    partitions: Option<i32>,
    replicas: Option<i16>,
    #[serde(default)]
    settings: BTreeMap<String, String>,
}

async fn create(Extension(client): Extension<Client>, Posted(wanted): Posted<Wanted>) -> Result<Json<Value>, Refusal> {
    let mut topic = NewTopic::new(wanted.name);
    if let Some(partitions) = wanted.partitions {
        topic = topic.partitions(partitions);
    }
    if let Some(replicas) = wanted.replicas {
        topic = topic.replication_factor(replicas);
    }
    for (name, value) in wanted.settings {
        topic = topic.config(name, value);
    }
    let created = client.admin().create_topic(topic).await.map_err(needs("Create"))?;
    Ok(Json(json!({
        "name": created.name,
        "partitions": created.partitions,
        "replicas": created.replication_factor,
    })))
}

async fn delete(Extension(client): Extension<Client>, Path(topic): Path<String>) -> Result<Json<Value>, Refusal> {
    client.admin().delete_topic(&topic).await.map_err(needs("Delete"))?;
    Ok(Json(json!({})))
}

#[derive(Deserialize)]
struct Count {
    count: i32,
}

async fn add_partitions(
    Extension(client): Extension<Client>,
    Path(topic): Path<String>,
    Posted(Count { count }): Posted<Count>,
) -> Result<Json<Value>, Refusal> {
    client
        .admin()
        .create_partitions(&topic, count)
        .await
        .map_err(needs("Alter"))?;
    Ok(Json(json!({})))
}

#[derive(Deserialize)]
struct Deletion {
    /// Partition and first offset to keep.
    before: BTreeMap<String, Long>,
}

async fn delete_records(
    Extension(client): Extension<Client>,
    Path(topic): Path<String>,
    Posted(Deletion { before }): Posted<Deletion>,
) -> Result<Json<Value>, Refusal> {
    if before.len() > DELETIONS_MAX {
        return Err(Refusal::bad(format!(
            "One request can delete records from at most {DELETIONS_MAX} partitions"
        )));
    }
    let known = must_exist(&client, &topic).await?;
    let mut wanted = Vec::with_capacity(before.len());
    for (partition, Long(offset)) in before {
        let number = partition.parse::<i32>().ok();
        match number.filter(|number| known.partitions.iter().any(|known| known.partition == *number)) {
            Some(number) if offset >= 0 => wanted.push((number, offset)),
            Some(_) => return Err(Refusal::bad(format!("{offset} is not a valid offset"))),
            None => {
                let message = format!("{topic} has no partition {partition}");
                return Err(Refusal::of_code(ErrorCode::UnknownTopicOrPartition, message));
            }
        }
    }
    let (admin, topic) = (client.admin(), topic.as_str());
    let deleted = wanted.into_iter().map(|(partition, offset)| {
        let admin = &admin;
        async move {
            let before = DeleteBefore::Offset(Offset(offset));
            let start = admin.delete_records(topic, PartitionId(partition), before).await;
            let start = start.map_err(needs("Delete"))?;
            Ok((partition.to_string(), json!(Long(start.0))))
        }
    });
    let deleted: Vec<Result<_, Refusal>> = stream::iter(deleted).buffered(DELETIONS_AT_ONCE).collect().await;
    let starts: Result<serde_json::Map<_, _>, _> = deleted.into_iter().collect();
    Ok(Json(json!({"starts": starts?})))
}

#[cfg(test)]
mod tests {
    use klamm_client::{NodeId, TopicId};

    use super::*;

    #[test]
    fn a_topic_in_the_list() {
        let nodes = |ids: &[i32]| ids.iter().map(|&id| NodeId(id)).collect::<Vec<_>>();
        let partition = |leader: Option<i32>, isr: &[i32]| PartitionDescription {
            partition: 0,
            leader: leader.map(NodeId),
            leader_epoch: 0,
            replicas: nodes(&[1, 2, 3]),
            isr: nodes(isr),
            offline: Vec::new(),
        };
        let topic = TopicDescription {
            name: "orders".to_owned(),
            id: TopicId::ZERO,
            internal: false,
            partitions: vec![
                partition(Some(1), &[1, 2, 3]),
                partition(Some(2), &[2, 3]),
                partition(None, &[1]),
            ],
        };
        let expected = Row {
            name: "orders",
            internal: false,
            partitions: 3,
            replicas: 3,
            offline: 1,
            out_of_sync: 2,
        };
        assert_eq!(row(&topic, &Moving::default()), expected);
    }
}
