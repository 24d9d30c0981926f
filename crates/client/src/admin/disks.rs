//! The data directories of a broker, including failed ones and the copies of moves between directories.

use std::collections::BTreeSet;

use klamm_types::{ErrorCode, NodeId};
use klamm_wire::DescribeLogDirsRequest;
use klamm_wire::describe_log_dirs_request::DescribableLogDirTopic;
use klamm_wire::describe_log_dirs_response::DescribeLogDirsResult;

use super::{Admin, AdminError, accept, decode};
use crate::consumer::TopicPartition;
use crate::error::code_from_wire;

/// A data directory of a broker, which usually has a disk to itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Disk {
    /// The absolute path on the broker's machine.
    pub path: String,
    /// `None` while the directory works.
    pub failure: Option<DiskFailure>,
    /// The directory takes no new replicas.
    pub cordoned: bool,
    /// The size of the directory's file system. Kafka before 3.3 does not report it.
    pub total_bytes: Option<u64>,
    pub usable_bytes: Option<u64>,
    /// An earlier directory of the broker is on the same file system. Only Klamm reports this.
    pub shares_file_system: bool,
    /// The share of roughly the last minute in which writes waited 10 ms or more for the disk. Only Klamm reports this.
    pub saturation_percent: u8,
    pub replicas: Vec<DiskReplica>,
    /// The unfinished copies of replicas that are moving here from the broker's other directories.
    pub future_replicas: Vec<DiskReplica>,
}

/// Why a directory is offline.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskFailure {
    pub code: ErrorCode,
    pub reason: String,
}

/// A replica in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DiskReplica {
    pub partition: TopicPartition,
    /// The size of the replica's segments.
    pub bytes: u64,
    /// The size of the partition in the bucket. Only Klamm reports it, once a tiered partition has uploaded.
    pub tiered_bytes: Option<u64>,
    /// For a future replica, the number of offsets that are left to copy.
    pub offset_lag: u64,
}

impl Admin {
    /// The data directories of a broker with all their replicas. A failed directory is listed, and is no error.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// for disk in client.admin().describe_disks(klamm_client::NodeId(1)).await? {
    ///     println!("{}: {} replicas, {:?}", disk.path, disk.replicas.len(), disk.failure);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker can't be reached, or the user may not describe the cluster.
    pub async fn describe_disks(&self, broker: NodeId) -> Result<Vec<Disk>, AdminError> {
        self.disks(broker, None).await
    }

    /// Like [`Admin::describe_disks`], with the replicas of these partitions only.
    ///
    /// # Errors
    /// As for [`Admin::describe_disks`].
    pub async fn describe_disks_of(
        &self,
        broker: NodeId,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<Vec<Disk>, AdminError> {
        let mut topics: Vec<DescribableLogDirTopic<'_>> = Vec::new();
        for key in partitions {
            match topics.last_mut().filter(|last| *last.topic == *key.topic) {
                Some(topic) => topic.partitions.push(key.partition.0),
                None => topics.push(DescribableLogDirTopic {
                    topic: &key.topic,
                    partitions: vec![key.partition.0],
                }),
            }
        }
        self.disks(broker, Some(topics)).await
    }

    async fn disks(
        &self,
        broker: NodeId,
        topics: Option<Vec<DescribableLogDirTopic<'_>>>,
    ) -> Result<Vec<Disk>, AdminError> {
        let request = DescribeLogDirsRequest {
            topics,
            wants_sharing: true,
        };
        let reply = self.call_node(broker, &request).await?;
        let response = decode::<DescribeLogDirsRequest<'_>>(&reply)?;
        accept("describing log directories", response.error_code, None)?;
        Ok(response.results.iter().map(Disk::from_wire).collect())
    }
}

impl DiskReplica {
    /// A complete replica of a partition that is not tiered.
    pub fn new(partition: TopicPartition, bytes: u64) -> DiskReplica {
        DiskReplica {
            partition,
            bytes,
            tiered_bytes: None,
            offset_lag: 0,
        }
    }
}

impl Disk {
    /// Whether writes have queued for the disk during at least half of the last minute.
    pub fn is_saturated(&self) -> bool {
        self.saturation_percent >= 50
    }

    /// The total and the usable bytes of one broker's working directories. A file system counts once. `None` if no
    /// directory reports them.
    pub fn space_of(disks: &[Disk]) -> Option<(u64, u64)> {
        let counted = disks
            .iter()
            .filter(|disk| disk.failure.is_none() && !disk.shares_file_system);
        let spaces = counted.filter_map(|disk| disk.total_bytes.zip(disk.usable_bytes));
        spaces.reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1.saturating_add(one.1)))
    }

    fn from_wire(found: &DescribeLogDirsResult<'_>) -> Disk {
        let known = |number: i64| u64::try_from(number).ok();
        let code = code_from_wire(found.error_code);
        let mut disk = Disk {
            path: found.log_dir.to_owned(),
            failure: code.is_error().then(|| DiskFailure {
                code,
                reason: found.failure.unwrap_or(code.sentence()).to_owned(),
            }),
            cordoned: found.is_cordoned,
            total_bytes: known(found.total_bytes),
            usable_bytes: known(found.usable_bytes),
            shares_file_system: found.shares_file_system,
            saturation_percent: u8::try_from(found.saturation_percent).unwrap_or(0),
            ..Disk::default()
        };
        for topic in &found.topics {
            for partition in &topic.partitions {
                let replica = DiskReplica {
                    partition: TopicPartition::new(topic.name, partition.partition_index),
                    bytes: known(partition.partition_size).unwrap_or(0),
                    tiered_bytes: known(partition.tiered_bytes),
                    offset_lag: known(partition.offset_lag).unwrap_or(0),
                };
                if partition.is_future_key {
                    disk.future_replicas.push(replica);
                } else {
                    disk.replicas.push(replica);
                }
            }
        }
        disk
    }

    /// The size of the replicas, without future ones.
    pub fn bytes(&self) -> u64 {
        self.replicas.iter().fold(0, |sum, one| sum.saturating_add(one.bytes))
    }
}
