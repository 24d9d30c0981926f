//! Opens a log: loads its state from the disk, and repairs what a power cut left unfinished.
//!
//! Segments that end below the recovery point were flushed with their indexes, so only their ends are checked. From the
//! segment that contains the recovery point on, every batch above the resume point (see `resume`) is read and checked. If
//! an invalid batch is above the recovery point, a write was interrupted, and the log is truncated there. If it is below,
//! flushed bytes have changed. This is damage, and no batch is modified: it is a hole if intact batches follow (see
//! `holes`), and otherwise ends the log. After a clean stop,
//! only the ends of all segments are checked. Batches above the recovery point are written again, because otherwise a
//! later sync would prove nothing (see `load`).
//!
//! What a damaged replica does next is decided elsewhere.

mod epochs;
mod holes;
mod inventory;
mod load;

use std::cmp::Ordering;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset};
use parking_lot::Mutex;

use crate::aborted::{self, Scanned};
use crate::cache::WritePolicy;
use crate::config::LogConfig;
use crate::damage::Severity;
use crate::disk::Disk;
use crate::epochs::EpochCache;
use crate::error::{Damage, DamageKind, DiskError, Failure, OpenError};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::log::Log;
use crate::resume::{ByKind, Newest, ResumePoint};
use crate::segment::Segment;
use crate::segment_list::SegmentList;
use crate::snapshots::{self, ProducerSnapshot, Replay};
use crate::tail::Tail;
use crate::truncate::remove_segment_files;

use self::inventory::Inventory;
pub(crate) use self::load::largest_timestamp;
use self::load::{Stop, load};

/// What is known of a log before it is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecoveryHint {
    /// From the recovery-point checkpoint. `None` if unknown; then only a resume point limits a truncation.
    pub recovery_point: Option<Offset>,
    /// The last run ended with [`Log::close_clean`].
    pub clean_stop: bool,
    /// The records below this offset are known to be deleted.
    pub log_start: Offset,
}

/// The result of opening a log.
#[derive(Debug)]
pub struct Recovery {
    pub log_end_offset: Offset,
    /// What was truncated above the recovery point.
    pub torn_tail: Option<TornTail>,
    /// The log has lost its end, below the recovery point. It accepts no batches until it is
    /// truncated. Everything on the disk is unchanged.
    pub damage: Option<Damage>,
    pub rebuilt: Rebuilt,
    /// Transaction indexes are incomplete from this offset on. The owner writes them anew with [`Log::rebuild_aborted`],
    /// from the producer state at this offset ([`Log::producer_state_at`]) and the batches after it.
    pub aborted_from: Option<Offset>,
    /// The newest usable producer snapshot.
    pub producer_snapshot: Option<ProducerSnapshot>,
    /// The batches after that snapshot, or all batches, up to the log end.
    pub replay: Replay,
}

/// An interrupted write, which was removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    /// The log end offset after the truncation.
    pub from: Offset,
    pub bytes: u64,
    /// What was wrong with the first batch that was removed.
    pub cause: DamageKind,
}

/// Caches that were missing or invalid.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// Base offsets of the segments whose indexes were rebuilt, not counting those above the recovery point.
    pub indexes: Vec<Offset>,
    pub leader_epochs: bool,
}

impl Log {
    /// Opens the log in `dir`. Creates the directory and a first segment if there are none.
    ///
    /// # Errors
    /// The disk failed. Damage is not an error; [`Recovery`] reports it.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: LogConfig,
        hint: RecoveryHint,
    ) -> Result<(Log, Recovery), OpenError> {
        let mut recovery = Opening::new(disk, dir, config, hint);
        let found = recovery.inventory(hint.log_start)?;
        recovery.find_resume_point(&found)?;
        recovery.read_segments(&found.bases, hint)?;
        let has_restart_intent = found.has_restart_intent;
        let (mut log, recovery) = recovery.finish(found, hint)?;
        if has_restart_intent && log.finish_restart()? {
            let (disk, config) = (Arc::clone(&log.disk), log.config.clone());
            drop((log, recovery));
            return Log::open(disk, dir, config, hint);
        }
        Ok((log, recovery))
    }
}

