//! Mirroring: the requests that copy another cluster's log, and how its batches become part of this log.
//!
//! Batches with records keep every byte except the leader epoch. Replication relies on one leader per epoch, which holds
//! only for this cluster's epochs. The caller decides whether the source's log still continues the copy.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_record::Batch;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Offset, ProducerId, Timestamp};

use crate::event::RequestId;
use crate::producers::ProducerTable;

/// The most offsets that one placeholder, and one segment, can span.
const FILLER_OFFSETS_MAX: i64 = 1 << 31;
/// The most offsets that one append may cover, since each full placeholder takes a segment.
const APPEND_OFFSETS_MAX: i64 = 1 << 41;
/// A log refuses larger batches, and a refused append would stop the replica.
const BATCH_BYTES_MAX: usize = 100 << 20;

/// Who may write to a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    /// Clients.
    #[default]
    Writable,
    /// Only the mirror.
    Mirrored,
    /// Nobody: the mirror leaves the topic out, for example because the source has deleted it.
    LeftOut,
    /// Nobody: copying has ended, and the leader prepares the log for local producers.
    Sealing {
        /// The leader epoch in which sealing began. All copied batches have lower epochs.
        since: LeaderEpoch,
    },
}

impl Access {
    /// The error for a client's write. It is retriable during sealing, because the client may learn of the promotion
    /// before this broker does.
    pub fn refusal(self) -> Option<ErrorCode> {
        match self {
            Access::Writable => None,
            Access::Mirrored | Access::LeftOut => Some(ErrorCode::PolicyViolation),
            Access::Sealing { .. } => Some(ErrorCode::LeaderNotAvailable),
        }
    }
}

/// A mirror's write. Answered by [`crate::Effect::CompleteProduce`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorWrite {
    pub request: RequestId,
    /// The leader epoch in which the mirror decided. Under any other epoch the write is refused.
    pub leader_epoch: LeaderEpoch,
    /// The disk has no room for new batches at the moment.
    pub disk_full: bool,
    pub action: MirrorAction,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorAction {
    /// Answered once the batches are written.
    Append(SourceBatches),
    /// Appends nothing. Answered once all earlier appends are committed.
    AwaitCommit { timeout: Duration },
    /// Ends the open transactions and appends a producer reset. Answered once the reset is committed, with the end of
    /// the copied records as the base offset. It may be repeated, also on a later leader.
    Seal {
        timeout: Duration,
        /// The producers whose open transactions the source has committed. The other transactions are aborted, unless
        /// the tier records their outcomes.
        committed: BTreeSet<ProducerId>,
    },
}

/// The result of one fetch from the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceBatches {
    /// The local log end when the fetch was sent. If it has moved, the append fails with OFFSET_NOT_AVAILABLE.
    pub log_end: Offset,
    /// These batches MUST come from [`klamm_record::split_fetched`]. The list may be empty or have gaps.
    pub batches: Vec<Batch>,
    /// The source's log start. The local log start follows it up to the high watermark.
    ///
    /// If the source has deleted the offsets after `log_end`, the open transactions may have lost their markers, and are
    /// dropped. The append then fails with REPLICA_NOT_AVAILABLE until the ISR has deleted their records.
    pub log_start: LogStartOffset,
    /// The source has no records between the last batch and this offset, which MUST NOT lie inside a batch.
    pub skip_to: Option<Offset>,
}

/// The state of a leader's log, from which a mirror continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MirrorPosition {
    pub leader_epoch: LeaderEpoch,
    pub log_start: LogStartOffset,
    /// Includes batches that are still being written.
    pub log_end: Offset,
    pub high_watermark: HighWatermark,
    pub last_stable_offset: Offset,
    /// False while the ISR is below `min.insync.replicas`. Batches are refused then.
    pub has_min_isr: bool,
}

/// Explains an append error that the source's batches have caused; `None` for errors that a retry can fix.
pub fn source_fault(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::InvalidRecord => Some("a batch of the source overlaps records that were already copied"),
        ErrorCode::InvalidTxnState => {
            Some("compaction at the source removed the marker of a transaction that is still open here")
        }
        ErrorCode::MessageTooLarge => Some("a batch of the source is larger than 100 MiB"),
        ErrorCode::OffsetOutOfRange => Some("the source's log skips more than 2^41 offsets"),
        _ => None,
    }
}

/// Whether a retry of the refused append would fail again.
pub fn is_source_fault(code: ErrorCode) -> bool {
    source_fault(code).is_some()
}

