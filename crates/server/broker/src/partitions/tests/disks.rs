//! Brokers with three simulated disks: moves between them, and a disk that hangs, fills up or fails.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::disk::sim::{Effect, Fault};
use klamm_log::{Disk, OpenMode, SimDisk};
use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema};
use klamm_types::{ErrorCode, NodeId, Offset, TopicPartition};

use super::gated::Gated;
use super::harness::*;
use crate::partitions::{LastStop, Stopped};
use crate::space::Level;

const IN_FLIGHT: usize = 4;

/// Broker 0 has the disks 1, 2 and 3, and the other two brokers have one each. Returns the disks 2 and 3.
async fn cluster() -> (Cluster, [Arc<Gated<SimDisk>>; 2]) {
    let more = [2, 3].map(|_| {
        let inner = SimDisk::new();
        inner.set_capacity(Some(100 << 20));
        inner.create_dir(Path::new("/data")).unwrap();
        inner.sync_dir(Path::new("/")).unwrap();
        Gated::new(inner)
    });
    let mut storage: Vec<_> = three_disks().iter().map(Storage::simulated).collect();
    storage[0].more_disks = more.iter().map(|disk| Arc::clone(disk) as Arc<dyn Disk>).collect();
    storage[0].journal_bytes = 1 << 20;
    let cluster = Cluster::on(storage).await;
    let level = schema::FeatureLevel {
        name: METADATA_LEVEL.to_owned(),
        level: METADATA_LEVEL_MAX,
    };
    cluster
        .change(|meta| meta.apply(vec![Record::FeatureLevel(level)]))
        .await;
    (cluster, more)
}

/// Records broker 0's directory, as a commit does.
fn assign(meta: &mut Meta, at: TopicPartition, disk: u8) {
    let image = meta.image();
    let state = image.partition(at.topic, at.partition).unwrap();
    let mut leadership = state.to_leadership();
    leadership.partition_epoch += 1;
    leadership.leader_epoch += i32::from(state.leader == Some(NodeId(0)));
    let directory = |node: &NodeId| id_bytes(&[if node.0 == 0 { disk } else { 1 }; 16]);
    meta.apply(vec![Record::PartitionChange(schema::PartitionChange {
        topic_id: id_bytes(at.topic.as_bytes()),
        partition: at.partition.0,
        leadership: Some(leadership),
        directories: state.replicas.iter().map(directory).collect(),
        ..Default::default()
    })]);
}

fn set_target(meta: &mut Meta, at: TopicPartition, disk: Option<u8>) {
    let id = meta.image().applied_index();
    meta.apply(vec![Record::DirectoryTarget(schema::DirectoryTarget {
        topic_id: id_bytes(at.topic.as_bytes()),
        partition: at.partition.0,
        broker: 0,
        directory: disk.map(|disk| id_bytes(&[disk; 16])).unwrap_or_default(),
        id,
    })]);
}

async fn create(cluster: &Cluster, topic: u128, replicas: &[i32], disk: u8) -> TopicPartition {
    let (at, settings) = (
        partition(topic, 0),
        [("retention.ms", "-1"), ("file.delete.delay.ms", "0")],
    );
    let create = |meta: &mut Meta| {
        meta.create_topic(topic, &format!("t{topic}"), replicas, &settings);
        assign(meta, at, disk);
    };
    cluster.change(create).await;
    led(cluster.node(replicas[0]), at).await;
    at
}

/// Starts a move, and waits until its copy is complete.
async fn copy(cluster: &Cluster, at: TopicPartition, disk: u8) {
    cluster.change(|meta| set_target(meta, at, Some(disk))).await;
    let target = cluster.meta.lock().image().directory_target(at, NodeId(0));
    while cluster.node(0).partitions.directory_commits().await.get(&at) != target.as_ref() {}
}

