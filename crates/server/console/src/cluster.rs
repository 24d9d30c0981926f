//! The cluster: its brokers with their disks and latencies, the controller quorum, and how many partitions are in order.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::Path;
use axum::routing::get;
use axum::{Extension, Json, Router};
use futures_util::future::join_all;
use klamm_client::admin::{Admin, BrokerHealth, ClusterBroker, Disk, QuorumDescription, TopicDescription};
use klamm_client::{Client, NodeId};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::Shared;
use crate::input::{Asked, Long};
use crate::liveness::liveness;
use crate::messages::time;
use crate::offsets::BROKER_TIMEOUT;
use crate::reassignments::Moving;
use crate::refusal::{Refusal, needs};
use crate::topics::is_offline;

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/cluster", get(cluster))
        .route("/api/brokers/{id}/directories", get(directories_of))
}

/// The broker with this id, unless it is down: a request to it would only time out.
pub async fn broker(client: &Client, id: i32) -> Result<ClusterBroker, Refusal> {
    let brokers = client.admin().describe_cluster().await?.brokers;
    let found = brokers.into_iter().find(|broker| broker.id.0 == id);
    match found {
        Some(broker) if broker.fenced => Err(Refusal::too_late(format!("Node {id} is down"))),
        Some(broker) => Ok(broker),
        None => Err(Refusal::not_found(format!("There is no broker {id}"))),
    }
}

/// Where a broker keeps its replicas, and how large each is.
async fn directories_of(Extension(client): Extension<Client>, Path(id): Path<i32>) -> Result<Json<Value>, Refusal> {
    let broker = broker(&client, id).await?;
    let found = client.admin().describe_disks(broker.id).await;
    let directory = |directory: Disk| {
        let replicas = directory.replicas.iter().map(|replica| {
            let key = &replica.partition;
            json!({"topic": *key.topic, "partition": key.partition.0, "bytes": replica.bytes.to_string()})
        });
        json!({
            "path": directory.path,
            "failure": directory.failure.as_ref().map(|failure| &failure.reason),
            "disk": directory.total_bytes.zip(directory.usable_bytes).map(disk_row),
            "replicas": replicas.collect::<Vec<_>>(),
        })
    };
    let directories: Vec<Value> = found.map_err(needs("Describe"))?.into_iter().map(directory).collect();
    Ok(Json(json!({"directories": directories})))
}

pub fn disk_row((total, free): (u64, u64)) -> Value {
    json!({"total": total.to_string(), "free": free.to_string()})
}

/// With `liveness=true`, reports only which nodes are down. Older nodes ignore the parameter, and their full response
/// also names the fenced brokers.
async fn cluster(Extension(client): Extension<Client>, asked: Asked) -> Result<Json<Value>, Refusal> {
    if asked.read("liveness")? == Some(true) {
        return liveness(&client).await.map(Json);
    }
    let admin = client.admin();
    let (cluster, topics, quorum, health) = tokio::join!(
        admin.describe_cluster(),
        admin.describe_all_topics(),
        timeout(BROKER_TIMEOUT, admin.describe_quorum()),
        health(&admin),
    );
    let (cluster, topics) = (cluster?, topics?);
    let moving = Moving::among(&admin, &topics).await;
    // Not everybody may see it, and there is none while controllers elect one.
    let quorum = quorum.ok().and_then(Result::ok);
    let disks = join_all(cluster.brokers.iter().map(|broker| directories(&admin, broker))).await;
    let held = Held::count(&topics);
    let brokers = cluster.brokers.iter().zip(disks);
    let brokers = brokers.map(|(broker, directories)| row(broker, &held, directories.as_deref()));
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let controller = quorum.as_ref().and_then(|quorum| quorum.leader).or(cluster.controller);
    Ok(Json(json!({
        "id": cluster.cluster_id,
        "controller": controller.map(|node| node.0),
        "brokers": brokers.collect::<Vec<_>>(),
        "health": health.iter().map(health_row).collect::<Vec<_>>(),
        "quorum": quorum.as_ref().map(quorum_row),
        "topics": topics.len(),
        "partitions": partitions().count(),
        "offline": partitions().filter(|partition| is_offline(partition)).count(),
        "outOfSync": topics.iter().map(|topic| moving.under_replicated(topic)).sum::<usize>(),
    })))
}

/// Empty if no broker answers, or not to this user.
pub async fn health(admin: &Admin) -> Vec<BrokerHealth> {
    let health = timeout(BROKER_TIMEOUT, admin.describe_broker_health()).await;
    health.ok().and_then(Result::ok).unwrap_or_default()
}

fn health_row(health: &BrokerHealth) -> Value {
    let ms = |figure: Option<Duration>| figure.map(|figure| figure.as_micros() as f64 / 1000.0);
    json!({
        "id": health.broker.0,
        "isSlow": health.is_slow,
        "isDemoted": health.demotion().is_some(),
        "isBehind": health.is_behind,
        "syncMs": ms(health.sync),
        "pauseMs": ms(health.pause),
        "asFollowerMs": ms(health.as_follower),
        "asLeaderMs": ms(health.as_leader),
    })
}

