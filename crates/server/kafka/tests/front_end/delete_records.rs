//! DeleteRecords.

use std::time::Duration;

use klamm_broker::api::DeleteRecordsRequest as Deletion;
use klamm_metadata::feature::TRANSACTIONS_LEVEL;
use klamm_types::{ErrorCode, LogStartOffset, Offset};
use klamm_wire::DeleteRecordsRequest;
use klamm_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use crate::client::{Front, Reply};
use crate::fake::Fake;
use crate::world::{LISTENER, Part, World, partition};

async fn front() -> Front {
    let mut world = World::three();
    world.level(TRANSACTIONS_LEVEL);
    world.topic("t", 1, &[Part::of(&[1]), Part::of(&[1]), Part::of(&[2])]);
    world.topic("compacted", 2, &[Part::of(&[1]), Part::of(&[2])]);
    world.set("compacted", "cleanup.policy", "compact");
    world.topic("__consumer_offsets", 3, &[Part::of(&[1])]);
    Front::start(Fake::new(world)).await
}

fn delete<'a>(topics: &[(&'a str, &[(i32, i64)])]) -> DeleteRecordsRequest<'a> {
    let partition = |&(partition_index, offset): &(i32, i64)| DeleteRecordsPartition {
        partition_index,
        offset,
    };
    let topic = |&(name, partitions): &(&'a str, &[(i32, i64)])| DeleteRecordsTopic {
        name,
        partitions: partitions.iter().map(partition).collect(),
    };
    DeleteRecordsRequest {
        topics: topics.iter().map(topic).collect(),
        timeout_ms: 5000,
    }
}

/// Partition, low watermark and error code of each result.
fn results(reply: &Reply) -> Vec<(i32, i64, i16)> {
    let topics = reply.read::<DeleteRecordsRequest<'_>>().topics;
    let partitions = topics.into_iter().flat_map(|topic| topic.partitions);
    partitions
        .map(|one| (one.partition_index, one.low_watermark, one.error_code))
        .collect()
}

#[tokio::test]
async fn every_version_deletes_up_to_an_offset_or_to_the_high_watermark() {
    let front = front().await;
    front.fake.with(|state| {
        state.deletions.insert(partition(0), Ok(LogStartOffset(4)));
        state.deletions.insert(partition(1), Ok(LogStartOffset(9)));
    });
    for version in 0..=2 {
        let reply = front.call(&delete(&[("t", &[(0, 4), (1, -1)])]), version).await;
        assert_eq!(results(&reply), [(0, 4, 0), (1, 9, 0)], "version {version}");
        let expected = |number, before| Deletion {
            partition: partition(number),
            before,
            timeout: Duration::from_secs(5),
        };
        let handed = front.fake.with(|state| std::mem::take(&mut state.deleted));
        assert_eq!(handed, [expected(0, Some(Offset(4))), expected(1, None)]);
    }
}

#[tokio::test]
async fn the_last_offset_of_a_partition_counts() {
    let front = front().await;
    let reply = front
        .call(&delete(&[("t", &[(0, 4), (0, 7)]), ("t", &[(0, 5)])]), 2)
        .await;
    assert_eq!(results(&reply).len(), 1);
    let before = front
        .fake
        .with(|state| state.deleted.iter().map(|one| one.before).collect::<Vec<_>>());
    assert_eq!(before, [Some(Offset(5))]);
}

#[tokio::test]
async fn each_partition_has_its_own_error() {
    let front = front().await;
    let other = ErrorCode::NotLeaderOrFollower;
    front
        .fake
        .with(|state| state.deletions.insert(partition(2), Err(other.into())));
    let asked = [("t", &[(0, 0), (2, 0), (9, 0)][..]), ("nope", &[(0, 0)])];
    assert_eq!(
        results(&front.call(&delete(&asked), 2).await),
        [(0, -1, 3), (0, 0, 0), (2, -1, 6), (9, -1, 3)]
    );
    for (topic, code) in [("compacted", 44), ("__consumer_offsets", 17)] {
        let reply = front.call(&delete(&[(topic, &[(0, 0)])]), 2).await;
        assert_eq!(results(&reply), [(0, -1, code)], "{topic}");
    }
    assert_eq!(
        front.fake.with(|state| state.deleted.len()),
        2,
        "refused before the broker is asked"
    );
}

#[tokio::test]
async fn a_cluster_that_is_not_upgraded_deletes_nothing() {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[1])]);
    world.level(TRANSACTIONS_LEVEL - 1);
    let front = Front::start(Fake::new(world)).await;
    let reply = front.call(&delete(&[("t", &[(0, 4)])]), 2).await;
    assert_eq!(results(&reply), [(0, -1, ErrorCode::UnsupportedVersion.code())]);
}

#[tokio::test]
async fn a_timeout_of_zero_applies_only_to_live_followers() {
    let mut world = World::three();
    world.level(TRANSACTIONS_LEVEL);
    world.broker(4, true, LISTENER);
    let with_fenced = Part {
        isr: vec![1],
        ..Part::of(&[1, 4])
    };
    world.topic("t", 1, &[Part::of(&[1]), with_fenced, Part::of(&[1, 2])]);
    let front = Front::start(Fake::new(world)).await;
    for timeout_ms in [0, -1] {
        let request = DeleteRecordsRequest {
            timeout_ms,
            ..delete(&[("t", &[(0, 4), (1, 4), (2, 4)])])
        };
        front.call(&request, 2).await;
        let handed = front.fake.with(|state| std::mem::take(&mut state.deleted));
        let timeouts: Vec<_> = handed.iter().map(|deletion| deletion.timeout).collect();
        assert_eq!(timeouts, [5, 5, 0].map(Duration::from_secs));
    }
}
