//! The records that a consumer returns.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Header, TimestampType};
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TraceContext};

/// A record read from a partition.
///
/// Key, value and headers are slices of the fetch response, or of a decompressed batch, and keep the whole buffer in
/// memory. Copy what you keep for long.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    pub topic: Arc<str>,
    pub partition: PartitionId,
    pub offset: Offset,
    /// Milliseconds since 1970; -1 if there is none.
    pub timestamp: Timestamp,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    pub key: Option<Bytes>,
    /// `None` is a tombstone in compacted topics.
    pub value: Option<Bytes>,
    /// In the order in which the producer set them; keys may repeat.
    pub headers: Vec<Header>,
    /// The leader epoch in which the record was written.
    pub leader_epoch: LeaderEpoch,
}

impl ConsumerRecord {
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition {
            topic: Arc::clone(&self.topic),
            partition: self.partition,
        }
    }

    /// The value of the last header with this name; `None` if there is no such header, or its value is null.
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().rfind(|header| header.key == name)?.value.as_ref()
    }

    /// The producer's span, from a valid `traceparent` header.
    pub fn trace_context(&self) -> Option<TraceContext> {
        TraceContext::parse(str::from_utf8(self.header(TraceContext::HEADER)?).ok()?)
    }
}

/// A partition, identified by topic name and partition number.
///
/// ```
/// use klamm_client::TopicPartition;
///
/// assert_eq!(TopicPartition::new("orders", 3).to_string(), "orders-3");
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TopicPartition {
    pub topic: Arc<str>,
    pub partition: PartitionId,
}

impl TopicPartition {
    pub fn new(topic: impl Into<Arc<str>>, partition: i32) -> TopicPartition {
        TopicPartition {
            topic: topic.into(),
            partition: PartitionId(partition),
        }
    }
}

/// By topic, and then by partition.
impl Ord for TopicPartition {
    #[inline]
    fn cmp(&self, other: &TopicPartition) -> Ordering {
        // `recv` looks up a partition for each record, and the partitions of a topic usually share its name.
        if Arc::ptr_eq(&self.topic, &other.topic) {
            return self.partition.cmp(&other.partition);
        }
        (&self.topic, self.partition).cmp(&(&other.topic, other.partition))
    }
}

impl PartialOrd for TopicPartition {
    fn partial_cmp(&self, other: &TopicPartition) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
