//! Reads whole batches by offset: from the cached tail, from the page cache, or by a job that may wait for the disk.
//!
//! The checksum of every batch is checked. An index entry or a remembered position is only a hint: if the expected
//! batch is not there, the segment is scanned from its start.
//!
//! The checksum covers neither the offset nor the leader epoch. A batch's offset must therefore fit one of its
//! neighbours, and its epoch is compared with the log's epochs.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{BatchError, BatchHeader, CheckRules, HEADER_SIZE, split_first};
use klamm_types::{EpochStart, Offset};

use crate::disk::is_unreadable;
use crate::epochs::epoch_at;
use crate::error::{Damage, DamageKind, DiskError, ReadError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::scan::{Expected, HeaderWalk, ScanError, Wait};
use crate::segment::{Hint, ReadFault, Segment, SegmentView};
use crate::tail::BatchBytes;

/// Where a batch has its leader epoch.
const EPOCH_BYTES: Range<usize> = 12..16;

/// The result of a read.
#[derive(Debug)]
pub enum Read {
    Ready(BatchBytes),
    /// The bytes are not in memory: run this on a thread that may wait.
    Cold(ColdRead),
}

/// A read that may wait for the disk.
#[derive(Debug)]
pub struct ColdRead {
    shared: Arc<Shared>,
    layout: u64,
    segment: SegmentView,
    hint: Hint,
    /// The leader epochs from `offset` to the end of the segment.
    epochs: Box<[EpochStart]>,
    offset: Offset,
    max_bytes: usize,
    up_to: Offset,
    fails_if_changed: bool,
    /// An older version of the file could hold deleted keys.
    checks_size: bool,
}

/// The position and header of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocatedBatch {
    pub position: u64,
    pub header: BatchHeader,
}

/// How many closed segments per log keep their files open.
const RECENT_MAX: usize = 3;

impl Log {
    /// Whole batches from the one that contains `offset`, up to `max_bytes` and below `up_to` (exclusive). The first
    /// batch is returned whole even if it is larger. Empty at the log end or at `up_to`. One read never goes beyond the
    /// end of a segment.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] must be reported as damage to this replica.
    pub fn read(&self, offset: Offset, max_bytes: usize, up_to: Offset) -> Result<Read, ReadError> {
        let end = self.log_end_offset();
        if offset < self.log_start || offset > end {
            let start = self.log_start;
            return Err(ReadError::OutOfRange { offset, start, end });
        }
        let up_to = up_to.min(end);
        if offset >= up_to {
            return Ok(Read::Ready(BatchBytes::empty(offset)));
        }
        if let Some(batches) = self.tail.read(offset, max_bytes, up_to) {
            return Ok(Read::Ready(batches.trimmed(offset)));
        }
        self.cold_read(offset, max_bytes, up_to).try_now()
    }

    /// Like [`Log::read`], for another replica's repair, which also needs the deleted records of the first segment.
    /// `None` if no segment holds the offset.
    pub fn read_stored(&self, offset: Offset, max_bytes: usize) -> Option<ColdRead> {
        let held = self.first_segment_base()..self.log_end_offset();
        held.contains(&offset)
            .then(|| self.cold_read(offset, max_bytes, held.end).failing_if_changed())
    }

    /// Changes whenever the same offsets may get other bytes.
    pub fn layout_version(&self) -> u64 {
        self.shared.revision().wrapping_add(self.shared.layout())
    }

    pub(crate) fn cold_read(&self, offset: Offset, max_bytes: usize, up_to: Offset) -> ColdRead {
        let segment = self.segment_of(offset);
        self.touch(segment);
        ColdRead {
            shared: self.shared.clone(),
            layout: self.shared.layout(),
            segment: segment.view(&self.config),
            hint: hint(segment, offset),
            epochs: self.epochs.within(offset..segment.end).into(),
            offset,
            max_bytes,
            up_to,
            fails_if_changed: false,
            checks_size: self.is_compacted(segment) && segment.files.health.lock().finding.is_none(),
        }
    }

    /// The segment that contains `offset`; the open one for the log end.
    pub(crate) fn segment_of(&self, offset: Offset) -> &Segment {
        let after = self.segments.partition_point(|segment| segment.base <= offset);
        &self.segments[after.saturating_sub(1)]
    }

    /// Tracks closed segments whose files were opened by reads, and closes the least recently used.
    fn touch(&self, segment: &Segment) {
        if segment.base == self.active().base {
            return;
        }
        let mut recent = self.recent.lock();
        recent.retain(|files| !Arc::ptr_eq(files, &segment.files));
        recent.push_back(segment.files.clone());
        while recent.len() > RECENT_MAX
            && let Some(oldest) = recent.pop_front()
        {
            // One with unflushed bytes stays open until they are flushed.
            let unflushed = self
                .segments
                .iter()
                .rev()
                .take_while(|segment| segment.end > self.flushed);
            if !unflushed
                .into_iter()
                .any(|segment| Arc::ptr_eq(&segment.files, &oldest))
            {
                oldest.release();
            }
        }
    }
}

