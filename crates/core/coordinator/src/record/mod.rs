//! The records of `__consumer_offsets`: one variant per record type, to and from bytes.
//!
//! Records are written in the versions that Kafka writes, and read in all versions that it reads. A `None` value is a
//! tombstone.

mod from_bytes;
mod of_group;
mod private;
#[cfg(test)]
mod record_test;
mod to_bytes;

use bytes::Bytes;
use klamm_types::TopicId;

pub(crate) use from_bytes::decoded;
pub use from_bytes::{Unreadable, from_batch_record};
pub use of_group::RecordsOf;
pub use private::{is_private_key, placeholder_key};
pub(crate) use to_bytes::encoded;

use crate::call::{Client, PartitionsByTopic};
use crate::{resets, share, streams};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Types 0 and 1.
    Offset {
        group: String,
        topic: String,
        partition: i32,
        value: Option<Committed>,
    },
    /// Type 2.
    ClassicGroup { group: String, value: Option<ClassicGroup> },
    /// Type 3.
    ConsumerGroup {
        group: String,
        value: Option<ConsumerGroup>,
    },
    /// Type 5.
    ConsumerMember {
        group: String,
        member: String,
        value: Option<ConsumerMember>,
    },
    /// Type 6.
    ConsumerTargetEpoch {
        group: String,
        value: Option<ConsumerTargetEpoch>,
    },
    /// Type 7.
    ConsumerTarget {
        group: String,
        member: String,
        value: Option<PartitionsByTopic>,
    },
    /// Type 8.
    ConsumerCurrent {
        group: String,
        member: String,
        value: Option<ConsumerCurrent>,
    },
    /// Type 16.
    ConsumerRegex {
        group: String,
        regex: String,
        value: Option<ConsumerRegex>,
    },
    /// Types 10, 11 and 14, and the delivery state.
    Share { group: String, record: share::Record },
    /// Types 17 and 19 to 23.
    Streams { group: String, record: streams::Record },
    /// Type 10004, which only Klamm has.
    OffsetReset {
        group: String,
        certainty: resets::Certainty,
        value: Option<resets::Reset>,
    },
}

/// An `expire_timestamp` that leaves expiry to the coordinator's settings.
pub const EXPIRE_BY_RULE: i64 = -1;

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: String,
    pub commit_timestamp: i64,
    /// The time, or [`EXPIRE_BY_RULE`].
    pub expire_timestamp: i64,
    pub topic_id: TopicId,
}

/// A classic group that is stable or empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicGroup {
    pub protocol_type: String,
    pub generation: i32,
    pub protocol: Option<String>,
    pub leader: Option<String>,
    /// When the group entered its state.
    pub state_timestamp: i64,
    pub members: Vec<ClassicMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMember {
    pub member: String,
    pub instance: Option<String>,
    pub client: Client,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub subscription: Bytes,
    pub assignment: Bytes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerGroup {
    pub epoch: i32,
    pub metadata_hash: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerMember {
    pub instance: Option<String>,
    pub rack: Option<String>,
    pub client: Client,
    pub subscribed_names: Vec<String>,
    pub subscribed_regex: Option<String>,
    pub rebalance_timeout_ms: i32,
    pub server_assignor: Option<String>,
    /// Only for members that speak the classic protocol.
    pub classic: Option<ClassicMemberMetadata>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClassicMemberMetadata {
    pub session_timeout_ms: i32,
    pub protocols: Vec<(String, Bytes)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerTargetEpoch {
    pub epoch: i32,
    pub timestamp: i64,
}

/// A member's current assignment, and how far it is from its target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerCurrent {
    pub epoch: i32,
    pub previous_epoch: i32,
    /// 0: stable; 1: the member has partitions to revoke; 2: it waits for partitions that others still own.
    pub state: i8,
    pub assigned: AssignedPartitions,
    pub pending_revocation: AssignedPartitions,
}

/// Partitions with the member epoch at which each was assigned.
pub type AssignedPartitions = std::collections::BTreeMap<TopicId, std::collections::BTreeMap<i32, i32>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRegex {
    pub topics: Vec<String>,
    /// The version of the metadata for which the pattern was resolved.
    pub version: i64,
    pub timestamp: i64,
}

impl Record {
    pub fn group(&self) -> &str {
        match self {
            Record::Offset { group, .. }
            | Record::OffsetReset { group, .. }
            | Record::ClassicGroup { group, .. }
            | Record::ConsumerGroup { group, .. }
            | Record::ConsumerMember { group, .. }
            | Record::ConsumerTargetEpoch { group, .. }
            | Record::ConsumerTarget { group, .. }
            | Record::ConsumerCurrent { group, .. }
            | Record::ConsumerRegex { group, .. }
            | Record::Streams { group, .. }
            | Record::Share { group, .. } => group,
        }
    }
}

/// The partition of `__consumer_offsets` that a group belongs to, if there are `partitions`; `None` if that is 0.
/// Exactly Kafka's choice, so that Kafka's tools and migrated topics find a group in the same partition.
pub fn partition_for(group: &str, partitions: i32) -> Option<i32> {
    // Kafka's `abs` returns 0 for the smallest integer, whose absolute value does not fit.
    let positive = java_hash(group).checked_abs().unwrap_or(0);
    (partitions > 0).then(|| positive % partitions)
}

/// Java's `String.hashCode`, which runs over UTF-16 units.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16()
        .fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}
