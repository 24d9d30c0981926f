//! The events and effects of the producer's core, and the values that they carry.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_record::{BuildError, Header};
use klamm_types::{ErrorCode, NodeId, Offset, PartitionId, Timestamp, TopicId};

use super::{Identity, PartitionAnswer, RequestId, TransactionVersion};
use crate::consumer::TopicPartition;
use crate::metadata::Cluster;
use crate::producer::error::ProduceError;
use crate::producer::transaction::TransactionError;

/// A result of I/O.
#[derive(Debug)]
pub(in crate::producer) enum Event {
    /// The cluster metadata changed.
    Cluster(Arc<Cluster>),
    Connected(NodeId),
    DialFailed(NodeId),
    /// A request was answered. The broker wants no further requests for the time `throttle`.
    Answered {
        id: RequestId,
        answers: Vec<PartitionAnswer>,
        throttle: Duration,
    },
    /// A request will not be answered. `sent` says whether the broker may have received it.
    Lost {
        id: RequestId,
        sent: bool,
    },
    /// A request could not be built, and a retry would not help.
    Impossible {
        id: RequestId,
        error: ProduceError,
    },
    Identity(Identity),
    /// With the broker's error, if it has answered.
    IdentityFailed(Option<ErrorCode>),
    /// The coordinator has answered [`Effect::AddPartitions`].
    PartitionsAdded(Result<(), TransactionError>),
}

/// Something for the producer's task to do.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::producer) enum Effect<T> {
    Dial(NodeId),
    Send(Request),
    /// Close the connection to a former leader that still owes answers. Its requests come back as [`Event::Lost`].
    Disconnect(NodeId),
    /// Refresh the cluster metadata.
    Refresh,
    AskIdentity,
    /// Ask the coordinator to add these partitions to the transaction.
    AddPartitions {
        identity: Identity,
        partitions: Vec<TopicPartition>,
    },
    Complete(Completed<T>),
}

/// A produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::producer) struct Request {
    pub id: RequestId,
    pub node: NodeId,
    pub parts: Vec<Part>,
    /// The protocol of the transaction that the batches belong to.
    pub transaction_version: Option<TransactionVersion>,
}

/// A batch within a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::producer) struct Part {
    pub topic: Arc<str>,
    pub topic_id: TopicId,
    pub partition: PartitionId,
    pub batch: Bytes,
}

/// The records of a ticket that a batch holds: all of them, unless the batch was split.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::producer) struct Share {
    pub records: Range<i32>,
    /// The number of the ticket's records.
    pub total: i32,
}

/// The result of a batch.
#[derive(Clone, Debug)]
pub(in crate::producer) struct Completed<T> {
    pub ticket: T,
    pub share: Share,
    /// Bytes of buffer memory to release.
    pub reserved: usize,
    pub outcome: Result<Written, ProduceError>,
}

impl<T: PartialEq> PartialEq for Completed<T> {
    /// Compares errors by their text, because their causes can't be compared.
    fn eq(&self, other: &Self) -> bool {
        let outcome = |completed: &Self| completed.outcome.clone().map_err(|error| format!("{error:?}"));
        self.ticket == other.ticket && self.reserved == other.reserved && outcome(self) == outcome(other)
    }
}

/// The position of a written batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::producer) struct Written {
    pub base_offset: Offset,
    /// -1 if the records keep their own timestamps.
    pub append_time: Timestamp,
}

/// A record to append.
#[derive(Clone, Copy, Debug)]
pub(in crate::producer) struct NewRecord<'a> {
    pub partition: Option<PartitionId>,
    /// Whether a key chooses the partition. Otherwise the record is placed like one without a key.
    pub hashes_key: bool,
    pub timestamp: Timestamp,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: &'a [Header],
}

/// Where a record was appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::producer) struct Appended<T> {
    pub ticket: T,
    pub partition: PartitionId,
    /// The record's position in the batch.
    pub index: i32,
    /// Whether `poll` must be called.
    pub wake: bool,
}

/// Why a record could not be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::producer) enum AppendError {
    UnknownPartition(PartitionId),
    Build(BuildError),
}
