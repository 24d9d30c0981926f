//! Consumers in programs that drop them, block their threads, misspell a topic or fail on a record.

use std::future::pending;
use std::time::Duration;

use klamm_client::{
    Client, ConsumeError, ConsumerBuilder, ErrorCode, GroupProtocol, MetadataError, Offset, OffsetReset, ProcessError,
    ProducerRecord, blocking,
};
use tokio::time::timeout;

use crate::member::{Scene, WAIT, read};
use crate::support::client;

async fn filled(name: &str, partitions: i32, count: i64) -> Scene {
    let scene = Scene::new(&client().await, GroupProtocol::Classic, name, partitions).await;
    scene.fill(count).await;
    scene
}

fn builder(client: &Client, group: &str) -> ConsumerBuilder {
    client
        .consumer_builder()
        .group(group)
        .offset_reset(OffsetReset::Earliest)
}

async fn committed(scene: &Scene) -> Vec<i64> {
    let offsets = scene.client.admin().list_group_offsets(&scene.group).await.unwrap();
    offsets.values().map(|committed| committed.offset.0).collect()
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

#[tokio::test]
async fn processing_stops_at_the_first_failure_and_commits_only_finished_records() {
    let scene = filled("process", 2, 200).await;
    // So little memory makes the consumer read waiting records again.
    let small = builder(&scene.client, &scene.group).buffer_memory(4096);
    let next = parking_lot::Mutex::new([0, 0]);
    let processing = small.process([scene.topic.as_str()], pending(), async |record| {
        tokio::task::yield_now().await;
        let next = &mut next.lock()[record.partition.0 as usize];
        assert_eq!(record.offset.0, *next);
        if (record.partition.0, record.offset.0) == (1, 150) {
            return Err("no such customer".into());
        }
        *next += 1;
        Ok(())
    });
    let failure = timeout(WAIT, processing).await.unwrap().unwrap_err();
    assert!(
        matches!(
            failure,
            ProcessError::Failed {
                offset: Offset(150),
                ..
            }
        ),
        "{failure}"
    );
    let (committed, next) = (committed(&scene).await, *next.lock());
    assert_eq!(
        (committed.iter().sum::<i64>(), committed.last()),
        (next[0] + 150, Some(&150))
    );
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
}
