//! The types that the group core exchanges with its caller: events, effects, requests and responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_text::Pattern;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, TopicId};

use crate::consumer::config::GroupConfig;
use crate::consumer::error::{CommitError, GroupError};
use crate::consumer::group::listener::CommittedOffset;
use crate::consumer::record::TopicPartition;
use crate::error::RequestError;
use crate::metadata::Cluster;

/// The settings that the core needs.
#[derive(Clone, Debug)]
pub(in crate::consumer) struct CoreConfig {
    pub group: GroupConfig,
    /// This member's id with [`GroupProtocol::Consumer`](crate::GroupProtocol::Consumer), generated once.
    pub member_id: String,
    pub retry_backoff: Duration,
    pub api_timeout: Duration,
    /// How often the topics that match a pattern are looked up.
    pub metadata_max_age: Duration,
}

/// The subscribed topics.
#[derive(Clone, Debug)]
pub(in crate::consumer) enum Subscription {
    Topics(BTreeSet<Arc<str>>),
    Pattern { text: String, regex: Pattern },
}

/// Input to the core.
#[derive(Debug)]
pub(in crate::consumer) enum Event {
    /// Nothing happened except that time has passed.
    Tick,
    Cluster(Arc<Cluster>),
    Answered {
        id: u64,
        outcome: Result<Response, Arc<RequestError>>,
    },
    Subscribe(Subscription),
    /// The program leaves the group and has stopped reading its partitions.
    Leave {
        waiter: u64,
        reason: String,
    },
    /// The program has carried out a turn. `begun` are the partitions whose start it chose itself.
    TurnDone {
        turn: u64,
        begun: BTreeSet<TopicPartition>,
    },
    Commit {
        waiter: u64,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    },
    /// The answer to `CommitProcessed`.
    AutoCommit(BTreeMap<TopicPartition, CommittedOffset>),
    AskCommitted {
        waiter: u64,
        partitions: BTreeSet<TopicPartition>,
    },
}

/// An action for the caller of the core to carry out.
#[derive(Clone, Debug)]
pub(in crate::consumer) enum Effect {
    Send(Request),
    /// Start reading partitions that waited for their committed offsets.
    Begin(Vec<(TopicPartition, Begin)>),
    /// Return the offsets up to which the program has processed its records, as `AutoCommit`.
    CommitProcessed,
    /// Deliver the result that this waiter waits for.
    Settle {
        waiter: u64,
        outcome: Settled,
    },
    /// Include these topics in the cluster metadata.
    Want(Vec<Arc<str>>),
    /// Refresh the cluster metadata.
    Refresh,
}

/// A request; its response comes back with the same id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct Request {
    pub id: u64,
    /// `None`: any broker.
    pub node: Option<NodeId>,
    pub call: Call,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Call {
    FindCoordinator,
    Topics(TopicQuery),
    Join(JoinCall),
    Sync(SyncCall),
    Heartbeat(Identity),
    Leave {
        identity: Identity,
        reason: String,
    },
    ConsumerHeartbeat(ConsumerHeartbeatCall),
    Commit {
        identity: Identity,
        offsets: BTreeMap<TopicPartition, CommittedOffset>,
    },
    Committed {
        identity: Identity,
        partitions: BTreeSet<TopicPartition>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum TopicQuery {
    All,
    Names(BTreeSet<Arc<str>>),
    Ids(BTreeSet<TopicId>),
}

/// The identity of a group member in requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The generation of a classic group, or the member epoch with KIP-848; -1 outside a group.
    pub generation: i32,
    pub member_id: String,
    pub instance_id: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct JoinCall {
    pub identity: Identity,
    /// Subscription data by assignor name.
    pub protocols: Vec<(&'static str, Bytes)>,
    pub reason: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct SyncCall {
    pub identity: Identity,
    pub protocol: &'static str,
    /// Assignments by member id; only sent by the leader.
    pub assignments: Vec<(String, Bytes)>,
}

/// `None` means unchanged since the last heartbeat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct ConsumerHeartbeatCall {
    pub identity: Identity,
    pub rebalance_timeout: Option<Duration>,
    pub rack: Option<String>,
    pub assignor: Option<String>,
    pub subscription: Option<Told>,
    pub owned: Option<BTreeSet<(TopicId, i32)>>,
}

/// A subscription as it is sent to the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::consumer) struct Told {
    pub topics: BTreeSet<Arc<str>>,
    /// Empty: no pattern.
    pub regex: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Response {
    Coordinator {
        code: ErrorCode,
        node: NodeId,
        message: String,
    },
    Topics(Vec<TopicSummary>),
    Joined(JoinResponse),
    Synced {
        code: ErrorCode,
        assignment: Bytes,
    },
    Heartbeat(ErrorCode),
    Left(ErrorCode),
    ConsumerHeartbeat(ConsumerHeartbeatResponse),
    Committed(Vec<(TopicPartition, ErrorCode)>),
    Offsets {
        code: ErrorCode,
        parts: Vec<(TopicPartition, ErrorCode, Option<CommittedOffset>)>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct TopicSummary {
    pub name: Arc<str>,
    pub id: TopicId,
    pub internal: bool,
    /// `None`: the topic does not exist, or its partitions are unknown at the moment.
    pub partitions: Option<i32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct JoinResponse {
    pub code: ErrorCode,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol_name: String,
    pub leader: String,
    pub skip_assignment: bool,
    pub member_id: String,
    pub members: Vec<JoinedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct JoinedMember {
    pub member_id: String,
    pub instance_id: Option<String>,
    pub metadata: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct ConsumerHeartbeatResponse {
    pub code: ErrorCode,
    pub message: String,
    pub epoch: i32,
    pub interval: Duration,
    /// `None`: unchanged.
    pub assignment: Option<BTreeMap<TopicId, BTreeSet<i32>>>,
}

/// Where to start reading a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Begin {
    At {
        offset: Offset,
        epoch: LeaderEpoch,
    },
    /// No offset was committed; `offset_reset` decides.
    Nothing,
    Refused(ErrorCode),
}

#[derive(Clone, Debug)]
pub(in crate::consumer) enum Settled {
    Committed(Result<(), CommitError>),
    Offsets(Result<BTreeMap<TopicPartition, CommittedOffset>, CommitError>),
    Left,
}

/// A task that the program has to carry out, inside `poll`, before the group can continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::consumer) struct Turn {
    pub id: u64,
    pub kind: TurnKind,
    pub partitions: BTreeSet<TopicPartition>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum TurnKind {
    /// Commit their offsets and stop reading them.
    Revoke,
    /// The partitions are lost: stop reading them without a commit.
    Lose,
    /// Start reading them.
    Assign,
}

impl Subscription {
    /// The subscription as it is sent to the coordinator.
    pub fn told(&self) -> Told {
        match self {
            Subscription::Topics(topics) => Told {
                topics: topics.clone(),
                regex: String::new(),
            },
            Subscription::Pattern { text, .. } => Told {
                topics: BTreeSet::new(),
                regex: text.clone(),
            },
        }
    }
}

/// An error with the coordinator's message, or with the code's own text if there is none.
pub(super) fn refused(code: ErrorCode, message: &str) -> GroupError {
    let message = if message.is_empty() { code.sentence() } else { message };
    GroupError::Refused {
        code,
        message: message.to_owned(),
    }
}
