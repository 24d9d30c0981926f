//! Writes new files for damaged segments, from their intact batches and from batches that the caller supplies.
//!
//! Nothing is changed in place: a bad sector may refuse writes too, and a copy from a compacted log has another size.

use std::io::IoSlice;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_record::{AbortedTransaction, Batch};
use klamm_types::{EpochStart, LeaderEpoch, Offset, Timestamp};

use super::inspection::survey;
use super::survey::{Item, Survey};
use crate::aborted::{self, Entries};
use crate::compaction::CHUNK_BYTES;
use crate::config::LogConfig;
use crate::disk::{Disk, DiskFile, Source, remove_if_present};
use crate::epochs::{EpochCache, epoch_at, stamped};
use crate::error::{ChangeError, DiskError, ReadError};
use crate::files::{Part, SegmentFiles, disk_error, open_empty};
use crate::log::Log;
use crate::names;
use crate::segment::{Segment, SegmentView};

/// A job for a thread that may wait for the disk. Dropping it removes its files.
#[derive(Debug)]
pub struct Rebuild {
    config: LogConfig,
    views: Vec<SegmentView>,
    epochs: Vec<EpochStart>,
    /// The old segment that is being read, by its base offset.
    survey: Option<(Offset, Survey)>,
    /// The batch file of the last new segment, and the bytes that it still lacks.
    file: Option<Arc<dyn DiskFile>>,
    waiting: Vec<u8>,
    result: RebuiltSegments,
}

/// Complete, durable files under temporary names, for [`Log::install`]. Dropping the value removes them.
#[derive(Debug)]
pub struct RebuiltSegments {
    /// The new batches are compacted only below this offset.
    pub compacted_to: Offset,
    /// The new batches may lack expired tombstones and markers below this offset.
    pub recopy_offset: Offset,
    pub(super) revision: u64,
    pub(super) layout: u64,
    pub(super) old: Vec<Arc<SegmentFiles>>,
    pub(super) new: Vec<Segment>,
    /// One for each new segment; `None` if the transaction indexes are left to the next recovery.
    pub(super) aborted: Option<Vec<Entries>>,
    pub(super) epochs: EpochCache,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
}

impl Log {
    /// Prepares the replacement of the segments that overlap `offsets`. The open segment is closed if it is among them.
    ///
    /// # Errors
    /// The log has failed, lacks these offsets, or cannot begin a new segment.
    pub fn start_rebuild(&mut self, offsets: Range<Offset>) -> Result<Rebuild, ChangeError> {
        let (start, end) = (self.first_segment_base(), self.log_end_offset());
        if offsets.is_empty() || offsets.start < start || offsets.end > end {
            let offset = offsets.start;
            return Err(ChangeError::OutOfRange { offset, start, end });
        }
        self.close_below(offsets.end)?;
        let overlaps = |segment: &&Segment| segment.base < offsets.end && offsets.start < segment.end;
        let segments = self.segments.iter().filter(overlaps);
        Ok(Rebuild {
            config: self.config.clone(),
            views: segments.clone().map(|segment| segment.view(&self.config)).collect(),
            epochs: self.epochs.entries().to_vec(),
            survey: None,
            file: None,
            waiting: Vec::new(),
            result: RebuiltSegments {
                compacted_to: self.compacted_to,
                recopy_offset: self.recopy_offset(),
                revision: self.shared.revision(),
                layout: self.shared.layout(),
                old: segments.map(|segment| Arc::clone(&segment.files)).collect(),
                new: Vec::new(),
                aborted: None,
                epochs: EpochCache::default(),
                disk: Arc::clone(&self.disk),
                dir: Arc::clone(&self.dir),
            },
        })
    }
}

impl Rebuild {
    pub fn offsets(&self) -> Range<Offset> {
        self.views[0].base..self.views[self.views.len() - 1].end
    }

    /// The size of the old segments.
    pub fn size_bytes(&self) -> u64 {
        self.views.iter().map(|view| view.size).sum()
    }

    /// Whether an inspection has found one of the old transaction indexes wrong.
    pub fn has_wrong_aborts(&self) -> bool {
        let is_wrong = |view: &SegmentView| {
            view.files
                .health
                .lock()
                .finding
                .as_ref()
                .is_some_and(|flaws| flaws.has_wrong_aborts)
        };
        self.views.iter().any(is_wrong)
    }

    /// The largest timestamp in the new segment so far.
    pub fn latest_timestamp(&self) -> Timestamp {
        self.result
            .new
            .last()
            .map_or(Timestamp::NONE, |segment| segment.max_timestamp)
    }

