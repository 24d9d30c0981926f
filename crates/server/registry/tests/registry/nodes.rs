//! Several nodes write at once, and a leader stops meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use klamm_client::admin::NewTopic;
use klamm_client::{ConsumerConfig, Start};
use klamm_testkit::Cluster;
use serde_json::{Value, json};

use crate::support::Node;

const ROUNDS: usize = 6;

fn schema(name: &str) -> Value {
    let schema = json!({"type": "record", "name": name, "fields": []});
    json!({"schema": schema.to_string()})
}

/// Registers schemas, some of which other nodes register, too. Returns the ids, which are given by the schemas' names.
async fn register(node: Node, number: usize, round: &'static str) -> BTreeMap<String, u64> {
    let mut ids = BTreeMap::new();
    for index in 0..ROUNDS {
        let names = [format!("Own{round}{number}x{index}"), format!("Same{round}{index}")];
        for (name, subject) in names.into_iter().zip(["all", "same"]) {
            let (status, answer) = node.post(&format!("/subjects/{subject}/versions"), schema(&name)).await;
            assert_eq!(status, 200, "{answer}");
            ids.insert(name, answer["id"].as_u64().unwrap());
        }
    }
    ids
}

async fn register_at_all(nodes: &[Node], round: &'static str) -> BTreeMap<String, u64> {
    let tasks = nodes.iter().cloned().enumerate();
    let tasks: Vec<_> = tasks
        .map(|(number, node)| tokio::spawn(register(node, number, round)))
        .collect();
    let mut ids = BTreeMap::new();
    for task in tasks {
        for (name, id) in task.await.unwrap() {
            assert_eq!(*ids.entry(name.clone()).or_insert(id), id, "{name} has two ids");
        }
    }
    ids
}

/// Each record is valid by itself: a version is written once, and an id belongs to one schema.
async fn check_topic(node: &Node) {
    let mut consumer = node.client.consumer(ConsumerConfig::default());
    consumer.assign_topic("_schemas", Start::Earliest).await.unwrap();
    let ends = consumer.end_offsets().await.unwrap();
    let (mut versions, mut schemas) = (BTreeSet::new(), BTreeMap::new());
    while !consumer.has_reached(&ends) {
        for record in consumer.poll(Duration::from_millis(100)).await.unwrap() {
            let read = |bytes: Option<bytes::Bytes>| serde_json::from_slice::<Value>(&bytes.unwrap()).unwrap();
            if read(record.key)["keytype"] != "SCHEMA" {
                continue;
            }
            let value = read(record.value);
            let version = (value["subject"].to_string(), value["version"].as_u64().unwrap());
            assert!(versions.insert(version), "written twice: {value}");
            let schema = value["schema"].to_string();
            let known = schemas.entry(value["id"].as_u64().unwrap()).or_insert(schema.clone());
            assert_eq!(*known, schema, "the id of another schema: {value}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn several_nodes_write_at_once() {
    let cluster = Cluster::with_nodes(3).await.unwrap();
    let mut nodes = Vec::new();
    for _ in 0..3 {
        nodes.push(Node::new(cluster.bootstrap()).await);
    }
    assert_eq!(nodes[0].get("/subjects").await, (200, json!([])));
    let admin = nodes[0].client.admin();
    assert!(
        admin.describe_topic("_schemas").await.is_err(),
        "reading has created the topic"
    );
    assert_eq!(nodes[0].put("/config", json!({"compatibility": "NONE"})).await.0, 200);
    let mut ids = register_at_all(&nodes, "A").await;

    let topic = admin.describe_topic("_schemas").await.unwrap();
    assert_eq!(topic.partitions[0].replicas.len(), 3);
    let leader = topic.partitions[0].leader.unwrap();
    let led = cluster
        .nodes()
        .nth(usize::try_from(leader.0).unwrap() - 1)
        .unwrap()
        .clone();
    let writing = {
        let nodes = nodes.clone();
        tokio::spawn(async move { register_at_all(&nodes, "B").await })
    };
    led.stop().await.unwrap();
    ids.extend(writing.await.unwrap());

    // What one node has written, the others see at once.
    for node in &nodes {
        let (_, all) = node.get("/subjects/all/versions").await;
        assert_eq!(all.as_array().unwrap().len(), 2 * 3 * ROUNDS);
        let (_, same) = node.get("/subjects/same/versions").await;
        assert_eq!(same.as_array().unwrap().len(), 2 * ROUNDS);
        for (name, id) in &ids {
            let (_, found) = node.get(&format!("/schemas/ids/{id}")).await;
            assert!(
                found["schema"].as_str().unwrap().contains(&format!("\"{name}\"")),
                "{name}: {found}"
            );
        }
    }
    check_topic(&nodes[0]).await;
}

async fn has_tombstone(node: &Node) -> bool {
    let mut consumer = node.client.consumer(ConsumerConfig::default());
    consumer.assign_topic("_schemas", Start::Earliest).await.unwrap();
    let ends = consumer.end_offsets().await.unwrap();
    while !consumer.has_reached(&ends) {
        let records = consumer.poll(Duration::from_millis(100)).await.unwrap();
        if records.iter().any(|record| record.value.is_none()) {
            return true;
        }
    }
    false
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_node_learns_of_a_deletion_whose_tombstone_is_gone() {
    let cluster = Cluster::start().await.unwrap();
    let busy = Node::new(cluster.bootstrap()).await;
    let idle = Node::new(cluster.bootstrap()).await;
    let topic = NewTopic::new("_schemas")
        .partitions(1)
        .config("cleanup.policy", "compact")
        .config("segment.ms", "100")
        .config("min.cleanable.dirty.ratio", "0")
        .config("delete.retention.ms", "0");
    busy.client.admin().create_topic(topic).await.unwrap();
    assert_eq!(busy.post("/subjects/gone/versions", schema("Gone")).await.0, 200);
    assert_eq!(idle.get("/subjects").await.1, json!(["gone"]));
    // These records fill the idle consumer's prefetch buffer.
    for digit in 0..8 {
        let settings = json!({"compatibilityGroup": digit.to_string().repeat(700_000)});
        assert_eq!(busy.put("/config/filler", settings).await.0, 200);
    }
    for path in ["/subjects/gone", "/subjects/gone?permanent=true", "/config/filler"] {
        assert_eq!(busy.delete(path).await.0, 200);
    }
    let begun = Instant::now();
    let mut pace = tokio::time::interval(Duration::from_millis(200));
    while has_tombstone(&busy).await {
        assert!(begun.elapsed() < Duration::from_secs(90), "the topic was not compacted");
        // A write rolls the active segment.
        assert_eq!(busy.put("/mode", json!({"mode": "READWRITE"})).await.0, 200);
        pace.tick().await;
    }
    assert_eq!(idle.get("/subjects?deleted=true").await, (200, json!([])));
    assert_eq!(idle.post("/subjects/gone/versions", schema("Gone")).await.1["id"], 2);
    cluster.stop().await;
}