/// A log being opened.
struct Opening {
    shared: Arc<Shared>,
    dir: Arc<Path>,
    disk: Arc<dyn Disk>,
    config: LogConfig,
    point: Offset,
    /// `None` if an older version has run since, or the file is lost.
    list: Option<SegmentList>,
    resumed: Option<ResumePoint>,
    resume: ByKind<Newest>,
    segments: Vec<Segment>,
    /// Segments whose batches were read, because their indexes may not have been flushed.
    scanned: Vec<Scanned>,
    epochs: EpochCache,
    rebuilt: Rebuilt,
    torn_tail: Option<TornTail>,
    damage: Option<Damage>,
    beyond_damage: Vec<Offset>,
}

impl Opening {
    fn new(disk: Arc<dyn Disk>, dir: &Path, config: LogConfig, hint: RecoveryHint) -> Opening {
        Opening {
            shared: Arc::new(Shared::new()),
            dir: Arc::from(dir),
            disk,
            config,
            point: hint.recovery_point.unwrap_or(Offset(0)),
            list: None,
            resumed: None,
            resume: ByKind::default(),
            segments: Vec::new(),
            scanned: Vec::new(),
            epochs: EpochCache::default(),
            rebuilt: Rebuilt::default(),
            torn_tail: None,
            damage: None,
            beyond_damage: Vec::new(),
        }
    }

    fn remove(&self, path: PathBuf) -> Result<(), DiskError> {
        self.shared.directory_changed();
        self.disk.remove_file(&path).map_err(DiskError::at("removing", &path))
    }

    fn files(&self, base: Offset) -> Arc<SegmentFiles> {
        SegmentFiles::new(self.disk.clone(), self.dir.clone(), base)
    }

    fn read_segments(&mut self, bases: &[Offset], hint: RecoveryHint) -> Result<(), DiskError> {
        // A segment may have been closed during the flush of its last batch. Its indexes are synced only by a later
        // flush that goes beyond its end, so a recovery point exactly at its end does not prove that they are durable.
        let trusted = if hint.clean_stop {
            bases.len()
        } else {
            bases.partition_point(|base| *base < self.point).saturating_sub(1)
        };
        let mut last_epoch = None;
        for (number, &base) in bases.iter().enumerate() {
            if number == trusted {
                self.settle_epochs(last_epoch)?;
            }
            let next = bases.get(number + 1).copied();
            let stop = match self.gap_before(base) {
                Some(stop) => Some(stop),
                None if number < trusted => {
                    let (loaded, stop) = self.load_trusted(base, next)?;
                    last_epoch = loaded.or(last_epoch);
                    stop
                }
                None => self.scan_one(base, next)?,
            };
            if let Some(stop) = stop {
                if number < trusted {
                    self.settle_epochs(last_epoch)?;
                }
                return self.stopped(stop, bases);
            }
            if next.is_some()
                && number >= trusted
                && let Some(segment) = self.segments.last_mut()
            {
                segment.seal()?;
            }
        }
        if trusted >= bases.len() {
            self.settle_epochs(last_epoch)?;
        }
        Ok(())
    }

    fn gap_before(&self, base: Offset) -> Option<Stop> {
        let last = self.segments.last()?;
        (last.end != base).then_some(Stop {
            offset: last.end,
            segment: last.base,
            position: last.size,
            kind: DamageKind::Gap {
                expected: last.end,
                found: base,
            },
        })
    }

