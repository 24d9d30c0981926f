//! The topic that most tests are about: `orders`, with one partition on three brokers.

use std::sync::Arc;

use klamm_log::SimDisk;
use klamm_types::{PartitionId, TopicId, TopicPartition, Uuid};

use super::harness::{Cluster, led, produce};
use crate::partitions::LastStop;

pub const ORDERS: TopicPartition = TopicPartition {
    topic: TopicId(Uuid(1_u128.to_be_bytes())),
    partition: PartitionId(0),
};

pub fn three_disks() -> Vec<Arc<SimDisk>> {
    (0..3).map(|_| Arc::new(SimDisk::new())).collect()
}

impl Cluster {
    /// Creates the topic, and waits until the first broker leads it.
    pub async fn create_orders(&self, settings: &[(&str, &str)]) {
        self.change(|meta| meta.create_topic(1, "orders", &[0, 1, 2], settings))
            .await;
        led(self.node(0), ORDERS).await;
    }

    /// All brokers are stopped. The second one leads without the first, which starts when this record is committed.
    pub async fn go_on_without_first(&mut self, value: &str) {
        self.add(1, LastStop::Clean).await;
        self.add(2, LastStop::Clean).await;
        self.change(|meta| meta.change(ORDERS, Some(1), &[1, 2])).await;
        led(self.node(1), ORDERS).await;
        produce(self.node(1), ORDERS, value).await.unwrap();
        self.add(0, LastStop::Clean).await;
    }

    /// Cuts the power of all three brokers, and starts them again.
    pub async fn lose_power(&mut self, disks: &[Arc<SimDisk>]) -> Vec<Arc<SimDisk>> {
        // The disks are copied while everything runs, so no log was closed.
        let states: Vec<_> = disks.iter().map(|disk| disk.state()).collect();
        let after: Vec<_> = states.into_iter().map(SimDisk::from_state).map(Arc::new).collect();
        for (id, disk) in after.iter().enumerate() {
            self.take(id as i32).stop().await;
            disk.crash(&mut |_| 0);
            self.replace_disk(id, Arc::clone(disk));
        }
        for id in 0..after.len() {
            self.add(id as i32, LastStop::Unclean).await;
        }
        after
    }
}
