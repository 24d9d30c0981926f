//! Temporary clusters through the testkit: their end, the operations of the control interface, and request faults.

use std::io::{BufRead, BufReader, Read as _, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use klamm_client::{
    Client, ClientConfig, Consumer, ConsumerConfig, GroupConfig, GroupProtocol, Guarantee, OffsetReset, ProducerConfig,
    ProducerRecord, QueueConfig, Security, TransactionalProducerConfig,
};
use klamm_testkit::{
    Action, AnyFault, Check, Code, Control, DevCluster, EventKind, Fault, FaultKind, Info, Launch, NewRecord, NewTopic,
    Read, State, Target, Verdict,
};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{klamm, program};

const SHORT: Duration = Duration::from_millis(300);

fn launch() -> Launch {
    Launch::new().program(program())
}

async fn client(cluster: &DevCluster) -> Client {
    let properties = cluster.info().security.properties_file.as_ref();
    let properties = properties.map(|path| std::fs::read_to_string(path).unwrap());
    let security = Security::from_properties(&properties.unwrap_or_default()).unwrap();
    Client::connect_with(ClientConfig::new(cluster.bootstrap()), security)
        .await
        .unwrap()
}

async fn values(cluster: &DevCluster, read: impl Into<Read>) -> Vec<String> {
    let records = cluster.read(read).await.unwrap().into_iter();
    records
        .map(|record| String::from_utf8(record.value.unwrap()).unwrap())
        .collect()
}

/// The whole response to a request without a body. `headers` are complete lines.
fn http(url: &str, request: &str, headers: &str) -> String {
    let host = url.trim_start_matches("http://");
    let mut stream = TcpStream::connect(host).unwrap();
    write!(stream, "{request} HTTP/1.0\r\nhost: {host}\r\n{headers}\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

#[tokio::test]
async fn a_slow_node_delays_writes_until_it_is_healed() {
    // Temporary clusters have no journal by default. A single data thread writes it with io_uring.
    for journal_bytes in [0, 4 << 20] {
        let one = launch().nodes(1).set("partition_threads", 1);
        let cluster = one.set("journal_bytes", journal_bytes).start().await.unwrap();
        let write = async || cluster.write("orders", [NewRecord::new("key", "value")]).await.unwrap();
        // A segment's first batch bypasses the journal, and the journal's first write bypasses io_uring.
        write().await;
        write().await;
        let delay = std::time::Duration::from_millis(300);
        let slow = cluster.slow(Target::leader("orders", 0), delay).await.unwrap();
        assert_eq!(slow.state, State::Running);
        assert_eq!(cluster.slow_nodes().await.unwrap()[0].delay_ms, 300);
        let began = std::time::Instant::now();
        write().await;
        assert!(began.elapsed() >= delay);
        assert_eq!(cluster.fill(1).await.unwrap_err().code(), Some(Code::Refused));
        assert_eq!(
            cluster.slow(1, delay * 1000).await.unwrap_err().code(),
            Some(Code::Invalid)
        );
        cluster.heal().await.unwrap();
        assert!(cluster.slow_nodes().await.unwrap().is_empty());
    }
}

#[tokio::test]
async fn nodes_are_broken_by_their_roles_and_healed() {
    let cluster = launch().set("num.partitions", 2).start().await.unwrap();
    assert_eq!(cluster.create_topic("orders").await.unwrap().partitions, 2);
    let written = cluster.write("orders", [NewRecord::new("key", "first")]).await.unwrap();
    let leader = Target::leader("orders", written[0].partition);
    let killed = cluster.kill(leader.clone()).await.unwrap();
    assert_eq!(killed.state, State::Killed);
    assert_ne!(cluster.find(leader).await.unwrap().node, killed.node);
    assert_eq!(values(&cluster, "orders").await, ["first"]);
    cluster.heal().await.unwrap();

    cluster.kill(1).await.unwrap();
    assert!(http(cluster.registry(), "GET /subjects", "").ends_with("[]"));
    assert_eq!(
        cluster.fill(Target::coordinator("billing")).await.unwrap().state,
        State::Full
    );
    assert_eq!(cluster.pause(Target::Controller).await.unwrap().state, State::Paused);
    cluster.heal().await.unwrap();
    let nodes = cluster.status().await.unwrap().nodes;
    assert!(nodes.iter().all(|node| node.state == State::Running), "{nodes:?}");
    let events = cluster.events(0).await.unwrap();
    let first = events.iter().find(|event| event.kind == EventKind::Action).unwrap();
    assert_eq!(
        first.text,
        format!(
            "kill node {}, the leader of orders-{}",
            killed.node, written[0].partition
        )
    );
    let elected = events
        .iter()
        .any(|event| event.text.contains(": now the leader of orders-"));
    assert!(elected, "{events:#?}");

    for (error, code) in [
        (
            cluster.act(Action::Resume, Target::Controller).await.unwrap_err(),
            Code::Invalid,
        ),
        (cluster.kill(9).await.unwrap_err(), Code::NotFound),
        (
            cluster.kill(Target::leader("orders", 2)).await.unwrap_err(),
            Code::NotFound,
        ),
        (cluster.read("missing").await.unwrap_err(), Code::NotFound),
        (cluster.create_topic("orders").await.unwrap_err(), Code::Refused),
        (
            cluster
                .with_timeout(SHORT)
                .read(Read::new("orders").count(2))
                .await
                .unwrap_err(),
            Code::Timeout,
        ),
    ] {
        assert_eq!(error.code(), Some(code), "{error}");
    }
    let folder = cluster.info().folder.clone();
    cluster.shutdown().await;
    assert!(!folder.exists());
}

#[tokio::test]
async fn writes_and_transactions_fail_as_ordered() {
    let cluster = launch().nodes(1).tls().sasl().start().await.unwrap();
    let client = client(&cluster).await;
    for (topic, guarantee, copies) in [("once", Guarantee::Idempotent, 1), ("twice", Guarantee::AtLeastOnce, 2)] {
        cluster.create_topic(topic).await.unwrap();
        let fault = cluster
            .inject(Fault::new(FaultKind::LoseAck).topic(topic))
            .await
            .unwrap();
        let config = ProducerConfig {
            guarantee,
            ..ProducerConfig::default()
        };
        let producer = client.producer(config).unwrap();
        producer
            .send(ProducerRecord::to(topic).value("a"))
            .await
            .unwrap()
            .await
            .unwrap();
        assert_eq!(cluster.wait_for_fault(&fault).await.unwrap().fired, 1);
        assert_eq!(values(&cluster, topic).await, vec!["a"; copies]);
    }

    // Each record is a batch, so that the producer's later batches could overtake the failed one.
    cluster.create_topic("ordered").await.unwrap();
    let failure = Fault::new(FaultKind::FailRequest).api("Produce");
    cluster.inject(failure.error("NOT_ENOUGH_REPLICAS")).await.unwrap();
    let config = ProducerConfig {
        batch_size: 100,
        ..ProducerConfig::default()
    };
    let producer = client.producer(config).unwrap();
    let sent: Vec<String> = (0..10).map(|number| format!("{number:100}")).collect();
    for value in &sent {
        drop(
            producer
                .send(ProducerRecord::to("ordered").value(value.clone()))
                .await
                .unwrap(),
        );
    }
    producer.close().await;
    assert_eq!(values(&cluster, "ordered").await, sent);

    cluster.create_topic("sums").await.unwrap();
    for end in ["fence", "time out", "abort", "commit"] {
        let config = TransactionalProducerConfig::new("sums-1");
        let mut producer = client.transactional_producer(config).await.unwrap();
        let transaction = producer.begin().await.unwrap();
        transaction
            .send(ProducerRecord::to("sums").value(end))
            .await
            .unwrap()
            .await
            .unwrap();
        match end {
            "fence" => drop(cluster.inject(Fault::new(FaultKind::FenceTransaction)).await.unwrap()),
            "time out" => drop(cluster.inject(Fault::new(FaultKind::TimeOutTransaction)).await.unwrap()),
            "abort" => assert_eq!(cluster.abort_transactions().await.unwrap(), ["sums-1"]),
            _ => {}
        }
        assert_eq!(transaction.commit().await.is_ok(), end == "commit", "{end}");
    }
    assert_eq!(values(&cluster, "sums").await, ["commit"]);
    assert_eq!(values(&cluster, Read::new("sums").uncommitted()).await.len(), 4);
}

/// Polls until the consumer's membership differs from `before`, and is not empty.
async fn rejoin(consumer: &mut Consumer, before: Option<klamm_client::GroupMembership>) {
    let rejoined = async {
        while consumer.group_membership() == before || consumer.assignment().is_empty() {
            // A member that is fenced reports the loss of its partitions here.
            let _ = consumer.poll(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Control::TIMEOUT, rejoined).await.unwrap();
}

#[tokio::test]
async fn groups_are_awaited_rebalanced_and_emptied() {
    let launch = launch().nodes(1).set("group.consumer.heartbeat.interval.ms", 200);
    let cluster = launch.start().await.unwrap();
    let client = client(&cluster).await;
    cluster
        .create_topic(NewTopic::new("orders").partitions(1))
        .await
        .unwrap();
    let config = TransactionalProducerConfig::new("orders-1");
    let mut producer = client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    drop(transaction.send(ProducerRecord::to("orders").value("a")).await.unwrap());
    transaction.commit().await.unwrap();

    for (id, group_protocol) in [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer),
    ] {
        let group = GroupConfig {
            group_protocol,
            heartbeat_interval: Duration::from_millis(200),
            auto_commit_interval: None,
            ..GroupConfig::new(id)
        };
        let mut consumer = client.consumer(ConsumerConfig {
            group: Some(group),
            offset_reset: OffsetReset::Earliest,
            ..ConsumerConfig::default()
        });
        consumer.subscribe(["orders"]).unwrap();
        consumer.recv().await.unwrap();
        let failure = Fault::new(FaultKind::FailCommit).group(id);
        cluster
            .inject(failure.error("GROUP_AUTHORIZATION_FAILED"))
            .await
            .unwrap();
        consumer.commit().await.unwrap_err();
        let behind = cluster.with_timeout(SHORT).wait_for_group(id, &[]).await.unwrap_err();
        assert_eq!(behind.code(), Some(Code::Timeout), "{behind}");
        consumer.commit().await.unwrap();
        cluster.wait_for_group(id, &[]).await.unwrap();

        let before = consumer.group_membership();
        assert_eq!(cluster.rebalance(id).await.unwrap(), 1);
        if id == "classic" {
            rejoin(&mut consumer, before).await;
        }
        let before = consumer.group_membership();
        assert_eq!(cluster.evict(id).await.unwrap(), 1);
        rejoin(&mut consumer, before).await;
        consumer.close().await.unwrap();
    }

    let from_start = [(klamm_client::TopicPartition::new("orders", 0), klamm_client::Offset(0))].into();
    client
        .admin()
        .alter_share_group_offsets("workers", &from_start)
        .await
        .unwrap();
    let mut queue = client.queue_consumer(["orders"], QueueConfig::new("workers")).unwrap();
    queue.receive().await.unwrap().accept().await.unwrap();
    cluster.wait_for_group("workers", &[]).await.unwrap();
    assert_eq!(cluster.evict("workers").await.unwrap(), 1);
}

#[tokio::test]
async fn a_cluster_obeys_only_its_token_and_ends_with_its_owner() {
    let mut owner = Command::new("sleep").arg("600").spawn().unwrap();
    let mut dev = Command::new(program());
    dev.args(["dev", "--temporary", "--nodes=1", "--owner", &owner.id().to_string()]);
    let mut dev = dev
        .env("KLAMM_BOOTSTRAP", "for the application")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let line = BufReader::new(dev.stdout.take().unwrap()).lines().next();
    let info: Info = serde_json::from_str(&line.unwrap().unwrap()).unwrap();

    let token = format!("authorization: Bearer {}\r\n", info.access.token);
    for (request, headers, status) in [
        ("POST /control/v1/status", token.clone(), "200"),
        ("POST /control/v1/shutdown", String::new(), "401"),
        (
            "POST /control/v1/shutdown",
            "authorization: Bearer wrong\r\n".to_owned(),
            "401",
        ),
        (
            "POST /control/v1/shutdown",
            format!("{token}origin: http://other.example\r\n"),
            "403",
        ),
        ("POST /control/v2/shutdown", token.clone(), "404"),
        ("POST /control/v1/kill", token, "400"),
        ("POST /api/dev/nodes/1/kill", String::new(), "404"),
    ] {
        let response = http(&info.console, request, &headers);
        assert_eq!(response.split(' ').nth(1), Some(status), "{request}: {response}");
    }

    let folder = info.folder.to_str().unwrap();
    let injected = klamm(&["dev", "--in", folder, "inject", "lose-ack", "--topic", "orders"]).good();
    assert_eq!(injected, "fault 1 waits for 1 request: lose-ack topic=orders\n");
    assert_eq!(klamm(&["dev", "--in", folder, "inject", "fail-request"]).code, 2);
    assert_eq!(
        klamm(&["dev", "--in", folder, "pause", "--controller"]).good(),
        "paused node 1\n"
    );
    let node = std::fs::read_to_string(info.folder.join("node-1/klamm.pid")).unwrap();
    // The owner stays a zombie until the cluster has ended.
    kill_process(Pid::from_child(&owner), Signal::KILL).unwrap();
    assert!(dev.wait().unwrap().success());
    owner.wait().unwrap();
    assert!(!info.folder.exists() && !Path::new("/proc").join(node.trim()).exists());
}

#[tokio::test]
async fn a_failed_start_and_a_check_report_their_causes() {
    let error = launch().nodes(1).set("no_such_setting", 1).start().await.unwrap_err();
    assert!(error.to_string().contains("no_such_setting"), "{error}");
    let cluster = launch().nodes(1).start().await.unwrap();
    let check = Check::new("orders", "invoices", ["sleep", "600"]).option("idle-timeout", "1s");
    let report = check.run_on(&cluster).await.unwrap();
    assert_eq!(report.verdict, Verdict::Inconclusive, "{}", report.text);
}

#[tokio::test]
async fn commands_refuse_the_http_port_of_another_cluster() {
    let single = launch().nodes(1);
    let (meant, other) = tokio::try_join!(single.start(), single.start()).unwrap();
    let (node, folder) = (&other.info().nodes[0], tempfile::tempdir().unwrap());
    // A stale file of `klamm dev` leads from the bootstrap address to the other cluster.
    let nodes = [serde_json::json!({"id": 1, "kafka": meant.brokers()[0], "grpc": "", "http": node.http})];
    std::fs::create_dir(folder.path().join("klamm-data")).unwrap();
    let stale = serde_json::json!({"bootstrap": "", "nodes": nodes}).to_string();
    std::fs::write(folder.path().join("klamm-data/cluster.json"), stale).unwrap();
    meant.write("orders", ["\0\0\0\0\x01"]).await.unwrap();
    for line in [
        "cluster why",
        "cluster upgrade",
        "quorum backup --to file",
        "top --once",
        "schema delete orders-value",
        "consume orders --from beginning --max 1",
    ] {
        let words: Vec<&str> = ["-b", meant.bootstrap()].into_iter().chain(line.split(' ')).collect();
        let done = crate::support::klamm_in(folder.path(), &words);
        assert!(
            done.stderr.contains("the HTTP port belongs to cluster"),
            "{line}: {done:?}"
        );
    }
    klamm(&["cluster", "why", "--http", &node.http]).good();
}

#[tokio::test]
async fn a_delayed_write_succeeds_and_only_the_newer_methods_list_its_fault() {
    let cluster = launch().nodes(1).set("log.retention.hours", 1).start().await.unwrap();
    for topic in ["orders", "Orders"] {
        cluster.write(topic, [topic]).await.unwrap();
    }
    cluster.empty_topic("orders").await.unwrap();
    let fault = cluster
        .inject_any(AnyFault::delay(SHORT).topic("orders"))
        .await
        .unwrap();
    let producer = client(&cluster).await.producer_builder().build().unwrap();
    let began = std::time::Instant::now();
    producer
        .send(ProducerRecord::to("orders").value("late"))
        .await
        .unwrap()
        .await
        .unwrap();
    assert!(began.elapsed() >= SHORT);
    assert_eq!(cluster.wait_for_any_fault(&fault).await.unwrap().fired, 1);
    assert_eq!(cluster.faults().await.unwrap(), []);
    assert_eq!(values(&cluster, "orders").await, ["late"]);
    cluster.delete_topic("orders").await.unwrap();
    assert_eq!(values(&cluster, "Orders").await, ["Orders"]);
}
