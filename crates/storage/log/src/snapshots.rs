//! What the state of a partition's producers is rebuilt from: a snapshot of it, and the batches after that.
//!
//! The caller defines the content. A snapshot is a cache with a checksum and is never flushed: if it is missing or
//! damaged, more batches are replayed. It must not outlive the batches from which it was made, so a truncation durably
//! removes the snapshots above the new log end before the next append. The snapshot at the first segment is the exception:
//! its batches are deleted, so it is flushed and kept. Retention *stages* that snapshot under another name before it
//! deletes: the snapshot omits the transactions that have ended since, so it does not fit a log with earlier batches.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, BatchHeader, crc32c};
use klamm_types::{EpochStart, Offset};

use crate::damage::Severity;
use crate::disk::{Disk, OpenMode, read_checked_file, remove_if_present, write_cache};
use crate::epochs::stamped;
use crate::error::{ChangeError, DiskError, Failure, ReadError};
use crate::flush::Shared;
use crate::log::Log;
use crate::names;
use crate::read::{explain, hint, locate};
use crate::scan::{BatchScan, Wait};
use crate::segment::{Hint, ReadFault, SegmentView};

/// A snapshot, as the caller stored it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerSnapshot {
    /// The snapshot covers everything below this offset.
    pub offset: Offset,
    pub bytes: Bytes,
}

/// Gives the snapshot for a log that begins at an offset; `None` if no producer has written below that offset.
pub type ProducersBelow<'a> = &'a dyn Fn(Offset) -> Option<Bytes>;

const MAGIC: &[u8; 8] = b"klammps1";
/// Magic, offset, checksum.
const FRAME: usize = 8 + 8 + 4;
/// How many snapshots at or below the flushed offset are kept. After a crash, the transaction index is rebuilt from one
/// that lies below the segments with perhaps unflushed indexes.
const KEPT: usize = 3;

fn encode(offset: Offset, bytes: &[u8]) -> Vec<u8> {
    let mut framed = Vec::with_capacity(FRAME + bytes.len());
    framed.extend_from_slice(MAGIC);
    framed.extend_from_slice(&offset.0.to_be_bytes());
    framed.extend_from_slice(&[0; 4]);
    framed.extend_from_slice(bytes);
    let checksum = checksum(&framed);
    framed[16..FRAME].copy_from_slice(&checksum.to_be_bytes());
    framed
}

/// Over everything but the checksum itself.
fn checksum(framed: &[u8]) -> u32 {
    crc32c(&[&framed[..16], &framed[FRAME..]].concat())
}

fn decode(offset: Offset, framed: Vec<u8>) -> Option<ProducerSnapshot> {
    let stored = u32::from_be_bytes(*framed.get(16..)?.first_chunk()?);
    let is_whole = framed.starts_with(MAGIC) && framed[8..16] == offset.0.to_be_bytes();
    (is_whole && checksum(&framed) == stored).then(|| ProducerSnapshot {
        offset,
        bytes: Bytes::from(framed).slice(FRAME..),
    })
}

/// Reads a snapshot; `None` if it is missing or damaged.
pub(crate) fn load(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<Option<ProducerSnapshot>, DiskError> {
    let path = names::path(dir, offset, names::SNAPSHOT);
    let framed = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
    Ok(framed.and_then(|framed| decode(offset, framed)))
}

pub(crate) fn remove(disk: &dyn Disk, dir: &Path, offset: Offset) -> Result<(), DiskError> {
    let path = names::path(dir, offset, names::SNAPSHOT);
    remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))
}

/// Gives a staged snapshot its final name, and adds it to the sorted `snapshots`. Recovery repeats a lost rename.
pub(crate) fn adopt_staged(
    disk: &dyn Disk,
    dir: &Path,
    offset: Offset,
    snapshots: &mut Vec<Offset>,
) -> Result<(), DiskError> {
    let staged = names::path(dir, offset, names::STAGED_SNAPSHOT);
    disk.rename(&staged, &names::path(dir, offset, names::SNAPSHOT))
        .map_err(DiskError::at("renaming", &staged))?;
    if let Err(place) = snapshots.binary_search(&offset) {
        snapshots.insert(place, offset);
    }
    Ok(())
}

impl Log {
    /// Whether a segment was closed since the last snapshot, so that a new one is due.
    pub fn needs_producer_snapshot(&self) -> bool {
        self.snapshot_due
    }

