//! A leader and a follower with a slow link between them.

use std::time::{Duration, Instant};

use klamm_tests::slow_link::SlowLink;

use super::harness::*;

const BITS_PER_SECOND: u32 = 4_000_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_batch_comes_over_a_slow_link_once_and_holds_up_nobody() {
    let cluster = Cluster::start(2).await;
    let leader = cluster.node(0);
    let link = SlowLink::to(leader.address.parse().unwrap(), BITS_PER_SECOND).unwrap();
    let address = link.address().to_string();
    let epoch = cluster.meta.lock().register(leader.id, &address);
    leader.partitions.registered(CLUSTER, epoch);
    let (large, small) = (ORDERS, partition(2, 0));
    cluster
        .change(|meta| {
            meta.create_topic(1, "large", &[0, 1], &[("max.message.bytes", "5000000")]);
            meta.create_topic(2, "small", &[0, 1], &[]);
        })
        .await;
    led(leader, large).await;
    led(leader, small).await;
    cluster.govern(produce(leader, large, "before")).await.unwrap();

    let value = "x".repeat(4 << 20);
    let begin = Instant::now();
    let work = async {
        let mut sent = std::pin::pin!(produce(leader, large, &value));
        let (mut count, mut slowest) = (0, Duration::ZERO);
        loop {
            let begin = Instant::now();
            tokio::select! {
                sent = &mut sent => return (sent, count, slowest),
                other = produce(leader, small, "small") => other.unwrap(),
            };
            (count, slowest) = (count + 1, slowest.max(begin.elapsed()));
        }
    };
    let (sent, count, slowest) = cluster.govern(work).await;
    let took = begin.elapsed();
    println!("the large batch took {took:?}; meanwhile {count} small ones, the slowest {slowest:?}");
    sent.unwrap();
    assert!(took > Duration::from_secs(8), "the link was no slow one: {took:?}");
    // Only Linux limits the unsent bytes that a socket may queue.
    assert!(
        slowest < Duration::from_secs(2) || klamm_os::IS_PORTABLE,
        "a small batch of another partition took {slowest:?}"
    );
    let metrics = leader.partitions.metrics();
    assert_eq!(metrics.isr_shrinks.get(), 0, "nobody left an ISR");
    assert!(metrics.pushed_bytes.get() < 5 << 20, "it was sent more than once");
    assert_eq!(read(cluster.node(1), large, 2).await, ["before".to_owned(), value]);
    cluster.stop().await;
}
