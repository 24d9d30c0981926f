//! Replicas that move between running brokers: throttles, disk space, and the fate of the old logs.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_log::{Disk, SimDisk};
use klamm_metadata::feature;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, Assignment, PlanState};
use klamm_types::TopicPartition;

use super::harness::*;
use crate::partitions::worker::retiring;
use crate::partitions::{ImageSource, LastStop};
use crate::space::Level;

impl Meta {
    /// Applies a record that needs the metadata level of reassignments.
    fn apply_upgraded(&mut self, record: Record) {
        if !self.image().has_operations() {
            self.apply(vec![Record::FeatureLevel(schema::FeatureLevel {
                name: feature::METADATA_LEVEL.to_owned(),
                level: feature::OPERATIONS_LEVEL,
            })]);
        }
        self.apply(vec![record]);
    }

    fn assign(&mut self, at: TopicPartition, assignment: Assignment) {
        let mut leadership = self.image().partition(at.topic, at.partition).unwrap().to_leadership();
        leadership.partition_epoch += 1;
        leadership.leader_epoch += i32::from(!assignment.former.is_empty());
        leadership.isr.retain(|member| assignment.replicas.contains(member));
        self.apply_upgraded(Record::PartitionChange(schema::PartitionChange {
            topic_id: id_bytes(at.topic.as_bytes()),
            leadership: Some(leadership),
            directories: assignment.replicas.iter().map(|_| id_bytes(&[1; 16])).collect(),
            assignment: Some(assignment),
            ..Default::default()
        }));
    }

    fn add_replicas(&mut self, at: TopicPartition, original: &[i32], added: &[i32]) {
        let target = [original, added].concat();
        self.assign(
            at,
            Assignment {
                replicas: target.clone(),
                original: original.to_vec(),
                target,
                former: Vec::new(),
            },
        );
    }

    /// Leaves the partition on brokers 0 and 1.
    fn remove_third(&mut self, at: TopicPartition) {
        self.assign(
            at,
            Assignment {
                replicas: vec![0, 1],
                former: vec![2],
                ..Default::default()
            },
        );
    }

    fn set_rate(&mut self, broker: i32, side: &str, rate: Option<u64>) {
        self.apply_upgraded(Record::Config(schema::Config {
            resource_type: schema::ResourceType::Broker.into(),
            resource_name: broker.to_string(),
            name: format!("{side}.replication.throttled.rate"),
            value: rate.map(|rate| rate.to_string()),
        }));
    }

    fn plan_orders(&mut self, state: PlanState) {
        let planned = schema::PlanMove {
            topic_id: id_bytes(ORDERS.topic.as_bytes()),
            ..Default::default()
        };
        self.apply_upgraded(Record::Plan(schema::Plan {
            state: state.into(),
            moves: vec![planned],
            ..Default::default()
        }));
    }
}

