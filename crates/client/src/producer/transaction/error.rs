//! Errors of transactions.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::ErrorCode;

use crate::consumer::TopicPartition;
use crate::error::RequestError;
use crate::producer::config::ProducerConfigError;
use crate::producer::error::ProduceError;

/// What a program can do after a [`TransactionError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// The cluster did not answer in time, and the same call may succeed later. After a
    /// [`commit`](crate::Transaction::commit) call [`TransactionalProducer::finish`](crate::TransactionalProducer::finish):
    /// it asks again, and tells whether the transaction was committed.
    Retry,
    /// The transaction can't be committed. Abort it or drop it, and do its work again in the next one.
    Abort,
    /// The producer can't go on. If it [was fenced](TransactionError::is_fenced), another one does its work. Otherwise the
    /// cause must be removed, and a new producer be created.
    Stop,
}

/// Why a transaction, or a transactional producer, failed.
///
/// ```
/// use klamm_client::{Recovery, TransactionError};
///
/// assert_eq!(TransactionError::Fenced.recovery(), Recovery::Stop);
/// assert!(TransactionError::Fenced.is_fenced());
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransactionError {
    /// The settings are out of range or contradict each other. No producer was started.
    #[error("the settings of the transactional producer are invalid: {reason}")]
    BadSetting { reason: &'static str },
    /// The settings for batches and buffers are out of range. No producer was started.
    #[error("the settings of the transactional producer are invalid")]
    Config(#[source] ProducerConfigError),
    /// A newer producer with the same transactional id has taken over. Clusters whose feature `transaction.version` is
    /// below 2 also answer this if they have aborted the transaction because `transaction_timeout` was over.
    #[error(
        "the producer was fenced: another producer with its transactional id has started, or its transaction timed out"
    )]
    Fenced,
    /// A record was not delivered.
    #[error("a record of the transaction was not delivered")]
    Record(#[source] ProduceError),
    /// The consumer is not a member of a group, or commits its offsets itself.
    #[error("the consumer's offsets can't be part of a transaction: {reason}")]
    BadConsumer { reason: &'static str },
    /// Partitions were revoked after the consumer had returned records of them, so other members of the group process
    /// these records again. `partition` is the first of them.
    #[error(
        "{partition} was revoked after some of its records had been returned, so another consumer will process them \
         again"
    )]
    Revoked { partition: TopicPartition },
    /// The cluster refused a part of the transaction, or has aborted it because `transaction_timeout` was over. The next
    /// one may succeed.
    #[error("{doing}")]
    MustAbort {
        doing: &'static str,
        #[source]
        code: ErrorCode,
    },
    /// The cluster refused the producer.
    #[error("{doing}")]
    Refused {
        doing: &'static str,
        #[source]
        code: ErrorCode,
    },
    /// A call that adds offsets was cancelled, for example by a time limit of the program.
    #[error("sending offsets in the transaction was cancelled")]
    Cancelled,
    /// A part of the transaction is missing: the coordinator could not be reached, or was not ready, for the client's
    /// `api_timeout`.
    #[error("{doing}: timed out after {waited:?}")]
    Incomplete {
        doing: &'static str,
        waited: Duration,
        #[source]
        cause: Option<Arc<RequestError>>,
    },
    /// The coordinator was asked to commit the transaction, and it is not known whether it has. `cause` is the error of the
    /// last attempt. If the producer can't go on and ask again, the data tell, such as the group's committed offsets.
    #[error("the transaction may have been committed")]
    MaybeCommitted {
        #[source]
        cause: Arc<TransactionError>,
    },
    /// The coordinator could not be reached, or was not ready, for the client's `api_timeout`.
    #[error("{doing}: timed out after {waited:?}")]
    Unavailable {
        doing: &'static str,
        waited: Duration,
        #[source]
        cause: Option<Arc<RequestError>>,
    },
    /// The broker does not support transactions, or its answer can't be read.
    #[error("{doing}")]
    Request {
        doing: &'static str,
        #[source]
        cause: Arc<RequestError>,
    },
}

impl TransactionError {
    /// What the program can do.
    pub fn recovery(&self) -> Recovery {
        match self {
            TransactionError::Unavailable { .. } => Recovery::Retry,
            TransactionError::Record(_)
            | TransactionError::BadConsumer { .. }
            | TransactionError::Revoked { .. }
            | TransactionError::MustAbort { .. }
            | TransactionError::Cancelled
            | TransactionError::Incomplete { .. } => Recovery::Abort,
            TransactionError::MaybeCommitted { cause } if cause.is_retriable() => Recovery::Retry,
            TransactionError::BadSetting { .. }
            | TransactionError::Config(_)
            | TransactionError::Fenced
            | TransactionError::MaybeCommitted { .. }
            | TransactionError::Refused { .. }
            | TransactionError::Request { .. } => Recovery::Stop,
        }
    }

    /// Whether another producer has taken over the transactional id. See [`TransactionError::Fenced`].
    pub fn is_fenced(&self) -> bool {
        match self {
            TransactionError::Fenced => true,
            TransactionError::MaybeCommitted { cause } => cause.is_fenced(),
            _ => false,
        }
    }

    /// Whether the same call may succeed later. See [`Recovery::Retry`].
    pub fn is_retriable(&self) -> bool {
        self.recovery() == Recovery::Retry
    }

    /// Whether the transaction may have been committed.
    pub fn may_have_had_effect(&self) -> bool {
        matches!(self, TransactionError::MaybeCommitted { .. })
    }
}
