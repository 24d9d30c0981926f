//! A producer that sends too much, or batches that are expensive to check, delay no other topic.

use std::sync::mpsc;

use klamm_record::{Batch, CheckRules, Compression, CompressionLevel, check_and_recompress};

use super::harness::*;
use crate::partitions::state::command::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_waits_for_the_disk_and_keeps_its_order() {
    let cluster = Cluster::start(1).await;
    let node = cluster.node(0);
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    led(node, ORDERS).await;
    let shared = &node.partitions.shared;
    let stall = |_| {
        let (resume, stalled) = mpsc::channel::<()>();
        let flushes = &shared.directories[0].threads.flushes;
        flushes.submit_required(move || stalled.recv().unwrap_or(()));
        resume
    };
    let stalls: Vec<_> = (0..shared.config.flush_threads).map(stall).collect();

    // Small batches must not overtake the large ones that wait.
    let large = batch(&[&"x".repeat(1_000_000)]);
    let window = shared.config.limits.ahead_bytes_max.div_ceil(large.len() as u64) as usize;
    let mut tickets = Vec::new();
    for records in std::iter::repeat_n(large, window + 1).chain([batch(&["small"])]) {
        tickets.push(node.partitions.produce(request(ORDERS, records)).await);
    }
    let log_end = async || node.partitions.statuses().await[0].log_end_offset.0 as usize;
    while log_end().await < window {}
    assert_eq!((log_end().await, log_end().await), (window, window));

    drop(stalls);
    for (offset, ticket) in (0..).zip(tickets) {
        assert_eq!(ticket.wait().await.unwrap().base_offset.0, offset);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_that_expands_hugely_waits_only_for_others_of_its_kind() {
    let cluster = Cluster::start(1).await;
    let node = cluster.node(0);
    let settings = [("compression.type", "lz4")];
    cluster
        .change(|meta| meta.create_topic(1, "orders", &[0], &settings))
        .await;
    led(node, ORDERS).await;
    let pool = &node.partitions.shared.checks.large;
    let (resume, stalled) = mpsc::channel::<()>();
    pool.submit_required(move || stalled.recv().unwrap_or(()));

    let value = "x".repeat(9 << 20);
    let plain = Batch::parse(batch(&[&value])).unwrap();
    let (rules, level) = (CheckRules::produced(), CompressionLevel::default());
    let (packed, _) = check_and_recompress(plain, &rules, Compression::Zstd, level).unwrap();
    let huge = node.partitions.produce(request(ORDERS, packed.into_bytes()));
    let ordinary = async {
        while pool.open() < 2 {
            tokio::task::yield_now().await;
        }
        produce(node, ORDERS, "ordinary").await.unwrap();
        drop(resume);
    };
    tokio::join!(huge, ordinary).0.wait().await.unwrap();
    assert_eq!(read(node, ORDERS, 2).await, ["ordinary".to_owned(), value]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_stalled_follower_costs_both_sides_bounded_memory_and_then_catches_up() {
    const TOPICS: u128 = 30;
    let cluster = Cluster::start(2).await;
    let (leader, follower) = (cluster.node(0), cluster.node(1));
    let all: Vec<_> = (1..=TOPICS).map(|topic| partition(topic, 0)).collect();
    let create =
        |meta: &mut Meta| (1..=TOPICS).for_each(|topic| meta.create_topic(topic, &format!("t{topic}"), &[0, 1], &[]));
    cluster.change(create).await;
    for &at in &all {
        led(leader, at).await;
        produce(leader, at, "subscribed").await.unwrap();
    }
    let stall = |&at| {
        let (resume, stalled) = mpsc::channel::<()>();
        let wait = move |_: &_, _: &_| tokio::task::block_in_place(|| stalled.recv().unwrap_or(()));
        follower
            .partitions
            .shared
            .workers
            .send(at, Command::Visit(at, Box::new(wait)));
        resume
    };
    let stalls: Vec<_> = all.iter().map(stall).collect();

    let value = "x".repeat(1_000_000);
    let (large, mut tickets) = (batch(&[&value]), Vec::new());
    for &at in &all {
        tickets.push(leader.partitions.produce(request(at, large.clone())).await);
    }
    while leader
        .partitions
        .statuses()
        .await
        .iter()
        .any(|status| status.log_end_offset.0 < 2)
    {}
    // The leader's queue, the stream's window and the follower's queue each take a share, and some batches are in transit.
    let pushed = leader.partitions.metrics().pushed_bytes.get() as usize;
    assert!(
        pushed < 4 * leader.partitions.shared.config.replica_bytes_max,
        "{pushed}"
    );

    drop(stalls);
    for ticket in tickets {
        ticket.wait().await.unwrap();
    }
    assert_eq!(
        read(follower, all[all.len() - 1], 2).await,
        ["subscribed".to_owned(), value]
    );
    cluster.stop().await;
}
