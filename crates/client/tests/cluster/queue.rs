//! The queue consumer: acknowledgements, limits, changing members, failing handlers, crashes and closing.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::{FutureExt, TryStreamExt};
use klamm_client::admin::AlterConfig;
use klamm_client::{
    AcknowledgeError, AcquireMode, Client, ProducerRecord, Properties, QueueConfig, QueueConsumer,
    QueueConsumerBuilder, QueueDelivery, QueueError, blocking,
};
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::executor::without_tokio;
use crate::support::{client, fresh_topic};

/// Shorter than a lock, so that an expiry cannot pass for a release.
const WAIT: Duration = Duration::from_secs(28);

/// Creates a topic with this many records, and a group of the same name that starts at its beginning.
async fn filled(client: &Client, partitions: i32, records: i32) -> String {
    let name = fresh_topic(client, "jobs", partitions).await;
    set(client, &name, "share.auto.offset.reset", "earliest").await;
    let producer = client.producer_builder().build().unwrap();
    let mut sent = Vec::new();
    for number in 0..records {
        let record = ProducerRecord::to(name.as_str()).partition(number % partitions);
        sent.push(producer.send(record.value(number.to_string())).await.unwrap());
    }
    futures_util::future::try_join_all(sent).await.unwrap();
    name
}

async fn set(client: &Client, group: &str, name: &str, value: &str) {
    let change = AlterConfig::Set {
        name: name.to_owned(),
        value: value.to_owned(),
    };
    client.admin().alter_group_configs(group, &[change]).await.unwrap();
}

fn join(builder: &QueueConsumerBuilder, topic: &str) -> QueueConsumer {
    let mut queue = builder.clone().build();
    queue.subscribe([topic]).unwrap();
    queue
}

fn is_klamm() -> bool {
    std::env::var("KLAMM_TEST_BOOTSTRAP").is_err()
}

fn number(delivery: &QueueDelivery) -> i32 {
    str::from_utf8(delivery.record().value.as_ref().unwrap())
        .unwrap()
        .parse()
        .unwrap()
}

