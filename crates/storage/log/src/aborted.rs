//! The transaction index of a log: its aborted transactions, each in the file `.txnindex` of the segment that holds its
//! abort marker. Consumers that read committed records get those that overlap the records of their fetch.
//!
//! The log does not know which producer has an open transaction, so its owner finds the entries. The files are a cache:
//! after a crash, [`crate::Recovery::aborted_from`] tells the owner from where to write them anew, because some were
//! perhaps not flushed.
//!
//! The format is Kafka's, big-endian: version i16 (0), producer id, first offset, last offset and last stable offset i64.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_record::AbortedTransaction;
use klamm_types::{Offset, ProducerId};

use crate::disk::{DiskFile, OpenMode, remove_if_present};
use crate::error::{DiskError, Failure, ReadError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::names;
use crate::segment::Segment;

const VERSION: i16 = 0;
const ENTRY_SIZE: usize = 34;
/// How many entries are read at once.
const ENTRIES_READ: u64 = 1000;

/// The entries in the file of one segment. There is at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entries {
    pub count: u64,
    /// The offset of the last marker.
    pub last: Offset,
}

impl Entries {
    fn of(transactions: &[AbortedTransaction]) -> Option<Entries> {
        transactions.last().map(|last| Entries {
            count: transactions.len() as u64,
            last: last.last_offset,
        })
    }

    /// Whether the file of a segment begins with these entries.
    pub fn are_in_file(self, files: &SegmentFiles) -> Result<bool, DiskError> {
        let Some(file) = files.open_if_present(Part::TxnIndex)? else {
            return Ok(false);
        };
        let size = file.size().map_err(disk_error("measuring", files, Part::TxnIndex))?;
        let offsets = files.base()..Offset(i64::MAX);
        Ok(self.count <= size / ENTRY_SIZE as u64 && read_checked(files, self.count, offsets)? == Some(self))
    }
}

/// The segments that have a transaction index, by their base offsets.
pub(crate) type AbortedIndex = BTreeMap<Offset, Entries>;

fn encode(transaction: &AbortedTransaction) -> [u8; ENTRY_SIZE] {
    let mut entry = [0; ENTRY_SIZE];
    entry[..2].copy_from_slice(&VERSION.to_be_bytes());
    let numbers = [
        transaction.producer_id.0,
        transaction.first_offset.0,
        transaction.last_offset.0,
        transaction.last_stable_offset.0,
    ];
    for (place, number) in entry[2..].chunks_exact_mut(8).zip(numbers) {
        place.copy_from_slice(&number.to_be_bytes());
    }
    entry
}

/// `None` if the entry has an unknown version.
fn decode(entry: &[u8; ENTRY_SIZE]) -> Option<AbortedTransaction> {
    let (version, numbers) = entry.split_first_chunk::<2>()?;
    let number = |index: usize| Some(i64::from_be_bytes(*numbers.get(index * 8..)?.first_chunk()?));
    (i16::from_be_bytes(*version) == VERSION).then_some(())?;
    Some(AbortedTransaction {
        producer_id: ProducerId(number(0)?),
        first_offset: Offset(number(1)?),
        last_offset: Offset(number(2)?),
        last_stable_offset: Offset(number(3)?),
    })
}

/// Reads entries of a segment by their numbers.
fn read(files: &SegmentFiles, numbers: Range<u64>) -> Result<Vec<AbortedTransaction>, DiskError> {
    let file = files.open(Part::TxnIndex)?;
    let count = (numbers.end - numbers.start) as usize;
    let mut bytes = vec![0; count * ENTRY_SIZE];
    let length = file
        .read_at(&mut bytes, numbers.start * ENTRY_SIZE as u64)
        .map_err(disk_error("reading", files, Part::TxnIndex))?;
    // Entries have other numbers in the new file.
    if files.is_index_replaced() {
        return Err(disk_error("reading", files, Part::TxnIndex)(
            io::ErrorKind::NotFound.into(),
        ));
    }
    let (entries, _) = bytes[..length].as_chunks::<ENTRY_SIZE>();
    let entries: Vec<_> = entries.iter().map_while(decode).collect();
    if entries.len() != count {
        return Err(disk_error("reading", files, Part::TxnIndex)(
            io::ErrorKind::InvalidData.into(),
        ));
    }
    Ok(entries)
}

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

/// Makes the index of a segment durably unusable, until it is written anew. Must come before the segment's other indexes
/// are written: the next start takes a missing transaction index for an empty one if they are complete.
pub(crate) fn mark_incomplete(
    files: &SegmentFiles,
    sync_dir: impl FnOnce() -> Result<(), DiskError>,
) -> Result<(), DiskError> {
    let file = files.create(Part::TxnIndex)?;
    file.set_size(1)
        .and_then(|()| file.sync_data())
        .map_err(disk_error("writing", files, Part::TxnIndex))?;
    sync_dir()
}

/// Loads the indexes that were flushed. `found` are the segments that have one. Returns also the first offset from which
/// indexes must be written anew.
pub(crate) fn recover(
    segments: &[Segment],
    scanned: &[Scanned],
    found: &[Offset],
    remove: impl Fn(PathBuf) -> Result<(), DiskError>,
) -> Result<(AbortedIndex, Option<Offset>), DiskError> {
    let (mut index, mut lost) = (AbortedIndex::new(), None);
    for segment in segments {
        let is_found = found.contains(&segment.base);
        let scanned = scanned.iter().find(|scanned| scanned.base == segment.base);
        let is_lost = match scanned {
            Some(scanned) => {
                let is_marked = segment.are_indexes_durable();
                if let Some(kept) = scanned.kept {
                    shorten(&segment.files, kept.count)?;
                    index.insert(segment.base, kept);
                } else if is_found && !is_marked {
                    segment.files.release();
                    remove(segment.files.path(Part::TxnIndex))?;
                }
                scanned.has_markers || is_marked
            }
            None if is_found => match load(segment)? {
                Some(entries) => index.insert(segment.base, entries).is_some(),
                None => true,
            },
            None => false,
        };
        if is_lost {
            lost = lost.or(Some(scanned.map_or(segment.base, |scanned| scanned.from)));
        }
    }
    Ok((index, lost))
}

