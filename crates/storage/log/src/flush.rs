//! Makes a log durable, on a thread that may wait for the disk.
//!
//! The log creates a [`FlushJob`] that knows which files to sync. The job's result goes back to the log, which then
//! raises its flushed offset. One job covers everything appended before it (group commit). The broker decides when and
//! where jobs run.
//!
//! A job syncs the data and indexes of closed segments, the data of the open segment, the epochs, the directory and the
//! segment list, in this order. Only then does it report success. A closed segment's indexes and epochs are durable before the recovery
//! point can pass its end, because recovery does not read all of such a segment.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use klamm_types::Offset;
use klamm_types::planted::{Bug, is_planted};
use parking_lot::{Mutex, MutexGuard};

use crate::cache::pages_to_evict;
use crate::deferred::Caching;
use crate::disk::Disk;
use crate::epochs::{EpochsToSave, save_epochs};
use crate::error::{DiskError, Failure, FlushError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::log::Log;
use crate::resume;
use crate::segment::Segment;
use crate::segment_list::{ListFile, Listed};

/// The revision and the end offset of the last flush job that synced a log.
type LastSync = Option<(u64, Offset)>;

/// State shared by the log and its jobs on other threads.
#[derive(Debug)]
pub(crate) struct Shared {
    /// Held while files are synced or truncated. Two syncs of one file must not run at once, because the operating
    /// system reports a lost write to only one of them.
    syncing: Mutex<LastSync>,
    failure: AtomicU8,
    /// Counts truncations. Flushes and compactions that began before a truncation are ignored after it. Each log of this
    /// process begins at another number, so that nothing of a former log of the same partition counts.
    revision: AtomicU64,
    /// Counts truncations and compactions, which make earlier file positions invalid.
    layout: AtomicU64,
    /// The directory has entries that may not be durable.
    dir_dirty: AtomicBool,
    /// The version of the epochs in the file.
    epochs_saved: AtomicU64,
    /// Held while the file of a resume point changes. Taken after `syncing`.
    pub resume_points: Mutex<resume::ByKind<Option<resume::Stored>>>,
    /// Held while the list's file changes. Taken last.
    pub list: Mutex<ListFile>,
    /// Counts repairs.
    pub repairs: AtomicU64,
    /// Where the log would end if its failed truncation had succeeded.
    pub failed_truncation: OnceLock<Offset>,
}

/// Where the next log begins to count.
static NEXT_LOG: AtomicU64 = AtomicU64::new(0);

impl Shared {
    pub fn new() -> Shared {
        Shared {
            syncing: Mutex::default(),
            failure: AtomicU8::new(0),
            revision: AtomicU64::new(NEXT_LOG.fetch_add(1 << 32, Ordering::Relaxed)),
            layout: AtomicU64::new(0),
            dir_dirty: AtomicBool::new(false),
            epochs_saved: AtomicU64::new(0),
            resume_points: Mutex::default(),
            list: Mutex::default(),
            repairs: AtomicU64::new(0),
            failed_truncation: OnceLock::new(),
        }
    }

    pub fn failure(&self) -> Option<Failure> {
        match self.failure.load(Ordering::Acquire) {
            0 => None,
            1 => Some(Failure::Write),
            2 => Some(Failure::Damaged),
            _ => Some(Failure::Flush),
        }
    }

    /// Sets the failure, unless a worse one is already set. [`Shared::mend`] clears all but a failed flush.
    pub fn fail(&self, failure: Failure) {
        let rank = match failure {
            Failure::Write => 1,
            Failure::Damaged => 2,
            Failure::Flush => 3,
        };
        self.failure.fetch_max(rank, Ordering::AcqRel);
    }

    pub fn fail_truncation(&self, end: Offset) {
        self.fail(Failure::Flush);
        self.failed_truncation.get_or_init(|| end);
    }

    /// Clears a failed write or damage, for example after a truncation removed it. A failed flush stays.
    pub fn mend(&self) {
        let mild = |rank: u8| (rank < 3).then_some(0);
        // An error means that a flush has failed, and that must not be cleared.
        let _ = self.failure.try_update(Ordering::AcqRel, Ordering::Acquire, mild);
    }

    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Changes whenever batches are removed or replaced, except by compaction and retention.
    pub fn content_revision(&self) -> (u64, u64) {
        (self.revision(), self.repairs.load(Ordering::Acquire))
    }

    /// Waits for a job that is storing a resume point or the segment list.
    pub fn next_revision(&self) {
        let _guards = (self.resume_points.lock(), self.list.lock());
        self.revision.fetch_add(1, Ordering::AcqRel);
        self.next_layout();
    }

    pub fn layout(&self) -> u64 {
        self.layout.load(Ordering::Acquire)
    }

    pub fn next_layout(&self) {
        self.layout.fetch_add(1, Ordering::AcqRel);
    }

    pub fn lock_syncs(&self) -> MutexGuard<'_, LastSync> {
        self.syncing.lock()
    }

    pub fn directory_changed(&self) {
        self.dir_dirty.store(true, Ordering::Release);
    }

    pub fn is_directory_dirty(&self) -> bool {
        self.dir_dirty.load(Ordering::Acquire)
    }

    pub fn epochs_saved(&self) -> u64 {
        self.epochs_saved.load(Ordering::Acquire)
    }

    pub fn set_epochs_saved(&self, version: u64) {
        self.epochs_saved.fetch_max(version, Ordering::AcqRel);
    }

    /// Syncs the directory if it changed; returns the number of syncs.
    pub fn sync_dir(&self, disk: &dyn Disk, dir: &Path) -> Result<u32, DiskError> {
        // Cleared first, so that a change during this sync is left to the next one.
        if !self.dir_dirty.swap(false, Ordering::AcqRel) {
            return Ok(0);
        }
        match disk.sync_dir(dir) {
            Ok(()) => Ok(1),
            Err(source) => {
                self.directory_changed();
                Err(DiskError::at("syncing the directory", dir)(source))
            }
        }
    }
}

