//! `klamm dev`: ports that are in use, nodes that are stopped and started, access over IPv4 and IPv6, and the panel in the
//! browser.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv6Addr, TcpListener, TcpStream};
use std::path::Path;

use serde_json::Value;

use crate::support::{Dev, Done, klamm, klamm_in};

/// A node's addresses as `cluster.json` holds them.
pub fn address(folder: &Path, node: usize, kind: &str) -> String {
    let cluster = std::fs::read(folder.join("cluster.json")).unwrap();
    let cluster: serde_json::Value = serde_json::from_slice(&cluster).unwrap();
    cluster["nodes"][node - 1][kind].as_str().unwrap().to_owned()
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().unwrap()
}

fn act(folder: &Path, action: &str, node: &str) -> Done {
    klamm(&["dev", "--in", folder.to_str().unwrap(), action, node])
}

/// Only Linux names the process that holds a port.
fn in_use(address: &str, process: impl std::fmt::Display) -> String {
    if klamm_os::IS_PORTABLE {
        format!("port {} is in use", port(address))
    } else {
        format!("port {} is in use by process {process} (", port(address))
    }
}

/// The second cluster must neither report `ready` because of the first one's nodes nor leave nodes of its own running.
#[test]
fn ports_that_another_cluster_has_are_named_with_their_process() {
    let folder = tempfile::tempdir().unwrap();
    let (first, second) = (folder.path().join("first"), folder.path().join("second"));
    let _running = Dev::start(&first);
    std::fs::create_dir(&second).unwrap();
    std::fs::copy(first.join("cluster.json"), second.join("cluster.json")).unwrap();
    let taken = address(&first, 1, "kafka");
    let holder = std::fs::read_to_string(first.join("node-1/klamm.pid")).unwrap();
    let refused = klamm(&["dev", "--in", second.to_str().unwrap(), "--port", port(&taken)]);
    assert_eq!((refused.code, refused.stdout.as_str()), (1, ""), "{refused:?}");
    let expected = in_use(&taken, holder.trim());
    assert!(refused.stderr.contains(&expected), "{refused:?}");
    assert!(!second.join("node-1").exists());
}

#[test]
fn a_server_names_who_has_its_port() {
    let folder = tempfile::tempdir().unwrap();
    let held: Vec<_> = (0..3).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
    let taken: Vec<_> = held.iter().map(|one| one.local_addr().unwrap().to_string()).collect();
    let settings = [
        ("http_bind", format!("http_bind={}", taken[0])),
        ("listener HOST", format!("listeners=HOST://{}", taken[1])),
        ("grpc_bind", format!("grpc_bind={}", taken[2])),
    ];
    // The settings that are not tested bind a free port.
    let free = [
        "http_bind=127.0.0.1:0",
        "listeners=HOST://127.0.0.1:0",
        "grpc_bind=127.0.0.1:0",
    ];
    let data = format!("data_dir={}", folder.path().display());
    for (at, (name, setting)) in settings.iter().enumerate() {
        let mut arguments = vec!["server", "--set", "node_id=1", "--set", "controllers=1@127.0.0.1:9190"];
        arguments.extend(["--set", &data, "--set", setting]);
        let others = free.iter().enumerate().filter(|(other, _)| *other != at);
        arguments.extend(others.flat_map(|(_, setting)| ["--set", setting]));
        let refused = klamm(&arguments);
        let expected = in_use(&taken[at], std::process::id());
        assert!(
            refused.code == 1 && refused.stderr.contains(&expected) && refused.stderr.contains(name),
            "{refused:?}"
        );
    }
}

