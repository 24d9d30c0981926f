//! What three nodes report of a topic and a group: by `/metrics`, and by `klamm top --once`, also when a node is down.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::Value;

use crate::support::{Dev, klamm, klamm_with, samples};

/// The samples of all nodes added up, by name and labels as written there.
fn scrape(folder: &Path) -> BTreeMap<String, f64> {
    let cluster = std::fs::read(folder.join("cluster.json")).unwrap();
    let cluster: Value = serde_json::from_slice(&cluster).unwrap();
    let mut sums = BTreeMap::new();
    for node in cluster["nodes"].as_array().unwrap() {
        for (name, value) in samples(node["http"].as_str().unwrap()) {
            *sums.entry(name).or_default() += value;
        }
    }
    sums
}

fn sum(samples: &BTreeMap<String, f64>, begins: &str) -> f64 {
    let found = samples.iter().filter(|(name, _)| name.starts_with(begins));
    found.map(|(_, value)| value).sum()
}

/// Creates the topic `orders` with 30 records in three partitions.
fn thirty_orders(dev: &Dev) {
    dev.klamm(&["topic", "create", "orders", "--partitions", "3"]).good();
    let lines: String = (0..30).map(|number| format!("{number}\n")).collect();
    klamm_with(&lines, &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
}

#[test]
fn records_groups_and_errors_are_counted() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    thirty_orders(&dev);
    let read = [
        "consume",
        "orders",
        "--group",
        "a \"b\"",
        "--from",
        "beginning",
        "--stop-at-end",
    ];
    assert_eq!(dev.klamm(&read).good().lines().count(), 30);
    assert_eq!(dev.klamm(&["group", "delete", "absent"]).code, 4);

    let samples = scrape(folder.path());
    assert_eq!(sum(&samples, r#"klamm_partition_high_watermark{topic="orders""#), 30.0);
    assert_eq!(
        sum(
            &samples,
            r#"klamm_group_committed_offset{group="a \"b\"",topic="orders""#
        ),
        30.0
    );
    assert_eq!(sum(&samples, "klamm_groups_left_out"), 0.0);
    assert_eq!(sum(&samples, "klamm_quorum_active_controller"), 1.0);
    assert_eq!(sum(&samples, r#"klamm_replica_lag{topic="orders""#), 0.0);
    let produces = sum(&samples, r#"klamm_kafka_request_seconds_count{api="Produce"}"#);
    assert!(produces >= 1.0, "{produces}");
    let buckets = sum(
        &samples,
        r#"klamm_kafka_request_seconds_bucket{api="Produce",le="+Inf"}"#,
    );
    assert_eq!(buckets, produces);
    let refused = r#"klamm_kafka_errors_total{api="DeleteGroups",error="GROUP_ID_NOT_FOUND"}"#;
    assert_eq!(sum(&samples, refused), 1.0);

    assert_eq!(sum(&samples, "klamm_group_lag{"), 0.0);
    for partition in ["0", "1", "2"] {
        let produce = [
            "--bootstrap",
            &dev.bootstrap,
            "produce",
            "orders",
            "--partition",
            partition,
        ];
        klamm_with("first\n", &produce).good();
    }
    dev.klamm(&read).good();
    klamm_with("a\nb\n", &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
    assert_eq!(sum(&scrape(folder.path()), "klamm_group_lag{"), 2.0);
}

const ONCE: &[&str] = &["--output", "json", "top", "--once", "--interval", "0.2"];

/// The row with this value.
fn row<'v>(model: &'v Value, table: &str, key: &str, value: &str) -> &'v Value {
    let rows = model[table].as_array().unwrap();
    let named = |row: &&Value| {
        row[key] == value || row[key].as_i64().map(|number| number.to_string()).as_deref() == Some(value)
    };
    rows.iter().find(named).unwrap_or_else(|| panic!("{table}: {model}"))
}

#[test]
fn brokers_topics_and_groups_are_told_and_a_broker_that_is_down() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let folder = folder.path().to_str().unwrap();
    thirty_orders(&dev);
    let read = [
        "consume",
        "orders",
        "--group",
        "billing",
        "--from",
        "beginning",
        "--max",
        "10",
    ];
    dev.klamm(&read).good();

    let once = [ONCE, &["--in", folder]].concat();
    let model = dev.klamm(&once).json();
    assert_eq!(model["cluster"]["brokers_up"], 3, "{model}");
    assert_eq!(model["cluster"]["under_replicated"], 0, "{model}");
    assert_eq!(model["troubles"], serde_json::json!([]));
    let topic = row(&model, "topics", "topic", "orders");
    assert_eq!((&topic["partitions"], &topic["records_in"]), (&3.into(), &0.0.into()));
    assert!(topic["size_bytes"].as_u64().unwrap() > 0, "{topic}");
    let group = row(&model, "groups", "group", "billing");
    let lag = group["lag"].as_i64().unwrap();
    assert!((0..=20).contains(&lag), "{group}");
    for broker in model["brokers"].as_array().unwrap() {
        assert!(
            broker["bytes_in"].is_number() && broker["disk_bytes"].is_number(),
            "{broker}"
        );
    }
    // Without the nodes' HTTP ports, as for Apache Kafka.
    let blind = dev.klamm(&[ONCE, &["--http", "127.0.0.1:1"]].concat()).json();
    let broker = &blind["brokers"][0];
    assert!(
        broker["records_in"].is_number() && broker["bytes_in"].is_number(),
        "{broker}"
    );
    assert_eq!(broker["errors"], Value::Null);

    klamm(&["dev", "kill", "2", "--in", folder]).good();
    let model = dev.klamm(&once).json();
    assert_eq!(row(&model, "brokers", "id", "2")["state"], "down", "{model}");
    assert_eq!(model["cluster"]["brokers_up"], 2);
    assert_eq!(row(&model, "topics", "topic", "orders")["under_replicated"], 3);
    assert_eq!(row(&model, "topics", "topic", "orders")["offline"], 0);

    // Without a terminal, the output is text.
    let text = dev.klamm(&["top", "--interval", "0.2", "--in", folder]).good();
    assert!(
        text.contains("brokers 2 of 3 up") && text.contains("\nbilling "),
        "{text}"
    );
    assert!(!text.contains('\u{1b}'), "{text}");
}

#[test]
fn nobody_there_is_told_as_such() {
    let nobody = klamm(&["--bootstrap", "127.0.0.1:1", "--timeout", "1", "top", "--once"]);
    assert!(nobody.code == 3 && nobody.stderr.contains("127.0.0.1:1"), "{nobody:?}");
    assert_eq!(klamm(&["top", "--interval", "0"]).code, 2);
}