/// Polls for a state that no event announces.
async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting for {what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Creates topics with one partition each.
async fn topics(cluster: &Cluster, count: u128, replicas: &[i32], settings: &[(&str, &str)]) -> Vec<TopicPartition> {
    for topic in 1..=count {
        cluster
            .meta
            .lock()
            .create_topic(topic, &format!("t{topic}"), replicas, settings);
    }
    cluster.publish().await;
    (1..=count).map(|topic| partition(topic, 0)).collect()
}

async fn write_to_all(cluster: &Cluster, partitions: &[TopicPartition], bytes: usize) {
    let value = "x".repeat(bytes);
    let writes = partitions.iter().map(|&at| produce(cluster.node(0), at, &value));
    futures_util::future::try_join_all(writes).await.unwrap();
}

async fn all_with_isr(cluster: &Cluster, partitions: &[TopicPartition], isr: &[i32]) {
    for &at in partitions {
        cluster.wait_for_isr(at, isr).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_side_holds_its_rate_for_busy_partitions_and_spares_a_restarted_broker() {
    const RATE: u64 = 1 << 20;
    let mut cluster = Cluster::simulated_without_checkpoints(&three_disks()).await;
    let settings = [
        ("min.insync.replicas", "1"),
        ("leader.replication.throttled.replicas", "0:0,0:1"),
        ("follower.replication.throttled.replicas", "0:2"),
    ];
    let all = topics(&cluster, 200, &[0, 1], &settings).await;
    cluster.take(1).stop().await;
    cluster.meta.lock().fence(1);
    cluster
        .change(|meta| all.iter().for_each(|&at| meta.change(at, None, &[0])))
        .await;
    for _ in 0..4 {
        write_to_all(&cluster, &all, 16 << 10).await;
    }
    cluster.meta.lock().set_rate(0, "leader", Some(0));
    cluster.meta.lock().set_rate(2, "follower", Some(0));
    cluster
        .change(|meta| all.iter().for_each(|&at| meta.add_replicas(at, &[0, 1], &[2])))
        .await;
    cluster.add(1, LastStop::Clean).await;
    all_with_isr(&cluster, &all, &[0, 1]).await;
    let copied = || cluster.node(2).partitions.metrics().appended_bytes.get();
    assert_eq!(copied(), 0);

    let began = Instant::now();
    for (leader, follower, goal) in [(None, Some(RATE), RATE), (Some(RATE), None, 2 * RATE)] {
        cluster.meta.lock().set_rate(0, "leader", leader);
        cluster.change(|meta| meta.set_rate(2, "follower", follower)).await;
        while copied() < goal {
            write_to_all(&cluster, &all, 100).await;
            let seconds = copied() as f64 / RATE as f64;
            assert!(
                seconds < began.elapsed().as_secs_f64() + 0.5,
                "{seconds} MiB in {:?}",
                began.elapsed()
            );
        }
    }
    cluster.change(|meta| meta.set_rate(0, "leader", None)).await;
    all_with_isr(&cluster, &all, &[0, 1, 2]).await;
    // ISR members are never throttled.
    cluster.meta.lock().set_rate(0, "leader", Some(0));
    cluster.change(|meta| meta.set_rate(2, "follower", Some(0))).await;
    write_to_all(&cluster, &all, 100).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_while_a_paused_plan_adds_two_replicas_to_one() {
    let cluster = Cluster::simulated(&three_disks()).await;
    topics(&cluster, 1, &[0], &[("min.insync.replicas", "2")]).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    cluster.meta.lock().plan_orders(PlanState::Paused);
    cluster.change(|meta| meta.add_replicas(ORDERS, &[0], &[1, 2])).await;
    produce(cluster.node(0), ORDERS, "b").await.unwrap();
    let (source, target) = (
        cluster.node(0).partitions.metrics(),
        cluster.node(2).partitions.metrics(),
    );
    until("the gauges", || {
        source.reassignment_lag_records.get() == 4 && target.throttled_replicas.get() == 1
    })
    .await;
    assert_eq!((source.reassigning_replicas.get(), source.pushed_bytes.get()), (2, 0));
    cluster.change(|meta| meta.plan_orders(PlanState::Running)).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(read(cluster.node(2), ORDERS, 2).await, ["a", "b"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moves_to_a_small_disk_pause_before_its_producers_are_refused() {
    let disks = three_disks();
    disks[2].set_capacity(Some(1_000_000));
    let cluster = Cluster::simulated(&disks).await;
    let all = topics(&cluster, 20, &[0], &[]).await;
    for _ in 0..4 {
        write_to_all(&cluster, &all, 20_000).await;
    }
    cluster.meta.lock().create_topic(99, "own", &[2], &[]);
    cluster
        .change(|meta| all.iter().for_each(|&at| meta.add_replicas(at, &[0], &[2])))
        .await;
    let target = &cluster.node(2).partitions;
    let is_paused =
        || target.room().level >= Level::Low && target.metrics().reassignments_waiting_for_space.get() == 20;
    until("the pause", is_paused).await;
    assert_eq!(target.room().level, Level::Low);
    produce(cluster.node(2), partition(99, 0), "a").await.unwrap();
    disks[2].set_capacity(Some(1 << 30));
    all_with_isr(&cluster, &all, &[0, 2]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_moves_back_waits_for_the_rename_and_survives_a_power_cut() {
    let disks = three_disks();
    let mut cluster = Cluster::journalled(&disks).await;
    cluster.create_orders(&[("file.delete.delay.ms", "0")]).await;
    produce(cluster.node(0), ORDERS, "a").await.unwrap();
    // A queue without a job holds up the rename.
    let shared = Arc::clone(&cluster.node(2).partitions.shared);
    *shared.directories[0].retiring.lock() = Some(Vec::new());
    let publish = || {
        cluster
            .node(2)
            .partitions
            .apply(cluster.meta.lock().image(), ImageSource::Records)
    };
    cluster.meta.lock().remove_third(ORDERS);
    publish();
    cluster.meta.lock().add_replicas(ORDERS, &[0, 1], &[2]);
    let hosted = publish();
    // The leader sees both changes in one image, and must not count the old replica's acknowledgements.
    cluster.publish().await;
    produce(cluster.node(0), ORDERS, "b").await.unwrap();
    let requests = cluster.node(0).partitions.controller_requests();
    assert!(futures_util::FutureExt::now_or_never(requests).is_none());
    assert!(shared.hosting.assigned.lock().roster.is_deferred(ORDERS));

    retiring::schedule(&shared, &shared.directories[0]);
    hosted.wait().await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    produce(cluster.node(0), ORDERS, "c").await.unwrap();
    cluster.lose_power(&disks).await;
    let recovered = &cluster.node(2).report.replicas[0];
    assert_eq!((recovered.log_end_offset.0, &recovered.damage), (3, &None));
    cluster.stop().await;
}

fn used(disk: &SimDisk) -> u64 {
    let space = disk.space(Path::new("/data")).unwrap();
    space.capacity - space.available
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_logs_are_deleted_after_a_snapshot_and_after_a_restart() {
    let disks = three_disks();
    disks[2].set_capacity(Some(1 << 30));
    let mut cluster = Cluster::simulated(&disks).await;
    let (name, settings) = ("x".repeat(249), [("file.delete.delay.ms", "0")]);
    for (topic, is_down) in [(1, false), (2, true)] {
        cluster
            .change(|meta| meta.create_topic(topic, &name, &[0, 1, 2], &settings))
            .await;
        write_to_all(&cluster, &[partition(topic, 0)], 500_000).await;
        assert!((500_000..600_000).contains(&used(&disks[2])));
        cluster.meta.lock().remove_third(partition(topic, 0));
        if is_down {
            cluster.take(2).stop().await;
            cluster.add(2, LastStop::Clean).await;
        } else {
            cluster
                .node(2)
                .partitions
                .apply(cluster.meta.lock().image(), ImageSource::Snapshot);
        }
        until("the deletion", || used(&disks[2]) < 100_000).await;
        cluster.change(|meta| meta.remove_topic(topic)).await;
    }
    cluster.stop().await;
}
