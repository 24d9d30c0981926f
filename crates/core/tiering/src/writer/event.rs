//! What a [`Writer`](super::Writer) is told, and what it asks its shell to do.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::{EpochStarts, LeaderEpoch, Moment, Offset, Timestamp, Uuid};

use crate::format::{
    Address, BLOCK_BYTES, BuiltObject, FormatError, OBJECT_BYTES_MAX, ObjectEntry, PAGE_ENTRIES, PartitionPrefix,
    Pointer, ProducerState, Retired, TopicDescription,
};

/// What stays the same for a writer's life.
#[derive(Clone, Debug)]
pub struct Setup {
    pub prefix: PartitionPrefix,
    pub epoch: LeaderEpoch,
    pub limits: Limits,
    /// Makes the writer's keys unique.
    pub random: u64,
    /// The committed pointer, and its revision. The revision is 0 before the first commit.
    pub pointer: Pointer,
    pub revision: u64,
    /// After a quorum recovery, the generations in which to look for the newest manifest, newest first. Otherwise empty.
    pub adopt_from: Vec<Uuid>,
    /// Whether the pointer stays if none of those generations has a manifest. Otherwise the tier begins anew.
    pub falls_back_on_pointer: bool,
}

/// The limits of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    pub object_bytes: usize,
    pub block_bytes: usize,
    pub page_entries: usize,
    /// The objects of one partition that may be built or stored but not yet listed.
    pub uploads_max: usize,
    /// How long a record may wait for its object to fill.
    pub upload_interval: Duration,
    /// How long an object stays for readers that still have an older manifest.
    pub delete_delay: Duration,
    /// The pause after a first failure. It doubles up to 16 times this length.
    pub retry_pause: Duration,
}

/// What the metadata say about the partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    pub topic: TopicDescription,
    /// The revision of the pointer in the metadata.
    pub revision: u64,
    /// `None` while `remote.log.copy.disable` is set.
    pub copy: Option<CopyRules>,
    /// False while the topic is a mirror: an attached bucket is read in place.
    pub copies_inherited: bool,
    pub retention: Retention,
    pub producer_expiration: Duration,
    /// `None` while backups are off.
    pub backups: Option<BackupHold>,
    /// The generations that quorum recoveries have ended. Their objects are deleted when they expire.
    pub ancestors: BTreeSet<Uuid>,
    /// The generations of clusters that an operator has declared gone.
    pub taken_over: BTreeSet<Uuid>,
    /// The folder still holds a disabled tier's objects. They look like orphans, but backups may need them.
    pub awaits_purge: bool,
    /// The disabled tier's keys have lower leader epochs than this one.
    pub purged_below: Option<LeaderEpoch>,
    /// `klamm.recovery.hold` is set, so expired objects stay.
    pub holds_deletions: bool,
}

/// When records are uploaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyRules {
    /// A record waits no longer than the replicas are meant to keep it.
    pub local_retention_ms: Option<i64>,
    /// `remote.copy.lag.ms` and `remote.copy.lag.bytes`: a segment waits until it reaches either. `None` is never reached.
    pub lag_ms: Option<i64>,
    pub lag_bytes: Option<u64>,
}

/// The total retention, over both tiers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub ms: Option<i64>,
    pub bytes: Option<u64>,
}

/// Restore points refer to tiered objects instead of copying them, so expired objects stay as long as those points.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupHold {
    /// The age of the oldest point that a restore may use.
    pub keep_ms: i64,
    /// The newest point never expires.
    pub newest_point: Timestamp,
    /// The last round that may have read the logs by now. Rounds protect the points when a clock is wrong.
    pub reading_round: u64,
    /// Every point of an earlier round is deleted.
    pub oldest_round: u64,
}

/// The leader's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogView {
    pub log_start: Offset,
    pub local_start: Offset,
    pub last_stable_offset: Offset,
    pub high_watermark: Offset,
    /// Below this offset, the log may lack expired tombstones and transaction markers.
    pub recopy_offset: Offset,
    /// The first offset of the open segment.
    pub open_segment: Offset,
    /// The writer's [`tiered_end`](super::Writer::tiered_end) when the view was taken.
    pub tiered_end: Offset,
    /// What each segment holds above that offset.
    pub segments: Vec<Span>,
    /// The leader epochs that have records. May be empty unless the partition awaits an adoption.
    pub epochs: EpochStarts,
}

/// A segment, an object or a page, as far as retention needs to know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
    /// The time from which the age is counted; `NONE` if it is unknown.
    pub newest_time: Timestamp,
}

/// Both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Time {
    pub moment: Moment,
    pub wall: Timestamp,
}

/// Connects an effect with its answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RequestId(pub u64);

#[derive(Clone, Debug)]
pub enum Event {
    /// Comes about once a second; the writer has no other timer. `log` is `None` unless the replica leads in the
    /// writer's epoch.
    Tick {
        policy: Arc<Policy>,
        log: Option<LogView>,
    },
    /// The error is a message for the operator.
    Built {
        id: RequestId,
        result: Result<Box<BuiltObject>, String>,
    },
    Stored {
        id: RequestId,
        result: Result<StoreReply, StoreError>,
    },
    Answered(CommitOutcome),
}

