//! Responses of a group coordinator, independent of their encoding: one variant per [`crate::Call`], but
//! TxnOffsetCommit is answered like OffsetCommit.

use bytes::Bytes;
use klamm_sharing::{StoreError, StoreReply};
use klamm_types::{ErrorCode, TopicId};

use crate::call::{Client, PartitionsByTopic, TopicOf};
use crate::{resets, share, streams};

/// The answer to one call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Join(Box<Joined>),
    Sync(Synced),
    Heartbeat(ErrorCode),
    Leave(Left),
    ConsumerHeartbeat(Box<ConsumerHeartbeatReply>),
    CommitOffsets(Vec<CommittedTopic>),
    FetchOffsets(FetchedOffsets),
    DeleteOffsets(DeletedOffsets),
    ListGroups(Vec<ListedGroup>),
    DescribeGroup(Box<DescribedGroup>),
    DescribeConsumerGroup(Box<DescribedConsumerGroup>),
    DeleteGroup(ErrorCode),
    EndTransaction(ErrorCode),
    LastMarker(u64),
    Share(Box<Result<share::Response, share::Refusal>>),
    ShareStore(Result<StoreReply, StoreError>),
    StreamsHeartbeat(Box<Result<streams::HeartbeatReply, streams::Refusal>>),
    StoreStreamsDescription(Result<(), streams::Refusal>),
    DescribeStreamsGroup(Box<Result<streams::Described, streams::Refusal>>),
    UndoReset(Box<Result<resets::Described, share::Refusal>>),
}

/// JoinGroup. On an error: generation -1, no protocol, no leader, no members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Joined {
    pub error: ErrorCode,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: String,
    pub skip_assignment: bool,
    pub member: String,
    /// Only filled in for the leader.
    pub members: Vec<JoinedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinedMember {
    pub member: String,
    pub instance: Option<String>,
    pub metadata: Bytes,
}

/// SyncGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synced {
    pub error: ErrorCode,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub assignment: Bytes,
}

/// LeaveGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Left {
    pub error: ErrorCode,
    pub members: Vec<LeftMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftMember {
    pub member: String,
    pub instance: Option<String>,
    pub error: ErrorCode,
}

/// ConsumerGroupHeartbeat. On an error: no member, epoch 0, interval 0, no assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeatReply {
    pub error: ErrorCode,
    pub message: Option<String>,
    pub member: Option<String>,
    pub member_epoch: i32,
    pub heartbeat_interval_ms: i32,
    /// `None`: unchanged since the last answer.
    pub assignment: Option<PartitionsByTopic>,
}

/// One topic of OffsetCommit.
pub type CommittedTopic = TopicOf<(i32, ErrorCode)>;

/// OffsetFetch of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedOffsets {
    pub error: ErrorCode,
    pub topics: Vec<FetchedTopic>,
}

pub type FetchedTopic = TopicOf<FetchedPartition>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchedPartition {
    pub partition: i32,
    /// -1 if no offset is committed.
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
    pub error: ErrorCode,
}

/// OffsetDelete: one error for the whole request, or one per partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletedOffsets {
    pub error: ErrorCode,
    pub topics: Vec<(String, Vec<(i32, ErrorCode)>)>,
}

/// One group of ListGroups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedGroup {
    pub group: String,
    pub protocol_type: String,
    pub state: String,
    /// `classic`, `consumer`, `share` or `streams`.
    pub kind: String,
}

/// DescribeGroups, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedGroup {
    /// GROUP_ID_NOT_FOUND with state `Dead`; the front end leaves the error out in versions before 6.
    pub error: ErrorCode,
    pub message: Option<String>,
    pub group: String,
    pub state: String,
    pub protocol_type: String,
    pub protocol: String,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: String,
    pub instance: Option<String>,
    pub client: Client,
    pub metadata: Bytes,
    pub assignment: Bytes,
}

/// ConsumerGroupDescribe, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    pub error: ErrorCode,
    pub message: Option<String>,
    pub group: String,
    pub state: String,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: String,
    pub members: Vec<DescribedConsumerMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedConsumerMember {
    pub member: String,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub member_epoch: i32,
    pub client: Client,
    pub subscribed_names: Vec<String>,
    pub subscribed_regex: Option<String>,
    pub assignment: NamedPartitions,
    pub target: NamedPartitions,
    pub kind: MemberKind,
}

/// Which protocol a member of a KIP-848 group speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberKind {
    Classic,
    Consumer,
}

/// Partitions with the names of their topics, sorted by topic id.
pub type NamedPartitions = Vec<(TopicId, String, Vec<i32>)>;