/// Tests the condition whenever broker 0 has used the disk or has changed a role.
async fn until(cluster: &Cluster, disk: &Gated<SimDisk>, condition: impl Fn() -> bool) {
    let (mut used, mut roles) = (disk.used.subscribe(), cluster.node(0).partitions.roles_changed());
    let waiting = async {
        while !condition() {
            tokio::select! {
                changed = used.changed() => changed.unwrap(),
                changed = roles.changed() => changed.unwrap(),
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(60), waiting).await.unwrap();
}

fn folders(disk: &dyn Disk) -> Vec<String> {
    let entries = disk.list(Path::new("/data")).unwrap().into_iter();
    entries
        .map(|entry| entry.name)
        .filter(|name| name.contains("-0"))
        .collect()
}

#[tokio::test]
async fn batches_keep_their_order_while_a_leader_or_a_follower_changes_disks() {
    let (cluster, [second, third]) = cluster().await;
    for (topic, replicas) in [(1, [0, 1, 2]), (2, [1, 0, 2])] {
        let at = create(&cluster, topic, &replicas, 2).await;
        let (leader, moved) = (cluster.node(replicas[0]), std::cell::Cell::new(false));
        let moving = async {
            for disk in [3, 2, 3] {
                copy(&cluster, at, disk).await;
                cluster.change(|meta| assign(meta, at, disk)).await;
                until(&cluster, &third, || {
                    cluster.node(0).partitions.directory_of(at) == Some(directory_id(disk))
                })
                .await;
            }
            moved.set(true);
        };
        let producing = async {
            let (mut tickets, mut count) = (VecDeque::new(), 0_usize);
            loop {
                while !moved.get() && tickets.len() < IN_FLIGHT {
                    let records = batch(&[&(count + tickets.len()).to_string()]);
                    tickets.push_back(leader.partitions.produce(request(at, records)).await);
                }
                let Some(ticket) = tickets.pop_front() else { break count };
                assert_eq!(ticket.wait().await.unwrap().base_offset, Offset(count as i64));
                count += 1;
            }
        };
        let ((), count) = cluster.govern(async { tokio::join!(moving, producing) }).await;
        let expected: Vec<_> = (0..count).map(|number| number.to_string()).collect();
        assert_eq!(cluster.govern(read(cluster.node(0), at, count)).await, expected);
    }
    until(&cluster, &second, || folders(&*second).is_empty()).await;
    until(&cluster, &third, || folders(&*third) == ["t1-0", "t2-0"]).await;
    cluster.stop().await;
}

#[tokio::test]
async fn appends_wait_until_the_outcome_of_a_commit_is_known() {
    let (cluster, [second, third]) = cluster().await;
    let (at, node) = (create(&cluster, 1, &[0], 2).await, cluster.node(0));
    produce(node, at, "a").await.unwrap();
    copy(&cluster, at, 3).await;
    let mut held = Box::pin(node.partitions.produce(request(at, batch(&["b"]))).await.wait());
    for _ in 0..2 {
        node.partitions.directory_commits().await;
    }
    assert!(futures_util::poll!(&mut held).is_pending());
    cluster.change(|meta| set_target(meta, at, None)).await;
    assert_eq!(held.await.unwrap().base_offset, Offset(1));
    until(&cluster, &third, || folders(&*third).is_empty()).await;
    assert_eq!(
        (read(node, at, 2).await, folders(&*second)),
        (vec!["a".into(), "b".into()], vec!["t1-0".into()])
    );
    cluster.stop().await;
}

#[tokio::test]
async fn after_a_power_cut_during_a_commit_the_metadata_choose_the_copy() {
    for committed in [2, 3] {
        let (mut cluster, disks) = cluster().await;
        let at = create(&cluster, 1, &[0], 2).await;
        produce(cluster.node(0), at, "a").await.unwrap();
        copy(&cluster, at, 3).await;
        let after = disks.map(|disk| Gated::new(SimDisk::from_state(disk.inner.state())));
        assert_eq!(cluster.take(0).stop().await, Stopped::Clean);
        after.iter().for_each(|disk| disk.inner.crash(&mut |_| 0));
        cluster.storage[0].more_disks = after.iter().map(|disk| Arc::clone(disk) as Arc<dyn Disk>).collect();
        set_target(&mut cluster.meta.lock(), at, None);
        assign(&mut cluster.meta.lock(), at, committed);
        cluster.add(0, LastStop::Unclean).await;
        led(cluster.node(0), at).await;
        produce(cluster.node(0), at, "b").await.unwrap();
        assert_eq!(read(cluster.node(0), at, 2).await, ["a", "b"]);
        let (kept, other) = (&after[usize::from(committed == 3)], &after[usize::from(committed == 2)]);
        until(&cluster, kept, || folders(&**kept) == ["t1-0"]).await;
        until(&cluster, other, || folders(&**other).is_empty()).await;
        cluster.stop().await;
    }
}

#[tokio::test]
#[allow(clippy::await_holding_lock, reason = "the held gate is the hung disk")]
async fn a_disk_that_hangs_fills_up_and_fails_affects_only_its_own_partitions() {
    let (cluster, [second, _]) = cluster().await;
    let (sick, healthy) = (
        create(&cluster, 1, &[0, 1, 2], 2).await,
        create(&cluster, 2, &[0, 1, 2], 3).await,
    );
    let followed = create(&cluster, 3, &[1, 0, 2], 3).await;
    let node = cluster.node(0);
    // Nobody answers ISR changes here, so an acknowledgement proves that all three replicas have the batch.
    let others_work = async || {
        produce(node, healthy, "x").await.unwrap();
        produce(cluster.node(1), followed, "x").await.unwrap();
    };

    let hang = second.gate.write();
    let stuck = node.partitions.produce(request(sick, batch(&["stuck"]))).await;
    others_work().await;
    assert_eq!(
        stuck.wait().await.unwrap_err().error.code,
        ErrorCode::NotLeaderOrFollower
    );
    let mut both = fetch_request(healthy, 0, Duration::from_secs(20));
    both.partitions
        .extend(fetch_request(sick, 0, Duration::ZERO).partitions);
    let fetched = node.partitions.fetch(both).await;
    assert_eq!(
        (values(&fetched[0]), fetched[1].result.is_err()),
        (vec!["x".to_owned()], true)
    );
    assert_eq!(node.partitions.statuses().await.len(), 2);
    while !node.partitions.controller_requests().await.replace.contains_key(&sick) {}
    others_work().await;
    drop(hang);

    let level = || node.partitions.directories()[1].room.map(|room| room.level);
    let filler = second.open(Path::new("/data/other"), OpenMode::Create).unwrap();
    filler
        .allocate(second.space(Path::new("/data")).unwrap().available - 10_000)
        .unwrap();
    until(&cluster, &second, || level() == Some(Level::ReadOnly)).await;
    others_work().await;
    assert_eq!(node.partitions.room().level, Level::Ample);

    second.inner.inject(Fault {
        times: u64::MAX,
        effect: Effect::Io,
        ..Fault::power_cut_after(0)
    });
    until(&cluster, &second, || node.partitions.role(sick).is_none()).await;
    assert!(node.partitions.directories()[1].failure.is_some());
    assert!(produce(node, sick, "lost").await.is_err());
    others_work().await;
    let partitions = node.partitions.clone();
    cluster.stop().await;
    let clean = [1, 2, 3].map(|disk| partitions.is_closed_cleanly(directory_id(disk)));
    assert_eq!(clean, [true, false, true]);
}