/// Each effect MUST get exactly one answer, unless the writer is dropped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// MUST fail if the replica no longer leads in the writer's epoch.
    Build {
        id: RequestId,
        order: BuildOrder,
    },
    Store {
        id: RequestId,
        request: StoreRequest,
    },
    Commit(Commit),
}

/// Asks for one object from the local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuildOrder {
    /// The object begins with the batch that holds the first offset, and may end earlier than the range.
    pub offsets: Range<Offset>,
    pub bytes_max: usize,
    pub block_bytes: usize,
    pub producers: ProducerSource,
    pub producer_expiration: Duration,
}

/// Where the producer state at an object's first offset comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProducerSource {
    /// The object before this one.
    Previous(ProducerState),
    /// The log's own snapshots, because no usable object ends here.
    Log,
    /// The object of a backup has no producer state, and lists no aborted transactions.
    Omitted,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreRequest {
    /// Writes to the cluster's own bucket.
    Put {
        key: Arc<str>,
        bytes: Bytes,
    },
    /// Reads a whole object from the cluster's own bucket.
    Get {
        key: Arc<str>,
        bytes_max: u64,
    },
    GetRange {
        address: Address,
        range: Range<u64>,
    },
    /// Downloads an object, MUST verify it, and stores it in the cluster's own bucket.
    Copy {
        object: ObjectEntry,
        key: Arc<str>,
    },
    /// Lists the keys that begin with the address's key.
    List {
        folder: Address,
    },
    Delete {
        bucket: Option<Arc<str>>,
        keys: Vec<Arc<str>>,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreReply {
    /// For a PUT or a deletion.
    Done,
    Bytes(Bytes),
    Keys(Vec<String>),
}

/// Each variant holds a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The store has answered that the object is missing or has the wrong size, or its contents are damaged.
    #[error("{0}")]
    Lost(String),
    /// A PUT or a deletion may still take effect.
    #[error("{0}")]
    Failed(String),
}

impl StoreError {
    /// Damaged bytes count as a lost object, but bytes from a later version do not.
    pub fn format(key: &str) -> impl FnOnce(FormatError) -> StoreError {
        move |error| match error {
            FormatError::Version { .. } => StoreError::Failed(format!("cannot use {key}: {error}")),
            _ => StoreError::Lost(format!("cannot use {key}: {error}")),
        }
    }
}

/// Asks the controller to replace the pointer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Commit {
    /// The revision that the pointer replaces.
    pub predecessor: u64,
    pub pointer: Pointer,
    /// For an adoption: the partition needs a leader epoch above this one.
    pub foreign_epoch: Option<LeaderEpoch>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitOutcome {
    Committed,
    /// The commit may or may not have happened, so the writer repeats it.
    Unknown,
    /// The leader epoch or the predecessor is stale.
    Refused,
}

/// How far a partition's uploads and deletions are behind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The bytes above the tiered end; 0 while copying is disabled.
    pub waiting_bytes: u64,
    /// Since when the oldest of them has waited, unless the topic's settings hold it back.
    pub waiting_since: Option<Timestamp>,
    /// The bytes of expired objects that have not been deleted yet.
    pub expired_bytes: u64,
    pub problem: Option<String>,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            object_bytes: OBJECT_BYTES_MAX,
            block_bytes: BLOCK_BYTES,
            page_entries: PAGE_ENTRIES,
            uploads_max: 64,
            upload_interval: Duration::from_secs(3600),
            delete_delay: Duration::from_secs(600),
            retry_pause: Duration::from_millis(500),
        }
    }
}

impl Limits {
    /// How long a request of a deposed leader or a slow backup is assumed to stay in flight: an hour by default.
    pub fn late_margin(&self) -> Duration {
        self.delete_delay.saturating_mul(6)
    }

    /// The time between two heartbeats: a minute by default.
    pub fn heartbeat_interval(&self) -> Duration {
        (self.delete_delay / 10).clamp(Duration::from_secs(1), Duration::from_secs(60))
    }

    /// Whether no reader and no restore point needs objects that expired at this time.
    pub fn may_delete(&self, expired_at: Retired, now: Timestamp, backups: Option<BackupHold>) -> bool {
        if backups.is_some_and(|hold| expired_at.round >= hold.oldest_round.max(1)) {
            return false;
        }
        let (margin, oldest_user) = match backups {
            Some(hold) => (
                self.late_margin(),
                now.0.saturating_sub(hold.keep_ms).min(hold.newest_point.0),
            ),
            None => (self.delete_delay, now.0),
        };
        expired_at.time.0.saturating_add(millis(margin)) <= oldest_user
    }
}

/// Uploads as early as possible.
impl Default for CopyRules {
    fn default() -> CopyRules {
        CopyRules {
            local_retention_ms: None,
            lag_ms: Some(0),
            lag_bytes: Some(0),
        }
    }
}

pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