pub(crate) fn hint(segment: &Segment, offset: Offset) -> Hint {
    let relative = segment.relative(offset);
    match segment.index.find_pending(|entry| entry.relative <= relative) {
        Some(entry) => Hint::Position(u64::from(entry.position)),
        None => Hint::IndexFile,
    }
}

impl ColdRead {
    /// Makes the read fail with [`ReadError::Changed`] if the log's segments change before it ends. Otherwise the read
    /// may return batches that were compacted after it began.
    #[must_use]
    pub fn failing_if_changed(mut self) -> ColdRead {
        self.fails_if_changed = true;
        self
    }

    /// Estimates how many bytes the segment has from the read's offset on.
    pub fn remaining_bytes(&self) -> u64 {
        let position = self.segment.files.cursor(self.offset).unwrap_or(0);
        self.segment.size.saturating_sub(position)
    }

    /// Reads, and waits for the disk if necessary.
    ///
    /// # Errors
    /// [`ReadError::Corrupt`] must be reported as damage to this replica. After [`ReadError::Changed`], read again.
    pub fn run(self) -> Result<BatchBytes, ReadError> {
        match self.attempt(Wait::Allowed) {
            Ok(_) if self.fails_if_changed && self.layout != self.shared.layout() => Err(ReadError::Changed),
            Ok(batches) => Ok(batches),
            Err(fault) => Err(self.explain(fault)),
        }
    }

    /// Reads without waiting.
    fn try_now(self) -> Result<Read, ReadError> {
        match self.attempt(Wait::Never) {
            Ok(batches) => Ok(Read::Ready(batches)),
            Err(ReadFault::Scan(ScanError::WouldBlock)) => Ok(Read::Cold(self)),
            Err(fault) => Err(self.explain(fault)),
        }
    }

    fn explain(&self, fault: ReadFault) -> ReadError {
        explain(fault, &self.shared, self.layout, &self.segment, self.offset)
    }

    fn attempt(&self, wait: Wait) -> Result<BatchBytes, ReadFault> {
        if let Some(position) = self
            .segment
            .files
            .cursor(self.offset)
            .filter(|&position| position < self.segment.size)
        {
            match self.read_from(position, self.offset, wait) {
                // The remembered position was wrong; the batches themselves may be valid.
                Err(ReadFault::Scan(ScanError::Invalid { .. })) => {}
                other => return other,
            }
        }
        let located = locate(&self.segment, self.hint, self.offset, wait)?;
        self.read_from(located.position, located.header.base_offset, wait)
    }

    /// Reads from the batch with the offset `base` on.
    fn read_from(&self, position: u64, base: Offset, wait: Wait) -> Result<BatchBytes, ReadFault> {
        let extent = self.segment.extent(position, wait)?;
        if self.checks_size {
            extent.check_size()?;
        }
        let size = self.max_bytes.clamp(HEADER_SIZE, self.segment.batch_bytes_max);
        let mut bytes = extent.read_whole(position, size, wait)?;
        let first = extent.admit(
            Expected {
                position,
                offset: Some(base),
            },
            &bytes,
        )?;
        if first.size() > bytes.len() {
            bytes = extent.read_whole(position, first.size(), wait)?;
        }
        let at = Expected { position, offset: None };
        self.restore_epochs(&mut bytes).map_err(|kind| at.invalid(kind))?;
        self.whole_batches(&bytes.into(), position)
    }

    /// A damaged epoch would mislead consumers, and spread to followers. The records are intact, so they are served.
    fn restore_epochs(&self, mut rest: &mut [u8]) -> Result<(), DamageKind> {
        while let Ok(header) = BatchHeader::parse(rest)
            && header.next_offset() <= self.segment.end
            && let Some((batch, behind)) = rest.split_at_mut_checked(header.size())
        {
            let (known, found) = (
                epoch_at(&self.epochs, header.last_offset()),
                header.partition_leader_epoch,
            );
            if let Some(expected) = known.filter(|&epoch| epoch != found) {
                // A changed file may hold batches that the epochs do not describe, so the reader must read again.
                if self.layout != self.shared.layout() {
                    return Err(DamageKind::WrongEpoch { expected, found });
                }
                batch[EPOCH_BYTES].copy_from_slice(&expected.0.to_be_bytes());
            }
            rest = behind;
        }
        Ok(())
    }

    /// The whole batches below `up_to` at the front of `bytes`. Only an invalid first batch is an error. A later one
    /// ends the result, and the next read, which begins with it, reports it.
    fn whole_batches(&self, bytes: &Bytes, position: u64) -> Result<BatchBytes, ReadFault> {
        let mut rest = bytes.clone();
        let mut next: Option<Offset> = None;
        while !rest.is_empty() {
            match take_one(&mut rest, next, self.up_to) {
                Ok(Some(after)) => next = Some(after),
                Ok(None) => break,
                Err(cause) if next.is_none() => {
                    let at = Expected { position, offset: None };
                    return Err(at.invalid(DamageKind::Batch(cause)).into());
                }
                Err(_) => break,
            }
        }
        let Some(next) = next else {
            return Ok(BatchBytes::empty(self.offset));
        };
        let taken = bytes.len() - rest.len();
        self.segment.files.remember(self.offset, next, position + taken as u64);
        // A small slice would keep the whole buffer, which no budget counts.
        let batches = if taken < bytes.len() / 2 {
            Bytes::copy_from_slice(&bytes[..taken])
        } else {
            bytes.slice(..taken)
        };
        Ok(BatchBytes::one(batches, next).trimmed(self.offset))
    }
}

