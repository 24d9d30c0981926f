//! The log of one partition: its state, appending and rolling.
//!
//! A log has one writer, which owns it. It uses neither threads nor clocks: operations that may wait for the disk are
//! returned as jobs, and the caller passes the time. Batches are stored as they are; their offsets, epochs and
//! checksums are already set.
//!
//! ```text
//!   log start                     flushed            log end
//!       │  deleted below, or      │  on the disk     │  appended
//!       ▼  about to be            ▼  below here      ▼  below here
//!   ────┼──────────┬──────────┬───┼───────────┬──────┤
//!       │ segment  │ segment  │ segment       │ open segment
//! ```

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use klamm_record::Batch;
use klamm_types::{EpochStart, LeaderEpoch, Offset, Timestamp};
use parking_lot::Mutex;

use crate::aborted::AbortedIndex;
use crate::cache::WritePolicy;
use crate::compaction::recopy::RecopyOffset;
use crate::config::LogConfig;
use crate::damage::Severity;
use crate::deferred::{Allowance, Caching};
use crate::disk::{Disk, remove_if_present};
use crate::epochs::EpochCache;
use crate::error::{AppendError, DiskError, Failure};
use crate::files::{Part, SegmentFiles, disk_error};
use crate::flush::Shared;
use crate::resume;
use crate::retention::Removed;
use crate::segment::Segment;
use crate::tail::Tail;
use crate::tiered::TieredEpochs;

/// The log of one partition.
#[derive(Debug)]
pub struct Log {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: Arc<Path>,
    pub(crate) config: LogConfig,
    /// Never empty; the last one is open, the others are closed.
    pub(crate) segments: Vec<Segment>,
    /// Base offsets of the segments after damage: still on the disk, not part of the log.
    pub(crate) beyond_damage: Vec<Offset>,
    pub(crate) epochs: EpochCache,
    pub(crate) log_start: Offset,
    pub(crate) flushed: Offset,
    /// The journal holds the batches from `flushed` up to here, if this is higher.
    pub(crate) journalled: Offset,
    /// Bytes appended since this log was opened and not flushed. Truncated bytes count until the next flush.
    pub(crate) unflushed_bytes: u64,
    pub(crate) tail: Tail,
    pub(crate) writing: WritePolicy,
    pub(crate) shared: Arc<Shared>,
    pub(crate) aborted: AbortedIndex,
    /// Transaction indexes are incomplete from here on.
    pub(crate) aborted_from: Option<Offset>,
    /// Offsets of the producer snapshots on the disk, rising.
    pub(crate) snapshots: Vec<Offset>,
    /// The state of the snapshot that describes the producers of deleted records.
    pub(crate) first_snapshot: Severity,
    pub(crate) snapshot_due: bool,
    pub(crate) resume: resume::ByKind<resume::Newest>,
    /// The log is compacted below this offset, as far as this process knows: no key has an older record there.
    pub(crate) compacted_to: Offset,
    pub(crate) recopy: RecopyOffset,
    pub(crate) tiered_epochs: Option<TieredEpochs>,
    /// The files that compaction has replaced and nobody has removed yet.
    pub(crate) replaced: Vec<Removed>,
    /// Closed segments with open files, the most recently used at the back.
    pub(crate) recent: Mutex<VecDeque<Arc<SegmentFiles>>>,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The new log end offset.
    pub log_end_offset: Offset,
    pub bytes: usize,
    /// How many segments were closed.
    pub rolled: u32,
}

