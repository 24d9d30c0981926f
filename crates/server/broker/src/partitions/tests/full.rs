//! Simulated disks that fill up: what is refused, what continues, and that everything recovers by itself.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Disk, OpenMode, SimDisk};
use klamm_types::ErrorCode;

use super::harness::*;
use crate::api::PartitionRole;
use crate::space::Level;

/// The levels begin below 200,000, 100,000 and 50,000 free bytes.
const CAPACITY: u64 = 1_000_000;

/// Without checkpoints, the free space is checked only every 250 ms, which leaves time for a few writes.
async fn cluster() -> (Cluster, Vec<Arc<SimDisk>>) {
    let disks = three_disks();
    for disk in &disks {
        disk.set_capacity(Some(CAPACITY));
    }
    let cluster = Cluster::simulated_without_checkpoints(&disks).await;
    // The records are old, and retention runs more often while a disk is full.
    cluster.create_orders(&[("retention.ms", "-1")]).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    (cluster, disks)
}

/// Leaves this many bytes free. It takes one step, so that the broker never finds more in between.
fn leave(disk: &SimDisk, free: u64) {
    let other = disk.open(Path::new("/data/other"), OpenMode::Create).unwrap();
    let available = disk.space(Path::new("/data")).unwrap().available;
    let size = other.size().unwrap() + available - free;
    if available < free {
        other.set_size(size).unwrap();
    } else {
        other.allocate(size).unwrap();
    }
}

async fn at_level(node: &Node, level: Level) {
    let reached = async {
        while node.partitions.room().level != level {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let reached = tokio::time::timeout(Duration::from_secs(30), reached).await;
    reached.unwrap_or_else(|_| panic!("{level:?} was not reached: {:?}", node.partitions.room()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_without_room_refuses_producers_until_there_is_some() {
    let (cluster, disks) = cluster().await;
    let leader = cluster.node(0);
    leave(&disks[0], 80_000);
    at_level(leader, Level::Full).await;
    let refused = produce(leader, ORDERS, "b").await.unwrap_err();
    assert_eq!(refused.error.code, ErrorCode::KafkaStorageError);
    assert!(refused.error.code.is_retriable());
    assert!(
        refused
            .error
            .message
            .is_some_and(|message| message.contains("disk is full"))
    );
    assert_eq!(read(leader, ORDERS, 1).await, ["a"], "reads go on");
    leave(&disks[0], 500_000);
    at_level(leader, Level::Ample).await;
    produce(leader, ORDERS, "c").await.unwrap();
    assert_eq!(read(cluster.node(2), ORDERS, 2).await, ["a", "c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_room_leaves_and_comes_back() {
    let (cluster, disks) = cluster().await;
    leave(&disks[1], 20_000);
    at_level(cluster.node(1), Level::ReadOnly).await;
    cluster.govern(produce(cluster.node(0), ORDERS, "b")).await.unwrap();
    cluster.wait_for_isr(ORDERS, &[0, 2]).await;
    assert_eq!(read(cluster.node(2), ORDERS, 2).await, ["a", "b"]);
    leave(&disks[1], 500_000);
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(1), ORDERS, 2).await, ["a", "b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_finds_no_room_takes_no_more_and_comes_back() {
    let (cluster, disks) = cluster().await;
    // The first of these writes gets the reserve, which is too small for all of them.
    let values: Vec<String> = (0..4).map(|number| format!("{number}").repeat(3000)).collect();
    leave(&disks[1], 10);
    for value in &values {
        cluster.govern(produce(cluster.node(0), ORDERS, value)).await.unwrap();
    }
    cluster.wait_for_isr(ORDERS, &[0, 2]).await;
    at_level(cluster.node(1), Level::ReadOnly).await;
    assert_eq!(cluster.node(1).partitions.role(ORDERS), Some(PartitionRole::Follower));
    leave(&disks[1], 500_000);
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(1), ORDERS, 5).await[1..], values);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_write_that_finds_no_room_takes_the_reserve() {
    let (cluster, disks) = cluster().await;
    let leader = cluster.node(0);
    // Fill the disk and write before the next check of the free space, so that the batch does not fit.
    let level = loop {
        leave(&disks[0], 10);
        let produced = produce(leader, ORDERS, "b").await;
        match produced {
            Ok(_) => break leader.partitions.room().level,
            // The check came first, and the batch was refused. Try again.
            Err(refused) => assert_eq!(refused.error.code, ErrorCode::KafkaStorageError),
        }
        leave(&disks[0], 500_000);
        at_level(leader, Level::Ample).await;
    };
    assert_eq!(level, Level::ReadOnly);
    assert_eq!(disks[0].file_size(Path::new("/data/reserve")), None);
    let refused = produce(leader, ORDERS, "c").await.unwrap_err();
    assert_eq!(refused.error.code, ErrorCode::KafkaStorageError);
    leave(&disks[0], 500_000);
    at_level(leader, Level::Ample).await;
    produce(leader, ORDERS, "d").await.unwrap();
    assert_eq!(read(cluster.node(2), ORDERS, 3).await, ["a", "b", "d"]);
    assert_eq!(disks[0].file_size(Path::new("/data/reserve")), Some(4096));
    cluster.stop().await;
}
