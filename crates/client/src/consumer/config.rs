//! Settings of a consumer and of its group, and where it starts to read a partition.

use std::time::Duration;

use klamm_record::DECOMPRESSED_SIZE_MAX;
use klamm_types::{Offset, Timestamp};

use super::group::Assignor;

/// The position from which to read a partition.
///
/// ```
/// use klamm_client::{Offset, Start, Timestamp};
///
/// let noon = Start::Timestamp(Timestamp(1_700_000_000_000));
/// let after_the_last = Start::Offset(Offset(41 + 1));
/// assert_ne!(noon, after_the_last);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The first record that is still in the log.
    Earliest,
    /// After the last record that is readable now: only newer records are returned.
    Latest,
    /// This offset. If it is not in the log, [`OffsetReset`] decides.
    Offset(Offset),
    /// The first record with this timestamp (milliseconds since 1970) or a later one; the end if there is none.
    Timestamp(Timestamp),
}

/// What to do when the position is not in the log any more (because records were deleted or the log was truncated), or
/// when the group has no committed offset for a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// [`poll`](crate::Consumer::poll) fails until the program seeks. This is the default, so that no records are
    /// skipped or read twice unless the program asks for it. Kafka calls it `none`.
    #[default]
    Error,
    /// Continue at the first record in the log; after a truncation, at the first offset that changed.
    Earliest,
    /// Continue at the end of the log and skip the records before it; after a truncation, continue at the first offset
    /// that changed. With auto-commit, the consumer commits that end before it returns a record, so a restart skips
    /// nothing more. A partition that is added to a topic has no offset either, so its first records may be skipped.
    Latest,
}

/// Which transactional records are returned. Records outside transactions are always returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records, whether their transaction commits or not. The default, as in Kafka.
    #[default]
    ReadUncommitted,
    /// Only records of committed transactions. Reading stops before the first open transaction.
    ReadCommitted,
}

impl IsolationLevel {
    pub(super) fn code(self) -> i8 {
        match self {
            IsolationLevel::ReadUncommitted => 0,
            IsolationLevel::ReadCommitted => 1,
        }
    }
}

/// Settings of a [`Consumer`](crate::Consumer). Set them with a [`ConsumerBuilder`](crate::ConsumerBuilder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerConfig {
    /// Default [`OffsetReset::Error`].
    pub offset_reset: OffsetReset,
    /// Default [`IsolationLevel::ReadUncommitted`].
    pub isolation: IsolationLevel,
    /// Memory for prefetched records and fetches in flight, over all partitions, in bytes as received. Default 32 MiB.
    /// It is exceeded only by batches that are larger than the requested size, at most one per fetch. Records that were
    /// already returned do not count.
    pub buffer_memory: usize,
    /// Maximum size of a fetch response in bytes. Default 8 MiB. If the first batch is larger, it is still sent whole.
    pub fetch_bytes_max: usize,
    /// Maximum size of one partition's data in a fetch response, in bytes. Default 1 MiB. If the first batch is larger,
    /// it is still sent whole.
    pub partition_fetch_bytes_max: usize,
    /// How many bytes a broker collects before it answers a fetch, within `fetch_wait_max`. Default 1: it answers as
    /// soon as there is any data. A larger value means fewer requests, but higher latency.
    pub fetch_bytes_min: usize,
    /// How long a broker may wait for `fetch_bytes_min`. Default 500 ms.
    pub fetch_wait_max: Duration,
    /// Maximum number of records returned by one [`poll`](crate::Consumer::poll). Default 1000. It returns fewer if the
    /// records reach `fetch_bytes_max` bytes.
    pub poll_records_max: usize,
    /// Maximum decompressed size of a batch in bytes. Default 100 MiB. A larger batch is reported as damaged.
    pub decompressed_bytes_max: usize,
    /// The consumer group in which to share partitions and commit offsets. Default none: the program assigns
    /// partitions, and no offsets are committed.
    pub group: Option<GroupConfig>,
}

