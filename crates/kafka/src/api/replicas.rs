//! DescribeLogDirs (35): this broker's data directory and the sizes of the replicas in it. ListPartitionReassignments
//! (46): replicas that move between brokers.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::access::Operation;
use klamm_wire::describe_log_dirs_request::DescribeLogDirsRequest;
use klamm_wire::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_wire::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::limits::check_partitions;

/// A node has one data directory. Its usable space excludes the node's reserve.
pub(crate) async fn describe_directory(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeLogDirsRequest<'_> = request.decode(&body)?;
    let named = asked.topics.iter().flatten();
    check_partitions(named.map(|topic| (topic.topic, topic.partitions.len())))?;
    if let Err(code) = client.access().check(Operation::Describe, Resource::Cluster) {
        return request.answer(&DescribeLogDirsResponse {
            error_code: code.code(),
            ..Default::default()
        });
    }
    let directory = client.local_node().describe_data_directory().await;
    let image = client.image();
    let wanted = wanted(&asked);
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replica in &directory.replicas {
        // The files of a deleted topic remain for a moment, but its name is no longer known.
        let Some(topic) = image.topic(replica.partition.topic) else {
            continue;
        };
        let partition = replica.partition.partition.0;
        let is_wanted = |wanted: &BTreeSet<_>| wanted.contains(&(&*topic.name, partition));
        if wanted.as_ref().is_none_or(is_wanted) {
            topics.entry(&topic.name).or_default().push(DescribeLogDirsPartition {
                partition_index: partition,
                partition_size: in_bytes(Some(replica.size_bytes)),
                // The lag of the log behind its own high watermark, which is always 0.
                offset_lag: 0,
                is_future_key: false,
            });
        }
    }
    let topics = topics
        .into_iter()
        .map(|(name, partitions)| DescribeLogDirsTopic { name, partitions });
    request.answer(&DescribeLogDirsResponse {
        results: vec![DescribeLogDirsResult {
            log_dir: &directory.path,
            topics: topics.collect(),
            total_bytes: in_bytes(directory.total_bytes),
            usable_bytes: in_bytes(directory.usable_bytes),
            ..Default::default()
        }],
        ..Default::default()
    })
}

/// Unknown values are sent as -1.
fn in_bytes(known: Option<u64>) -> i64 {
    known.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// The requested partitions; `None` means all.
fn wanted<'a>(asked: &DescribeLogDirsRequest<'a>) -> Option<BTreeSet<(&'a str, i32)>> {
    let topics = asked.topics.as_ref()?.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic, *partition)));
    Some(partitions.collect())
}

/// Klamm does not move replicas, so the list is empty, whoever asks. Tools request it when they describe a topic.
pub(crate) fn list_moves(request: &Request) -> Answer {
    let body = request.body();
    let _: ListPartitionReassignmentsRequest<'_> = request.decode(&body)?;
    request.answer(&ListPartitionReassignmentsResponse::default())
}