impl SourceBatches {
    /// The size of the batches in bytes.
    pub fn size(&self) -> usize {
        self.batches.iter().map(Batch::size).sum()
    }

    /// Splits the write into consecutive writes of at most `bytes_max` bytes, or of one batch.
    pub fn split(self, bytes_max: usize) -> Vec<SourceBatches> {
        let empty = |log_end| SourceBatches {
            log_end,
            batches: Vec::new(),
            log_start: self.log_start,
            skip_to: None,
        };
        let (mut pieces, mut piece, mut bytes) = (Vec::new(), empty(self.log_end), 0);
        for batch in self.batches {
            if let Some(last) = piece.batches.last().filter(|_| bytes + batch.size() > bytes_max) {
                let next = empty(last.next_offset().max(piece.log_end));
                pieces.push(std::mem::replace(&mut piece, next));
                bytes = 0;
            }
            bytes += batch.size();
            piece.batches.push(batch);
        }
        piece.skip_to = self.skip_to;
        pieces.push(piece);
        pieces
    }

    /// Whether transactions are open, and the write begins with a gap that the source has deleted.
    pub(crate) fn drops_transactions(&self, producers: &ProducerTable) -> bool {
        let resumes_at = self.first_records().map_or_else(|| self.end(), Batch::base_offset);
        resumes_at.min(self.log_start.into()) > self.log_end
            && producers.iter().any(|(_, entry)| entry.transaction_start.is_some())
    }

    fn first_records(&self) -> Option<&Batch> {
        let is_new = |batch: &&Batch| batch.records_count() > 0 && batch.next_offset() > self.log_end;
        self.batches.iter().find(is_new)
    }

    fn end(&self) -> Offset {
        let ends = self.batches.iter().map(Batch::next_offset).chain(self.skip_to);
        ends.fold(self.log_end, Offset::max)
    }

    /// The batches that continue the local log without gaps. All errors are source faults.
    pub(crate) fn into_local(self, epoch: LeaderEpoch, producers: &ProducerTable) -> Result<Vec<Batch>, ErrorCode> {
        let (end, resets) = (self.end(), self.drops_transactions(producers));
        if end.0 - self.log_end.0 > APPEND_OFFSETS_MAX {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let (mut local, mut next) = (Vec::with_capacity(self.batches.len()), self.log_end);
        // The gap may have only one offset, which is too few for an abort marker per transaction.
        if resets {
            let first = self.first_records();
            let timestamp = first.map_or(Timestamp::NONE, |batch| batch.header().latest_timestamp());
            local.push(Batch::producer_reset(next, epoch, timestamp));
            next = Offset(next.0 + 1);
        }
        let mut ended = BTreeSet::new();
        for batch in self
            .batches
            .into_iter()
            .skip_while(|batch| batch.next_offset() <= self.log_end)
        {
            let header = *batch.header();
            if header.attributes.is_control() && ended.insert(header.producer_id) && header.records_count == 0 {
                let entry = producers.get(header.producer_id).filter(|_| !resets);
                if entry.is_some_and(|entry| entry.transaction_start.is_some()) {
                    return Err(ErrorCode::InvalidTxnState);
                }
            }
            // Kafka keeps emptied batches for producer state, which sealing discards anyway. They count as gaps,
            // because an emptied transactional batch would open a transaction that no marker ends.
            if header.records_count == 0 {
                continue;
            }
            if header.base_offset < next {
                return Err(ErrorCode::InvalidRecord);
            }
            if batch.size() > BATCH_BYTES_MAX {
                return Err(ErrorCode::MessageTooLarge);
            }
            let epoch = if is_planted(Bug::KeepSourceEpochs) {
                batch.leader_epoch().max(epoch)
            } else {
                epoch
            };
            fill(&mut local, next..header.base_offset, epoch, header.latest_timestamp());
            local.push(batch.assigned(header.base_offset, epoch));
            next = header.next_offset();
        }
        fill(&mut local, next..end, epoch, Timestamp::NONE);
        Ok(local)
    }
}

/// Covers a gap with placeholders. They get the next record's timestamp, because a segment's age counts from its first
/// batch.
fn fill(batches: &mut Vec<Batch>, gap: std::ops::Range<Offset>, epoch: LeaderEpoch, timestamp: Timestamp) {
    let mut base = gap.start;
    while base < gap.end {
        let next = Offset(base.0 + (gap.end.0 - base.0).min(FILLER_OFFSETS_MAX));
        let filler = Batch::filler(base, Offset(next.0 - 1), epoch).expect("the range fits into one batch");
        batches.push(filler.with_create_time(timestamp));
        base = next;
    }
}
