//! The settings of a queue consumer. The start offset, lock duration, delivery limit and isolation level are settings of
//! the share group, which the cluster stores.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_record::DECOMPRESSED_SIZE_MAX;

use super::error::QueueError;

/// Settings of a [`QueueConsumer`](crate::QueueConsumer). Prefer
/// [`Client::queue_consumer_builder`](crate::Client::queue_consumer_builder), which has a method for each of them.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueConfig {
    /// The share group to join.
    pub group_id: String,
    /// The most records to acquire ahead of `recv`, from all brokers together. Default 100. The consumer renews
    /// their locks, unless the program has neither received nor acknowledged a record for five minutes. Other members
    /// cannot get these records meanwhile, and a crash costs each of them an attempt, so choose a small number if jobs
    /// are slow.
    pub prefetch_records_max: usize,
    /// Default [`AcquireMode::RecordLimit`].
    pub acquire_mode: AcquireMode,
    /// Acquire only enough records for this many deliveries, after which `recv` returns
    /// [`QueueError::LimitReached`]. Default `None`. Requires [`AcquireMode::RecordLimit`].
    pub deliveries_max: Option<u64>,
    /// The size limit of a fetch response, except for its first batch. The consumer buffers one response per broker.
    /// Default 1 MiB.
    pub fetch_bytes_max: usize,
    /// The size limit of the buffered responses of all brokers together, except for their first batches. Default 32 MiB.
    pub buffer_memory: usize,
    /// How long a broker may wait for records. Default 100 ms. Closing the consumer, and fetching a partition that has
    /// just moved to that broker, can be delayed by this long. Acknowledgements are not delayed.
    pub fetch_wait_max: Duration,
    /// The size limit of a decompressed batch, with the same default as in [`ConsumerConfig`](crate::ConsumerConfig).
    pub decompressed_bytes_max: usize,
}

/// How strictly brokers apply `prefetch_records_max`, like Kafka's `share.acquire.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireMode {
    /// Acquire whole batches, even beyond the limit. Each batch then crosses the network only once.
    BatchOptimized,
    /// Never exceed the limit.
    RecordLimit,
}

impl QueueConfig {
    /// The default settings for a member of this share group.
    pub fn new(group_id: impl Into<String>) -> QueueConfig {
        QueueConfig {
            group_id: group_id.into(),
            prefetch_records_max: 100,
            acquire_mode: AcquireMode::RecordLimit,
            deliveries_max: None,
            fetch_bytes_max: 1024 * 1024,
            buffer_memory: 32 * 1024 * 1024,
            fetch_wait_max: Duration::from_millis(100),
            decompressed_bytes_max: DECOMPRESSED_SIZE_MAX,
        }
    }

    pub(super) fn check(&self, topics: &BTreeSet<Arc<str>>) -> Result<(), QueueError> {
        let reason = if self.group_id.trim().is_empty() {
            "the group id is empty"
        } else if topics.is_empty() {
            "the list of topics is empty"
        } else if topics
            .iter()
            .any(|topic| klamm_types::validate_topic_name(topic).is_err())
        {
            "a topic name is invalid"
        } else if self.prefetch_records_max == 0 || self.fetch_bytes_max == 0 {
            "prefetch_records_max and fetch_bytes_max must be at least 1"
        } else if self.fetch_wait_max < Duration::from_millis(1) {
            "fetch_wait_max must be at least 1 ms"
        } else if self.deliveries_max.is_some() && self.acquire_mode != AcquireMode::RecordLimit {
            "deliveries_max requires AcquireMode::RecordLimit"
        } else {
            return Ok(());
        };
        Err(QueueError::BadSetting { reason })
    }
}
