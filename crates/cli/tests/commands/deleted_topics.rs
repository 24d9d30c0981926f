//! A topic is deleted and restored across an open transaction, a missing broker and a crash of all nodes.

use std::time::{Duration, Instant};

use klamm_client::{Client, ClientConfig, ProducerRecord, TransactionalProducerConfig};
use klamm_faults::{Fleet, Member, Roles};

use crate::support::{Done, fleet, klamm_with, samples};

fn run(nodes: &Fleet, line: &str, input: &str) -> Done {
    let line = format!("--bootstrap {} {line}", nodes.bootstrap());
    klamm_with(input, &line.split(' ').collect::<Vec<_>>())
}

fn good(nodes: &Fleet, line: &str) -> String {
    run(nodes, line, "").good()
}

fn records(nodes: &Fleet, topic: &str) -> String {
    good(
        nodes,
        &format!("consume {topic} --from beginning --stop-at-end --committed"),
    )
}

async fn until(what: &str, condition: impl Fn() -> bool) {
    let begin = Instant::now();
    while !condition() {
        assert!(begin.elapsed() < Duration::from_secs(30), "timed out: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_topic_returns_with_its_records_settings_and_offsets() {
    let (mut nodes, _folder) = fleet((1..=3).map(|id| Member::new(id, Roles::Both)).collect());
    nodes.start_all().await.unwrap();
    good(&nodes, "topic create orders --config retention.ms=987654321");
    run(&nodes, "produce orders", "a\nb\n").good();
    good(&nodes, "group reset-offsets billing --topic orders --to 1 --execute");
    let client = Client::connect(ClientConfig::new(nodes.bootstrap())).await.unwrap();
    let mut producer = client
        .transactional_producer(TransactionalProducerConfig::new("open"))
        .await
        .unwrap();
    let transaction = producer.begin().await.unwrap();
    transaction
        .send(ProducerRecord::to("orders").value("c"))
        .await
        .unwrap()
        .await
        .unwrap();

    nodes.stop(&[3]).await.unwrap();
    good(&nodes, "topic delete orders");
    assert!(!good(&nodes, "topic list --internal").contains("orders"));
    assert_eq!(samples(&nodes.http(1).unwrap())["klamm_cluster_deleted_topics"], 1.0);
    good(&nodes, "topic create orders");
    run(&nodes, "produce orders", "new\n").good();
    assert!(client.admin().list_group_offsets("billing").await.unwrap().is_empty());
    transaction.commit().await.unwrap();
    nodes.kill_all().await;
    nodes.start_all().await.unwrap();

    let deleted = || run(&nodes, "topic list --deleted -o json", "").json();
    until("the topic has a leader", || deleted()[0]["problem"].is_null()).await;
    let taken = run(&nodes, "topic restore orders", "");
    assert!(taken.code == 4 && taken.stderr.contains("--as NAME"), "{taken:?}");
    good(&nodes, "topic restore orders --as before");
    until("the transaction is committed", || {
        records(&nodes, "before") == "a\nb\nc\n"
    })
    .await;
    assert_eq!(records(&nodes, "orders"), "new\n");
    assert!(good(&nodes, "topic describe before").contains("987654321"));
    let offsets = run(&nodes, "group offsets billing -o json", "").json();
    assert!(
        offsets[0]["topic"] == "before" && offsets[0]["offset"] == 1,
        "{offsets}"
    );
    let exists = |name| nodes.data(3).join(name).exists();
    until("the directories have their names", || {
        exists("before-0") && exists("orders-0")
    })
    .await;

    good(&nodes, "topic delete before");
    let purged = run(&nodes, "topic delete before orders --purge", "");
    let copies = ["the restorable copy of before (id ", "the current topic orders"];
    assert!(
        purged.code == 0 && copies.iter().all(|copy| purged.stderr.contains(copy)),
        "{purged:?}"
    );
    assert_eq!(deleted(), serde_json::json!([]));
    assert_eq!(run(&nodes, "topic restore before", "").code, 4);
    let internal = run(&nodes, "topic delete __consumer_offsets", "");
    assert!(internal.stderr.contains("deleted for good"), "{internal:?}");
    let logs = [1, 2, 3]
        .map(|id| std::fs::read_to_string(nodes.log(id)).unwrap())
        .concat();
    for words in [["restore", "Topic:orders"], ["purge", "Topic:before"]] {
        assert!(
            logs.lines().any(|line| words.iter().all(|word| line.contains(word))),
            "no audit line with {words:?}"
        );
    }
}
