//! One segment: a file of batches, its two indexes, and what the log keeps in memory about it.
//!
//! A segment only tracks its own state. The log decides when to roll, flush or delete it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_record::BatchHeader;
use klamm_types::{Offset, Timestamp};

use crate::config::LogConfig;
use crate::deferred::Caching;
use crate::disk::{Disk, is_unreadable};
use crate::error::DiskError;
use crate::files::{Part, SegmentFiles, disk_error, open_empty};
use crate::index::{Entry, Found, Index, OffsetEntry, TimeEntry, read_entry, search_file};
use crate::names;
use crate::scan::{Extent, ScanError, Wait};

/// Kafka stores positions in the index as signed 32-bit numbers.
const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;

#[derive(Debug)]
pub(crate) struct Segment {
    pub files: Arc<SegmentFiles>,
    pub base: Offset,
    /// The position in the file at which the next batch is written.
    pub size: u64,
    /// The offset of the next batch.
    pub end: Offset,
    pub index: Index<OffsetEntry>,
    pub times: Index<TimeEntry>,
    pub bytes_since_entry: u64,
    /// The largest timestamp so far, and the last offset of the first batch that has it.
    pub max_timestamp: Timestamp,
    pub max_timestamp_offset: Offset,
    /// The timestamp of the first batch, from which the age of the segment is counted.
    pub first_timestamp: Timestamp,
    /// The checksum of the first batch, if known, which distinguishes this file from a foreign segment.
    pub first_checksum: Option<u32>,
    /// When the first batch was appended in this run of the process, for batches without timestamps.
    pub opened_at: Timestamp,
    /// The index files of this closed segment are on the disk. Set by the flush that synced them.
    pub indexes_durable: Arc<AtomicBool>,
}

impl Segment {
    pub fn new(files: Arc<SegmentFiles>) -> Segment {
        let base = files.base();
        Segment {
            files,
            base,
            size: 0,
            end: base,
            index: Index::default(),
            times: Index::default(),
            bytes_since_entry: 0,
            max_timestamp: Timestamp::NONE,
            max_timestamp_offset: base,
            first_timestamp: Timestamp::NONE,
            first_checksum: None,
            opened_at: Timestamp::NONE,
            indexes_durable: Arc::new(AtomicBool::new(false)),
        }
    }

    /// Creates the file. Its directory entry is not durable yet.
    pub fn create(files: Arc<SegmentFiles>) -> Result<Segment, DiskError> {
        let file = files.create(Part::Log)?;
        // A failed roll may have left a file. It should be empty; this makes sure.
        if file.size().map_err(disk_error("measuring", &files, Part::Log))? > 0 {
            file.set_size(0).map_err(disk_error("emptying", &files, Part::Log))?;
        }
        Ok(Segment::new(files))
    }

    pub fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// The time from which the age of the segment's records is counted: their largest timestamp or, as in Kafka, the last
    /// change of the file if no record has a timestamp. `NONE` if the disk cannot tell.
    pub fn newest_time(&self, disk: &dyn Disk) -> Timestamp {
        if self.max_timestamp.is_none() {
            disk.modified(&self.files.path(Part::Log)).unwrap_or(Timestamp::NONE)
        } else {
            self.max_timestamp
        }
    }

    pub fn are_indexes_durable(&self) -> bool {
        self.indexes_durable.load(Ordering::Acquire)
    }

    /// Updates the segment's state after a batch was written.
    #[inline]
    pub fn note(&mut self, header: &BatchHeader, index_interval_bytes: u64) {
        let (last, latest) = (header.last_offset(), header.latest_timestamp());
        // A placeholder has no records but may keep a timestamp for its producer's state.
        if header.records_count > 0 && latest > self.max_timestamp {
            self.max_timestamp = latest;
            self.max_timestamp_offset = last;
        }
        if self.size == 0 {
            self.first_timestamp = latest;
            self.first_checksum = Some(header.crc);
        }
        if self.bytes_since_entry > index_interval_bytes {
            self.add_entries(last);
        }
        let size = header.size() as u64;
        self.bytes_since_entry += size;
        self.size += size;
        self.end = header.next_offset();
    }

    fn add_entries(&mut self, last: Offset) {
        // The rules for rolling keep both numbers within 32 bits.
        self.index.push(OffsetEntry {
            relative: self.relative(last),
            position: self.size as u32,
        });
        self.add_time_entry();
        self.bytes_since_entry = 0;
    }

    /// Adds the largest timestamp to the time index, which must end with it in a closed segment.
    pub fn add_time_entry(&mut self) {
        let known = self.times.last().map_or(Timestamp::NONE, |entry| entry.timestamp);
        if self.max_timestamp > known {
            self.times.push(TimeEntry {
                timestamp: self.max_timestamp,
                relative: self.relative(self.max_timestamp_offset),
            });
        }
    }

    pub fn relative(&self, offset: Offset) -> u32 {
        u32::try_from(offset.0 - self.base.0).unwrap_or(u32::MAX)
    }

