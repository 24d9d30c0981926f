//! Deletes old segments and moves the log start.
//!
//! Whole segments are deleted from the front, never above the high watermark. The segment list records the deletion
//! first. The files are renamed at once and removed after a delay, which the job states, so that current readers can finish. If a reader takes longer, only the
//! name is removed and the reader keeps its file.

use std::path::PathBuf;
use std::sync::Arc;

use klamm_record::HEADER_SIZE;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, Offset, Timestamp};

use crate::damage::Severity;
use crate::disk::{Disk, PIECE_BYTES, remove_if_present, remove_if_present_in_pieces};
use crate::error::{ChangeError, DiskError, Failure};
use crate::files::SegmentFiles;
use crate::log::Log;
use crate::names;
use crate::segment::Segment;
use crate::snapshots::{self, ProducersBelow};

/// Segments that are no longer part of the log.
#[derive(Debug)]
pub struct Retired {
    /// Their base offsets.
    pub segments: Vec<Offset>,
    pub bytes: u64,
    /// The new log start offset, which the caller must store.
    pub log_start_offset: Offset,
    pub remove: RemoveJob,
}

/// Removes the files of deleted segments. Run it once `delay_ms` have passed; if it is never run, the next start
/// removes them.
#[derive(Debug)]
pub struct RemoveJob {
    pub delay_ms: u64,
    disk: Arc<dyn Disk>,
    segments: Vec<Removed>,
}

/// The files of a deleted segment. New readers cannot find them.
#[derive(Debug)]
pub(crate) struct Removed {
    pub paths: Vec<PathBuf>,
    pub files: Arc<SegmentFiles>,
}

impl RemoveJob {
    /// Removes large files in pieces and calls `rest` after each, so that the caller can pause and leave the disk to
    /// others.
    ///
    /// # Errors
    /// Files that could not be removed are removed at the next start.
    pub fn run(self, rest: &mut dyn FnMut()) -> Result<(), DiskError> {
        self.run_in_pieces(PIECE_BYTES, rest)
    }

    pub(crate) fn run_in_pieces(self, piece: u64, rest: &mut dyn FnMut()) -> Result<(), DiskError> {
        let disk = &*self.disk;
        for segment in &self.segments {
            for path in &segment.paths {
                // A reader must not see its file shrink, because it would report damage.
                let removed = if segment.files.are_used() {
                    remove_if_present(disk, path)
                } else {
                    remove_if_present_in_pieces(disk, path, piece, rest)
                };
                removed.map_err(DiskError::at("removing", path))?;
            }
        }
        Ok(())
    }
}

impl Log {
    /// What is left of the files that compaction has replaced, to be removed at once.
    pub fn take_replaced(&mut self) -> Option<RemoveJob> {
        let segments = std::mem::take(&mut self.replaced);
        (!segments.is_empty()).then(|| RemoveJob {
            delay_ms: 0,
            disk: self.disk.clone(),
            segments,
        })
    }

