//! Copies the files of a running log into a folder on another disk.
//!
//! The copy follows the log piece by piece. A segment that compaction has replaced is copied again, and a truncation
//! restarts the whole copy. A piece may read files that have changed since its [`LogSnapshot`], so only the last step,
//! for which the log stands still, makes the copy exact.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use klamm_types::Offset;
use klamm_types::planted::{Bug, is_planted};

use crate::deferred::Caching;
use crate::disk::{Disk, EntryKind, OpenMode};
use crate::epochs::{EPOCHS_FILE, EpochsToSave, save_epochs};
use crate::error::{ChangeError, DiskError};
use crate::files::SegmentFiles;
use crate::log::Log;
use crate::names::{self, FileKind};
use crate::truncate::remove_segment_files;

const BUFFER_BYTES: u64 = 1 << 20;

/// The segments of a log at one moment.
#[derive(Debug)]
pub struct LogSnapshot {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    revision: u64,
    segments: Vec<Listed>,
    epochs: EpochsToSave,
}

#[derive(Debug)]
struct Listed {
    /// Identifies the segment: compaction gives a replacement other files.
    files: Weak<SegmentFiles>,
    offsets: Range<Offset>,
    size: u64,
    is_closed: bool,
}

/// How far a copy is behind its log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyProgress {
    pub copied_bytes: u64,
    pub missing_bytes: u64,
    /// Estimated from the bytes, for a segment that is copied in part.
    pub missing_offsets: u64,
}

/// A copy in progress. After an error it MUST be dropped, and its folder removed.
#[derive(Debug)]
pub struct LogCopy {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    revision: u64,
    segments: BTreeMap<Offset, Copied>,
}

#[derive(Debug)]
struct Copied {
    files: Weak<SegmentFiles>,
    bytes: u64,
    /// The segment is closed, and its indexes are copied too.
    is_complete: bool,
}

impl Log {
    /// Lists the segments for [`LogCopy::advance`].
    pub fn snapshot(&self) -> LogSnapshot {
        let listed = self.segments.iter().enumerate().map(|(number, segment)| Listed {
            files: Arc::downgrade(&segment.files),
            offsets: segment.base..segment.end,
            size: segment.size,
            is_closed: number + 1 < self.segments.len(),
        });
        LogSnapshot {
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            revision: self.shared.revision(),
            segments: listed.collect(),
            epochs: self.epochs_to_save(),
        }
    }

    /// Writes the open segment's indexes, and lists the segments for [`LogCopy::finish`]. The log stays usable, but MUST
    /// NOT change until that call has returned.
    ///
    /// # Errors
    /// The log has failed, or the indexes cannot be written.
    pub fn final_snapshot(&mut self) -> Result<LogSnapshot, ChangeError> {
        if let Some(failure) = self.failure() {
            return Err(ChangeError::Failed(failure));
        }
        if !self.active().are_indexes_durable() {
            self.shared.directory_changed();
            self.active_mut().seal()?;
        }
        Ok(self.snapshot())
    }
}

