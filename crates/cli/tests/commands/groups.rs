//! Groups on the command line: how `klamm consume --group` ends, whether members remain in the group, and small runs of
//! the group benchmarks, which check the results, not the speed.

use std::fs::OpenOptions;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use serde_json::{Value, json};

use crate::support::{Dev, klamm_with, program};

/// Starts a group member that reads `orders` from the beginning, in the background.
fn consume(dev: &Dev, group: &str, stdout: Stdio) -> Child {
    let arguments = ["consume", "orders", "--group", group, "--from", "beginning"];
    dev.begin(&arguments, stdout, Stdio::null())
}

fn produce(dev: &Dev, lines: &str) {
    klamm_with(lines, &["--bootstrap", &dev.bootstrap, "produce", "orders"]).good();
}

/// Whether the group has members. After a member has left, others need not wait for its session to time out.
fn has_members(dev: &Dev, group: &str) -> bool {
    let described = dev.klamm(&["--output", "json", "group", "members", group]).json();
    !matches!(&described, Value::Array(members) if members.is_empty())
}

#[test]
fn a_member_that_cannot_print_leaves_its_group() {
    let (_folder, dev) = Dev::with_orders();
    produce(&dev, "one\ntwo\n");
    let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
    let mut member = consume(&dev, "full", full.into());
    assert_eq!(member.wait().unwrap().code(), Some(1));
    assert!(!has_members(&dev, "full"));

    let mut member = consume(&dev, "pipe", Stdio::piped());
    let mut line = String::new();
    let mut reader = BufReader::new(member.stdout.take().unwrap());
    reader.read_line(&mut line).unwrap();
    assert_eq!(line, "one\n");
    assert!(has_members(&dev, "pipe"));
    let reset = dev.klamm(&[
        "group",
        "reset-offsets",
        "pipe",
        "-t",
        "orders",
        "--to",
        "end",
        "--execute",
    ]);
    assert!(
        reset.code == 4 && reset.stderr.contains("group pipe is active"),
        "{reset:?}"
    );
    drop(reader);
    // The command notices the closed pipe when it prints the next record.
    produce(&dev, "three\n");
    assert_eq!(member.wait().unwrap().code(), Some(0), "a pipe's reader may go");
    assert!(!has_members(&dev, "pipe"));
}

#[test]
fn all_are_tried_and_each_failure_is_told() {
    let (_folder, dev) = Dev::with_orders();
    let reset = ["group", "reset-offsets", "known", "--topic", "orders"];
    dev.klamm(&[&reset[..], &["--to", "beginning", "--execute"]].concat())
        .good();
    let done = dev.klamm(&["group", "delete", "absent", "known", "zero"]);
    assert_eq!(done.code, 4, "{done:?}");
    assert!(
        done.stderr.contains("absent") && done.stderr.contains("zero"),
        "{done:?}"
    );
    let failures = done.stderr.strip_prefix("deleted group known\n").unwrap();
    assert!(!failures.contains("known"), "{done:?}");
    assert!(!dev.klamm(&["group", "list"]).good().contains("known"));

    let done = dev.klamm(&["topic", "delete", "absent", "orders", "zero"]);
    assert_eq!(done.code, 4, "{done:?}");
    assert!(
        done.stderr.contains("absent") && done.stderr.contains("zero"),
        "{done:?}"
    );
    assert!(!dev.klamm(&["topic", "list"]).good().contains("orders"));
}

#[test]
fn the_last_reset_is_undone_once() {
    let (_folder, dev) = Dev::with_orders();
    let run = |line: &str| dev.klamm(&format!("--output json group {line}").split(' ').collect::<Vec<_>>());
    klamm_with("a\nb\n", &["-b", &dev.bootstrap, "produce", "orders", "-p", "0"]).good();
    for (group, flag, field) in [("readers", "", "offset"), ("workers", " --share", "start_offset")] {
        for to in ["1", "end"] {
            run(&format!(
                "reset-offsets {group} -t orders -p 0 --to {to} --execute{flag}"
            ))
            .good();
        }
        for (flag, expected) in [("", 2), (" --execute", 1)] {
            assert_eq!(run(&format!("undo-reset {group}{flag}")).json()[0]["after"], 1);
            assert_eq!(run(&format!("offsets {group}")).json()[0][field], expected);
        }
        let again = run(&format!("undo-reset {group} --execute"));
        assert!(
            again.code == 4 && again.stderr.contains("already been undone"),
            "{again:?}"
        );
    }
}

