//! Truncates a log, and closes it.
//!
//! These operations are rare. They wait for the disk and are durable when they return. Before a log is truncated below
//! its recovery point, a lower one must be stored durably; otherwise a power cut in between looks like damage.

use std::io::ErrorKind;
use std::path::Path;

use klamm_types::Offset;

use crate::compaction::progress;
use crate::damage::Severity;
use crate::disk::{Disk, is_unreadable, remove_if_present};
use crate::epochs::save_epochs;
use crate::error::{ChangeError, DiskError, Failure};
use crate::files::{Part, disk_error};
use crate::log::Log;
use crate::names;
use crate::read::{hint, locate};
use crate::recovery::largest_timestamp;
use crate::scan::{ScanError, Wait};
use crate::segment::{ReadFault, Segment, SegmentView};
use crate::snapshots;

/// Where a segment is truncated.
pub(crate) struct TruncationPoint {
    pub position: u64,
    /// The log end offset after the truncation.
    pub end: Offset,
}

impl Log {
    /// The log end offset that [`Log::truncate_to`] would leave: `offset`, or the start of the batch that contains it.
    /// Callers that may truncate inside a batch need it to lower the recovery point first.
    ///
    /// # Errors
    /// As [`Log::truncate_to`], but nothing changes.
    pub fn truncation_end(&self, offset: Offset) -> Result<Offset, ChangeError> {
        Ok(self.locate_truncation(offset)?.1.end)
    }

    /// The number of the segment to truncate, and the place in it.
    pub(crate) fn locate_truncation(&self, offset: Offset) -> Result<(usize, TruncationPoint), ChangeError> {
        let (start, end) = (self.segments[0].base, self.log_end_offset());
        if offset < start || offset > end {
            return Err(ChangeError::OutOfRange { offset, start, end });
        }
        self.write_deferred()?;
        let number = self.segments.partition_point(|segment| segment.base <= offset).max(1) - 1;
        let segment = &self.segments[number];
        Ok((number, truncation_point(&segment.view(&self.config), segment, offset)?))
    }

    /// Removes all batches that reach past `offset` and returns the log end offset, which is lower if `offset` is
    /// inside a batch. This repairs a log that failed to write or is damaged at or above `offset`. The result is
    /// durable when this returns; the flushed offset and the epochs are reduced to match. The caller rebuilds producer
    /// state from [`Log::producer_state`].
    ///
    /// The stored recovery point MUST already be at most the returned offset: `offset` if a batch begins there, else
    /// the result of [`Log::truncation_end`].
    ///
    /// # Errors
    /// After a disk error the log has failed until it is opened again.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<Offset, ChangeError> {
        match self.failure() {
            Some(Failure::Flush) => return Err(ChangeError::Failed(Failure::Flush)),
            None if offset == self.log_end_offset() => return Ok(offset),
            None | Some(Failure::Write | Failure::Damaged) => {}
        }
        let (keep, place) = self.locate_truncation(offset)?;
        let shared = self.shared.clone();
        let _guard = shared.lock_syncs();
        shared.next_revision();
        let end = place.end;
        self.truncate_segments(keep, place)
            .inspect_err(|_| shared.fail_truncation(end))?;
        shared.mend();
        Ok(self.log_end_offset())
    }

    /// Truncates a segment and removes those after it.
    fn truncate_segments(&mut self, keep: usize, place: TruncationPoint) -> Result<(), DiskError> {
        self.forget_resume_point_above(place.end)?;
        self.store_list(|list| {
            list.damaged.retain(|&base, _| base < self.segments[keep].base);
            list.segments.retain(|_, listed| listed.end <= place.end);
            list.log_start = list.log_start.min(place.end);
        })?;
        if place.end < self.compacted_to {
            progress::remove(&*self.disk, &self.dir)?;
        }
        self.tail.truncate(place.end);
        for base in std::mem::take(&mut self.beyond_damage).into_iter().rev() {
            self.remove_segment(base)?;
        }
        while self.segments.len() > keep + 1
            && let Some(segment) = self.segments.pop()
        {
            segment.files.release();
            self.remove_segment(segment.base)?;
        }
        truncate_segment(self.active_mut(), place)?;
        let end = self.log_end_offset();
        self.truncate_aborted(end)?;
        self.forget_above(end)?;
        self.shared.sync_dir(&*self.disk, &self.dir)?;
        self.flushed = self.flushed.min(end);
        self.journalled = self.journalled.min(end);
        self.compacted_to = self.compacted_to.min(end);
        self.log_start = self.log_start.min(end);
        Ok(())
    }

    pub(crate) fn remove_segment(&self, base: Offset) -> Result<(), DiskError> {
        self.shared.directory_changed();
        remove_segment_files(&*self.disk, &self.dir, base)
    }

    /// Removes the epochs and snapshots above the new log end.
    pub(crate) fn forget_above(&mut self, end: Offset) -> Result<(), DiskError> {
        self.epochs.truncate_from(end);
        while let Some(&offset) = self.snapshots.last()
            && offset > end
        {
            self.shared.directory_changed();
            snapshots::remove(&*self.disk, &self.dir, offset)?;
            self.snapshots.pop();
        }
        Ok(())
    }

    /// Makes batches, indexes and epochs durable, which saves work at the next start. Returns the recovery point to
    /// store with the mark of a clean stop. A producer snapshot, if wanted, must be written before.
    ///
    /// # Errors
    /// The log did not stop cleanly.
    pub fn close_clean(mut self) -> Result<Offset, ChangeError> {
        if let Some(failure) = self.failure() {
            return Err(ChangeError::Failed(failure));
        }
        let shared = self.shared.clone();
        // This may create index files. If nothing was written since the start, they already exist.
        if !self.active().are_indexes_durable() {
            shared.directory_changed();
            self.active_mut().seal()?;
        }
        let _guard = shared.lock_syncs();
        shared.next_revision();
        for segment in &self.segments {
            if segment.end > self.flushed || !segment.are_indexes_durable() {
                sync_all(segment).inspect_err(|_| shared.fail(Failure::Flush))?;
            }
        }
        let epochs = self.epochs_to_save();
        if epochs.version > shared.epochs_saved() {
            save_epochs(&*self.disk, &self.dir, &epochs)?;
        }
        // A closed segment must have a durable name before it is listed.
        if self.flushed < self.active().base {
            shared.sync_dir(&*self.disk, &self.dir)?;
        }
        self.list_all()?;
        shared.sync_dir(&*self.disk, &self.dir)?;
        Ok(self.log_end_offset())
    }
}

