//! High watermarks above the end of a log: none may be left on the disk when other records can be appended.
//! Endorsements are on the disk before they commit a record.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{Checkpoint, REPLICATION, SimDisk};
use klamm_metadata::feature::{INTEGRITY_LEVEL, METADATA_LEVEL};
use klamm_metadata_records::metadata::FeatureLevel;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::{LeaderEpoch, Offset};

use super::harness::*;
use crate::api::{Acks, PartitionRole, ProduceRequest};
use crate::partitions::LastStop;

fn file() -> PathBuf {
    Path::new("/data").join(REPLICATION)
}

/// Stores a high watermark in leader epoch 0.
fn store(disk: &SimDisk, high_watermark: i64) {
    for (path, number) in [(file(), high_watermark), ("/data/committed-epoch-checkpoint".into(), 0)] {
        let offsets = [(ORDERS, Offset(number))].into();
        Checkpoint { offsets }.write(disk, &path).unwrap();
    }
}

fn stored(disk: &SimDisk) -> Option<Offset> {
    let checkpoint = Checkpoint::read(disk, &file()).unwrap()?;
    checkpoint.offsets.get(&ORDERS).copied()
}

/// Three replicas whose checkpoints are written at a clean stop only.
async fn three_replicas() -> (Cluster, Vec<Arc<SimDisk>>) {
    let disks = three_disks();
    let cluster = Cluster::simulated_without_checkpoints(&disks).await;
    let settings = [("min.insync.replicas", "1")];
    cluster.create_orders(&settings).await;
    (cluster, disks)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_high_watermark_above_the_log_that_recovery_found_goes_back_at_the_start() {
    let (mut cluster, disks) = three_replicas().await;
    produce(cluster.node(0), ORDERS, "kept").await.unwrap();
    cluster.take(1).stop().await;
    store(&disks[1], 58);
    cluster.add(1, LastStop::Unclean).await;
    assert_eq!(stored(&disks[1]), Some(Offset(1)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_high_watermark_goes_back_before_the_log_is_truncated_below_it() {
    let (mut cluster, disks) = three_replicas().await;
    produce(cluster.node(0), ORDERS, "kept").await.unwrap();
    for follower in [cluster.take(1), cluster.take(2)] {
        follower.stop().await;
    }
    let lonely = ProduceRequest {
        acks: Acks::Leader,
        ..request(ORDERS, batch(&["lost"]))
    };
    cluster.node(0).partitions.produce(lonely).await.wait().await.unwrap();
    cluster.take(0).stop().await;
    // As if the other replicas had left the ISR, and one of them had been elected nevertheless.
    store(&disks[0], 2);
    cluster.go_on_without_first("new").await;
    let node = cluster.node(0).partitions.clone();
    node.wait_for_role(ORDERS, PartitionRole::Follower).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(0), ORDERS, 2).await, ["kept", "new"]);
    assert_eq!(stored(&disks[0]), Some(Offset(1)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_replica_stores_the_endorsement_that_commits_old_records() {
    let (mut cluster, disks) = three_replicas().await;
    produce(cluster.node(0), ORDERS, "old").await.unwrap();
    cluster.change(|meta| meta.change(ORDERS, Some(-1), &[])).await;
    cluster.take(0).stop().await;
    store(&disks[0], 0);
    cluster.add(0, LastStop::Unclean).await;
    let level = Record::FeatureLevel(FeatureLevel {
        name: METADATA_LEVEL.to_owned(),
        level: INTEGRITY_LEVEL,
    });
    cluster.change(|meta| meta.apply(vec![level])).await;
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0, 1, 2])).await;
    led(cluster.node(0), ORDERS).await;
    assert_eq!(read(cluster.node(0), ORDERS, 1).await, ["old"]);
    let snapshots: Vec<_> = disks
        .iter()
        .map(|disk| Arc::new(SimDisk::from_state(disk.state())))
        .collect();
    cluster.stop().await;
    let restarted = Cluster::simulated(&snapshots).await;
    for id in 0..3 {
        let found = &restarted.node(id).report.replicas[0];
        assert_eq!(
            (found.last_epoch, found.endorsed_epoch),
            (LeaderEpoch(0), Some(LeaderEpoch(2)))
        );
    }
    restarted.stop().await;
}
