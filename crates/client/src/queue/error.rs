//! Errors of a queue consumer: why no record was delivered, and why an acknowledgement was not confirmed.

use std::sync::Arc;
use std::time::Duration;

use klamm_record::BatchError;
use klamm_types::ErrorCode;

use crate::consumer::{Obstacle, TopicPartition};
use crate::error::RequestError;

/// Why a [`QueueConsumer`](crate::QueueConsumer) could not subscribe, or delivered no record. An existing consumer stays
/// usable and keeps trying.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    #[error("invalid queue settings: {reason}")]
    BadSetting { reason: &'static str },
    /// The cluster refused with an error that a retry does not fix, such as a missing permission.
    #[error("the cluster refused this member of the share group: {message}")]
    Refused {
        #[source]
        code: ErrorCode,
        message: String,
    },
    /// A request failed with an error that a retry does not fix. Kafka before 4.2 lacks the required request versions.
    #[error("sending a share group request")]
    Request(#[source] Arc<RequestError>),
    /// The coordinator or a partition has been unavailable for at least the client's `api_timeout`.
    #[error("part of the queue has been unavailable for {waited:?}")]
    Unavailable {
        waited: Duration,
        #[source]
        cause: Obstacle,
    },
    /// A batch is damaged, or exceeds `decompressed_bytes_max`. The consumer has released its unreadable records.
    #[error("decoding a batch of {partition}")]
    Damaged {
        partition: TopicPartition,
        #[source]
        cause: BatchError,
    },
    #[error("the consumer has made all the deliveries that deliveries_max allows")]
    LimitReached,
    #[error("the queue consumer has no topics; call subscribe first")]
    NotSubscribed,
}

impl QueueError {
    /// Whether the same call may succeed if it is simply repeated.
    pub fn is_retriable(&self) -> bool {
        matches!(self, QueueError::Unavailable { .. } | QueueError::Damaged { .. })
    }

    /// Whether records may have used up a delivery attempt without reaching the program.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            QueueError::Unavailable { .. } | QueueError::Damaged { .. } => true,
            QueueError::Request(cause) => cause.may_have_had_effect(),
            QueueError::BadSetting { .. }
            | QueueError::Refused { .. }
            | QueueError::LimitReached
            | QueueError::NotSubscribed => false,
        }
    }
}

/// Why an acknowledgement or a renewal was not confirmed.
///
/// ```
/// use klamm_client::{AcknowledgeError, ErrorCode};
///
/// assert!(AcknowledgeError::Unknown(ErrorCode::NetworkException).may_have_had_effect());
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AcknowledgeError {
    /// The acknowledgement had no effect. The usual code is `InvalidRecordState`: the lock had expired, or was lost along
    /// with the leader or the connection. The group gets the record again, up to its delivery limit.
    #[error("the acknowledgement was refused")]
    Refused(#[source] ErrorCode),
    /// The acknowledgement may have been stored, so the record may or may not be delivered again.
    #[error("the outcome of the acknowledgement is unknown")]
    Unknown(#[source] ErrorCode),
}

impl AcknowledgeError {
    pub(super) const LOCK_LOST: AcknowledgeError = AcknowledgeError::Refused(ErrorCode::InvalidRecordState);
    pub(super) const UNANSWERED: AcknowledgeError = AcknowledgeError::Unknown(ErrorCode::NetworkException);

    /// Classifies a broker's error code. A leader can be deposed while it stores an acknowledgement, so even
    /// NOT_LEADER_OR_FOLLOWER leaves the outcome open.
    pub(super) fn from_code(code: ErrorCode) -> AcknowledgeError {
        match code {
            ErrorCode::InvalidRecordState
            | ErrorCode::InvalidRequest
            | ErrorCode::ShareSessionNotFound
            | ErrorCode::InvalidShareSessionEpoch
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::TopicAuthorizationFailed => AcknowledgeError::Refused(code),
            _ => AcknowledgeError::Unknown(code),
        }
    }

    /// Always false: wait for the record to be delivered again.
    pub fn is_retriable(&self) -> bool {
        false
    }

    /// Whether the cluster may have stored the acknowledgement.
    pub fn may_have_had_effect(&self) -> bool {
        matches!(self, AcknowledgeError::Unknown(_))
    }
}
