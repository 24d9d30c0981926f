//! DescribeLogDirs (35): this broker's data directories and the sizes of the replicas in them. AlterReplicaLogDirs (34):
//! the controller records each replica's target, and the broker then copies the replica there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_broker::backend::DataDirectory;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::image::is_same_path;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::{AlterDirectoriesRequest, DirectoryMove};
use klamm_types::{DirectoryId, ErrorCode, NodeId, TopicPartition};
use klamm_wire::alter_replica_log_dirs_response::{AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult};
use klamm_wire::describe_log_dirs_request::DescribeLogDirsRequest;
use klamm_wire::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use klamm_wire::{AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, named_partition};

use super::controller;
use super::limits::check_partitions;

/// AlterReplicaLogDirs has no timeout field.
const ALTER_TIMEOUT: Duration = Duration::from_secs(25);

type Wanted<'a> = Option<BTreeSet<(&'a str, i32)>>;

/// The usable space of a directory excludes the node's reserve.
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
    let directories = client.local_node().describe_data_directories().await;
    let (image, node, wanted) = (client.image(), client.local_node().node_id(), wanted(&asked));
    let mut file_systems = BTreeSet::new();
    let results = directories.iter().map(|directory| {
        let error = directory.failure.as_ref().map(|_| ErrorCode::KafkaStorageError);
        DescribeLogDirsResult {
            error_code: error.map_or(0, |code| code.code()),
            log_dir: &directory.path,
            topics: topics_in(directory, &image, &wanted),
            total_bytes: in_bytes(directory.total_bytes),
            usable_bytes: in_bytes(directory.usable_bytes),
            is_cordoned: directory.id.is_some_and(|id| image.is_directory_cordoned(node, id)),
            failure: directory.failure.as_deref(),
            saturation_percent: if asked.wants_sharing {
                directory.saturation_percent.into()
            } else {
                0
            },
            shares_file_system: asked.wants_sharing && error.is_none() && !file_systems.insert(directory.file_system),
        }
    });
    request.answer(&DescribeLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    })
}

fn topics_in<'a>(directory: &DataDirectory, image: &'a Image, wanted: &Wanted<'_>) -> Vec<DescribeLogDirsTopic<'a>> {
    let mut topics: BTreeMap<&str, Vec<DescribeLogDirsPartition>> = BTreeMap::new();
    for replica in &directory.replicas {
        // Clients must not see the remaining replicas of a deleted topic.
        let Some(topic) = image.live_topic(replica.partition.topic) else {
            continue;
        };
        let partition = replica.partition.partition.0;
        let is_wanted = |wanted: &BTreeSet<_>| wanted.contains(&(&*topic.name, partition));
        if wanted.as_ref().is_none_or(is_wanted) {
            topics.entry(&topic.name).or_default().push(DescribeLogDirsPartition {
                partition_index: partition,
                partition_size: in_bytes(Some(replica.size_bytes)),
                // Any other log never lags behind its own high watermark.
                offset_lag: in_bytes(replica.future_lag.or(Some(0))),
                is_future_key: replica.future_lag.is_some(),
                tiered_bytes: in_bytes(image.tier_pointer(replica.partition).map(|pointer| pointer.bytes)),
            });
        }
    }
    let topics = topics.into_iter();
    topics
        .map(|(name, partitions)| DescribeLogDirsTopic { name, partitions })
        .collect()
}

/// Unknown values are sent as -1.
fn in_bytes(known: Option<u64>) -> i64 {
    known.map_or(-1, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
}

/// The requested partitions; `None` means all.
fn wanted<'a>(asked: &DescribeLogDirsRequest<'a>) -> Wanted<'a> {
    let topics = asked.topics.as_ref()?.iter();
    let partitions = topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic, *partition)));
    Some(partitions.collect())
}

