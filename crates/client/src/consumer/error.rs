//! Errors of a consumer: why reading stopped or makes no progress, why it is not a member of its group, and why offsets
//! were not committed.

use std::sync::Arc;
use std::time::Duration;

use klamm_record::BatchError;
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Offset};

use super::record::TopicPartition;
use crate::error::{MetadataError, RequestError};

/// Why [`Consumer::poll`](crate::Consumer::poll) returned no records, or why an offset query failed.
///
/// Reading has no effect on the cluster, and an error changes no position: reading can continue from there.
///
/// ```
/// use klamm_client::{ConsumeError, TopicPartition};
///
/// let failure = ConsumeError::TopicReplaced { partition: TopicPartition::new("orders", 0) };
/// assert!(!failure.is_retriable() && !failure.may_have_had_effect());
/// assert_eq!(failure.partition().map(|partition| partition.partition.0), Some(0));
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConsumeError {
    /// The position is not in the log. Seek to continue, or set [`OffsetReset`](crate::OffsetReset).
    #[error("reading {partition}: the log does not contain offset {position}{}", starts(.log_start))]
    OffsetOutOfRange {
        partition: TopicPartition,
        position: Offset,
        log_start: Option<LogStartOffset>,
    },
    /// The log was truncated below the position: records that were already read are gone, and other records may have
    /// taken their offsets. This happens only if out-of-sync replicas may become leaders, or if disks lost data. Seek
    /// to continue.
    #[error("reading {partition}: the log was truncated at {} below position {position}, read under leader epoch \
         {read_under}", text(.divergence))]
    Truncated {
        partition: TopicPartition,
        position: Offset,
        read_under: LeaderEpoch,
        /// The first offset that may have changed, if the leader can tell.
        divergence: Option<Offset>,
    },
    /// The topic was deleted and created again under the same name. Seek to continue in the new one.
    #[error("reading {partition}: the topic was replaced by another of the same name")]
    TopicReplaced { partition: TopicPartition },
    /// A batch is damaged, or exceeds the limit for decompressed data. Each poll fetches it again; seek to
    /// `next_offset` to skip it.
    #[error("reading {partition}: the batch at offset {position} is damaged")]
    Damaged {
        partition: TopicPartition,
        position: Offset,
        /// The offset after the damaged batch, if its header is readable.
        next_offset: Option<Offset>,
        #[source]
        cause: BatchError,
    },
    /// The broker refused with an error that a retry does not fix. Seek to try again.
    #[error("reading {partition}: refused by the broker")]
    Refused {
        partition: TopicPartition,
        #[source]
        code: ErrorCode,
    },
    /// The request failed with an error that a retry does not fix. Seek to try again.
    #[error("reading {partition}")]
    Request {
        partition: TopicPartition,
        #[source]
        cause: Arc<RequestError>,
    },
    /// The partition could not be read for `waited` (at least the client's `api_timeout`). The consumer keeps trying,
    /// and reports this error again each time the same period has passed.
    #[error("reading {partition}: unavailable for {waited:?}")]
    Unavailable {
        partition: TopicPartition,
        waited: Duration,
        #[source]
        cause: Obstacle,
    },
    /// The operation needs the partition to be assigned.
    #[error("{partition} is not assigned to this consumer")]
    NotAssigned { partition: TopicPartition },
    /// The group has no committed offset for the partition, and [`OffsetReset`](crate::OffsetReset) is not set. Seek to
    /// continue.
    #[error("reading {partition}: the group has committed no offset for it, and no offset reset is set")]
    NoCommittedOffset { partition: TopicPartition },
    /// This consumer is not a member of its group. Every call returns this error until the program subscribes again.
    #[error("group membership failed")]
    Group(#[source] GroupError),
    /// A topic could not be looked up, or the cluster refuses a subscribed topic. The other topics are still read, and a
    /// refusal is reported again after `api_timeout`. The cause is `Closed` if the consumer's runtime has shut down.
    #[error("looking up a topic to read")]
    Topic(#[source] Arc<MetadataError>),
}

/// Why a partition cannot be read at the moment.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("the cluster does not know the topic or partition")]
    UnknownPartition,
    #[error("the partition has no leader")]
    NoLeader,
    #[error("the broker refused the request")]
    Refused(#[source] ErrorCode),
    #[error("the request to the broker failed")]
    Request(#[source] Arc<RequestError>),
    #[error("the broker sent no complete batch at or after the position")]
    NoWholeBatch,
}

fn starts(log_start: &Option<LogStartOffset>) -> String {
    log_start
        .map(|start| format!("; it starts at {start}"))
        .unwrap_or_default()
}

fn text(divergence: &Option<Offset>) -> String {
    divergence.map_or_else(|| "an unknown offset".to_owned(), |offset| format!("offset {offset}"))
}

impl ConsumeError {
    /// Whether the same call may succeed if it is simply repeated.
    pub fn is_retriable(&self) -> bool {
        match self {
            ConsumeError::Unavailable { .. } => true,
            // The next fetch may get an undamaged copy, from the same broker or another one.
            ConsumeError::Damaged { cause, .. } => matches!(cause, BatchError::BadCrc { .. }),
            ConsumeError::Topic(cause) => cause.is_retriable(),
            ConsumeError::OffsetOutOfRange { .. }
            | ConsumeError::Truncated { .. }
            | ConsumeError::TopicReplaced { .. }
            | ConsumeError::Refused { .. }
            | ConsumeError::Request { .. }
            | ConsumeError::NoCommittedOffset { .. }
            | ConsumeError::Group(_)
            | ConsumeError::NotAssigned { .. } => false,
        }
    }

    /// Always false: reading changes nothing.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }

    /// The partition concerned, if the error concerns only one.
    pub fn partition(&self) -> Option<&TopicPartition> {
        match self {
            ConsumeError::OffsetOutOfRange { partition, .. }
            | ConsumeError::Truncated { partition, .. }
            | ConsumeError::TopicReplaced { partition }
            | ConsumeError::Damaged { partition, .. }
            | ConsumeError::Refused { partition, .. }
            | ConsumeError::Request { partition, .. }
            | ConsumeError::Unavailable { partition, .. }
            | ConsumeError::NoCommittedOffset { partition }
            | ConsumeError::NotAssigned { partition } => Some(partition),
            ConsumeError::Topic(_) | ConsumeError::Group(_) => None,
        }
    }
}

/// Why a consumer is not a member of its group. The error remains until the program subscribes again.
///
/// ```
/// use klamm_client::{ErrorCode, GroupError};
///
/// let failure = GroupError::Refused { code: ErrorCode::GroupAuthorizationFailed, message: String::new() };
/// assert!(!failure.is_retriable() && !failure.may_have_had_effect());
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum GroupError {
    /// The consumer has no group: `ConsumerConfig::group` is not set.
    #[error("this consumer has no group")]
    NoGroup,
    /// A setting is invalid or conflicts with another one.
    #[error("invalid group settings: {reason}")]
    BadSetting { reason: &'static str },
    /// Another consumer has joined under the same `group_instance_id`.
    #[error("another consumer has taken over the group instance id \"{group_instance_id}\"")]
    FencedInstance { group_instance_id: String },
    /// The coordinator refused this member with an error that a retry does not fix.
    #[error("the group coordinator refused this member: {message}")]
    Refused {
        #[source]
        code: ErrorCode,
        message: String,
    },
    /// The group has another protocol type, or uses an assignor that this member did not offer.
    #[error("the group is of type \"{protocol_type}\" and uses \"{protocol_name}\", which this member did not offer")]
    InconsistentProtocol {
        protocol_type: String,
        protocol_name: String,
    },
    /// Data that another member sent through the coordinator cannot be decoded.
    #[error("invalid data from a member of the group: {member_id}")]
    Malformed { member_id: String },
    /// The topic pattern is not a valid regular expression.
    #[error("the topic pattern \"{pattern}\" is not a valid regular expression")]
    BadPattern { pattern: String },
    /// A request to the coordinator failed with an error that a retry does not fix.
    #[error("the request to the group coordinator failed")]
    Request(#[source] Arc<RequestError>),
}

impl GroupError {
    /// Always false: temporary errors are retried internally.
    pub fn is_retriable(&self) -> bool {
        false
    }

    /// Always false: no offset was committed.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Why offsets could not be committed or read.
///
/// ```
/// use klamm_client::CommitError;
///
/// let failure = CommitError::RebalanceInProgress;
/// assert!(failure.is_retriable() && !failure.may_have_had_effect());
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum CommitError {
    /// The group is rebalancing. Poll, then commit what this member still owns.
    #[error("committing offsets: the group is rebalancing")]
    RebalanceInProgress,
    /// The consumer is no longer a member of the group, for example because it did not poll or send heartbeats for too
    /// long. Other members now have its partitions and read the records since the last commit again.
    #[error("committing offsets: this consumer is not a member of its group any more")]
    NotMember,
    /// The coordinator refused the offset of this partition. Offsets of other partitions may have been stored.
    #[error("committing the offset of {partition}")]
    Refused {
        partition: TopicPartition,
        #[source]
        code: ErrorCode,
    },
    /// The coordinator could not be reached, or did not work, for the client's `api_timeout`. The last offsets sent to
    /// it may have been stored.
    #[error("the group's coordinator was unavailable for {waited:?}")]
    Unavailable {
        waited: Duration,
        #[source]
        cause: Option<Arc<RequestError>>,
    },
    /// The coordinator refused the group, or the consumer has no group.
    #[error("committing offsets")]
    Group(#[source] GroupError),
    /// The consumer was closed in the meantime.
    #[error("the consumer was closed")]
    Closed,
}

impl CommitError {
    /// Whether another commit may succeed after a poll.
    pub fn is_retriable(&self) -> bool {
        match self {
            CommitError::RebalanceInProgress | CommitError::Unavailable { .. } => true,
            CommitError::NotMember | CommitError::Refused { .. } | CommitError::Group(_) | CommitError::Closed => false,
        }
    }

    /// Whether the only offset that was not stored is that of a deleted topic.
    pub(crate) fn is_of_unknown_topic(&self) -> bool {
        matches!(
            self,
            CommitError::Refused {
                code: ErrorCode::UnknownTopicOrPartition,
                ..
            }
        )
    }

    /// Whether some or all of the offsets may have been stored nevertheless.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            CommitError::Refused { .. } | CommitError::Unavailable { .. } | CommitError::Closed => true,
            CommitError::RebalanceInProgress | CommitError::NotMember | CommitError::Group(_) => false,
        }
    }
}
