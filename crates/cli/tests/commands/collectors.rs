//! Collectors of logs, traces and metrics that have stopped reading.

use std::fs::{File, OpenOptions};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::{Duration, Instant};

use klamm_faults::{Fleet, Member, Roles};

use crate::support::{fleet, klamm, klamm_with, samples};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Replaces the node's log with a pipe that is open, but not read.
fn pipe_log(nodes: &Fleet) -> File {
    let path = nodes.log(1);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    assert!(Command::new("mkfifo").arg(&path).status().unwrap().success());
    OpenOptions::new().read(true).write(true).open(path).unwrap()
}

/// Writes records until a sample exceeds a value.
fn until_above(nodes: &Fleet, sample: &str, value: f64) {
    let (bootstrap, http, began) = (nodes.bootstrap(), nodes.http(1).unwrap(), Instant::now());
    while samples(&http)[sample] <= value {
        assert!(began.elapsed() < TIMEOUT, "{sample} stays at or below {value}");
        klamm_with("one\n", &["--bootstrap", &bootstrap, "produce", "orders"]).good();
    }
}

#[tokio::test]
async fn stalled_collectors_stop_neither_writes_nor_a_shutdown() {
    let traces = TcpListener::bind("127.0.0.1:0").unwrap();
    let member = Member::new(1, Roles::Both)
        .set("log_level", "trace,openraft=trace")
        .set("otlp_endpoint", format!("http://{}", traces.local_addr().unwrap()));
    let (mut nodes, _folder) = fleet(vec![member]);
    let log = pipe_log(&nodes);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let create = |topic| klamm(&["--bootstrap", &bootstrap, "topic", "create", topic]).good();
    create("orders");
    let mut scraper = TcpStream::connect(nodes.http(1).unwrap()).unwrap();
    let scrapes = "GET /metrics HTTP/1.1\r\nhost: localhost\r\n\r\n".repeat(100);
    scraper.write_all(scrapes.as_bytes()).unwrap();

    until_above(&nodes, "klamm_logging_lines_dropped_total{kind=\"other\"}", 0.0);
    create("audited");
    klamm_with("two\n", &["--bootstrap", &bootstrap, "produce", "orders"]).good();
    let (mut has_audit_line, mut has_gap) = (false, false);
    let (mut lines, began) = (BufReader::new(&log).lines(), Instant::now());
    while !has_audit_line || !has_gap {
        assert!(
            began.elapsed() < TIMEOUT,
            "audit line: {has_audit_line}, gap: {has_gap}"
        );
        let line = lines.next().unwrap().unwrap();
        has_audit_line |= line.contains("administrative action") && line.contains("audited");
        has_gap |= line.contains("dropped log lines");
    }

    // The pipe fills again.
    until_above(&nodes, "klamm_logging_queue_bytes", 100_000.0);
    nodes.stop(&[1]).await.unwrap();
    assert!(nodes.data(1).join("clean-stop").exists());
}
