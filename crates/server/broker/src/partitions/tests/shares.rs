//! Share-partitions on two workers. The tests stand in for the group's coordinator.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::SimDisk;
use klamm_log::disk::sim::PageCache;
use klamm_metadata_records::metadata as schema;
use klamm_record::{BatchBuilder, BatchOptions, Batches, Compression};
use klamm_sharing::{AcknowledgementBatch, AcquireMode, StoreError, Stored};
use klamm_types::{ErrorCode, Offset, Timestamp, TopicPartition};

use super::harness::*;
use super::mirroring::{copy, first_batch};
use crate::backend::{ShareFetch, ShareLimits, SharePart, ShareRequest, ShareResult};
use crate::memory::ResponseMemory;
use crate::partitions::{LastStop, Partitions};

#[derive(Default)]
struct Coordinator(BTreeMap<TopicPartition, Stored>);

impl Coordinator {
    /// Answers loads and writes until `work` is done.
    async fn during<T>(&mut self, leader: &Partitions, work: impl Future<Output = T>) -> T {
        let work = tokio::time::timeout(Duration::from_secs(25), work);
        tokio::pin!(work);
        loop {
            let calls = tokio::select! {
                done = &mut work => return done.expect("the work ends before a lock expires"),
                calls = leader.share_store_calls() => calls,
            };
            for call in calls {
                let stored = self.0.entry(call.partition).or_insert(Stored::new(1, Some(Offset(0))));
                let (next, reply) = stored.decide(&call.request).unwrap();
                *stored = next;
                leader.share_stored(call.id, Ok(reply));
            }
        }
    }

    async fn call(&mut self, leader: &Partitions, request: ShareRequest) -> Vec<ShareResult> {
        self.during(leader, leader.share(request)).await
    }
}

/// A fetch that waits longer than any test.
fn fetch(member: &str, partitions: &[TopicPartition], max_records: u32) -> ShareRequest {
    let part = |&partition| SharePart {
        partition,
        acknowledgements: Vec::new(),
        fetch: ShareFetch::Again,
    };
    ShareRequest {
        group: "workers".into(),
        member: member.into(),
        partitions: partitions.iter().map(part).collect(),
        memory: Default::default(),
        limits: ShareLimits {
            max_wait: Duration::from_secs(86_400),
            max_bytes: 1 << 20,
            max_records,
            batch_size: max_records,
            mode: AcquireMode::RecordLimit,
            ..ShareLimits::NONE
        },
    }
}

fn accept(mut request: ShareRequest, offset: i64) -> ShareRequest {
    let batch = AcknowledgementBatch {
        first: Offset(offset),
        last: Offset(offset),
        types: vec![AcknowledgementBatch::ACCEPT],
    };
    request.partitions[0].acknowledgements.push(batch);
    request
}

/// The acquired offsets. Checks that each is a first delivery, and that exactly their batches are sent.
fn delivered(result: &ShareResult) -> Vec<i64> {
    let fetched = result.fetched.as_ref().unwrap();
    assert!(fetched.acquired.iter().all(|range| range.delivery_count == 1));
    let offsets: Vec<i64> = fetched
        .acquired
        .iter()
        .flat_map(|range| range.offsets.start.0..range.offsets.end.0)
        .collect();
    let mut sent = 0;
    for batch in fetched
        .records
        .iter()
        .cloned()
        .flat_map(Batches::new)
        .map(Result::unwrap)
    {
        let within = (batch.base_offset().0..batch.next_offset().0)
            .filter(|offset| offsets.contains(offset))
            .count();
        assert!(within > 0);
        sent += within;
    }
    assert_eq!(sent, offsets.len());
    offsets
}

/// Creates topics with one partition each, and writes each record as a batch of its own.
async fn filled(cluster: &Cluster, topics: u128, records: usize) -> Vec<TopicPartition> {
    for topic in 1..=topics {
        cluster
            .change(|meta| meta.create_topic(topic, &format!("t{topic}"), &[0], &[]))
            .await;
        led(cluster.node(0), partition(topic, 0)).await;
        for _ in 0..records {
            produce(cluster.node(0), partition(topic, 0), "a").await.unwrap();
        }
    }
    (1..=topics).map(|topic| partition(topic, 0)).collect()
}

