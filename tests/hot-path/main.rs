//! What one small batch costs three brokers: allocations, waits of threads and system calls. Such counts hardly vary,
//! unlike times, so a cost that creeps back is seen here.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod counts;

use std::time::Duration;

use klamm_broker::metrics::{Family, Value};
use klamm_client::admin::NewTopic;
use klamm_client::{Client, ClientConfig, Producer, ProducerConfig, ProducerRecord};
use klamm_log::JournalRing;
use klamm_testkit::Cluster;
use tokio::runtime::{Builder, Runtime};

const BATCHES: u32 = 500;
/// Counted: 135, and 182 on a busy machine, where more time passes between two batches.
const ALLOCATIONS_MAX: f64 = 260.0;
/// Counted: 2, and 6 on a busy machine.
const WAITS_MAX: f64 = 12.0;
/// Counted: 28, and 39 on a busy machine.
const SYSTEM_CALLS_MAX: f64 = 60.0;

/// The brokers share one thread, and what it hands to others is counted, too.
fn runtime_of_brokers() -> Runtime {
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(1).enable_all();
    // A thread that ended would be missing from the counts.
    builder.thread_keep_alive(Duration::from_secs(3600));
    builder.on_thread_start(counts::count_this_thread);
    builder.build().unwrap()
}

async fn send(producer: &Producer) {
    for number in 0..BATCHES {
        let record = ProducerRecord::to("small").key(number.to_string()).value(vec![7; 1024]);
        producer.send(record).await.unwrap().await.unwrap();
    }
}

async fn wait_for_journals(cluster: &Cluster) {
    for node in cluster.nodes() {
        while !node.metrics().await.iter().any(is_journal_open) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

fn is_journal_open(family: &Family) -> bool {
    family.definition.name == "klamm_broker_journals"
        && family.samples.iter().any(|sample| sample.value != Value::Count(0))
}

#[test]
fn a_small_batch_stays_cheap() {
    let brokers = runtime_of_brokers();
    let client = Builder::new_current_thread().enable_all().build().unwrap();
    let cluster = client.block_on(brokers.spawn(Cluster::with_nodes(3))).unwrap().unwrap();
    let producer = client.block_on(async {
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        let topic = NewTopic::new("small").partitions(6).replication_factor(3);
        client.admin().create_topic(topic).await.unwrap();
        let journals = tokio::time::timeout(Duration::from_secs(60), wait_for_journals(&cluster));
        journals.await.expect("each node opens its journal");
        client.producer(ProducerConfig::default()).unwrap()
    });
    client.block_on(send(&producer));
    let (allocations, waits) = (counts::allocations(), counts::waits());
    client.block_on(send(&producer));
    let allocations = counts::allocations() - allocations;
    let new_waits = |name: &str| {
        let now = counts::waits();
        let named = now.iter().filter(|(thread, _)| thread.starts_with(name));
        named
            .filter_map(|(thread, now)| now.checked_sub(*waits.get(thread)?))
            .sum::<u64>()
    };
    let (all, of_journals) = (new_waits(""), new_waits("klamm-journal"));
    check("allocations", allocations, ALLOCATIONS_MAX);
    check("waits of threads", all, WAITS_MAX);
    if JournalRing::new().is_ok() {
        assert!(
            of_journals < 20,
            "io_uring writes the journals, but their threads waited {of_journals} times"
        );
    } else {
        klamm_tests::skip("io_uring is not permitted here");
    }
    match counts::system_calls(|| client.block_on(send(&producer))) {
        Ok(calls) => check("system calls", calls, SYSTEM_CALLS_MAX),
        Err(reason) => {
            klamm_tests::skip(&format!("system calls are not counted: {reason}"));
            assert_ne!(std::env::var("CI").as_deref(), Ok("true"), "{reason}");
        }
    }
    brokers.shutdown_timeout(Duration::from_secs(10));
}

fn check(what: &str, count: u64, max: f64) {
    let a_batch = count as f64 / f64::from(BATCHES);
    println!("a batch: {a_batch} {what}");
    assert!(
        a_batch > 1.0 && a_batch < max,
        "{a_batch} {what} for a batch, expected less than {max}"
    );
}
