//! A topic's durability changes while records are only in the page cache.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_log::{Disk as _, SimDisk, UnflushedMark};
use klamm_types::Offset;

use super::gated::Gated;
use super::harness::*;
use crate::api::PartitionRole;
use crate::partitions::LastStop;

const DIRECTORY: &str = "/data/orders-0";
const SEGMENT: &str = "orders-0/00000000000000000000.log";

async fn replicated() -> (Cluster, Vec<Arc<SimDisk>>) {
    let disks = three_disks();
    let cluster = Cluster::simulated_without_checkpoints(&disks).await;
    let settings = [("klamm.durability", "replicated")];
    cluster.create_orders(&settings).await;
    (cluster, disks)
}

/// Looks at a copy that has lost power, because the live disk shows a change of the mark before its directory is synced.
fn is_durably_marked(disk: &SimDisk) -> bool {
    let copy = SimDisk::from_state(disk.state());
    copy.crash(&mut |_| 0);
    UnflushedMark::is_set(&copy, Path::new(DIRECTORY)).unwrap()
}

/// Produces until every disk has the mark, or none has. Returns the number of records.
async fn produce_until_marked(cluster: &Cluster, disks: &[Arc<SimDisk>], marked: bool) -> i64 {
    loop {
        let produced = produce(cluster.node(0), ORDERS, "a").await.unwrap();
        if disks.iter().all(|disk| is_durably_marked(disk) == marked) {
            return produced.base_offset.0 + 1;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_before_the_flush_that_a_change_asks_for_is_told_at_the_next_start() {
    let (mut cluster, disks) = replicated().await;
    produce_until_marked(&cluster, &disks, true).await;
    // The power fails during the next flush of this disk.
    disks[1].inject(Fault::next(Operation::SyncData, SEGMENT, Effect::PowerCut));
    let acknowledged = cluster.govern(produce(cluster.node(0), ORDERS, "lost")).await.unwrap();
    cluster
        .change(|meta| meta.set_config("orders", "klamm.durability", "fsync"))
        .await;
    let node = cluster.node(1).partitions.clone();
    node.wait_for_role(ORDERS, PartitionRole::Stopped).await;
    cluster.wait_for_isr(ORDERS, &[0, 2]).await;
    cluster.take(1).stop().await;
    disks[1].crash(&mut |_| 0);
    cluster.add(1, LastStop::Unclean).await;
    let recovered = &cluster.node(1).report.replicas[0];
    assert!(recovered.unflushed, "{recovered:?}");
    assert!(
        recovered.log_end_offset <= acknowledged.base_offset,
        "an acknowledged record is gone: {recovered:?}"
    );
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    let produced = produce_until_marked(&cluster, &disks, false).await;
    assert_eq!(
        read(cluster.node(1), ORDERS, produced as usize).await.len(),
        produced as usize
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_the_flush_a_power_cut_takes_nothing_and_nothing_is_told() {
    let (mut cluster, disks) = replicated().await;
    produce_until_marked(&cluster, &disks, true).await;
    cluster
        .change(|meta| meta.set_config("orders", "klamm.durability", "fsync"))
        .await;
    let produced = produce_until_marked(&cluster, &disks, false).await;
    cluster.lose_power(&disks).await;
    for id in 0..3 {
        let recovered = &cluster.node(id).report.replicas[0];
        assert!(!recovered.unflushed, "{recovered:?}");
        assert_eq!(recovered.log_end_offset, Offset(produced));
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the held gate is the slow disk")]
async fn records_that_count_before_a_flush_are_in_the_file() {
    let disk = Gated::new(SimDisk::new());
    let storage = Storage {
        disk: Arc::<Gated<_>>::clone(&disk),
        checkpoint_interval: Duration::from_secs(3600),
        ..Storage::simulated(&Arc::default())
    };
    disk.create_dir(&storage.path).unwrap();
    let cluster = Cluster::on(vec![storage]).await;
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    let node = cluster.node(0);
    led(node, ORDERS).await;
    produce(node, ORDERS, "a").await.unwrap();
    let written = || disk.inner.file_size(&Path::new("/data").join(SEGMENT)).unwrap() / batch(&["a"]).len() as u64;

    let (hang, mut used) = (disk.sync_gate.write(), disk.used.subscribe());
    let _in_the_hung_flush = node.partitions.produce(request(ORDERS, batch(&["b"]))).await;
    while written() < 2 {
        used.changed().await.unwrap();
    }
    let deferred = node.partitions.produce(request(ORDERS, batch(&["c"]))).await;
    while node.partitions.statuses().await[0].log_end_offset < Offset(3) {}
    assert_eq!(written(), 2);
    cluster
        .change(|meta| meta.set_config("orders", "klamm.durability", "replicated"))
        .await;
    deferred.wait().await.unwrap();
    assert_eq!(written(), 3);
    drop(hang);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mark_that_the_disk_refuses_stops_the_replica() {
    let (cluster, disks) = replicated().await;
    disks[1].inject(Fault::next(Operation::Open, "orders-0/unflushed", Effect::Io));
    let node = cluster.node(1).partitions.clone();
    cluster.govern(produce(cluster.node(0), ORDERS, "a")).await.unwrap();
    node.wait_for_role(ORDERS, PartitionRole::Stopped).await;
    cluster.wait_for_isr(ORDERS, &[0, 2]).await;
    cluster.stop().await;
}
