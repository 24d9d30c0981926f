//! The interface to openraft: its types as Klamm instantiates them, and the state machine that applies entries.

use std::fmt;

use bytes::Bytes;
use klamm_types::{NodeId, Uuid};

pub mod convert;
pub mod feed;
pub mod machine;
pub mod snapshot;

pub use feed::{Feed, Next};
pub use machine::StateMachine;

/// The number of a voter or learner in Raft. It belongs to one store of one node and is never reused.
pub type RaftId = u64;

openraft::declare_raft_types!(
    /// Klamm's instance of openraft.
    pub Types:
        D = Command,
        R = Outcome,
        NodeId = RaftId,
        Node = Member,
);

pub type Raft = openraft::Raft<Types, StateMachine>;
pub type LogId = openraft::type_config::alias::LogIdOf<Types>;
pub type LeaderId = openraft::type_config::alias::CommittedLeaderIdOf<Types>;
pub type Vote = openraft::type_config::alias::VoteOf<Types>;
pub type Entry = openraft::type_config::alias::EntryOf<Types>;
pub type Payload = openraft::type_config::alias::PayloadOf<Types>;
pub type Membership = openraft::Membership<RaftId, Member>;
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<Types>;
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<Types>;
pub type Snapshot = openraft::type_config::alias::SnapshotOf<Types, SnapshotData>;
pub type SnapshotData = Bytes;
pub type Metrics = openraft::RaftMetrics<Types>;

/// The random id of a store. It is created and lost with the store.
pub type StoreId = Uuid;

/// A member of the quorum, as the membership entries describe it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    pub node_id: NodeId,
    pub store_id: StoreId,
    /// Host and port of its gRPC listener. The name is resolved for each new connection.
    pub address: String,
}

/// A command to the state machine in an entry of the quorum's log.
#[derive(Clone, PartialEq, Eq)]
pub enum Command {
    /// Apply a batch of metadata records. It is encoded once, where it was decided.
    Records(Bytes),
    /// Assign a Raft id to a store. The same store always gets the same one.
    AllocateRaftId { node_id: NodeId, store_id: StoreId },
}

/// Without the records, because they have the keys of users.
impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Command::Records(bytes) => write!(f, "records of {} bytes", bytes.len()),
            Command::AllocateRaftId { node_id, store_id } => {
                write!(f, "Raft id for store {store_id} of node {node_id}")
            }
        }
    }
}

/// The result of applying an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Applied,
    Allocated(RaftId),
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outcome::Applied => f.write_str("applied"),
            Outcome::Allocated(id) => write!(f, "allocated Raft id {id}"),
        }
    }
}
