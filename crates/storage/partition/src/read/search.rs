//! Finds a record by its timestamp, in both tiers.
//!
//! A search takes the local segments and the pointer at the same moment, and gives the bucket exactly the offsets below
//! those segments. A segment that is deleted meanwhile fails the search with a retriable error, and is never skipped.

use std::ops::{Range, RangeInclusive};

use klamm_log::{TimestampLookup, TimestampOffset};
use klamm_record::{Batch, BatchError, Batches, DECOMPRESSED_SIZE_MAX};
use klamm_tiering::read::{Cache, CachedBlock, Candidate, Source};
use klamm_types::{Moment, Offset, Timestamp, TopicPartition};

use super::{ReadFailure, Reader};

/// The record that a search looks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchTarget {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the largest timestamp.
    Largest,
}

/// A search that has begun. It does not borrow the log.
#[derive(Debug)]
pub struct Search {
    target: SearchTarget,
    local: TimestampLookup,
    /// The offsets that only the bucket has, unless there are none.
    tier: Option<(Source, Range<Offset>)>,
}

/// The outcome of searching the log.
#[derive(Debug)]
pub enum Searched {
    Done(Option<TimestampOffset>),
    Tiered(Box<TieredSearch>),
}

/// A search that continues in the bucket: poll it, and scan each candidate.
#[derive(Debug)]
pub struct TieredSearch {
    source: Source,
    start: Offset,
    /// The offsets that are not ruled out for `target`.
    offsets: Range<Offset>,
    target: Timestamp,
    /// The targets that could improve the result. The pointer's largest timestamp may belong to a deleted record, and a
    /// search for the largest one then bisects this range.
    targets: RangeInclusive<i64>,
    /// The result, once the candidates are exhausted.
    pub best: Option<TimestampOffset>,
}

impl Reader<'_> {
    /// # Errors
    /// The replica's pointer does not reach its local start yet.
    pub fn search(self, partition: TopicPartition, target: SearchTarget) -> Result<Search, ReadFailure> {
        let offsets = Offset::from(self.replica.log_start())..self.local_start();
        let tier = if offsets.is_empty() {
            None
        } else {
            Some((self.source(partition, Offset(offsets.end.0 - 1))?, offsets))
        };
        let local = match target {
            SearchTarget::AtOrAfter(target) => self.log.offset_for_timestamp(target),
            SearchTarget::Largest => self.log.max_timestamp_offset(),
        };
        Ok(Search { target, local, tier })
    }
}

impl Search {
    /// Searches the log, and waits for the disk. The log goes first because its segments may not outlast a slow store.
    ///
    /// # Errors
    /// The log is damaged or has changed, or the disk failed.
    pub fn run(self) -> Result<Searched, ReadFailure> {
        let local = self.local.run()?;
        let Some((source, offsets)) = self.tier else {
            return Ok(Searched::Done(local));
        };
        let (low, high) = match self.target {
            SearchTarget::AtOrAfter(target) => (target, target),
            SearchTarget::Largest => (
                local.map_or(Timestamp(0), |found| found.timestamp),
                source.max_timestamp,
            ),
        };
        if low > source.max_timestamp {
            return Ok(Searched::Done(local));
        }
        Ok(Searched::Tiered(Box::new(TieredSearch {
            source,
            start: offsets.start,
            offsets,
            target: high,
            targets: low.0..=high.0,
            best: local,
        })))
    }
}

impl TieredSearch {
    pub fn partition(&self) -> TopicPartition {
        self.source.partition
    }

    /// # Errors
    /// A download has failed.
    pub fn poll(&mut self, cache: &mut Cache, now: Moment) -> Result<Candidate, ReadFailure> {
        while !self.targets.is_empty() {
            match cache.search(now, &self.source, &mut self.offsets, self.target)? {
                Candidate::Exhausted => self.narrow(*self.targets.start()..=self.target.0.saturating_sub(1)),
                candidate => return Ok(candidate),
            }
        }
        Ok(Candidate::Exhausted)
    }

    fn narrow(&mut self, targets: RangeInclusive<i64>) {
        self.target = Timestamp(targets.start().midpoint(*targets.end()));
        (self.offsets.start, self.targets) = (self.start, targets);
    }

    /// Looks for the record in a candidate, which may mean decompressing batches. Poll again afterwards.
    pub fn scan(&mut self, block: &CachedBlock) {
        let batches = Batches::new(block.bytes.clone()).map_while(Result::ok);
        let found = batches.filter(|batch| self.may_match(batch)).find_map(|batch| {
            // The checksum is valid, so this is not damage: the producer sent records that cannot be read.
            self.scan_batch(&batch).unwrap_or_else(|cause| {
                let (partition, offset) = (self.source.partition, batch.base_offset());
                tracing::warn!(%partition, %offset, %cause, "a batch cannot be searched by time");
                None
            })
        });
        self.offsets.start = block.offsets.end;
        if let Some(found) = found {
            self.best = Some(found);
            // This range is empty if no target exceeds the record's timestamp.
            let high = (*self.targets.end()).min(i64::MAX - 1);
            self.narrow(found.timestamp.0.saturating_add(1)..=high);
        }
    }

    fn may_match(&self, batch: &Batch) -> bool {
        let header = batch.header();
        header.records_count > 0
            && header.next_offset() > self.offsets.start
            && (header.max_timestamp >= self.target || header.lacks_max_timestamp())
    }

    fn scan_batch(&self, batch: &Batch) -> Result<Option<TimestampOffset>, BatchError> {
        for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
            let record = record?;
            if record.timestamp >= self.target && record.offset >= self.offsets.start {
                return Ok(Some(TimestampOffset {
                    offset: record.offset,
                    timestamp: record.timestamp,
                    leader_epoch: batch.leader_epoch(),
                }));
            }
        }
        Ok(None)
    }
}
