//! The files of one segment, opened on demand and shared by the log and the jobs that read or flush it.
//!
//! Open files are not counted here; the log closes those that it does not need (see `Log::release_files`).

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use klamm_types::Offset;
use parking_lot::Mutex;

use crate::damage::{Health, Severity};
use crate::deferred::{Caching, Deferred};
use crate::disk::{Disk, DiskFile, OpenMode, remove_if_present};
use crate::error::DiskError;
use crate::names;

/// One of a segment's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Log,
    Index,
    TimeIndex,
    TxnIndex,
}

impl Part {
    fn suffix(self) -> &'static str {
        match self {
            Part::Log => names::LOG,
            Part::Index => names::INDEX,
            Part::TimeIndex => names::TIME_INDEX,
            Part::TxnIndex => names::TXN_INDEX,
        }
    }
}

/// How many positions of sequential readers are remembered per segment.
const CURSORS_MAX: usize = 8;

#[derive(Debug)]
pub(crate) struct SegmentFiles {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    base: Offset,
    /// The segment has left the log, so its names may be gone or belong to other files.
    is_retired: AtomicBool,
    pub health: Mutex<Health>,
    state: Mutex<State>,
    pub deferred: Deferred,
}

#[derive(Debug, Default)]
struct State {
    handles: [Option<Arc<dyn DiskFile>>; 4],
    /// Handles that were released while a job used them.
    lent: Vec<Weak<dyn DiskFile>>,
    /// Where reads ended, because the next read usually continues there. These are hints: readers check what they find.
    cursors: VecDeque<(Offset, u64)>,
}

impl SegmentFiles {
    pub fn new(disk: Arc<dyn Disk>, dir: Arc<Path>, base: Offset) -> Arc<SegmentFiles> {
        Arc::new(SegmentFiles {
            disk,
            dir,
            base,
            is_retired: AtomicBool::new(false),
            health: Mutex::default(),
            state: Mutex::default(),
            deferred: Deferred::default(),
        })
    }

    pub fn base(&self) -> Offset {
        self.base
    }

    /// MUST precede the renaming or the replacement of the files.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Release);
        *self.health.lock() = Health::default();
    }

    pub fn is_retired(&self) -> bool {
        self.is_retired.load(Ordering::Acquire)
    }

    pub fn severity(&self) -> Severity {
        self.health.lock().severity
    }

    pub fn raise(&self, severity: Severity) {
        let mut health = self.health.lock();
        health.severity = health.severity.max(severity);
    }

    /// Asks for an inspection after a failed read, unless the read has met a known hole at `position`.
    /// Returns whether the damage is new.
    pub fn suspect(&self, position: Option<u64>) -> bool {
        let mut health = self.health.lock();
        let is_new = !position.is_some_and(|at| health.holes.iter().any(|hole| hole.bytes.contains(&at)));
        if is_new {
            health.severity = health.severity.max(Severity::Suspect);
            health.finding = None;
        }
        is_new
    }

    /// Opens the file that has the name now, for the caller alone.
    pub fn open_by_name(&self, part: Part) -> Result<Option<Arc<dyn DiskFile>>, DiskError> {
        match self.disk.open(&self.path(part), OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            opened => opened.map(Some).map_err(disk_error("opening", self, part)),
        }
    }

    /// Removes a file if it exists. The removal is not durable yet.
    pub fn remove(&self, part: Part) -> Result<(), DiskError> {
        self.state.lock().close(part);
        remove_if_present(&*self.disk, &self.path(part)).map_err(disk_error("removing", self, part))
    }

    pub fn path(&self, part: Part) -> PathBuf {
        names::path(&self.dir, self.base, part.suffix())
    }

    /// The file if it is open already.
    pub fn opened(&self, part: Part) -> Option<Arc<dyn DiskFile>> {
        self.state.lock().handles[part as usize].clone()
    }

    /// The file, which must exist.
    pub fn open(&self, part: Part) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.open_with(part, OpenMode::Write)
    }

    /// The file, created if it does not exist.
    pub fn create(&self, part: Part) -> Result<Arc<dyn DiskFile>, DiskError> {
        self.open_with(part, OpenMode::Create)
    }

    /// The file, if it exists.
    pub fn open_if_present(&self, part: Part) -> Result<Option<Arc<dyn DiskFile>>, DiskError> {
        match self.open(part) {
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }

    fn open_with(&self, part: Part, mode: OpenMode) -> Result<Arc<dyn DiskFile>, DiskError> {
        let mut state = self.state.lock();
        if let Some(file) = &state.handles[part as usize] {
            return Ok(file.clone());
        }
        let path = self.path(part);
        let file = self.disk.open(&path, mode).map_err(DiskError::at("opening", &path))?;
        state.handles[part as usize] = Some(file.clone());
        Ok(file)
    }

    /// Writes the deferred batches. MUST precede every read or copy of the open segment that may wait for the disk. A
    /// read that may not wait treats them like bytes that are not in the page cache.
    pub fn write_deferred(&self, caching: Caching) -> Result<(), DiskError> {
        let written = self.deferred.write(caching);
        written.map_err(disk_error("writing", self, Part::Log))
    }

    /// Closes the files that no job is using.
    pub fn release(&self) {
        let mut state = self.state.lock();
        for part in [Part::Log, Part::Index, Part::TimeIndex, Part::TxnIndex] {
            state.close(part);
        }
    }

    /// Closes the batch file if no job is using it.
    pub fn release_log(&self) {
        self.state.lock().close(Part::Log);
    }

    /// Whether a job still uses one of the files.
    pub fn are_used(&self) -> bool {
        let state = self.state.lock();
        let mut open = state.handles.iter().flatten();
        open.any(|handle| Arc::strong_count(handle) > 1) || state.lent.iter().any(|file| file.strong_count() > 0)
    }

    /// Where the batch with this base offset probably begins.
    pub fn cursor(&self, offset: Offset) -> Option<u64> {
        let state = self.state.lock();
        let found = state.cursors.iter().rev().find(|(at, _)| *at == offset);
        found.map(|(_, position)| *position)
    }

    /// Remembers that a read from `from` on ended before the batch `next`, which is at `position`.
    pub fn remember(&self, from: Offset, next: Offset, position: u64) {
        let mut state = self.state.lock();
        state.cursors.retain(|(at, _)| *at != from && *at != next);
        if state.cursors.len() == CURSORS_MAX {
            state.cursors.pop_front();
        }
        state.cursors.push_back((next, position));
    }
}

impl State {
    fn close(&mut self, part: Part) {
        self.lent.retain(|file| file.strong_count() > 0);
        if let Some(handle) = self.handles[part as usize].take()
            && Arc::strong_count(&handle) > 1
        {
            self.lent.push(Arc::downgrade(&handle));
        }
    }
}

pub(crate) fn disk_error<'a>(
    act: &'static str,
    files: &'a SegmentFiles,
    part: Part,
) -> impl FnOnce(io::Error) -> DiskError + 'a {
    move |source| DiskError {
        act,
        path: files.path(part),
        source,
    }
}

/// Opens an empty file. An earlier run that did not finish may have left one of the same name.
pub(crate) fn open_empty(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn DiskFile>, DiskError> {
    let file = disk
        .open(path, OpenMode::Create)
        .map_err(DiskError::at("opening", path))?;
    file.set_size(0).map_err(DiskError::at("emptying", path))?;
    Ok(file)
}
