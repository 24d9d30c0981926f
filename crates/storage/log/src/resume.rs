//! The *resume point* of a log: its state at one offset of the open segment, from which recovery continues after a
//! crash. Without one, recovery reads that segment from its start to rebuild the indexes, the epochs and the producers.
//!
//! The owner *prepares* a point at the log end, because it knows the producers only there. Once an ordinary flush has
//! passed that offset, a [`ResumeJob`] stores the point. A log has one point of each [`ResumeKind`], and recovery takes
//! the newer one.
//!
//! A point's file is a cache, but it also proves that the batches below the point were flushed. A truncation below a
//! point therefore removes its file first. Older versions ignore the files, so recovery checks that they fit the log.

mod point;

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use klamm_types::Offset;

pub(crate) use self::point::ResumePoint;
use crate::disk::{Disk, DiskFile, OpenMode, read_checked_file, remove_if_present, write_synced_cache};
use crate::error::{DiskError, Failure};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::snapshots::ProducerSnapshot;

/// How a point is stored. Either kind refers only to synced data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResumeKind {
    /// Survives a power cut, and costs several syncs. The file's rename needs none: the previous point stays valid.
    Synced,
    /// Survives the death of the process, and is cheap enough to follow the flushes closely. The file is overwritten in
    /// place, and includes the offset and time index entries that are not synced yet.
    Unsynced,
}

impl ResumeKind {
    pub const ALL: [ResumeKind; 2] = [ResumeKind::Synced, ResumeKind::Unsynced];

    pub(crate) fn file(self) -> &'static str {
        match self {
            ResumeKind::Synced => "resume-point",
            ResumeKind::Unsynced => "resume-point-unsynced",
        }
    }

    /// A new point must save reading this many times the size of the producer state that it writes.
    fn payback(self) -> u64 {
        match self {
            ResumeKind::Synced => 8,
            ResumeKind::Unsynced => 32,
        }
    }
}

/// Indexed by [`ResumeKind`].
pub(crate) type ByKind<T> = [T; ResumeKind::ALL.len()];

/// The point that is in a file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    base: Offset,
    pub end: Offset,
    /// The synced entries of each index.
    entries: [(Part, u64); 3],
}

/// The newest point of one kind, whether it is stored or not.
#[derive(Debug, Default)]
pub(crate) struct Newest {
    /// The segment's base offset, and its size at the point.
    place: Option<(Offset, u64)>,
    producer_bytes: u64,
    /// The point, until a job takes it.
    waiting: Option<Box<ResumePoint>>,
}

impl Newest {
    pub fn of(point: &ResumePoint) -> Newest {
        Newest {
            place: Some((point.base, point.size)),
            producer_bytes: point.producers.len() as u64,
            waiting: None,
        }
    }
}

/// `None` if the file is missing or damaged.
pub(crate) fn load(disk: &dyn Disk, dir: &Path, kind: ResumeKind) -> Result<Option<ResumePoint>, DiskError> {
    let path = dir.join(kind.file());
    let bytes = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
    Ok(bytes.and_then(|bytes| ResumePoint::decode(bytes.into())))
}

/// Removes the file durably.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path, kind: ResumeKind) -> Result<(), DiskError> {
    let path = dir.join(kind.file());
    remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?;
    disk.sync_dir(dir).map_err(DiskError::at("syncing the directory", dir))
}

impl Log {
    /// How many bytes a new resume point would spare a recovery. 0 while no point can be prepared, or none pays off.
    #[inline]
    pub fn resume_point_gain(&self, kind: ResumeKind) -> u64 {
        let (active, newest) = (self.active(), &self.resume[kind as usize]);
        let gain = match newest.place {
            Some((base, size)) if base == active.base => active.size.saturating_sub(size),
            // Rebuilding a transaction index starts from a snapshot in the previous segment.
            _ => self.segments.iter().rev().take(2).map(|segment| segment.size).sum(),
        };
        let is_possible = newest.waiting.is_none() && self.aborted_from.is_none() && !active.is_empty();
        if is_possible && gain >= newest.producer_bytes * kind.payback() {
            gain
        } else {
            0
        }
    }

    /// Notes the state at the log end for [`Log::take_resume_job`]. `producers` is a producer snapshot at the log end,
    /// and the transaction index MUST be complete up to there. Does not use the disk.
    pub fn prepare_resume_point(&mut self, kind: ResumeKind, producers: Bytes) {
        if self.failure().is_none() && self.resume_point_gain(kind) > 0 {
            let active = self.active();
            let point = ResumePoint::new(active, &self.epochs, self.aborted.get(&active.base), producers);
            let newest = &mut self.resume[kind as usize];
            *newest = Newest::of(&point);
            newest.waiting = Some(Box::new(point));
        }
    }

    /// The job that stores the prepared point, once the log is flushed that far.
    pub fn take_resume_job(&mut self, kind: ResumeKind) -> Option<ResumeJob> {
        let point = self.resume[kind as usize]
            .waiting
            .take_if(|point| point.end <= self.flushed)?;
        // Retention and compaction may change a closed segment at any time.
        (point.base == self.active().base).then(|| ResumeJob {
            shared: Arc::downgrade(&self.shared),
            revision: self.shared.revision(),
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            files: Arc::clone(&self.active().files),
            kind,
            point,
        })
    }

