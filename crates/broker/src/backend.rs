//! The interface between a front end and the broker: what a front end may request, and what the broker must guarantee.
//!
//! The trait is object safe, so that a front end is compiled once and its tests can provide a broker of their own. It
//! uses the types of [`crate::api`] and of the metadata, and knows nothing of Kafka's encoding, connections or
//! listeners.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::ListedGroup;
use klamm_coordinator::{Call, Reply};
use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};
use klamm_trace::Tracer;
use klamm_types::{
    ClusterId, DirectoryId, ErrorCode, LogStartOffset, NodeId, Offset, ProducerId, Timestamp, TopicPartition,
};

use crate::api::{
    DeleteRecordsRequest, EpochEnd, EpochEndRequest, FetchRequest, FetchedPartition, ListOffsetRequest, ListedOffset,
    PartitionError, ProduceError, ProduceRequest, Produced,
};
use crate::transactional::Transactional;

/// The outcome of one append. It resolves when the batch is acknowledged at the requested level, refused, or timed out.
/// Dropping it does not cancel the append.
pub type ProduceTicket = BoxFuture<'static, Result<Produced, ProduceError>>;

/// What a front end needs from a broker.
///
/// ```text
///   produce(a) ─ready─► produce(b) ─ready─►      order of the log: a, b
///        └─ ticket a ········ acknowledged       tickets resolve in any order;
///        └────────────── ticket b ·········      the front end answers in its own order
/// ```
pub trait Backend: Transactional + Send + Sync + 'static {
    /// This node's id.
    fn node_id(&self) -> NodeId;

    /// The cluster that this node belongs to.
    fn cluster_id(&self) -> ClusterId;

    /// The metadata as this broker has applied it. MUST be cheap. MUST NOT show this broker as a partition's new leader
    /// before this broker accepts writes for the partition.
    fn image(&self) -> Arc<Image>;

    /// Waits until [`Backend::image`] contains more than the entry `index`. This may never happen, so the caller limits
    /// the wait.
    fn newer_image(&self, _index: u64) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }

    /// Creates the spans of traced requests.
    fn tracer(&self) -> Tracer {
        Tracer::off()
    }

    /// The settings of this node's process, in the order of their reference.
    fn node_settings(&self) -> Vec<NodeSetting>;

    /// Where this node keeps its replicas, and how large they are, ordered by topic id and partition.
    fn describe_data_directory(&self) -> BoxFuture<'static, DataDirectory>;

    /// Queues a batch. The outer future resolves when the batch is in the partition's queue; it waits while the queue
    /// is full. If the outer futures of two batches for one partition are awaited one after the other, the batches MUST
    /// be appended in that order. The front end has checked only that the topic exists; the broker checks leadership,
    /// size, checksum, format, sequences and the in-sync replicas. The ticket MUST resolve within the request's timeout
    /// (REQUEST_TIMED_OUT) or when leadership is lost.
    fn produce(&self, request: ProduceRequest) -> BoxFuture<'static, ProduceTicket>;

    /// Reads records. MUST return a result for every partition, in the order of the request. Waits up to `max_wait` for
    /// `min_bytes`, but not if a partition has an error or a diverging log, or the request names no partition. Dropping
    /// the future ends the wait and frees what it held.
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchedPartition>>;

    /// Looks up one offset.
    fn list_offset(&self, request: ListOffsetRequest) -> BoxFuture<'static, Result<ListedOffset, PartitionError>>;

    /// Where a leader epoch ended.
    fn epoch_end(&self, request: EpochEndRequest) -> BoxFuture<'static, Result<EpochEnd, PartitionError>>;

    /// Deletes the records of a partition below an offset. Resolves with the low watermark when every live replica has
    /// the new log start on its disk. REQUEST_TIMED_OUT if that takes longer than the timeout; the records may be
    /// deleted all the same.
    fn delete_records(
        &self,
        request: DeleteRecordsRequest,
    ) -> BoxFuture<'static, Result<LogStartOffset, PartitionError>>;

    /// Sends a request to the active controller, wherever it is. Resolves when the reply is committed and this broker's
    /// image shows it (for a new topic: when its leaders have taken up their partitions). If the outcome is unknown
    /// after `timeout`, the result is REQUEST_TIMED_OUT. The result MUST NOT be NOT_CONTROLLER, and the reply MUST be
    /// of the request's kind. Dropping the future does not cancel the request.
    fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<controller_reply::Reply, RequestError>>;

    /// A producer id that the cluster has never given before and never gives again. COORDINATOR_LOAD_IN_PROGRESS while
    /// this broker waits for a block of ids.
    fn allocate_producer_id(&self) -> BoxFuture<'static, Result<ProducerId, ErrorCode>>;

    /// The broker that coordinates a group; COORDINATOR_NOT_AVAILABLE while there is none.
    fn locate_group(&self, group: &str) -> Result<NodeId, ErrorCode>;

    /// Sends a call to the group's coordinator. Resolves when the coordinator's decision is committed. NOT_COORDINATOR
    /// if another broker coordinates the group, COORDINATOR_LOAD_IN_PROGRESS while the coordinator loads,
    /// COORDINATOR_NOT_AVAILABLE if the outcome is unknown. A call that waits for other members resolves when they have
    /// joined. Dropping the future does not cancel the call.
    fn coordinate(&self, call: Call) -> BoxFuture<'static, Result<Reply, ErrorCode>>;

    /// The groups that this broker coordinates, ordered by name.
    fn list_groups(&self, filter: ListGroups) -> BoxFuture<'static, Result<Vec<ListedGroup>, ErrorCode>>;

    /// The controller quorum, as its leader sees it. The error is retriable while there is no leader.
    fn describe_quorum(&self) -> BoxFuture<'static, Result<QuorumDescription, RequestError>>;

    /// Adds a voter to the controller quorum, or removes one. Resolves when the new set is committed.
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), RequestError>>;
}

