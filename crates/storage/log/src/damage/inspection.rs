//! Reads one whole segment, finds its holes, and compares its three indexes and its epochs with its batches.
//!
//! A scrub opens the files by name and bypasses the page cache, so that it sees what a restart would find. The inspection
//! before a repair uses the log's handles and the page cache, which may still have the only intact copy.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::Arc;

use klamm_record::{AbortedTransaction, Batch, EndTxnMarker, TxnResult};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{EpochStart, Offset, ProducerId, Timestamp};

use super::survey::{Bounds, Item, Survey};
use super::{Hole, Severity};
use crate::aborted::Entries;
use crate::deferred::Caching;
use crate::disk::{DiskFile, Source, read_around_errors};
use crate::epochs::epoch_at;
use crate::error::DiskError;
use crate::files::{Part, SegmentFiles, disk_error};
use crate::index::{Entry, OffsetEntry, TimeEntry};
use crate::log::Log;
use crate::segment::{Segment, SegmentView};

/// Beyond this number, the last hole of a segment takes in all further damage.
const HOLES_MAX: usize = 1024;

/// A job for a thread that may wait for the disk. Dropping it is harmless.
#[derive(Debug)]
pub struct Inspection {
    view: SegmentView,
    revision: u64,
    source: Source,
    epochs: Vec<EpochStart>,
    max_timestamp: Timestamp,
    first_checksum: Option<u32>,
    /// `None` while the transaction index waits to be rebuilt.
    aborted: Option<Entries>,
    is_compacted: bool,
    reading: Option<Box<Reading>>,
    flaws: Flaws,
}

/// The entries of the indexes that no batch has matched yet.
#[derive(Debug)]
struct Reading {
    survey: Survey,
    offsets: VecDeque<OffsetEntry>,
    times: VecDeque<TimeEntry>,
    aborted: VecDeque<AbortedTransaction>,
    /// The first records of the transactions that are open at the survey's position.
    open: BTreeMap<ProducerId, Offset>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flaws {
    pub holes: Vec<Hole>,
    pub has_wrong_aborts: bool,
    /// The file holds valid batches from before a compaction, whose keys may have been deleted since.
    pub is_outdated: bool,
    /// An index, a batch's epoch or a sector is bad, but the records can be read.
    needs_rewrite: bool,
}

/// The result of an inspection, for [`Log::note_finding`].
#[derive(Debug)]
pub struct Finding {
    pub(super) files: Arc<SegmentFiles>,
    pub(super) revision: u64,
    end: Offset,
    source: Source,
    flaws: Flaws,
}

impl Log {
    /// Prepares the scrub of the first segment that has records from `from` on.
    pub fn start_scrub(&self, from: Offset) -> Option<Inspection> {
        let segment = self.segment_of(from);
        (segment.end > from && !segment.is_empty()).then(|| self.inspection(segment, Source::Device))
    }

    /// Prepares the inspection of the first suspect or damaged segment whose holes are not known.
    pub fn start_inspection(&self) -> Option<Inspection> {
        let damaged = self.damaged_segments().into_iter().find(|one| !one.is_inspected)?;
        Some(self.inspection(self.segment_of(damaged.offsets.start), Source::PageCache))
    }

    fn inspection(&self, segment: &Segment, source: Source) -> Inspection {
        Inspection {
            view: segment.view(&self.config),
            revision: self.shared.revision(),
            source,
            epochs: self.epochs.clipped(segment.base..segment.end),
            max_timestamp: segment.max_timestamp,
            first_checksum: segment.first_checksum.filter(|_| !self.is_compacted(segment)),
            aborted: self
                .complete_index(segment)
                .filter(|_| !is_planted(Bug::TrustAbortIndex)),
            is_compacted: self.is_compacted(segment),
            reading: None,
            flaws: Flaws::default(),
        }
    }
}

impl Inspection {
    pub fn offsets(&self) -> Range<Offset> {
        self.view.base..self.view.end
    }