/// One segment to sync.
#[derive(Debug)]
struct FlushPart {
    files: Arc<SegmentFiles>,
    kind: PartKind,
    /// The bytes to evict from the page cache after the sync.
    evict: Option<Range<u64>>,
}

#[derive(Clone, Debug)]
enum PartKind {
    /// A closed segment. Its indexes are complete and are synced too, which sets `indexes_durable`.
    Sealed {
        indexes_durable: Arc<AtomicBool>,
        listed: Box<Listed>,
    },
    Open,
}

/// A flush, to be run on a thread that may wait for the disk. Dropping it without running it is harmless.
#[derive(Debug)]
pub struct FlushJob {
    shared: Arc<Shared>,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    parts: Vec<FlushPart>,
    caching: Caching,
    epochs: Option<EpochsToSave>,
    to: Offset,
    /// Unflushed bytes below `to`.
    bytes: u64,
    revision: u64,
    is_written_back: bool,
}

/// The result of a flush: the log below `offset` is on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushedTo {
    pub offset: Offset,
    /// The number of syncs.
    pub syncs: u32,
    bytes: u64,
    revision: u64,
}

impl FlushJob {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Sends the batches to the device. If several jobs do so before any of them runs, one commit of the file system
    /// serves them all.
    ///
    /// # Errors
    /// As [`FlushJob::run`].
    pub fn write_back(mut self) -> Result<FlushJob, FlushError> {
        let syncing = self.shared.lock_syncs();
        if self.shared.failure() == Some(Failure::Flush) {
            return Err(FlushError::Failed(Failure::Flush));
        }
        if self.revision == self.shared.revision() {
            let write = |FlushPart { files, .. }: &FlushPart| {
                self.write_deferred(files)?;
                let written = files
                    .open_if_present(Part::Log)?
                    .map_or(Ok(()), |file| file.write_back());
                written.map_err(disk_error("syncing", files, Part::Log))
            };
            self.parts
                .iter()
                .try_for_each(write)
                .map_err(|error| self.fail(error))?;
            self.is_written_back = true;
        }
        drop(syncing);
        Ok(self)
    }

