//! Requests to a transaction coordinator, its answers, and what it asks of its shell.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_types::ErrorCode;

use super::{Partitions, State, TransactionVersion};
use crate::batch::{Marker, Outcome, Producer};
use crate::call::CallId;
use crate::record::partition_for;

/// The topic with the offsets of groups. Its partitions are part of transactions like any others.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// One request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    Init(Init),
    AddPartitions(AddPartitions),
    Verify(Verify),
    End(End),
    List(TransactionFilter),
    /// DescribeTransactions, for one transactional id.
    Describe {
        id: String,
    },
}

/// InitProducerId with a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Init {
    pub id: String,
    pub timeout_ms: i32,
    /// The present id and epoch of a producer that goes on after an error; -1 and -1 for a new one.
    pub current: Producer,
    /// From version 4 on there is an error of its own for fenced producers.
    pub version: i16,
}

/// AddPartitionsToTxn, for one transactional id. All partitions are added or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddPartitions {
    pub id: String,
    pub producer: Producer,
    pub partitions: Partitions,
    /// [`TransactionVersion::V2`] if a broker asks because of a producer's batch.
    pub transaction_version: TransactionVersion,
    /// From version 2 on there is an error of its own for fenced producers, in AddOffsetsToTxn too.
    pub version: i16,
    /// See [`End::connection`].
    pub connection: Option<u64>,
}

impl AddPartitions {
    /// AddOffsetsToTxn: adds the partition with the offsets of the group. `offsets_partitions` is their number.
    pub fn of_group(mut self, group: &str, offsets_partitions: i32) -> AddPartitions {
        if let Some(partition) = partition_for(group, offsets_partitions) {
            let of_topic = self.partitions.entry(OFFSETS_TOPIC.to_owned()).or_default();
            of_topic.insert(partition);
        }
        self
    }
}

/// AddPartitionsToTxn with `verify_only`: a broker asks whether partitions are part of the transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verify {
    pub id: String,
    pub producer: Producer,
    pub partitions: Partitions,
}

/// EndTxn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    pub id: String,
    pub producer: Producer,
    pub outcome: Outcome,
    /// Request version 5 and later mean transaction version 2.
    pub version: i16,
    /// The client's connection to this broker, if the request came over one. A newer connection has a higher number.
    pub connection: Option<u64>,
}

impl End {
    /// Refuses a request whose connection is older than the one that the open transaction uses. The shell MUST close the
    /// connection, so that a producer that still waits there retries on a new one.
    pub const STALE_CONNECTION: ErrorCode = ErrorCode::NetworkException;
}

/// ListTransactions. What is empty or `None` matches all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    pub states: Vec<String>,
    /// All shards share one set, which may be large.
    pub producer_ids: Arc<BTreeSet<i64>>,
    /// Only transactions that have been open for longer.
    pub open_longer_than_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The producer's id and epoch from now on; [`Producer::NONE`] with an error.
    Init(ErrorCode, Producer),
    AddPartitions(ErrorCode),
    /// One error for each partition.
    Verify(Vec<(String, i32, ErrorCode)>),
    /// The id and epoch for the next transaction; [`Producer::NONE`] with an error.
    End(ErrorCode, Producer),
    List(Listed),
    Describe(Box<Described>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub error: ErrorCode,
    pub unknown_states: Vec<String>,
    pub transactions: Vec<ListedTransaction>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    pub id: String,
    pub producer: Producer,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub error: ErrorCode,
    pub id: String,
    /// `None` with an error.
    pub state: Option<State>,
    pub timeout_ms: i32,
    /// -1: there has been no transaction yet.
    pub started_ms: i64,
    pub producer: Producer,
    pub partitions: Partitions,
}

/// What the shell has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write the marker to the leaders of these partitions. The shell MUST report an answer for each of them, in any
    /// number of [`MarkersAnswered`]; if a leader gave none, that it failed.
    WriteMarkers {
        id: String,
        marker: Marker,
        transaction_version: TransactionVersion,
        partitions: Partitions,
        /// When the transaction began. Topics that were deleted since then need the marker too.
        started_ms: i64,
    },
}

/// Answers to [`Effect::WriteMarkers`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkersAnswered {
    pub id: String,
    /// The producer of the marker.
    pub producer: Producer,
    pub partitions: Vec<(String, i32, MarkerAnswer)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerAnswer {
    Written,
    /// The topic was deleted, so nothing is left to end.
    Deleted,
    /// The leader refused it or did not answer.
    Failed(ErrorCode),
}

/// A call that waits for the transaction before it to end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parked {
    pub call: CallId,
    pub what: Call,
    pub until: klamm_types::Moment,
}

impl Call {
    /// The transactional id whose coordinator gets the call; `None` for calls that go to every shard.
    pub fn id(&self) -> Option<&str> {
        match self {
            Call::Init(call) => Some(&call.id),
            Call::AddPartitions(call) => Some(&call.id),
            Call::Verify(call) => Some(&call.id),
            Call::End(call) => Some(&call.id),
            Call::List(_) => None,
            Call::Describe { id } => Some(id),
        }
    }

    /// The answer that says nothing but the error, for calls that can be parked. Old versions know no PRODUCER_FENCED.
    pub(super) fn refusal(&self, error: ErrorCode) -> Reply {
        let is_old = match self {
            Call::Init(call) => call.version < 4,
            Call::AddPartitions(call) => call.version < 2,
            Call::End(call) => call.version < 2,
            Call::Verify(_) | Call::List(_) | Call::Describe { .. } => false,
        };
        let error = match error {
            ErrorCode::ProducerFenced if is_old => ErrorCode::InvalidProducerEpoch,
            error => error,
        };
        match self {
            Call::Init(_) => Reply::Init(error, Producer::NONE),
            Call::End(_) => Reply::End(error, Producer::NONE),
            _ => Reply::AddPartitions(error),
        }
    }
}