    /// Reads the next piece, and returns its size; `None` at the end of the segment.
    ///
    /// # Errors
    /// A file cannot be opened, for a reason that says nothing about its content.
    pub fn advance(&mut self) -> Result<Option<u64>, DiskError> {
        let mut reading = match self.reading.take() {
            Some(reading) => reading,
            None => Box::new(self.begin()?),
        };
        let before = reading.survey.bytes_read;
        while reading.survey.bytes_read == before {
            match reading
                .survey
                .next()
                .map_err(disk_error("reading", &self.view.files, Part::Log))?
            {
                // The file belongs to another log.
                Some(Item::Batch(0, batch)) if self.first_checksum.is_some_and(|own| own != batch.header().crc) => {
                    self.flaws.holes = vec![Hole::to_end(self.offsets(), 0, self.view.size)];
                    return Ok(None);
                }
                Some(Item::Batch(position, batch)) => self.compare(&mut reading, position, &batch),
                Some(Item::Hole(hole)) => self.skip(&mut reading, hole),
                None => {
                    self.conclude(&reading);
                    return Ok(None);
                }
            }
        }
        Ok(Some(self.reading.insert(reading).survey.bytes_read - before))
    }

    /// MUST follow the call of [`Inspection::advance`] that has returned `None`.
    pub fn finish(self) -> Finding {
        Finding {
            end: self.view.end,
            files: self.view.files,
            revision: self.revision,
            source: self.source,
            flaws: self.flaws,
        }
    }

    /// Reads the segment without a pause.
    ///
    /// # Errors
    /// As [`Inspection::advance`].
    pub fn run(mut self) -> Result<Finding, DiskError> {
        while self.advance()?.is_some() {}
        Ok(self.finish())
    }

    fn begin(&mut self) -> Result<Reading, DiskError> {
        self.view.files.write_deferred(Caching::Cached)?;
        let mut aborted = Vec::new();
        if let Some(entries) = self.aborted.clone() {
            let found = entries.verify(0, &self.read(Part::TxnIndex, entries.size())?);
            self.flaws.has_wrong_aborts = found.is_none();
            aborted = found.unwrap_or_default();
        }
        Ok(Reading {
            survey: survey(&self.view, self.source)?,
            offsets: self.entries(Part::Index, self.view.index_entries)?,
            times: self.entries(Part::TimeIndex, self.view.time_entries)?,
            aborted: aborted.into(),
            open: BTreeMap::new(),
        })
    }

    fn entries<E: Entry>(&mut self, part: Part, count: u64) -> Result<VecDeque<E>, DiskError> {
        let bytes = self.read(part, count as usize * E::SIZE)?;
        Ok(bytes.chunks_exact(E::SIZE).filter_map(E::decode).collect())
    }

    /// Missing bytes read as zeros.
    fn read(&mut self, part: Part, size: usize) -> Result<Vec<u8>, DiskError> {
        let mut bytes = vec![0; size];
        if size > 0 {
            let mut is_whole = |file: Arc<dyn DiskFile>| -> io::Result<bool> {
                Ok(read_around_errors(&*file, &mut bytes, 0, self.source)?.is_none() && file.size()? >= size as u64)
            };
            let outcome = open(&self.view.files, part, self.source)?.map_or(Ok(false), &mut is_whole);
            self.flaws.needs_rewrite |= !outcome.map_err(disk_error("reading", &self.view.files, part))?;
        }
        Ok(bytes)
    }

    fn compare(&mut self, reading: &mut Reading, position: u64, batch: &Batch) {
        let header = batch.header();
        let relative = (header.last_offset().0 - self.view.base.0) as u32;
        let (position, timestamp) = (position as u32, header.latest_timestamp());
        take_if_first(&mut reading.offsets, &OffsetEntry { relative, position });
        take_if_first(&mut reading.times, &TimeEntry { timestamp, relative });
        self.flaws.needs_rewrite |= header.records_count > 0 && timestamp > self.max_timestamp;
        let epoch = epoch_at(&self.epochs, header.last_offset());
        self.flaws.needs_rewrite |= epoch.is_some_and(|epoch| epoch != header.partition_leader_epoch);
        if self.aborted.is_some() && header.attributes.is_transactional() {
            self.flaws.has_wrong_aborts |= !reading.agrees_on_outcome(batch);
        }
    }

