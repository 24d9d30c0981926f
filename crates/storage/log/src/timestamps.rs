//! Finds records by timestamp. The result is a record, not its batch, so the records of a batch are read here.
//!
//! The search is a job of its own and uses only files, because a time index is rarely in memory and a batch may have to
//! be decompressed.

use std::sync::Arc;

use klamm_record::{Batch, BatchError, DECOMPRESSED_SIZE_MAX};
use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::error::ReadError;
use crate::files::Part;
use crate::flush::Shared;
use crate::index::TimeEntry;
use crate::log::Log;
use crate::read::{explain, hint, locate};
use crate::scan::{BatchScan, Wait};
use crate::segment::{Hint, ReadFault, Segment, SegmentView};

/// A record found by its time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    pub offset: Offset,
    pub timestamp: Timestamp,
    pub leader_epoch: LeaderEpoch,
}

/// Looks for the first record at or after a time; may wait for the disk.
#[derive(Debug)]
pub struct TimestampLookup {
    shared: Arc<Shared>,
    layout: u64,
    /// The segments with a timestamp at or above the target, in order.
    candidates: Vec<Candidate>,
    target: Timestamp,
    /// Records below the log start are ignored.
    log_start: Offset,
}

#[derive(Debug)]
struct Candidate {
    segment: SegmentView,
    /// The last time entry at or below the target, if it is still in memory, and a hint to the position of its batch.
    entry: Option<(TimeEntry, Hint)>,
}

impl Log {
    /// Looks for the first record whose timestamp is at least `target`. The lookup reads records and may wait for the
    /// disk.
    pub fn offset_for_timestamp(&self, target: Timestamp) -> TimestampLookup {
        let large = |segment: &&Segment| segment.max_timestamp >= target && segment.end > self.log_start;
        let candidate = |segment: &Segment| Candidate {
            entry: segment
                .times
                .find_pending(|entry| entry.timestamp <= target)
                .map(|entry| {
                    let offset = Offset(segment.base.0 + i64::from(entry.relative));
                    (entry, hint(segment, offset))
                }),
            segment: segment.view(&self.config),
        };
        TimestampLookup {
            shared: self.shared.clone(),
            layout: self.shared.layout(),
            candidates: self.segments.iter().filter(large).map(candidate).collect(),
            target,
            log_start: self.log_start,
        }
    }

    /// Looks for the first record with the largest timestamp of the log. Finds nothing if no record has a timestamp.
    pub fn max_timestamp_offset(&self) -> TimestampLookup {
        let served = self.segments.iter().filter(|segment| segment.end > self.log_start);
        let largest = served.map(|segment| segment.max_timestamp).max();
        // Batches without timestamps have -1, which must not be searched for.
        self.offset_for_timestamp(largest.filter(|max| !max.is_none()).unwrap_or(Timestamp(i64::MAX)))
    }
}

impl TimestampLookup {
    /// Returns the record; `None` if there is none.
    ///
    /// # Errors
    /// As for a read.
    pub fn run(self) -> Result<Option<TimestampOffset>, ReadError> {
        for candidate in &self.candidates {
            match self.search(candidate) {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                Err(fault) => {
                    let segment = &candidate.segment;
                    return Err(explain(fault, &self.shared, self.layout, segment, segment.end));
                }
            }
        }
        Ok(None)
    }

    fn search(&self, candidate: &Candidate) -> Result<Option<TimestampOffset>, ReadFault> {
        let segment = &candidate.segment;
        let (start, first) = self.start(candidate)?;
        // Whole batches are read, because only the checksum shows that a header's timestamp is right.
        let mut scan = BatchScan::new(segment.extent(start, Wait::Allowed)?, Some(first)).in_small_pieces();
        while let Some((_, batch)) = scan.next()? {
            let header = batch.header();
            let is_hollow = header.records_count == 0;
            let is_earlier = header.max_timestamp < self.target && !header.lacks_max_timestamp();
            if is_hollow || is_earlier || header.last_offset() < self.log_start {
                continue;
            }
            match self.search_records(&batch) {
                Ok(None) => {}
                Ok(found) => return Ok(found),
                // The checksum is valid, so this is not damage: the producer sent records that cannot be read.
                Err(cause) => {
                    let (segment, offset) = (segment.files.path(Part::Log), header.base_offset);
                    tracing::warn!(segment = %segment.display(), %offset, %cause, "a batch cannot be searched by time");
                }
            }
        }
        Ok(None)
    }

    /// The position in the segment before which no record can match, and the offset there.
    fn start(&self, candidate: &Candidate) -> Result<(u64, Offset), ReadFault> {
        let segment = &candidate.segment;
        let front = (0, segment.base);
        let (entry, hint) = match candidate.entry {
            Some(known) => known,
            None => match segment.look_up_time(self.target)? {
                Some(entry) => (entry, Hint::IndexFile),
                None => return Ok(front),
            },
        };
        let offset = Offset(segment.base.0 + i64::from(entry.relative));
        if offset >= segment.end {
            return Ok(front);
        }
        let located = locate(segment, hint, offset, Wait::Allowed)?;
        let is_true = located.header.last_offset() == offset && located.header.latest_timestamp() == entry.timestamp;
        Ok(if is_true {
            (located.position, located.header.base_offset)
        } else {
            front
        })
    }

    fn search_records(&self, batch: &Batch) -> Result<Option<TimestampOffset>, BatchError> {
        for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
            let record = record?;
            if record.timestamp >= self.target && record.offset >= self.log_start {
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