pub(crate) async fn alter_directories(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AlterReplicaLogDirsRequest<'_> = request.decode(&body)?;
    let named = asked.dirs.iter().flat_map(|directory| &directory.topics);
    check_partitions(named.map(|topic| (topic.name, topic.partitions.len())))?;
    let permitted = client.access().check(Operation::Alter, Resource::Cluster);
    let (image, own) = (client.image(), client.local_node().describe_data_directories().await);
    // If a request names a partition twice, the last directory counts.
    let (mut entries, mut targets) = (Vec::new(), BTreeMap::new());
    for directory in &asked.dirs {
        let found = permitted.and_then(|()| find(&own, directory.path));
        for topic in &directory.topics {
            let checked = topic.partitions.iter().map(|&number| {
                let id = found?;
                let key = named_partition(&image, topic.name, number);
                let key = key.map_err(|_| ErrorCode::UnknownTopicOrPartition)?;
                targets.insert(key, id);
                Ok::<_, ErrorCode>(key)
            });
            entries.push((topic, checked.collect::<Vec<_>>()));
        }
    }
    let codes = if own.len() > 1 && image.has_storage() && !targets.is_empty() {
        submit(client, &image, &targets).await
    } else {
        let node = client.local_node().node_id();
        let code = |(&key, &id)| (key, check_in_place(&image, (node, own.len()), key, id).code());
        targets.iter().map(code).collect()
    };
    // A topic has one result, even if its partitions go to several directories.
    let mut by_topic: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for (topic, checked) in entries {
        for (&partition_index, key) in topic.partitions.iter().zip(checked) {
            by_topic
                .entry(topic.name)
                .or_default()
                .push(AlterReplicaLogDirPartitionResult {
                    partition_index,
                    error_code: key.map_or_else(|code| code.code(), |key| codes[&key]),
                });
        }
    }
    let results = by_topic
        .into_iter()
        .map(|(topic_name, partitions)| AlterReplicaLogDirTopicResult { topic_name, partitions });
    request.answer(&AlterReplicaLogDirsResponse {
        results: results.collect(),
        ..Default::default()
    })
}

fn find(own: &[DataDirectory], path: &str) -> Result<DirectoryId, ErrorCode> {
    let directory = own.iter().find(|directory| is_same_path(&directory.path, path));
    let directory = directory.ok_or(ErrorCode::LogDirNotFound)?;
    let working = directory.id.filter(|_| directory.failure.is_none());
    working.ok_or(ErrorCode::KafkaStorageError)
}

/// Returns an error code for each target.
async fn submit(
    client: &Client,
    image: &Image,
    targets: &BTreeMap<TopicPartition, DirectoryId>,
) -> BTreeMap<TopicPartition, i16> {
    let node = client.local_node().node_id();
    let moves = targets.iter().map(|(key, directory)| DirectoryMove {
        topic_id: id_bytes(key.topic.as_bytes()),
        partition: key.partition.0,
        directory: id_bytes(directory.as_bytes()),
        id: 0,
    });
    let request = AlterDirectoriesRequest {
        broker: node.0,
        broker_epoch: image.broker(node).map_or(-1, |broker| broker.epoch.0),
        moves: moves.collect(),
    };
    let reply = controller::submit(client, request, ALTER_TIMEOUT).await;
    let code = |index: usize| match &reply {
        Ok(reply) if reply.error_code != 0 => code_number(reply.error_code),
        Ok(reply) => match reply.partitions.get(index) {
            Some(result) => code_number(result.error_code),
            None => controller::wrong_reply().code.code(),
        },
        Err(error) => error.code.code(),
    };
    targets
        .keys()
        .enumerate()
        .map(|(index, &key)| (key, code(index)))
        .collect()
}

/// The answer of a broker that cannot move replicas: it has one directory, or the cluster's metadata level is too low.
/// Kafka's tool retries after REPLICA_NOT_AVAILABLE until a reassignment has brought the replica to this broker.
fn check_in_place(
    image: &Image,
    (node, directories): (NodeId, usize),
    key: TopicPartition,
    id: DirectoryId,
) -> ErrorCode {
    match image
        .partition(key.topic, key.partition)
        .and_then(|state| state.directory_of(node))
    {
        Some(current) if directories == 1 || current == id => ErrorCode::None,
        Some(_) => ErrorCode::UnsupportedVersion,
        None if image.is_cordoned(node) => ErrorCode::InvalidReplicaAssignment,
        None => ErrorCode::ReplicaNotAvailable,
    }
}
