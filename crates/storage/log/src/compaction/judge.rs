//! Decides which records of a batch survive a compaction run.

use klamm_record::{Batch, BatchError, Candidate, Compacted, DECOMPRESSED_SIZE_MAX, Verdict};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Offset, Timestamp};

use super::keys::{Keys, Last};
use super::pace::Pace;
use super::transactions::{Aborted, WithRecords};

/// Decides which records stay.
pub(super) struct Judge<'a> {
    pub keys: Keys,
    /// Records from this offset on are not in `keys`.
    pub keys_end: Offset,
    pub now: Timestamp,
    /// The time until which a tombstone stays that is kept for the first time.
    pub delete_horizon: Timestamp,
    /// The same for the marker of a transaction. A follower that was away for less time still learns how a transaction
    /// ended of which it has records.
    pub marker_horizon: Timestamp,
    /// The last batches of a producer may be removed if they are older than this.
    pub producers_since: Timestamp,
    /// No tombstone or marker expires from this offset on.
    pub tombstones_kept_from: Option<Offset>,
    /// The end of the last batch in the current segments that has lost an expired tombstone or marker.
    pub expired_below: Option<Offset>,
    /// The aborted transactions that overlap the segments being rewritten.
    pub aborted: Aborted,
    pub with_records: WithRecords,
    pub pace: Pace<'a>,
    /// The disk space that is left for new files.
    pub space_bytes: u64,
}

/// What is left of a batch.
pub(super) enum Left {
    Batch(Batch),
    /// No records. The batch may be merged with adjacent ones that are empty too.
    Nothing,
}

impl Judge<'_> {
    pub fn judge(&mut self, batch: &Batch) -> Result<Left, BatchError> {
        let attributes = batch.header().attributes;
        if batch.base_offset() >= self.keys_end {
            return Ok(Left::Batch(batch.clone()));
        }
        if attributes.is_control() {
            // A follower needs the producer reset however long it was away.
            return if attributes.is_transactional() && !batch.header().is_producer_reset() {
                self.judge_marker(batch)
            } else {
                Ok(Left::Batch(batch.clone()))
            };
        }
        let left = self.judge_records(batch)?;
        if let Left::Batch(left) = &left {
            self.with_records.kept(left.header());
        }
        Ok(left)
    }

    /// The marker of a transaction stays until no record of the transaction is left, and then until its time is over.
    fn judge_marker(&mut self, batch: &Batch) -> Result<Left, BatchError> {
        if self.with_records.end(batch.header()) {
            return Ok(Left::Batch(batch.clone()));
        }
        if self.is_over(batch) && !self.must_remember(batch) {
            if !is_planted(Bug::MissExpiredMarkers) {
                self.expired_below = Some(batch.next_offset());
            }
            return Ok(Left::Nothing);
        }
        match batch.compacted(self.marker_horizon, DECOMPRESSED_SIZE_MAX, |_| Verdict::Keep)? {
            Compacted::Changed(changed) => Ok(Left::Batch(changed)),
            Compacted::Whole | Compacted::Nothing => Ok(Left::Batch(batch.clone())),
        }
    }

    fn is_over(&self, batch: &Batch) -> bool {
        let header = batch.header();
        let is_needed = self.tombstones_kept_from.is_some_and(|from| batch.next_offset() > from);
        header.attributes.has_delete_horizon() && header.base_timestamp <= self.now && !is_needed
    }

    fn judge_records(&mut self, batch: &Batch) -> Result<Left, BatchError> {
        let header = batch.header();
        let (is_over, is_aborted) = (self.is_over(batch), self.aborted.has_records_of(header));
        let judge = |candidate: Candidate<'_>| match candidate.key {
            _ if is_aborted => Verdict::Remove,
            Some(key) if self.keys.are_newer(key, candidate.offset) => Verdict::Remove,
            Some(_) if candidate.is_tombstone && (is_over || is_planted(Bug::DropTombstoneEarly)) => {
                if !is_planted(Bug::MissExpiredTombstones) {
                    self.expired_below = Some(batch.next_offset());
                }
                Verdict::Remove
            }
            Some(_) => Verdict::Keep,
            // Written before the topic was compacted. Nothing could ever replace it.
            None => Verdict::Remove,
        };
        match batch.compacted(self.delete_horizon, DECOMPRESSED_SIZE_MAX, judge)? {
            Compacted::Whole => Ok(Left::Batch(batch.clone())),
            Compacted::Changed(changed) => Ok(Left::Batch(changed)),
            Compacted::Nothing if self.must_remember(batch) => {
                let is_hollow = header.records_count == 0;
                Ok(Left::Batch(if is_hollow { batch.clone() } else { batch.hollow()? }))
            }
            Compacted::Nothing => Ok(Left::Nothing),
        }
    }

    /// Whether the batch must stay because it is among the last ones of a producer that may still be active, or is the
    /// last marker, which may have a higher producer epoch.
    fn must_remember(&self, batch: &Batch) -> bool {
        let header = batch.header();
        Last::of(header).is_some_and(|last| !self.keys.is_superseded(last, batch.base_offset()))
            && header.max_timestamp >= self.producers_since
    }
}
