//! Reading: starting places, seeking, pausing, several partitions at a time, some not there yet, and what a consumer
//! says about where it is.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use klamm_client::{
    Client, ConsumeError, Consumer, ConsumerConfig, ConsumerRecord, HighWatermark, Offset, OffsetReset, PartitionId,
    ProducerConfig, ProducerRecord, Start, Timestamp, TopicPartition,
};

use crate::support::{client, fresh_name, fresh_topic};

const WAIT: Duration = Duration::from_secs(10);

/// Puts `count` records into each partition; their values are their numbers, their timestamps ten times that.
async fn fill(client: &Client, topic: &str, partitions: i32, count: i64) {
    let producer = client
        .producer(ProducerConfig {
            batch_size: 300,
            ..ProducerConfig::default()
        })
        .unwrap();
    let mut deliveries = Vec::new();
    for number in 0..count {
        for partition in 0..partitions {
            let record = ProducerRecord::to(topic)
                .partition(partition)
                .timestamp(Timestamp(number * 10));
            deliveries.push(producer.send(record.value(number.to_string())).await.unwrap());
        }
    }
    assert!(join_all(deliveries).await.iter().all(Result::is_ok));
    producer.close().await;
}

/// Reads until so many records have come.
async fn read(consumer: &mut Consumer, count: usize) -> Vec<ConsumerRecord> {
    let mut records = Vec::new();
    let deadline = Instant::now() + Duration::from_secs(20);
    while records.len() < count {
        assert!(Instant::now() < deadline, "{} of {count} records", records.len());
        records.extend(consumer.poll(WAIT).await.unwrap());
    }
    records
}

fn check(records: &[ConsumerRecord], from: i64) {
    let mut next: BTreeMap<PartitionId, i64> = BTreeMap::new();
    for record in records {
        let next = next.entry(record.partition).or_insert(from);
        assert_eq!(record.offset, Offset(*next));
        assert_eq!(record.value.as_deref(), Some(next.to_string().as_bytes()));
        assert_eq!(record.timestamp, Timestamp(*next * 10));
        *next += 1;
    }
}

/// One partition with the values 0 to 99; see `fill`.
async fn hundred(client: &Client) -> TopicPartition {
    let topic = fresh_topic(client, "consume", 1).await;
    fill(client, &topic, 1, 100).await;
    TopicPartition::new(topic, 0)
}

/// The next records. An empty answer only says that something else happened.
async fn next(consumer: &mut Consumer) -> Vec<ConsumerRecord> {
    let polling = async {
        loop {
            let records = consumer.poll(WAIT).await.unwrap();
            if !records.is_empty() {
                return records;
            }
        }
    };
    tokio::time::timeout(WAIT, polling).await.unwrap()
}

