//! The types of requests from a front end to the broker, and of their results. They are independent of Kafka's
//! encoding.
//!
//! The Kafka front end converts its requests to these types, and the results back. Partitions are named by topic id;
//! the front end looks up topic names in the metadata image.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
pub use klamm_partition::{FetchPartition, FetchedData, TierProgress};
pub use klamm_record::AbortedTransaction;
use klamm_record::BadRecord;
use klamm_replication::ReadFrom;
pub use klamm_replication::{Acks, EpochEnd, Isolation, Produced, TransactionVersion};
use klamm_security::Principal;
use klamm_types::{
    ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, PartitionId, ProducerEpoch, ProducerId,
    Sequence, Timestamp, TopicId, TopicPartition,
};

/// One batch for one partition.
#[derive(Clone, Debug)]
pub struct ProduceRequest {
    pub partition: TopicPartition,
    /// The bytes as the client sent them: exactly one batch, or the request is refused.
    pub records: Bytes,
    pub acks: Acks,
    pub timeout: Duration,
    /// The transaction that a transactional batch belongs to.
    pub transaction: Option<Transaction>,
    /// `None` for the broker's own writes, which schema validation does not judge.
    pub sender: Option<Arc<Sender>>,
}

/// The client that sent a batch.
#[derive(Debug, PartialEq, Eq)]
pub struct Sender {
    pub client_id: String,
    pub principal: Principal,
    pub address: IpAddr,
    /// Whether the registry would show this client the schemas of all subjects.
    pub reads_all_schemas: bool,
}

/// A producer's transaction, as a request names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub transactional_id: Arc<str>,
    pub transaction_version: TransactionVersion,
}

/// The clients that a front end prompts to refresh their metadata after another broker has gone silent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PromptedClients {
    None,
    /// The client libraries for which the prompt is known to be harmless.
    #[default]
    Tested,
    All,
}

/// Why a batch was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceError {
    pub error: PartitionError,
    /// The batch's offset if it was appended nevertheless (REQUEST_TIMED_OUT); else `Offset::NONE`.
    pub base_offset: Offset,
    /// The partition's log start, if it belongs to the error; else -1.
    pub log_start_offset: LogStartOffset,
}

impl From<PartitionError> for ProduceError {
    fn from(error: PartitionError) -> Self {
        Self {
            error,
            base_offset: Offset::NONE,
            log_start_offset: LogStartOffset(-1),
        }
    }
}

/// A partition's leader, as far as this broker knows. It is sent with errors, so that clients need not ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderHint {
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
}

/// How many bad records a Produce response names.
pub const RECORD_ERRORS_MAX: usize = 100_000;

/// A record that caused its batch to be refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    pub index: i32,
    pub message: Cow<'static, str>,
}

impl From<BadRecord> for RecordError {
    fn from(bad: BadRecord) -> RecordError {
        RecordError {
            index: bad.index,
            message: bad.fault.message().into(),
        }
    }
}

/// Why one partition's part of a request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionError {
    pub code: ErrorCode,
    /// A sentence for people, if it says more than the code.
    pub message: Option<String>,
    /// Refused records of the batch, in order.
    pub record_errors: Vec<RecordError>,
    /// The leader, if `code` says that this broker does not lead or that the epoch is stale.
    pub leader: Option<LeaderHint>,
}

impl From<ErrorCode> for PartitionError {
    fn from(code: ErrorCode) -> Self {
        Self {
            code,
            message: None,
            record_errors: Vec::new(),
            leader: None,
        }
    }
}

