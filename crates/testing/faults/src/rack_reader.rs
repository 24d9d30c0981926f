//! A consumer in the victim's rack, which must read every offset of the load's topic once and in order.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::{Consumer, ConsumerConfig, Start};
use tokio::time::{Instant, timeout};

use crate::scene::{POLL_INTERVAL, Scene, TIMEOUT};
use crate::testbed::rack_of;

pub struct RackReader {
    consumer: Consumer,
    next_offsets: BTreeMap<i32, i64>,
    /// The longest time that the consumer needed to reach the end of the topic.
    pub catch_up_max: Duration,
}

impl RackReader {
    pub async fn start(scene: Scene<'_>) -> anyhow::Result<RackReader> {
        let rack = rack_of(*scene.victims.first().context("there is no victim")?);
        // With the default settings, an offset reset is an error.
        let mut consumer = scene.client.consumer_in_rack(ConsumerConfig::default(), &rack);
        consumer.assign_topic(scene.topic, Start::Earliest).await?;
        Ok(RackReader {
            consumer,
            next_offsets: BTreeMap::new(),
            catch_up_max: Duration::ZERO,
        })
    }

    /// Reads until the victim, a follower, has served some records.
    pub async fn read_from_victim(&mut self, scene: Scene<'_>) -> anyhow::Result<()> {
        let mut served = std::pin::pin!(scene.wait_for_growth("klamm_broker_follower_fetched_bytes_total"));
        loop {
            self.poll().await?;
            if let Ok(outcome) = timeout(POLL_INTERVAL, &mut served).await {
                return outcome;
            }
        }
    }

    /// Reads up to the leaders' current high watermarks.
    pub async fn read_to_end(&mut self) -> anyhow::Result<()> {
        let begin = Instant::now();
        for (key, end) in self.consumer.end_offsets().await? {
            while self.consumer.position(&key) < Some(end) {
                ensure!(begin.elapsed() < TIMEOUT, "the consumer is stuck in {key}");
                self.poll().await?;
            }
        }
        self.catch_up_max = self.catch_up_max.max(begin.elapsed());
        Ok(())
    }

    async fn poll(&mut self) -> anyhow::Result<()> {
        for record in self.consumer.poll(POLL_INTERVAL).await? {
            let (partition, offset) = (record.partition.0, record.offset.0);
            let expected = self.next_offsets.insert(partition, offset + 1).unwrap_or(0);
            ensure!(
                offset == expected,
                "partition {partition} jumped from offset {expected} to {offset}"
            );
        }
        Ok(())
    }
}
