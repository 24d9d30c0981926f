//! The cluster as a whole: its brokers, their API versions and data directories, and the controller quorum.

use std::collections::BTreeSet;

use klamm_types::{DirectoryId, NodeId, Offset, PartitionId, Timestamp};
use klamm_wire::add_raft_voter_request::Listener;
use klamm_wire::describe_quorum_request::{PartitionData, TopicData};
use klamm_wire::describe_quorum_response::ReplicaState;
use klamm_wire::{
    AddRaftVoterRequest, ApiKey, DescribeClusterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest,
    UnregisterControllerRequest, VersionRange,
};

use super::{Admin, AdminError, Disk, Kind, accept, decode, failed, refused, required};
use crate::consumer::TopicPartition;
use crate::metadata::node;

/// The cluster and its brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterDescription {
    pub cluster_id: String,
    /// The broker for administrative requests. In newer Kafka clusters this can be any broker.
    pub controller: Option<NodeId>,
    pub brokers: Vec<ClusterBroker>,
}

/// A broker of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterBroker {
    pub id: NodeId,
    pub host: String,
    pub port: i32,
    pub rack: Option<String>,
    /// Registered, but not serving requests.
    pub fenced: bool,
}

impl Admin {
    /// The cluster's id and its brokers, including fenced ones if the cluster reports them.
    ///
    /// # Errors
    /// The cluster can't be reached, or does not support the request (Kafka before 2.8).
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, AdminError> {
        let request = DescribeClusterRequest {
            include_fenced_brokers: true,
            ..Default::default()
        };
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = decode::<DescribeClusterRequest>(&reply)?;
        accept("describing the cluster", response.error_code, response.error_message)?;
        let brokers = response.brokers.iter().map(|broker| ClusterBroker {
            id: NodeId(broker.broker_id),
            host: broker.host.to_owned(),
            port: broker.port,
            rack: broker.rack.map(str::to_owned),
            fenced: broker.is_fenced,
        });
        Ok(ClusterDescription {
            cluster_id: response.cluster_id.to_owned(),
            controller: node(response.controller_id),
            brokers: brokers.collect(),
        })
    }
}

/// Kafka's name of the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// The quorum as reported by its leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    /// The active controller.
    pub leader: Option<NodeId>,
    pub leader_epoch: i32,
    /// The end of the committed part of the metadata log.
    pub high_watermark: Offset,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
    /// The addresses of the controllers, if the cluster reports them.
    pub nodes: Vec<QuorumNode>,
}

/// One copy of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    pub node: NodeId,
    pub directory: DirectoryId,
    /// -1 if unknown.
    pub log_end_offset: Offset,
    pub last_fetch: Timestamp,
    pub last_caught_up: Timestamp,
}

/// A controller's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumNode {
    pub node: NodeId,
    /// `NAME://HOST:PORT`
    pub listeners: Vec<String>,
}

/// A controller that should become a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    pub node: NodeId,
    /// Zero to let the node supply its own.
    pub directory: DirectoryId,
    pub host: String,
    pub port: u16,
}

impl Admin {
    /// Describes the controller quorum.
    ///
    /// # Errors
    /// There is currently no active controller, or the cluster can't be reached.
    pub async fn describe_quorum(&self) -> Result<QuorumDescription, AdminError> {
        let asked = PartitionData { partition_index: 0 };
        let topic = TopicData {
            topic_name: METADATA_TOPIC,
            partitions: vec![asked],
        };
        let request = DescribeQuorumRequest { topics: vec![topic] };
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = decode::<DescribeQuorumRequest<'_>>(&reply)?;
        let what = "describing the quorum";
        accept(what, response.error_code, response.error_message)?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        let partition = required(partition, ApiKey::DescribeQuorum, METADATA_TOPIC)?;
        accept(what, partition.error_code, partition.error_message)?;
        let nodes = response.nodes.iter().map(|node| {
            let listeners = node.listeners.iter();
            let show = listeners.map(|listener| format!("{}://{}:{}", listener.name, listener.host, listener.port));
            QuorumNode {
                node: NodeId(node.node_id),
                listeners: show.collect(),
            }
        });
        Ok(QuorumDescription {
            leader: node(partition.leader_id),
            leader_epoch: partition.leader_epoch,
            high_watermark: Offset(partition.high_watermark),
            voters: partition.current_voters.iter().map(replica).collect(),
            observers: partition.observers.iter().map(replica).collect(),
            nodes: nodes.collect(),
        })
    }

