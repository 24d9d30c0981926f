//! Fetches that wait in several workers. Their `max_wait` is far beyond the limit of any test.

use std::time::Duration;

use klamm_types::{ErrorCode, TopicPartition};

use super::harness::*;
use crate::api::{FetchRequest, FetchedPartition};
use crate::memory::{Priority, ResponseMemory};

const NEVER: Duration = Duration::from_secs(86_400);

/// A broker, one partition on each of its two workers, and a fetch of both partitions.
async fn two_workers() -> (Cluster, [TopicPartition; 2], FetchRequest) {
    let cluster = Cluster::start(1).await;
    let workers = &cluster.node(0).partitions.shared.workers;
    let topics = [1, 2];
    for topic in topics {
        cluster
            .change(|meta| meta.create_topic(topic, &format!("t{topic}"), &[0], &[]))
            .await;
        led(cluster.node(0), partition(topic, 0)).await;
    }
    let both = topics.map(|topic| partition(topic, 0));
    assert_ne!(workers.owner(both[0]), workers.owner(both[1]));
    let mut request = fetch_request(both[0], 0, NEVER);
    request.partitions.extend(fetch_request(both[1], 0, NEVER).partitions);
    (cluster, both, request)
}

async fn parked(node: &Node, times: u64) {
    while node.partitions.metrics().fetches_parked.get() < times {
        tokio::task::yield_now().await;
    }
}

/// Runs `change` once the fetch waits in both workers.
async fn fetch_during(node: &Node, request: FetchRequest, change: impl Future<Output = ()>) -> Vec<FetchedPartition> {
    let before = node.partitions.metrics().fetches_parked.get();
    let change = async {
        parked(node, before + 2).await;
        change.await;
    };
    let both = async { tokio::join!(node.partitions.fetch(request), change).0 };
    tokio::time::timeout(Duration::from_secs(60), both)
        .await
        .expect("the change ends the wait")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn min_bytes_counts_the_records_of_all_workers() {
    let (cluster, [one, other], mut request) = two_workers().await;
    let node = cluster.node(0);
    request.min_bytes = 3 * batch(&["a"]).len();
    let writes = async {
        for (partition, value, parks) in [(one, "a", 3), (one, "b", 4), (other, "c", 4)] {
            produce(node, partition, value).await.unwrap();
            parked(node, parks).await;
        }
    };
    let expected = [vec!["a", "b"], vec!["c"]];
    let answer = fetch_during(node, request.clone(), writes).await;
    assert_eq!(answer.iter().map(values).collect::<Vec<_>>(), expected);
    assert_eq!(node.partitions.metrics().fetched_bytes.get(), request.min_bytes as u64);

    request.min_bytes += 1;
    let mut limited = request.clone();
    limited.partitions[0].max_bytes = 1;
    let with_more_to_read = node.partitions.fetch(limited).await;
    assert_eq!(values(&with_more_to_read[0]), ["a"]);

    request.max_wait = Duration::from_millis(20);
    let at_the_deadline = node.partitions.fetch(request).await;
    assert_eq!(at_the_deadline.iter().map(values).collect::<Vec<_>>(), expected);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_topic_ends_the_wait_in_every_worker() {
    let (cluster, _, request) = two_workers().await;
    let answer = fetch_during(cluster.node(0), request, cluster.change(|meta| meta.remove_topic(1))).await;
    let codes: Vec<_> = answer
        .into_iter()
        .map(|one| one.result.err().map(|error| error.code))
        .collect();
    assert_eq!(codes, [Some(ErrorCode::UnknownTopicOrPartition), None]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_fetches_do_not_use_up_the_limit_of_a_replica() {
    let (cluster, [one, _], request) = two_workers().await;
    let node = cluster.node(0);
    let limit = node.partitions.shared.config.limits.parked_fetches_max;
    let abandoned = futures_util::future::join_all((0..limit).map(|_| node.partitions.fetch(request.clone())));
    tokio::select! {
        _ = abandoned => panic!("the fetches have nothing to return"),
        () = parked(node, 2 * limit as u64) => {}
    }
    // A worker takes the second command only after it has finished the fetches that were ready with the first.
    node.partitions.statuses().await;
    node.partitions.statuses().await;
    let write = async {
        produce(node, one, "a").await.unwrap();
    };
    assert_eq!(values(&fetch_during(node, request, write).await[0]), ["a"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_waits_for_memory_and_then_shrinks_to_one_batch() {
    let (cluster, both, mut request) = two_workers().await;
    let node = cluster.node(0);
    let value = "x".repeat(300_000);
    for _ in 0..2 {
        produce(node, both[0], &value).await.unwrap();
    }
    let memory = ResponseMemory::new(1 << 20);
    let other = memory.lease();
    assert!(other.take(1 << 20));
    request.memory = memory.lease();
    let release = async {
        while memory.shortages(Priority::Low) == 0 {
            tokio::task::yield_now().await;
        }
        drop(other);
    };
    let (answer, ()) = tokio::join!(node.partitions.fetch(request.clone()), release);
    assert!(values(&answer[0]) == [value] && memory.used_bytes() > 0);
    request.memory.finish(Priority::High);
    assert_eq!(memory.used_bytes(), 0);
    cluster.stop().await;
}
