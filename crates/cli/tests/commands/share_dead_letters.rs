//! Brokers write a share group's dead letters, and `klamm deadletter` lists and replays them. The commands also show
//! a key that holds up its queue.

use std::time::{Duration, Instant};

use klamm_broker::metrics::Value as Sample;
use klamm_client::{Client, ClientConfig, QueueConfig};
use klamm_testkit::Cluster;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::support::{Done, klamm_with};

const TIMEOUT: Duration = Duration::from_secs(60);

struct Queue {
    cluster: Cluster,
    runtime: Runtime,
}

impl Queue {
    fn run_with(&self, input: &str, line: &str) -> Done {
        let words = ["--bootstrap", self.cluster.bootstrap()]
            .into_iter()
            .chain(line.split(' '));
        klamm_with(input, &words.collect::<Vec<_>>())
    }

    fn run(&self, line: &str) -> String {
        self.run_with("", line).good()
    }

    /// Releases partition 0's record up to the delivery limit, and rejects the other two records.
    fn fail_all(&self, group: &str, settings: &str) {
        self.run(&format!(
            "config alter --force --group {group} share.auto.offset.reset=earliest share.delivery.count.limit=2 \
             errors.deadletterqueue.topic.name=dlq.{group} {settings}"
        ));
        self.runtime.block_on(async {
            let client = Client::connect(ClientConfig::new(self.cluster.bootstrap()))
                .await
                .unwrap();
            let mut queue = client.queue_consumer(["jobs"], QueueConfig::new(group)).unwrap();
            for _ in 0..4 {
                let delivery = tokio::time::timeout(TIMEOUT, queue.receive()).await.unwrap().unwrap();
                match delivery.record().partition.0 {
                    0 => delivery.release().await.unwrap(),
                    _ => delivery.reject().await.unwrap(),
                }
            }
            queue.close().await.unwrap();
        });
    }

    /// Waits until a metric's sum over all nodes reaches `count`.
    fn wait_for(&self, metric: &str, count: u64) {
        let start = Instant::now();
        loop {
            let families = self
                .cluster
                .nodes()
                .flat_map(|node| self.runtime.block_on(node.metrics()));
            let samples = families
                .filter(|family| family.definition.name.starts_with(metric))
                .flat_map(|family| family.samples);
            let counts = samples.map(|sample| match sample.value {
                Sample::Count(count) => count,
                Sample::Gauge(value) => value as u64,
                _ => 0,
            });
            if counts.sum::<u64>() >= count {
                return;
            }
            assert!(start.elapsed() < TIMEOUT, "{metric} stays below {count}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    fn wait_for_stall(&self, cause: &str) {
        let line = format!(
            "BAD   queue copies: stalled in jobs-0, jobs-1, jobs-2: the dead-letter topic dlq.copies is unusable: {cause}"
        );
        let start = Instant::now();
        loop {
            let done = self.run_with("", "doctor");
            if done.code == 5 && done.stdout.contains(&line) {
                return assert!(self.run("group describe copies").contains(cause));
            }
            assert!(start.elapsed() < TIMEOUT, "{done:?}");
        }
    }

    fn read(&self, topic: &str, format: &str) -> Vec<String> {
        let text = self.run(&format!(
            "consume {topic} --from beginning --stop-at-end --format {format}\\n"
        ));
        let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines.dedup();
        lines
    }
}

#[test]
fn a_failing_key_is_shown_and_its_dead_letter_keeps_the_attempts() {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::start()).unwrap();
    let queue = Queue { cluster, runtime };
    queue.run("topic create jobs --partitions 1");
    queue.run("topic create dlq.jobs --partitions 1 --config errors.deadletterqueue.group.enable=true");
    queue.run(
        "config alter --group workers share.auto.offset.reset=earliest errors.deadletterqueue.topic.name=dlq.jobs \
         share.delivery.count.limit=2 share.release.backoff.mode=fixed share.release.backoff.ms=60000 \
         klamm.share.key.order.enable=true klamm.share.partition.max.waiting.records=100",
    );
    queue.run_with(&"job\n".repeat(300), "produce jobs --key hot").good();
    let client = queue
        .runtime
        .block_on(Client::connect(ClientConfig::new(queue.cluster.bootstrap())))
        .unwrap();
    let mut consumer = queue
        .runtime
        .block_on(async { client.queue_consumer(["jobs"], QueueConfig::new("workers")).unwrap() });
    let mut fail = || {
        queue.runtime.block_on(async {
            let delivery = tokio::time::timeout(TIMEOUT, consumer.receive())
                .await
                .unwrap()
                .unwrap();
            assert_eq!(delivery.record().offset.0, 0);
            delivery.release().await.unwrap();
        });
    };

    fail();
    queue.wait_for("klamm_share_waiting_records", 1);
    queue.wait_for("klamm_share_blocked_records", 99);
    queue.wait_for("klamm_share_hot_key_records", 100);
    let lag = queue.run("group lag workers");
    let slowed = "slowed in jobs-0: the key at offset 0 has";
    assert!(lag.contains("waiting 1, blocked") && lag.contains(slowed), "{lag}");
    assert!(
        lag.contains("klamm consume jobs --partition 0 --from 0 --max 1"),
        "{lag}"
    );
    let doctor = queue.run_with("", "doctor");
    assert!(doctor.stdout.contains(slowed), "{doctor:?}");

    queue.run("config alter --group workers share.release.backoff.mode=off");
    fail();
    queue.wait_for("klamm_share_dead_lettered_records", 1);
    let listed: Value = serde_json::from_str(&queue.run("--output json deadletter list dlq.jobs")).unwrap();
    assert_eq!(listed[0]["tries"], 2);
    drop(consumer);
    queue.runtime.block_on(queue.cluster.stop());
}

#[test]
fn dead_letters_wait_for_their_topic_and_are_replayed_with_or_without_a_copy() {
    let runtime = Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::with_nodes(3)).unwrap();
    let queue = Queue { cluster, runtime };
    // Each broker leads one partition, so two of the brokers write to a remote dead-letter partition.
    queue.run("topic create jobs --partitions 3");
    let large: String = (0..5000).map(|number| number.to_string()).collect();
    for (partition, value) in ["released", "rejected", &large].iter().enumerate() {
        queue
            .run_with(
                &format!("{value}\n"),
                &format!("produce jobs --partition {partition} --header trace=7"),
            )
            .good();
    }