    /// Stores the state of the producers after all records below `offset`, and removes old snapshots.
    ///
    /// # Errors
    /// [`ChangeError::OutOfRange`] if the log does not reach `offset`. A disk error does not affect the log.
    pub fn write_producer_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), ChangeError> {
        let (start, end) = (self.segments[0].base, self.log_end_offset());
        if offset < start || offset > end {
            return Err(ChangeError::OutOfRange { offset, start, end });
        }
        // A copy that is not flushed must not replace the snapshot at the first segment.
        if offset > start || self.snapshots.first() != Some(&start) {
            self.store_snapshot(offset, bytes)?;
        }
        self.snapshot_due = false;
        self.prune_snapshots()
    }

    /// Whether the snapshot that describes the producers of deleted records is lost.
    pub fn lacks_first_snapshot(&self) -> bool {
        self.first_snapshot > Severity::Intact
    }

    /// Notes that the producer state was rebuilt without any snapshot, which is wrong if the first snapshot is lost.
    pub fn note_replay_without_snapshot(&mut self) {
        if self.shared.list.lock().list.has_first_snapshot {
            self.first_snapshot = Severity::Blocking;
        }
    }

    pub(crate) fn check_first_snapshot(&mut self) -> Result<(), DiskError> {
        let is_expected = self.shared.list.lock().list.has_first_snapshot;
        if is_expected && load(&*self.disk, &self.dir, self.first_segment_base())?.is_none() {
            self.first_snapshot = self.first_snapshot.max(Severity::Damaged);
        }
        Ok(())
    }

    /// Durably replaces the lost first snapshot, unless the log no longer begins at `offset`.
    ///
    /// # Errors
    /// The disk failed.
    pub fn restore_first_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), DiskError> {
        if self.lacks_first_snapshot() && offset == self.first_segment_base() {
            self.store_snapshot_durably(offset, bytes)?;
            self.first_snapshot = Severity::Intact;
        }
        Ok(())
    }

    /// Where the first segment begins. The log start may lie above it.
    pub fn first_segment_base(&self) -> Offset {
        self.segments[0].base
    }

    /// Durably stages a snapshot at the end of each of the first `count` segments, because a power cut may interrupt
    /// their deletion anywhere. Returns the snapshots' offsets.
    pub(crate) fn stage_snapshots(&self, count: usize, below: ProducersBelow<'_>) -> Result<Vec<Offset>, DiskError> {
        let path = |offset| names::path(&self.dir, offset, names::STAGED_SNAPSHOT);
        let mut staged = Vec::new();
        let mut stage_all = || {
            for segment in &self.segments[..count] {
                let Some(bytes) = below(segment.end) else { continue };
                let path = path(segment.end);
                staged.push(segment.end);
                self.shared.directory_changed();
                write_cache(&*self.disk, &path, &encode(segment.end, &bytes))
                    .map_err(DiskError::at("writing", &path))?;
                self.sync_snapshot(&path)?;
            }
            if staged.is_empty() {
                Ok(())
            } else {
                self.sync_snapshot_names()
            }
        };
        if let Err(error) = stage_all() {
            for offset in staged {
                // The next attempt overwrites a leftover, and a start removes it.
                let _ = remove_if_present(&*self.disk, &path(offset));
            }
            return Err(error);
        }
        Ok(staged)
    }

    pub(crate) fn store_snapshot_durably(&mut self, offset: Offset, bytes: &[u8]) -> Result<(), DiskError> {
        let path = self.store_snapshot(offset, bytes)?;
        self.sync_snapshot(&path)?;
        self.sync_snapshot_names()
    }

    fn sync_snapshot(&self, path: &Path) -> Result<(), DiskError> {
        let synced = self.disk.open(path, OpenMode::Write).and_then(|file| file.sync_data());
        synced.map_err(DiskError::at("syncing", path))
    }

    fn sync_snapshot_names(&self) -> Result<(), DiskError> {
        let synced = self.shared.sync_dir(&*self.disk, &self.dir);
        if synced.as_ref().is_err_and(|error| !error.is_shortage()) {
            self.shared.fail(Failure::Flush);
        }
        synced.map(drop)
    }

    fn store_snapshot(&mut self, offset: Offset, bytes: &[u8]) -> Result<PathBuf, DiskError> {
        let path = names::path(&self.dir, offset, names::SNAPSHOT);
        self.shared.directory_changed();
        write_cache(&*self.disk, &path, &encode(offset, bytes)).map_err(DiskError::at("writing", &path))?;
        if let Err(place) = self.snapshots.binary_search(&offset) {
            self.snapshots.insert(place, offset);
        }
        Ok(path)
    }

    /// Removes snapshots that no start can need: even after a power cut the log reaches its flushed offset.
    fn prune_snapshots(&mut self) -> Result<(), ChangeError> {
        let safe = self.snapshots.partition_point(|&offset| offset <= self.flushed);
        let oldest = usize::from(self.snapshots.first() == Some(&self.first_segment_base()));
        for _ in oldest..safe.saturating_sub(KEPT) {
            remove(&*self.disk, &self.dir, self.snapshots[oldest])?;
            self.snapshots.remove(oldest);
        }
        Ok(())
    }

    /// The newest readable snapshot and the batches after it, from which producer state is rebuilt after a truncation.
    /// Waits for the disk.
    ///
    /// # Errors
    /// The disk failed. Damaged snapshots are skipped.
    pub fn producer_state(&self) -> Result<(Option<ProducerSnapshot>, Replay), ReadError> {
        self.producer_state_at(self.log_end_offset())
    }

    /// The newest readable snapshot at or below `at`, and all batches after it. Waits for the disk.
    ///
    /// # Errors
    /// As [`Log::producer_state`].
    pub fn producer_state_at(&self, at: Offset) -> Result<(Option<ProducerSnapshot>, Replay), ReadError> {
        let mut newest = None;
        for &offset in self.snapshots.iter().rev().filter(|&&offset| offset <= at) {
            newest = load(&*self.disk, &self.dir, offset)?;
            if newest.is_some() {
                break;
            }
        }
        let mut from = newest
            .as_ref()
            .map_or(self.segments[0].base, |snapshot| snapshot.offset);
        if let Some(resumed) = self.resumed_producers(from, at)? {
            from = resumed.offset;
            newest = Some(resumed);
        }
        Ok((newest, self.replay(from)))
    }

    /// The header of the batch that contains `offset`; `None` if the segments lack it or it cannot be read. Waits for
    /// the disk.
    pub fn header_at(&self, offset: Offset) -> Option<BatchHeader> {
        let segment = Some(self.segment_of(offset)).filter(|segment| (segment.base..segment.end).contains(&offset))?;
        let located = locate(
            &segment.view(&self.config),
            hint(segment, offset),
            offset,
            Wait::Allowed,
        );
        located.ok().map(|located| located.header)
    }

    /// All batches of the log, for a caller that cannot use any snapshot.
    pub fn replay_all(&self) -> Replay {
        self.replay(self.segments[0].base)
    }

    /// The batches from the one that contains `from` on. `from` is inside the log or at its end.
    pub fn replay(&self, from: Offset) -> Replay {
        let holds = self.segments.iter().filter(|segment| segment.end > from);
        let view = holds.map(|segment| (segment.view(&self.config), hint(segment, from.max(segment.base))));
        let mut segments: Vec<_> = view.collect();
        segments.reverse();
        Replay {
            shared: self.shared.clone(),
            layout: self.shared.layout(),
            segments,
            epochs: self.epochs.within(from..self.log_end_offset()).into(),
            current: None,
            next: from,
        }
    }
}

