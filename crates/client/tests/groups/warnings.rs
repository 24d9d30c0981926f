//! No failure is silent: a call reports the failure, or the library logs it.

use std::io::Write;
use std::sync::LazyLock;
use std::time::Duration;

use klamm_client::admin::NewTopic;
use klamm_client::{Client, ErrorCode, ProduceError, ProducerRecord, SendError};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::member::WAIT;
use crate::programs::{builder, filled};
use crate::support::{client, fresh_name};

/// The client's warnings from all tests of this process.
static LINES: LazyLock<watch::Sender<Vec<String>>> = LazyLock::new(watch::Sender::default);

struct Capture;

impl Write for Capture {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        LINES.send_modify(|lines| lines.push(String::from_utf8_lossy(line).into_owned()));
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn is_logged(parts: &[&str]) -> bool {
    LINES
        .borrow()
        .iter()
        .any(|line| parts.iter().all(|part| line.contains(part)))
}

async fn until_logged(parts: &[&str]) {
    let mut lines = LINES.subscribe();
    while !is_logged(parts) {
        timeout(WAIT, lines.changed())
            .await
            .unwrap_or_else(|_| panic!("no line has {parts:?}"))
            .unwrap();
    }
}

async fn refused_records(client: &Client) {
    let topic = fresh_name("needs-keys");
    let compacted = NewTopic::new(&topic).partitions(1).config("cleanup.policy", "compact");
    client.admin().create_topic(compacted).await.unwrap();
    let keyless = || ProducerRecord::to(topic.as_str());
    let start = || client.producer_builder().linger(WAIT).build().unwrap();

    let producer = start();
    let delivery = producer.send(keyless()).await.unwrap();
    assert_eq!(producer.try_close().await.unwrap_err().records, 1);
    assert!(
        delivery.await.is_err() && !is_logged(&[&topic]),
        "an observed failure is not logged"
    );

    let producer = start();
    let clone = producer.clone();
    for _ in 0..100 {
        drop(clone.send(keyless()).await.unwrap());
    }
    let failure = producer.try_flush().await.unwrap_err();
    assert_eq!((failure.records, failure.may_have_had_effect()), (100, false));
    assert!(matches!(
        failure.cause,
        ProduceError::Refused {
            code: ErrorCode::InvalidRecord,
            ..
        }
    ));
    until_logged(&[&topic, "records=100", "refused"]).await;
    producer.try_flush().await.unwrap();
    clone.clone().try_flush().await.unwrap();
    assert_eq!(
        clone.try_flush().await.unwrap_err().records,
        100,
        "another clone's flush hides nothing"
    );
    let delivery = clone.send(keyless().key("valid")).await.unwrap();
    producer.try_close().await.unwrap();
    delivery.await.unwrap();
    assert!(matches!(clone.send(keyless()).await, Err(SendError::Closed)));
    clone.try_close().await.unwrap();

    let dropped = start();
    drop(dropped.send(keyless()).await.unwrap());
    drop(dropped);
    assert!(is_logged(&[&topic, "records=1 ", "closed"]));
}

async fn overlapping_records() {
    let scene = filled("overlap", 1, 600).await;
    let mut consumer = scene.subscribed(scene.config());
    for _ in 0..300 {
        consumer.recv().await.unwrap();
    }
    assert!(!is_logged(&[&scene.topic, "build_tracked"]));
    let mut unfinished = Vec::new();
    for _ in 0..300 {
        unfinished.push(consumer.recv().await.unwrap());
    }
    assert!(is_logged(&[&scene.topic, "build_tracked"]));
}

async fn misspelt_topic(client: &Client) {
    let topic = fresh_name("ordres");
    let mut consumer = builder(client, &topic).librdkafka_defaults().build();
    consumer.subscribe([topic.as_str()]).unwrap();
    assert_eq!(consumer.poll(Duration::ZERO).await.unwrap(), []);
    until_logged(&[&topic, "does not exist"]).await;
    assert!(client.admin().describe_topic(&topic).await.is_err());
}

#[tokio::test]
async fn failures_are_reported_or_logged() {
    let subscriber = tracing_subscriber::fmt().with_env_filter("klamm_client=warn");
    subscriber.with_ansi(false).with_writer(|| Capture).init();
    let client = client().await;
    tokio::join!(refused_records(&client), overlapping_records(), misspelt_topic(&client));
    drop(client.consumer_builder().build().commit_async());
    until_logged(&["a commit failed"]).await;
}
