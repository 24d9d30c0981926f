//! Dead letters are listed, shown and replayed, each once unless somebody asks for more.

use klamm_client::{Client, ClientConfig, ProducerConfig, ProducerRecord, Timestamp};
use serde_json::{Value, json};

use crate::support::{Dev, Done, klamm_with};

/// Writes a line to the dead-letter topic, with headers as Kafka Connect has them.
fn bury(dev: &Dev, line: &str, headers: &[(&str, &str)]) {
    let headers: Vec<String> = headers
        .iter()
        .map(|(name, value)| format!("--header=__connect.errors.{name}={value}"))
        .collect();
    let mut arguments = vec![
        "--bootstrap",
        &dev.bootstrap,
        "produce",
        "orders-dlt",
        "--header=trace=7",
    ];
    arguments.extend(headers.iter().map(String::as_str));
    klamm_with(&format!("{line}\n"), &arguments).good();
}

fn lines(done: Done) -> Vec<Value> {
    done.good()
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn json(dev: &Dev, arguments: &[&str]) -> Done {
    dev.klamm(&[&["--output", "json", "deadletter"], arguments].concat())
}

#[test]
fn a_dead_letter_is_replayed_once() {
    let (_folder, dev) = Dev::with_orders();
    dev.klamm(&["topic", "create", "orders-dlt", "--partitions", "1"])
        .good();
    let full = [
        ("topic", "orders"),
        ("partition", "0"),
        ("offset", "41"),
        ("exception.class.name", "java.io.IOException"),
        ("exception.message", "disk full"),
        ("tries", "5"),
    ];
    bury(&dev, "one", &full);
    bury(
        &dev,
        "two",
        &[("topic", "orders"), ("exception.message", "no such customer")],
    );
    bury(&dev, "three", &[]);
    list_and_show(&dev);
    replay(&dev);

    let read = dev.klamm(&[
        "consume",
        "orders",
        "--from",
        "beginning",
        "--stop-at-end",
        "--format",
        "%v %h\\n",
    ]);
    let read = read.good();
    let mut read: Vec<&str> = read.lines().collect();
    read.sort_unstable();
    assert_eq!(
        read,
        [
            "five trace=7",
            "one trace=7",
            "one trace=7",
            "three trace=7",
            "two trace=7"
        ]
    );
}

fn list_and_show(dev: &Dev) {
    let listed = dev
        .klamm(&["deadletter", "list", "orders-dlt", "--error", "DISK"])
        .good();
    let row = listed.lines().nth(1).unwrap();
    assert!(
        row.contains("orders-0 at 41") && row.ends_with("5         -         IOException: disk full"),
        "{listed}"
    );
    let json = |arguments: &[&str]| json(dev, arguments);
    assert_eq!(json(&["list", "orders-dlt"]).json().as_array().unwrap().len(), 3);
    let shown = json(&["show", "orders-dlt", "0", "1"]).json();
    assert_eq!(
        (&shown["value"], &shown["dead_letter"]["replayed"]),
        (&json!("two"), &json!(false))
    );
    let missing = dev.klamm(&["deadletter", "show", "orders-dlt", "0", "3"]);
    assert!(
        missing.code == 4 && missing.stderr.contains("no record at offset 3"),
        "{missing:?}"
    );
}

fn replay(dev: &Dev) {
    let json = |arguments: &[&str]| json(dev, arguments);
    let plan = dev.klamm(&["deadletter", "replay", "orders-dlt", "--error", "customer", "--dry-run"]);
    assert_eq!(plan.good(), "orders-dlt-0 at 1 -> orders\n");
    let sent = lines(json(&["replay", "orders-dlt", "--error", "customer"]));
    assert_eq!(
        (&sent[0]["offset"], &sent[0]["to_topic"], sent.len()),
        (&json!(1), &json!("orders"), 1)
    );
    // The third doesn't say where it belongs.
    let rest = json(&["replay", "orders-dlt", "--all"]);
    assert_eq!(rest.code, 1, "{rest:?}");
    let told = "sent 1 record; skipped 1 already replayed (use --again to resend); skipped 1 with no original topic";
    assert!(
        rest.stdout.contains("\"offset\":0") && rest.stderr.contains(told),
        "{rest:?}"
    );
    assert_eq!(
        lines(json(&["replay", "orders-dlt", "--all", "--to", "orders"])).len(),
        1
    );
    assert_eq!(lines(json(&["replay", "orders-dlt", "--all"])).len(), 0);
    let open = json(&["list", "orders-dlt", "--open"]).json();
    assert_eq!(open, json!([]));
    let again = ["replay", "orders-dlt", "--partition", "0", "--offset", "0", "--again"];
    assert_eq!(lines(json(&again)).len(), 1);
    // One whose topic is gone does not hold up the next.
    bury(dev, "four", &[("topic", "gone")]);
    bury(dev, "five", &[("topic", "orders")]);
    let rest = json(&["replay", "orders-dlt", "--all"]);
    assert!(
        rest.code == 1 && rest.stdout.contains("\"offset\":4") && rest.stderr.contains("1 could not be sent"),
        "{rest:?}"
    );
}

/// One replay begins the cluster's notes anew, which once made it seem as if nothing older had been replayed.
#[test]
fn dead_letters_older_than_the_notes_are_replayed_only_on_request() {
    let (_folder, dev) = Dev::with_orders();
    dev.klamm(&[
        "topic",
        "create",
        "old-dlt",
        "--partitions",
        "1",
        "--config",
        "retention.ms=-1",
    ])
    .good();
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(ClientConfig::new(&dev.bootstrap)).await.unwrap();
        let producer = client.producer(ProducerConfig::default()).unwrap();
        for value in ["one", "two"] {
            let record = ProducerRecord::to("old-dlt").value(value).timestamp(Timestamp(1000));
            producer.send(record).await.unwrap().await.unwrap();
        }
    });
    let replay = |which: &[&str]| json(&dev, &[&["replay", "old-dlt", "--to", "orders"], which].concat());
    assert_eq!(lines(replay(&["--partition", "0", "--offset", "0"])).len(), 1);
    let refused = replay(&["--all"]);
    assert!(
        refused.code == 1 && refused.stderr.contains("older than a week"),
        "{refused:?}"
    );
    let sent = lines(replay(&["--all", "--old"]));
    assert_eq!((sent.len(), &sent[0]["offset"]), (1, &json!(1)));
    assert_eq!(lines(replay(&["--all"])).len(), 0, "all are noted now");
}
