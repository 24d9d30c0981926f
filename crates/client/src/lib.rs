//! A client for Kafka clusters in pure Rust.
#![doc = ""]
#![doc = include_str!("../README.md")]
//!
//! ## The parts
//!
//! * [`Client`]: one for each cluster. It knows brokers, topics and leaders, and creates the others.
//! * [`Producer`]: batches, compresses, retries. Idempotent and acknowledged by all in-sync replicas by default.
//! * [`TransactionalProducer`]: the same in transactions, which also commit offsets of groups.
//! * [`Consumer`]: reads partitions and prefetches within a memory limit. The program assigns partitions, or a consumer
//!   group shares them, by either of Kafka's group protocols, and commits its offsets.
//! * [`OffsetTracker`]: lets any task mark a consumer's records as done.
//! * [`QueueConsumer`]: takes records from a share group, and acknowledges each record separately.
//! * [`RetryingConsumer`]: calls a function for each record, retries, and writes dead letters.
//! * [`admin::Admin`]: topics, settings, offsets, groups, transactions, users, ACLs, the cluster and its
//!   quorum.
//! * [`Security`]: TLS and logins.
//! * [`Properties`]: settings under the names of Java's client and librdkafka.
//! * [`blocking`]: a producer and consumers for programs without async code.
//! * `schemas`, with the feature of this name: typed records in Avro, JSON Schema or Protobuf, and schema registries.
//!
//! When a broker fails, the client asks the other brokers every 20 ms for the new leaders of its partitions and skips
//! brokers that don't answer. Producing and fetching then continue there. Unacknowledged batches are sent again in
//! order, with the same sequence numbers, so that none is written twice.
#![warn(missing_debug_implementations, unnameable_types)]

// The body of an `async fn` is compiled again in each crate that awaits it. Large futures are therefore built by
// non-generic `#[inline(never)]` functions that return a `BoxFuture`. None of these functions runs once per record.

pub mod admin;
mod background;
pub mod blocking;
mod builder;
mod client;
mod config;
mod consumer;
mod dead_letters;
mod error;
mod from_configs;
mod metadata;
mod net;
mod other_ports;
mod producer;
mod properties;
mod queue;
mod raw;
mod runtime;
#[cfg(feature = "schemas")]
pub mod schemas;
mod security;
mod statistics;
#[cfg(test)]
mod test_broker;

use std::panic::{RefUnwindSafe, UnwindSafe};

pub use builder::ClientBuilder;
pub use bytes::Bytes;
pub use client::{Client, ClientConfig};
pub use consumer::{
    Assigned, Assignor, CommitError, CommittedOffset, ConsumeError, Consumer, ConsumerBuilder, ConsumerConfig,
    ConsumerRecord, FetchedRecords, GroupConfig, GroupError, GroupMembership, GroupProtocol, IsolationLevel, Obstacle,
    OffsetReset, OffsetTracker, PendingCommit, RebalanceListener, Revoked, Start, TopicPartition,
};
pub use dead_letters::{
    DeadLetter, DeadLetterKind, Failure, ProcessError, Replays, RetryConfig, RetrySetupError, RetryingConsumer,
};
pub use error::*;
pub use klamm_record::{
    BatchError, BuildError, CodecFailure, Compression, CompressionLevel, DecompressError, Header, RecordError,
    TimestampType,
};
pub use klamm_security::sasl::provider::BadLocation;
pub use klamm_security::sasl::scram::HashFunction;
pub use klamm_security::sasl::token::TokenError;
pub use klamm_security::sasl::{Mechanism, SaslError, UnknownMechanism};
pub use klamm_security::tls::{CipherError, ClientFiles, StoreError, TlsError};
pub use klamm_security::{Secret, SecurityProtocol, UnknownProtocol, UnsupportedCertificate};
pub use klamm_types::{
    DirectoryId, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, PartitionId, ProducerId,
    Timestamp, TopicId, TraceContext, Uuid,
};
pub use klamm_wire::{ApiKey, DecodeError as WireDecodeError, EncodeError as WireEncodeError};
pub use metadata::{Broker, Cluster, Partition, Topic};
pub use net::address::HostPort;
#[doc(hidden)]
pub use net::connector::{ByteStream, Connecting, Connector};
pub use producer::*;
pub use properties::Properties;
pub use queue::{
    AcknowledgeError, AcquireMode, Confirmation, QueueConfig, QueueConsumer, QueueConsumerBuilder, QueueDelivery,
    QueueError,
};
#[doc(hidden)]
pub use raw::{RawConnection, RawReply};
pub use security::{PropertiesError, Security, TokenEndpoint, TokenSource};
pub use statistics::*;

// A program may catch panics while it uses these. The locks inside do not promise it by themselves, but a panic
// releases them, and leaves their contents usable.
impl UnwindSafe for Client {}
impl RefUnwindSafe for Client {}
impl UnwindSafe for admin::Admin {}
impl RefUnwindSafe for admin::Admin {}
impl UnwindSafe for Producer {}
impl RefUnwindSafe for Producer {}
impl UnwindSafe for TransactionalProducer {}
impl RefUnwindSafe for TransactionalProducer {}
impl UnwindSafe for FencingProducer {}
impl RefUnwindSafe for FencingProducer {}
impl UnwindSafe for Consumer {}
impl RefUnwindSafe for Consumer {}
impl UnwindSafe for OffsetTracker {}
impl RefUnwindSafe for OffsetTracker {}
