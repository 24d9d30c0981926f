//! A node with a slow disk is demoted and named, and an operator can demote a node by hand.

use std::io::Write;
use std::process::Stdio;

use serde_json::{Value, json};

use crate::dev::address;
use crate::support::{Dev, command, get, klamm, samples, until};

/// How many partitions broker 3 leads, and in how many it is in sync.
fn roles(dev: &Dev) -> (usize, usize) {
    let described = dev.klamm(&["--output", "json", "topic", "describe", "orders"]).json();
    let partitions = described[0]["partitions"].as_array().unwrap();
    let count = |has_role: fn(&Value) -> bool| partitions.iter().filter(|one| has_role(one)).count();
    (
        count(|one| one["leader"] == 3),
        count(|one| one["isr"].as_array().unwrap().contains(&json!(3))),
    )
}

/// In how many partitions broker 2 has left the ISR while broker 3 was in it.
fn handovers(place: &str) -> usize {
    let history = klamm(&["--output", "json", "topic", "why", "orders", "--in", place]).json();
    let is_handover = |entry: &&Value| {
        let is_in_sync = |moment: &str, broker: i32| {
            let isr = entry["happened"][moment]["isr"].as_array();
            isr.is_some_and(|isr| isr.contains(&json!(broker)))
        };
        is_in_sync("before", 2) && is_in_sync("before", 3) && !is_in_sync("after", 2)
    };
    history.as_array().unwrap().iter().filter(is_handover).count()
}

#[test]
fn a_slow_node_is_demoted_and_named() {
    let folder = tempfile::tempdir().unwrap();
    let (dev, place) = (Dev::start(folder.path()), folder.path().to_str().unwrap());
    let act = |arguments: &[&str]| klamm(&[&["dev", "--in", place], arguments].concat()).good();
    dev.klamm(&["topic", "create", "orders", "--partitions", "3"]).good();

    let told = dev.klamm(&["cluster", "demote", "3"]).good();
    assert!(told.contains("it stays in 3 ISRs"), "{told}");
    assert_eq!(roles(&dev), (0, 3));
    dev.klamm(&["cluster", "demote", "3", "--leave-isr"]).good();
    assert_eq!(roles(&dev), (0, 0));
    assert_eq!(dev.klamm(&["cluster", "demote", "9"]).code, 4);
    dev.klamm(&["cluster", "undemote", "3"]).good();
    until("the leaderships to return", || roles(&dev) == (1, 3));

    let mut producer = command();
    producer.args([
        "--bootstrap",
        &dev.bootstrap,
        "produce",
        "orders",
        "--key-separator",
        ":",
    ]);
    let mut producer = producer.stdin(Stdio::piped()).spawn().unwrap();
    let (mut input, mut keys) = (producer.stdin.take().unwrap(), 0..);
    act(&["slow", "3", "--delay", "900ms"]);
    until("the demotion", || {
        writeln!(input, "{}:value", keys.next().unwrap()).unwrap();
        let described = dev.klamm(&["--output", "json", "cluster", "describe"]).json();
        let broker = &described["brokers"][2];
        broker["demoted"] == true && broker["slow"] == true && roles(&dev) == (0, 0)
    });
    let report = dev.klamm(&["doctor"]).stdout;
    let named: Vec<&str> = report.lines().filter(|line| line.contains(" is slow: ")).collect();
    let culprit = "BAD   broker 3: it is slow: its syncs take ";
    assert!(named.len() == 1 && named[0].starts_with(culprit), "{report}");
    let top = dev
        .klamm(&["top", "--once", "--interval", "200ms", "--in", place])
        .good();
    assert!(
        top.contains("\nbroker 3 is slow: ") && top.contains("  3  slow "),
        "{top}"
    );
    let why = klamm(&["topic", "why", "orders", "--in", place]).good();
    assert!(why.contains("now: broker 3 is slow: its syncs take "), "{why}");
    let http = |node| address(folder.path(), node, "http");
    let metrics = samples(&http(1));
    let series = "klamm_cluster_demoted_broker{broker=\"3\",scope=\"replicas\",by=\"controller\"}";
    assert_eq!(metrics.get(series), Some(&1.0));
    until("a rollout to be possible", || {
        get(&http(3), "/in-sync").0.contains("200")
    });

    // A stopping node waits for the demoted replica. Brokers may serve older metadata, so only the history proves that.
    act(&["stop", "2"]);
    until("broker 3 to rejoin each ISR before broker 2 leaves", || {
        handovers(place) == 3
    });
    drop(input);
    assert!(producer.wait().unwrap().success());
}
