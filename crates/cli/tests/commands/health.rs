//! `klamm doctor` and `klamm healthcheck`, for nodes that are well and for nodes that are not.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use klamm_faults::{Member, Roles};
use serde_json::Value;

use crate::support::{Done, fleet, klamm, klamm_with, samples};

fn doctor(bootstrap: &str, format: &str) -> Done {
    klamm(&["--bootstrap", bootstrap, "--output", format, "doctor"])
}

#[tokio::test]
async fn a_cluster_that_is_well_gets_no_complaint() {
    let members = (1..=2).map(|id| Member::new(id, Roles::Both)).collect();
    let (mut nodes, _folder) = fleet(members);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let create = [
        "topic",
        "create",
        "orders",
        "--partitions",
        "2",
        "--replication-factor",
        "2",
    ];
    klamm(&[&["--bootstrap", &bootstrap], &create[..]].concat()).good();
    let findings = doctor(&bootstrap, "json").json();
    let mut findings = findings.as_array().unwrap().clone();
    if klamm_node::binary::IS_UNOPTIMISED {
        let binaries = findings.remove(1);
        assert_eq!(binaries["level"], "warning");
        assert_eq!(binaries["text"], "brokers 1,2 run an unoptimised binary");
    }
    // Findings about disks depend on this machine, not on the cluster.
    let is_disk = |finding: &&Value| {
        finding["subject"]
            .as_str()
            .is_some_and(|subject| subject.starts_with("disk"))
    };
    let (disks, others): (Vec<_>, Vec<_>) = findings.iter().partition(is_disk);
    let bad: Vec<_> = others.iter().filter(|finding| finding["level"] != "good").collect();
    assert!(bad.is_empty(), "{bad:?}");
    let mut subjects: Vec<_> = others
        .iter()
        .filter_map(|finding| finding["subject"].as_str())
        .collect();
    // Latencies appear only after the brokers' first reports, which may come before or after this run.
    subjects.retain(|subject| !subject.starts_with("latency of"));
    assert_eq!(
        subjects,
        [
            "bootstrap",
            "broker 1",
            "scrub of broker 1",
            "broker 2",
            "scrub of broker 2",
            "quorum",
            "partitions"
        ]
    );
    assert_eq!(disks.len(), 2, "{disks:?}");
    assert!(disks[0]["text"].as_str().unwrap().contains(" free of "), "{disks:?}");
}

