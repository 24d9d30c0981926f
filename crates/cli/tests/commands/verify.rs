//! `klamm verify` against a cluster of real processes: a good run, one that is interrupted, and one that loses records.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use klamm_faults::{Member, Roles};
use serde_json::Value;

use crate::support::{Dev, Done, fleet, samples, start, until};

/// Few partitions and a low rate, because other tests run at the same time.
const SMALL: &[&str] = &[
    "--partitions",
    "3",
    "--rate",
    "300",
    "--record-bytes",
    "100",
    "--group-members",
    "2",
];

fn verify(dev: &Dev, arguments: &[&str]) -> Done {
    dev.klamm(&[&["--output", "json", "verify"], SMALL, arguments].concat())
}

/// Starts a run of an hour and waits until it reports progress.
fn begun(dev: &Dev, topic: &str) -> Child {
    let arguments = [&["verify", "--duration", "1h", "--topic", topic], SMALL].concat();
    let mut child = dev.begin(&arguments, Stdio::piped(), Stdio::piped());
    let mut told = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    while !line.contains("longest gap") {
        line.clear();
        assert!(told.read_line(&mut line).unwrap() > 0, "it ended before it began");
    }
    assert!(line.contains("good so far"), "{line}");
    // The pipe for its progress is closed here, which must not stop the run.
    child
}

fn interrupt(child: Child) -> Done {
    let pid = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    child.wait_with_output().unwrap().into()
}

#[test]
fn a_good_run_is_told_in_every_form_and_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(&folder.path().join("dev"));
    let file = |name: &str| folder.path().join(name).display().to_string();
    let (page, json, marks) = (file("page.html"), file("report.json"), file("marks"));
    // Far in the future: it is shown at the end of the run.
    std::fs::write(&marks, "4102444800000 the end of the century\n").unwrap();
    let files = ["--report", &page, "--json", &json, "--mark-file", &marks];
    let told = verify(
        &dev,
        &[
            &[
                "--duration",
                "12s",
                "--rejoin-seconds",
                "1",
                "--transactions=50",
                "--queue=4",
                "--key-order",
                "--backoff=200ms",
            ][..],
            &files,
        ]
        .concat(),
    )
    .json();

    assert_eq!(told["verdict"], "good", "{told}");
    let totals = &told["totals"];
    let sent = totals["sent"].as_u64().unwrap();
    assert!(sent > 100, "{totals}");
    for count in ["acknowledged", "read"] {
        assert_eq!(totals[count].as_u64(), Some(sent), "{count}: {totals}");
    }
    // Members left and rejoined, so the group may have read some records twice, but it must not have missed any.
    let again = totals["redelivered"].as_u64().unwrap();
    assert_eq!(totals["read_by_group"].as_u64(), Some(sent + again), "{totals}");
    assert_eq!(totals["unchecked"], 0);
    assert_eq!(told["anomalies"].as_object().unwrap().len(), 20);
    let queue = |count: &str| told["queue"][count].as_u64().unwrap();
    assert_eq!(queue("delivered"), sent + queue("redelivered"), "{}", told["queue"]);
    assert!(queue("released") > 0 && queue("renewed") > 0, "{}", told["queue"]);
    assert!(queue("ordered") > 0 && queue("backed_off") > 0, "{}", told["queue"]);
    let transactions = &told["transactions"];
    // The number of commits depends on the machine's speed.
    let [committed, read] = ["committed", "read"].map(|count| transactions[count].as_u64().unwrap());
    assert!(committed > 0 && read >= committed, "{transactions}");
    assert_eq!(transactions["receipts"], transactions["entries"], "{transactions}");
    assert_eq!(told["marks"][0]["text"], "the end of the century");
    // On a busy machine a follower may leave the ISR for a moment, which adds changes.
    let changes = told["changes"].as_array().unwrap().iter();
    let first = changes.filter(|change| change["before"].is_null());
    assert_eq!(first.count(), 3, "each partition's leader is known: {told}");
    let written: Value = serde_json::from_str(&std::fs::read_to_string(&json).unwrap()).unwrap();
    assert_eq!(written, told);
    let page = std::fs::read_to_string(&page).unwrap();
    assert!(page.contains("the end of the century") && page.contains("<svg"));
    assert_eq!(
        dev.klamm(&["--output", "json", "topic", "list"]).json(),
        serde_json::json!([])
    );
    assert_eq!(
        dev.klamm(&["--output", "json", "group", "list"]).json(),
        serde_json::json!([])
    );

    // An existing topic may belong to someone, so it is neither used nor deleted.
    dev.klamm(&["topic", "create", "orders"]).good();
    let refused = verify(&dev, &["--topic", "orders"]);
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(refused.stderr.contains("TOPIC_ALREADY_EXISTS"), "{refused:?}");
    dev.klamm(&["topic", "describe", "orders"]).good();
}

#[tokio::test]
async fn transactions_keep_committing() {
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let (bootstrap, http) = (nodes.bootstrap(), nodes.http(1).unwrap());
    let common = ["--bootstrap", &bootstrap, "--output", "json"];
    let arguments = [&common[..], &["verify", "--duration=2m", "--transactions=50"], SMALL].concat();
    let child = start(&arguments, Stdio::piped(), Stdio::piped());
    // The broker also counts the commits of the workers that process each transfer.
    until("100 commits", || {
        samples(&http)["klamm_coordinator_transactions_committed_total"] >= 100.0
    });
    let report = interrupt(child).json();
    assert_eq!(report["verdict"], "good", "{report}");
    let transactions = &report["transactions"];
    let [committed, read] = ["committed", "read"].map(|count| transactions[count].as_u64().unwrap());
    assert!(committed > 10 && read >= committed, "{transactions}");
}

#[test]
fn a_run_that_is_stopped_has_a_verdict_and_lost_records_a_bad_one() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(folder.path());
    let stopped = interrupt(begun(&dev, "stopped")).good();
    assert!(
        stopped.contains("verdict: no acknowledged record was lost"),
        "{stopped}"
    );

    let robbed = begun(&dev, "robbed");
    // Deleting the topic loses the acknowledged records. The load continues in a new topic with the same name.
    dev.klamm(&["topic", "delete", "robbed"]).good();
    dev.klamm(&["topic", "create", "robbed", "--partitions", "3"]).good();
    let told = interrupt(robbed);
    assert_eq!(told.code, 5, "{told:?}");
    assert!(told.stdout.contains("the cluster violated its guarantees"), "{told:?}");
}
