//! The values that a share-partition and its shell exchange.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_record::{AbortedTransaction, Batch, BatchHeader};
use klamm_types::{ErrorCode, Offset};

use crate::{Cause, Opened, StoreError, StoreReply, StoreRequest};

/// The id of a group member.
pub type Member = Arc<str>;

/// The shell's number for a fetch or for a set of acknowledgements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// An input of a share-partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A fetch waits in the queue until it acquires records, fails or is cancelled.
    Fetch {
        id: RequestId,
        member: Member,
        attempts: Attempts,
    },
    /// A fetch leaves the queue, and gives up its turn if it has one.
    Cancel(RequestId),
    /// Answered by exactly one [`Effect::Acknowledged`].
    Acknowledge {
        id: RequestId,
        member: Member,
        batches: Vec<AcknowledgementBatch>,
    },
    /// Acquired records were not sent after all, so their delivery does not count.
    Unsent {
        member: Member,
        acquired: Vec<Acquired>,
    },
    /// A new session has added the partition. Later fetches wait until the coordinator has ruled out a reset.
    SessionOpened,
    /// Releases the member's locks, and fails its fetches.
    SessionClosed(Member),
    /// The broker reads none of the member's requests for this long, so the member's locks last that much longer.
    Paused(Member, Duration),
    /// The result of [`Effect::Store`].
    Stored(Result<StoreReply, StoreError>),
    /// The result of [`Effect::FindStart`].
    StartFound(Offset),
    /// The result of [`Effect::WriteDeadLetters`]: the offsets that were written or no longer have a record. The other
    /// offsets are retried, after a pause if this list is empty.
    DeadLettersWritten(Vec<Range<Offset>>),
    Configured(Settings),
    /// The deadline has passed, or the log's offsets have changed.
    Tick,
    /// Fails all waiting requests with this code, for example because the leader epoch has ended.
    Close(ErrorCode),
}

/// The deliveries that a fetch may make in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempts {
    /// All deliveries except last attempts.
    Ordinary,
    /// The last attempt of a single record.
    Last,
    None,
}

/// An instruction to the shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send this request to the group's coordinator. Only one is in flight at a time.
    Store(StoreRequest),
    /// Look up the offset that `share.auto.offset.reset` selects.
    FindStart,
    /// It is this fetch's turn: read batches from `offsets.start` on, then acquire or cancel. Batches that begin at or
    /// after `offsets.end` are not needed. Only one fetch has a turn at a time.
    Read {
        id: RequestId,
        offsets: Range<Offset>,
    },
    FetchFailed {
        id: RequestId,
        refusal: Refusal,
    },
    Acknowledged {
        id: RequestId,
        result: Result<(), Refusal>,
    },
    /// Write these records to the dead-letter topic. Only one such write is in flight at a time.
    WriteDeadLetters(Vec<DeadLetter>),
    /// Log that these records were archived without a dead letter.
    Discarded(DeadLetter),
    /// All requests have been answered; drop the share-partition.
    Closed(ErrorCode),
}

/// An error for a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Refusal {
    pub code: ErrorCode,
    pub message: &'static str,
}