/// One setting of this node, as DescribeConfigs shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeSetting {
    pub name: String,
    /// `None` if the value must not be shown.
    pub value: Option<String>,
    pub default: Option<String>,
    pub kind: SettingKind,
    pub documentation: String,
}

/// A directory with the replicas in it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DataDirectory {
    /// The absolute path, for people and tools.
    pub path: String,
    /// The size of its disk.
    pub total_bytes: Option<u64>,
    /// Free space there, without the reserve.
    pub usable_bytes: Option<u64>,
    pub replicas: Vec<StoredReplica>,
}

/// One replica on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredReplica {
    pub partition: TopicPartition,
    /// The size of all segments together.
    pub size_bytes: u64,
}

/// The type of a setting, in Kafka's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SettingKind {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Password,
}

/// The controller quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    pub leader: Option<NodeId>,
    pub leader_epoch: i32,
    /// The end of the committed entries in the metadata log.
    pub high_watermark: Offset,
    pub voters: Vec<QuorumReplica>,
    pub observers: Vec<QuorumReplica>,
    pub nodes: Vec<QuorumNode>,
}

/// One copy of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    pub node: NodeId,
    pub directory: DirectoryId,
    /// `Offset::NONE` if it is unknown.
    pub log_end_offset: Offset,
    /// `Timestamp::NONE` for the leader itself, and if it is unknown.
    pub last_fetch: Timestamp,
    pub last_caught_up: Timestamp,
}

/// The addresses of a controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumNode {
    pub node: NodeId,
    pub listeners: Vec<Endpoint>,
}

/// A named address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub name: String,
    pub host: String,
    pub port: u16,
}

/// A change to the set of voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoterChange {
    Add {
        node: NodeId,
        directory: DirectoryId,
        listeners: Vec<Endpoint>,
        timeout: Duration,
    },
    Remove {
        node: NodeId,
        directory: DirectoryId,
    },
}

/// Why a whole request failed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("asking the controller quorum: {code}: {message}")]
pub struct RequestError {
    pub code: ErrorCode,
    /// A sentence for people; may be empty if the code says enough.
    pub message: String,
}

impl From<ErrorCode> for RequestError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: code.sentence().to_owned(),
        }
    }
}
