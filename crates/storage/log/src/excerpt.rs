//! What an upload needs from a log: the sizes of its segments above an offset, and its batches from there on.

use std::ops::Range;
use std::sync::Arc;

use klamm_record::{AbortedTransaction, Batch};
use klamm_types::{Offset, Timestamp};

use crate::aborted::AbortedLookup;
use crate::error::ReadError;
use crate::files::SegmentFiles;
use crate::flush::Shared;
use crate::log::Log;
use crate::read::{hint, locate};
use crate::scan::Wait;
use crate::segment::Segment;
use crate::snapshots::{ProducerSnapshot, Replay};

/// A segment, or its part above an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentPart {
    pub offsets: Range<Offset>,
    pub bytes: u64,
    /// The time from which retention counts the segment's age.
    pub newest_time: Timestamp,
}

/// Remembers where an offset lies in its segment, so that looking at an idle log reads no file.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bookmark(Option<(BookmarkKey, u64)>);

/// The offset, the base of its segment, and the log's layout.
type BookmarkKey = (Offset, Offset, u64);

/// A range of a log that another thread reads. Reading waits for the disk.
#[derive(Debug)]
pub struct Excerpt {
    /// The producer state before the first batch, if the excerpt begins at a snapshot.
    pub snapshot: Option<ProducerSnapshot>,
    batches: Replay,
    aborted: AbortedLookup,
    shared: Arc<Shared>,
    layout: u64,
    /// Working through a long backlog must not leave every segment's files open.
    to_close: Vec<Arc<SegmentFiles>>,
}

impl Log {
    /// The first offset of the open segment.
    pub fn open_segment_base(&self) -> Offset {
        self.active().base
    }

    /// The segments' parts from `from` on. May wait for the disk if `from` is not the bookmark's offset.
    pub fn segment_parts(&self, from: Offset, bookmark: &mut Bookmark) -> Vec<SegmentPart> {
        let first = self.segments.partition_point(|segment| segment.end <= from);
        let part = |segment: &Segment| SegmentPart {
            offsets: segment.base.max(from)..segment.end,
            bytes: segment.size.saturating_sub(self.position(segment, from, bookmark)),
            newest_time: segment.newest_time(&*self.disk),
        };
        let segments = self.segments[first..].iter();
        segments.filter(|segment| !segment.is_empty()).map(part).collect()
    }

    fn position(&self, segment: &Segment, offset: Offset, bookmark: &mut Bookmark) -> u64 {
        let key = (offset, segment.base, self.shared.layout());
        match bookmark.0 {
            _ if offset <= segment.base => 0,
            Some((known, position)) if known == key => position,
            _ => {
                let located = locate(
                    &segment.view(&self.config),
                    hint(segment, offset),
                    offset,
                    Wait::Allowed,
                );
                bookmark.0 = located.ok().map(|located| (key, located.position));
                // Counting too little never makes retention delete too much. The upload will report the fault.
                bookmark.0.map_or(segment.size, |(_, position)| position)
            }
        }
    }

    /// The batches from the one that holds the first offset. They may continue beyond the range.
    ///
    /// # Errors
    /// The log does not hold the first offset.
    pub fn excerpt(&self, offsets: Range<Offset>) -> Result<Excerpt, ReadError> {
        self.check_held(offsets.start)?;
        Ok(self.excerpt_of(None, self.replay(offsets.start), offsets))
    }

    /// Like [`Log::excerpt`], but also reads the deleted records that the segments still have.
    ///
    /// # Errors
    /// No segment holds the first offset.
    pub fn excerpt_with_deleted(&self, offsets: Range<Offset>) -> Result<Excerpt, ReadError> {
        if !(self.first_segment_base()..self.log_start).contains(&offsets.start) {
            self.check_held(offsets.start)?;
        }
        Ok(self.excerpt_of(None, self.replay(offsets.start), offsets))
    }

    /// Like [`Log::excerpt`], but begins at the newest producer snapshot at or below the first offset. To bound the
    /// work, it reaches back one segment at most, and then has no snapshot. Waits for the disk.
    ///
    /// # Errors
    /// The log does not hold the first offset, or the disk failed.
    pub fn excerpt_from_snapshot(&self, offsets: Range<Offset>) -> Result<Excerpt, ReadError> {
        self.check_held(offsets.start)?;
        let holding = self.segments.partition_point(|segment| segment.end <= offsets.start);
        let earliest = self.segments[holding.saturating_sub(1)].base;
        let (snapshot, batches) = match self.producer_state_at(offsets.start)? {
            (_, batches) if batches.begins_at() < earliest => (None, self.replay(earliest)),
            found => found,
        };
        Ok(self.excerpt_of(snapshot, batches, offsets))
    }

    fn check_held(&self, offset: Offset) -> Result<(), ReadError> {
        let (start, end) = (self.log_start, self.log_end_offset());
        if (start..end).contains(&offset) {
            Ok(())
        } else {
            Err(ReadError::OutOfRange { offset, start, end })
        }
    }

    fn excerpt_of(&self, snapshot: Option<ProducerSnapshot>, batches: Replay, offsets: Range<Offset>) -> Excerpt {
        let closed = self.segments[..self.segments.len() - 1].iter();
        // Files with unflushed bytes stay open, because a handle that is opened later may not report a lost write.
        let read = closed.filter(|segment| {
            batches.begins_at() < segment.end && segment.base < offsets.end && segment.end <= self.flushed
        });
        Excerpt {
            to_close: read.map(|segment| Arc::clone(&segment.files)).collect(),
            snapshot,
            batches,
            aborted: self.aborted(offsets.start),
            shared: Arc::clone(&self.shared),
            layout: self.shared.layout(),
        }
    }
}

impl Excerpt {
    /// # Errors
    /// As [`Log::read`].
    pub fn next_batch(&mut self) -> Result<Option<Batch>, ReadError> {
        self.batches.next().transpose()
    }

    /// The aborted transactions that overlap the range below `end`, wherever their markers are.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn aborted(&self, end: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.aborted.run(end)
    }

    /// # Errors
    /// The log was truncated or compacted since the excerpt began, so the results may mix two states of it.
    pub fn check_unchanged(&self) -> Result<(), ReadError> {
        if self.shared.layout() == self.layout {
            Ok(())
        } else {
            Err(ReadError::Changed)
        }
    }
}

impl Drop for Excerpt {
    fn drop(&mut self) {
        self.to_close.iter().for_each(|files| files.release());
    }
}