    /// Makes a running controller a voter. Returns when the new set of voters is committed.
    ///
    /// # Errors
    /// It is a voter already (`DUPLICATE_VOTER`), it can't be reached, or the quorum has no majority.
    pub async fn add_voter(&self, voter: &Voter) -> Result<(), AdminError> {
        let listener = Listener {
            name: "CONTROLLER",
            host: &voter.host,
            port: voter.port,
        };
        let cluster = self.client.cluster();
        let request = AddRaftVoterRequest {
            cluster_id: cluster.cluster_id.as_deref(),
            timeout_ms: self.timeout_ms(),
            voter_id: voter.node.0,
            voter_directory_id: voter.directory.0,
            listeners: vec![listener],
            ..Default::default()
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<AddRaftVoterRequest<'_>>(&reply)?;
        accept(
            &format!("adding voter {}", voter.node),
            response.error_code,
            response.error_message,
        )
    }

    /// Drops a controller that is no longer a voter from the quorum's observers. A running controller joins again.
    ///
    /// # Errors
    /// The node is a voter (`INVALID_REQUEST`), the cluster is too old, or the quorum has no majority.
    pub async fn unregister_controller(&self, node: NodeId) -> Result<(), AdminError> {
        let request = UnregisterControllerRequest { controller_id: node.0 };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<UnregisterControllerRequest>(&reply)?;
        accept(
            &format!("unregistering controller {node}"),
            response.error_code,
            response.error_message,
        )
    }

    /// Removes a voter from the quorum.
    ///
    /// # Errors
    /// There is no such voter (`VOTER_NOT_FOUND`), or the quorum has no majority.
    pub async fn remove_voter(&self, node: NodeId, directory: DirectoryId) -> Result<(), AdminError> {
        let cluster = self.client.cluster();
        let request = RemoveRaftVoterRequest {
            cluster_id: cluster.cluster_id.as_deref(),
            voter_id: node.0,
            voter_directory_id: directory.0,
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<RemoveRaftVoterRequest<'_>>(&reply)?;
        accept(
            &format!("removing voter {node}"),
            response.error_code,
            response.error_message,
        )
    }
}

fn replica(state: &ReplicaState) -> QuorumReplica {
    QuorumReplica {
        node: NodeId(state.replica_id),
        directory: DirectoryId(state.replica_directory_id),
        log_end_offset: Offset(state.log_end_offset),
        last_fetch: Timestamp(state.last_fetch_timestamp),
        last_caught_up: Timestamp(state.last_caught_up_timestamp),
    }
}

/// A data directory of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirDescription {
    /// The absolute path on the broker's machine.
    pub path: String,
    /// Size of its file system in bytes. Kafka before 3.3 does not report it.
    pub total_bytes: Option<u64>,
    /// Free bytes of its file system.
    pub usable_bytes: Option<u64>,
    pub replicas: Vec<LogDirReplica>,
}

/// A replica in a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    pub topic: String,
    pub partition: PartitionId,
    /// Total size of its segments in bytes.
    pub size_bytes: u64,
}

impl Admin {
    /// The data directories of a broker, with their replicas. [`Admin::describe_disks`] also lists failed directories.
    ///
    /// # Errors
    /// The broker can't be reached, or one of its directories has failed (`KAFKA_STORAGE_ERROR`).
    pub async fn describe_log_dirs(&self, broker: NodeId) -> Result<Vec<LogDirDescription>, AdminError> {
        log_dirs(self.describe_disks(broker).await?)
    }

    /// Like [`Admin::describe_log_dirs`], with the replicas of these partitions only.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::{NodeId, TopicPartition};
    ///
    /// let partitions = [TopicPartition::new("orders", 0)].into();
    /// for directory in client.admin().describe_log_dirs_of(NodeId(1), &partitions).await? {
    ///     println!("{}: {:?}", directory.path, directory.replicas);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`Admin::describe_log_dirs`].
    pub async fn describe_log_dirs_of(
        &self,
        broker: NodeId,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<Vec<LogDirDescription>, AdminError> {
        log_dirs(self.describe_disks_of(broker, partitions).await?)
    }
}

fn log_dirs(disks: Vec<Disk>) -> Result<Vec<LogDirDescription>, AdminError> {
    let describe = |disk: Disk| {
        if let Some(failure) = disk.failure {
            let what = format!("describing log directories: {}", disk.path);
            return Err(refused(&what, failure.code, None));
        }
        let replicas = disk.replicas.iter().chain(&disk.future_replicas);
        let replicas = replicas.map(|replica| LogDirReplica {
            topic: replica.partition.topic.to_string(),
            partition: replica.partition.partition,
            size_bytes: replica.bytes,
        });
        Ok(LogDirDescription {
            replicas: replicas.collect(),
            path: disk.path,
            total_bytes: disk.total_bytes,
            usable_bytes: disk.usable_bytes,
        })
    };
    disks.into_iter().map(describe).collect()
}

/// An API that a broker supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiVersions {
    /// Kafka's key of the API.
    pub key: i16,
    /// The API's name, if this client knows it.
    pub name: Option<&'static str>,
    pub min: i16,
    pub max: i16,
    /// The version that this client uses with the broker. `None` if they have none in common.
    pub used: Option<i16>,
}

impl Admin {
    /// The APIs that a broker supports, in order of their keys.
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// let apis = client.admin().api_versions(klamm_client::NodeId(1)).await?;
    /// for api in &apis {
    ///     println!("{}: {} to {}", api.name.unwrap_or("unknown"), api.min, api.max);
    /// }
    /// # assert!(!apis.is_empty());
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The broker is unknown or can't be reached.
    pub async fn api_versions(&self, node: NodeId) -> Result<Vec<ApiVersions>, AdminError> {
        self.client.known_cluster().await?;
        let connection = self.client.connection(node).await;
        let connection = connection.map_err(failed(ApiKey::ApiVersions))?;
        let versions = connection.versions();
        let entry = |(key, range): (i16, VersionRange)| {
            let known = ApiKey::from_code(key);
            ApiVersions {
                key,
                name: known.map(ApiKey::name),
                min: range.min,
                max: range.max,
                used: known.and_then(|known| versions.choose(known)),
            }
        };
        Ok(versions.ranges().map(entry).collect())
    }
}
