//! Faults that pass: a single broker must serve all its records again without a restart.

use std::sync::Arc;

use klamm_log::SimDisk;
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_types::ErrorCode;

use super::harness::*;
use crate::api::PartitionRole;
use crate::partitions::LastStop;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lack_of_descriptors_stops_no_replica() {
    let disk = Arc::new(SimDisk::new());
    let mut cluster = Cluster::simulated(&[Arc::clone(&disk)]).await;
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    disk.inject(Fault::next(Operation::SyncDir, "orders-0", Effect::Shortage));
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    assert_eq!(cluster.node(0).partitions.metrics().writes_postponed.get(), 1);
    cluster.take(0).stop().await;
    cluster.add(0, LastStop::Clean).await;
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0])).await;
    let node = cluster.node(0);
    led(node, ORDERS).await;

    disk.inject(Fault {
        operation: None,
        times: u64::MAX,
        ..Fault::next(Operation::Open, "", Effect::Shortage)
    });
    let refused = produce(node, ORDERS, "b").await.unwrap_err();
    assert_eq!(refused.error.code, ErrorCode::KafkaStorageError);
    let answers = node
        .partitions
        .fetch(fetch_request(ORDERS, 0, std::time::Duration::ZERO))
        .await;
    assert_eq!(
        answers[0].result.as_ref().unwrap_err().code,
        ErrorCode::KafkaStorageError
    );
    disk.take_faults();
    produce(node, ORDERS, "c").await.unwrap();
    assert_eq!(read(node, ORDERS, 2).await, ["a", "c"]);
    assert_eq!(node.partitions.metrics().disk_failures.get(), 0);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_that_cannot_be_created_or_recovered_is_opened_later() {
    let disk = Arc::new(SimDisk::new());
    let mut cluster = Cluster::simulated(&[Arc::clone(&disk)]).await;
    disk.inject(Fault::next(Operation::Open, ".log", Effect::Shortage));
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    assert_eq!(cluster.node(0).partitions.role(ORDERS), Some(PartitionRole::Stopped));
    led(cluster.node(0), ORDERS).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();

    cluster.take(0).stop().await;
    disk.inject(Fault::next(Operation::Open, ".log", Effect::Io));
    cluster.add(0, LastStop::Unclean).await;
    assert!(cluster.node(0).report.replicas[0].is_unopened);
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0])).await;
    led(cluster.node(0), ORDERS).await;
    assert_eq!(read(cluster.node(0), ORDERS, 1).await, ["a"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_journal_is_created_anew_once_the_segments_have_its_batches() {
    let disks = [Arc::new(SimDisk::new())];
    let mut cluster = Cluster::journalled(&disks).await;
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    let node = cluster.node(0);
    let opened = node.partitions.metrics().journals.get();
    disks[0].inject(Fault {
        skip: 2,
        ..Fault::next(Operation::Write, "journal", Effect::Io)
    });
    let mut end = 0;
    while node.partitions.metrics().journals.get() == opened {
        end = produce(node, ORDERS, "a").await.unwrap().next_offset.0;
    }
    cluster.lose_power(&disks).await;
    assert_eq!(cluster.node(0).report.replicas[0].log_end_offset.0, end);
    cluster.stop().await;
}
