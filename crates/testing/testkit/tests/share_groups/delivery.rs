//! Which records a group gets, and when.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::admin::DeleteBefore;
use klamm_client::{ErrorCode, Offset, PartitionId, ProducerRecord, TopicPartition, TransactionalProducerConfig};

use crate::support::{ACCEPT, Queue, RELEASE, TOPIC, WAIT, until};

#[tokio::test]
async fn releases_room_in_the_window_and_expired_locks_wake_a_waiting_member() {
    let queue = Queue::earliest().await;
    queue.set("share.partition.max.record.locks", "100").await;
    queue.produce(101).await;
    let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
    assert_eq!(a.fetch().await, [(0, 99, 1)]);
    assert_eq!(b.poll(&[]).await, []);
    b.send(&[], WAIT).await;
    a.acknowledge(&[(99, 99, RELEASE)]).await.unwrap();
    assert_eq!(b.receive().await, Ok(vec![(99, 99, 2)]));
    assert_eq!(queue.metric("klamm_share_in_flight_records").await, 100);

    queue.set("share.record.lock.duration.ms", "100").await;
    b.send(&[], WAIT).await;
    a.acknowledge(&[(0, 98, ACCEPT)]).await.unwrap();
    assert_eq!(b.receive().await, Ok(vec![(100, 100, 1)]));
    assert_eq!(a.fetch().await, [(100, 100, 2)]);
    assert_eq!(
        b.acknowledge(&[(100, 100, ACCEPT)]).await,
        Err(ErrorCode::InvalidRecordState)
    );
    assert_eq!(queue.metric("klamm_share_redelivered_records").await, 2);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn a_member_that_dies_while_it_waits_takes_no_records_along() {
    let queue = Queue::earliest().await;
    queue.produce(1).await;
    let (mut dying, mut other) = (queue.member("a").await, queue.member("b").await);
    assert_eq!(dying.fetch().await, [(0, 0, 1)]);
    dying.send(&[], 10 * WAIT).await;
    assert_eq!(other.poll(&[]).await, []);
    drop(dying);
    assert_eq!(other.fetch().await, [(0, 0, 2)]);
    queue.produce(1).await;
    assert_eq!(other.fetch().await, [(1, 1, 1)]);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn a_record_that_crashes_its_consumers_is_archived_alone() {
    const BAD: i64 = 137;
    let queue = Queue::earliest().await;
    queue.produce(500).await;
    let (mut member, mut accepted, mut crashes) = (queue.member("0").await, Vec::new(), 0);
    while accepted.len() < 499 || crashes < 5 {
        let deliveries = member.fetch().await;
        let offsets: Vec<i64> = deliveries.iter().flat_map(|&(first, last, _)| first..=last).collect();
        assert!(!offsets.is_empty(), "only {} records were accepted", accepted.len());
        if offsets.contains(&BAD) {
            crashes += 1;
            member = queue.member(&crashes.to_string()).await;
        } else {
            let accepts: Vec<_> = deliveries
                .iter()
                .map(|&(first, last, _)| (first, last, ACCEPT))
                .collect();
            member.acknowledge(&accepts).await.unwrap();
            accepted.extend(offsets);
        }
    }
    accepted.sort_unstable();
    assert_eq!(accepted, Vec::from_iter((0..500).filter(|&offset| offset != BAD)));
    until(async || (queue.metric("klamm_share_lag_records").await == 0).then_some(())).await;
    assert_eq!((crashes, queue.metric("klamm_share_discarded_records").await), (5, 1));
    queue.cluster.stop().await;
}

#[tokio::test]
async fn a_last_attempt_waits_for_one_member_and_is_held_alone() {
    let queue = Queue::earliest().await;
    queue.set("share.delivery.count.limit", "3").await;
    let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
    queue.produce(2).await;
    assert_eq!(a.fetch().await, [(0, 1, 1)]);
    a.acknowledge(&[(0, 0, RELEASE)]).await.unwrap();
    assert_eq!(a.fetch().await, [(0, 0, 2)]);
    queue.produce(1).await;
    assert_eq!(b.fetch().await, [(2, 2, 1)]);
    a.acknowledge(&[(0, 0, RELEASE)]).await.unwrap();
    queue.produce(1).await;
    assert_eq!(a.poll(&[]).await, [], "a drains");
    assert_eq!(b.poll(&[]).await, [(3, 3, 1)]);
    queue.produce(1).await;
    a.send(&[(1, 1, ACCEPT)], 10 * WAIT).await;
    assert_eq!(a.receive().await, Ok(vec![(0, 0, 3)]));
    assert_eq!(a.poll(&[]).await, []);
    assert_eq!(a.poll(&[(0, 0, ACCEPT)]).await, [(4, 4, 1)]);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn deleting_locked_records_makes_room_in_the_window() {
    let queue = Queue::earliest().await;
    queue.set("share.partition.max.record.locks", "100").await;
    queue.produce(200).await;
    let (mut a, mut b) = (queue.member("a").await, queue.member("b").await);
    assert_eq!(a.fetch().await, [(0, 99, 1)]);
    b.send(&[], WAIT).await;
    queue
        .client
        .admin()
        .delete_records(TOPIC, PartitionId(0), DeleteBefore::Offset(Offset(60)))
        .await
        .unwrap();
    assert_eq!(b.receive().await, Ok(vec![(100, 159, 1)]));
    a.acknowledge(&[(0, 99, RELEASE)]).await.unwrap();
    assert_eq!(b.fetch().await, [(60, 99, 2)]);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn read_committed_skips_an_aborted_transaction_that_began_before_the_read() {
    let queue = Queue::earliest().await;
    queue.set("share.isolation.level", "read_committed").await;
    let producer = |id| {
        queue
            .client
            .transactional_producer(TransactionalProducerConfig::new(id))
    };
    let (mut one, mut other) = (producer("one").await.unwrap(), producer("other").await.unwrap());
    let (aborted, committed) = (one.begin().await.unwrap(), other.begin().await.unwrap());
    for transaction in [&aborted, &committed, &aborted, &committed] {
        transaction
            .send(ProducerRecord::to(TOPIC).value("job"))
            .await
            .unwrap()
            .await
            .unwrap();
    }
    committed.commit().await.unwrap();
    let mut member = queue.member("a").await;
    member.max_records = 1;
    assert_eq!(member.poll(&[]).await, [], "the first transaction is still open");
    member.send(&[], WAIT).await;
    aborted.abort().await.unwrap();
    assert_eq!(member.receive().await, Ok(vec![(1, 1, 1)]));
    assert_eq!(member.fetch().await, [(3, 3, 1)]);
    assert_eq!(member.poll(&[(1, 1, ACCEPT), (3, 3, ACCEPT)]).await, []);
    assert_eq!(queue.metric("klamm_share_lag_records").await, 0);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn a_group_starts_at_an_age_and_follows_a_reset_on_a_quiet_topic() {
    let queue = Queue::earliest().await;
    queue.set("share.auto.offset.reset", "by_duration:PT1H").await;
    queue.produce_aged(3, Duration::from_secs(7200)).await;
    queue.produce(2).await;
    let mut member = queue.member("a").await;
    assert_eq!(member.poll(&[]).await, [(3, 4, 1)]);
    member.acknowledge(&[(3, 4, ACCEPT)]).await.unwrap();
    queue.heartbeat(-1).await;
    let offsets = BTreeMap::from([(TopicPartition::new(TOPIC, 0), Offset(1))]);
    queue
        .client
        .admin()
        .alter_share_group_offsets(&queue.group, &offsets)
        .await
        .unwrap();
    assert_eq!(queue.member("b").await.poll(&[]).await, [(1, 4, 1)]);
    queue.cluster.stop().await;
}

#[tokio::test]
async fn an_added_partition_is_delivered_from_its_first_record() {
    let mut queue = Queue::earliest().await;
    queue.set("share.auto.offset.reset", "latest").await;
    queue.produce(3).await;
    assert_eq!(queue.member("a").await.poll(&[]).await, []);
    queue.client.admin().create_partitions(TOPIC, 2).await.unwrap();
    queue.partition = 1;
    queue.produce(3).await;
    queue.heartbeat(0).await;
    assert_eq!(queue.member("b").await.poll(&[]).await, [(0, 2, 1)]);
    queue.cluster.stop().await;
}
