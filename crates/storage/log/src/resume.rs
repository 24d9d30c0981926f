//! The *resume point* of a log: its state at one offset of the open segment, from which recovery continues after a
//! crash. Without one, recovery reads that segment from its start to rebuild the indexes, the epochs and the producers.
//!
//! The owner *prepares* a point at the log end, because it knows the producers only there. Once an ordinary flush has
//! passed that offset, a [`ResumeJob`] syncs the indexes and replaces the file. The rename needs no sync, because the
//! previous point stays valid.
//!
//! The file is a cache, but it also proves that the batches below it were flushed. A truncation below the point
//! therefore removes the file first. Older versions ignore the file, so recovery checks that it still fits the log.

mod point;

use std::path::Path;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use klamm_types::Offset;

pub(crate) use self::point::ResumePoint;
use crate::disk::{Disk, OpenMode, read_small, remove_if_present, write_synced_cache};
use crate::error::{DiskError, Failure};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::snapshots::ProducerSnapshot;

pub(crate) const FILE: &str = "resume-point";

/// A new point must save reading this many times the size of the producer state that it writes.
const PAYBACK: u64 = 8;

/// The point that is in the file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stored {
    base: Offset,
    pub end: Offset,
    /// The synced entries of each index.
    entries: [(Part, u64); 3],
}

/// The newest point of a log, whether it is stored or not.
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
pub(crate) fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<ResumePoint>, DiskError> {
    let path = dir.join(FILE);
    let bytes = read_small(disk, &path).map_err(DiskError::at("reading", &path))?;
    Ok(bytes.and_then(|bytes| ResumePoint::decode(bytes.into())))
}

/// Removes the file durably.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let path = dir.join(FILE);
    remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?;
    disk.sync_dir(dir).map_err(DiskError::at("syncing the directory", dir))
}

impl Log {
    /// How many bytes a new resume point would spare a recovery. 0 while no point can be prepared, or none pays off.
    #[inline]
    pub fn resume_point_gain(&self) -> u64 {
        let active = self.active();
        let gain = match self.resume.place {
            Some((base, size)) if base == active.base => active.size.saturating_sub(size),
            // Rebuilding a transaction index starts from a snapshot in the previous segment.
            _ => self.segments.iter().rev().take(2).map(|segment| segment.size).sum(),
        };
        let is_possible = self.resume.waiting.is_none() && self.aborted_from.is_none() && !active.is_empty();
        if is_possible && gain >= self.resume.producer_bytes * PAYBACK {
            gain
        } else {
            0
        }
    }

    /// Notes the state at the log end for [`Log::take_resume_job`]. `producers` is a producer snapshot at the log end,
    /// and the transaction index MUST be complete up to there. Does not use the disk.
    pub fn prepare_resume_point(&mut self, producers: Bytes) {
        if self.failure().is_none() && self.resume_point_gain() > 0 {
            let active = self.active();
            let point = ResumePoint::new(active, &self.epochs, self.aborted.get(&active.base).copied(), producers);
            self.resume = Newest::of(&point);
            self.resume.waiting = Some(Box::new(point));
        }
    }

    /// The job that stores the prepared point, once the log is flushed that far.
    pub fn take_resume_job(&mut self) -> Option<ResumeJob> {
        let point = self.resume.waiting.take_if(|point| point.end <= self.flushed)?;
        // Retention and compaction may change a closed segment at any time.
        (point.base == self.active().base).then(|| ResumeJob {
            shared: Arc::downgrade(&self.shared),
            generation: self.shared.generation(),
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            files: Arc::clone(&self.active().files),
            point,
        })
    }

    /// MUST precede a truncation to `end`, after the generation has changed.
    pub(crate) fn forget_resume_point_above(&mut self, end: Offset) -> Result<(), DiskError> {
        self.resume = Newest::default();
        let mut stored = self.shared.resume_point.lock();
        if stored.is_some_and(|stored| stored.end > end) {
            remove(&*self.disk, &self.dir)?;
            *stored = None;
        }
        Ok(())
    }

    /// The producer state of the stored point, if that point lies above `after` and not above `at`.
    pub(crate) fn resumed_producers(&self, after: Offset, at: Offset) -> Result<Option<ProducerSnapshot>, DiskError> {
        let stored = self.shared.resume_point.lock();
        let Some(Stored { end, .. }) = stored.filter(|stored| after < stored.end && stored.end <= at) else {
            return Ok(None);
        };
        let point = load(&*self.disk, &self.dir)?.filter(|point| point.end == end);
        Ok(point.map(|point| point.producer_snapshot()))
    }
}

/// Stores a resume point, on a thread that may wait for the disk. Dropping the job is harmless.
#[derive(Debug)]
pub struct ResumeJob {
    shared: Weak<Shared>,
    generation: u64,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    files: Arc<SegmentFiles>,
    point: Box<ResumePoint>,
}

/// Why a resume point was not stored. The previous point stays.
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
    pub fn run(self) -> Result<(), ResumeError> {
        let Some(shared) = self.shared.upgrade() else {
            return Ok(());
        };
        let (new, previous) = (self.point.summary(), *shared.resume_point.lock());
        for (part, count) in new.entries {
            let is_synced = previous.is_some_and(|old| old.base == new.base && old.entries.contains(&(part, count)));
            if count > 0 && !is_synced {
                self.sync_index(&shared, part)?;
            }
        }
        let mut stored = shared.resume_point.lock();
        let is_current = shared.generation() == self.generation && shared.failure().is_none();
        if !is_current || stored.is_some_and(|stored| stored.end >= new.end) {
            return Ok(());
        }
        // A rename that reports an error may still have happened, and then a truncation must remove the file.
        *stored = Some(new);
        let path = self.dir.join(FILE);
        write_synced_cache(&*self.disk, &path, &self.point.encode()).map_err(DiskError::at("writing", &path))?;
        Ok(())
    }

    fn sync_index(&self, shared: &Shared, part: Part) -> Result<(), ResumeError> {
        let _guard = shared.lock_syncs();
        if shared.generation() != self.generation {
            return Ok(());
        }
        // An idle log has closed its files, and must not keep this one open.
        let open = || self.disk.open(&self.files.path(part), OpenMode::Write);
        let file = self
            .files
            .opened(part)
            .map_or_else(open, |file| file.ensure_open().map(|()| file));
        let synced = file.map_err(disk_error("opening", &self.files, part))?.sync_data();
        synced
            .inspect_err(|_| shared.fail(Failure::Flush))
            .map_err(disk_error("syncing", &self.files, part))
            .map_err(ResumeError::IndexSync)
    }
}
