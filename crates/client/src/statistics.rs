//! Snapshots of the counters of a client, a producer or a consumer, for a program's own metrics.

use std::collections::BTreeMap;

use klamm_types::{HighWatermark, Offset};

use crate::TopicPartition;

/// From [`Client::statistics`](crate::Client::statistics).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientStatistics {
    pub connections_opened: u64,
    /// Failed attempts to connect or to log in.
    pub connection_failures: u64,
}

/// From [`Producer::statistics`](crate::Producer::statistics).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProducerStatistics {
    /// The records that `send` has accepted. Each of them is delivered, has failed, or is still buffered.
    pub records_accepted: u64,
    pub records_delivered: u64,
    pub records_failed: u64,
    pub requests: u64,
    pub batches_retried: u64,
    /// The part of `buffer_memory` that is in use.
    pub buffered_bytes: usize,
}

/// From [`Consumer::statistics`](crate::Consumer::statistics).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerStatistics {
    /// The records that were returned to the program.
    pub records: u64,
    /// The size of their keys, values and headers.
    pub bytes: u64,
    /// The part of `buffer_memory` that holds prefetched records.
    pub buffered_bytes: usize,
    /// How often the group has given this consumer an assignment.
    pub assignments: u64,
    /// The records that wait for [`OffsetTracker::mark_done`](crate::OffsetTracker::mark_done).
    pub unfinished_records: usize,
    pub partitions: BTreeMap<TopicPartition, PartitionStatistics>,
}

/// An assigned partition. The [`Consumer`](crate::Consumer) methods with the same names explain the fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionStatistics {
    pub position: Option<Offset>,
    pub high_watermark: Option<HighWatermark>,
    pub lag: Option<u64>,
}

/// From [`QueueConsumer::statistics`](crate::QueueConsumer::statistics).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStatistics {
    pub deliveries: u64,
    /// The deliveries that were not a record's first attempt.
    pub redeliveries: u64,
    /// The records that are locked for this consumer and wait for `recv`.
    pub buffered_records: usize,
    /// The acknowledgements and renewals of deliveries that were not confirmed.
    pub failed_acknowledgements: u64,
}