impl LogCopy {
    /// A copy into `dir`, which must be empty when the first piece is copied.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf) -> LogCopy {
        LogCopy {
            disk,
            dir,
            revision: 0,
            segments: BTreeMap::new(),
        }
    }

    pub fn progress(&self, log: &LogSnapshot) -> CopyProgress {
        let mut progress = CopyProgress::default();
        for listed in &log.segments {
            let copied = self.copy_of(log, listed).map_or(0, |copied| copied.bytes);
            let missing = listed.size.saturating_sub(copied);
            let offsets = u128::from(listed.offsets.end.0.abs_diff(listed.offsets.start.0));
            progress.copied_bytes += copied;
            progress.missing_bytes += missing;
            progress.missing_offsets += (offsets * u128::from(missing)).div_ceil(listed.size.max(1).into()) as u64;
        }
        progress
    }

    fn copy_of(&self, log: &LogSnapshot, listed: &Listed) -> Option<&Copied> {
        let copied = self.segments.get(&listed.offsets.start)?;
        (self.revision == log.revision && copied.files.ptr_eq(&listed.files)).then_some(copied)
    }

    /// Durably copies at most `bytes_max` more bytes of batches, and returns their number. Ends early at a file that
    /// the log has changed since the snapshot.
    ///
    /// # Errors
    /// One of the two disks failed, or the copy's disk is full.
    pub fn advance(&mut self, log: &LogSnapshot, bytes_max: u64) -> Result<u64, DiskError> {
        self.remove_outdated(log)?;
        let mut total = 0;
        for listed in &log.segments {
            let base = listed.offsets.start;
            let (from, is_complete) = self
                .copy_of(log, listed)
                .map_or((0, false), |copied| (copied.bytes, copied.is_complete));
            if is_complete {
                continue;
            }
            if let Some(files) = listed.files.upgrade() {
                files.write_deferred(Caching::Cached)?;
            }
            let to = listed.size.min(from.saturating_add(bytes_max - total));
            if !self.copy_file(log, &names::path(&log.dir, base, names::LOG), Some(from..to))? {
                break;
            }
            let is_complete = listed.is_closed && to == listed.size;
            for suffix in names::SEGMENT_FILES.into_iter().skip(1).filter(|_| is_complete) {
                self.copy_file(log, &names::path(&log.dir, base, suffix), None)?;
            }
            let copied = Copied {
                files: Weak::clone(&listed.files),
                bytes: to,
                is_complete,
            };
            self.segments.insert(base, copied);
            total += to - from;
            if to < listed.size {
                break;
            }
        }
        Ok(total)
    }

    /// Removes the segments that the log no longer has.
    fn remove_outdated(&mut self, log: &LogSnapshot) -> Result<(), DiskError> {
        let is_current = |listed: &&Listed| self.copy_of(log, listed).is_some();
        let current = log.segments.iter().filter(is_current);
        let current: Vec<Offset> = current.map(|listed| listed.offsets.start).collect();
        for &base in self.segments.keys().filter(|base| current.binary_search(base).is_err()) {
            remove_segment_files(&*self.disk, &self.dir, base)?;
        }
        self.segments.retain(|base, _| current.binary_search(base).is_ok());
        self.revision = log.revision;
        Ok(())
    }

    /// Copies the remaining batches and all other files of the log's folder. The copy is then durable, and opens like a
    /// log that was closed cleanly.
    ///
    /// # Errors
    /// As [`LogCopy::advance`], and if a segment is missing or too short.
    pub fn finish(&mut self, log: &LogSnapshot) -> Result<(), DiskError> {
        self.advance(log, u64::MAX)?;
        if self.segments.len() < log.segments.len() || self.progress(log).missing_bytes > 0 {
            return Err(DiskError::at("copying", &log.dir)(io::ErrorKind::UnexpectedEof.into()));
        }
        let entries = log.disk.list(&log.dir).map_err(DiskError::at("listing", &log.dir))?;
        for entry in entries.iter().filter(|entry| entry.kind == EntryKind::File) {
            let is_needed = match names::kind(&entry.name) {
                FileKind::Log(_) | FileKind::StagedSnapshot(_) | FileKind::Leftover => false,
                FileKind::Index(base) => self.segments.get(&base).is_some_and(|copied| !copied.is_complete),
                FileKind::Snapshot(_) => true,
                // The file may lag behind the epochs in memory.
                FileKind::Foreign => entry.name != EPOCHS_FILE,
            };
            let path = log.dir.join(&entry.name);
            if is_needed && !self.copy_file(log, &path, None)? {
                return Err(DiskError::at("copying", &path)(io::ErrorKind::NotFound.into()));
            }
        }
        save_epochs(&*self.disk, &self.dir, &log.epochs)
    }

    /// Durably copies these bytes of a file, or all of them. Returns false if the file is missing or too short.
    fn copy_file(&self, log: &LogSnapshot, from: &Path, bytes: Option<Range<u64>>) -> Result<bool, DiskError> {
        let to = self.dir.join(from.file_name().unwrap_or_default());
        let source = match log.disk.open(from, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
            opened => opened.map_err(DiskError::at("opening", from))?,
        };
        let size = source.size().map_err(DiskError::at("measuring", from))?;
        let bytes = bytes.unwrap_or(0..size);
        if size < bytes.end {
            return Ok(false);
        }
        let target = self.disk.open(&to, OpenMode::Create);
        let target = target.map_err(DiskError::at("creating", &to))?;
        let mut buffer = vec![0; (bytes.end - bytes.start).min(BUFFER_BYTES) as usize];
        for position in bytes.clone().step_by(BUFFER_BYTES as usize) {
            let part = &mut buffer[..(bytes.end - position).min(BUFFER_BYTES) as usize];
            // A file that shrinks now has left the log, so the next snapshot outdates these bytes.
            source.read_at(part, position).map_err(DiskError::at("reading", from))?;
            let written = target.write_at(&[IoSlice::new(part)], position);
            written.map_err(DiskError::at("writing", &to))?;
        }
        // Retention uses the time of a segment whose records have no timestamps.
        if let Ok(time) = log.disk.modified(from) {
            let _ = self.disk.set_modified(&to, time);
        }
        if !is_planted(Bug::SwitchToUnsyncedCopy) {
            target.sync_data().map_err(DiskError::at("syncing", &to))?;
        }
        target.drop_cached(bytes);
        Ok(true)
    }
}
