//! Settings of topics, groups, brokers and the cluster, as people set and read them.

use std::io::{BufRead, BufReader, Read};
use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use klamm_faults::{Member, Roles};
use serde_json::Value;

use crate::support::{Done, fleet, klamm, program};

/// The value and the source of a setting, as `klamm config describe` lists them.
fn entry(listed: &Value, name: &str) -> (String, String) {
    let entries = listed.as_array().unwrap();
    let entry = entries.iter().find(|entry| entry["name"] == name).unwrap();
    let text = |field: &str| entry[field].as_str().unwrap().to_owned();
    (text("value"), text("source"))
}

fn pair(value: &str, source: &str) -> (String, String) {
    (value.to_owned(), source.to_owned())
}

#[tokio::test]
async fn settings_are_shown_with_where_they_come_from() {
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let text = |arguments: &[&str]| klamm(&[&["--bootstrap", &bootstrap], arguments].concat());
    let json = |arguments: &[&str]| text(&[arguments, &["--output", "json"]].concat()).json();

    text(&["config", "alter", "--cluster", "log.retention.ms=70000"]).good();
    let cluster = json(&["config", "describe", "--cluster"]);
    assert_eq!(entry(&cluster, "log.retention.ms"), pair("70000", "cluster"));
    assert_eq!(entry(&cluster, "num.partitions"), pair("1", "default"));
    let changed = json(&["config", "describe", "--cluster", "--changed"]);
    assert!(
        changed
            .as_array()
            .unwrap()
            .iter()
            .all(|entry| entry["source"] != "default"),
        "{changed}"
    );
    let broker = json(&["config", "describe", "--broker", "1"]);
    assert_eq!(entry(&broker, "node.id"), pair("1", "file"));

    let create = [
        "topic",
        "create",
        "t",
        "--config",
        "preallocate=true",
        "--config",
        "segment.ms=80000",
    ];
    text(&create).good();
    let topic = json(&["config", "describe", "--topic", "t"]);
    assert_eq!(entry(&topic, "segment.ms"), pair("80000", "topic"));
    assert_eq!(entry(&topic, "retention.ms"), pair("70000", "cluster"));
    assert_eq!(entry(&topic, "max.message.bytes"), pair("1048588", "default"));
    let described = text(&["topic", "describe", "t"]).good();
    assert!(
        described.contains("preallocate=true  (Accepted without effect"),
        "{described}"
    );
    assert!(described.contains("segment.ms=80000\n"), "{described}");

    text(&["config", "alter", "--group", "g", "consumer.session.timeout.ms=9000"]).good();
    let group = json(&["config", "describe", "--group", "g"]);
    assert_eq!(entry(&group, "consumer.session.timeout.ms"), pair("9000", "group"));
    assert_eq!(entry(&group, "consumer.heartbeat.interval.ms"), pair("5000", "default"));

    let refused = |done: Done, reason: &str| {
        assert_eq!(done.code, 4, "{done:?}");
        assert!(done.stderr.contains(reason), "{done:?}");
    };
    refused(
        text(&["topic", "create", "u", "--config", "retension.ms=1"]),
        "did you mean retention.ms?",
    );
    refused(
        text(&["config", "alter", "--cluster", "num_partitions=1"]),
        "did you mean num.partitions?",
    );
    refused(
        text(&["config", "alter", "--broker", "1", "disk_low_bytes=1"]),
        "disk.low.bytes is read only at startup",
    );
}

#[tokio::test]
async fn a_setting_that_cannot_work_or_has_no_effect_is_reported() {
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let run = |line: &str| klamm(&format!("-b {bootstrap} {line}").split(' ').collect::<Vec<_>>());
    run("topic create dlq.plain").good();
    let dead_letters = "--group g errors.deadletterqueue.topic.name";
    for (change, code, text) in [
        (&*format!("{dead_letters}=jobs-dlq"), 4, "must start with \"dlq.\""),
        (&format!("{dead_letters}=dlq.missing"), 4, "does not exist"),
        (&format!("{dead_letters}=dlq.plain"), 4, "needs the setting"),
        (&format!("{dead_letters}=dlq.later --force"), 0, "warning: dlq.later"),
        ("--cluster num.partitions=300000", 4, "exceeds klamm.max.partitions"),
        ("--cluster log.retention.hours=1", 4, "set log.retention.ms"),
        ("--broker 1 socket.send.buffer.bytes=1", 4, "has no effect, because"),
        ("--broker 1 log.cleaner.backoff.ms=20000", 0, "has no effect, because"),
    ] {
        let done = run(&format!("config alter {change}"));
        assert!(done.code == code && done.stderr.contains(text), "{change}: {done:?}");
    }
    let broker = run("config describe --broker 1 --output json").json();
    assert_eq!(entry(&broker, "log.cleaner.backoff.ms"), pair("20000", "broker"));
    assert_eq!(entry(&broker, "log.retention.hours"), pair("168", "default"));
    assert_eq!(entry(&broker, "broker.id"), pair("1", "file"));
    assert_eq!(entry(&broker, "process.roles").0, "broker,controller");
    let log = std::fs::read_to_string(nodes.log(1)).unwrap();
    assert!(log.contains("log.cleaner.backoff.ms was set, but has no effect"));
}

