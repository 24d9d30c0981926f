//! The events and effects of the queue consumer's core, and the values that they carry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, NodeId, Offset, PartitionId, TopicId};

use crate::consumer::ConsumerRecord;
use crate::error::RequestError;
use crate::metadata::Cluster;
use crate::queue::error::{AcknowledgeError, QueueError};

/// The epoch that joins a group or opens a share session.
pub const FIRST_EPOCH: i32 = 0;
/// The epoch that leaves a group or closes a share session.
pub const FINAL_EPOCH: i32 = -1;

/// A partition, as share requests identify it.
pub type Key = (TopicId, PartitionId);
pub type Outcome = Result<(), AcknowledgeError>;

#[derive(Debug)]
pub enum Event {
    Cluster(Arc<Cluster>),
    Coordinator(Result<NodeId, Failure>),
    Heartbeat(Result<Membership, Failure>),
    Answered(NodeId, Result<Response, Failure>),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Effect {
    FindCoordinator,
    Heartbeat {
        node: NodeId,
        epoch: i32,
    },
    Send(NodeId, Request),
    /// Closes the session's connection. No event may follow for a request that was in flight.
    Disconnect(NodeId),
    Settle {
        waiter: u64,
        outcome: Outcome,
    },
    Refresh,
}

/// Why a request, or one partition of a fetch, failed.
#[derive(Debug)]
pub enum Failure {
    Request(Arc<RequestError>),
    Code(ErrorCode, Option<String>),
}

#[derive(Debug)]
pub struct Membership {
    pub epoch: i32,
    pub interval: Duration,
    /// `None` if the assignment is unchanged.
    pub assignment: Option<BTreeSet<Key>>,
}

/// A request of a share session: ShareFetch, or ShareAcknowledge if `fetch` is `None`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub epoch: i32,
    /// In offset order, without overlaps.
    pub acknowledgements: BTreeMap<Key, Vec<Range>>,
    pub fetch: Option<Fetch>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetch {
    pub added: Vec<Key>,
    pub forgotten: Vec<Key>,
    pub records_max: usize,
    pub wait_max: Duration,
    pub readiness: Readiness,
}

/// Whether the consumer can take a last attempt, with the numbers in Klamm's protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Busy = 1,
    /// The program waits for a record, which may come from any broker.
    Idle = 2,
    /// The program gets no other record until this fetch ends.
    Ready = 3,
}

/// The acknowledgement types, with their numbers in the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
    /// Specific to Klamm: like `Release`, but the delivery does not count as an attempt.
    Return = 100,
}

impl Kind {
    /// Whether the program is done with the record for good.
    pub fn finishes(self) -> bool {
        matches!(self, Kind::Accept | Kind::Reject)
    }
}

/// An acknowledgement of consecutive offsets, including `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Range {
    pub first: Offset,
    pub last: Offset,
    pub kind: Kind,
}

#[derive(Debug, Default)]
pub struct Response {
    pub lock_duration: Duration,
    /// The delivery count from which a record is on its last attempt, if the response may contain such a record.
    pub last_attempt_from: Option<u16>,
    /// The broker asks the consumer to finish its records, and to fetch a last attempt.
    pub last_attempt_waits: bool,
    /// The acknowledgement error code of each partition in the response.
    pub acknowledged: BTreeMap<Key, ErrorCode>,
    pub fetched: Vec<(Key, Result<Acquired, Failure>)>,
}

/// The offsets that a fetch acquired in one partition.
#[derive(Debug, Default)]
pub struct Acquired {
    /// Each record with its delivery count.
    pub records: Vec<(ConsumerRecord, u16)>,
    /// Offsets without a readable record, which the consumer acknowledges by itself.
    pub missing: Vec<Range>,
    pub damage: Option<QueueError>,
}

/// Identifies one acquisition of a record. After its lock is lost, the ticket cannot affect a later acquisition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub node: NodeId,
    pub key: Key,
    pub offset: Offset,
    pub request: u64,
}

/// An acquired record on its way to the program.
#[derive(Debug)]
pub struct Prefetched {
    pub ticket: Ticket,
    pub record: ConsumerRecord,
    pub delivery_count: u16,
    pub requested: Moment,
}
