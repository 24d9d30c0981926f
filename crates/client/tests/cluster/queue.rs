//! The queue consumer: every kind of acknowledgement, both acquire modes, limits and closing.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt;
use klamm_client::admin::AlterConfig;
use klamm_client::{
    AcknowledgeError, AcquireMode, Client, ProducerConfig, ProducerRecord, QueueConfig, QueueConsumer, QueueDelivery,
    QueueError,
};
use tokio::time::timeout;

use crate::support::{client, fresh_name, fresh_topic};

/// Shorter than a lock, so that an expiry cannot pass for a release.
const WAIT: Duration = Duration::from_secs(28);

/// Creates a topic with this many records, and a group that starts at its beginning.
async fn filled(client: &Client, partitions: i32, records: i32) -> (String, QueueConfig) {
    let group = fresh_name("workers");
    let earliest = AlterConfig::Set {
        name: "share.auto.offset.reset".to_owned(),
        value: "earliest".to_owned(),
    };
    client.admin().alter_group_configs(&group, &[earliest]).await.unwrap();
    let topic = fresh_topic(client, "jobs", partitions).await;
    let producer = client.producer(ProducerConfig::default()).unwrap();
    for number in 0..records {
        let record = ProducerRecord::to(topic.as_str()).partition(number % partitions);
        drop(producer.send(record.value(number.to_string())).await.unwrap());
    }
    producer.close().await;
    (topic, QueueConfig::new(group))
}

async fn receive(queue: &mut QueueConsumer) -> QueueDelivery {
    timeout(WAIT, queue.receive()).await.unwrap().unwrap()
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
    let (topic, mut config) = filled(&client, 1, 3).await;
    config.acquire_mode = AcquireMode::BatchOptimized;
    let mut queue = client.queue_consumer([&topic], config.clone()).unwrap();
    assert!(
        queue.receive().now_or_never().is_none(),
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

    let mut queue = client.queue_consumer([&topic], config.clone()).unwrap();
    let confirmation = expect(&mut queue, (2, 4)).await.accept();
    queue.close().await.unwrap();
    assert_eq!(confirmation.now_or_never(), Some(Ok(())));
    // Only a group without members can be deleted.
    client.admin().delete_group(&config.group_id).await.unwrap();
}

#[tokio::test]
async fn a_limited_consumer_leaves_the_other_records_untouched() {
    let client = client().await;
    let (topic, mut config) = filled(&client, 3, 300).await;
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
    let (topic, config) = filled(&client, 1, 20).await;
    let is_klamm = std::env::var("KLAMM_TEST_BOOTSTRAP").is_err();
    // Kafka counts each return as an attempt.
    for offset in 0..if is_klamm { 7 } else { 1 } {
        let mut queue = client.queue_consumer([&topic], config.clone()).unwrap();
        expect(&mut queue, (offset, 1)).await.accept().await.unwrap();
        assert!(queue.statistics().buffered_records > 0);
        queue.close().await.unwrap();
    }
}