    queue.fail_all("copies", "errors.deadletterqueue.copy.record.enable=true");
    queue.wait_for("klamm_coordinator_dead_letter_failures", 3);
    queue.wait_for_stall("the topic does not exist");
    // Only the leaders know that their writes fail.
    queue.run("topic create dlq.copies --partitions 1 --config errors.deadletterqueue.group.enable=true --config max.message.bytes=100");
    queue.wait_for_stall("writing to the topic");
    queue.wait_for("klamm_share_stalled_partitions", 3);
    queue.run("topic alter dlq.copies --config max.message.bytes=2000");
    queue.wait_for("klamm_share_dead_lettered_records", 3);
    assert!(!queue.run("group lag copies").contains("stalled"));
    queue.wait_for("klamm_coordinator_dead_letters_uncopied", 1);
    assert_eq!(queue.read("dlq.copies", "%v"), ["", "rejected", "released"]);
    let listed: Value =
        serde_json::from_str(&queue.run("--output json deadletter list dlq.copies --error exceeded")).unwrap();
    let fields = [
        "kind",
        "reader",
        "original_topic",
        "original_partition",
        "original_offset",
        "tries",
    ];
    assert_eq!(
        json!(fields.map(|field| &listed[0][field])),
        json!(["share", "copies", "jobs", 0, 0, 2])
    );

    queue.run("config alter --cluster errors.deadletterqueue.auto.create.topics.enable=true");
    queue.fail_all("positions", "errors.deadletterqueue.copy.record.enable=false");
    queue.wait_for("klamm_share_dead_lettered_records", 6);
    assert_eq!(queue.read("dlq.positions", "%v"), [""]);
    assert!(
        queue
            .run("deadletter show dlq.positions 0 0")
            .contains("header trace: 7")
    );
    for group in ["copies", "positions"] {
        queue.run(&format!("topic create {group} --partitions 1"));
        queue.run(&format!("deadletter replay dlq.{group} --all --to {group}"));
        assert_eq!(queue.read(group, "%v%h"), queue.read("jobs", "%v%h"));
    }

    check_decompressed_limit(&queue);
    queue.run("topic delete-records jobs --before end");
    let partial = queue.run_with("", "deadletter replay dlq.copies --all --again");
    assert!(
        partial.code != 0 && partial.stderr.contains("offset 0 of jobs-2 was deleted"),
        "{partial:?}"
    );
    assert_eq!(queue.read("jobs", "%v"), ["rejected", "released"]);
    queue.runtime.block_on(queue.cluster.stop());
}

/// The large record fits only if it is compressed, and then exceeds the limit for its decompressed size.
fn check_decompressed_limit(queue: &Queue) {
    queue.run("topic create dlq.capped --partitions 1 errors.deadletterqueue.group.enable=true max.message.bytes=15000 max.decompressed.message.bytes=1000");
    queue.fail_all("capped", "errors.deadletterqueue.copy.record.enable=true");
    queue.wait_for("klamm_share_dead_lettered_records", 9);
    assert_eq!(queue.read("dlq.capped", "%v"), ["", "rejected", "released"]);
}