    /// Whether the batch fits into the segment, by size and offsets.
    pub fn has_room(&self, header: &BatchHeader, bytes_before: u64, config: &LogConfig) -> bool {
        let taken = self.size + bytes_before;
        (taken == 0 || taken + header.size() as u64 <= config.segment_bytes) && self.can_address(header, bytes_before)
    }

    /// Whether the batch's position and offsets fit into the indexes.
    pub fn can_address(&self, header: &BatchHeader, bytes_before: u64) -> bool {
        let taken = self.size + bytes_before;
        (taken == 0 || taken + header.size() as u64 <= SEGMENT_BYTES_MAX)
            && header.last_offset().0 - self.base.0 <= i64::from(i32::MAX)
    }

    /// Whether the segment has grown too old, or its indexes too large, for another batch.
    pub fn is_due(&self, header: &BatchHeader, now: Timestamp, config: &LogConfig) -> bool {
        if self.size == 0 {
            return false;
        }
        let index_full = |size: u64, entry: usize| size + entry as u64 > config.segment_index_bytes;
        let latest = header.latest_timestamp();
        let age = match (self.first_timestamp.is_none(), latest.is_none()) {
            (false, false) => latest.0.saturating_sub(self.first_timestamp.0),
            _ if self.opened_at.is_none() => 0,
            _ => now.0.saturating_sub(self.opened_at.0),
        };
        age > config.segment_ms
            || index_full(self.index.size(), OffsetEntry::SIZE)
            || index_full(self.times.size(), TimeEntry::SIZE)
    }

    /// Writes the pending index entries once there is a page of them.
    pub fn spill(&mut self) -> Result<(), DiskError> {
        if self.index.is_due() {
            let file = self.files.create(Part::Index)?;
            let result = self.index.write(&*file);
            result.map_err(disk_error("writing", &self.files, Part::Index))?;
        }
        if self.times.is_due() {
            let file = self.files.create(Part::TimeIndex)?;
            let result = self.times.write(&*file);
            result.map_err(disk_error("writing", &self.files, Part::TimeIndex))?;
        }
        Ok(())
    }

    /// Frees the disk space that is reserved beyond the end. No batch may be deferred.
    pub fn end_reservation(&self) {
        if self.files.deferred.end_reservation(self.size)
            && let Some(file) = self.files.opened(Part::Log)
            && let Err(error) = file.set_size(self.size)
        {
            tracing::debug!(%error, "freeing the reserved space of a segment failed");
        }
    }

    /// Removes what a failed write has left after the last batch.
    pub fn trim(&self) -> Result<(), DiskError> {
        let file = self.files.open(Part::Log)?;
        let trimmed = file.size().and_then(|size| {
            if size > self.size {
                file.set_size(self.size)
            } else {
                Ok(())
            }
        });
        trimmed.map_err(disk_error("truncating", &self.files, Part::Log))
    }

    /// Completes the batch file and both index files, at a roll or a clean stop. They are not durable yet.
    pub fn seal(&mut self) -> Result<(), DiskError> {
        self.files.write_deferred(Caching::Cached)?;
        self.end_reservation();
        self.add_time_entry();
        let file = self.files.create(Part::Index)?;
        let result = self.index.finish(&*file);
        result.map_err(disk_error("writing", &self.files, Part::Index))?;
        let file = self.files.create(Part::TimeIndex)?;
        let result = self.times.finish(&*file);
        result.map_err(disk_error("writing", &self.files, Part::TimeIndex))
    }

    /// Durably writes both indexes of a replacement. `path` gives the temporary file for a suffix.
    pub fn write_indexes_to(&mut self, disk: &dyn Disk, path: impl Fn(&str) -> PathBuf) -> Result<(), DiskError> {
        fn write<E: Entry>(index: &mut Index<E>, disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
            let file = open_empty(disk, path)?;
            let written = index.finish(&*file).and_then(|()| file.sync_data());
            written.map_err(DiskError::at("writing", path))
        }
        self.add_time_entry();
        write(&mut self.index, disk, &path(names::INDEX))?;
        write(&mut self.times, disk, &path(names::TIME_INDEX))
    }

    /// The segment as it is now, for a job that reads it.
    pub fn view(&self, config: &LogConfig) -> SegmentView {
        SegmentView {
            files: self.files.clone(),
            base: self.base,
            size: self.size,
            end: self.end,
            index_entries: self.index.written(),
            time_entries: self.times.written(),
            batch_bytes_max: config.batch_bytes_max,
        }
    }
}

/// A segment as it was at one moment, for jobs on other threads.
#[derive(Clone, Debug)]
pub(crate) struct SegmentView {
    pub files: Arc<SegmentFiles>,
    pub base: Offset,
    pub size: u64,
    pub end: Offset,
    pub index_entries: u64,
    pub time_entries: u64,
    pub batch_bytes_max: usize,
}

/// Where to start looking for an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hint {
    /// A position that may be wrong, for example from an index entry; it must be checked.
    Position(u64),
    /// Search the index file.
    IndexFile,
}

