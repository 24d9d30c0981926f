//! The part of the backend that delivers records to share groups. The front end keeps the share sessions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_sharing::{AcknowledgementBatch, AcquireMode, Acquired, Readiness};
use klamm_types::TopicPartition;

use crate::api::PartitionError;
use crate::memory::Lease;

/// Acquires, acknowledges and releases records. In each partition, calls MUST take effect in the order in which they
/// were made, whether or not their futures are polled.
pub trait Shares: Send + Sync {
    /// Applies acknowledgements and then acquires records. MUST return a result for every partition, in the order of
    /// the request, and MUST NOT confirm an acknowledgement before it is durable. Dropping the future ends the wait, and
    /// returns the acquired records without counting a delivery; the acknowledgements still apply.
    fn share(&self, request: ShareRequest) -> BoxFuture<'static, Vec<ShareResult>>;

    /// Releases the locks of a member whose session has ended.
    fn release_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition]);

    /// Extends the locks of a member whose connection the broker has paused.
    fn extend_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition], pause: Duration);

    /// The group's `share.record.lock.duration.ms`.
    fn lock_duration(&self, group: &str) -> Duration;
}

/// A ShareFetch or ShareAcknowledge request.
#[derive(Clone, Debug)]
pub struct ShareRequest {
    pub group: Arc<str>,
    pub member: Arc<str>,
    /// Without duplicates. If the limits do not suffice for all partitions, the first ones are preferred.
    pub partitions: Vec<SharePart>,
    pub limits: ShareLimits,
    /// The records are charged to this lease, and shrink to fit.
    pub memory: Lease,
}

/// One partition of a [`ShareRequest`].
#[derive(Clone, Debug)]
pub struct SharePart {
    pub partition: TopicPartition,
    pub acknowledgements: Vec<AcknowledgementBatch>,
    pub fetch: ShareFetch,
}

/// Whether a request acquires records in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShareFetch {
    No,
    /// The session has just added the partition, so the leader first checks that the group's offsets were not reset.
    First,
    Again,
}

/// The limits of a fetch, for all partitions together. A fetch ends as soon as it has records.
#[derive(Clone, Copy, Debug)]
pub struct ShareLimits {
    pub max_wait: Duration,
    /// The first batch is returned whole even if it is larger.
    pub max_bytes: usize,
    pub max_records: u32,
    pub batch_size: u32,
    pub mode: AcquireMode,
    pub readiness: Readiness,
}

impl ShareLimits {
    /// For a request that only acknowledges.
    pub const NONE: ShareLimits = ShareLimits {
        max_wait: Duration::ZERO,
        max_bytes: 0,
        max_records: 0,
        batch_size: 0,
        mode: AcquireMode::RecordLimit,
        readiness: Readiness::Unknown,
    };
}

/// The result for one partition. A step that was not requested succeeds.
#[derive(Clone, Debug)]
pub struct ShareResult {
    pub partition: TopicPartition,
    pub acknowledged: Result<(), PartitionError>,
    pub fetched: Result<SharedRecords, PartitionError>,
}

/// Locked records. The batches may also contain records that were not acquired.
#[derive(Clone, Debug, Default)]
pub struct SharedRecords {
    /// Whole batches, in pieces.
    pub records: Vec<Bytes>,
    pub acquired: Vec<Acquired>,
    /// The member gets no records from this broker until it is ready for a last attempt.
    pub last_attempt_waits: bool,
}
