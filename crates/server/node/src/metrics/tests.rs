//! Tests of a node's metrics.

use klamm_broker::api::{LeaderHint, topic_partition};
use klamm_broker::metrics::Sample;
use klamm_types::{HighWatermark, LeaderEpoch, LogStartOffset, NodeId};

use super::*;
use crate::test_image::{TestTopic, image_with};

pub fn status(role: PartitionRole, isr: &[i32]) -> PartitionStatus {
    PartitionStatus {
        partition: topic_partition(klamm_types::TopicId::from_u128(1), 0),
        role,
        leader: LeaderHint {
            leader: Some(NodeId(1)),
            leader_epoch: LeaderEpoch(0),
        },
        log_start_offset: LogStartOffset(5),
        log_end_offset: Offset(50),
        last_epoch: LeaderEpoch(0),
        endorsed_epoch: None,
        flushed_offset: Offset(40),
        high_watermark: HighWatermark(45),
        size_bytes: 1000,
        waiting_produces: 2,
        isr: isr.iter().map(|node| NodeId(*node)).collect(),
        replicas: 3,
        min_isr: 2,
        followers: vec![(NodeId(2), Some(Offset(48))), (NodeId(3), None)],
        unflushed_bytes: 10,
    }
}

fn values(family: &Family) -> Vec<(String, f64)> {
    let value = |sample: &Sample| match sample.value {
        Value::Gauge(value) => (sample.labels.join(" "), value),
        ref other => panic!("{other:?}"),
    };
    family.samples.iter().map(value).collect()
}

fn named<'a>(families: &'a [Family], name: &str) -> &'a Family {
    let named = |family: &&Family| family.definition.name == name;
    families.iter().find(named).unwrap()
}

#[test]
fn only_partitions_that_are_led_here_lack_replicas() {
    let families = replicas(&[
        status(PartitionRole::Leader, &[1, 2, 3]),
        status(PartitionRole::Leader, &[1, 2]),
        status(PartitionRole::Leader, &[1]),
        status(PartitionRole::Follower, &[1]),
    ]);
    let value = |name| values(named(&families, name))[0].1;
    assert_eq!(value("klamm_broker_under_replicated_partitions"), 2.0);
    assert_eq!(value("klamm_broker_under_min_isr_partitions"), 1.0);
    assert_eq!(value("klamm_broker_waiting_produces"), 8.0);
    assert_eq!(value("klamm_broker_log_bytes"), 4000.0);
    assert_eq!(value("klamm_broker_unflushed_bytes"), 40.0);
    let roles = values(named(&families, "klamm_broker_replicas"));
    assert_eq!(roles[..2], [("leader".to_owned(), 3.0), ("follower".to_owned(), 1.0)]);
}

#[test]
fn a_leader_tells_how_far_each_follower_is() {
    let image = image_with(&[TestTopic {
        name: "orders",
        replicas: &[1, 2, 3],
        isr: &[1, 2, 3],
    }]);
    let families = led(&image, &[status(PartitionRole::Leader, &[1, 2, 3])]);
    let value = |name| values(named(&families, name));
    assert_eq!(value("klamm_partition_high_watermark"), [("orders 0".to_owned(), 45.0)]);
    assert_eq!(
        value("klamm_partition_log_start_offset"),
        [("orders 0".to_owned(), 5.0)]
    );
    assert_eq!(value("klamm_partition_log_bytes"), [("orders 0".to_owned(), 1000.0)]);
    let lags = [("orders 0 2".to_owned(), 2.0), ("orders 0 3".to_owned(), 45.0)];
    assert_eq!(value("klamm_replica_lag"), lags);
    let followed = led(&image, &[status(PartitionRole::Follower, &[1, 2, 3])]);
    assert!(followed.iter().all(|family| family.samples.is_empty()));
}