impl SegmentView {
    pub fn extent(&self, start: u64, wait: Wait) -> Result<Extent, ReadFault> {
        let file = match wait {
            Wait::Allowed => {
                self.files.write_deferred(Caching::Cached)?;
                self.files.open(Part::Log)?
            }
            Wait::Never => self.files.opened(Part::Log).ok_or(ScanError::WouldBlock)?,
        };
        let health = self.files.health.lock();
        let next_hole = health.holes.iter().find(|hole| hole.bytes.end > start);
        Ok(Extent {
            file,
            start,
            end: self.size,
            intact_end: next_hole.map_or(self.size, |hole| hole.bytes.start.min(self.size)),
            batch_bytes_max: self.batch_bytes_max,
        })
    }

    /// The position and the offset from which a walk reaches `offset` without crossing a known hole.
    pub fn front_for(&self, offset: Offset) -> (u64, Offset) {
        let health = self.files.health.lock();
        match health.holes.iter().rfind(|hole| hole.offsets.start <= offset) {
            Some(hole) if hole.offsets.end <= offset => (hole.bytes.end, hole.offsets.end),
            Some(hole) => (hole.bytes.start, hole.offsets.start),
            None => (0, self.base),
        }
    }

    /// The position in the last index entry at or below `offset`; 0 if there is none.
    pub fn look_up(&self, offset: Offset, wait: Wait) -> Result<u64, ReadFault> {
        let Some(file) = self.part(Part::Index, self.index_entries, wait)? else {
            return Ok(0);
        };
        let relative = offset.0 - self.base.0;
        let fits = |entry: &OffsetEntry| i64::from(entry.relative) <= relative;
        let found = self.unless_unreadable(search_file(&*file, self.index_entries, wait, fits), Part::Index)?;
        match found {
            Found::Entry(entry) => Ok(u64::from(entry.position)),
            Found::Nothing => Ok(0),
            Found::WouldBlock => Err(ScanError::WouldBlock.into()),
        }
    }

    /// The last entry of the time index file at or below `timestamp`.
    pub fn look_up_time(&self, timestamp: Timestamp) -> Result<Option<TimeEntry>, ReadFault> {
        let Some(file) = self.part(Part::TimeIndex, self.time_entries, Wait::Allowed)? else {
            return Ok(None);
        };
        let fits = |entry: &TimeEntry| entry.timestamp <= timestamp;
        let found = search_file(&*file, self.time_entries, Wait::Allowed, fits);
        let found = self.unless_unreadable(found, Part::TimeIndex)?;
        Ok(match found {
            Found::Entry(entry) => Some(entry),
            Found::Nothing | Found::WouldBlock => None,
        })
    }

    /// A segment with an unreadable index is read from its start, until a scrub replaces the index.
    fn unless_unreadable<E>(&self, found: io::Result<Found<E>>, part: Part) -> Result<Found<E>, DiskError> {
        match found {
            Err(error) if is_unreadable(&error) => Ok(Found::Nothing),
            found => found.map_err(disk_error("reading", &self.files, part)),
        }
    }

    fn part(&self, part: Part, entries: u64, wait: Wait) -> Result<Option<Arc<dyn crate::disk::DiskFile>>, ReadFault> {
        match wait {
            _ if entries == 0 => Ok(None),
            // A segment without its index is read from the start.
            Wait::Allowed => Ok(self.files.open_if_present(part)?),
            Wait::Never => Ok(Some(self.files.opened(part).ok_or(ScanError::WouldBlock)?)),
        }
    }
}

/// The last entry of an index file, if there is one.
pub(crate) fn last_entry<E: Entry>(files: &SegmentFiles, part: Part) -> Result<LastEntry<E>, DiskError> {
    let Some(file) = files.open_if_present(part)? else {
        return Ok(LastEntry::Broken);
    };
    let size = file.size().map_err(disk_error("measuring", files, part))?;
    if size % E::SIZE as u64 != 0 {
        return Ok(LastEntry::Broken);
    }
    let entries = size / E::SIZE as u64;
    if entries == 0 {
        return Ok(LastEntry::Empty);
    }
    let entry = match read_entry(&*file, entries - 1, Wait::Allowed) {
        Err(error) if is_unreadable(&error) => None,
        read => read.map_err(disk_error("reading", files, part))?,
    };
    Ok(match entry.flatten() {
        Some(entry) => LastEntry::Entry { entries, entry },
        None => LastEntry::Broken,
    })
}

/// The end of an index file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LastEntry<E> {
    Entry {
        entries: u64,
        entry: E,
    },
    Empty,
    /// Missing, unreadable, or no whole number of entries.
    Broken,
}

/// Why something could not be read from a segment.
#[derive(Debug)]
pub(crate) enum ReadFault {
    Disk(DiskError),
    Scan(ScanError),
}

impl From<DiskError> for ReadFault {
    fn from(error: DiskError) -> ReadFault {
        ReadFault::Disk(error)
    }
}

impl From<ScanError> for ReadFault {
    fn from(error: ScanError) -> ReadFault {
        ReadFault::Scan(error)
    }
}
