//! Leaders and coordinators change while members hold records.

use klamm_client::{ErrorCode, TopicPartition};
use klamm_types::NodeId;

use crate::support::{ACCEPT, Layout, Member, Queue, TOPIC, WAIT, until};

/// A group that starts at the log end, and a member that holds the offsets 1 to 6.
async fn holding(layout: Layout) -> (Queue, Member) {
    let queue = Queue::on(layout).await;
    queue.produce(1).await;
    let mut member = queue.member("a").await;
    assert_eq!(member.poll(&[]).await, []);
    queue.produce(6).await;
    assert_eq!(member.fetch().await, [(1, 6, 1)]);
    (queue, member)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_keeps_the_start_offset_although_nothing_was_acknowledged() {
    let mut queue = Queue::on(Layout {
        nodes: 3,
        leader: 3,
        coordinator: 3,
    })
    .await;
    queue.produce(2).await;
    assert_eq!(queue.member("a").await.poll(&[]).await, []);
    queue.produce(3).await;
    queue.cluster.stop_last_node().await;
    assert_eq!(queue.member("a").await.fetch().await, [(2, 4, 1)]);
    queue.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_leader_delivers_exactly_the_unconfirmed_records() {
    let (mut queue, mut member) = holding(Layout {
        nodes: 3,
        leader: 3,
        coordinator: 1,
    })
    .await;
    member.acknowledge(&[(1, 1, ACCEPT), (4, 5, ACCEPT)]).await.unwrap();
    queue.cluster.stop_last_node().await;
    // The stopping leader may or may not have stored the end of the first delivery.
    let deliveries = queue.member("b").await.fetch().await;
    assert!(
        matches!(deliveries[..], [(2, 3, 1 | 2), (6, 6, 1 | 2)]),
        "{deliveries:?}"
    );
    queue.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn locks_outlast_the_coordinator() {
    let (mut queue, mut member) = holding(Layout {
        nodes: 3,
        leader: 1,
        coordinator: 3,
    })
    .await;
    queue.cluster.stop_last_node().await;
    assert_eq!(member.acknowledge(&[(1, 3, ACCEPT)]).await, Ok(()));
    let mut other = queue.member("b").await;
    assert_eq!(other.poll(&[]).await, []);
    drop(member);
    assert_eq!(other.fetch().await, [(4, 6, 2)]);
    queue.cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_partition_delivers_exactly_the_unconfirmed_records() {
    let (queue, mut member) = holding(Layout {
        nodes: 3,
        leader: 1,
        coordinator: 2,
    })
    .await;
    member.acknowledge(&[(3, 4, ACCEPT)]).await.unwrap();
    member.send(&[], WAIT).await;
    let partition = TopicPartition::new(TOPIC, queue.partition);
    queue
        .client
        .admin()
        .reassign_partition(&partition, &[NodeId(3), NodeId(2)])
        .await
        .unwrap();
    assert_eq!(member.receive().await, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(
        member.acknowledge(&[(1, 2, ACCEPT)]).await,
        Err(ErrorCode::NotLeaderOrFollower)
    );
    until(async || queue.leader().filter(|&leader| leader != 1)).await;
    assert_eq!(queue.member("b").await.fetch().await, [(1, 2, 1), (5, 6, 1)]);
    queue.cluster.stop().await;
}
