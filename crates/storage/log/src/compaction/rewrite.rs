//! Rewrites segments: writes the records that stay, and their indexes, to files with temporary names.

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use klamm_record::{AbortedTransaction, Batch};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{LeaderEpoch, Offset};

use super::CHUNK_BYTES;
use super::judge::{Judge, Left};
use super::one_pass::OnePass;
use super::pace::Pace;
use super::transactions::Aborted;
use crate::aborted::{self, Entries};
use crate::config::LogConfig;
use crate::disk::{Disk, DiskFile, remove_if_present};
use crate::error::{DamageKind, DiskError};
use crate::files::{Part, SegmentFiles, open_empty};
use crate::names;
use crate::scan::{BatchScan, Expected, ScanError, Wait};
use crate::segment::{ReadFault, Segment, SegmentView};

/// A segment's new files, complete and durable, under their temporary names.
#[derive(Debug)]
pub(super) struct Rewritten {
    /// The files to be replaced: those of one segment, or of several neighbours that become one.
    pub old: Vec<Arc<SegmentFiles>>,
    pub segment: Segment,
    pub aborted: NewIndex,
    /// The end of the last batch that has lost an expired tombstone or marker.
    pub expired_below: Option<Offset>,
}

impl Rewritten {
    /// Whether several files must change together, which the note about joined segments makes sure of.
    pub fn needs_note(&self) -> bool {
        self.old.len() > 1 || self.aborted != NewIndex::Same
    }
}

/// The transaction index of a rewritten segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NewIndex {
    /// It stays as it is.
    Same,
    /// A new file replaces it. `None` if no entries are left.
    Replaced(Option<Entries>),
}

/// Why a segment could not be rewritten.
#[derive(Debug)]
pub(super) enum RewriteFault {
    Read(ReadFault),
    Write(DiskError),
    /// The new files would exceed the space that the run may use.
    OutOfSpace,
}

/// Writes what is left of neighbouring segments to the new files of one. `aborted` are the aborted transactions that
/// overlap them. `None` if nothing would change; then there are no new files. An error in reading comes with the segment
/// in which it was.
pub(super) fn rewrite<'a>(
    (disk, config): (&Arc<dyn Disk>, &LogConfig),
    views: &'a [SegmentView],
    aborted: Vec<AbortedTransaction>,
    judge: &mut Judge<'_>,
) -> Result<Option<Rewritten>, (RewriteFault, &'a SegmentView)> {
    let (first, last) = (&views[0], &views[views.len() - 1]);
    let dir: Arc<Path> = Arc::from(first.files.path(Part::Log).parent().unwrap_or(Path::new("")));
    let mut writer = SegmentWriter::new(disk.clone(), dir, first.base, config).map_err(|fault| (fault, first))?;
    writer.is_changed = views.len() > 1;
    judge.aborted = Aborted::new(&aborted);
    let mut index = aborted;
    index.retain(|transaction| transaction.last_offset < last.end);
    writer.index_changed = views.len() > 1 && !index.is_empty();
    writer.aborted = index;
    let mut copied = views
        .iter()
        .map(|view| copy(view, judge, &mut writer).map_err(|fault| (fault, view)));
    let copied = copied.find(Result::is_err).unwrap_or(Ok(()));
    let finished = copied.and_then(|()| writer.finish(last, &mut judge.pace).map_err(|fault| (fault, last)));
    let named = finished.and_then(|finished| {
        let rewritten = finished.map(|(segment, aborted)| Rewritten {
            old: views.iter().map(|view| view.files.clone()).collect(),
            segment,
            aborted,
            expired_below: judge.expired_below.take(),
        });
        // The note about joined segments must not outlive the names of the new files.
        if rewritten.as_ref().is_some_and(Rewritten::needs_note)
            && let Err(error) = disk.sync_dir(&writer.dir)
        {
            let error = DiskError::at("syncing the directory", &writer.dir)(error);
            return Err((RewriteFault::Write(error), last));
        }
        Ok(rewritten)
    });
    match named {
        Ok(Some(rewritten)) => {
            // The file's time is the age of a segment without timestamps. After a failure, such a segment expires later.
            if rewritten.segment.max_timestamp.is_none()
                && let Ok(time) = disk.modified(&last.files.path(Part::Log))
            {
                let _ = disk.set_modified(&names::replacement(&writer.dir, first.base, names::LOG), time);
            }
            Ok(Some(rewritten))
        }
        other => {
            // Files that cannot be removed now are removed at the next start.
            let _ = discard(&**disk, &writer.dir, first.base);
            other.map(|_| None)
        }
    }
}