    fn skip(&mut self, reading: &mut Reading, hole: Hole) {
        reading.open.clear();
        reading
            .aborted
            .retain(|entry| !hole.offsets.contains(&entry.last_offset));
        match self.flaws.holes.get_mut(HOLES_MAX - 1) {
            Some(last) => *last = Hole::to_end(last.offsets.start..hole.offsets.end, last.bytes.start, hole.bytes.end),
            None => self.flaws.holes.push(hole),
        }
    }

    fn conclude(&mut self, reading: &Reading) {
        let (survey, flaws) = (&reading.survey, &mut self.flaws);
        let last_hole = flaws.holes.last().filter(|hole| hole.offsets.end == self.view.end);
        let valid_end = last_hole.map_or(survey.position, |hole| hole.bytes.start);
        // A file that an accident has shortened rarely ends with a whole batch.
        let is_other_version = valid_end == survey.file_size && ![0, self.view.size].contains(&valid_end);
        flaws.is_outdated = self.is_compacted && is_other_version;
        flaws.has_wrong_aborts |= !reading.aborted.is_empty();
        flaws.needs_rewrite |= !(reading.offsets.is_empty() && reading.times.is_empty())
            || survey.unreadable_to > 0
            || valid_end != self.view.size
            || (self.is_compacted && survey.file_size != self.view.size);
    }
}

impl Reading {
    /// Whether the transaction index lists the batch exactly if the batch aborts records. This also finds damage that
    /// is older than the index's checksum.
    fn agrees_on_outcome(&mut self, batch: &Batch) -> bool {
        let (producer, offset) = (batch.header().producer_id, batch.base_offset());
        if batch.header().is_producer_reset() {
            self.open.clear();
        }
        let Some(marker) = EndTxnMarker::from_batch(batch) else {
            if batch.records_count() > 0 {
                self.open.entry(producer).or_insert(offset);
            }
            return true;
        };
        let first = self.open.remove(&producer);
        let Some(entry) = self
            .aborted
            .front()
            .copied()
            .filter(|entry| entry.last_offset == offset)
        else {
            return marker.result == TxnResult::Commit || first.is_none();
        };
        self.aborted.pop_front();
        marker.result == TxnResult::Abort
            && entry.producer_id == producer
            && entry.first_offset <= first.unwrap_or(offset)
    }
}

impl Finding {
    pub fn is_clean(&self) -> bool {
        self.flaws == Flaws::default()
    }

    /// Whether the file of the segment's name has the batches that the log lacks, because an operator has put it back.
    pub(super) fn fills_holes_of(&self, segment: &Segment) -> bool {
        let is_whole = self.end == segment.end && self.flaws.holes.is_empty() && !self.flaws.is_outdated;
        self.source == Source::Device && is_whole && !segment.files.health.lock().holes.is_empty()
    }

    pub(super) fn apply(self, segment: &Segment) -> Severity {
        let mut health = segment.files.health.lock();
        if !self.is_clean() {
            health.severity = health.severity.max(Severity::Damaged);
        }
        match self.source {
            Source::Device => health.finding = None,
            Source::PageCache if health.severity == Severity::Suspect => *health = Default::default(),
            Source::PageCache => {
                health.holes = if self.flaws.is_outdated {
                    vec![Hole::to_end(segment.base..segment.end, 0, segment.size)]
                } else {
                    self.flaws.holes.clone()
                };
                health.finding = Some(Box::new(self.flaws));
            }
        }
        health.severity
    }
}

fn take_if_first<E: Entry>(entries: &mut VecDeque<E>, expected: &E) {
    if entries.front() == Some(expected) {
        entries.pop_front();
    }
}

fn open(files: &SegmentFiles, part: Part, source: Source) -> Result<Option<Arc<dyn DiskFile>>, DiskError> {
    match files.opened(part).filter(|_| source == Source::PageCache) {
        Some(file) if file.ensure_open().is_ok() => Ok(Some(file)),
        _ => files.open_by_name(part),
    }
}

pub(crate) fn survey(view: &SegmentView, source: Source) -> Result<Survey, DiskError> {
    let bounds = Bounds {
        end: view.end,
        size: view.size,
        batch_bytes_max: view.batch_bytes_max,
    };
    let file = open(&view.files, Part::Log, source)?;
    Survey::new(file, view.base, bounds, source).map_err(disk_error("measuring", &view.files, Part::Log))
}
