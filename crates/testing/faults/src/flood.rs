//! Producers that send much faster than the disks write.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use klamm_client::admin::NewTopic;
use klamm_client::{Client, ProducerConfig, ProducerRecord};
use tokio::task::JoinSet;

use crate::ask::create_beside;
use crate::why;

/// Each producer has five requests in flight.
const PRODUCERS: usize = 24;
const RECORDS_PER_PRODUCER: usize = 10;
const RECORD_BYTES: usize = 500_000;

/// The name of the flooded topic, next to the load's.
pub fn name(load: &str) -> String {
    format!("{load}-flood")
}

/// Floods a new topic, and returns the time until the last acknowledgement. Fails if a replica leaves any ISR meanwhile.
pub async fn run(client: &Client, http: &str, load: &str, partitions: i32) -> anyhow::Result<Duration> {
    let topic = NewTopic::new(name(load)).partitions(partitions).replication_factor(3);
    create_beside(&client.admin(), topic).await?;
    let before = why::isr_shrinks(http, load).await?;
    let start = Instant::now();
    let mut producers = JoinSet::new();
    for partition in (0..partitions).cycle().take(PRODUCERS) {
        producers.spawn(send(client.clone(), name(load), partition));
    }
    for sent in producers.join_all().await {
        sent.context("flooding a topic")?;
    }
    let took = start.elapsed();
    let flooded = why::isr_shrinks(http, &name(load)).await?;
    let others = why::isr_shrinks(http, load).await? - before;
    ensure!(
        flooded + others == 0,
        "the ISR shrank {flooded} times in the flooded topic and {others} times in the other topic"
    );
    Ok(took)
}

async fn send(client: Client, topic: String, partition: i32) -> anyhow::Result<()> {
    let producer = client.producer(ProducerConfig::default())?;
    let mut deliveries = Vec::new();
    for _ in 0..RECORDS_PER_PRODUCER {
        let record = ProducerRecord::to(topic.clone()).partition(partition);
        deliveries.push(producer.send(record.value(vec![b'.'; RECORD_BYTES])).await?);
    }
    let mut offsets = Vec::new();
    for delivery in deliveries {
        offsets.push(delivery.await?.offset);
    }
    ensure!(offsets.is_sorted(), "records were reordered: {offsets:?}");
    producer.close().await;
    Ok(())
}
