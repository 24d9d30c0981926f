//! The verdicts and exit codes of `klamm mirror`. The manual's test runs the commands of a successful move.

use std::time::{Duration, Instant};

use klamm_client::{Client, ClientConfig, ProducerRecord, TransactionalProducerConfig};
use serde_json::{Value, json};

use crate::support::{Dev, Done, klamm_with};

fn run(cluster: &Dev, line: &str) -> Done {
    cluster.klamm(&line.split(' ').collect::<Vec<_>>())
}

fn produce(cluster: &Dev, topic: &str, lines: &str) -> Done {
    run(cluster, &format!("topic create {topic} --partitions 1 --if-not-exists")).good();
    klamm_with(lines, &["-b", &cluster.bootstrap, "produce", topic, "--partition", "0"])
}

/// Returns the exit code, and the numbers of equal records, differences and offsets behind.
fn verify(cluster: &Dev, topics: &str) -> (i32, [u64; 3]) {
    let done = run(cluster, &format!("mirror verify old -o json --topics {topics}"));
    let report: Value = serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
    (
        done.code,
        ["records", "differences", "behind"].map(|field| report[field].as_u64().unwrap()),
    )
}

/// Writes an aborted, a committed and an open transaction of one record each, which take five offsets.
async fn write_transactions(source: &Dev) {
    let client = Client::connect(ClientConfig::new(&source.bootstrap)).await.unwrap();
    let config = TransactionalProducerConfig {
        // The last transaction must stay open until the test ends, even on an overloaded machine.
        transaction_timeout: Duration::from_secs(900),
        ..TransactionalProducerConfig::new("writer")
    };
    let mut producer = client.transactional_producer(config).await.unwrap();
    for outcome in ["aborted", "committed", "open"] {
        let transaction = producer.begin().await.unwrap();
        let record = ProducerRecord::to("orders").partition(0).value(outcome);
        transaction.send(record).await.unwrap().await.unwrap();
        match outcome {
            "aborted" => transaction.abort().await.unwrap(),
            "committed" => transaction.commit().await.unwrap(),
            _ => {}
        }
    }
}

#[test]
fn differences_refusals_and_losses_are_reported() {
    let (_source_folder, source) = Dev::with_orders();
    let folder = tempfile::tempdir().unwrap();
    let mirror = Dev::start(folder.path());
    tokio::runtime::Runtime::new()
        .unwrap()
        .block_on(write_transactions(&source));
    produce(&source, "recreated", "a\nb\n").good();
    assert_eq!(run(&mirror, "mirror status old").code, 4);
    assert_eq!(run(&mirror, "mirror failover old --topics=").code, 2);
    run(&mirror, &format!("mirror create old --from {}", source.bootstrap)).good();
    run(&mirror, "mirror status old --until-caught-up").good();
    assert_eq!(verify(&mirror, ".*"), (0, [5, 0, 0]));
    assert_eq!(run(&mirror, "mirror verify old --topics typo").code, 4);
    assert_eq!(
        run(&mirror, &format!("mirror verify old --from {}", mirror.bootstrap)).code,
        2
    );
    let refused = run(&mirror, "mirror promote old");
    assert!(
        refused.code == 4 && refused.stderr.contains("transaction"),
        "{refused:?}"
    );

    let preview = run(&mirror, "mirror failover old --dry-run").good();
    assert!(preview.contains("would fail over 2 topics"), "{preview}");

    run(&mirror, "mirror pause old").good();
    run(&source, "topic delete recreated").good();
    produce(&source, "recreated", "c\nd\n").good();
    produce(&source, "unmirrored", "e\n").good();
    produce(&source, "orders", "left behind\n").good();
    assert_eq!(verify(&mirror, "recreated"), (5, [0, 2, 0]));
    assert_eq!(verify(&mirror, "unmirrored"), (5, [0, 1, 0]));
    assert_eq!(verify(&mirror, "orders"), (5, [3, 0, 1]));

    let report = run(&mirror, "mirror failover old --topics orders -o json").json();
    let partition = &report["topics"][0]["partitions"][0];
    assert_eq!(
        json!([partition["copied_end_offset"], partition["aborted"][0]["first_offset"]]),
        json!([5, 4])
    );
    // A new record must not hide the record that stayed behind.
    produce(&mirror, "orders", "new\n").good();
    assert_eq!(verify(&mirror, "orders"), (5, [3, 0, 1]));

    run(&mirror, "mirror resume old").good();
    let begin = Instant::now();
    let failure = "BAD   mirror old: topic recreated has failed";
    while run(&mirror, "mirror status old").code != 5 || !run(&mirror, "doctor").stdout.contains(failure) {
        assert!(
            begin.elapsed() < Duration::from_secs(30),
            "the recreated topic has not failed"
        );
    }
    run(&mirror, "mirror recopy old recreated").good();
    run(&mirror, "mirror status old --topics recreated --until-caught-up").good();
    assert_eq!(verify(&mirror, "recreated"), (0, [2, 0, 0]));

    // A deleted copy leaves its mirror, and can be restored once it is sealed.
    run(&mirror, "topic delete recreated").good();
    let begin = Instant::now();
    while run(&mirror, "topic restore recreated --as kept").code != 0 {
        assert!(begin.elapsed() < Duration::from_secs(30), "the copy is not sealed");
    }
    produce(&mirror, "kept", "e\n").good();
    assert_eq!(
        run(&mirror, "consume kept --from beginning --stop-at-end").good(),
        "c\nd\ne\n"
    );
}

#[test]
fn unwanted_and_deleted_topics_block_nothing_but_are_not_passed_over_in_silence() {
    let (_source_folder, source) = Dev::with_orders();
    let folder = tempfile::tempdir().unwrap();
    let mirror = Dev::start(folder.path());
    for topic in ["orders", "probe", "unwanted", "scratch"] {
        produce(&source, topic, "a\n").good();
    }
    let create = |rest: &str| run(&mirror, &format!("mirror create --from {} {rest}", source.bootstrap));
    let typo = create("typo --topics orders,probe");
    assert!(typo.stderr.contains("separate names with |"), "{typo:?}");
    create("old --exclude probe --exclude other.*").good();
    run(&mirror, "mirror status old --until-caught-up").good();
    run(&mirror, "topic delete unwanted").good();
    run(&source, "topic delete scratch").good();
    assert_eq!(run(&mirror, "mirror status typo --until-caught-up").code, 4);

    let refused = run(&mirror, "mirror promote old");
    assert!(
        refused.code == 4
            && refused
                .stdout
                .contains("topic scratch: the topic was deleted at the source"),
        "{refused:?}"
    );
    assert_eq!(verify(&mirror, ".*"), (0, [1, 0, 0]));
    produce(&mirror, "orders", "b\n").good();
    assert_eq!(run(&mirror, "mirror promote old --dry-run").code, 4);
    run(&mirror, "mirror promote old --accept-omissions").good();
}