/// Removes new files that are not needed.
pub(super) fn discard(disk: &dyn Disk, dir: &Path, base: Offset) -> Result<(), DiskError> {
    for suffix in REPLACED {
        let path = names::replacement(dir, base, suffix);
        remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?;
    }
    Ok(())
}

/// The files to replace, in this order. The batches come last, because a segment exists as long as their file does.
pub(super) const REPLACED: [&str; 4] = [names::TXN_INDEX, names::INDEX, names::TIME_INDEX, names::LOG];

fn copy(view: &SegmentView, judge: &mut Judge<'_>, writer: &mut SegmentWriter) -> Result<(), RewriteFault> {
    let (extent, source) = OnePass::over(view).map_err(RewriteFault::Read)?;
    extent.check_size().map_err(|error| RewriteFault::Read(error.into()))?;
    let mut scan = BatchScan::new(extent, Some(view.base));
    loop {
        let next = scan.next().map_err(|error| RewriteFault::Read(error.into()))?;
        let Some((position, batch)) = next else {
            return Ok(());
        };
        judge.pace.read(batch.size());
        writer.is_cold |= source.is_cold();
        let at = Expected {
            position,
            offset: Some(batch.base_offset()),
        };
        let left = judge
            .judge(&batch)
            .map_err(|cause| RewriteFault::Read(at.invalid(DamageKind::Batch(cause)).into()))?;
        let is_later = view.base > writer.segment.base && !batch.header().attributes.is_control();
        match left {
            Left::Batch(_) if is_later && is_planted(Bug::LoseKeysInJoin) => {
                writer.skip(&batch).map_err(RewriteFault::Write)?;
            }
            Left::Batch(left) if writer.segment.size + left.size() as u64 > judge.space_bytes => {
                return Err(RewriteFault::OutOfSpace);
            }
            Left::Batch(left) => {
                writer.is_changed |= left != batch;
                writer.put(&left).map_err(RewriteFault::Write)?;
            }
            Left::Nothing => {
                if batch.header().attributes.is_control() {
                    writer.forget_aborted(batch.base_offset());
                }
                writer.skip(&batch).map_err(RewriteFault::Write)?;
            }
        }
    }
}

/// A run of adjacent batches without records.
#[derive(Clone, Copy, Debug)]
struct Run {
    base: Offset,
    last: Offset,
    epoch: LeaderEpoch,
    batches: usize,
}

struct SegmentWriter {
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    config: LogConfig,
    segment: Segment,
    log: Arc<dyn DiskFile>,
    log_path: PathBuf,
    /// Batches that are already counted in `segment` but not written yet. Copied, because a batch holds on to the whole
    /// piece of the file with which it was read.
    waiting: Vec<u8>,
    written: u64,
    run: Option<Run>,
    is_changed: bool,
    /// The old batches were not in the page cache, so the new ones don't stay there.
    is_cold: bool,
    /// How much of the old file is not copied yet, because nothing has changed there. Most runs leave most segments as
    /// they are, and shall not write them.
    same: u64,
    /// The aborted transactions whose markers the segment holds.
    aborted: Vec<AbortedTransaction>,
    /// They differ from the transaction index of the first segment.
    index_changed: bool,
}

impl SegmentWriter {
    fn new(disk: Arc<dyn Disk>, dir: Arc<Path>, base: Offset, config: &LogConfig) -> Result<Self, RewriteFault> {
        let log_path = names::replacement(&dir, base, names::LOG);
        let log = open_empty(&*disk, &log_path).map_err(RewriteFault::Write)?;
        Ok(SegmentWriter {
            segment: Segment::new(SegmentFiles::new(disk.clone(), dir.clone(), base)),
            disk,
            dir,
            config: config.clone(),
            log,
            log_path,
            waiting: Vec::new(),
            written: 0,
            run: None,
            is_changed: false,
            is_cold: false,
            same: 0,
            aborted: Vec::new(),
            index_changed: false,
        })
    }

    fn put(&mut self, batch: &Batch) -> Result<(), DiskError> {
        self.end_run()?;
        self.write(batch)
    }

    /// Removes a transaction from the index, because its marker goes. Otherwise consumers would take the producer's next
    /// transaction for an aborted one.
    fn forget_aborted(&mut self, marker: Offset) {
        if let Ok(number) = self.aborted.binary_search_by_key(&marker, |found| found.last_offset) {
            self.aborted.remove(number);
            self.index_changed = true;
        }
    }

