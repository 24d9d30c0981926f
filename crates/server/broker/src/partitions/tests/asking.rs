//! Requests that the tests send to a node, as clients would.

use std::time::Duration;

use bytes::Bytes;
use klamm_record::{BatchBuilder, BatchOptions, Batches, DECOMPRESSED_SIZE_MAX};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::harness::Node;
use crate::api::{
    Acks, FetchPartition, FetchRequest, FetchedPartition, FollowerReads, Isolation, PartitionRole, ProduceError,
    ProduceRequest, Produced,
};

/// A batch of these values, as a producer sends it.
pub fn batch(values: &[&str]) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for value in values {
        builder
            .append(Timestamp(1_700_000_000_000), None, Some(value.as_bytes()), &[])
            .unwrap();
    }
    builder.build().unwrap().into_bytes()
}

pub fn request(at: TopicPartition, records: Bytes) -> ProduceRequest {
    ProduceRequest {
        partition: at,
        records,
        acks: Acks::All,
        timeout: Duration::from_secs(20),
        transaction: None,
        sender: None,
    }
}

pub async fn produce(node: &Node, at: TopicPartition, value: &str) -> Result<Produced, ProduceError> {
    node.partitions.produce(request(at, batch(&[value]))).await.wait().await
}

pub fn fetch_request(at: TopicPartition, offset: i64, max_wait: Duration) -> FetchRequest {
    FetchRequest {
        partitions: vec![FetchPartition {
            partition: at,
            fetch_offset: Offset(offset),
            current_leader_epoch: LeaderEpoch::NONE,
            last_fetched_epoch: LeaderEpoch::NONE,
            max_bytes: 1 << 20,
        }],
        max_wait,
        min_bytes: 1,
        max_bytes: 1 << 20,
        isolation: Isolation::ReadUncommitted,
        followers: FollowerReads::Allowed,
        nearby: Vec::new(),
        memory: Default::default(),
    }
}

/// The values of an answer.
pub fn values(fetched: &FetchedPartition) -> Vec<String> {
    let data = fetched.result.as_ref().unwrap();
    let mut values = Vec::new();
    for piece in &data.records {
        for batch in Batches::new(piece.clone()) {
            let batch = batch.unwrap();
            // The end of a transaction is no value.
            if batch.header().attributes.is_control() {
                continue;
            }
            for record in batch.records(DECOMPRESSED_SIZE_MAX).unwrap() {
                let value = record.unwrap().value.unwrap();
                values.push(String::from_utf8(value.to_vec()).unwrap());
            }
        }
    }
    values
}

/// Reads from the start until there are `count` values.
pub async fn read(node: &Node, at: TopicPartition, count: usize) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    while all.len() < count {
        // An error about the offset would not go away, so the loop waits only for the node's role.
        let request = fetch_request(at, all.len() as i64, Duration::from_secs(20));
        let answer = node.partitions.fetch(request).await;
        match &answer[0].result {
            Ok(_) => all.extend(values(&answer[0])),
            Err(error) if error.code == ErrorCode::NotLeaderOrFollower => {
                node.partitions.wait_until_taken_up(at).await;
            }
            // A follower that has just joined may hold less than its leader.
            Err(error) => panic!("reading: {error:?}"),
        }
    }
    all
}

pub async fn led(node: &Node, at: TopicPartition) {
    node.partitions.wait_for_role(at, PartitionRole::Leader).await;
}