/// The batches from an offset to the end that the log had when the replay was created. Checks each checksum and ends
/// after the first error. Waits for the disk, and leaves files open that [`Log::release_files`] closes.
#[derive(Debug)]
pub struct Replay {
    shared: Arc<Shared>,
    layout: u64,
    /// Last one first.
    segments: Vec<(SegmentView, Hint)>,
    epochs: Box<[EpochStart]>,
    current: Option<(SegmentView, BatchScan)>,
    next: Offset,
}

impl Replay {
    /// Where the first batch begins, or the end of the log.
    pub fn begins_at(&self) -> Offset {
        self.next
    }

    fn advance(&mut self) -> Result<Option<Batch>, ReadError> {
        loop {
            if let Some((view, scan)) = &mut self.current {
                match scan.next() {
                    Ok(Some((_, batch))) => return Ok(Some(stamped(&self.epochs, batch))),
                    Ok(None) => self.current = None,
                    Err(error) => {
                        let fault = ReadFault::Scan(error);
                        return Err(explain(fault, &self.shared, self.layout, view, self.next));
                    }
                }
            }
            let Some((view, hint)) = self.segments.pop() else {
                return Ok(None);
            };
            match open(&view, hint, self.next) {
                Ok(scan) => self.current = Some((view, scan)),
                Err(fault) => return Err(explain(fault, &self.shared, self.layout, &view, self.next)),
            }
        }
    }
}

fn open(view: &SegmentView, hint: Hint, from: Offset) -> Result<BatchScan, ReadFault> {
    if from <= view.base {
        return Ok(BatchScan::new(view.extent(0, Wait::Allowed)?, Some(view.base)));
    }
    let located = locate(view, hint, from, Wait::Allowed)?;
    let extent = view.extent(located.position, Wait::Allowed)?;
    Ok(BatchScan::new(extent, Some(located.header.base_offset)))
}

impl Iterator for Replay {
    type Item = Result<Batch, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        let step = self.advance();
        match &step {
            Ok(Some(batch)) => self.next = batch.next_offset(),
            Ok(None) => {}
            Err(_) => {
                self.segments.clear();
                self.current = None;
            }
        }
        step.transpose()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_knows_its_offset_and_its_bytes() {
        let framed = encode(Offset(7), b"state");
        let read = decode(Offset(7), framed.clone()).unwrap();
        assert_eq!((read.offset, &read.bytes[..]), (Offset(7), &b"state"[..]));
        assert_eq!(decode(Offset(8), framed.clone()), None);
        for at in 0..framed.len() {
            let mut broken = framed.clone();
            broken[at] ^= 1;
            assert_eq!(decode(Offset(7), broken), None, "byte {at}");
            assert_eq!(decode(Offset(7), framed[..at].to_vec()), None, "cut at {at}");
        }
    }
}