fn first(records: &[ConsumerRecord]) -> Option<i64> {
    records.first().map(|record| record.offset.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_places() {
    let client = client().await;
    let partition = hundred(&client).await;
    for (start, expected) in [
        (Start::Earliest, 0),
        (Start::Offset(Offset(41)), 41),
        (Start::Timestamp(Timestamp(495)), 50),
        (Start::Timestamp(Timestamp(0)), 0),
    ] {
        let mut consumer = client.consumer(ConsumerConfig::default());
        consumer.assign([(partition.clone(), start)]);
        let records = next(&mut consumer).await;
        assert_eq!(first(&records), Some(expected), "{start:?}");
    }
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign([(partition.clone(), Start::Latest)]);
    assert!(consumer.poll(Duration::from_secs(1)).await.unwrap().is_empty());
    assert_eq!(consumer.position(&partition), Some(Offset(100)));
    let producer = client.producer(ProducerConfig::default()).unwrap();
    producer
        .send(ProducerRecord::to(partition.topic.clone()).value("new"))
        .await
        .unwrap()
        .await
        .unwrap();
    assert_eq!(first(&next(&mut consumer).await), Some(100));
    producer.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn seek_pause_and_resume() {
    let client = client().await;
    let partition = hundred(&client).await;
    let mut consumer = client.consumer(ConsumerConfig {
        poll_records_max: 10,
        ..ConsumerConfig::default()
    });
    consumer.assign([(partition.clone(), Start::Earliest)]);
    assert_eq!(first(&next(&mut consumer).await), Some(0));
    consumer.seek(&partition, Start::Offset(Offset(90))).unwrap();
    assert_eq!(consumer.position(&partition), Some(Offset(90)));
    assert_eq!(first(&next(&mut consumer).await), Some(90));
    consumer.seek(&partition, Start::Earliest).unwrap();
    consumer.pause(&partition).unwrap();
    assert!(consumer.poll(Duration::from_millis(700)).await.unwrap().is_empty());
    consumer.resume(&partition).unwrap();
    assert_eq!(first(&next(&mut consumer).await), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_place_outside_the_log() {
    let client = client().await;
    let partition = hundred(&client).await;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign([(partition.clone(), Start::Offset(Offset(1000)))]);
    let refused = async {
        loop {
            if let Err(failure) = consumer.poll(WAIT).await {
                return failure;
            }
        }
    };
    let failure = tokio::time::timeout(WAIT, refused)
        .await
        .expect("by default it is an error");
    assert!(!failure.may_have_had_effect(), "{failure:?}");
    let config = ConsumerConfig {
        offset_reset: OffsetReset::Earliest,
        ..ConsumerConfig::default()
    };
    let mut consumer = client.consumer(config);
    consumer.assign([(partition.clone(), Start::Offset(Offset(1000)))]);
    assert_eq!(first(&next(&mut consumer).await), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_buffer_still_reads_everything() {
    let client = client().await;
    let topic = fresh_topic(&client, "tight", 4).await;
    let producer = client.producer(ProducerConfig::default()).unwrap();
    for number in 0..4000 {
        let record = ProducerRecord::to(topic.as_str())
            .partition(number % 4)
            .value(vec![b'x'; 500]);
        drop(producer.send(record).await.unwrap());
    }
    producer.close().await;
    let config = ConsumerConfig {
        buffer_memory: 100_000,
        partition_fetch_bytes_max: 20_000,
        ..Default::default()
    };
    let mut consumer = client.consumer(config);
    consumer.assign_topic(&topic, Start::Earliest).await.unwrap();
    let (mut expected, mut count) = ([0; 4], 0);
    while count < 4000 {
        for record in next(&mut consumer).await {
            assert_eq!(record.offset.0, expected[record.partition.0 as usize]);
            expected[record.partition.0 as usize] += 1;
            count += 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn from_everywhere() {
    let client = client().await;
    let topic = fresh_topic(&client, "starts", 3).await;
    fill(&client, &topic, 3, 500).await;
    let cases = [
        (Start::Earliest, 0),
        (Start::Offset(Offset(123)), 123),
        (Start::Timestamp(Timestamp(2995)), 300),
        (Start::Timestamp(Timestamp(-5)), 0),
    ];
    for (start, from) in cases {
        let mut consumer = client.consumer(ConsumerConfig {
            poll_records_max: 70,
            ..ConsumerConfig::default()
        });
        assert_eq!(consumer.assign_topic(&topic, start).await.unwrap(), 3);
        let records = read(&mut consumer, 3 * (500 - from as usize)).await;
        check(&records, from);
        let ends = consumer.end_offsets().await.unwrap();
        assert!(consumer.has_reached(&ends), "{:?}", consumer.positions());
        let partition = TopicPartition::new(topic.as_str(), 1);
        assert_eq!(
            (ends[&partition], consumer.position(&partition)),
            (Offset(500), Some(Offset(500)))
        );
        assert_eq!(consumer.high_watermark(&partition), Some(HighWatermark(500)));
        assert_eq!(consumer.lag(&partition), Some(0));
        assert_eq!(consumer.beginning_offsets().await.unwrap()[&partition], Offset(0));
        assert_eq!(consumer.poll(Duration::from_millis(50)).await.unwrap(), []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_comes_later() {
    let client = client().await;
    let topic = fresh_topic(&client, "latest", 1).await;
    fill(&client, &topic, 1, 10).await;
    for start in [Start::Latest, Start::Timestamp(Timestamp(1_000_000))] {
        let mut consumer = client.consumer(ConsumerConfig::default());
        consumer.assign_topic(&topic, start).await.unwrap();
        let end = consumer.end_offsets().await.unwrap();
        while !consumer.has_reached(&end) {
            assert_eq!(consumer.poll(WAIT).await.unwrap(), []);
        }
        fill(&client, &topic, 1, 1).await;
        let record = consumer.recv().await.unwrap();
        assert_eq!(Some(&record.offset), end.values().next());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pausing_and_seeking() {
    let client = client().await;
    let topic = fresh_topic(&client, "pause", 2).await;
    fill(&client, &topic, 2, 300).await;
    let (zero, one) = (
        TopicPartition::new(topic.as_str(), 0),
        TopicPartition::new(topic.as_str(), 1),
    );
    let mut consumer = client.consumer(ConsumerConfig {
        poll_records_max: 10,
        ..ConsumerConfig::default()
    });
    consumer.assign([(zero.clone(), Start::Earliest), (one.clone(), Start::Earliest)]);
    read(&mut consumer, 50).await;
    consumer.pause(&zero).unwrap();
    // A partition has no position until its leader has said where it begins, which may be during the pause.
    let stays = consumer.position(&zero).unwrap_or(Offset(0));
    let reads = consumer.position(&one).map_or(0, |offset| offset.0);
    let records = read(&mut consumer, 300 - reads as usize).await;
    check(&records, reads);
    assert!(records.iter().all(|record| record.partition == one.partition));
    assert_eq!(
        (consumer.paused(), consumer.position(&zero).unwrap_or(Offset(0))),
        (vec![zero.clone()], stays)
    );
    consumer.resume(&zero).unwrap();
    let from = stays.0;
    check(&read(&mut consumer, 300 - from as usize).await, from);
    consumer.seek(&zero, Start::Offset(Offset(290))).unwrap();
    check(&read(&mut consumer, 10).await, 290);
    consumer.unassign(&zero);
    assert_eq!((consumer.assignment(), consumer.position(&zero)), (vec![one], None));
    assert!(matches!(
        consumer.seek(&zero, Start::Earliest),
        Err(ConsumeError::NotAssigned { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_not_there() {
    let client = client().await;
    let config = klamm_client::ClientConfig {
        api_timeout: Duration::from_millis(300),
        auto_create_topics: false,
        ..client.config().clone()
    };
    let hasty = Client::connect(config).await.unwrap();
    let mut consumer = hasty.consumer(ConsumerConfig::default());
    let name = fresh_name("missing");
    consumer.assign([(TopicPartition::new(name.as_str(), 0), Start::Earliest)]);
    let failure = consumer.poll(WAIT).await.unwrap_err();
    assert!(
        matches!(failure, ConsumeError::Unavailable { .. }) && failure.is_retriable(),
        "{failure:?}"
    );
    assert!(matches!(
        consumer.end_offsets().await,
        Err(ConsumeError::Unavailable { .. })
    ));
    let failure = consumer
        .assign_topic(&fresh_name("missing"), Start::Earliest)
        .await
        .unwrap_err();
    assert!(matches!(failure, ConsumeError::Topic(_)), "{failure:?}");
    // It is read once it is there.
    let topic = klamm_client::admin::NewTopic::new(&name).partitions(1);
    client.admin().create_topic(topic).await.unwrap();
    fill(&client, &name, 1, 5).await;
    let mut records = Vec::new();
    while records.len() < 5 {
        match consumer.poll(WAIT).await {
            Ok(more) => records.extend(more),
            Err(failure) => assert!(failure.is_retriable(), "{failure:?}"),
        }
    }
    check(&records, 0);
}
