//! Deleting records on three brokers: what was answered stays deleted.

use std::sync::Arc;
use std::time::Duration;

use klamm_log::SimDisk;
use klamm_metadata::feature;
use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Offset, TopicPartition};

use super::harness::*;
use crate::api::{DeleteRecordsRequest, PartitionError};
use crate::partitions::LastStop;

/// Three replicas of one batch, `a` to `d`, and another record, `e`. Checkpoints are written for deletions only.
async fn five_records() -> (Cluster, Vec<Arc<SimDisk>>) {
    let disks = three_disks();
    let cluster = Cluster::simulated_without_checkpoints(&disks).await;
    cluster.create_orders(&[]).await;
    let batch = request(ORDERS, batch(&["a", "b", "c", "d"]));
    cluster.node(0).partitions.produce(batch).await.wait().await.unwrap();
    produce(cluster.node(0), ORDERS, "e").await.unwrap();
    (cluster, disks)
}

async fn delete(node: &Node, at: TopicPartition, before: Option<i64>) -> Result<LogStartOffset, PartitionError> {
    let request = DeleteRecordsRequest {
        partition: at,
        before: before.map(Offset),
        timeout: Duration::from_secs(20),
    };
    node.partitions.delete_records(request).await
}

async fn log_start(node: &Node) -> LogStartOffset {
    node.partitions.statuses().await[0].log_start_offset
}

/// The code of a fetch at this offset; `None` if it finds records.
async fn refusal(node: &Node, at: TopicPartition, offset: i64) -> Option<ErrorCode> {
    let fetched = node.partitions.fetch(fetch_request(at, offset, Duration::ZERO)).await;
    fetched[0].result.as_ref().err().map(|error| error.code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_power_cut_after_the_answer_brings_nothing_back() {
    let (mut cluster, disks) = five_records().await;
    assert_eq!(delete(cluster.node(0), ORDERS, Some(2)).await, Ok(LogStartOffset(2)));
    cluster.lose_power(&disks).await;
    for id in 0..3 {
        assert_eq!(log_start(cluster.node(id)).await, LogStartOffset(2), "broker {id}");
    }
    cluster.change(|meta| meta.change(ORDERS, Some(1), &[0, 1, 2])).await;
    led(cluster.node(1), ORDERS).await;
    assert_eq!(
        refusal(cluster.node(1), ORDERS, 1).await,
        Some(ErrorCode::OffsetOutOfRange)
    );
    let fetch = fetch_request(ORDERS, 2, Duration::from_secs(20));
    let fetched = cluster.node(1).partitions.fetch(fetch).await;
    assert_eq!(values(&fetched[0])[..4], ["a", "b", "c", "d"], "the batch is whole");
    assert_eq!(delete(cluster.node(1), ORDERS, None).await, Ok(LogStartOffset(5)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_replica_is_filled_from_a_log_start_inside_a_batch() {
    let (mut cluster, _disks) = five_records().await;
    cluster.take(2).stop().await;
    cluster.change(|meta| meta.fence(2)).await;
    cluster.change(|meta| meta.change(ORDERS, None, &[0, 1])).await;
    cluster.empty_disk(2);
    assert_eq!(
        delete(cluster.node(0), ORDERS, Some(3)).await,
        Ok(LogStartOffset(3)),
        "the dead broker does not count"
    );
    cluster.add(2, LastStop::Unclean).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    assert_eq!(log_start(cluster.node(2)).await, LogStartOffset(3));
    cluster.change(|meta| meta.change(ORDERS, Some(2), &[0, 1, 2])).await;
    led(cluster.node(2), ORDERS).await;
    produce(cluster.node(2), ORDERS, "f").await.unwrap();
    assert_eq!(
        refusal(cluster.node(2), ORDERS, 2).await,
        Some(ErrorCode::OffsetOutOfRange)
    );
    assert_eq!(refusal(cluster.node(2), ORDERS, 3).await, None);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_leader_deletes_and_only_committed_records() {
    let (cluster, _disks) = five_records().await;
    let code = |result: Result<_, PartitionError>| result.unwrap_err().code;
    assert_eq!(
        code(delete(cluster.node(1), ORDERS, Some(1)).await),
        ErrorCode::NotLeaderOrFollower
    );
    assert_eq!(
        code(delete(cluster.node(0), ORDERS, Some(6)).await),
        ErrorCode::OffsetOutOfRange
    );
    assert_eq!(log_start(cluster.node(0)).await, LogStartOffset(0));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_joins_an_emptied_log_stores_its_epoch() {
    let (mut cluster, _disks) = five_records().await;
    let level = Record::FeatureLevel(schema::FeatureLevel {
        name: feature::METADATA_LEVEL.to_owned(),
        level: feature::INTEGRITY_LEVEL,
    });
    cluster.change(|meta| meta.apply(vec![level])).await;
    cluster.take(2).stop().await;
    cluster.change(|meta| meta.fence(2)).await;
    cluster.change(|meta| meta.change(ORDERS, None, &[0, 1])).await;
    cluster.empty_disk(2);
    assert_eq!(delete(cluster.node(0), ORDERS, None).await, Ok(LogStartOffset(5)));
    cluster.add(2, LastStop::Unclean).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    let status = cluster.node(2).partitions.statuses().await.remove(0);
    assert_eq!(status.log_end_offset, Offset(5));
    assert_eq!(status.endorsed_epoch, Some(LeaderEpoch(0)));
    cluster.stop().await;
}