#[tokio::test]
async fn broker_settings_take_effect_without_a_restart_and_survive_one() {
    const TIMEOUT: Duration = Duration::from_secs(30);
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both).set("connections_max", 500)]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let config = |line: &str| {
        klamm(
            &format!("--bootstrap {bootstrap} config {line}")
                .split(' ')
                .collect::<Vec<_>>(),
        )
    };
    let described = |name| entry(&config("describe --broker 1 --output json").json(), name);
    for (change, value, source) in [
        ("--broker 1 connections_max=300", "300", "broker"),
        ("--cluster max.connections=400", "300", "broker"),
        ("--broker 1 --delete max.connections", "400", "cluster"),
        ("--cluster --delete connections.max", "500", "file"),
    ] {
        config(&format!("alter {change}")).good();
        assert_eq!(described("max.connections"), pair(value, source), "{change}");
    }
    let table = config("describe --broker 1").good();
    let row = |name| table.lines().find(|line| line.starts_with(name)).unwrap().trim_end();
    assert!(
        row("log.level").ends_with("no") && row("log.format").ends_with("yes"),
        "{table}"
    );
    let words: Vec<_> = row("leader.replication.throttled.rate").split_whitespace().collect();
    assert_eq!(words[1..], ["default", "no"], "an unset throttle has no value");

    assert_eq!(config("alter --broker 1 cordoned.log.dirs=/elsewhere").code, 4);
    config(&format!(
        "alter --broker 1 cordoned.log.dirs={}/",
        described("log.dirs").0
    ))
    .good();

    config("alter --broker 1 log.level=info,klamm_kafka=debug connections.max.idle.ms=2000").good();
    let mut idle = TcpStream::connect(&bootstrap).unwrap();
    idle.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(idle.read(&mut [0]).unwrap(), 0, "the broker closes the idle connection");
    let deadline = Instant::now() + TIMEOUT;
    while !std::fs::read_to_string(nodes.log(1)).unwrap().contains("DEBUG") {
        assert!(Instant::now() < deadline, "the log has no debug line");
        config("describe --cluster").good();
    }
    nodes.stop(&[1]).await.unwrap();
    nodes.start_all().await.unwrap();
    assert_eq!(described("connections.max.idle.ms"), pair("2000", "broker"));
}

#[test]
fn a_node_starts_from_kafkas_properties_and_variables() {
    // The fleet only supplies free ports and a folder.
    let (ports, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    let (bootstrap, controller) = (ports.bootstrap(), ports.grpc(1).unwrap());
    let properties = format!(
        "node.id=4\nprocess.roles=broker,controller\nlisteners=PLAINTEXT://{bootstrap},CONTROLLER://{controller}\n\
         controller.listener.names=CONTROLLER\ncontroller.quorum.bootstrap.servers={controller}\n\
         log.dirs=logs\nlog.retention.hours=1\nnum.io.threads=8\n"
    );
    std::fs::write(folder.path().join("server.properties"), properties).unwrap();
    let command = |line: &str| {
        let mut command = Command::new(program());
        command.args(line.split(' ')).current_dir(&folder);
        // The node would also translate the caller's variables, such as KAFKA_HOME.
        command.env_clear();
        command.env("KAFKA_CREATE_TOPICS", "prices:2:1:compact");
        command.env("KLAMM_HTTP_BIND", ports.http(1).unwrap());
        command
    };
    let run = |line: &str| Done::from(command(line).output().unwrap());
    let format = |rest: &str| run(&format!("format --config server.properties --cluster-id {rest}"));
    assert_eq!(format("my-cluster").good(), "my-cluster\n");
    assert_eq!(format("other --ignore-formatted").good(), "my-cluster\n");
    assert_eq!(format("other").code, 4);
    assert!(run("config translate server.properties").good().contains("node_id = 4"));
    assert_eq!(
        run("server server.properties --override principal.builder.class=x").code,
        2
    );

    let mut server = command("server server.properties --override log.retention.hours=2 --end-with-parent");
    let mut node = server.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(node.stdout.take().unwrap()).lines();
    let ready: String = lines.take(3).map(Result::unwrap).collect();
    let health = run("healthcheck server.properties");
    let topic = run(&format!("-b {bootstrap} config describe --topic prices --output json"));
    let broker = run(&format!("-b {bootstrap} config describe --broker 4 --output json"));
    node.kill().unwrap();
    let log = Done::from(node.wait_with_output().unwrap()).stderr;

    for line in [
        "from RECOVERY to RUNNING",
        "[KafkaServer id=4] started",
        "Kafka Server started",
    ] {
        assert!(ready.contains(line), "{ready}\n{log}");
    }
    assert!(log.contains("without effect: num.io.threads"), "{log}");
    health.good();
    let topic = topic.json();
    assert_eq!(entry(&topic, "cleanup.policy"), pair("compact", "topic"));
    assert_eq!(entry(&topic, "retention.ms").0, "7200000");
    let broker = broker.json();
    assert_eq!(entry(&broker, "log.retention.hours"), pair("2", "file"));
    assert_eq!(entry(&broker, "num.io.threads"), pair("8", "file"));
}