/// `None` if the broker does not answer, or not to this user.
async fn directories(admin: &Admin, broker: &ClusterBroker) -> Option<Vec<Disk>> {
    if broker.fenced {
        return None;
    }
    timeout(BROKER_TIMEOUT, admin.describe_disks(broker.id))
        .await
        .ok()?
        .ok()
}

/// How many partitions each broker leads and holds.
#[derive(Default)]
struct Held {
    leaders: BTreeMap<NodeId, usize>,
    replicas: BTreeMap<NodeId, usize>,
    in_sync: BTreeMap<NodeId, usize>,
}

impl Held {
    fn count(topics: &[TopicDescription]) -> Held {
        let mut held = Held::default();
        for partition in topics.iter().flat_map(|topic| &topic.partitions) {
            if let Some(leader) = partition.leader {
                *held.leaders.entry(leader).or_default() += 1;
            }
            for replica in &partition.replicas {
                *held.replicas.entry(*replica).or_default() += 1;
            }
            for replica in &partition.isr {
                *held.in_sync.entry(*replica).or_default() += 1;
            }
        }
        held
    }
}

fn row(broker: &ClusterBroker, held: &Held, directories: Option<&[Disk]>) -> Value {
    let count = |counts: &BTreeMap<NodeId, usize>| counts.get(&broker.id).copied().unwrap_or(0);
    let bytes = directories.map(|directories| directories.iter().map(Disk::bytes).sum::<u64>());
    let disk = directories.and_then(Disk::space_of);
    json!({
        "id": broker.id.0,
        "host": broker.host,
        "port": broker.port,
        "rack": broker.rack,
        "fenced": broker.fenced,
        "leaders": count(&held.leaders),
        "replicas": count(&held.replicas),
        "inSync": count(&held.in_sync),
        "bytes": bytes.map(|bytes| bytes.to_string()),
        "disk": disk.map(disk_row),
    })
}

fn quorum_row(quorum: &QuorumDescription) -> Value {
    let of_leader = quorum.voters.iter().find(|voter| Some(voter.node) == quorum.leader);
    let end = of_leader.map_or(quorum.high_watermark, |leader| leader.log_end_offset);
    let voters = quorum.voters.iter().map(|voter| {
        let lag = (voter.log_end_offset.0 >= 0).then(|| Long((end.0 - voter.log_end_offset.0).max(0)));
        json!({"id": voter.node.0, "lag": lag, "lastCaughtUp": time(voter.last_caught_up.0)})
    });
    json!({
        "leader": quorum.leader.map(|node| node.0),
        "epoch": quorum.leader_epoch,
        "voters": voters.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use klamm_client::admin::{DiskReplica, QuorumReplica};
    use klamm_client::{Offset, Timestamp, TopicPartition};

    use super::*;

    #[test]
    fn brokers_and_voters() {
        let broker = ClusterBroker {
            id: NodeId(2),
            host: "kafka-2".to_owned(),
            port: 9092,
            rack: None,
            fenced: false,
        };
        let mut directory = Disk::default();
        (directory.total_bytes, directory.usable_bytes) = (Some(1000), Some(400));
        directory.replicas = vec![DiskReplica::new(
            TopicPartition::new("orders", 0),
            9_007_199_254_740_993,
        )];
        let held = Held {
            leaders: [(NodeId(2), 3)].into(),
            replicas: [(NodeId(2), 7)].into(),
            in_sync: [(NodeId(2), 6)].into(),
        };
        let shown = row(&broker, &held, Some(&[directory]));
        assert_eq!((&shown["leaders"], &shown["replicas"]), (&json!(3), &json!(7)));
        assert_eq!(shown["inSync"], 6);
        assert_eq!(shown["bytes"], "9007199254740993");
        assert_eq!(shown["disk"], json!({"total": "1000", "free": "400"}));
        let silent = row(&broker, &held, None);
        assert_eq!((&silent["bytes"], &silent["disk"]), (&json!(null), &json!(null)));

        let voter = |node, end, at| QuorumReplica {
            node: NodeId(node),
            directory: Default::default(),
            log_end_offset: Offset(end),
            last_fetch: Timestamp(at),
            last_caught_up: Timestamp(at),
        };
        let quorum = QuorumDescription {
            leader: Some(NodeId(1)),
            leader_epoch: 4,
            high_watermark: Offset(90),
            voters: vec![voter(1, 100, 5), voter(2, 93, 4), voter(3, -1, -1)],
            observers: Vec::new(),
            nodes: Vec::new(),
        };
        let expected = json!({"leader": 1, "epoch": 4, "voters": [
            {"id": 1, "lag": "0", "lastCaughtUp": 5},
            {"id": 2, "lag": "7", "lastCaughtUp": 4},
            {"id": 3, "lag": null, "lastCaughtUp": null},
        ]});
        assert_eq!(quorum_row(&quorum), expected);
    }
}