    /// Keeps only the offsets of the batch.
    fn skip(&mut self, batch: &Batch) -> Result<(), DiskError> {
        let next = Run {
            base: batch.base_offset(),
            last: batch.last_offset(),
            epoch: batch.leader_epoch(),
            batches: 1,
        };
        self.is_changed |= !batch.is_filler();
        match &mut self.run {
            Some(run) if run.epoch == next.epoch && next.last.0 - run.base.0 <= i64::from(i32::MAX) => {
                run.last = next.last;
                run.batches += 1;
                self.is_changed = true;
            }
            _ => {
                self.end_run()?;
                self.run = Some(next);
            }
        }
        Ok(())
    }

    fn end_run(&mut self) -> Result<(), DiskError> {
        match self.run.take() {
            Some(run) => {
                let filler = Batch::filler(run.base, run.last, run.epoch);
                self.write(&filler.expect("a run is ended before it becomes too long for one"))
            }
            None => Ok(()),
        }
    }

    fn write(&mut self, batch: &Batch) -> Result<(), DiskError> {
        self.segment.note(batch.header(), self.config.index_interval_bytes);
        self.waiting.extend_from_slice(batch.bytes());
        if self.waiting.len() >= CHUNK_BYTES {
            self.write_waiting()
        } else {
            Ok(())
        }
    }

    fn write_waiting(&mut self) -> Result<(), DiskError> {
        if self.waiting.is_empty() {
            return Ok(());
        }
        let after = self.written + self.waiting.len() as u64;
        if self.is_changed {
            self.write_synced(&self.waiting, self.written)?;
        } else {
            self.same = after;
        }
        self.written = after;
        self.waiting.clear();
        Ok(())
    }

    fn write_synced(&self, bytes: &[u8], at: u64) -> Result<(), DiskError> {
        let written = self.log.write_at(&[IoSlice::new(bytes)], at);
        written.map_err(DiskError::at("writing", &self.log_path))?;
        self.log.sync_data().map_err(DiskError::at("syncing", &self.log_path))?;
        if self.is_cold {
            self.log.drop_cached(0..self.written.max(at + bytes.len() as u64));
        }
        Ok(())
    }

    /// Makes the new files durable. `None` if the segment has not changed.
    fn finish(&mut self, last: &SegmentView, pace: &mut Pace<'_>) -> Result<Option<(Segment, NewIndex)>, RewriteFault> {
        self.end_run().map_err(RewriteFault::Write)?;
        if !self.is_changed {
            return Ok(None);
        }
        self.write_waiting().map_err(RewriteFault::Write)?;
        self.copy_same(last, pace)?;
        assert_eq!(
            self.segment.end, last.end,
            "a rewritten segment covers the same offsets as before"
        );
        let base = self.segment.base;
        let path = |suffix: &str| names::replacement(&self.dir, base, suffix);
        self.segment
            .write_indexes_to(&*self.disk, path)
            .map_err(RewriteFault::Write)?;
        let aborted = self.write_aborted().map_err(RewriteFault::Write)?;
        let files = SegmentFiles::new(self.disk.clone(), self.dir.clone(), self.segment.base);
        let mut segment = std::mem::replace(&mut self.segment, Segment::new(files));
        segment.indexes_durable = Arc::new(AtomicBool::new(true));
        Ok(Some((segment, aborted)))
    }

    /// Copies the batches before the first change. Only a segment that is rewritten alone has any.
    fn copy_same(&self, old: &SegmentView, pace: &mut Pace<'_>) -> Result<(), RewriteFault> {
        if self.same == 0 {
            return Ok(());
        }
        let (extent, _) = OnePass::over(old).map_err(RewriteFault::Read)?;
        let mut at = 0;
        while at < self.same {
            let size = (self.same - at).min(CHUNK_BYTES as u64) as usize;
            let bytes = extent.read(at, size, Wait::Allowed);
            let bytes = bytes.map_err(|error| RewriteFault::Read(error.into()))?;
            if bytes.is_empty() {
                let cut_short = ScanError::Io(std::io::ErrorKind::UnexpectedEof.into());
                return Err(RewriteFault::Read(cut_short.into()));
            }
            self.write_synced(&bytes, at).map_err(RewriteFault::Write)?;
            at += bytes.len() as u64;
            pace.read(bytes.len());
        }
        Ok(())
    }

    fn write_aborted(&self) -> Result<NewIndex, DiskError> {
        let path = names::replacement(&self.dir, self.segment.base, names::TXN_INDEX);
        if !self.index_changed {
            // An earlier run may have left one, which must not come with these files.
            remove_if_present(&*self.disk, &path).map_err(DiskError::at("removing", &path))?;
            return Ok(NewIndex::Same);
        }
        let file = open_empty(&*self.disk, &path)?;
        let written = aborted::write_whole(&*file, &self.aborted);
        written.map(NewIndex::Replaced).map_err(DiskError::at("writing", &path))
    }
}
