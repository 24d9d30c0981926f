//! Nodes that start and restart, data directories that they refuse, and a controller whose disk fills up.

use std::time::Duration;

use klamm_client::admin::NewTopic;
use klamm_client::{Client, ClientConfig};
use klamm_faults::{Member, Roles, SmallDisk};
use klamm_types::ErrorCode;
use tokio::time::{sleep, timeout};

use crate::support::{fleet, klamm, samples};

const RESTARTS: usize = 8;

/// A restarted node must know the newest topic when it first answers: its own controller may be behind, so it must
/// catch up before it serves clients.
#[tokio::test]
async fn a_node_that_starts_denies_no_topic() {
    let (mut nodes, _folder) = fleet((1..=3).map(|id| Member::new(id, Roles::Both)).collect());
    nodes.start_all().await.unwrap();
    let config = |bootstrap: &str| ClientConfig {
        retry_backoff: Duration::from_millis(1),
        ..ClientConfig::new(bootstrap)
    };
    let all = Client::connect(config(&nodes.bootstrap())).await.unwrap();
    let first = nodes.bootstrap().split(',').next().unwrap().to_owned();
    for round in 0..RESTARTS {
        let topic = format!("topic-{round}");
        all.admin()
            .create_topic(NewTopic::new(&topic).partitions(1))
            .await
            .unwrap();
        nodes.kill(&[1]).await.unwrap();
        let (started, ()) = tokio::join!(nodes.start(&[1]), async {
            // Only this node is asked, and connecting fails until it listens.
            let client = loop {
                if let Ok(client) = Client::connect(config(&first)).await {
                    break client;
                }
            };
            let described = client.admin().describe_topic(&topic).await;
            let denied = described.as_ref().err().and_then(|error| error.code());
            assert_ne!(denied, Some(ErrorCode::UnknownTopicOrPartition), "{described:?}");
        });
        started.unwrap();
    }
}

#[tokio::test]
async fn a_controller_alone_looks_after_its_disk() {
    if !rustix::process::geteuid().is_root() {
        klamm_tests::skip("only root can mount a disk");
        return;
    }
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Controller)]);
    let data = nodes.data(1);
    let disk = SmallDisk::mount(&data).unwrap();
    nodes.start_all().await.unwrap();
    let http = nodes.http(1).unwrap();
    let is_at = |level: &str| samples(&http)[&format!("klamm_broker_disk_level{{level=\"{level}\"}}")] == 1.0;
    assert!(is_at("ample") && data.join("reserve").exists());

    disk.fill().unwrap();
    let told = || std::fs::read_to_string(nodes.log(1)).unwrap();
    let is_warned = || told().contains("this controller will stop when the disk is completely full");
    let warned = async {
        while !is_at("read-only") || data.join("reserve").exists() || !is_warned() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(Duration::from_secs(60), warned).await.is_ok(), "{}", told());

    // Fill the space that the reserve left as well, so that the store cannot be opened.
    nodes.kill(&[1]).await.unwrap();
    disk.fill().unwrap();
    nodes.start(&[1]).await.unwrap_err();
    let told = std::fs::read_to_string(nodes.log(1)).unwrap();
    assert!(
        told.contains("cannot be opened and was left unchanged; free some space"),
        "{told}"
    );

    disk.free().unwrap();
    nodes.start(&[1]).await.unwrap();
    assert!(is_at("ample") && data.join("reserve").exists());
    assert!(!data.join("quorum/raft.damaged-1").exists());
}

#[tokio::test]
async fn three_nodes_set_up_their_cluster_once() {
    let member = |id| {
        Member::new(id, Roles::Both)
            .set("initial_topics", "orders::3;prices:1:1:cleanup.policy=compact")
            .set("authorization", "report")
            .set("initial_users", "alice=marker")
            .set("initial_acls", "allow User:alice read topic:orders")
    };
    let first = |id| {
        member(id)
            .set("cluster_id", "my cluster")
            .set("cluster_defaults", "num.partitions=4")
    };
    let (mut nodes, _folder) = fleet((1..=3).map(first).collect());
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let run = |arguments: &[&str]| klamm(&[&["--bootstrap", &bootstrap], arguments].concat()).good();
    let settings = || run(&["config", "describe", "--broker", "1", "--changed"]);
    let client = Client::connect(ClientConfig::new(&bootstrap)).await.unwrap();
    assert_eq!(
        client.admin().describe_topic("orders").await.unwrap().partitions.len(),
        4
    );
    assert!(run(&["user", "list"]).contains("alice") && run(&["acl", "list"]).contains("User:alice"));
    assert!(settings().contains("num.partitions") && !settings().contains("marker"));
    client.admin().delete_topic("prices").await.unwrap();

    nodes.kill_all().await;
    for id in 1..=3 {
        nodes.change(member(id)).unwrap();
    }
    nodes.start_all().await.unwrap();
    assert_eq!(
        client.admin().describe_cluster().await.unwrap().cluster_id,
        "my cluster"
    );
    assert!(!run(&["topic", "list"]).contains("prices"));
    assert!(!settings().contains("num.partitions"));

    nodes.kill_all().await;
    nodes.change(member(1).set("standalone", true)).unwrap();
    nodes.start(&[1]).await.unwrap_err();
    let log = std::fs::read_to_string(nodes.log(1)).unwrap();
    assert!(
        log.contains("a cluster with other nodes (2, 3)") && !log.contains("marker"),
        "{log}"
    );
}

#[tokio::test]
async fn kafkas_data_stays_untouched() {
    for file in ["meta.properties", "data/meta.properties"] {
        let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both)]);
        let file = nodes.data(1).join(file);
        std::fs::create_dir_all(file.parent().unwrap()).unwrap();
        std::fs::write(file, "node.id=1").unwrap();
        nodes.start_all().await.unwrap_err();
        let log = std::fs::read_to_string(nodes.log(1)).unwrap();
        assert!(log.contains("holds Apache Kafka's data"), "{log}");
        assert_eq!(std::fs::read_dir(nodes.data(1)).unwrap().count(), 1);
    }
}