async fn one_broker() -> Cluster {
    Cluster::simulated(&[Arc::new(SimDisk::new())]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_workers_share_one_budget_and_lock_only_the_records_that_are_sent() {
    let disk = Arc::new(SimDisk::new());
    let mut cluster = Cluster::simulated(std::slice::from_ref(&disk)).await;
    let all = filled(&cluster, 12, 10).await;
    cluster.take(0).stop().await;
    cluster.add(0, LastStop::Clean).await;
    for &at in &all {
        cluster.change(|meta| meta.change(at, Some(0), &[0])).await;
        read(cluster.node(0), at, 10).await;
    }
    disk.set_page_cache(PageCache::Cold);
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    let (size, cold_before) = (batch(&["a"]).len(), leader.metrics().cold_reads.get());
    let mut limits = [(7, 1 << 20, 7), (500, 3 * size + 1, 3), (500, 1, 1)]
        .into_iter()
        .cycle();
    let (mut seen, mut total) = (vec![Vec::new(); all.len()], 0);
    while total < 120 {
        let (max_records, max_bytes, expected) = limits.next().unwrap();
        let mut request = fetch("a", &all, max_records);
        (request.limits.max_bytes, request.limits.max_wait) = (max_bytes, Duration::ZERO);
        for (seen, result) in seen.iter_mut().zip(coordinator.call(leader, request).await) {
            seen.extend(delivered(&result));
        }
        total = (total + expected).min(120);
        assert_eq!(seen.iter().map(Vec::len).sum::<usize>(), total);
    }
    assert_eq!(seen, vec![Vec::from_iter(0..10); 12]);
    assert!(leader.metrics().cold_reads.get() > cold_before);

    // Records in memory do not overtake the records of a preferred partition that are on the disk.
    let workers = &leader.shared.workers;
    let hot = *all[1..]
        .iter()
        .find(|&&at| workers.owner(at) == workers.owner(ORDERS))
        .unwrap();
    produce(cluster.node(0), hot, "a").await.unwrap();
    let mut release = accept(fetch("a", &[ORDERS], 0), 0);
    release.partitions[0].acknowledgements[0].types = vec![AcknowledgementBatch::RELEASE];
    coordinator.call(leader, release).await;
    let results = coordinator.call(leader, fetch("a", &[ORDERS, hot], 1)).await;
    assert_eq!(
        results
            .iter()
            .map(|result| result.fetched.as_ref().unwrap().acquired.len())
            .collect::<Vec<_>>(),
        [1, 0]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_fetch_keeps_its_acknowledgements_and_returns_its_records() {
    let cluster = one_broker().await;
    let all = filled(&cluster, 1, 3).await;
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    assert_eq!(delivered(&coordinator.call(leader, fetch("a", &all, 1)).await[0]), [0]);
    let mut dropped = Box::pin(leader.share(accept(fetch("a", &all, 2), 0)));
    leader.share_activity("workers", ORDERS).await;
    assert!(
        futures_util::poll!(&mut dropped).is_pending(),
        "the acknowledgement is not stored yet"
    );
    let acquired = async { while leader.share_activity("workers", ORDERS).await.in_flight < 2 {} };
    coordinator.during(leader, acquired).await;
    drop(dropped);
    leader.release_locks(&"workers".into(), &"a".into(), &all);
    assert_eq!(
        delivered(&coordinator.call(leader, fetch("b", &all, 9)).await[0]),
        [1, 2]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_leader_confirms_nothing_and_a_new_epoch_ends_the_waits() {
    let cluster = one_broker().await;
    let all = filled(&cluster, 1, 1).await;
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    coordinator.call(leader, fetch("a", &all, 1)).await;
    let refused = leader.share(accept(fetch("a", &all, 1), 0));
    for error in [StoreError::Stale, StoreError::Refused(ErrorCode::NotLeaderOrFollower)] {
        leader.share_stored(leader.share_store_calls().await.remove(0).id, Err(error));
    }
    assert_eq!(
        refused.await.remove(0).acknowledged.unwrap_err().code,
        ErrorCode::NotLeaderOrFollower
    );
    assert_eq!(delivered(&coordinator.call(leader, fetch("b", &all, 1)).await[0]), [0]);

    let waiting = leader.share(fetch("a", &all, 1));
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0])).await;
    let error = coordinator.during(leader, waiting).await.remove(0).fetched.unwrap_err();
    assert_eq!(
        (error.code, error.leader.unwrap().leader_epoch.0),
        (ErrorCode::NotLeaderOrFollower, 1)
    );

    led(cluster.node(0), ORDERS).await;
    coordinator.call(leader, fetch("a", &all, 1)).await;
    assert_eq!(leader.share_statuses().await.len(), 1);
    cluster.change(|meta| meta.remove_topic(1)).await;
    coordinator
        .during(leader, async { while !leader.share_statuses().await.is_empty() {} })
        .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_record_wakes_only_the_first_of_200_waiting_members() {
    let cluster = one_broker().await;
    let all = filled(&cluster, 1, 0).await;
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    let waiting: Vec<_> = (0..200)
        .map(|member| leader.share(fetch(&member.to_string(), &all, 500)))
        .collect();
    for (offset, waiting) in (0..).zip(waiting) {
        produce(cluster.node(0), ORDERS, "a").await.unwrap();
        assert_eq!(delivered(&coordinator.during(leader, waiting).await[0]), [offset]);
    }
    assert_eq!(coordinator.0[&ORDERS].version, 1, "new records need no write");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gap_of_a_million_offsets_is_passed_without_being_acquired() {
    let cluster = Cluster::simulated(&three_disks()).await;
    copy(&cluster, vec![first_batch(7, 0), first_batch(8, 1_000_000)]).await;
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    let mut request = fetch("a", &[ORDERS], 500);
    request.limits.max_bytes = 1;
    assert_eq!(delivered(&coordinator.call(leader, request.clone()).await[0]), [1]);
    assert_eq!(
        delivered(&coordinator.call(leader, accept(request, 1)).await[0]),
        [1_000_000, 1_000_001]
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_order_sends_only_the_free_records_of_a_large_compressed_batch() {
    let cluster = one_broker().await;
    let all = filled(&cluster, 1, 0).await;
    let setting = schema::metadata_record::Record::Config(schema::Config {
        resource_type: schema::ResourceType::Broker.into(),
        resource_name: String::new(),
        name: "group/klamm.share.key.order.enable/workers".into(),
        value: Some("true".into()),
    });
    cluster.change(|meta| meta.apply(vec![setting])).await;
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: Compression::Lz4,
        ..BatchOptions::default()
    });
    for (key, size) in [(b"a", 1), (b"a", 1), (b"b", 1), (b"a", 2 << 20)] {
        builder
            .append(Timestamp(1), Some(key), Some(&vec![0; size]), &[])
            .unwrap();
    }
    let (leader, mut coordinator) = (&cluster.node(0).partitions, Coordinator::default());
    let produced = leader.produce(request(ORDERS, builder.build().unwrap().into_bytes()));
    produced.await.wait().await.unwrap();

    let result = coordinator.call(leader, fetch("a", &all, 9)).await.remove(0);
    assert_eq!(delivered(&result), [0, 2]);
    assert!(result.fetched.unwrap().records[0].len() < 100);
    let activity = leader.share_activity("workers", ORDERS).await;
    assert_eq!((activity.blocked, activity.hot_key.unwrap().records), (2, 3));
    for (accepted, next) in [(0, 1), (1, 3)] {
        let results = coordinator.call(leader, accept(fetch("a", &all, 9), accepted)).await;
        assert_eq!(delivered(&results[0]), [next]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_without_memory_locks_nothing() {
    let cluster = one_broker().await;
    let all = filled(&cluster, 1, 0).await;
    produce(cluster.node(0), all[0], &"x".repeat(300_000)).await.unwrap();
    let leader = &cluster.node(0).partitions;
    let mut coordinator = Coordinator::default();
    let memory = ResponseMemory::new(1 << 20);
    let other = memory.lease();
    assert!(other.take(1 << 20));
    let request = ShareRequest {
        memory: memory.lease(),
        ..fetch("a", &all, 1)
    };
    assert!(delivered(&coordinator.call(leader, request.clone()).await[0]).is_empty());
    drop(other);
    assert_eq!(delivered(&coordinator.call(leader, request.clone()).await[0]), [0]);
    assert!(memory.used_bytes() > 0);
    cluster.stop().await;
}