#[test]
fn a_node_that_was_stopped_or_killed_is_started_again_at_once() {
    let parent = tempfile::tempdir().unwrap();
    let folder = &parent.path().join("klamm-data");
    let dev = Dev::start(folder);
    let http = address(folder, 2, "http");
    for (action, done) in [("stop", "stopped"), ("kill", "killed")] {
        assert_eq!(act(folder, action, "2").good(), format!("{done} node 2\n"));
        assert!(TcpStream::connect(&http).is_err(), "{action} returns before the end");
        let nodes = &act(folder, "status", "--output=json").json()["nodes"];
        assert_eq!([&nodes[0]["state"], &nodes[1]["state"]], ["running", done]);
        assert_eq!(act(folder, action, "2").code, 1, "it does not run");
        assert_eq!(act(folder, "start", "2").good(), "node 2 is running again\n");
        assert!(
            TcpStream::connect(&http).is_ok(),
            "start returns before the node is there"
        );
        let again = act(folder, "start", "2");
        assert!(
            again.code == 1 && again.stderr.contains("it is already running"),
            "{again:?}"
        );
    }
    // A paused node stops as well.
    act(folder, "pause", "2").good();
    act(folder, "stop", "2").good();

    // Another program takes the port between the stop and the start.
    let _other = TcpListener::bind(&http).unwrap();
    let refused = act(folder, "start", "2");
    let expected = in_use(&http, std::process::id());
    assert!(refused.code == 1 && refused.stderr.contains(&expected), "{refused:?}");

    drop(dev);
    for node in 1..=3 {
        let log = std::fs::read_to_string(folder.join(format!("node-{node}/log"))).unwrap();
        let errors: Vec<_> = log.lines().filter(|line| line.contains(" ERROR ")).collect();
        assert!(errors.is_empty(), "a clean stop is no error: {errors:#?}");
    }
}

/// Without --bootstrap, commands use all nodes of the cluster that runs in their folder.
#[test]
fn commands_find_the_cluster_of_their_folder_while_its_first_node_is_dead() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("klamm-data");
    let dev = Dev::start(&folder);
    let created = dev.klamm(&["topic", "create", "orders"]).good();
    assert_eq!(created, "created orders: 1 partition, 3 replicas each\n");
    act(&folder, "kill", "1").good();
    let listed = klamm_in(parent.path(), &["--output", "json", "topic", "list"]).json();
    assert_eq!(listed[0]["topic"], "orders");
}

#[test]
fn clients_find_every_node_by_ipv6_as_well() {
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        klamm_tests::skip("this machine has no IPv6");
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    assert!(dev.bootstrap.starts_with("127.0.0.1:"), "{}", dev.bootstrap);
    dev.klamm(&["topic", "create", "orders"]).good();
    let by_ipv6 = format!("[::1]:{}", port(&address(folder.path(), 1, "kafka")));
    let described = klamm(&["--bootstrap", &by_ipv6, "--output", "json", "cluster", "describe"]).json();
    let text = described.to_string();
    assert!(text.contains("::1") && !text.contains("127.0.0.1"), "{text}");
    // The client reaches the partition's leader at the advertised IPv6 address.
    klamm(&[
        "--bootstrap",
        &by_ipv6,
        "consume",
        "orders",
        "--from",
        "beginning",
        "--stop-at-end",
    ])
    .good();
}

/// Two minutes of what the panel is told.
const STATES_MAX: usize = 600;

/// Sends a request to the console. The connection ends with the answer.
fn ask(dev: &Dev, request: &str, body: &str) -> BufReader<TcpStream> {
    let mut stream = TcpStream::connect(&dev.console).unwrap();
    let (host, length) = (&dev.console, body.len());
    let head = format!("{request} HTTP/1.0\r\nhost: {host}\r\ncontent-type: application/json\r\n");
    write!(stream, "{head}content-length: {length}\r\n\r\n{body}").unwrap();
    BufReader::new(stream)
}

fn answer(dev: &Dev, request: &str, body: &str) -> String {
    let mut answer = String::new();
    ask(dev, request, body).read_to_string(&mut answer).unwrap();
    answer
}

