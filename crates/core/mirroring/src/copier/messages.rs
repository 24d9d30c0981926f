//! The values that a copier exchanges with the source, the local leader and the controller.

use klamm_metadata::mirror::{Skip, SourceEpoch};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_record::{Batch, UnreadableBatch};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, Timestamp, TopicPartition};

/// A partition's leader at the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SourceLeader {
    pub node: NodeId,
    /// -1 if the source does not announce epochs.
    pub epoch: LeaderEpoch,
}

/// A request to the source. It MUST carry the leader's epoch as `current_leader_epoch`, so that no election goes unseen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Query {
    pub leader: SourceLeader,
    pub kind: QueryKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    /// OffsetForLeaderEpoch.
    EpochEnd(LeaderEpoch),
    /// ListOffsets for the earliest offset.
    LogStart,
    /// Fetch with `read_uncommitted`.
    Fetch(Offset),
}

#[derive(Debug)]
pub enum Answer {
    /// Both values are -1 if the source cannot answer.
    EpochEnd {
        epoch: LeaderEpoch,
        end: Offset,
    },
    LogStart(Offset),
    Fetched(Fetched),
    Unreadable(UnreadableBatch),
    Refused(ErrorCode),
}

#[derive(Clone, Debug)]
pub struct Fetched {
    /// When the request was sent.
    pub asked_at: Timestamp,
    /// -1 if the source does not tell.
    pub log_start: Offset,
    pub high_watermark: Offset,
    pub batches: Vec<Batch>,
    /// No earlier partition in the response had records, so the size limit cannot explain an empty answer.
    pub had_room: bool,
}

/// A write to the local leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// The local log end that this write continues.
    pub log_end: Offset,
    pub batches: Vec<Batch>,
    /// The source's log start offset.
    pub log_start: Offset,
    /// The source has no records from `log_end` up to this offset.
    pub skip_to: Option<Offset>,
}

/// State for the controller to store. A report can be repeated.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    pub source_epochs: Vec<SourceEpoch>,
    pub caught_up_at: Option<Timestamp>,
    pub source_end: Option<Offset>,
    pub skipped: Option<Skip>,
    pub failure: Option<Failure>,
}

/// Why a partition can't be copied any further.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("the topic was deleted and created again at the source")]
    Recreated,
    #[error(
        "the source has lost records of its leader epoch {epoch} below offset {end} that the mirror had already \
         fetched, probably in an unclean leader election"
    )]
    Diverged { epoch: LeaderEpoch, end: Offset },
    #[error(
        "the source now has another record at offset {offset} than the one that was copied, probably after an unclean \
         leader election or because the topic was created again"
    )]
    Replaced { offset: Offset },
    #[error(
        "the mirror was behind for longer than delete.retention.ms ({retention_ms}) and the source has compacted its \
         log after offset {end}, so tombstones or transaction markers may be missing; raise \
         delete.retention.ms at the source above the time that the copy needs, and only then copy the topic again"
    )]
    MissedTombstones { end: Offset, retention_ms: i64 },
    #[error("offset {offset} has message format {magic}, but only format 2 (Kafka 0.11 and later) can be mirrored")]
    UnsupportedFormat { offset: Offset, magic: i8 },
    #[error("the source's batches can't be appended: {cause}")]
    Rejected { cause: String },
}

impl Report {
    /// `leader_epoch` is the local one.
    pub fn to_message(&self, key: TopicPartition, leader_epoch: LeaderEpoch) -> MirrorPartitionReport {
        MirrorPartitionReport {
            topic_id: id_bytes(key.topic.as_bytes()),
            partition: key.partition.0,
            leader_epoch: leader_epoch.0,
            source_epochs: self.source_epochs.clone(),
            caught_up_at_ms: self.caught_up_at.map(|at| at.0),
            source_end_offset: self.source_end.map(|end| end.0),
            failure: self.failure.as_ref().map(Failure::to_string),
            seal: None,
            skipped: self.skipped,
            source_recopy_offset: None,
        }
    }
}