    /// The log's leader epoch at an offset.
    pub fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        epoch_at(&self.epochs, offset).unwrap_or(LeaderEpoch::NONE)
    }

    /// The next offset at which a segment or a leader epoch begins. A placeholder MUST end there.
    pub fn boundary_after(&self, offset: Offset) -> Offset {
        let ends = self.views.iter().map(|view| view.end);
        let boundaries = ends.chain(self.epochs.iter().map(|entry| entry.start));
        boundaries.filter(|&at| at > offset).min().unwrap_or(offset)
    }

    /// The old batch that begins at `offset`. Reading in the order of the offsets is cheapest.
    ///
    /// # Errors
    /// [`ReadError::Changed`] if that batch is not intact; the segment then needs another inspection.
    pub fn read_old(&mut self, offset: Offset) -> Result<Batch, ReadError> {
        let view = &self.views[self.views.partition_point(|view| view.base <= offset).max(1) - 1];
        let (_, survey) = match &mut self.survey {
            Some(known) if known.0 == view.base && known.1.offset <= offset => known,
            other => other.insert((view.base, survey(view, Source::PageCache)?)),
        };
        while survey.offset <= offset {
            match survey.next().map_err(disk_error("reading", &view.files, Part::Log))? {
                Some(Item::Batch(_, batch)) if batch.base_offset() == offset => {
                    return Ok(stamped(&self.epochs, batch));
                }
                Some(_) => {}
                None => break,
            }
        }
        view.files.suspect(None);
        Err(ReadError::Changed)
    }

    /// Adds the next batch.
    ///
    /// # Errors
    /// The disk failed or is full. [`ReadError::Changed`] if the batch does not continue the earlier ones.
    pub fn push(&mut self, batch: &Batch) -> Result<(), ReadError> {
        let (base, last) = (batch.base_offset(), self.result.new.last());
        let is_next = base == last.map_or(self.offsets().start, |last| last.end);
        if !is_next || Some(batch.leader_epoch()) < self.result.epochs.last_epoch() {
            return Err(ReadError::Changed);
        }
        let had_segment = self.views.binary_search_by_key(&base, |view| view.base).is_ok();
        if had_segment || last.is_none_or(|last| !last.can_address(batch.header(), 0)) {
            self.write_waiting()?;
            let result = &mut self.result;
            let files = SegmentFiles::new(Arc::clone(&result.disk), Arc::clone(&result.dir), base);
            result.new.push(Segment::new(files));
            self.file = Some(open_empty(&*result.disk, &result.path(base, names::LOG))?);
        }
        if let Some(segment) = self.result.new.last_mut() {
            segment.note(batch.header(), self.config.index_interval_bytes);
        }
        self.result.epochs.assign(batch.leader_epoch(), base);
        self.waiting.extend_from_slice(batch.bytes());
        if self.waiting.len() >= CHUNK_BYTES {
            self.write_waiting()?;
        }
        Ok(())
    }

    fn write_waiting(&mut self) -> Result<(), DiskError> {
        if let (Some(file), Some(segment)) = (&self.file, self.result.new.last()) {
            let position = segment.size - self.waiting.len() as u64;
            let written = file.write_at(&[IoSlice::new(&self.waiting)], position);
            let path = self.result.path(segment.base, names::LOG);
            written
                .and_then(|()| file.sync_data())
                .map_err(DiskError::at("writing", &path))?;
            self.waiting.clear();
        }
        Ok(())
    }

    /// Writes the indexes. `aborted` has the transactions that the new batches abort; with `None`, the next recovery
    /// rebuilds the transaction indexes.
    ///
    /// # Errors
    /// As [`Rebuild::push`].
    pub fn finish(mut self, aborted: Option<&[AbortedTransaction]>) -> Result<RebuiltSegments, ReadError> {
        if self.result.new.last().map(|last| last.end) != Some(self.offsets().end) {
            return Err(ReadError::Changed);
        }
        self.write_waiting()?;
        let RebuiltSegments { disk, dir, new, .. } = &mut self.result;
        let mut indexes = Vec::new();
        for segment in new {
            let offsets = segment.base..segment.end;
            let path = |suffix: &str| names::repaired(dir, offsets.start, suffix);
            segment.write_indexes_to(&**disk, path)?;
            let path = path(names::TXN_INDEX);
            let file = open_empty(&**disk, &path)?;
            let written = match aborted {
                Some(all) => {
                    let own = all.iter().filter(|entry| offsets.contains(&entry.last_offset));
                    aborted::write_whole(&*file, &own.copied().collect::<Vec<_>>())
                }
                None => aborted::write_incomplete(&*file).map(|()| None),
            };
            indexes.push(written.map_err(DiskError::at("writing", &path))?.unwrap_or_default());
        }
        disk.sync_dir(dir)
            .map_err(DiskError::at("syncing the directory", dir))?;
        self.result.aborted = aborted.map(|_| indexes);
        Ok(self.result)
    }
}

impl RebuiltSegments {
    fn path(&self, base: Offset, suffix: &str) -> PathBuf {
        names::repaired(&self.dir, base, suffix)
    }
}

impl Drop for RebuiltSegments {
    fn drop(&mut self) {
        for segment in &self.new {
            for suffix in names::SEGMENT_FILES {
                // The next start removes a file that cannot be removed now.
                let _ = remove_if_present(&*self.disk, &self.path(segment.base, suffix));
            }
        }
    }
}