    /// Loads a segment by its indexes, or reads all of it if they are invalid. `next` is the next segment's base offset.
    fn load_trusted(
        &mut self,
        base: Offset,
        next: Option<Offset>,
    ) -> Result<(Option<LeaderEpoch>, Option<Stop>), DiskError> {
        let files = self.files(base);
        if let Some(loaded) = load(&files, &self.config)?.filter(|loaded| self.is_plausible(&loaded.segment, next)) {
            files.release();
            self.segments.push(loaded.segment);
            return Ok((loaded.last_epoch, None));
        }
        // The old indexes may lie on bad sectors.
        files.remove(Part::Index)?;
        files.remove(Part::TimeIndex)?;
        let empty = Segment::new(files.clone());
        let (loaded, stop) = self.scan_past_holes(empty, next, &mut EpochCache::default(), Offset(i64::MAX))?;
        let mut segment = loaded.segment;
        // Without a checksum, the transaction index is as doubtful as the other two.
        if self.list.as_ref().and_then(|list| list.entry_of(&segment)).is_none() {
            aborted::mark_incomplete(&files)?;
            self.shared.directory_changed();
            self.shared.sync_dir(&*self.disk, &self.dir)?;
            self.scanned.push(Scanned {
                base,
                from: base,
                kept: None,
                has_markers: loaded.has_markers,
            });
        }
        self.rebuilt.indexes.push(base);
        if stop.is_none() {
            self.sync_rebuilt(&mut segment)?;
        }
        files.release();
        self.segments.push(segment);
        Ok((loaded.last_epoch, stop))
    }

    /// Whether a segment that was loaded from unchecked indexes and headers agrees with everything else that is known.
    fn is_plausible(&self, segment: &Segment, next: Option<Offset>) -> bool {
        let listed = self.list.as_ref().and_then(|list| list.segments.get(&segment.base));
        let contradicts = listed.is_some_and(|listed| match listed.size.cmp(&segment.size) {
            Ordering::Equal => (listed.end, listed.max_timestamp) != (segment.end, segment.max_timestamp),
            Ordering::Less => listed.end == segment.end,
            Ordering::Greater => false,
        });
        let first = listed.and_then(|listed| listed.first_checksum);
        !contradicts
            && first.is_none_or(|first| segment.first_checksum == Some(first))
            && next.is_none_or(|next| next == segment.end)
    }

    fn scan_one(&mut self, base: Offset, next: Option<Offset>) -> Result<Option<Stop>, DiskError> {
        let resumed = self.resumed.as_ref().filter(|point| point.base == base);
        let known = match resumed {
            Some(point) => point.segment(self.files(base)),
            None => Segment::new(self.files(base)),
        };
        for entry in resumed.iter().flat_map(|point| point.epochs.entries()) {
            self.epochs.assign(entry.epoch, entry.start);
        }
        let from = known.end;
        let kept = resumed.map_or(Ok(None), |point| point.load_aborted(&known.files))?;
        let mut epochs = std::mem::take(&mut self.epochs);
        let (loaded, stop) = self.scan_past_holes(known, next, &mut epochs, self.point)?;
        self.epochs = epochs;
        self.scanned.push(Scanned {
            base,
            from,
            kept,
            has_markers: loaded.has_markers,
        });
        self.segments.push(loaded.segment);
        Ok(stop)
    }

    /// The valid batches end before the files do: truncates the log, or reports damage.
    fn stopped(&mut self, stop: Stop, bases: &[Offset]) -> Result<(), DiskError> {
        let kept = self.segments.last().map(|segment| segment.base);
        let later: Vec<Offset> = bases.iter().copied().filter(|base| Some(*base) > kept).collect();
        if stop.offset < self.point || stop.kind == DamageKind::Unreadable {
            self.beyond_damage = later;
            self.damage = Some(Damage {
                offset: stop.offset,
                segment: stop.segment,
                position: stop.position,
                kind: stop.kind,
            });
            return Ok(());
        }
        let mut bytes = 0;
        for &base in later.iter().rev() {
            let files = self.files(base);
            let log = files.open(Part::Log)?;
            bytes += log.size().map_err(disk_error("measuring", &files, Part::Log))?;
            self.shared.directory_changed();
            remove_segment_files(&*self.disk, &self.dir, base)?;
        }
        if let Some(segment) = self.segments.last() {
            let files = &segment.files;
            let log = files.open(Part::Log)?;
            let size = log.size().map_err(disk_error("measuring", files, Part::Log))?;
            if size > segment.size {
                bytes += size - segment.size;
                log.set_size(segment.size)
                    .map_err(disk_error("truncating", files, Part::Log))?;
                log.sync_data().map_err(disk_error("syncing", files, Part::Log))?;
            }
        }
        self.torn_tail = Some(TornTail {
            from: stop.offset,
            bytes,
            cause: stop.kind,
        });
        Ok(())
    }