#[tokio::test]
async fn a_single_copy_is_reported_and_its_loss_hides_no_other_lag() {
    let members = [(1, Roles::Both), (2, Roles::Both), (3, Roles::Broker)];
    let members = members.map(|(id, roles)| Member::new(id, roles).set("offsets_topic_num_partitions", "2"));
    let (mut nodes, _folder) = fleet(members.into());
    nodes.start_all().await.unwrap();
    let (bootstrap, survivors) = (nodes.bootstrap(), [1, 2].map(|id| nodes.http(id).unwrap()));
    let run = |line: &str| {
        klamm_with(
            "a\nb\nc\n",
            &Vec::from_iter(["-b", &bootstrap].into_iter().chain(line.split(' '))),
        )
    };
    let metric = |name: &str| survivors.iter().find_map(|http| samples(http).remove(name));
    run("topic create pay --partitions 2 --replication-factor 3").good();
    run("produce pay -p 0").good();
    run("group reset-offsets readers -t pay --to beginning --execute").good();
    run("group reset-offsets workers --share -t pay --to beginning --execute").good();
    run("topic delete-records pay --partition 0 --before 1").good();
    run("topic move pay/1 --to 3").good();
    let short = "warn  topic pay: 1 partition with fewer replicas than the 3 of the others: pay-1 has 1";
    until(|| run("doctor"), |done| done.stdout.contains(short)).await;
    until(|| run("topic list"), |done| done.stderr.contains("fewer replicas")).await;

    nodes.kill(&[3]).await.unwrap();
    let stall = "queue workers: stalled in pay-1: the partition has no leader";
    until(|| run("doctor"), |done| done.stdout.contains(stall)).await;
    assert_eq!(
        metric(r#"klamm_cluster_partitions_short_of_replicas{topic="pay"}"#),
        Some(1.0)
    );
    // A share group's lag excludes the deleted record.
    for (group, lag) in [("readers", 3), ("workers", 2)] {
        let total = format!("total lag at least {lag} (1 partition unavailable)");
        let done = until(
            || run(&format!("group lag {group}")),
            |done| done.stdout.contains(&total),
        )
        .await;
        assert!(done.stderr.contains("unavailable: pay[1]"), "{done:?}");
        let described = &run(&format!("-o json group describe {group}")).json()[0];
        assert!(
            described["lag"].is_null() && described["known_lag"] == lag,
            "{described}"
        );
        let series =
            ["lag", "partial_lag"].map(|name| metric(&format!(r#"klamm_group_{name}{{group="{group}",topic="pay"}}"#)));
        assert_eq!(series, [None, Some(f64::from(lag))]);
    }
}

#[tokio::test]
async fn a_wrong_advertised_address_is_named_with_what_to_set() {
    // No program listens on port 1.
    let wrong = "127.0.0.1:1";
    let member = Member::new(1, Roles::Both).set("advertised_listeners", format!("HOST://{wrong}"));
    let (mut nodes, _folder) = fleet(vec![member]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let told = doctor(&bootstrap, "json");
    assert_eq!(told.code, 5, "{told:?}");
    let findings: Vec<Value> = serde_json::from_str(&told.stdout).unwrap();
    let broker = findings
        .iter()
        .find(|finding| finding["subject"] == "broker 1")
        .unwrap();
    assert_eq!(broker["level"], "bad");
    let advice = broker["advice"].as_str().unwrap();
    assert!(
        advice.contains("set advertised_listeners of node 1") && advice.contains(wrong),
        "{advice}"
    );
    let text = doctor(&bootstrap, "table");
    assert_eq!(text.code, 5, "{text:?}");
    assert!(text.stdout.contains("set advertised_listeners of node 1"), "{text:?}");
}

#[tokio::test]
async fn alive_ready_and_in_sync_are_told_apart() {
    let members = (1..=3).map(|id| Member::new(id, Roles::Both)).collect();
    let (mut nodes, _folder) = fleet(members);
    nodes.start_all().await.unwrap();
    let address = nodes.http(1).unwrap();
    let ask = |more: &[&str]| klamm(&[&["healthcheck", "--address", &address], more].concat());
    assert_eq!(ask(&[]).good(), format!("{address} is ready\n"));
    assert_eq!(ask(&["--in-sync"]).good(), format!("{address} is in sync\n"));

    // Without a majority of the controllers the node loses its session, but it continues to serve.
    nodes.kill(&[2, 3]).await.unwrap();
    let refused = until(|| ask(&["--in-sync"]), |done| done.code != 0).await;
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(
        refused.stderr.contains("not in sync: ") && refused.stderr.contains("no session with the active controller"),
        "{refused:?}"
    );
    assert_eq!(ask(&[]).good(), format!("{address} is ready\n"));
    assert_eq!(ask(&["--available"]).good(), format!("{address} is available\n"));
    assert_eq!(ask(&["--live"]).good(), format!("{address} is alive\n"));

    // After a restart it has no metadata and cannot serve. A further restart would not help, so it counts as alive.
    nodes.kill(&[1]).await.unwrap();
    tokio::select! {
        biased;
        started = nodes.start(&[1]) => panic!("it serves alone: {started:?}"),
        _ = until(|| ask(&[]), |done| done.stderr.contains("waiting for the cluster's metadata")) => {}
    }
    assert_eq!(ask(&["--live"]).good(), format!("{address} is alive\n"));
    assert_eq!(ask(&["--available"]).code, 1);

    nodes.kill(&[1]).await.unwrap();
    let dead = ask(&["--live"]);
    assert_eq!(dead.code, 1, "{dead:?}");
    assert!(dead.stderr.contains(&format!("connecting to {address}")), "{dead:?}");
}

#[tokio::test]
async fn a_node_that_its_peers_do_not_reach_is_ready_but_not_available() {
    let unreachable = Member::new(2, Roles::Broker).set("grpc_advertised", "localhost:1");
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both), unreachable]);
    nodes.start_all().await.unwrap();
    let address = nodes.http(2).unwrap();
    let ask = |more: &[&str]| klamm(&[&["healthcheck", "--address", &address], more].concat());
    ask(&[]).good();
    for flag in ["--available", "--in-sync"] {
        let refused = until(|| ask(&[flag]), |done| !done.stderr.contains("has not confirmed")).await;
        let reason = "node 1 cannot reach this node at localhost:1";
        assert!(refused.code == 1 && refused.stderr.contains(reason), "{refused:?}");
    }
}

/// Repeats the command until its result meets the condition.
async fn until(ask: impl Fn() -> Done, is_due: impl Fn(&Done) -> bool) -> Done {
    let start = Instant::now();
    loop {
        let done = ask();
        if is_due(&done) {
            return done;
        }
        assert!(start.elapsed() < Duration::from_secs(120), "{done:?}");
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn the_settings_say_where_to_ask() {
    let (mut nodes, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let address = nodes.http(1).unwrap();
    let file = folder.path().join("node.toml");
    // The file has only the setting that the command needs, not enough to start a node.
    std::fs::write(
        &file,
        format!("http_bind = \"{}\"", address.replace("127.0.0.1", "0.0.0.0")),
    )
    .unwrap();
    let file = file.to_str().unwrap();
    assert_eq!(
        klamm(&["healthcheck", "--config", file]).good(),
        format!("{address} is ready\n")
    );
    std::fs::write(file, "http_bin = \"127.0.0.1:1\"").unwrap();
    assert_eq!(klamm(&["healthcheck", "--config", file]).code, 2);

    // A client that sends a body that the node does not read still gets the response instead of a reset.
    let mut stream = TcpStream::connect(&address).unwrap();
    let head = "POST /healthz HTTP/1.1\r\nHost: node\r\nContent-Length: 1000000000\r\n\r\n";
    stream.write_all(head.as_bytes()).unwrap();
    stream.write_all(&vec![b'x'; 1 << 20]).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 405 "), "{answer}");
}

#[tokio::test]
async fn a_stopped_replica_is_named_as_the_cause_until_it_recovers() {
    let (mut nodes, _folder) = fleet((1..=2).map(|id| Member::new(id, Roles::Both)).collect());
    nodes.start_all().await.unwrap();
    let (bootstrap, obstacle) = (nodes.bootstrap(), nodes.data(2).join("pay-0"));
    std::fs::write(&obstacle, "").unwrap();
    klamm(&[
        "-b",
        &bootstrap,
        "topic",
        "create",
        "pay",
        "--partitions",
        "1",
        "--replication-factor",
        "2",
    ])
    .good();
    let cause = "BAD   writes: refused by pay-0: 1 in sync, but min.insync.replicas is 2; the replica on broker 2 has \
                 stopped (disk error: Not a directory";
    let done = until(|| doctor(&bootstrap, "table"), |done| done.stdout.contains(cause)).await;
    assert_eq!(done.code, 5);

    std::fs::remove_file(obstacle).unwrap();
    until(|| doctor(&bootstrap, "table"), |done| !done.stdout.contains("writes:")).await;
    klamm_with("a\n", &["-b", &bootstrap, "produce", "pay"]).good();
}
