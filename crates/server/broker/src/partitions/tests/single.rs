//! One broker alone.

use std::time::Duration;

use klamm_record::{BatchBuilder, BatchOptions, Batches};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Offset, Timestamp};

use super::harness::*;
use crate::api::{
    Acks, EpochEnd, EpochEndRequest, FollowerReads, Isolation, ListOffsetRequest, ListedOffset, OffsetSpec,
    PartitionRole, ProduceRequest,
};
use crate::partitions::state::command::Command;
use crate::partitions::{LastStop, Stopped};

const LONG: Duration = Duration::from_secs(30);

async fn one_broker() -> Cluster {
    let cluster = Cluster::start(1).await;
    cluster.change(|meta| meta.create_topic(1, "orders", &[0], &[])).await;
    led(cluster.node(0), ORDERS).await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produces_in_order_and_reads_back() {
    let cluster = one_broker().await;
    let node = cluster.node(0);
    let mut tickets = Vec::new();
    for number in 0..100 {
        tickets.push(
            node.partitions
                .produce(request(ORDERS, batch(&[&format!("v{number}")])))
                .await,
        );
    }
    for (number, ticket) in tickets.into_iter().enumerate() {
        assert_eq!(ticket.wait().await.unwrap().base_offset, Offset(number as i64));
    }
    let expected: Vec<String> = (0..100).map(|number| format!("v{number}")).collect();
    assert_eq!(read(node, ORDERS, 100).await, expected);

    let status = node.partitions.statuses().await.remove(0);
    assert_eq!(
        (status.role, status.high_watermark),
        (PartitionRole::Leader, HighWatermark(100))
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_waits_for_a_batch() {
    let cluster = one_broker().await;
    let node = cluster.node(0);
    let at_once = node.partitions.fetch(fetch_request(ORDERS, 0, Duration::ZERO)).await;
    assert_eq!(values(&at_once[0]), Vec::<String>::new());

    let waiting = node.partitions.fetch(fetch_request(ORDERS, 0, LONG));
    let (answer, produced) = tokio::join!(waiting, produce(node, ORDERS, "late"));
    assert_eq!(produced.unwrap().base_offset, Offset(0));
    assert_eq!(values(&answer[0]), ["late"]);

    let short = node
        .partitions
        .fetch(fetch_request(ORDERS, 1, Duration::from_millis(20)))
        .await;
    assert_eq!(values(&short[0]), Vec::<String>::new());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_over_several_partitions_answers_each() {
    let cluster = one_broker().await;
    for topic in 2..20 {
        cluster
            .change(|meta| meta.create_topic(topic, &format!("t{topic}"), &[0], &[]))
            .await;
    }
    let node = cluster.node(0);
    for topic in 2..20 {
        led(node, partition(topic, 0)).await;
    }
    let mut request = fetch_request(ORDERS, 0, LONG);
    for topic in 2..20 {
        request
            .partitions
            .extend(fetch_request(partition(topic, 0), 0, LONG).partitions);
    }
    let waiting = node.partitions.fetch(request.clone());
    let (answer, produced) = tokio::join!(waiting, produce(node, partition(7, 0), "seven"));
    produced.unwrap();
    assert_eq!(answer.len(), 19);
    for fetched in &answer {
        let expected: &[&str] = if fetched.partition == partition(7, 0) {
            &["seven"]
        } else {
            &[]
        };
        assert_eq!(values(fetched), expected);
    }

    request
        .partitions
        .push(fetch_request(partition(99, 0), 0, LONG).partitions[0]);
    request.min_bytes = usize::MAX;
    let answer = node.partitions.fetch(request).await;
    let codes: Vec<ErrorCode> = answer
        .iter()
        .filter_map(|one| one.result.as_ref().err())
        .map(|e| e.code)
        .collect();
    assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_and_epochs_are_listed() {
    let cluster = one_broker().await;
    let node = cluster.node(0);
    for value in ["a", "b", "c"] {
        produce(node, ORDERS, value).await.unwrap();
    }
    let list = |spec| {
        node.partitions.list_offset(ListOffsetRequest {
            partition: ORDERS,
            current_leader_epoch: LeaderEpoch::NONE,
            spec,
            isolation: Isolation::ReadUncommitted,
            followers: FollowerReads::Refused,
        })
    };
    let listed = |offset, timestamp| ListedOffset {
        offset: Offset(offset),
        timestamp: Timestamp(timestamp),
        leader_epoch: LeaderEpoch(if offset < 0 { -1 } else { 0 }),
    };
    assert_eq!(list(OffsetSpec::Latest).await, Ok(listed(3, -1)));
    assert_eq!(list(OffsetSpec::Earliest).await, Ok(listed(0, -1)));
    assert_eq!(
        list(OffsetSpec::AtOrAfter(Timestamp(5))).await,
        Ok(listed(0, 1_700_000_000_000))
    );
    assert_eq!(
        list(OffsetSpec::AtOrAfter(Timestamp(1_700_000_000_001))).await,
        Ok(listed(-1, -1))
    );
    assert_eq!(list(OffsetSpec::LatestTiered).await, Ok(listed(-1, -1)));

    let request = EpochEndRequest {
        partition: ORDERS,
        current_leader_epoch: LeaderEpoch(0),
        leader_epoch: LeaderEpoch(0),
    };
    let end = node.partitions.epoch_end(request).await;
    assert_eq!(
        end,
        Ok(EpochEnd {
            epoch: LeaderEpoch(0),
            end_offset: Offset(3)
        })
    );
    let request = EpochEndRequest {
        current_leader_epoch: LeaderEpoch(4),
        ..request
    };
    let end = node.partitions.epoch_end(request).await;
    assert_eq!(end.unwrap_err().code, ErrorCode::UnknownLeaderEpoch);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_carry_their_codes() {
    let cluster = one_broker().await;
    let node = cluster.node(0);
    let unknown = produce(node, partition(9, 0), "x").await.unwrap_err();
    assert_eq!(unknown.error.code, ErrorCode::UnknownTopicOrPartition);
    let bad = ProduceRequest {
        records: bytes::Bytes::from_static(b"x"),
        ..request(ORDERS, batch(&["x"]))
    };
    let bad = node.partitions.produce(bad).await.wait().await.unwrap_err();
    assert_eq!(bad.error.code, ErrorCode::InvalidRecord);
    let out_of_range = node.partitions.fetch(fetch_request(ORDERS, 7, LONG)).await;
    assert_eq!(
        out_of_range[0].result.as_ref().unwrap_err().code,
        ErrorCode::OffsetOutOfRange
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_acknowledged_survives_a_restart() {
    let mut cluster = one_broker().await;
    for value in ["a", "b"] {
        produce(cluster.node(0), ORDERS, value).await.unwrap();
    }
    assert_eq!(cluster.take(0).stop().await, Stopped::Clean);
    cluster.add(0, LastStop::Clean).await;
    let found = &cluster.node(0).report.replicas[0];
    assert_eq!(
        (found.partition, found.log_end_offset, found.last_epoch),
        (ORDERS, Offset(2), LeaderEpoch(0))
    );
    // The same epoch is never led twice.
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0])).await;
    led(cluster.node(0), ORDERS).await;
    let produced = produce(cluster.node(0), ORDERS, "c").await.unwrap();
    assert_eq!(produced.base_offset, Offset(2));
    assert_eq!(read(cluster.node(0), ORDERS, 3).await, ["a", "b", "c"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_made_again_under_its_name_begins_empty() {
    recreate("orders").await;
    recreate(&"x".repeat(249)).await;
}

async fn recreate(name: &str) {
    let cluster = Cluster::start(1).await;
    cluster.change(|meta| meta.create_topic(1, name, &[0], &[])).await;
    let node = cluster.node(0);
    led(node, ORDERS).await;
    produce(node, ORDERS, "old").await.unwrap();
    // Both changes are in one image: the new partition waits until the old directory has been renamed.
    cluster
        .change(|meta| {
            meta.remove_topic(1);
            meta.create_topic(2, name, &[0], &[("file.delete.delay.ms", "0")]);
        })
        .await;
    led(node, partition(2, 0)).await;
    assert_eq!(
        produce(node, partition(2, 0), "new").await.unwrap().base_offset,
        Offset(0)
    );
    assert_eq!(read(node, partition(2, 0), 1).await, ["new"]);
    let gone = produce(node, ORDERS, "x").await.unwrap_err();
    assert_eq!(gone.error.code, ErrorCode::UnknownTopicOrPartition);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_none_is_answered_too() {
    let cluster = one_broker().await;
    let produce = ProduceRequest {
        acks: Acks::None,
        ..request(ORDERS, batch(&["quiet"]))
    };
    cluster.node(0).partitions.produce(produce).await.wait().await.unwrap();
    assert_eq!(read(cluster.node(0), ORDERS, 1).await, ["quiet"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_moves_the_log_start() {
    let cluster = one_broker().await;
    let node = cluster.node(0);
    // Written long ago by its timestamp, and the topic keeps seven days.
    produce(node, ORDERS, "old").await.unwrap();
    node.partitions.shared.workers.send(ORDERS, Command::Retain(ORDERS));
    assert_eq!(produce(node, ORDERS, "new").await.unwrap().log_start, LogStartOffset(1));
    let gone = node.partitions.fetch(fetch_request(ORDERS, 0, LONG)).await;
    assert_eq!(gone[0].result.as_ref().unwrap_err().code, ErrorCode::OffsetOutOfRange);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_continues_until_a_long_run_of_segments_is_deleted() {
    let cluster = one_broker().await;
    cluster
        .change(|meta| meta.set_config("orders", "segment.bytes", "1048576"))
        .await;
    let node = cluster.node(0);
    for _ in 0..6 {
        produce(node, ORDERS, &"x".repeat(600_000)).await.unwrap();
    }
    node.partitions.shared.workers.send(ORDERS, Command::Retain(ORDERS));
    // The worker queues the second command before it answers the first question.
    node.partitions.statuses().await;
    assert_eq!(node.partitions.statuses().await[0].log_start_offset, LogStartOffset(6));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nothing_is_too_old_before_the_metadata_tell_what_a_topic_keeps() {
    let mut cluster = one_broker().await;
    // Written long ago by its timestamp. After the next start, there is no metadata at first.
    produce(cluster.node(0), ORDERS, "old").await.unwrap();
    assert_eq!(cluster.take(0).stop().await, Stopped::Clean);
    let node = Node::start(0, &cluster.storage[0], LastStop::Clean).await;
    node.partitions.shared.workers.send(ORDERS, Command::Retain(ORDERS));
    // Workers handle their commands in order, so retention has run before they answer.
    let status = node.partitions.statuses().await.remove(0);
    assert_eq!(
        (status.log_start_offset, status.log_end_offset),
        (LogStartOffset(0), Offset(1))
    );
    assert_eq!(node.stop().await, Stopped::Clean);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_compacted_topic_keeps_the_newest_record_of_each_key() {
    let cluster = one_broker().await;
    let settings = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1048576"),
        ("min.cleanable.dirty.ratio", "0.0"),
    ];
    cluster
        .change(|meta| meta.create_topic(9, "compacted", &[0], &settings))
        .await;
    let (node, at) = (cluster.node(0), partition(9, 0));
    led(node, at).await;
    let filling = "f".repeat(600_000);
    // Each of the large records except the first one begins a segment.
    let large = ("filling", filling.as_str());
    for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), large, large, large] {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder
            .append(Timestamp(1), Some(key.as_bytes()), Some(value.as_bytes()), &[])
            .unwrap();
        let records = builder.build().unwrap().into_bytes();
        let produced = node.partitions.produce(request(at, records)).await.wait().await;
        produced.unwrap();
    }
    while node.partitions.metrics().compactions.get() == 0 {
        node.partitions.shared.workers.send_all(|| Command::Compact);
        // Without a pause, the commands would pile up in front of the compaction's result.
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let metrics = node.partitions.metrics();
    assert_eq!(
        (metrics.compacted_segments.get(), metrics.compaction_failures.get()),
        (1, 0)
    );
    assert!(metrics.compaction_freed_bytes.get() > 600_000);
    let first = node.partitions.fetch(fetch_request(at, 0, LONG)).await;
    assert_eq!(values(&first[0])[..2], ["1", "2"]);
    // Nothing is left of offset 0 and of the large record at offset 3. No answer begins or ends with an empty batch.
    for (offset, next) in [
        (0, "1"),
        (1, "1"),
        (2, "2"),
        (3, &filling),
        (4, &filling),
        (5, &filling),
    ] {
        let answer = node.partitions.fetch(fetch_request(at, offset, LONG)).await;
        assert_eq!(values(&answer[0])[0], next, "from {offset}");
        let records = answer[0].result.as_ref().unwrap().records.iter();
        let batches = records.flat_map(|piece| Batches::new(piece.clone()));
        assert!(batches.map(Result::unwrap).all(|batch| batch.records_count() > 0));
    }
    cluster.stop().await;
}
