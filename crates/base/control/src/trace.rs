//! Messages about the trace, which puts the writes and commits of all nodes into one order.

use std::ops::Range;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReadTrace {
    /// Selects the entries with a higher id.
    pub after: u64,
    /// Waits until there is such an entry.
    pub wait: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trace {
    pub entries: Vec<TraceEntry>,
}

/// The arrival or the success of a request. The request waits until its entry exists, so the entries of any request
/// that a client sends in reaction have higher ids.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct TraceEntry {
    /// Counts from 1, without gaps.
    pub id: u64,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// Kafka's name, such as `Produce`.
    pub api: String,
    /// The same in both entries of a request.
    pub request: String,
    /// False for an arrival.
    pub succeeded: bool,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    /// The id and epoch of an idempotent or transactional producer.
    pub producer: Option<(i64, i16)>,
    pub acks: Option<i16>,
    /// Whether the request commits an open transaction.
    pub commits: bool,
    /// The records that the request has written, or that it commits or accepts.
    pub records: Vec<OffsetRange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetRange {
    pub topic: String,
    pub partition: i32,
    pub offsets: Range<i64>,
}

impl TraceEntry {
    pub fn is_write(&self) -> bool {
        self.api == "Produce"
    }

    /// The records of `topic` that the request commits or accepts.
    pub fn committed<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a OffsetRange> {
        let records = self.records.iter();
        records.filter(move |range| !self.is_write() && range.topic == topic)
    }
}
