//! Basic types for all other crates: ids, offsets, epochs, times and Kafka's error codes.
//!
//! This crate does no I/O and does not depend on any protocol. Types have Kafka's names where Kafka has one.

mod causes;
mod epochs;
mod error_code;
mod ids;
mod log_limit;
pub mod planted;
mod plural;
mod position;
mod replicas;
mod time;
mod token_bucket;
mod topic_name;
mod trace_context;
mod waits;

pub use causes::{causes, chain};
pub use epochs::{EpochStart, EpochStarts};
pub use error_code::ErrorCode;
pub use ids::{
    BrokerEpoch, ClusterId, DirectoryId, HighWatermark, Incarnation, LeaderEpoch, LocalStartOffset, LogEndOffset,
    LogStartOffset, NodeId, Offset, PartitionEpoch, PartitionId, ProducerEpoch, ProducerId, Sequence, TopicId,
    TopicPartition, Uuid, UuidError,
};
pub use log_limit::LogLimit;
pub use plural::counted;
pub use position::{Position, consumer_lag};
pub use replicas::short_of_replicas;
pub use time::{Moment, Timestamp};
pub use token_bucket::TokenBucket;
pub use topic_name::{TopicNameError, names_collide, validate_topic_name};
pub use trace_context::TraceContext;
pub use waits::Waits;

/// What an acknowledgement guarantees for a topic: `klamm.durability`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// Every in-sync replica has flushed the batch to disk.
    #[default]
    Fsync,
    /// Every in-sync replica has written the batch to its file. It survives the crash of a process, but not of a
    /// machine.
    Replicated,
}
