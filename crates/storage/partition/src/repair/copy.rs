//! Supplies batches for another replica's repair. A replica does so in any role, even while it is stopped or damaged.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::{AbortedLookup, ColdRead, Log};
use klamm_record::{AbortedTransaction, Batch, Batches};
use klamm_replication::repair::{CompactionState, History};
use klamm_replication::{Replica, Role};
use klamm_types::{EpochStarts, Offset};

/// The size of one reply, unless its first batch is larger.
pub const COPY_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyRequest {
    pub offsets: Range<Offset>,
    pub wanted: Wanted,
    /// That of the damaged log.
    pub history: History,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Batches,
    /// Batches without their aborted records. A compacted log may have forgotten that those were aborted.
    WithoutAborted,
    /// A snapshot of the producers below the offsets.
    Producers,
}

/// A source's reply. It concerns the first of the requested offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Copied {
    Batches(Vec<Batch>, CompactionState),
    Producers(Bytes),
    Damaged {
        until: Offset,
    },
    Deleted {
        until: Offset,
    },
    /// The source's log ends earlier, or has other records there.
    Absent,
    /// The source is unreachable, or cannot tell yet.
    Unavailable,
    /// The source runs a version without repairs.
    Unsupported,
}

/// Reads the batches of a reply, on a thread that may wait for the disk.
#[derive(Debug)]
pub struct CopyJob {
    read: ColdRead,
    end: Offset,
    compaction: CompactionState,
    /// The transaction index, and the offset below which it is final.
    aborted: Option<(AbortedLookup, Offset)>,
}

/// Begins to answer a request.
///
/// # Errors
/// The reply, if it has no batches.
pub fn start_copy(replica: &Replica, log: &Log, request: &CopyRequest) -> Result<CopyJob, Copied> {
    let from = request.offsets.start;
    if request.wanted == Wanted::Producers {
        return Err(match producers_below(replica, log, from) {
            Some(bytes) => Copied::Producers(bytes),
            None if log.lacks_first_snapshot() || log.log_end_offset() < from => Copied::Absent,
            None => Copied::Unavailable,
        });
    }
    if from < log.first_segment_base() {
        return Err(Copied::Deleted {
            until: log.first_segment_base(),
        });
    }
    let end = history_of(log).agreed_end(&request.history).min(request.offsets.end);
    let Some(read) = log.read_stored(from, COPY_BYTES).filter(|_| from < end) else {
        return Err(if replica.is_damaged() {
            Copied::Unavailable
        } else {
            Copied::Absent
        });
    };
    if let Some(hole) = log.hole_at(from) {
        return Err(Copied::Damaged { until: hole.end });
    }
    let stable_end = if knows_producers(replica, log) {
        replica.last_stable_offset()
    } else {
        from
    };
    Ok(CopyJob {
        read,
        end,
        compaction: compaction_of(log),
        aborted: (request.wanted == Wanted::WithoutAborted).then(|| (log.aborted(from), stable_end)),
    })
}

impl CopyJob {
    /// After [`Copied::Unavailable`], this log may need a repair itself.
    pub fn run(self) -> Copied {
        let compaction = self.compaction;
        let batches = self.read().filter(|batches| !batches.is_empty());
        batches.map_or(Copied::Unavailable, |batches| Copied::Batches(batches, compaction))
    }

    fn read(self) -> Option<Vec<Batch>> {
        let read = self.read.run().ok()?;
        let end = read.next_offset.min(self.end);
        let batches = Batches::new(read.into_bytes()).map_while(|batch| clipped(batch.ok()?, Offset(0)..end));
        let Some((lookup, stable_end)) = self.aborted else {
            return Some(batches.collect());
        };
        let aborted = lookup.run(end).ok()?;
        let is_decided = |batch: &Batch| batch.next_offset() <= stable_end || !has_transactional_records(batch);
        batches
            .take_while(is_decided)
            .map(|batch| unless_aborted(batch, &aborted))
            .collect()
    }
}

/// The reply for batches from the bucket. Only a batch with the damaged log's own epoch is known to be the same. The
/// bucket does not say how far its batches are compacted.
pub fn from_bucket(chunks: Vec<Bytes>, request: &CopyRequest) -> Copied {
    let epochs: EpochStarts = request
        .history
        .epochs
        .iter()
        .map(|entry| (entry.epoch, entry.start))
        .collect();
    let all = chunks.into_iter().flat_map(Batches::new).map_while(Result::ok);
    let batches: Vec<Batch> = all
        .skip_while(|batch| batch.next_offset() <= request.offsets.start)
        .map_while(|batch| clipped(batch, request.offsets.clone()))
        .take_while(|batch| batch.leader_epoch() == epochs.before(batch.next_offset()))
        .take_while(|batch| request.wanted == Wanted::Batches || !has_transactional_records(batch))
        .collect();
    if batches
        .first()
        .is_none_or(|first| first.base_offset() != request.offsets.start)
    {
        return Copied::Absent;
    }
    let unknown = CompactionState {
        recopy_offset: Offset(i64::MAX),
        ..CompactionState::default()
    };
    Copied::Batches(batches, unknown)
}

/// The part of a batch within `offsets`. Only a placeholder can be cut, and only placeholders differ in their bounds.
pub(super) fn clipped(batch: Batch, offsets: Range<Offset>) -> Option<Batch> {
    let (start, end) = (
        batch.base_offset().max(offsets.start),
        batch.next_offset().min(offsets.end),
    );
    if (start, end) == (batch.base_offset(), batch.next_offset()) {
        return Some(batch);
    }
    (batch.is_filler() && start < end).then(|| Batch::filler(start, Offset(end.0 - 1), batch.leader_epoch()))?
}

fn has_transactional_records(batch: &Batch) -> bool {
    let attributes = batch.header().attributes;
    attributes.is_transactional() && !attributes.is_control() && batch.records_count() > 0
}

fn unless_aborted(batch: Batch, aborted: &[AbortedTransaction]) -> Option<Batch> {
    let covers = |one: &AbortedTransaction| {
        one.producer_id == batch.header().producer_id
            && (one.first_offset..one.last_offset).contains(&batch.base_offset())
    };
    if has_transactional_records(&batch) && aborted.iter().any(covers) {
        batch.hollow().ok()
    } else {
        Some(batch)
    }
}

/// Whether the replica's producer table and the log's transaction index describe the whole log.
pub(super) fn knows_producers(replica: &Replica, log: &Log) -> bool {
    replica.role() != Role::Stopped && !replica.is_damaged() && log.aborted_from().is_none()
}

pub(super) fn producers_below(replica: &Replica, log: &Log, offset: Offset) -> Option<Bytes> {
    let is_known = knows_producers(replica, log) && offset <= replica.high_watermark().into();
    is_known.then(|| replica.producers().below(offset, usize::MAX).encode())
}

pub(super) fn history_of(log: &Log) -> History {
    let end = log.log_end_offset();
    // An empty log may remember the epoch of deleted records.
    let epochs = log.epochs().iter().filter(|entry| entry.start < end).copied().collect();
    History { epochs, end }
}

pub(super) fn compaction_of(log: &Log) -> CompactionState {
    CompactionState {
        compacted_to: log.compacted_offset(),
        recopy_offset: log.recopy_offset(),
        version: log.layout_version(),
    }
}
