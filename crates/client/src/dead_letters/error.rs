//! Errors of a retrying consumer.

use klamm_types::Offset;

use crate::admin::AdminError;
use crate::consumer::{CommitError, ConsumeError, GroupError, TopicPartition};

/// Why a [`RetryingConsumer`](crate::RetryingConsumer) could not be created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RetrySetupError {
    /// The settings of the group are missing or wrong.
    #[error("subscribing")]
    Group(#[from] GroupError),
    /// The consumer would process its own dead letters again and again.
    #[error("topic \"{topic}\" can't be read here, because this consumer writes its dead letters to it")]
    ReadsDeadLetters { topic: String },
    /// The topic for dead letters does not exist and can't be created.
    #[error("preparing the dead-letter topic \"{topic}\"")]
    DeadLetterTopic {
        topic: String,
        #[source]
        cause: AdminError,
    },
}

impl RetrySetupError {
    /// Whether another attempt may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            RetrySetupError::DeadLetterTopic { cause, .. } => cause.is_retriable(),
            RetrySetupError::Group(_) | RetrySetupError::ReadsDeadLetters { .. } => false,
        }
    }

    /// Whether a dead-letter topic may have been created. No record was read or written.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            RetrySetupError::DeadLetterTopic { cause, .. } => cause.may_have_had_effect(),
            RetrySetupError::Group(_) | RetrySetupError::ReadsDeadLetters { .. } => false,
        }
    }
}

/// Why a [`RetryingConsumer`](crate::RetryingConsumer) stopped. Records whose offsets were not committed are processed
/// again by the next member of the group.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// A partition can't be read, and trying again does not help.
    #[error("reading the records to process")]
    Consume(#[from] ConsumeError),
    /// The last offsets were not committed.
    #[error("committing the processed offsets")]
    Commit(#[from] CommitError),
    /// The function of [`ConsumerBuilder::process`](crate::ConsumerBuilder::process) has failed for this record.
    #[error("processing {partition} at offset {offset}: {message}")]
    Failed {
        partition: TopicPartition,
        offset: Offset,
        message: String,
    },
}

impl ProcessError {
    /// Whether a new consumer may go on without a change by somebody.
    pub fn is_retriable(&self) -> bool {
        match self {
            ProcessError::Consume(cause) => cause.is_retriable(),
            ProcessError::Commit(_) => true,
            ProcessError::Failed { .. } => false,
        }
    }

    /// Always true: the program's function has processed records.
    pub fn may_have_had_effect(&self) -> bool {
        true
    }
}