    /// MUST precede a truncation to `end`, after the revision has changed.
    pub(crate) fn forget_resume_point_above(&mut self, end: Offset) -> Result<(), DiskError> {
        self.resume = ByKind::default();
        for (kind, stored) in ResumeKind::ALL.into_iter().zip(&mut *self.shared.resume_points.lock()) {
            if stored.is_some_and(|stored| stored.end > end) {
                remove(&*self.disk, &self.dir, kind)?;
                *stored = None;
            }
        }
        Ok(())
    }

    /// The producer state of the newest stored point that lies above `after` and not above `at`.
    pub(crate) fn resumed_producers(&self, after: Offset, at: Offset) -> Result<Option<ProducerSnapshot>, DiskError> {
        let stored = self.shared.resume_points.lock();
        let ends = ResumeKind::ALL
            .into_iter()
            .filter_map(|kind| Some((stored[kind as usize]?.end, kind)));
        let Some((end, kind)) = ends
            .filter(|&(end, _)| after < end && end <= at)
            .max_by_key(|&(end, _)| end)
        else {
            return Ok(None);
        };
        let point = load(&*self.disk, &self.dir, kind)?.filter(|point| point.end == end);
        Ok(point.map(|point| point.producer_snapshot()))
    }
}

/// Stores a resume point, on a thread that may wait for the disk. Dropping the job is harmless.
#[derive(Debug)]
pub struct ResumeJob {
    shared: Weak<Shared>,
    revision: u64,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    files: Arc<SegmentFiles>,
    kind: ResumeKind,
    point: Box<ResumePoint>,
}

/// Why a resume point was not stored. The previous synced point stays.
#[derive(Debug, thiserror::Error)]
pub enum ResumeError {
    /// The log is not affected.
    #[error(transparent)]
    File(#[from] DiskError),
    /// The log has failed, as after any failed sync.
    #[error(transparent)]
    IndexSync(DiskError),
}

impl ResumeError {
    pub fn has_failed_log(&self) -> bool {
        matches!(self, ResumeError::IndexSync(_))
    }
}

impl ResumeJob {
    /// Does nothing if the log has been truncated or closed meanwhile.
    ///
    /// # Errors
    /// The disk failed or is full.
    pub fn run(mut self) -> Result<(), ResumeError> {
        let Some(shared) = self.shared.upgrade() else {
            return Ok(());
        };
        let previous = *shared.resume_points.lock();
        for (index, (part, count)) in self.point.summary().entries.into_iter().enumerate() {
            let same_segment = previous.iter().flatten().filter(|old| old.base == self.point.base);
            let synced = same_segment.map(|old| old.entries[index].1).max().unwrap_or(0);
            if count > synced {
                let kept = self.keep_entries(&shared, part, synced);
                // A truncation may have shortened or removed the index.
                if shared.revision() != self.revision && matches!(kept, Err(ResumeError::File(_))) {
                    return Ok(());
                }
                kept?;
            }
        }
        let new = self.point.summary();
        let stored = &mut shared.resume_points.lock()[self.kind as usize];
        let is_current = shared.revision() == self.revision && shared.failure().is_none();
        if !is_current || stored.is_some_and(|stored| stored.end >= new.end) {
            return Ok(());
        }
        // A write that reports an error may still have happened, and then a truncation must remove the file.
        *stored = Some(new);
        let path = self.dir.join(self.kind.file());
        let write = match self.kind {
            ResumeKind::Synced => write_synced_cache,
            ResumeKind::Unsynced => overwrite,
        };
        Ok(write(&*self.disk, &path, &self.point.encode()).map_err(DiskError::at("writing", &path))?)
    }

    /// Syncs the entries of an index after the first `synced` ones, or copies them into the point.
    fn keep_entries(&mut self, shared: &Shared, part: Part, synced: u64) -> Result<(), ResumeError> {
        let copied = match (self.kind, part) {
            (ResumeKind::Unsynced, Part::Index) => self.point.index.read_back(&*self.open(part)?, synced),
            (ResumeKind::Unsynced, Part::TimeIndex) => self.point.times.read_back(&*self.open(part)?, synced),
            _ => return self.sync_index(shared, part),
        };
        Ok(copied.map_err(disk_error("reading", &self.files, part))?)
    }

    fn sync_index(&self, shared: &Shared, part: Part) -> Result<(), ResumeError> {
        let _guard = shared.lock_syncs();
        if shared.revision() != self.revision {
            return Ok(());
        }
        self.open(part)?
            .sync_data()
            .inspect_err(|_| shared.fail(Failure::Flush))
            .map_err(disk_error("syncing", &self.files, part))
            .map_err(ResumeError::IndexSync)
    }

    /// An idle log has closed its files, and must not keep this one open.
    fn open(&self, part: Part) -> Result<Arc<dyn DiskFile>, DiskError> {
        let file = match self.files.opened(part) {
            Some(file) => file.ensure_open().map(|()| file),
            None => self.disk.open(&self.files.path(part), OpenMode::Write),
        };
        file.map_err(disk_error("opening", &self.files, part))
    }
}

/// A rename, or a truncation to zero, would make ext4 write the file to the device at once.
fn overwrite(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let file = disk.open(path, OpenMode::Create)?;
    file.write_at(&[IoSlice::new(bytes)], 0)?;
    if file.size()? > bytes.len() as u64 {
        file.set_size(bytes.len() as u64)?;
    }
    Ok(())
}
