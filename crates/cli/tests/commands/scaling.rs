//! Plans and moves on a growing `klamm dev` cluster: exit codes, JSON output, and a restart after a removal.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Instant;

use serde_json::json;

use crate::shapes::TIMEOUT;
use crate::support::{Dev, klamm_in, klamm_with};

#[test]
fn a_plan_outlives_its_command_and_its_controller() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("klamm-data");
    let dev = Dev::start(&folder);
    let run = |line: &str| {
        klamm_in(
            parent.path(),
            &line.split(' ').chain(["--output=json"]).collect::<Vec<_>>(),
        )
    };
    run("topic create orders --replication-factor 3").good();
    let lines = format!("{}\n", "x".repeat(999)).repeat(6000);
    klamm_with(&lines, &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
    for (line, code) in [
        ("cluster remove 3", 4),
        ("cluster plan pause", 4),
        ("cluster cordon 9", 4),
        ("topic move orders/0 --to 1,9", 4),
        ("topic alter orders --replication-factor 2 --partitions 2", 2),
        ("topic alter orders --partitions 2 --rate 1MiB", 2),
    ] {
        assert_eq!(run(line).code, code, "{line}");
    }
    assert_eq!(run("dev add").json()["node"], 4);

    let grow = "topic alter orders --replication-factor 4 --execute --rate 1KiB";
    let mut command = dev.begin(&grow.split(' ').collect::<Vec<_>>(), Stdio::null(), Stdio::piped());
    let mut progress = BufReader::new(command.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().contains("moves")));
    assert_eq!(run("cluster plan cancel").json()["state"], "cancelled");
    assert_eq!(command.wait().unwrap().code(), Some(1));

    run(&format!("{grow} --detach")).good();
    let adding = || run("topic describe orders").json()[0]["partitions"][0]["adding"].clone();
    let begin = Instant::now();
    while adding() != json!([4]) {
        assert!(begin.elapsed() < TIMEOUT, "the move did not start");
    }
    let cluster = run("cluster describe").json();
    assert_eq!(cluster["under_replicated_partitions"], 0);
    run(&format!("dev kill {}", cluster["active_controller"])).good();
    run(&format!("dev start {}", cluster["active_controller"])).good();
    assert_eq!(run("cluster moves").json()[0]["adding"], json!([4]));
    run("cluster plan rate unlimited").good();
    assert_eq!(run("cluster plan watch").json()["state"], "done");

    run("topic alter orders --replication-factor 2 --execute").good();
    run("cluster remove 4 --execute").good();
    drop(dev);
    let _dev = Dev::start(&folder);
    assert_eq!(run("topic list").json()[0]["replication_factor"], 2);
    let records = run("consume orders --from beginning --stop-at-end").good();
    assert_eq!(records.lines().count(), 6000);
}

#[test]
fn a_topic_gets_its_default_replication_factor_when_the_last_broker_joins() {
    let parent = tempfile::tempdir().unwrap();
    let _dev = Dev::start(&parent.path().join("klamm-data"));
    let run = |line: &str| {
        klamm_in(
            parent.path(),
            &line.split(' ').chain(["--output=json"]).collect::<Vec<_>>(),
        )
    };
    run("config alter --cluster default.replication.factor=4").good();
    run("topic create early").good();
    let in_sync = || {
        run("topic describe early").json()[0]["partitions"][0]["isr"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(in_sync(), 3);
    run("dev add").good();
    let begin = Instant::now();
    while in_sync() < 4 {
        assert!(begin.elapsed() < TIMEOUT, "the fourth replica was not added");
    }
}