    /// Syncs the files. Waits for the disk, and for another job or truncation of the same log.
    ///
    /// # Errors
    /// The log has failed permanently: nothing above its flushed offset may be acknowledged, and it accepts no appends.
    /// Further flushes are refused, because the operating system may have dropped the pages that it could not write.
    /// The exception is [`DiskError::is_shortage`]: no sync has failed, so another job may try again.
    pub fn run(self) -> Result<FlushedTo, FlushError> {
        let mut last_sync = self.shared.lock_syncs();
        if self.shared.failure() == Some(Failure::Flush) {
            return Err(FlushError::Failed(Failure::Flush));
        }
        let done = |syncs| FlushedTo {
            offset: self.to,
            syncs,
            bytes: self.bytes,
            revision: self.revision,
        };
        // The log was truncated in the meantime: its files have changed, and the result will be ignored.
        if self.revision != self.shared.revision() {
            return Ok(done(0));
        }
        // A later job has overtaken this one in the queue, and has synced the same files.
        if last_sync.is_some_and(|(revision, to)| revision == self.revision && to > self.to) {
            return Ok(done(0));
        }
        let syncs = self.sync().map_err(|error| self.fail(error))?;
        *last_sync = Some((self.revision, self.to));
        Ok(done(syncs))
    }

    /// The caller MUST still hold the lock of the syncs.
    fn fail(&self, error: DiskError) -> FlushError {
        if !error.is_shortage() {
            self.shared.fail(Failure::Flush);
        }
        FlushError::Disk(error)
    }

    /// After a writeback, only newer batches are deferred, and writing them would cost another commit.
    fn write_deferred(&self, files: &SegmentFiles) -> Result<(), DiskError> {
        if self.is_written_back || is_planted(Bug::SyncWithoutDeferred) {
            return Ok(());
        }
        files.write_deferred(self.caching)
    }

    fn sync(&self) -> Result<u32, DiskError> {
        let mut syncs = 0;
        if is_planted(Bug::FlushNothing) {
            return Ok(0);
        }
        for part in &self.parts {
            if is_planted(Bug::FlushOpenSegmentOnly) && !matches!(part.kind, PartKind::Open) {
                continue;
            }
            self.write_deferred(&part.files)?;
            sync_file(&part.files, Part::Log)?;
            syncs += 1;
            if let Some(bytes) = &part.evict
                && let Some(file) = part.files.opened(Part::Log)
            {
                file.drop_cached(bytes.clone());
            }
            if let PartKind::Sealed { indexes_durable, .. } = &part.kind {
                sync_file(&part.files, Part::Index)?;
                sync_file(&part.files, Part::TimeIndex)?;
                sync_file(&part.files, Part::TxnIndex)?;
                indexes_durable.store(true, Ordering::Release);
                syncs += 2;
            }
        }
        if let Some(epochs) = &self.epochs
            && epochs.version > self.shared.epochs_saved()
        {
            save_epochs(&*self.disk, &self.dir, epochs)?;
            self.shared.set_epochs_saved(epochs.version);
            syncs += 2;
        }
        if is_planted(Bug::FlushWithoutDirectory) {
            return Ok(syncs);
        }
        syncs += self.shared.sync_dir(&*self.disk, &self.dir)?;
        // The list comes last, because a listed segment without a durable name would count as lost.
        if self.parts.len() > 1 {
            syncs += self.list_sealed()?;
        }
        Ok(syncs)
    }

