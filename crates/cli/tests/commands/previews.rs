//! Dry runs, units and the spellings of users, against a cluster.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use serde_json::json;

use crate::support::{Dev, Done, klamm_with};

fn run(dev: &Dev, line: &str) -> Done {
    dev.klamm(&line.split(' ').collect::<Vec<_>>())
}

#[test]
fn commands_share_their_conventions() {
    let folder = tempfile::tempdir().unwrap();
    let settings = ["authorization=on", "super_users=User:ANONYMOUS"].map(str::to_owned);
    let dev = Dev::start_with(folder.path(), &settings);
    for line in [
        "topic create eu-orders --partitions 1 retention.ms=2d --config segment.bytes=64MiB",
        "config alter --cluster --config cluster.move.rate=50MiB",
        "quota set --user User:alice producer_byte_rate=20MiB",
        "acl create --allow-principal alice --operation read --topic billing",
    ] {
        run(&dev, line).good();
    }
    klamm_with("a\nb\nc\n", &["-b", &dev.bootstrap, "produce", "eu-orders"]).good();
    klamm_with("secret\n", &["-b", &dev.bootstrap, "user", "create", "User:alice"]).good();
    run(&dev, "group reset-offsets readers --topic eu-orders --to 2 --execute").good();
    dry_runs_change_nothing(&dev);
    dry_runs_predict_refusals(&dev);
    a_new_queue_says_what_it_skips(&dev);
    run(
        &dev,
        "group reset-offsets queue --share --topic eu-orders --to 0 --execute",
    )
    .good();
    let refused = run(&dev, "consume eu-orders --group queue");
    assert!(
        refused.code == 4 && refused.stderr.contains("use --share-group"),
        "{refused:?}"
    );
    for line in ["quota delete --user User:alice", "user delete alice --execute"] {
        run(&dev, line).good();
    }
    assert_eq!(run(&dev, "quota list -o json").json(), json!([]));
}

fn dry_runs_change_nothing(dev: &Dev) {
    let expected = [
        (
            "topic delete eu-orders",
            "would delete topic eu-orders (1 partition), which can be restored",
        ),
        (
            "topic delete eu-orders --purge",
            "would delete topic eu-orders (1 partition) for good",
        ),
        (
            "topic delete-records eu-orders --before end",
            "would delete offsets 0 to 2 of eu-orders-0",
        ),
        (
            "topic alter eu-orders retention.ms=1h",
            "from 172800000 (2 d) to 3600000 (1 h)",
        ),
        (
            "topic alter eu-orders --delete segment.bytes",
            "would reset segment.bytes from 67108864 (64 MiB)",
        ),
        ("topic alter eu-orders --partitions 4", "from 1 partition to 4"),
        ("topic alter eu-orders --replication-factor 2", "eu-orders-0"),
        (
            "topic move eu-orders-0 --to 2",
            "to 2, and change its replication factor from 3 to 1",
        ),
        (
            "config alter --cluster cluster.move.rate=unlimited",
            "from 52428800 (50 MiB/s) to 0",
        ),
        (
            "config alter --group readers share.record.lock.duration.ms=20s",
            "to 20000 (20 s)",
        ),
        ("group delete readers", "would delete group readers with 1 offset"),
        (
            "group delete-offsets readers --topic eu-orders",
            "would delete offset 2 of group readers",
        ),
        (
            "group reset-offsets readers --topic eu-orders --to end",
            "nothing was changed",
        ),
        (
            "quota delete --user alice",
            "would delete producer_byte_rate for user=alice",
        ),
        ("user delete User:alice", "would delete user alice"),
        ("acl delete --allow-principal User:alice --topic billing", "User:alice"),
        ("quorum remove 3", "leaving 2 voters, of which 2 must be running"),
    ];
    // The second round would find nothing to change if the first had an effect.
    for (line, action) in expected.iter().chain(&expected) {
        let printed = run(dev, &format!("{line} --dry-run")).good();
        assert!(printed.contains(action), "{line}: {printed}");
    }
    assert_eq!(
        run(dev, "user delete alice --dry-run -o json").json(),
        json!({"executed": false, "actions": ["delete user alice"]})
    );
}

fn dry_runs_predict_refusals(dev: &Dev) {
    for (line, code) in [
        ("topic delete absent", 4),
        ("topic delete-records eu-orders --before 4", 4),
        ("topic delete-records eu-orders --before 0 --partition 70", 4),
        ("topic alter eu-orders cleanup.policy=never", 4),
        ("topic alter eu-orders retention.ms=1GiB", 2),
        ("topic alter eu-orders --partitions 1", 4),
        ("topic move eu-orders/0 --to 1,9", 4),
        ("topic move eu-orders/0 --cancel", 4),
        ("cluster unregister 1", 4),
        ("group delete absent", 4),
        ("user delete bob", 4),
        ("user delete alice --execute", 2),
    ] {
        for flag in [" --dry-run", " --execute"] {
            let done = run(dev, &format!("{line}{flag}"));
            assert_eq!(done.code, code, "{line}{flag}: {done:?}");
        }
    }
    assert_eq!(run(dev, "quota set --user User:* producer_byte_rate=1MiB").code, 2);
}

fn a_new_queue_says_what_it_skips(dev: &Dev) {
    let line = ["consume", "eu-orders", "--share-group", "workers"];
    let mut consumer = dev.begin(&line, Stdio::null(), Stdio::piped());
    let note = BufReader::new(consumer.stderr.take().unwrap()).lines().next();
    consumer.kill().unwrap();
    consumer.wait().unwrap();
    let note = note.unwrap().unwrap();
    assert!(
        note.contains("share group workers starts at the end of eu-orders"),
        "{note}"
    );
}
