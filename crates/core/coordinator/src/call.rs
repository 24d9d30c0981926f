//! Requests to a group coordinator, independent of their encoding: one variant per API.
//!
//! The front end hides the versions of the protocol, except where the meaning differs by version; those fields say so.
//! Nothing is validated here: that is part of the decision.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::{ProducerId, TopicId};

use crate::batch::{Marker, Producer};
use crate::transactions::TransactionVersion;
use crate::{resets, share, streams};

/// Identifies a call until it is answered; the caller of this crate uses each id once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// The client, as it is shown when members are described.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Client {
    pub id: String,
    /// `/127.0.0.1`
    pub host: String,
}

/// One request to the coordinator of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Join(Box<Join>),
    Sync(Box<Sync>),
    Heartbeat(Heartbeat),
    Leave(Leave),
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// The same, of a client for which ACLs decide which topics it may see.
    ConsumerHeartbeatOf(Reader, Box<ConsumerHeartbeat>),
    CommitOffsets(Box<CommitOffsets>),
    CommitInTransaction(Box<CommitInTransaction>),
    /// Which marker of this producer was the last; see [`CommitInTransaction::last_marker`].
    LastMarker(ProducerId),
    /// WriteTxnMarkers, for the partition of this shard.
    EndTransaction(Marker, TransactionVersion),
    FetchOffsets(FetchOffsets),
    DeleteOffsets(DeleteOffsets),
    ListGroups(ListGroups),
    /// DescribeGroups, for one group: the front end splits the request.
    DescribeGroup {
        group: String,
    },
    /// ConsumerGroupDescribe.
    DescribeConsumerGroup {
        group: String,
    },
    DeleteGroup {
        group: String,
    },
    Share {
        group: String,
        request: Box<share::Request>,
    },
    ShareStore(Box<share::Store>),
    StreamsHeartbeat {
        group: String,
        heartbeat: Box<streams::Heartbeat>,
    },
    StoreStreamsDescription {
        group: String,
        description: streams::Description,
    },
    DescribeStreamsGroup {
        group: String,
    },
    /// A call that may reset offsets, and gets that call's reply. Only for clusters at the safeguards' metadata level.
    Undoable(Box<resets::Undoable>),
    UndoReset {
        group: String,
        request: resets::Undo,
    },
}

/// JoinGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Join {
    pub group: String,
    /// Empty: a new member.
    pub member: String,
    pub instance: Option<String>,
    pub client: Client,
    pub session_timeout_ms: i32,
    /// Missing in version 0, which uses the session timeout.
    pub rebalance_timeout_ms: i32,
    pub protocol_type: String,
    /// Names with opaque metadata, in the member's order of preference.
    pub protocols: Vec<(String, Bytes)>,
    pub reason: Option<String>,
    pub member_id_rule: MemberIdRule,
    pub skip_assignment: SkipAssignment,
}

/// How a new dynamic member gets its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberIdRule {
    /// From version 4 on: the answer is MEMBER_ID_REQUIRED with an id, and the member joins again with it.
    Required,
    /// Before version 4: the member is accepted at once.
    Given,
}

/// Whether the response can tell a returning static leader not to compute an assignment (version 9).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkipAssignment {
    Supported,
    Unsupported,
}

/// SyncGroup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sync {
    pub group: String,
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
    /// `None` before version 5; then it is not checked.
    pub protocol: Option<SyncProtocol>,
    /// By member id; only the leader sends them.
    pub assignments: Vec<(String, Bytes)>,
}

/// The protocol that SyncGroup repeats from version 5 on, so that the coordinator can check it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncProtocol {
    pub protocol_type: Option<String>,
    pub name: Option<String>,
}

/// Heartbeat, of a classic member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub group: String,
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
}

/// LeaveGroup, for one or more members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leave {
    pub group: String,
    pub members: Vec<LeavingMember>,
}

/// If `member` is empty, an operator removes the static member `instance`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingMember {
    pub member: String,
    pub instance: Option<String>,
    pub reason: Option<String>,
}

/// Partitions by topic id, sorted and without duplicates.
pub type PartitionsByTopic = BTreeMap<TopicId, std::collections::BTreeSet<i32>>;

/// ConsumerGroupHeartbeat. `None` means: unchanged since the last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerHeartbeat {
    pub group: String,
    /// Empty if the coordinator is to choose the id, which only version 0 allows.
    pub member: String,
    pub member_id: MemberIdChoice,
    /// 0 joins, -1 leaves, -2 leaves for a while (static members).
    pub member_epoch: i32,
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client: Client,
    /// -1: unchanged.
    pub rebalance_timeout_ms: i32,
    pub subscribed_names: Option<Vec<String>>,
    /// Empty: no pattern.
    pub subscribed_regex: Option<String>,
    pub server_assignor: Option<String>,
    pub owned: Option<PartitionsByTopic>,
}