/// Loads an index that was flushed. `None` if it is damaged or empty.
fn load(segment: &Segment) -> Result<Option<Entries>, DiskError> {
    let files = &segment.files;
    let file = files.open(Part::TxnIndex)?;
    let size = file.size().map_err(disk_error("measuring", files, Part::TxnIndex))?;
    // A marker takes more room than its entry.
    if size > segment.size || size % ENTRY_SIZE as u64 != 0 {
        return Ok(None);
    }
    read_checked(files, size / ENTRY_SIZE as u64, segment.base..segment.end)
}

/// Reads the first entries of an index. `None` unless their markers rise within `offsets`.
fn read_checked(files: &SegmentFiles, count: u64, offsets: Range<Offset>) -> Result<Option<Entries>, DiskError> {
    let entries = match read(files, 0..count) {
        Err(error) if error.source.kind() == io::ErrorKind::InvalidData => return Ok(None),
        entries => entries?,
    };
    let rises = entries.is_sorted_by(|one, next| one.last_offset < next.last_offset);
    let inside = |entry: &AbortedTransaction| offsets.contains(&entry.last_offset);
    let fits = rises && entries.iter().all(inside);
    Ok(Entries::of(&entries).filter(|_| fits))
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
            let known = self.aborted.get(&segment.base).copied();
            if known.is_some_and(|known| transaction.last_offset <= known.last) {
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
            let entries = Entries {
                count: count + 1,
                last: transaction.last_offset,
            };
            self.aborted.insert(base, entries);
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
                    of_segment.splice(..0, read(&files, 0..kept.count)?);
                }
                let entries = self.replace_aborted(&files, &of_segment)?;
                self.set_aborted(base, entries);
            } else {
                self.add_aborted(&of_segment)?;
            }
        }
        self.aborted_from = None;
        Ok(())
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
        let indexes = indexes.filter(|(_, entries)| entries.last >= from);
        AbortedLookup {
            from,
            indexes: indexes
                .map(|(&base, entries)| (self.segment_of(base).files.clone(), entries.count))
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
        let Some(entries) = self.aborted.get(&base).copied().filter(|entries| entries.last >= end) else {
            return Ok(());
        };
        let mut kept = read(&files, 0..entries.count)?;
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
    /// With the number of entries, the oldest first.
    indexes: Vec<(Arc<SegmentFiles>, u64)>,
    shared: Arc<Shared>,
    layout: u64,
}

impl AbortedLookup {
    /// The aborted transactions that overlap the records below `up_to`, in the order of their markers.
    ///
    /// # Errors
    /// As [`Log::read`]. A damaged index is made again at the next start.
    pub fn run(&self, up_to: Offset) -> Result<Vec<AbortedTransaction>, ReadError> {
        self.between(self.from..up_to)
    }

    /// As [`AbortedLookup::run`], for a range of offsets that begins at or after the one of this search.
    pub(crate) fn between(&self, range: Range<Offset>) -> Result<Vec<AbortedTransaction>, ReadError> {
        if self.indexes.is_empty() {
            return Ok(Vec::new());
        }
        self.find(range).map_err(|error| match error.source.kind() {
            _ if self.shared.layout() != self.layout => ReadError::Changed,
            // Retention renames a segment's files before it removes the segment from the log.
            io::ErrorKind::NotFound => ReadError::Changed,
            _ => ReadError::Disk(error),
        })
    }

    fn find(
        &self,
        Range {
            start: from,
            end: up_to,
        }: Range<Offset>,
    ) -> Result<Vec<AbortedTransaction>, DiskError> {
        let mut found = Vec::new();
        // A file holds the markers up to the next segment.
        let later = self.indexes.partition_point(|(files, _)| files.base() <= from);
        for (files, count) in &self.indexes[later.saturating_sub(1)..] {
            let mut next = first_after(files, *count, from)?;
            while next < *count {
                let entries = read(files, next..(next + ENTRIES_READ).min(*count))?;
                next += entries.len() as u64;
                for entry in entries {
                    if entry.first_offset < up_to {
                        found.push(entry);
                    }
                    // All transactions that ended later begin at or after this offset.
                    if entry.last_stable_offset >= up_to {
                        return Ok(found);
                    }
                }
            }
        }
        Ok(found)
    }
}

/// The number of the first entry whose marker is at or after `from`.
fn first_after(files: &SegmentFiles, count: u64, from: Offset) -> Result<u64, DiskError> {
    let (mut low, mut high) = (0, count);
    while low < high {
        let middle = low + (high - low) / 2;
        let is_before = read(files, middle..middle + 1)?
            .iter()
            .any(|entry| entry.last_offset < from);
        (low, high) = if is_before { (middle + 1, high) } else { (low, middle) };
    }
    Ok(low)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_kafkas_format() {
        let transaction = AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(2),
            last_offset: Offset(3),
            last_stable_offset: Offset(4),
        };
        let mut entry = encode(&transaction);
        let mut expected = [0; ENTRY_SIZE];
        for (index, number) in [(9, 1), (17, 2), (25, 3), (33, 4)] {
            expected[index] = number;
        }
        assert_eq!(entry, expected);
        assert_eq!(decode(&entry), Some(transaction));
        entry[1] = 1;
        assert_eq!(decode(&entry), None, "a later version");
    }
}