    /// Enters the closed segments in the segment list, and returns the number of syncs.
    fn list_sealed(&self) -> Result<u32, DiskError> {
        let mut file = self.shared.list.lock();
        file.edit(|list| {
            for FlushPart { files, kind, .. } in &self.parts {
                if let PartKind::Sealed { listed, .. } = kind
                    && files.base() >= list.first_base
                    && !files.is_retired()
                {
                    list.segments.insert(files.base(), Listed::clone(listed));
                }
            }
        });
        let syncs = 2 * u32::from(file.is_stale);
        file.store(&*self.disk, &self.dir).map(|()| syncs)
    }
}

impl Log {
    /// Prepares a flush of everything appended so far; `None` if it is already durable.
    pub fn start_flush(&self) -> Option<FlushJob> {
        if self.log_end_offset() <= self.flushed {
            return None;
        }
        let open = self.segments.len() - 1;
        let is_clean = |segment: &Segment| segment.end <= self.flushed && segment.are_indexes_durable();
        let first = self.segments[..open]
            .iter()
            .rposition(is_clean)
            .map_or(0, |clean| clean + 1);
        let part = |(index, segment): (usize, &Segment)| FlushPart {
            files: segment.files.clone(),
            evict: pages_to_evict(segment.size, self.unflushed_bytes)
                .filter(|_| self.writing.caching == Caching::Uncached),
            kind: if index < open {
                PartKind::Sealed {
                    indexes_durable: segment.indexes_durable.clone(),
                    listed: Box::new(self.listed(segment)),
                }
            } else {
                PartKind::Open
            },
        };
        let behind = first < open && self.epochs.version() > self.shared.epochs_saved();
        Some(FlushJob {
            shared: self.shared.clone(),
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            parts: self.segments.iter().enumerate().skip(first).map(part).collect(),
            caching: self.writing.caching,
            epochs: behind.then(|| self.epochs_to_save()),
            to: self.log_end_offset(),
            bytes: self.unflushed_bytes,
            revision: self.shared.revision(),
            is_written_back: false,
        })
    }

    pub(crate) fn epochs_to_save(&self) -> EpochsToSave {
        EpochsToSave {
            bytes: self.epochs.encode(),
            version: self.epochs.version(),
        }
    }

    /// Applies the result of a flush. A result from before a truncation is ignored.
    pub fn flush_done(&mut self, flushed: FlushedTo) {
        if flushed.revision != self.shared.revision() || flushed.offset <= self.flushed {
            return;
        }
        self.unflushed_bytes = self.unflushed_bytes.saturating_sub(flushed.bytes);
        let before = self.flushed;
        self.flushed = flushed.offset.min(self.log_end_offset());
        let (_, closed) = self.segments.split_last().expect("a log has a segment at any time");
        // Segments whose files were open only until this flush are rarely read again.
        for segment in closed.iter().rev().take_while(|segment| segment.end > before) {
            if segment.end <= self.flushed {
                segment.files.release();
            }
        }
    }

    /// Gives up the log without a flush. Waits for a running flush job and cancels the others, because they find their
    /// files by path, and another log may get that path.
    pub fn abandon(self) {
        // The directory may be set aside instead of deleted.
        if let Err(error) = self.write_deferred() {
            tracing::warn!(%error, "writing the last batches of a released log failed");
        }
        let _guard = self.shared.lock_syncs();
        self.shared.next_revision();
    }

    /// Flushes on the calling thread, which waits for the disk. Returns the number of syncs.
    ///
    /// # Errors
    /// As [`FlushJob::run`].
    pub fn flush(&mut self) -> Result<u32, FlushError> {
        let Some(job) = self.start_flush() else { return Ok(0) };
        let flushed = job.run()?;
        self.flush_done(flushed);
        Ok(flushed.syncs)
    }
}

/// Syncs a file if it exists. A closed segment whose file is missing was deleted by retention.
fn sync_file(files: &SegmentFiles, part: Part) -> Result<(), DiskError> {
    match files.open_if_present(part)? {
        Some(file) => file.sync_data().map_err(disk_error("syncing", files, part)),
        None => Ok(()),
    }
}
