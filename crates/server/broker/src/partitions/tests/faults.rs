//! Simulated disks that fail, or lie about what they have stored. The brokers themselves work.

use std::path::Path;
use std::sync::Arc;

use klamm_log::SimDisk;
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_types::ErrorCode;

use super::harness::*;
use crate::api::PartitionRole;
use crate::partitions::{LastStop, Stopped};

const SEGMENT: &str = "/data/orders-0/00000000000000000000.log";

async fn cluster() -> (Cluster, Vec<Arc<SimDisk>>) {
    let disks = three_disks();
    let cluster = Cluster::simulated(&disks).await;
    begin(cluster, disks).await
}

async fn begin(cluster: Cluster, disks: Vec<Arc<SimDisk>>) -> (Cluster, Vec<Arc<SimDisk>>) {
    cluster.create_orders(&[]).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    (cluster, disks)
}

/// The error with which a node refuses to be read.
async fn refused_fetch(cluster: &Cluster, node: i32) -> ErrorCode {
    let request = fetch_request(ORDERS, 0, std::time::Duration::ZERO);
    let answers = cluster.node(node).partitions.fetch(request).await;
    answers[0].result.as_ref().unwrap_err().code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_flush_fails_is_taken_out_until_the_disk_works() {
    let (mut cluster, disks) = cluster().await;
    disks[1].inject(Fault {
        times: u64::MAX,
        ..Fault::next(Operation::SyncData, "orders-0", Effect::Io)
    });
    cluster.govern(produce(cluster.node(0), ORDERS, "b")).await.unwrap();
    cluster
        .node(1)
        .partitions
        .wait_for_role(ORDERS, PartitionRole::Stopped)
        .await;
    assert_eq!(refused_fetch(&cluster, 1).await, ErrorCode::KafkaStorageError);
    assert_eq!(read(cluster.node(2), ORDERS, 2).await, ["a", "b"]);
    let metrics = cluster.node(0).partitions.metrics();
    // On a slow machine, the other follower may have left the ISR for a moment.
    let (shrinks, expands) = (metrics.isr_shrinks.get(), metrics.isr_expands.get());
    assert_eq!((metrics.leaderships.get(), shrinks - expands), (1, 1));
    let status = &cluster.node(0).partitions.statuses().await[0];
    assert_eq!((status.replicas, status.min_isr, status.isr.len()), (3, 2, 2));
    let written = |follower: i32| {
        let known = status.followers.iter().find(|(node, _)| node.0 == follower);
        known.and_then(|(_, written)| *written)
    };
    assert_eq!((written(2), status.unflushed_bytes), (Some(status.log_end_offset), 0));

    disks[1].take_faults();
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    // The failed sync has left clean pages behind, which only a new write makes durable.
    cluster.lose_power(&disks).await;
    assert_eq!(cluster.node(1).report.replicas[0].log_end_offset.0, 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_write_fails_acknowledges_nothing() {
    let (cluster, disks) = cluster().await;
    disks[0].inject(Fault::next(Operation::Write, "orders-0", Effect::Io));
    // The write of a small batch may be deferred, and then fails like a flush.
    let refused = produce(cluster.node(0), ORDERS, &"b".repeat(100_000))
        .await
        .unwrap_err();
    assert_eq!(refused.error.code, ErrorCode::KafkaStorageError);
    cluster.change(|meta| meta.change(ORDERS, Some(1), &[1, 2])).await;
    led(cluster.node(1), ORDERS).await;
    produce(cluster.node(1), ORDERS, "c").await.unwrap();
    assert_eq!(read(cluster.node(2), ORDERS, 2).await, ["a", "c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_end_is_reported_and_refetched() {
    let (mut cluster, disks) = cluster().await;
    produce(cluster.node(0), ORDERS, "b").await.unwrap();

    cluster.take(1).stop().await;
    let last_byte = disks[1].file_size(Path::new(SEGMENT)).unwrap() - 1;
    assert!(disks[1].flip_bit(Path::new(SEGMENT), last_byte, 3));
    cluster.add(1, LastStop::Unclean).await;
    assert!(cluster.node(1).report.replicas[0].damage.is_some());
    cluster.wait_for_isr(ORDERS, &[0, 2]).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(1), ORDERS, 2).await, ["a", "b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_found_by_a_read_is_repaired_without_a_truncation() {
    let (mut cluster, disks) = cluster().await;
    produce(cluster.node(0), ORDERS, "b").await.unwrap();
    cluster.take(1).stop().await;
    cluster.add(1, LastStop::Clean).await;
    cluster.node(1).partitions.wait_until_taken_up(ORDERS).await;
    // The batches are no longer in memory.
    assert!(disks[1].flip_bit(Path::new(SEGMENT), 65, 3));
    assert_eq!(refused_fetch(&cluster, 1).await, ErrorCode::KafkaStorageError);
    let metrics = cluster.node(1).partitions.metrics();
    while metrics.segments_repaired.get() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!((metrics.truncations.get(), metrics.alarms.get()), (0, 0));
    assert_eq!(read(cluster.node(1), ORDERS, 2).await, ["a", "b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_batches_survive_a_power_cut_of_all() {
    let disks = three_disks();
    let (mut cluster, disks) = begin(Cluster::journalled(&disks).await, disks).await;
    for value in ["b", "c", "d"] {
        produce(cluster.node(0), ORDERS, value).await.unwrap();
    }
    let journalled = cluster.node(0).partitions.metrics().journal_flushes.get();
    assert!(journalled > 0, "the journal has them");
    cluster.lose_power(&disks).await;
    cluster.change(|meta| meta.change(ORDERS, Some(2), &[0, 1, 2])).await;
    led(cluster.node(2), ORDERS).await;
    produce(cluster.node(2), ORDERS, "e").await.unwrap();
    for node in &cluster.nodes {
        assert_eq!(read(node, ORDERS, 5).await, ["a", "b", "c", "d", "e"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_journal_that_cannot_be_read_is_reported_until_a_clean_stop() {
    let disk = Arc::new(SimDisk::new());
    let mut cluster = Cluster::journalled(&[Arc::clone(&disk)]).await;
    cluster
        .change(|meta| meta.create_topic(1, "orders", &[0], &[("min.insync.replicas", "1")]))
        .await;
    led(cluster.node(0), ORDERS).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    cluster.take(0).stop().await;
    assert!(disk.flip_bit(&cluster.folder(0).join("journal.0"), 20, 3));
    for run in 0..3 {
        cluster.add(0, LastStop::Unclean).await;
        assert!(cluster.node(0).report.replicas[0].unflushed, "run {run}");
        // The stop waits until the journals are prepared. The next start takes it for a death.
        cluster.take(0).stop().await;
    }
    cluster.add(0, LastStop::Clean).await;
    assert!(!cluster.node(0).report.replicas[0].unflushed);
    cluster.node(0).partitions.wait_for_journals().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recreated_topic_begins_empty_whatever_failed_before() {
    let disk = Arc::new(SimDisk::new());
    let mut cluster = Cluster::simulated(&[Arc::clone(&disk)]).await;
    let recreate = async |cluster: &Cluster, topic: u128| {
        cluster.change(|meta| meta.remove_topic(topic - 1)).await;
        cluster
            .change(|meta| meta.create_topic(topic, "orders", &[0], &[]))
            .await;
        let (node, at) = (cluster.node(0), partition(topic, 0));
        assert_eq!(node.partitions.role(at), Some(PartitionRole::Leader), "topic {topic}");
        assert_eq!(produce(node, at, "a").await.unwrap().base_offset.0, 0, "topic {topic}");
        assert_eq!(disk.take_faults(), [], "the fault before topic {topic} has happened");
    };

    disk.inject(Fault::next(Operation::Write, "orders-0", Effect::Io));
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    assert_eq!(cluster.node(0).partitions.role(ORDERS), Some(PartitionRole::Stopped));
    recreate(&cluster, 2).await;

    disk.inject(Fault::next(Operation::Rename, "orders-0", Effect::Io));
    recreate(&cluster, 3).await;

    assert_eq!(cluster.take(0).stop().await, Stopped::Unclean, "a rename has failed");
    disk.inject(Fault::next(Operation::Open, SEGMENT, Effect::Io));
    cluster.add(0, LastStop::Unclean).await;
    assert!(cluster.node(0).report.replicas[0].damage.is_some());
    recreate(&cluster, 4).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_follower_copies_the_records_that_its_page_cache_has_lost() {
    let (cluster, disks) = cluster().await;
    let size = disks[1].file_size(Path::new(SEGMENT)).unwrap();
    disks[1].inject(Fault {
        times: u64::MAX,
        ..Fault::next(Operation::SyncData, "orders-0", Effect::Io)
    });
    cluster.govern(produce(cluster.node(0), ORDERS, "b")).await.unwrap();
    cluster
        .node(1)
        .partitions
        .wait_for_role(ORDERS, PartitionRole::Stopped)
        .await;
    assert!(disks[1].zero(Path::new(SEGMENT), size, 30));
    disks[1].take_faults();
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(1), ORDERS, 2).await, ["a", "b"]);
    cluster.stop().await;
}