impl Log {
    /// The first offset that this log serves. In a tiered partition, this is only the *local* start.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start
    }

    /// The offset that the next record gets.
    pub fn log_end_offset(&self) -> Offset {
        self.active().end
    }

    /// The segments hold everything below this offset durably.
    pub fn flushed_offset(&self) -> Offset {
        self.flushed
    }

    /// The leader epoch of the last batch.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.epochs.last_epoch()
    }

    /// The start of each leader epoch in the log.
    pub fn epochs(&self) -> &[EpochStart] {
        self.epochs.entries()
    }

    /// Why the log accepts no more batches; `None` if it accepts them.
    pub fn failure(&self) -> Option<Failure> {
        self.shared.failure()
    }

    /// Bytes of all segments.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size).sum()
    }

    /// Bytes that a power cut could lose.
    pub fn unflushed_bytes(&self) -> u64 {
        if self.log_end_offset() <= self.durable_offset() {
            0
        } else {
            self.unflushed_bytes
        }
    }

    /// The disk on which [`Log::dir`] is valid, even if the directory has been renamed since the log was opened.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Changes the settings for later operations.
    pub fn set_config(&mut self, config: LogConfig) {
        self.tail.set_max(config.tail_bytes_max);
        self.config = config;
    }

    /// Allows or forbids later appends to keep their batches in memory, where a killed process loses them.
    pub fn set_deferring(&mut self, may_defer: bool) {
        self.writing.may_defer = may_defer;
    }

    /// Writes the batches that appends have kept in memory.
    ///
    /// # Errors
    /// The disk failed. The batches stay in memory.
    pub fn write_deferred(&self) -> Result<(), DiskError> {
        self.active().files.write_deferred(Caching::Cached)
    }

    /// Closes the files of an idle partition, which are opened again when needed, and drops its recent batches from
    /// memory. Files with unflushed bytes stay open, because a handle that is opened later may not report a lost write.
    pub fn release_files(&mut self) {
        self.tail.release();
        for segment in &self.segments {
            // The handle may be the last way to a file that somebody has removed.
            if segment.end <= self.flushed && segment.files.severity() == Severity::Intact {
                segment.end_reservation();
                segment.files.release();
            }
        }
        self.recent.get_mut().clear();
    }

    /// Drops recent batches from memory that are too old. Appending does so, too.
    pub fn expire_tail(&mut self, now: Timestamp) {
        self.tail.expire(now);
    }

    /// How much the next flush of the segments has to write, whether a journal has it or not.
    pub fn unsynced_bytes(&self) -> u64 {
        if self.log_end_offset() <= self.flushed {
            0
        } else {
            self.unflushed_bytes
        }
    }

    pub(crate) fn active(&self) -> &Segment {
        self.segments.last().expect("a log has a segment at any time")
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log has a segment at any time")
    }

    /// Writes batches to the end of the log. `now` decides whether a segment without timestamps is too old, and for how
    /// long the batches stay in memory.
    ///
    /// The batches must continue the log without gaps, and their leader epochs must not decrease. They are not
    /// flushed, and their write may be deferred (see [`Log::set_deferring`]).
    ///
    /// # Errors
    /// After [`AppendError::Write`] the log has failed, and [`Log::log_end_offset`] shows what it holds. Other errors
    /// change nothing.
    pub fn append(&mut self, batches: &[Batch], now: Timestamp) -> Result<Appended, AppendError> {
        if let Some(failure) = self.shared.failure() {
            return Err(AppendError::Failed(failure));
        }
        let bytes = self.admit(batches)?;
        let (mut rest, mut rolled) = (batches, 0);
        while let Some(first) = rest.first() {
            let active = self.active();
            let full = !active.has_room(first.header(), 0, &self.config);
            if full || active.is_due(first.header(), now, &self.config) {
                match self.roll() {
                    Ok(()) => rolled += 1,
                    // The segment grows beyond its configured size until a later append can open the files.
                    Err(cause) if cause.is_shortage() && self.active().can_address(first.header(), 0) => {}
                    Err(cause) => return Err(self.give_up(cause, rest.len() < batches.len())),
                }
            }
            if let Err(cause) = self.active_mut().spill()
                && !cause.is_shortage()
            {
                return Err(self.give_up(cause, rest.len() < batches.len()));
            }
            let (group, later) = rest.split_at(self.group_len(rest));
            self.write(group, now)?;
            rest = later;
        }
        self.unflushed_bytes += bytes as u64;
        Ok(Appended {
            log_end_offset: self.log_end_offset(),
            bytes,
            rolled,
        })
    }

    /// Appends batches. If the disk is full, calls `make_room` and writes the same bytes again.
    ///
    /// # Errors
    /// As [`Log::append`].
    pub fn append_with_room(
        &mut self,
        batches: &[Batch],
        now: Timestamp,
        make_room: impl FnOnce(&AppendError),
    ) -> Result<Appended, AppendError> {
        match self.append(batches, now) {
            Err(error) if error.is_full() => {
                make_room(&error);
                self.append_again(batches, now)
            }
            appended => appended,
        }
    }

    /// Repeats an append that failed because the disk was full, once there is room. The batches MUST be those of the
    /// failed call: a part of them may be in the file after the log end, and is removed.
    pub fn append_again(&mut self, batches: &[Batch], now: Timestamp) -> Result<Appended, AppendError> {
        if self.shared.failure() == Some(Failure::Write) {
            // If the failed call had to postpone a roll, this one closes the segment without overwriting that part.
            self.active().trim().map_err(AppendError::Write)?;
            self.shared.mend();
        }
        // A reservation would take the little space that there is.
        self.writing.may_defer = false;
        let end = self.log_end_offset();
        let written = batches.iter().take_while(|batch| batch.base_offset() < end).count();
        let (written, missing) = batches.split_at(written);
        let bytes: usize = written.iter().map(Batch::size).sum();
        let appended = self.append(missing, now)?;
        self.unflushed_bytes += bytes as u64;
        Ok(Appended {
            bytes: bytes + appended.bytes,
            ..appended
        })
    }

    /// Checks that the batches belong at the end of the log; returns their size in bytes.
    fn admit(&self, batches: &[Batch]) -> Result<usize, AppendError> {
        let mut expected = self.log_end_offset();
        let mut last = self.epochs.last_epoch().unwrap_or(LeaderEpoch::NONE);
        let mut bytes = 0;
        for batch in batches {
            let (found, epoch) = (batch.base_offset(), batch.leader_epoch());
            if found != expected {
                return Err(AppendError::NotContiguous { expected, found });
            }
            if epoch < last {
                return Err(AppendError::FallingEpoch { last, found: epoch });
            }
            let (size, max) = (batch.size(), self.config.batch_bytes_max);
            if size > max {
                return Err(AppendError::TooLarge { size, max });
            }
            (expected, last) = (batch.next_offset(), epoch);
            bytes += size;
        }
        Ok(bytes)
    }

    /// Handles an error before a write. If batches of the same call have already been written, the log has failed.
    fn give_up(&self, cause: DiskError, in_part: bool) -> AppendError {
        if in_part {
            self.shared.fail(Failure::Write);
            AppendError::Write(cause)
        } else {
            AppendError::Prepare(cause)
        }
    }

    /// How many batches the open segment accepts in one write. At least one.
    fn group_len(&self, batches: &[Batch]) -> usize {
        let active = self.active();
        let mut taken = 0;
        let fits = |batch: &&Batch| {
            let fits = taken == 0 || active.has_room(batch.header(), taken, &self.config);
            taken += batch.size() as u64;
            fits
        };
        batches.iter().take_while(fits).count()
    }

    fn write(&mut self, batches: &[Batch], now: Timestamp) -> Result<(), AppendError> {
        let interval = self.config.index_interval_bytes;
        let allowance = Allowance {
            bytes_max: self.writing.deferred_bytes_max(batches.iter().map(Batch::size).sum()),
            segment_bytes: self.config.segment_bytes,
            now,
        };
        let end = self.log_end_offset();
        let Log {
            segments,
            epochs,
            shared,
            tail,
            ..
        } = self;
        let active = segments.last_mut().expect("a log has a segment at any time");
        tail.push(batches, now);
        let written = active.files.open(Part::Log).and_then(|file| {
            let appended = active
                .files
                .deferred
                .append(&file, active.size, batches, tail, allowance);
            appended.map_err(disk_error("writing", &active.files, Part::Log))
        });
        written.map_err(|cause| {
            tail.truncate(end);
            shared.fail(Failure::Write);
            AppendError::Write(cause)
        })?;
        if active.opened_at.is_none() {
            active.opened_at = now;
        }
        if active.are_indexes_durable() {
            // The index files were complete when the log was opened. Now they are not.
            active.indexes_durable = Arc::default();
        }
        for batch in batches {
            active.note(batch.header(), interval);
            epochs.assign(batch.leader_epoch(), batch.base_offset());
        }
        Ok(())
    }

    /// Closes the open segment and begins another one at the log end.
    pub(crate) fn roll(&mut self) -> Result<(), DiskError> {
        let base = self.log_end_offset();
        self.active_mut().seal()?;
        let files = SegmentFiles::new(self.disk.clone(), self.dir.clone(), base);
        let path = files.path(Part::Log);
        let created = Segment::create(files).or_else(|error| {
            // If the open segment grew past a leftover file, recovery would find a gap.
            if error.is_shortage() {
                remove_if_present(&*self.disk, &path).map_err(DiskError::at("removing", &path))?;
            }
            Err(error)
        });
        // Set afterwards, even if the call failed: a concurrent flush may have synced the directory just before.
        self.shared.directory_changed();
        self.segments.push(created?);
        self.snapshot_due = true;
        Ok(())
    }
}
