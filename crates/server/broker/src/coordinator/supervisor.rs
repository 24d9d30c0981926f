//! Starts a shard for each partition of an internal topic that this broker leads, and ends those of other partitions.

use std::collections::BTreeMap;
use std::sync::Weak;

use klamm_types::{LeaderEpoch, PartitionId, TopicPartition};
use tokio::sync::{mpsc, watch};

use super::Inner;
use super::groups::{Groups, Seen};
use super::transactions::Transactions;
use crate::api::topic_partition;

/// Runs until the node stops.
pub(super) async fn run(inner: Weak<Inner>) {
    let Some(strong) = inner.upgrade() else { return };
    let (mut published, mut roles) = (strong.published.watch(), strong.partitions.roles_changed());
    let mut stopping = strong.stopping.subscribe();
    let mut seen = Seen::new(strong.node);
    let (surroundings, watched) = watch::channel(seen.look(&strong));
    let (ended, mut endings) = mpsc::unbounded_channel();
    drop(strong);
    loop {
        {
            let Some(inner) = inner.upgrade() else { return };
            if seen.has_news(&inner.published.image()) {
                surroundings.send_replace(seen.look(&inner));
            }
            inner
                .groups
                .start_and_stop(&inner, &ended, || Groups::new(&inner, &watched));
            inner
                .transactions
                .start_and_stop(&inner, &ended, || Transactions::new(&inner, &watched));
        }
        tokio::select! {
            // An error means that the last handle is gone.
            _ = stopping.changed() => return,
            changed = published.changed() => if changed.is_err() { return },
            changed = roles.changed() => if changed.is_err() { return },
            // A shard has ended by itself. If this broker still leads, another one is started.
            _ = endings.recv() => {}
        }
    }
}

/// The partitions of an internal topic that this broker leads.
pub(super) fn led_partitions(inner: &Inner, topic: &str) -> BTreeMap<PartitionId, (TopicPartition, LeaderEpoch)> {
    let image = inner.published.image();
    let Some(topic) = image.topic_by_name(topic) else {
        return BTreeMap::new();
    };
    (0..)
        .zip(&topic.partitions)
        .filter_map(|(number, _)| {
            let partition = topic_partition(topic.id, number);
            let epoch = inner.partitions.leads(partition)?;
            Some((PartitionId(number), (partition, epoch)))
        })
        .collect()
}