impl Default for ConsumerConfig {
    fn default() -> ConsumerConfig {
        ConsumerConfig {
            offset_reset: OffsetReset::Error,
            isolation: IsolationLevel::ReadUncommitted,
            buffer_memory: 32 * 1024 * 1024,
            fetch_bytes_max: 8 * 1024 * 1024,
            partition_fetch_bytes_max: 1024 * 1024,
            fetch_bytes_min: 1,
            fetch_wait_max: Duration::from_millis(500),
            poll_records_max: 1000,
            decompressed_bytes_max: DECOMPRESSED_SIZE_MAX,
            group: None,
        }
    }
}

/// Kafka's two protocols for consumer groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GroupProtocol {
    /// JoinGroup, SyncGroup and Heartbeat: one member, the group leader, assigns the partitions. The default, as in
    /// Kafka; every cluster supports it.
    #[default]
    Classic,
    /// KIP-848: the coordinator assigns the partitions, and each member applies its changes separately. Needs Kafka 4.0
    /// or another cluster that supports ConsumerGroupHeartbeat. A group can have members of both protocols if the
    /// cluster allows it. `session_timeout` and `heartbeat_interval` are then set by the cluster, and `assignors` is
    /// ignored.
    Consumer,
}

/// The group settings of a consumer. Set them with a [`ConsumerBuilder`](crate::ConsumerBuilder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupConfig {
    /// The group's name. Consumers that subscribe under the same name share the partitions and the committed offsets.
    pub group_id: String,
    /// Default [`GroupProtocol::Classic`].
    pub group_protocol: GroupProtocol,
    /// Makes the consumer a static member: if it restarts under this name within `session_timeout`, it gets the same
    /// partitions back without a rebalance. It does not leave the group when it is closed. Two consumers with the same
    /// name fence each other. Default none.
    pub group_instance_id: Option<String>,
    /// The assignors that this member supports, in order of preference. Default range and cooperative-sticky, as in
    /// Kafka: the group uses range, and can be switched to cooperative-sticky without stopping.
    pub assignors: Vec<Assignor>,
    /// The coordinator's assignor for [`GroupProtocol::Consumer`], `uniform` or `range`. The one that most members name
    /// is used. Default: the cluster decides.
    pub group_remote_assignor: Option<String>,
    /// If the coordinator gets no heartbeat for this long, it considers the member dead and assigns its partitions to
    /// others. Default 45 s. The cluster sets limits (in Kafka 6 s to 30 min). Only for [`GroupProtocol::Classic`].
    pub session_timeout: Duration,
    /// The time between two heartbeats, and so the longest time until a member learns of a rebalance. Default 3 s, and
    /// at most a third of `session_timeout`. Only for [`GroupProtocol::Classic`].
    pub heartbeat_interval: Duration,
    /// If the program does not call `poll` or `recv` for this long, it is considered stuck: the consumer leaves the
    /// group, and joins again with the next call. This is also how long other members wait for this one in a rebalance.
    /// Default 5 min.
    pub max_poll_interval: Duration,
    /// How often positions are committed while the program polls. They are also committed before partitions are
    /// revoked, and on [`close`](crate::Consumer::close). A periodic commit includes a record once it is marked as
    /// done, or without an [`OffsetTracker`](crate::OffsetTracker), once the next `poll` or `recv` has begun.
    /// Default 5 s; `None`: only the program commits.
    pub auto_commit_interval: Option<Duration>,
    /// The rack of this consumer, sent to the group for assignors that consider it. The consumer also fetches from
    /// replicas in this rack, as with the builder's [`rack`](crate::ConsumerBuilder::rack). Default none.
    pub client_rack: Option<String>,
}

impl GroupConfig {
    /// The default settings, for the group with this name.
    pub fn new(group_id: impl Into<String>) -> GroupConfig {
        GroupConfig {
            group_id: group_id.into(),
            group_protocol: GroupProtocol::Classic,
            group_instance_id: None,
            assignors: vec![Assignor::Range, Assignor::CooperativeSticky],
            group_remote_assignor: None,
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            auto_commit_interval: Some(Duration::from_secs(5)),
            client_rack: None,
        }
    }
}