#[test]
fn old_records_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    dev.klamm(&["topic", "create", "orders", "--partitions", "1"]).good();
    produce(&dev, "one\ntwo\nthree\n");
    let run = |line: &str| dev.klamm(&line.split(' ').collect::<Vec<_>>());
    let delete = |before: &str| {
        dev.klamm(&[
            "--output",
            "json",
            "topic",
            "delete-records",
            "orders",
            "--before",
            before,
        ])
    };
    assert_eq!(delete("1").json(), json!([{"partition": 0, "low_watermark": 1}]));
    assert_eq!(run("consume orders --from -9 --stop-at-end").good(), "two\nthree\n");
    let beyond = delete("4");
    assert!(
        beyond.code != 0 && beyond.stderr.contains("OFFSET_OUT_OF_RANGE"),
        "{beyond:?}"
    );
    assert_eq!(delete("end").json(), json!([{"partition": 0, "low_watermark": 3}]));
    assert_eq!(delete("soon").code, 2);

    produce(&dev, "four\n");
    run("topic alter orders --partitions 2").good();
    let preview = run("topic delete-records orders --before 4 --dry-run");
    assert!(preview.stdout.contains("offsets 3 to 3 of orders-0"), "{preview:?}");
    assert!(preview.code == 4 && preview.stderr.contains("orders-1 ends at offset 0"));
}

#[test]
fn lag_names_the_partitions_that_it_excludes() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let run = |line: &str| {
        klamm_with(
            "a\nb\n",
            &format!("-b {} {line}", dev.bootstrap).split(' ').collect::<Vec<_>>(),
        )
    };
    run("topic create orders --partitions 3").good();
    run("produce orders -p 0").good();
    run("group reset-offsets g -t orders -p 0 --to 2001-01-01 --execute").good();
    for done in [run("group lag g"), run("group describe g")] {
        assert!(
            done.stderr.contains("without a committed offset: orders[1,2]"),
            "{done:?}"
        );
        assert!(done.good().ends_with("total lag 2\n"));
    }
    assert_eq!(run("-o json group describe g").json()[0]["lag"], 2);
}

/// The report of a benchmark.
fn bench(dev: &Dev, arguments: &[&str]) -> Value {
    let common = ["--output", "json", "--timeout", "60", "bench"];
    dev.klamm(&[&common[..], arguments].concat()).json()
}

#[test]
fn every_protocol_gets_to_a_stable_assignment_before_and_after_one_leaves() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    for protocol in ["range", "cooperative-sticky", "consumer"] {
        let small = [
            "--members",
            "4",
            "--partitions",
            "6",
            "--runs",
            "1",
            "--settle-seconds",
            "1",
        ];
        let quick = ["--heartbeat-interval-ms", "100"];
        let report = bench(
            &dev,
            &[&["rebalance", "--protocol", protocol], &small[..], &quick[..]].concat(),
        );
        // Four members share six partitions by one or two, three have two each.
        assert_eq!(report["runs"][0]["spread"], json!([2, 2]), "{report}");
        assert_eq!(report["doubled"], 0, "{report}");
        assert!(report["start_seconds"]["median"].as_f64().unwrap() > 0.0, "{report}");
        assert!(report["leave_seconds"]["median"].as_f64().unwrap() > 0.0, "{report}");
    }
}

#[test]
fn offsets_outlive_the_coordinator_that_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let kill = format!(
        "'{}' dev --in '{}' kill $NODE",
        program().display(),
        folder.path().display()
    );
    let report = bench(
        &dev,
        &["coordinator", "--groups", "30", "--partitions", "5", "--kill", &kill],
    );
    assert_eq!(
        report["wrong"],
        json!({"lost": 0, "older": 0, "foreign": 0}),
        "{report}"
    );
    assert_eq!(report["offsets"], 150, "{report}");
    assert!(report["concerned"].as_u64().unwrap() >= 10, "{report}");
    let (fetched, committed) = (&report["fetched_ms"]["max"], &report["committed_ms"]["max"]);
    assert!(fetched.as_f64().unwrap() < committed.as_f64().unwrap(), "{report}");
}

#[test]
fn a_queue_consumer_accepts_exactly_the_records_that_it_prints() {
    let (_folder, dev) = Dev::with_orders();
    dev.klamm(&[
        "config",
        "alter",
        "--group",
        "workers",
        "share.auto.offset.reset=earliest",
    ])
    .good();
    produce(&dev, "1\n2\n3\n4\n5\n6\n7\n");
    let consume = ["consume", "orders", "--share-group", "workers"];
    let with = |flag: &str| dev.klamm(&[&consume[..], &[flag]].concat());
    let full = OpenOptions::new().write(true).open("/dev/full").unwrap();
    assert_eq!(
        dev.begin(&consume, full.into(), Stdio::null()).wait().unwrap().code(),
        Some(1)
    );
    // If each run took more than it printed, the last records would exceed the limit of five deliveries.
    let mut printed: Vec<_> = (0..7).map(|_| with("--max=1").good()).collect();
    printed.sort();
    assert_eq!(printed.concat(), "1\n2\n3\n4\n5\n6\n7\n");
    for (flag, hint) in [
        ("--from-beginning", "share.auto.offset.reset"),
        ("--committed", "share.isolation.level"),
        ("--stop-at-end", "--max"),
        ("--partition=0", "cannot be used with"),
    ] {
        let refused = with(flag);
        assert!(refused.code == 2 && refused.stderr.contains(hint), "{refused:?}");
    }
}