fn sync_all(segment: &Segment) -> Result<(), DiskError> {
    for part in [Part::Log, Part::Index, Part::TimeIndex, Part::TxnIndex] {
        if let Some(file) = segment.files.open_if_present(part)? {
            file.sync_data().map_err(disk_error("syncing", &segment.files, part))?;
        }
    }
    Ok(())
}

/// Removes the indexes first, because a segment exists as long as its batch file does.
pub(crate) fn remove_segment_files(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<(), DiskError> {
    for suffix in names::SEGMENT_FILES.into_iter().rev() {
        let path = names::path(dir, base, suffix);
        remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?;
    }
    Ok(())
}

/// Finds the first batch that reaches past `offset`. If damage hides that batch, the segment must be repaired first,
/// because a truncation at the damage would remove intact records.
fn truncation_point(view: &SegmentView, segment: &Segment, offset: Offset) -> Result<TruncationPoint, ChangeError> {
    let (front, first) = view.front_for(offset);
    if offset == first || offset == view.end {
        let position = if offset == first { front } else { view.size };
        return Ok(TruncationPoint { position, end: offset });
    }
    let source = match locate(view, hint(segment, offset), offset, Wait::Allowed) {
        Ok(found) => {
            return Ok(TruncationPoint {
                position: found.position,
                end: found.header.base_offset,
            });
        }
        Err(ReadFault::Disk(error)) => return Err(error.into()),
        Err(ReadFault::Scan(ScanError::Io(source))) => source,
        Err(ReadFault::Scan(_)) => ErrorKind::InvalidData.into(),
    };
    if source.kind() == ErrorKind::InvalidData || is_unreadable(&source) {
        view.files.suspect(None);
        view.files.raise(Severity::Blocking);
    }
    Err(disk_error("reading", &view.files, Part::Log)(source).into())
}

/// Shortens the file and the indexes, and makes the file's length durable.
fn truncate_segment(segment: &mut Segment, place: TruncationPoint) -> Result<(), DiskError> {
    let files = segment.files.clone();
    let mut health = files.health.lock();
    health.holes.retain(|hole| hole.offsets.start < place.end);
    health.finding = None;
    if health.holes.is_empty() {
        let worst = if place.position == 0 {
            Severity::Intact
        } else {
            Severity::Suspect
        };
        health.severity = health.severity.min(worst);
    }
    drop(health);
    let log = files.open(Part::Log)?;
    files.deferred.end_reservation(place.position);
    log.set_size(place.position)
        .map_err(disk_error("truncating", &files, Part::Log))?;
    log.sync_data().map_err(disk_error("syncing", &files, Part::Log))?;

    let kept = place.end.0 - segment.base.0;
    let index = files.open_if_present(Part::Index)?;
    let result = segment
        .index
        .truncate(index.as_deref(), |entry| i64::from(entry.relative) < kept);
    result.map_err(disk_error("truncating", &files, Part::Index))?;
    let times = files.open_if_present(Part::TimeIndex)?;
    let result = segment
        .times
        .truncate(times.as_deref(), |entry| i64::from(entry.relative) < kept);
    result.map_err(disk_error("truncating", &files, Part::TimeIndex))?;

    segment.size = place.position;
    segment.end = place.end;
    segment.indexes_durable = Default::default();
    let last_entry = segment.index.last().map_or(0, |entry| u64::from(entry.position));
    segment.bytes_since_entry = place.position.saturating_sub(last_entry);
    match largest_timestamp(segment) {
        Ok(()) => Ok(()),
        Err(ReadFault::Disk(error)) => Err(error),
        Err(ReadFault::Scan(ScanError::Io(source))) => Err(disk_error("reading", &files, Part::Log)(source)),
        // The repair finds the largest timestamp too.
        Err(ReadFault::Scan(_)) => {
            files.raise(Severity::Damaged);
            Ok(())
        }
    }
}
