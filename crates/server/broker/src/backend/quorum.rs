//! The part of the backend for the controller quorum.

use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_types::{DirectoryId, NodeId, Offset, Timestamp};

use super::RequestError;

/// Describes the quorum, and changes its voters.
pub trait Quorum: Send + Sync {
    /// The controller quorum, as its leader sees it. The error is retriable while there is no leader.
    fn describe_quorum(&self) -> BoxFuture<'static, Result<QuorumDescription, RequestError>>;

    /// Adds a voter to the controller quorum, or removes one. Resolves when the new set is committed.
    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), RequestError>>;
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
    /// The connected brokers that are not controllers.
    pub brokers: Vec<QuorumReplica>,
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

/// A change to the quorum's members.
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
    /// Drops an observer and its cluster defaults.
    Unregister {
        node: NodeId,
    },
}