    fn finish(mut self, found: Inventory, hint: RecoveryHint) -> Result<(Log, Recovery), DiskError> {
        if self.segments.is_empty() {
            self.shared.directory_changed();
            self.segments.push(Segment::create(self.files(Offset(0)))?);
        }
        let (first, active) = (&self.segments[0], &self.segments[self.segments.len() - 1]);
        let (start, last_base, end) = (first.base, active.base, active.end);
        self.epochs.truncate_from(end);
        self.check_end();
        self.settle_damage();
        let (aborted, aborted_from) = aborted::recover(
            &self.segments,
            &self.scanned,
            (&found.aborted, found.has_damaged_list),
            self.list.as_ref(),
            &self.shared,
        )?;
        let compacted_to = self.compacted_offset(&found)?;
        let recopy = self.recopy_offset(&found, compacted_to)?;
        let (snapshots, producer_snapshot) = self.choose_snapshot(found.snapshots, start, end)?;
        self.shared.sync_dir(&*self.disk, &self.dir)?;
        if !hint.clean_stop {
            // A process that crashed may have left directory entries that are only in the page cache.
            self.shared.directory_changed();
        }
        let flushed = if hint.clean_stop { end } else { self.point }.max(start).min(end);
        let replayed_from = producer_snapshot.as_ref().map_or(start, |snapshot| snapshot.offset);
        let mut log = Log {
            compacted_to: compacted_to.max(start),
            recopy,
            tiered_epochs: found.tiered_epochs,
            tail: Tail::new(self.config.tail_bytes_max),
            writing: WritePolicy::default(),
            disk: self.disk,
            dir: self.dir,
            config: self.config,
            segments: self.segments,
            beyond_damage: self.beyond_damage,
            epochs: self.epochs,
            log_start: start,
            flushed,
            journalled: flushed,
            unflushed_bytes: 0,
            shared: self.shared,
            aborted,
            aborted_from,
            snapshots,
            first_snapshot: Severity::Intact,
            // The one that was due when the last segment began may have been lost.
            snapshot_due: replayed_from < last_base,
            resume: self.resume,
            replaced: Vec::new(),
            recent: Mutex::default(),
        };
        log.adopt_list(self.list)?;
        log.release_files();
        let recovery = Recovery {
            log_end_offset: end,
            torn_tail: self.torn_tail,
            damage: self.damage,
            rebuilt: self.rebuilt,
            aborted_from,
            producer_snapshot,
            replay: log.replay(replayed_from),
        };
        Ok((log, recovery))
    }

    /// Fails the log if it is damaged, or ends below its recovery point.
    fn check_end(&mut self) {
        if let Some(active) = self.segments.last().filter(|active| active.end < self.point) {
            self.damage.get_or_insert(Damage {
                offset: active.end,
                segment: active.base,
                position: active.size,
                kind: DamageKind::EndsBelowRecoveryPoint {
                    recovery_point: self.point,
                },
            });
        }
        if self.damage.is_some() {
            self.shared.fail(Failure::Damaged);
        }
    }

    /// The newest snapshot that fits the log. Snapshots that do not fit are removed, unless the log is damaged.
    fn choose_snapshot(
        &self,
        found: Vec<Offset>,
        start: Offset,
        end: Offset,
    ) -> Result<(Vec<Offset>, Option<ProducerSnapshot>), DiskError> {
        let (mut kept, mut newest) = (Vec::new(), None);
        for offset in found.into_iter().rev() {
            let fits = (start..=end).contains(&offset);
            if fits && newest.is_none() {
                newest = snapshots::load(&*self.disk, &self.dir, offset)?;
            }
            if fits && newest.is_some() {
                kept.push(offset);
            } else if self.damage.is_none() {
                self.shared.directory_changed();
                snapshots::remove(&*self.disk, &self.dir, offset)?;
            }
        }
        kept.reverse();
        let resumed = self.resumed.iter().filter(|point| point.end <= end);
        let candidates = resumed.map(ResumePoint::producer_snapshot).chain(newest);
        Ok((kept, candidates.max_by_key(|snapshot| snapshot.offset)))
    }
}
