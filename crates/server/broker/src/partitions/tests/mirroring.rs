//! A mirrored partition on three brokers, from the first copy to the first local producer.

use std::time::Duration;

use klamm_metadata::feature;
use klamm_metadata::mirror::Phase;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_record::{AbortedTransaction, Batch, BatchBuilder, BatchOptions, ProducerStamp};
use klamm_replication::SourceBatches;
use klamm_types::{
    ErrorCode, LeaderEpoch, LogStartOffset, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicPartition,
};

use super::harness::*;
use crate::api::Sealed;
use crate::partitions::LastStop;
use crate::partitions::state::command::Command;

const FIRST: i64 = 5_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(20);

impl Meta {
    pub fn start_mirroring(&mut self, at: TopicPartition) {
        let level = schema::FeatureLevel {
            name: feature::METADATA_LEVEL.to_owned(),
            level: feature::MIRROR_LEVEL,
        };
        let link = schema::MirrorLink {
            name: "old".to_owned(),
            ..Default::default()
        };
        self.apply(vec![Record::FeatureLevel(level), Record::MirrorLink(link)]);
        self.set_phase(at, Phase::Copying);
    }

    fn set_phase(&mut self, at: TopicPartition, phase: Phase) {
        self.apply(vec![Record::MirrorTopic(schema::MirrorTopic {
            topic_id: id_bytes(at.topic.as_bytes()),
            link: "old".to_owned(),
            source_topic_id: id_bytes(&[1; 16]),
            phase: phase.into(),
            ..Default::default()
        })]);
    }

    /// Sealing begins in epoch 1, which the second broker leads.
    fn begin_sealing(&mut self) {
        self.set_phase(ORDERS, Phase::Sealing);
        self.change(ORDERS, Some(1), &[0, 1, 2]);
        self.apply(vec![Record::MirrorPartition(schema::MirrorPartition {
            topic_id: id_bytes(ORDERS.topic.as_bytes()),
            sealing_epoch: Some(1),
            ..Default::default()
        })]);
    }
}

/// A producer's first two records, which are older than `retention.ms`. All producers but 7 are transactional.
pub fn first_batch(producer: i64, offset: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        base_offset: Offset(offset),
        leader_epoch: LeaderEpoch(40),
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
        },
        transactional: producer != 7,
        ..BatchOptions::default()
    });
    for value in [b"a", b"b"] {
        builder
            .append(Timestamp(1_700_000_000_000), None, Some(value), &[])
            .unwrap();
    }
    builder.build().unwrap()
}

/// Copies a log that starts inside its first batch, and waits until the copy is committed.
pub async fn copy(cluster: &Cluster, batches: Vec<Batch>) {
    let create = |meta: &mut Meta| {
        meta.create_topic(1, "orders", &[0, 1, 2], &[]);
        meta.start_mirroring(ORDERS);
    };
    cluster.change(create).await;
    led(cluster.node(0), ORDERS).await;
    let log_start = LogStartOffset(batches[0].base_offset().0 + 1);
    let source = SourceBatches {
        log_end: Offset(0),
        batches,
        log_start,
        skip_to: None,
    };
    let leader = &cluster.node(0).partitions;
    let end = leader.append_mirrored(ORDERS, LeaderEpoch(0), source).await.unwrap();
    let fetched = leader.fetch(fetch_request(ORDERS, end.0 - 1, TIMEOUT)).await;
    assert_eq!(values(&fetched[0]), ["a", "b"]);
}

/// Runs retention, and returns the log start.
async fn retain(node: &Node) -> i64 {
    node.partitions.shared.workers.send(ORDERS, Command::Retain(ORDERS));
    node.partitions.mirror_position(ORDERS).await.unwrap().log_start.0
}

async fn seal(node: &Node) -> Sealed {
    led(node, ORDERS).await;
    let epoch = node.partitions.leads(ORDERS).unwrap();
    node.partitions
        .seal(ORDERS, epoch, Default::default(), TIMEOUT)
        .await
        .unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seal_survives_a_power_cut_and_reaches_a_refilled_replica() {
    let disks = three_disks();
    let mut cluster = Cluster::journalled(&disks).await;
    copy(
        &cluster,
        vec![
            first_batch(7, FIRST),
            first_batch(9, FIRST + 4),
            first_batch(8, FIRST + 8),
        ],
    )
    .await;
    let refused = produce(cluster.node(0), ORDERS, "x").await.unwrap_err().error;
    assert_eq!(refused.code, ErrorCode::PolicyViolation);
    assert!(refused.message.unwrap().contains("klamm mirror promote old"));

    cluster.change(Meta::begin_sealing).await;
    let aborted = [(8, 8, 10, 4), (9, 4, 11, 12)].map(|(producer, first, last, stable)| AbortedTransaction {
        producer_id: ProducerId(producer),
        first_offset: Offset(FIRST + first),
        last_offset: Offset(FIRST + last),
        last_stable_offset: Offset(FIRST + stable),
    });
    let expected = Sealed {
        copied_end: Offset(FIRST + 10),
        aborted: aborted.into(),
    };
    assert_eq!(seal(cluster.node(1)).await, expected);
    cluster.lose_power(&disks).await;
    cluster.change(|meta| meta.change(ORDERS, Some(0), &[0, 1, 2])).await;
    assert_eq!(seal(cluster.node(0)).await, expected);
    cluster.change(|meta| meta.set_phase(ORDERS, Phase::Promoted)).await;

    cluster.take(2).stop().await;
    cluster.change(|meta| meta.fence(2)).await;
    cluster.change(|meta| meta.change(ORDERS, None, &[0, 1])).await;
    cluster.empty_disk(2);
    cluster.add(2, LastStop::Unclean).await;
    cluster.wait_for_isr(ORDERS, &[0, 1, 2]).await;
    cluster.change(|meta| meta.change(ORDERS, Some(2), &[0, 1, 2])).await;
    led(cluster.node(2), ORDERS).await;
    let same_id = request(ORDERS, first_batch(7, 0).into_bytes());
    let produced = cluster.node(2).partitions.produce(same_id).await.wait().await;
    assert_eq!(produced.unwrap().base_offset, Offset(FIRST + 14));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_deletes_placeholders_at_once_and_records_after_the_promotion() {
    let cluster = Cluster::start(3).await;
    copy(&cluster, vec![first_batch(7, FIRST)]).await;
    assert_eq!(retain(cluster.node(0)).await, FIRST + 1);
    assert_eq!(cluster.node(0).partitions.metrics().segments_deleted.get(), 2);
    cluster.change(Meta::begin_sealing).await;
    seal(cluster.node(1)).await;
    cluster.change(|meta| meta.set_phase(ORDERS, Phase::Promoted)).await;
    assert_eq!(retain(cluster.node(1)).await, FIRST + 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_may_start_at_two_trillion() {
    let cluster = Cluster::simulated(&three_disks()).await;
    copy(&cluster, vec![first_batch(7, (1 << 41) - 2)]).await;
    cluster.stop().await;
}