async fn until(mut condition: impl AsyncFnMut() -> bool) {
    let waiting = async {
        while !condition().await {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(WAIT, waiting).await.unwrap();
}

async fn receive(queue: &mut QueueConsumer) -> QueueDelivery {
    timeout(WAIT, queue.recv()).await.unwrap().unwrap()
}

async fn expect(queue: &mut QueueConsumer, offset_and_count: (i64, u16)) -> QueueDelivery {
    let delivery = receive(queue).await;
    assert_eq!(
        (delivery.record().offset.0, delivery.delivery_count()),
        offset_and_count
    );
    delivery
}

#[tokio::test]
async fn only_released_dropped_and_abandoned_records_return() {
    let client = client().await;
    let topic = filled(&client, 1, 3).await;
    let properties = Properties::parse("share.acquire.mode=batch_optimized").set("group.id", &topic);
    let builder = client.queue_consumer_builder("").properties(&properties).unwrap();
    let implicit = Properties::parse("share.acknowledgement.mode=implicit");
    builder.clone().properties(&implicit).unwrap_err();
    let mut queue = join(&builder, &topic);
    assert!(
        queue.recv().now_or_never().is_none(),
        "cancelled before the first fetch"
    );
    let mut first = expect(&mut queue, (0, 1)).await;
    first.renew().await.unwrap();
    assert!(first.lock_remaining() > Duration::ZERO);
    first.accept().await.unwrap();
    expect(&mut queue, (1, 1)).await.reject().await.unwrap();
    expect(&mut queue, (2, 1)).await.release().await.unwrap();
    drop(expect(&mut queue, (2, 2)).await);
    let abandoned = expect(&mut queue, (2, 3)).await;
    queue.close().await.unwrap();
    assert!(matches!(abandoned.accept().await, Err(AcknowledgeError::Refused(_))));

    let mut queue = join(&builder, &topic);
    let confirmation = expect(&mut queue, (2, 4)).await.accept();
    queue.close().await.unwrap();
    assert_eq!(confirmation.now_or_never(), Some(Ok(())));
    // Only a group without members can be deleted.
    client.admin().delete_group(&topic).await.unwrap();
}

#[tokio::test]
async fn a_limited_consumer_leaves_the_other_records_untouched() {
    let client = client().await;
    let topic = filled(&client, 3, 300).await;
    let mut config = QueueConfig::new(&topic);
    let mut values = BTreeSet::new();
    for limit in [2, 148, 150] {
        config.deliveries_max = Some(limit);
        let mut queue = client.queue_consumer([&topic], config.clone()).unwrap();
        for _ in 0..limit {
            let delivery = receive(&mut queue).await;
            assert_eq!(delivery.delivery_count(), 1);
            assert!(values.insert(delivery.record().value.clone()), "{delivery:?}");
            drop(delivery.accept());
        }
        assert!(matches!(queue.receive().await, Err(QueueError::LimitReached)));
        queue.close().await.unwrap();
    }
    config.acquire_mode = AcquireMode::BatchOptimized;
    assert!(matches!(
        client.queue_consumer([&topic], config),
        Err(QueueError::BadSetting { .. })
    ));
}

#[tokio::test]
async fn restarts_cost_the_prefetched_records_no_attempt() {
    let client = client().await;
    let topic = filled(&client, 1, 20).await;
    // Kafka counts each return as an attempt.
    for offset in 0..if is_klamm() { 7 } else { 1 } {
        let mut queue = join(&client.queue_consumer_builder(&topic), &topic);
        expect(&mut queue, (offset, 1)).await.accept().await.unwrap();
        assert!(queue.statistics().buffered_records > 0);
        queue.close().await.unwrap();
    }
}

#[tokio::test]
async fn a_new_group_starts_at_the_end_and_a_subscription_can_change() {
    let client = client().await;
    let (first, second) = (filled(&client, 1, 3).await, filled(&client, 1, 3).await);
    let mut queue = client.queue_consumer_builder(format!("{first}-new")).build();
    assert!(matches!(queue.recv().await, Err(QueueError::NotSubscribed)));
    assert!(matches!(
        queue.subscribe(["no spaces"]),
        Err(QueueError::BadSetting { .. })
    ));
    let producer = client.producer_builder().build().unwrap();
    for topic in [first.as_str(), &second] {
        queue.subscribe([topic]).unwrap();
        assert_eq!(queue.subscription(), [topic.into()].into());
        until(async || {
            producer.send(ProducerRecord::to(topic)).await.unwrap().await.unwrap();
            let Some(delivery) = queue.try_recv() else { return false };
            assert!(delivery.record().offset.0 >= 3);
            let has_arrived = *delivery.record().topic == *topic;
            delivery.accept().await.unwrap();
            has_arrived
        })
        .await;
    }
    queue.close().await.unwrap();
}

#[tokio::test]
async fn locks_last_while_members_join_and_leave() {
    let client = client().await;
    let topic = filled(&client, 3, 60).await;
    let builder = client.queue_consumer_builder(&topic).prefetch_records_max(3);
    let (mut staying, mut held, mut done) = (join(&builder, &topic), Vec::new(), Vec::new());
    for _ in 0..2 {
        for _ in 0..5 {
            held.push(receive(&mut staying).await);
        }
        let mut visitor = join(&builder, &topic);
        let delivery = receive(&mut visitor).await;
        done.push(number(&delivery));
        drop(delivery.accept());
        // The dropped visitor still sends its acknowledgement, and gives its other records back.
    }
    while held.len() + done.len() < 60 {
        held.push(receive(&mut staying).await);
    }
    for delivery in held {
        assert!(delivery.delivery_count() == 1 || !is_klamm(), "{delivery:?}");
        done.push(number(&delivery));
        drop(delivery.accept());
    }
    staying.close().await.unwrap();
    done.sort_unstable();
    assert_eq!(done, Vec::from_iter(0..60));
}

/// Counts the warnings of a thread.
struct Warnings(AtomicUsize);

impl tracing::Subscriber for Warnings {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        *metadata.level() == tracing::Level::WARN
    }
    fn event(&self, _: &tracing::Event<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
    fn new_span(&self, _: &tracing::span::Attributes<'_>) -> tracing::Id {
        tracing::Id::from_u64(1)
    }
    fn record(&self, _: &tracing::Id, _: &tracing::span::Record<'_>) {}
    fn record_follows_from(&self, _: &tracing::Id, _: &tracing::Id) {}
    fn enter(&self, _: &tracing::Id) {}
    fn exit(&self, _: &tracing::Id) {}
}

#[tokio::test]
async fn a_slow_handler_loses_only_its_own_locks_and_the_failure_is_reported() {
    // Kafka's shortest lock lasts 15 s.
    if !is_klamm() {
        return;
    }
    let client = client().await;
    let overrun = async || {
        let topic = filled(&client, 1, 3).await;
        set(&client, &topic, "share.record.lock.duration.ms", "2000").await;
        let mut queue = join(&client.queue_consumer_builder(&topic).deliveries_max(Some(3)), &topic);
        let slow = [receive(&mut queue).await, receive(&mut queue).await];
        until(async || slow.iter().all(|delivery| delivery.lock_remaining().is_zero())).await;
        expect(&mut queue, (2, 1)).await.accept().await.unwrap();
        (queue, slow.map(QueueDelivery::accept))
    };
    let (awaited, kept, dropped) = tokio::join!(overrun(), overrun(), overrun());
    let warnings = Arc::new(Warnings(AtomicUsize::new(0)));
    let _logging = tracing::subscriber::set_default(Arc::clone(&warnings));
    for confirmation in awaited.1 {
        assert!(matches!(confirmation.await, Err(AcknowledgeError::Refused(_))));
    }
    awaited.0.close().await.unwrap();
    drop(dropped.1);
    assert_eq!(warnings.0.load(Ordering::Relaxed), 1);
    for queue in [kept.0, dropped.0] {
        assert_eq!(queue.statistics().failed_acknowledgements, 2);
        assert!(matches!(queue.close().await, Err(AcknowledgeError::Refused(_))));
    }
}

#[tokio::test]
async fn a_panicking_job_gets_its_last_attempt_alone_while_the_queue_is_busy() {
    let client = client().await;
    let topic = filled(&client, 3, 1500).await;
    set(&client, &topic, "share.delivery.count.limit", "3").await;
    let mut queue = join(&client.queue_consumer_builder(&topic).prefetch_records_max(6), &topic);
    let mut jobs = tokio::task::JoinSet::new();
    let running = Arc::new(());
    let mut last = loop {
        let delivery = receive(&mut queue).await;
        if delivery.delivery_count() == 3 {
            break delivery;
        }
        let running = Arc::clone(&running);
        jobs.spawn(async move {
            sleep(Duration::from_millis(20)).await;
            drop(running);
            assert_ne!(number(&delivery), 0, "this job always panics");
            drop(delivery.accept());
        });
    };
    assert_eq!((number(&last), Arc::strong_count(&running)), (0, 1));
    assert_eq!(queue.statistics().redeliveries, 2);
    last.renew().await.unwrap();
    assert!(queue.try_recv().is_none());
    last.reject().await.unwrap();
    assert_eq!(
        receive(&mut queue).await.delivery_count(),
        1,
        "the queue had not run dry"
    );
    queue.close().await.unwrap();
}

/// These jobs end the worker's process.
const FATAL: [i32; 2] = [7, 14];
/// Makes the crash test act as its own worker. The value has the brokers, the topic and the number of concurrent jobs.
const WORKER: &str = "KLAMM_TEST_QUEUE_WORKER";

/// Works until a fatal job arrives or the queue is empty.
async fn work(arguments: &[&str]) {
    let client = Client::builder(arguments[0]).connect().await.unwrap();
    let (topic, concurrency) = (arguments[1], arguments[2].parse::<usize>().unwrap());
    let mut queue = join(&client.queue_consumer_builder(topic), topic);
    let working = (&mut queue).try_for_each_concurrent(concurrency, async |job| {
        // Healthy jobs succeed only on their last attempts, which therefore compete with the fatal jobs.
        sleep(Duration::from_millis(5)).await;
        if FATAL.contains(&number(&job)) {
            std::process::exit(9);
        }
        if job.delivery_count() == 3 {
            println!("\ndone {}", number(&job));
            drop(job.accept());
        }
        Ok(())
    });
    let emptied = until(async || {
        let status = client.admin().share_group_status(topic).await;
        status.is_ok_and(|status| status.offsets.values().filter(|offset| offset.lag == Some(0)).count() == 6)
    });
    tokio::select! {
        ended = working => panic!("the stream has ended: {ended:?}"),
        () = emptied => {}
    }
}

#[tokio::test]
async fn a_job_that_kills_its_worker_takes_no_other_job_along() {
    if let Ok(arguments) = std::env::var(WORKER) {
        return work(&Vec::from_iter(arguments.split(' '))).await;
    }
    // Kafka locks last attempts for busy members.
    if !is_klamm() {
        return;
    }
    let client = client().await;
    let run = async |concurrency: usize| {
        let topic = filled(&client, 6, 24).await;
        set(&client, &topic, "share.delivery.count.limit", "3").await;
        let mut done = BTreeSet::from(FATAL);
        loop {
            let mut worker = Command::new(std::env::current_exe().unwrap());
            worker.args(["a_job_that_kills_its_worker_takes_no_other_job_along", "--nocapture"]);
            worker.env(WORKER, format!("{} {topic} {concurrency}", client.config().bootstrap));
            let output = spawn_blocking(move || worker.output().unwrap()).await.unwrap();
            let lines = str::from_utf8(&output.stdout).unwrap().lines();
            done.extend(lines.filter_map(|line| line.strip_prefix("done ")?.parse::<i32>().ok()));
            if output.status.success() {
                break;
            }
            assert_eq!(output.status.code(), Some(9), "{output:?}");
        }
        assert_eq!(done, BTreeSet::from_iter(0..24), "with {concurrency} jobs at a time");
    };
    tokio::join!(run(1), run(16));
}

#[tokio::test]
async fn a_thread_without_a_runtime_can_use_a_queue() {
    let client = client().await;
    let topic = filled(&client, 1, 1).await;
    let thread = std::thread::spawn(move || {
        let client = blocking::Client::connect(Client::builder(&client.config().bootstrap)).unwrap();
        let builder = client.queue_consumer_builder(&topic).deliveries_max(Some(1));
        without_tokio(builder.clone().build().close()).unwrap();
        drop(without_tokio(join(&builder, &topic).recv()).unwrap());
        let mut queue = join(&builder, &topic);
        let delivery = without_tokio(queue.try_next()).unwrap().unwrap();
        assert_eq!(delivery.delivery_count(), 2, "{builder:?} {queue:?}");
        assert!(without_tokio(queue.try_next()).unwrap().is_none());
        without_tokio(delivery.accept()).unwrap();
        without_tokio(queue.close()).unwrap();
    });
    until(async || thread.is_finished()).await;
    thread.join().unwrap();
}
