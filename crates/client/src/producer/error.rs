//! Errors of the producer.

use std::sync::Arc;
use std::time::Duration;

use klamm_record::BuildError;
use klamm_types::{ErrorCode, PartitionId};

use crate::error::{MetadataError, RequestError};

/// Why [`Producer::send`](crate::Producer::send) did not accept a record. The record was not sent and won't be.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error("looking up the topic of a record")]
    Topic(#[source] MetadataError),
    #[error("topic \"{topic}\" has no partition {partition}; its partition count is {count}")]
    UnknownPartition {
        topic: Arc<str>,
        partition: PartitionId,
        count: usize,
    },
    #[error("a record of {size} bytes exceeds the limit of {size_max} bytes")]
    TooLarge { size: usize, size_max: usize },
    #[error("the record cannot be written into a batch")]
    Build(#[source] BuildError),
    /// The buffer stayed full: records are produced faster than they are delivered.
    #[error("no room in the buffer within {waited:?}")]
    BufferFull { waited: Duration },
    #[error("the producer is closed")]
    Closed,
}

impl SendError {
    /// Whether the same call may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            SendError::Topic(cause) => cause.is_retriable(),
            SendError::BufferFull { .. } => true,
            SendError::UnknownPartition { .. } | SendError::TooLarge { .. } | SendError::Build(_) => false,
            SendError::Closed => false,
        }
    }

    /// Always false: the record was not sent.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Whether a failed batch may still be in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The batch was certainly not written.
    None,
    /// The batch may have been written. Reading the topic shows whether it was.
    Possible,
}

/// Why a record was not delivered. All records of a batch get the same error.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProduceError {
    /// A broker refused the batch with an error that is not retriable.
    #[error("the broker refused the batch{}", text(.message))]
    Refused {
        #[source]
        code: ErrorCode,
        message: Option<String>,
        effect: Effect,
    },
    /// `delivery_timeout` has passed. `last` is the error of the last attempt, if there was one.
    #[error("not delivered within {waited:?}")]
    TimedOut {
        waited: Duration,
        effect: Effect,
        #[source]
        last: Option<ErrorCode>,
    },
    /// The connection was lost after the batch was sent, and the guarantee does not allow a retry.
    #[error("the connection was lost after the batch was sent")]
    ConnectionLost,
    /// An earlier batch of the partition failed, so it can't be determined any more whether this one was written.
    #[error("an earlier batch failed, and this one may or may not have been written")]
    EarlierBatchFailed,
    /// The request can't be built in any version that the broker supports.
    #[error("the produce request cannot be built")]
    Request(#[source] Arc<RequestError>),
    #[error("building the batch")]
    Build(#[source] BuildError),
    /// The producer was closed or dropped, or its transaction was aborted, before the batch was delivered.
    #[error("the producer was closed, or its transaction aborted, before the record was delivered")]
    Closed { effect: Effect },
}

fn text(message: &Option<String>) -> String {
    message.as_ref().map(|text| format!(": {text}")).unwrap_or_default()
}

impl ProduceError {
    /// Whether sending the record again may succeed. The producer has already retried. If the record may have had an
    /// effect, sending it again may write it twice.
    pub fn is_retriable(&self) -> bool {
        match self {
            ProduceError::Refused { code, .. } => code.is_retriable(),
            ProduceError::TimedOut { .. } | ProduceError::ConnectionLost | ProduceError::EarlierBatchFailed => true,
            ProduceError::Request(cause) => cause.is_retriable(),
            ProduceError::Build(_) | ProduceError::Closed { .. } => false,
        }
    }

    /// Whether the record may be in the log.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            ProduceError::Refused { effect, .. }
            | ProduceError::TimedOut { effect, .. }
            | ProduceError::Closed { effect } => *effect == Effect::Possible,
            ProduceError::ConnectionLost | ProduceError::EarlierBatchFailed => true,
            ProduceError::Request(_) | ProduceError::Build(_) => false,
        }
    }
}

/// From [`Producer::try_flush`](crate::Producer::try_flush) and `try_close`: some records were not delivered. Their
/// delivery futures say which ones.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{records} of the producer's records failed, most recently for topic \"{topic}\"")]
pub struct FlushError {
    /// The number of failed records.
    pub records: u64,
    /// The topic of the last failure.
    pub topic: Arc<str>,
    /// The error of the last failure.
    #[source]
    pub cause: ProduceError,
    pub(super) is_uncertain: bool,
}

impl FlushError {
    /// Always false: another flush does not send the failed records again.
    pub fn is_retriable(&self) -> bool {
        false
    }

    /// Whether any of the failed records may be in the log.
    pub fn may_have_had_effect(&self) -> bool {
        self.is_uncertain
    }
}
