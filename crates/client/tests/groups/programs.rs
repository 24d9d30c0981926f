//! Consumers in programs that drop them, block their threads, misspell a topic or have no runtime.

use std::time::Duration;

use klamm_client::admin::AlterConfig;
use klamm_client::{
    Client, ConsumeError, ConsumerBuilder, ErrorCode, GroupProtocol, MetadataError, Offset, OffsetReset,
    ProducerRecord, blocking,
};
use tokio::time::timeout;

use crate::executor::without_tokio;
use crate::member::{Scene, WAIT, read};
use crate::support::{client, fresh_name};

pub async fn filled(name: &str, partitions: i32, count: i64) -> Scene {
    let scene = Scene::new(&client().await, GroupProtocol::Classic, name, partitions).await;
    scene.fill(count).await;
    scene
}

pub fn builder(client: &Client, group: &str) -> ConsumerBuilder {
    client
        .consumer_builder()
        .group(group)
        .offset_reset(OffsetReset::Earliest)
        .heartbeat_interval(Duration::from_millis(100))
}

/// The offsets of the scene's topic. A member also commits its starting offsets in any other subscribed topic.
pub async fn committed(scene: &Scene) -> Vec<i64> {
    let offsets = scene.client.admin().list_group_offsets(&scene.group).await.unwrap();
    let own = offsets.iter().filter(|(partition, _)| *partition.topic == *scene.topic);
    own.map(|(_, committed)| committed.offset.0).collect()
}

#[tokio::test]
async fn a_member_outlasts_a_blocked_thread_and_leaves_when_it_is_dropped() {
    let scene = filled("manners", 1, 3).await;
    let join = || {
        let patient = builder(&scene.client, &scene.group).session_timeout(2 * WAIT);
        let mut consumer = patient.store_offsets_manually(true).build();
        consumer.subscribe([scene.topic.as_str(), "no such name"]).unwrap();
        consumer
    };
    let mut first = join();
    let (mut records, mut refusal) = (Vec::new(), None);
    while records.len() < 3 || refusal.is_none() {
        match timeout(WAIT, first.recv()).await.unwrap() {
            Ok(record) => records.push(record),
            Err(ConsumeError::Topic(cause)) => assert!(refusal.replace(cause).is_none(), "one report is enough"),
            Err(other) => panic!("{other:?}"),
        }
    }
    assert!(matches!(
        *refusal.unwrap(),
        MetadataError::Refused {
            code: ErrorCode::InvalidTopicException,
            ..
        }
    ));
    first.store_offset(&records[1]).unwrap();
    first.store_offset(&records[0]).unwrap();
    assert_eq!((first.statistics().records, first.statistics().assignments), (3, 1));
    // This test's runtime has one thread, which the join blocks.
    let commit = first.commit_async();
    let waiting = std::thread::spawn(|| tokio::runtime::Runtime::new().unwrap().block_on(commit));
    waiting.join().unwrap().unwrap();
    drop(first);

    let mut second = join();
    second.subscribe([scene.topic.as_str()]).unwrap();
    assert_eq!(read(&mut second, 1).await[0].offset, Offset(2));
    assert!(matches!(
        second.store_offset(&records[0]),
        Err(ConsumeError::NotAssigned { .. })
    ));
}

#[test]
fn a_program_without_async_code_produces_and_consumes() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let scene = runtime.block_on(filled("blocking", 1, 0));
    let client = blocking::Client::connect(Client::builder(&scene.client.config().bootstrap)).unwrap();
    let producer = client.producer(client.producer_builder()).unwrap();
    let delivery = producer
        .send(ProducerRecord::to(scene.topic.as_str()).value("one"))
        .unwrap();
    assert_eq!(delivery.wait().unwrap().offset, Offset(0));
    producer.close();
    let mut consumer = client.consumer(builder(&client, &scene.group));
    consumer.subscribe([scene.topic.as_str()]).unwrap();
    assert_eq!(consumer.recv().unwrap().value, Some("one".into()));
    assert_eq!(consumer.poll(Duration::ZERO).unwrap(), []);
    consumer.close().unwrap();
    assert_eq!(client.block_on(committed(&scene)), [1]);
    let earliest = [AlterConfig::Set {
        name: "share.auto.offset.reset".to_owned(),
        value: "earliest".to_owned(),
    }];
    client
        .block_on(client.admin().alter_group_configs(&scene.topic, &earliest))
        .unwrap();
    let mut queue = client.queue(client.queue_consumer_builder(&scene.topic));
    queue.subscribe([scene.topic.as_str()]).unwrap();
    client.block_on(queue.recv().unwrap().accept()).unwrap();
    queue.close().unwrap();

    // The async types work without a runtime, and outlive the blocking client.
    let producer = client.producer_builder().build().unwrap();
    drop(client);
    without_tokio(async {
        drop(producer.send(ProducerRecord::to(fresh_name("created"))).await.unwrap());
        producer.try_close().await.unwrap();
        let client = Client::builder(&scene.client.config().bootstrap)
            .connect()
            .await
            .unwrap();
        let mut producer = client
            .producer_builder()
            .build_transactional(&scene.group)
            .await
            .unwrap();
        let transaction = producer.begin().await.unwrap();
        drop(
            transaction
                .send(ProducerRecord::to(scene.topic.as_str()))
                .await
                .unwrap(),
        );
        transaction.commit().await.unwrap();
        let (stop, stopped) = tokio::sync::watch::channel(());
        let stopped = async { stopped.clone().changed().await.unwrap() };
        let processing =
            builder(&client, &scene.group).process([scene.topic.as_str()], stopped, async |_| Ok(stop.send(())?));
        processing.await.unwrap();
        let offsets = client.admin().list_group_offsets(&scene.group).await.unwrap();
        assert!(offsets[&scene.partition(0)].offset >= Offset(2));
    });
}