/// Removes the next batch from `rest` if it has the expected offset and is below `up_to`. Returns the offset after it.
fn take_one(rest: &mut Bytes, expected: Option<Offset>, up_to: Offset) -> Result<Option<Offset>, BatchError> {
    let header = BatchHeader::parse(rest)?;
    let next = header.next_offset();
    // The first batch is checked even if it ends beyond `up_to`: damage to its header may be the reason, and readers
    // would otherwise wait at this offset forever.
    if expected.is_some_and(|expected| next > up_to || expected != header.base_offset) {
        return Ok(None);
    }
    let mut ahead = rest.clone();
    if let Some(batch) = split_first(&mut ahead)? {
        batch.check(&CheckRules::stored())?;
    }
    if next > up_to {
        return Ok(None);
    }
    *rest = ahead;
    Ok(Some(next))
}

/// Finds the batch that contains `offset`.
pub(crate) fn locate(segment: &SegmentView, hint: Hint, offset: Offset, wait: Wait) -> Result<LocatedBatch, ReadFault> {
    let start = match hint {
        Hint::Position(position) => position,
        Hint::IndexFile => segment.look_up(offset, wait)?,
    };
    let (front, first) = segment.front_for(offset);
    if start > front && start < segment.size {
        match walk_to(
            segment,
            Expected {
                position: start,
                offset: None,
            },
            offset,
            wait,
        ) {
            Err(ReadFault::Scan(ScanError::Invalid { .. })) => {
                tracing::debug!(segment = %segment.base, %offset, "an index entry is wrong; scanning from the start");
            }
            other => return other,
        }
    }
    walk_to(
        segment,
        Expected {
            position: front,
            offset: Some(first),
        },
        offset,
        wait,
    )
}

fn walk_to(segment: &SegmentView, start: Expected, offset: Offset, wait: Wait) -> Result<LocatedBatch, ReadFault> {
    let (end, first) = (segment.size, start.offset);
    let mut walk = HeaderWalk::new(segment.extent(start.position, wait)?, first, wait);
    let mut expected = first;
    while let Some((position, header)) = walk.next()? {
        if header.base_offset > offset {
            let kind = DamageKind::Gap {
                expected: offset,
                found: header.base_offset,
            };
            return Err(Expected { position, offset: None }.invalid(kind).into());
        }
        if offset < header.next_offset() {
            // No earlier batch has confirmed this offset, so the next batch or the segment's end must.
            if expected.is_none() && walk.next()?.is_none() && header.next_offset() != segment.end {
                break;
            }
            return Ok(LocatedBatch { position, header });
        }
        expected = Some(header.next_offset());
    }
    let kind = DamageKind::Gap {
        expected: offset,
        found: Offset::NONE,
    };
    let at = Expected {
        position: end,
        offset: expected,
    };
    Err(at.invalid(kind).into())
}

/// Converts the fault that stopped a read into an error that the caller can handle.
pub(crate) fn explain(
    fault: ReadFault,
    shared: &Shared,
    layout: u64,
    segment: &SegmentView,
    offset: Offset,
) -> ReadError {
    if shared.layout() != layout || segment.files.is_retired() {
        return ReadError::Changed;
    }
    let disk = |source| disk_error("reading", &segment.files, Part::Log)(source);
    let error = match fault {
        ReadFault::Disk(error) => error,
        ReadFault::Scan(ScanError::Io(source)) => disk(source),
        ReadFault::Scan(ScanError::WouldBlock) => disk(ErrorKind::WouldBlock.into()),
        ReadFault::Scan(ScanError::Invalid {
            position,
            offset: expected,
            kind,
        }) => {
            let is_new = segment.files.suspect(Some(position));
            let kind = if is_new { kind } else { DamageKind::Hole };
            return ReadError::Corrupt(Damage {
                offset: expected.map_or(offset, |expected| expected.min(offset)),
                segment: segment.base,
                position,
                kind,
            });
        }
    };
    suspect_file(error, &segment.files, offset)
}

/// Classifies the failed read of a file that the log has not changed. An inspection shows whether the fault lasts.
pub(crate) fn suspect_file(error: DiskError, files: &SegmentFiles, offset: Offset) -> ReadError {
    let kind = match error.source.kind() {
        ErrorKind::NotFound => DamageKind::Missing,
        ErrorKind::InvalidData => DamageKind::AbortIndex,
        // A read may first have to write deferred batches.
        _ if is_unreadable(&error.source) && error.act == "reading" => DamageKind::Unreadable,
        _ => return ReadError::Disk(error),
    };
    files.suspect(None);
    ReadError::Corrupt(Damage {
        offset,
        segment: files.base(),
        position: 0,
        kind,
    })
}