/// A client for which ACLs decide which topics it may see. A pattern finds only those.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reader {
    /// `User:alice`
    pub principal: String,
    /// A second name of the same principal.
    pub alias: Option<String>,
    pub host: IpAddr,
    /// Whether everybody may see the topics that no rule names.
    pub everyone_if_no_rule: bool,
}

/// Who chooses a KIP-848 member id: the coordinator may in version 0; the client must from version 1 on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberIdChoice {
    Client,
    Coordinator,
}

/// OffsetCommit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitOffsets {
    pub group: String,
    /// The generation or the member epoch; -1 if the client is not a member.
    pub generation: i32,
    pub member: String,
    pub instance: Option<String>,
    /// Only in versions 2 to 4; -1: the coordinator's setting applies.
    pub retention_ms: i64,
    /// KIP-848 groups accept commits from version 9 on. The error for a generation without a group also depends on it.
    pub version: i16,
    pub topics: Vec<CommitTopic>,
}

/// TxnOffsetCommit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitInTransaction {
    pub producer: Producer,
    /// The answer to [`Call::LastMarker`] from before the transaction coordinator was asked whether this partition is
    /// part of the transaction, which is necessary before version 5. If the transaction has ended since, the offsets
    /// would belong to none, and are refused.
    pub last_marker: Option<u64>,
    /// As in an OffsetCommit of version 9, or of version 10 if the request has topic ids (KIP-1319).
    pub offsets: CommitOffsets,
}

/// One topic of a call or reply about offsets. From version 10 on requests name topics by id; the front end looks up the
/// name and answers unknown ids itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicOf<Partition> {
    pub name: String,
    pub id: TopicId,
    pub partitions: Vec<Partition>,
}

/// Offsets to commit for one topic.
pub type CommitTopic = TopicOf<CommitPartition>;

/// The offset to commit for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommitPartition {
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: Option<String>,
}

/// OffsetFetch, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchOffsets {
    pub group: String,
    /// Only in version 9, for members of KIP-848 groups.
    pub member: Option<String>,
    /// -1: not given.
    pub member_epoch: i32,
    /// `None`: all offsets that the group has committed.
    pub topics: Option<Vec<FetchTopic>>,
    pub stability: Stability,
}

/// One topic whose offsets are requested.
pub type FetchTopic = TopicOf<i32>;

/// Whether partitions whose offset an open transaction may still change get an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stability {
    Required,
    Any,
}

/// OffsetDelete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeleteOffsets {
    pub group: String,
    pub topics: Vec<(String, Vec<i32>)>,
}

/// ListGroups: the groups of this shard that match both filters. An empty filter matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListGroups {
    pub states: Vec<String>,
    pub types: Vec<String>,
}

impl Call {
    pub fn share(group: impl Into<String>, request: share::Request) -> Call {
        Call::Share {
            group: group.into(),
            request: Box::new(request),
        }
    }

    /// The group whose coordinator gets the call; `None` for calls to a shard as a whole.
    pub fn group(&self) -> Option<&str> {
        match self {
            Call::Join(call) => Some(&call.group),
            Call::Sync(call) => Some(&call.group),
            Call::Heartbeat(call) => Some(&call.group),
            Call::Leave(call) => Some(&call.group),
            Call::ConsumerHeartbeat(call) | Call::ConsumerHeartbeatOf(_, call) => Some(&call.group),
            Call::CommitOffsets(call) => Some(&call.group),
            Call::CommitInTransaction(call) => Some(&call.offsets.group),
            Call::FetchOffsets(call) => Some(&call.group),
            Call::DeleteOffsets(call) => Some(&call.group),
            Call::ShareStore(call) => Some(&call.group),
            Call::Undoable(undoable) => undoable.call.group(),
            Call::ListGroups(_) | Call::EndTransaction(..) | Call::LastMarker(_) => None,
            Call::DescribeGroup { group }
            | Call::DescribeConsumerGroup { group }
            | Call::DescribeStreamsGroup { group }
            | Call::StreamsHeartbeat { group, .. }
            | Call::StoreStreamsDescription { group, .. }
            | Call::DeleteGroup { group }
            | Call::UndoReset { group, .. }
            | Call::Share { group, .. } => Some(group),
        }
    }
}

impl Join {
    pub fn session_timeout(&self) -> Duration {
        milliseconds(self.session_timeout_ms)
    }

    pub fn rebalance_timeout(&self) -> Duration {
        milliseconds(self.rebalance_timeout_ms)
    }
}

/// A time from a request or record; a negative one counts as 0.
pub(crate) fn milliseconds(number: i32) -> Duration {
    Duration::from_millis(u64::try_from(number).unwrap_or(0))
}