/// The group's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `share.record.lock.duration.ms`
    pub lock_duration: Duration,
    /// `share.delivery.count.limit`
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`: the size of the window in offsets. With backoff or key order, it limits the
    /// unfinished records that are not held back.
    pub record_locks_max: u32,
    /// `share.isolation.level`
    pub read_committed: bool,
    /// `share.renew.acknowledge.enable`
    pub renew_enabled: bool,
    /// Whether the group has a dead-letter topic.
    pub dead_letters: bool,
    /// `None` if `share.release.backoff.mode` is `off`.
    pub backoff: Option<Backoff>,
    /// `klamm.share.key.order.enable`
    pub key_order: bool,
    /// `klamm.share.partition.max.waiting.records`
    pub waiting_max: u32,
}

impl Settings {
    /// As in Kafka, a second delivery is never kept apart: a limit of 2 would otherwise serialise all retries.
    pub(crate) fn is_last_attempt(&self, delivery_count: i16) -> bool {
        delivery_count >= self.delivery_limit.max(3)
    }

    pub(crate) fn holds_records_back(&self) -> bool {
        self.key_order || self.backoff.is_some()
    }
}

/// The waits between the deliveries of a record. Each is twice the previous one, up to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    pub first: Duration,
    pub max: Duration,
}

impl Backoff {
    /// The wait after the delivery with this count.
    pub(crate) fn after(self, delivery_count: i16) -> Duration {
        let doublings = u32::from(delivery_count.unsigned_abs()).saturating_sub(1);
        self.first.saturating_mul(2u32.saturating_pow(doublings)).min(self.max)
    }
}

/// The current offsets of the leader's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogOffsets {
    pub start: Offset,
    pub last_stable: Offset,
    pub high_watermark: Offset,
    /// Includes every batch that a follower may have received.
    pub end: Offset,
}

/// Acknowledgements as a consumer sends them. The share-partition validates them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcknowledgementBatch {
    pub first: Offset,
    /// Inclusive.
    pub last: Offset,
    /// One type for all offsets, or one for each offset.
    pub types: Vec<i8>,
}

impl AcknowledgementBatch {
    pub const GAP: i8 = 0;
    pub const ACCEPT: i8 = 1;
    pub const RELEASE: i8 = 2;
    pub const REJECT: i8 = 3;
    pub const RENEW: i8 = 4;
    /// Specific to Klamm: the client has prefetched the records, but its program never saw them. The delivery does not count.
    pub const RETURN: i8 = 100;
}

/// The result of [`Effect::Read`], with the limits of the fetch.
#[derive(Clone, Copy, Debug)]
pub struct Read<'a> {
    pub id: RequestId,
    /// The batches from the requested offset on, as far as they fit into the response. Only batches without records
    /// may be left out in between.
    pub batches: &'a [BatchHeader],
    /// The aborted transactions that overlap the batches. Only `read_committed` needs them.
    pub aborted: &'a [AbortedTransaction],
    pub mode: AcquireMode,
    pub records_max: u32,
    /// In batch-optimized mode, new records are reported in ranges of about this size.
    pub batch_size: u32,
}

/// The result of [`Effect::Read`] for a group with key order, with the limits of the fetch.
#[derive(Debug)]
pub struct OrderedRead<'a> {
    pub id: RequestId,
    /// The batches from the requested offset on. May be empty if the share-partition has cached that offset.
    pub opened: Opened,
    pub aborted: &'a [AbortedTransaction],
    pub records_max: u32,
    pub bytes_max: usize,
    /// An empty response takes a batch of any size.
    pub is_response_empty: bool,
}

/// The records that a fetch has locked in a group with key order. No two of them have the same key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrderedAcquisition {
    pub acquired: Vec<Acquired>,
    /// The batches to send. They may lack the records that were not acquired.
    pub batches: Vec<Batch>,
    /// The number of acquired offsets.
    pub records: u32,
}

/// `share.acquire.mode`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// The record limit is rounded up to the end of a batch.
    BatchOptimized,
    RecordLimit,
}

/// The records that a fetch has locked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquisition {
    pub acquired: Vec<Acquired>,
    /// The batches to send, as ascending indexes into [`Read::batches`].
    pub batches: Vec<usize>,
    /// The number of acquired offsets.
    pub records: u32,
}

/// Consecutive locked offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
}

/// Consecutive records that the group has given up on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub offsets: Range<Offset>,
    pub delivery_count: i16,
    pub cause: Cause,
}

/// How many records each thing has happened to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub delivered: u64,
    /// Deliveries with a count above 1.
    pub redelivered: u64,
    pub accepted: u64,
    pub released: u64,
    pub rejected: u64,
    pub renewed: u64,
    pub expired: u64,
    /// Records that reached the delivery limit.
    pub exhausted: u64,
    pub dead_lettered: u64,
    /// Rejected or exhausted records that were archived without a dead letter.
    pub discarded: u64,
}

/// The current numbers of records in a share-partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    pub start: Offset,
    /// Unfinished offsets below the high watermark.
    pub lag: u64,
    pub locked: u64,
    /// Records that are being delivered again, or wait for another delivery.
    pub retrying: u64,
    /// Records that wait for the dead-letter topic.
    pub archiving: u64,
    /// Records that wait for their backoff.
    pub waiting: u64,
    /// Records that wait behind an earlier record with their key.
    pub blocked: u64,
    pub hot_key: Option<HotKey>,
}

/// The key with the longest backlog. An offset stands for it, because not everybody who may describe a group may read keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// The key's oldest unfinished record.
    pub offset: Offset,
    /// The key's unfinished records, as far as the leader has read the log. At least 2.
    pub records: u64,
}