/// One fetch over several partitions.
#[derive(Clone, Debug)]
pub struct FetchRequest {
    pub partitions: Vec<FetchPartition>,
    pub max_wait: Duration,
    /// Answer as soon as this many bytes are available.
    pub min_bytes: usize,
    /// Limit for all partitions together. The first batch is returned whole even if it is larger.
    pub max_bytes: usize,
    pub isolation: Isolation,
    /// Whether a replica that does not lead may answer (Kafka: from version 11 of Fetch on).
    pub followers: FollowerReads,
    /// The brokers in the consumer's rack, to which a leader may redirect the consumer.
    pub nearby: Vec<NodeId>,
    /// The records are charged to this lease, and shrink to fit.
    pub memory: crate::memory::Lease,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FollowerReads {
    Allowed,
    /// Only followers that are in sync may answer.
    InSync,
    Refused,
}

impl From<FollowerReads> for ReadFrom {
    fn from(followers: FollowerReads) -> ReadFrom {
        match followers {
            FollowerReads::Allowed => ReadFrom::AnyReplica,
            FollowerReads::InSync => ReadFrom::InSyncReplica,
            FollowerReads::Refused => ReadFrom::Leader,
        }
    }
}

/// The result for one partition. The results have the order of the request.
#[derive(Clone, Debug)]
pub struct FetchedPartition {
    pub partition: TopicPartition,
    pub result: Result<FetchedData, PartitionError>,
}

/// What ListOffsets asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    Latest,
    Earliest,
    MaxTimestamp,
    EarliestLocal,
    LatestTiered,
    EarliestPendingUpload,
    AtOrAfter(Timestamp),
}

#[derive(Clone, Copy, Debug)]
pub struct ListOffsetRequest {
    pub partition: TopicPartition,
    pub current_leader_epoch: LeaderEpoch,
    pub spec: OffsetSpec,
    pub isolation: Isolation,
    /// Whether a follower may answer (replica id -2, for debugging).
    pub followers: FollowerReads,
}

/// The answer to ListOffsets. All fields are `NONE` if nothing was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub leader_epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug)]
pub struct EpochEndRequest {
    pub partition: TopicPartition,
    pub current_leader_epoch: LeaderEpoch,
    pub leader_epoch: LeaderEpoch,
}

/// A producer that a partition remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ActiveProducer {
    pub id: ProducerId,
    pub epoch: ProducerEpoch,
    /// `NONE` before the first record of this epoch.
    pub last_sequence: Sequence,
    /// When its last batch arrived, by this replica's clock.
    pub last_seen: Timestamp,
    /// The largest timestamp in its last batch; `None` before the first record of this epoch.
    pub last_timestamp: Option<Timestamp>,
    /// -1: it has not ended a transaction in this partition.
    pub coordinator_epoch: i32,
    /// The first offset of its open transaction.
    pub transaction_start: Option<Offset>,
}

/// A request to delete the records of a partition below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeleteRecordsRequest {
    pub partition: TopicPartition,
    /// `None`: the high watermark.
    pub before: Option<Offset>,
    pub timeout: Duration,
}

/// A mirrored partition that is ready for local producers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sealed {
    /// The end of the copied records. The markers of sealing begin here.
    pub copied_end: Offset,
    /// The transactions that were still open at `copied_end`.
    pub aborted: Vec<AbortedTransaction>,
}

/// The status of one replica on this broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionStatus {
    pub partition: TopicPartition,
    pub role: PartitionRole,
    /// According to the newest image.
    pub leader: LeaderHint,
    pub log_start_offset: LogStartOffset,
    pub log_end_offset: Offset,
    /// The leader epoch of the last record; `NONE` if the log is empty.
    pub last_epoch: LeaderEpoch,
    /// A later leader epoch that began with exactly this log.
    pub endorsed_epoch: Option<LeaderEpoch>,
    pub flushed_offset: Offset,
    pub high_watermark: HighWatermark,
    pub size_bytes: u64,
    /// Produce requests that wait for an acknowledgement.
    pub waiting_produces: usize,
    pub isr: Vec<NodeId>,
    pub replicas: usize,
    /// How many in-sync replicas an acknowledgement needs.
    pub min_isr: usize,
    /// On a leader: how far each follower has written; `None` if it has not reported yet.
    pub followers: Vec<(NodeId, Option<Offset>)>,
    /// Bytes that this replica would lose in a power failure.
    pub unflushed_bytes: u64,
}

/// This broker's role in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionRole {
    /// The log is being opened or repaired, or the partition has no leader.
    None,
    Leader,
    Follower,
    /// The disk failed.
    Stopped,
}

/// A shorthand used throughout the broker.
pub fn topic_partition(topic: TopicId, partition: i32) -> TopicPartition {
    TopicPartition {
        topic,
        partition: PartitionId(partition),
    }
}
