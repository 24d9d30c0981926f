//! The transaction index of a log: its aborted transactions, each in the file `.txnindex` of the segment that holds its
//! abort marker. Consumers that read committed records get those that overlap the records of their fetch.
//!
//! The log does not know which producer has an open transaction, so its owner finds the entries. The files are a cache:
//! after a crash, [`crate::Recovery::aborted_from`] tells the owner from where to write them anew, because some were
//! perhaps not flushed, or fail their checksum (see `entries`).
//!
//! The format is Kafka's, big-endian: version i16 (0), producer id, first offset, last offset and last stable offset i64.

mod entries;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::sync::Arc;

use klamm_record::AbortedTransaction;
use klamm_types::Offset;
use klamm_types::planted::{Bug, is_planted};

pub(crate) use self::entries::{Digest, Entries};
use self::entries::{ENTRY_SIZE, encode};
use crate::disk::{DiskFile, OpenMode, remove_if_present};
use crate::error::{DiskError, Failure, ReadError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::names;
use crate::read::suspect_file;
use crate::segment::Segment;
use crate::segment_list::SegmentList;

/// The segments that have a transaction index, by their base offsets.
pub(crate) type AbortedIndex = BTreeMap<Offset, Entries>;

/// A segment whose batches recovery has read, because its indexes may not have been flushed.
#[derive(Debug)]
pub(crate) struct Scanned {
    pub base: Offset,
    /// Where the reading began: at the base offset, or at the resume point.
    pub from: Offset,
    /// The flushed entries below `from`.
    pub kept: Option<Entries>,
    pub has_markers: bool,
}

/// Makes the index of a segment unusable until it is written anew, because a missing index counts as empty in an
/// unlisted segment. The caller syncs the directory.
pub(crate) fn mark_incomplete(files: &SegmentFiles) -> Result<(), DiskError> {
    write_incomplete(&*files.create(Part::TxnIndex)?).map_err(disk_error("writing", files, Part::TxnIndex))
}

pub(crate) fn write_incomplete(file: &dyn DiskFile) -> io::Result<()> {
    file.set_size(1).and_then(|()| file.sync_data())
}

/// Loads the indexes that were flushed. `found` are the segments that have one. Returns also the first offset from which
/// indexes must be written anew. The caller syncs the directory.
pub(crate) fn recover(
    segments: &[Segment],
    scanned: &[Scanned],
    (found, are_doubtful): (&[Offset], bool),
    list: Option<&SegmentList>,
    shared: &Shared,
) -> Result<(AbortedIndex, Option<Offset>), DiskError> {
    let (mut index, mut lost) = (AbortedIndex::new(), None);
    for segment in segments {
        let is_found = found.binary_search(&segment.base).is_ok();
        if let Some(scanned) = scanned.iter().find(|scanned| scanned.base == segment.base) {
            let is_marked = segment.are_indexes_durable();
            if let Some(kept) = &scanned.kept {
                shorten(&segment.files, kept.count)?;
                index.insert(segment.base, kept.clone());
            } else if is_found && !is_marked {
                shared.directory_changed();
                segment.files.remove(Part::TxnIndex)?;
            }
            lost = lost.or((scanned.has_markers || is_marked).then_some(scanned.from));
            continue;
        }
        let listed = list
            .and_then(|list| list.entry_of(segment))
            .filter(|_| !is_planted(Bug::TrustAbortIndex));
        let entries = if is_found {
            load(segment)?.filter(|_| !are_doubtful)
        } else {
            Some(Entries::default())
        };
        match entries.filter(|entries| listed.is_none_or(|listed| listed.aborted == entries.digest())) {
            Some(entries) if entries.count == 0 => {}
            Some(entries) => drop(index.insert(segment.base, entries)),
            None => {
                shared.directory_changed();
                mark_incomplete(&segment.files)?;
                lost = lost.or(Some(segment.base));
            }
        }
    }
    Ok((index, lost))
}

/// Loads an index that was flushed. `None` if it is malformed or empty.
fn load(segment: &Segment) -> Result<Option<Entries>, DiskError> {
    let files = &segment.files;
    let file = files.open(Part::TxnIndex)?;
    let size = file.size().map_err(disk_error("measuring", files, Part::TxnIndex))?;
    // A marker takes more room than its entry.
    if size > segment.size || size % ENTRY_SIZE as u64 != 0 {
        return Ok(None);
    }
    Ok(Entries::load(files, size / ENTRY_SIZE as u64)?.filter(|entries| entries.last_marker() < segment.end))
}

fn shorten(files: &SegmentFiles, count: u64) -> Result<(), DiskError> {
    let shortened = files.open(Part::TxnIndex)?.set_size(count * ENTRY_SIZE as u64);
    shortened.map_err(disk_error("truncating", files, Part::TxnIndex))
}

/// Writes the index of a segment to an empty file and syncs it.
pub(crate) fn write_whole(file: &dyn DiskFile, transactions: &[AbortedTransaction]) -> io::Result<Option<Entries>> {
    let bytes: Vec<u8> = transactions.iter().flat_map(encode).collect();
    file.write_at(&[IoSlice::new(&bytes)], 0)?;
    file.sync_data()?;
    Ok(Entries::of(transactions))
}

impl Log {
    /// Adds aborted transactions whose markers are in the log, in the order of the markers. Those that the index already
    /// holds are skipped. Not durable before the next flush.
    ///
    /// # Errors
    /// The disk failed, and with it the log, because readers would take the aborted records for committed ones. On a full
    /// disk the same transactions can be added again once there is room.
    pub fn add_aborted(&mut self, transactions: &[AbortedTransaction]) -> Result<(), DiskError> {
        let added = self.write_aborted(transactions);
        match &added {
            Err(_) => self.shared.fail(Failure::Write),
            Ok(()) if self.failure() == Some(Failure::Write) => self.shared.mend(),
            Ok(()) => {}
        }
        added
    }

    fn write_aborted(&mut self, transactions: &[AbortedTransaction]) -> Result<(), DiskError> {
        for transaction in transactions {
            let segment = self.segment_of(transaction.last_offset);
            let known = self.aborted.get(&segment.base);
            if known.is_some_and(|known| transaction.last_offset <= known.last_marker()) {
                continue;
            }
            let count = known.map_or(0, |known| known.count);
            let (base, files) = (segment.base, &segment.files);
            let file = files.create(Part::TxnIndex)?;
            if known.is_none() {
                self.shared.directory_changed();
            }
            file.write_at(&[IoSlice::new(&encode(transaction))], count * ENTRY_SIZE as u64)
                .map_err(disk_error("writing", files, Part::TxnIndex))?;
            self.aborted.entry(base).or_default().push(transaction);
        }
        Ok(())
    }

    /// From where transaction indexes are incomplete until [`Log::rebuild_aborted`] has succeeded.
    pub fn aborted_from(&self) -> Option<Offset> {
        self.aborted_from
    }

    /// Writes the incomplete indexes anew. `transactions` are all aborted ones whose markers are at
    /// [`Log::aborted_from`] or later, in the order of the markers.
    ///
    /// # Errors
    /// As [`Log::add_aborted`]. The next start asks again for what is missing.
    pub fn rebuild_aborted(&mut self, transactions: &[AbortedTransaction]) -> Result<(), DiskError> {
        let Some(from) = self.aborted_from else { return Ok(()) };
        let begins = self.segments.partition_point(|segment| segment.end <= from);
        for number in begins..self.segments.len() {
            let segment = &self.segments[number];
            let inside = |offset: Offset| (segment.base.max(from)..segment.end).contains(&offset);
            let mut of_segment: Vec<_> = transactions
                .iter()
                .filter(|found| inside(found.last_offset))
                .copied()
                .collect();
            // The others are synced by a later flush, and until then the next start reads their segments again.
            if segment.are_indexes_durable() {
                let (base, files) = (segment.base, segment.files.clone());
                // The segment of the resume point has kept its entries below that point.
                if let Some(kept) = self.aborted.get(&base).filter(|_| base < from) {
                    of_segment.splice(..0, kept.read_all(&files)?);
                }
                let entries = self.replace_aborted(&files, &of_segment)?;
                self.set_aborted(base, entries);
            } else {
                self.add_aborted(&of_segment)?;
            }
        }
        self.aborted_from = None;
        let rebuilt = self.segments[begins..]
            .iter()
            .filter(|segment| segment.are_indexes_durable());
        self.store_list(|list| {
            list.segments
                .extend(rebuilt.map(|segment| (segment.base, self.listed(segment))))
        })
    }

    /// Keeps a flush or a clean stop from passing off the indexes that wait for [`Log::rebuild_aborted`] as complete.
    pub(crate) fn invalidate_unbuilt_indexes(&mut self) -> Result<(), DiskError> {
        let Some(from) = self.aborted_from else { return Ok(()) };
        for segment in self
            .segments
            .iter()
            .filter(|segment| segment.end > from && !segment.are_indexes_durable())
        {
            self.shared.directory_changed();
            mark_incomplete(&segment.files)?;
            self.aborted.remove(&segment.base);
            self.aborted_from = self.aborted_from.min(Some(segment.base));
        }
        Ok(())
    }

    /// The entries of a segment's index; `None` while the index waits for [`Log::rebuild_aborted`].
    pub(crate) fn complete_index(&self, segment: &Segment) -> Option<Entries> {
        let is_complete = self.aborted_from.is_none_or(|from| segment.end <= from);
        is_complete.then(|| self.aborted.get(&segment.base).cloned().unwrap_or_default())
    }

    /// Puts a whole index in the place of an incomplete one, durably.
    fn replace_aborted(
        &self,
        files: &SegmentFiles,
        transactions: &[AbortedTransaction],
    ) -> Result<Option<Entries>, DiskError> {
        files.release();
        let path = files.path(Part::TxnIndex);
        self.shared.directory_changed();
        if transactions.is_empty() {
            remove_if_present(&*self.disk, &path).map_err(DiskError::at("removing", &path))?;
        } else {
            let temporary = names::replacement(&self.dir, files.base(), names::TXN_INDEX);
            let write = |file: Arc<dyn DiskFile>| write_whole(&*file, transactions);
            let written = self.disk.open(&temporary, OpenMode::Create).and_then(write);
            written.map_err(DiskError::at("writing", &temporary))?;
            self.disk
                .rename(&temporary, &path)
                .map_err(DiskError::at("renaming", &temporary))?;
        }
        self.shared.sync_dir(&*self.disk, &self.dir)?;
        Ok(Entries::of(transactions))
    }

    /// Notes what the file of a segment holds. `None` if it has no entries.
    pub(crate) fn set_aborted(&mut self, segment: Offset, entries: Option<Entries>) {
        match entries {
            Some(entries) => self.aborted.insert(segment, entries),
            None => self.aborted.remove(&segment),
        };
    }

    /// Finds the aborted transactions that overlap records from `from` on.
    pub fn aborted(&self, from: Offset) -> AbortedLookup {
        let indexes = self.aborted.range(self.segment_of(from).base..);
        let indexes = indexes.filter(|(_, entries)| entries.last_marker() >= from);
        AbortedLookup {
            from,
            indexes: indexes
                .map(|(&base, entries)| (self.segment_of(base).files.clone(), entries.clone()))
                .collect(),
            shared: self.shared.clone(),
            layout: self.shared.layout(),
        }
    }

    /// Removes the entries whose markers are at or above the new log end. The files of later segments are gone already.
    pub(crate) fn truncate_aborted(&mut self, end: Offset) -> Result<(), DiskError> {
        let active = self.active();
        let (base, files) = (active.base, active.files.clone());
        self.aborted.retain(|&segment, _| segment <= base);
        let Some(entries) = self.aborted.get(&base).filter(|entries| entries.last_marker() >= end) else {
            return Ok(());
        };
        let mut kept = entries.read_all(&files)?;
        kept.retain(|entry| entry.last_offset < end);
        shorten(&files, kept.len() as u64)?;
        self.set_aborted(base, Entries::of(&kept));
        Ok(())
    }
}

/// A search in the transaction index. It may wait for the disk, unless it is empty.
#[derive(Debug)]
pub struct AbortedLookup {
    from: Offset,
    /// The oldest first.
    indexes: Vec<(Arc<SegmentFiles>, Entries)>,
    shared: Arc<Shared>,
    layout: u64,
}

impl AbortedLookup {
    /// The aborted transactions that overlap the records below `up_to`, in the order of their markers.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn run(&self, up_to: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.between(self.from..up_to)
    }

    /// As [`AbortedLookup::run`], for a range of offsets that begins at or after the one of this search.
    pub(crate) fn between(&self, range: Range<Offset>) -> Result<Vec<AbortedTransaction>, ReadError> {
        let mut found = Vec::new();
        // A file holds the markers up to the next segment.
        let later = self.indexes.partition_point(|(files, _)| files.base() <= range.start);
        for (files, entries) in &self.indexes[later.saturating_sub(1)..] {
            for block in entries.read_from(files, range.start) {
                let block = block.map_err(|error| self.explain(error, files))?;
                for entry in block.into_iter().filter(|entry| entry.last_offset >= range.start) {
                    if entry.first_offset < range.end {
                        found.push(entry);
                    }
                    // All transactions that ended later begin at or after this offset.
                    if entry.last_stable_offset >= range.end {
                        return Ok(found);
                    }
                }
            }
        }
        Ok(found)
    }

    /// The transactions whose markers lie below `end`. Reads no index of a later segment.
    ///
    /// # Errors
    /// As [`Log::read`].
    pub fn ended_below(&self, end: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        let mut found = Vec::new();
        for (files, entries) in self.indexes.iter().take_while(|(files, _)| files.base() < end) {
            found.extend(entries.read_all(files).map_err(|error| self.explain(error, files))?);
        }
        found.retain(|entry| (self.from..end).contains(&entry.last_offset));
        Ok(found)
    }

    fn explain(&self, error: DiskError, files: &SegmentFiles) -> ReadError {
        if self.shared.layout() != self.layout || files.is_retired() {
            return ReadError::Changed;
        }
        suspect_file(error, files, files.base())
    }
}
