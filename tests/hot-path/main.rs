//! What one small batch costs three brokers: allocations, waits of threads and system calls. Such counts hardly vary,
//! unlike times, so a cost that creeps back is seen here.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod counts;

use std::time::{Duration, Instant};

use klamm_broker::metrics::{Family, Value};
use klamm_client::admin::NewTopic;
use klamm_client::{Client, ClientConfig, Producer, ProducerConfig, ProducerRecord};
use klamm_log::JournalRing;
use klamm_testkit::Cluster;
use tokio::runtime::{Builder, Runtime};

const BATCHES: u32 = 500;
/// Counted: 116.
const ALLOCATIONS_MAX: f64 = 200.0;
/// Counted: 3, and 5 on a starved machine.
const WAITS_MAX: f64 = 10.0;
/// Counted: 24 to 26.
const SYSTEM_CALLS_MAX: f64 = 45.0;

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
    let (busy, idle) = busy_and_idle(&client, &producer, Costs::of);
    check("allocations", busy.allocations, idle.allocations, ALLOCATIONS_MAX);
    check("waits of threads", busy.waits, idle.waits, WAITS_MAX);
    let of_journals = busy.waits_of_journals;
    if JournalRing::new().is_ok() {
        assert!(
            of_journals < 20,
            "io_uring writes the journals, but their threads waited {of_journals} times"
        );
    } else {
        klamm_tests::skip("io_uring is not permitted here");
    }
    match busy_and_idle(&client, &producer, |work| counts::system_calls(work)) {
        (Ok(busy), Ok(idle)) => check("system calls", busy, idle, SYSTEM_CALLS_MAX),
        (Err(reason), _) | (_, Err(reason)) => {
            klamm_tests::skip(&format!("system calls are not counted: {reason}"));
            assert_ne!(std::env::var("CI").as_deref(), Ok("true"), "{reason}");
        }
    }
    brokers.shutdown_timeout(Duration::from_secs(10));
}

struct Costs {
    allocations: u64,
    waits: u64,
    waits_of_journals: u64,
}

impl Costs {
    fn of(work: &mut dyn FnMut()) -> Costs {
        let (allocations, waits) = (counts::allocations(), counts::waits());
        work();
        let (allocations, now) = (counts::allocations() - allocations, counts::waits());
        let new_waits = |name: &str| {
            let named = now.iter().filter(|(thread, _)| thread.starts_with(name));
            named
                .filter_map(|(thread, now)| now.checked_sub(*waits.get(thread)?))
                .sum()
        };
        Costs {
            allocations,
            waits: new_waits(""),
            waits_of_journals: new_waits("klamm-journal"),
        }
    }
}

/// Counts while the batches are sent, and then for as long without them. Heartbeats cost the same in both periods, and
/// would outweigh the batches on a slow machine.
fn busy_and_idle<T>(client: &Runtime, producer: &Producer, count: impl Fn(&mut dyn FnMut()) -> T) -> (T, T) {
    let mut duration = Duration::ZERO;
    let busy = count(&mut || {
        let start = Instant::now();
        client.block_on(send(producer));
        duration = start.elapsed();
    });
    (busy, count(&mut || std::thread::sleep(duration)))
}

fn check(what: &str, busy: u64, idle: u64, max: f64) {
    assert!(busy > BATCHES.into(), "only {busy} {what} were counted");
    let a_batch = busy.saturating_sub(idle) as f64 / f64::from(BATCHES);
    println!("a batch: {a_batch} {what}");
    assert!(a_batch < max, "{a_batch} {what} for a batch, expected less than {max}");
}