    /// Raises the log start, at most to the log end; a lower offset changes nothing. The caller must store it. The next
    /// [`Log::delete_old_segments`] deletes the segments below it.
    ///
    /// # Errors
    /// [`ChangeError::OutOfRange`] above the log end.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), ChangeError> {
        let (start, end) = (self.log_start, self.log_end_offset());
        if offset > end {
            return Err(ChangeError::OutOfRange { offset, start, end });
        }
        self.log_start = start.max(offset);
        Ok(())
    }

    /// Deletes segments that are below the log start, whose newest record is older than `retention.ms`, or that exceed
    /// `retention.bytes`. Nothing at or above the high watermark is deleted. If all remaining segments are too old, the
    /// open one is closed and deleted too. `None` if there was nothing to delete. Waits for the disk.
    ///
    /// # Errors
    /// The disk failed, and with it the log. A full disk is ignored as long as there is something to delete.
    pub fn delete_old_segments(
        &mut self,
        now: Timestamp,
        high_watermark: HighWatermark,
    ) -> Result<Option<Retired>, ChangeError> {
        self.delete_oldest_segments(now, high_watermark, usize::MAX, &|_| None)
    }

    /// Like [`Log::delete_old_segments`], but deletes at most `count_max` segments, and keeps their producers. Each
    /// segment costs a sync of the directory.
    pub fn delete_oldest_segments(
        &mut self,
        now: Timestamp,
        high_watermark: HighWatermark,
        count_max: usize,
        producers: ProducersBelow<'_>,
    ) -> Result<Option<Retired>, ChangeError> {
        self.delete_first_segments(self.expired(now, high_watermark, count_max), producers)
    }

    /// Deletes `count` segments from the front. If the open one is among them, a new one begins.
    pub(crate) fn delete_first_segments(
        &mut self,
        mut count: usize,
        producers: ProducersBelow<'_>,
    ) -> Result<Option<Retired>, ChangeError> {
        // Old segments are deleted even if the disk is full or the log is damaged.
        if self.failure() == Some(Failure::Flush) {
            return Err(ChangeError::Failed(Failure::Flush));
        }
        if count == 0 {
            return Ok(None);
        }
        self.check_descriptors()?;
        if count == self.segments.len() {
            let rolled = match self.failure() {
                None => self.roll().map_err(ChangeError::from),
                Some(failure) => Err(ChangeError::Failed(failure)),
            };
            if let Err(error) = rolled {
                // On a full disk the other segments are deleted first, which makes room for the next attempt.
                count -= 1;
                if count == 0 {
                    return Err(error);
                }
            }
        }
        let staged = match self.stage_snapshots(count, producers) {
            // Only a deletion can make room. The snapshot from the segment's roll serves if it is still there.
            Err(error) if error.is_full() && self.failure() != Some(Failure::Flush) => {
                tracing::warn!(%error, "the disk has no room for the producers of deleted records");
                Vec::new()
            }
            staged => staged?,
        };
        let first_base = self.segments[count].base;
        self.store_list(|list| {
            list.forget(..first_base);
            list.first_base = first_base;
            list.has_first_snapshot = staged.contains(&first_base);
        })?;
        self.first_snapshot = Severity::Intact;
        let shared = self.shared.clone();
        self.retire(count, &staged)
            .map(Some)
            .inspect_err(|_| shared.fail(Failure::Flush))
    }

    /// How many segments may be deleted from the front. The open one is included only if it has expired.
    fn expired(&self, now: Timestamp, high_watermark: HighWatermark, count_max: usize) -> usize {
        let mut surplus = match self.config.retention_bytes {
            Some(max) => self.size_bytes().saturating_sub(max),
            None => 0,
        };
        let is_old = |segment: &Segment| {
            self.config.retention_ms.is_some_and(|max| {
                let newest = if is_planted(Bug::ExpireByFirstBatch) {
                    segment.first_timestamp
                } else {
                    segment.newest_time(&*self.disk)
                };
                !newest.is_none() && now.0.saturating_sub(newest.0) > max
            })
        };
        // A large gap in a mirrored log takes segments with one placeholder each. Their files are as new as the copy, so
        // they expire with the records after them.
        let is_gap = |segment: &Segment| segment.size == HEADER_SIZE as u64;
        let precedes_old = |number: usize| {
            let next = self.segments[number..].iter().find(|segment| !is_gap(segment));
            next.is_some_and(|next| !next.is_empty() && is_old(next))
        };
        let open = self.segments.len() - 1;
        let mut count = 0;
        for segment in self.segments.iter().take(count_max) {
            let committed = segment.end <= Offset(high_watermark.0) && !segment.is_empty();
            let end = if is_planted(Bug::DeleteOneSegmentMore) {
                Offset(segment.base.0 + 1)
            } else {
                segment.end
            };
            let below_start = (count < open || self.config.deletes_open_segment) && end <= self.log_start;
            let is_surplus = surplus >= segment.size || is_planted(Bug::KeepTooFewBytes);
            let too_much = count < open && is_surplus && surplus > 0;
            if !committed || !(below_start || too_much || is_old(segment) || (is_gap(segment) && precedes_old(count))) {
                break;
            }
            surplus = surplus.saturating_sub(segment.size);
            count += 1;
        }
        count
    }

    /// Renames the files of the first `count` segments, one segment at a time. Each step is made durable, because after
    /// a power cut a gap in the middle would look like damage.
    fn retire(&mut self, count: usize, staged: &[Offset]) -> Result<Retired, ChangeError> {
        let mut retired = Retired {
            segments: Vec::new(),
            bytes: 0,
            log_start_offset: self.log_start,
            remove: RemoveJob {
                delay_ms: self.config.file_delete_delay_ms,
                disk: self.disk.clone(),
                segments: Vec::new(),
            },
        };
        for _ in 0..count {
            let base = self.segments[0].base;
            // The segment may be gone even after an error.
            self.log_start = self.log_start.max(self.segments[0].end);
            self.segments[0].files.retire();
            let paths = self.rename_segment(base)?;
            let segment = self.segments.remove(0);
            self.aborted.remove(&base);
            segment.files.release();
            let files = Arc::clone(&segment.files);
            retired.remove.segments.push(Removed { paths, files });
            retired.segments.push(base);
            retired.bytes += segment.size;
            if staged.contains(&segment.end) {
                self.shared.directory_changed();
                snapshots::adopt_staged(&*self.disk, &self.dir, segment.end, &mut self.snapshots)?;
            }
        }
        let start = self.segments[0].base;
        self.flushed = self.flushed.max(start);
        self.epochs.forget_below(start);
        while let Some(&offset) = self.snapshots.first()
            && offset < start
        {
            snapshots::remove(&*self.disk, &self.dir, offset)?;
            self.snapshots.remove(0);
        }
        retired.log_start_offset = self.log_start;
        Ok(retired)
    }

    /// Renames the files of a segment and returns their new paths.
    fn rename_segment(&self, base: Offset) -> Result<Vec<PathBuf>, DiskError> {
        let mut renamed = Vec::new();
        self.shared.directory_changed();
        for suffix in names::SEGMENT_FILES {
            let from = names::path(&self.dir, base, suffix);
            let to = names::path(&self.dir, base, &format!("{suffix}{}", names::DELETED));
            match self.disk.rename(&from, &to) {
                Ok(()) => renamed.push(to),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) => return Err(DiskError::at("renaming", &from)(error)),
            }
        }
        self.shared.sync_dir(&*self.disk, &self.dir)?;
        Ok(renamed)
    }
}