/// Follows the panel until its state is as expected. It is told five times a second.
fn follow(dev: &Dev, is_expected: impl Fn(&Value) -> bool) -> Value {
    let lines = ask(dev, "GET /api/dev/state", "").lines().map(Result::unwrap);
    let states = lines.filter_map(|line| serde_json::from_str::<Value>(line.strip_prefix("data: ")?).ok());
    let mut last = Value::Null;
    let found = states.take(STATES_MAX).find(|state| {
        last.clone_from(state);
        is_expected(state)
    });
    found.unwrap_or_else(|| panic!("the panel stays at {last}"))
}

#[test]
fn the_panel_kills_a_node_and_shows_that_no_record_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let post = |path: &str, body: &str| {
        let answer = answer(&dev, &format!("POST /api/dev/{path}"), body);
        assert!(answer.starts_with("HTTP/1.0 204"), "{path}: {answer}");
    };
    let acknowledged = |state: &Value| state["load"]["acknowledged"].as_u64().unwrap();
    post("load", r#"{"running":true}"#);
    let before = acknowledged(&follow(&dev, |state| acknowledged(state) > 100));
    post("nodes/1/kill", "");
    let after = follow(&dev, |state| acknowledged(state) > before + 500);
    assert_eq!(after["nodes"][0]["state"], "killed", "{after}");
    assert_eq!(after["actions"][1]["text"], "kill node 1", "{after}");
    let session = answer(&dev, "GET /api/session", "");
    assert!(session.contains(r#""dev":true"#), "{session}");
    post("nodes/1/start", "");
    post("load", r#"{"running":false}"#);
    let end = follow(&dev, |state| state["nodes"][0]["state"] == "running");
    for wrong in ["lost", "duplicated", "reordered"] {
        assert_eq!(end["load"][wrong], 0, "{end}");
    }
}

/// Asks a node, by Kafka's protocol, for the versions that it knows.
fn ask_for_versions(mut stream: &TcpStream) {
    stream
        .write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 7, 255, 255])
        .unwrap();
}

#[test]
fn a_node_that_is_cut_off_is_silent_until_it_is_reconnected() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let dev = Dev::start(folder);
    let kafka = address(folder, 2, "kafka");
    let before = TcpStream::connect(&kafka).unwrap();
    assert_eq!(act(folder, "cut", "2").good(), "cut off node 2\n");
    let streams = [before, TcpStream::connect(&kafka).unwrap()];
    streams.iter().for_each(ask_for_versions);
    for (action, node, reason) in [
        ("fill", "2", "cannot fill the disk of node 2: it is cut off"),
        ("slow", "2", "cannot delay the syncs of node 2 by 600 ms: it is cut off"),
        ("reconnect", "1", "it has no simulated fault"),
        ("speed-up", "1", "it has no simulated fault"),
        ("cut", "9", "there is no node 9"),
    ] {
        let refused = act(folder, action, node);
        assert!(refused.code == 1 && refused.stderr.contains(reason), "{refused:?}");
    }
    // The others find out by themselves.
    follow(&dev, |_| {
        answer(&dev, "GET /why/cluster", "").contains("broker 2 fenced")
    });
    for mut stream in &streams {
        stream.set_nonblocking(true).unwrap();
        let silence = stream.read(&mut [0]).unwrap_err();
        assert_eq!(
            silence.kind(),
            std::io::ErrorKind::WouldBlock,
            "neither an answer nor an end"
        );
        stream.set_nonblocking(false).unwrap();
    }
    assert_eq!(act(folder, "reconnect", "2").good(), "reconnected node 2\n");
    for mut stream in &streams {
        let mut head = [0; 8];
        stream.read_exact(&mut head).unwrap();
        assert_eq!(head[4..], [0, 0, 0, 7], "the answer to what was asked meanwhile");
    }
    // It can be stopped while it is cut off, and starts without the fault.
    for action in ["cut", "stop", "start", "fill", "free", "slow", "speed-up"] {
        act(folder, action, "2").good();
    }
}
