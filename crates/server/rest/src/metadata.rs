//! The routes with which producers discover the cluster and its topics.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::Response;
use klamm_client::admin::{ConfigResource, OffsetSpec, PartitionDescription};
use klamm_client::{ErrorCode, PartitionId};
use serde::Serialize;
use serde_json::{Value, json};

use crate::error::Error;
use crate::limits::Size;
use crate::{Call, media};

#[derive(Clone, Copy)]
pub enum Query<'a> {
    Brokers,
    Topics,
    Topic(&'a str),
    Partitions(&'a str),
    Partition(&'a str, i32),
    Offsets(&'a str, i32),
}

#[derive(Serialize)]
#[serde(untagged)]
enum Answer {
    Small(Value),
    Names(Vec<String>),
    Topic {
        name: String,
        configs: BTreeMap<String, Option<String>>,
        partitions: Vec<Partition>,
    },
    Partitions(Vec<Partition>),
    Partition(Partition),
}

#[derive(Serialize)]
struct Partition {
    partition: i32,
    leader: i32,
    replicas: Vec<Replica>,
}

#[derive(Serialize)]
struct Replica {
    broker: i32,
    leader: bool,
    in_sync: bool,
}

pub async fn answer(call: &Call, query: Query<'_>) -> Result<Response, Error> {
    let (admin, image) = (call.account.client.admin(), call.caller.image());
    let described = match query {
        Query::Brokers => 0,
        Query::Topics => image.topics().values().map(|topic| topic.partitions.len()).sum(),
        Query::Topic(name) | Query::Partitions(name) | Query::Partition(name, _) | Query::Offsets(name, _) => {
            image.topic_by_name(name).map_or(0, |topic| topic.partitions.len())
        }
    };
    let cost = Size {
        bytes: 0,
        items: described,
    }
    .cost();
    let memory = call.reserve(cost.min(call.proxy.limits.caller_bytes / 2)).await?;
    let answer = match query {
        Query::Brokers => {
            let alive = image.brokers().keys().filter(|id| image.is_alive(**id));
            Answer::Small(json!({"brokers": Vec::from_iter(alive.map(|id| id.0))}))
        }
        Query::Topics => {
            let topics = admin.list_topics().await?.into_iter();
            Answer::Names(topics.filter(|topic| !topic.internal).map(|topic| topic.name).collect())
        }
        Query::Topic(name) => {
            let partitions = partitions(call, name).await?;
            let configs = match admin.describe_configs(&ConfigResource::Topic(name.to_owned())).await {
                // A producer usually has no right to the settings.
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => Vec::new(),
                described => described?,
            };
            Answer::Topic {
                name: name.to_owned(),
                configs: configs.into_iter().map(|entry| (entry.name, entry.value)).collect(),
                partitions,
            }
        }
        Query::Partitions(topic) => Answer::Partitions(partitions(call, topic).await?),
        Query::Partition(topic, index) => Answer::Partition(partition(call, topic, index).await?),
        Query::Offsets(topic, index) => {
            partition(call, topic, index).await?;
            let offset = |spec| admin.list_offset(topic, PartitionId(index), spec);
            let listed = [offset(OffsetSpec::Earliest).await?, offset(OffsetSpec::Latest).await?];
            let [start, end] = listed.map(|listed| Some(listed?.offset.0));
            Answer::Small(json!({"beginning_offset": start, "end_offset": end}))
        }
    };
    Ok(media::respond(StatusCode::OK, &answer, Some(memory)))
}

async fn partitions(call: &Call, topic: &str) -> Result<Vec<Partition>, Error> {
    let shown = |of: &PartitionDescription| Partition {
        partition: of.partition,
        leader: of.leader.map_or(-1, |leader| leader.0),
        replicas: Vec::from_iter(of.replicas.iter().map(|id| Replica {
            broker: id.0,
            leader: of.leader == Some(*id),
            in_sync: of.isr.contains(id),
        })),
    };
    Ok(call.describe(topic).await?.partitions.iter().map(shown).collect())
}

async fn partition(call: &Call, topic: &str, index: i32) -> Result<Partition, Error> {
    let found = partitions(call, topic)
        .await?
        .into_iter()
        .find(|found| found.partition == index);
    found.ok_or_else(|| Error::unknown_partition(index))
}

pub fn clusters(id: &str) -> Value {
    json!({"kind": "KafkaClusterList", "metadata": {"self": "/v3/clusters", "next": null}, "data": [cluster(id)]})
}

pub fn cluster(id: &str) -> Value {
    let path = format!("/v3/clusters/{id}");
    let metadata = json!({"self": path, "resource_name": format!("crn:///kafka={id}")});
    let mut cluster = json!({"kind": "KafkaCluster", "metadata": metadata, "cluster_id": id});
    // Generated clients require these links, although Klamm does not serve their targets.
    for name in [
        "acls",
        "brokers",
        "broker_configs",
        "consumer_groups",
        "topics",
        "partition_reassignments",
    ] {
        cluster[name] = json!({"related": format!("{path}/{}", name.replace('_', "-"))});
    }
    cluster
}
