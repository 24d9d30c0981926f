//! Compaction: keeps only the newest record of each key.
//!
//! Closed segments that are committed, flushed and old enough are rewritten without the records that newer ones
//! replace; small neighbours become one (see `join`). The new files then replace the old ones. A job does the work, on
//! a thread that may wait; the log itself only exchanges the files.
//!
//! ```text
//!  log:  start_compaction ──► plan: which segments      (pure)
//!  job:                        keys: newest offset of each, as far as memory goes
//!                              rewrite: new files, synced, under other names
//!  log:  exchange_compacted ──► swap: renames, oldest segment first, one per call
//! ```
//!
//! **Offsets stay dense.** Adjacent batches that have no records left are replaced by one placeholder, a batch with a
//! record count of 0 that covers their offsets within one leader epoch. So the checks for gaps (in appends, reads,
//! recovery, replication) need no exception for compacted logs. A read from an offset inside a placeholder returns a
//! placeholder that begins there.
//!
//! **Tombstones.** The first run that keeps a tombstone marks its batch with the time until which it stays; from then
//! on no older record of its key is left. A later run removes it. The log records how far tombstones and markers have
//! expired (see `recopy`), so that a leader can recognise a follower that has missed some.
//!
//! **Producers.** The last five batches of each producer stay for a day, if necessary without records, so that a restart finds
//! the sequences and recognises whatever the producer sends again.
//!
//! **Transactions.** Only what lies below the last stable offset is compacted, so each transaction there has ended.
//! Committed records are treated like others, aborted ones are removed. The marker stays until no record of its
//! transaction is left, then as long as a tombstone, but at least a day; its entry in the transaction index goes with it. The last marker of
//! an active producer stays for its epoch.
//!
//! **Crashes.** New files are complete and durable before the first rename. Each rename replaces one whole file. An
//! index that does not belong to its segment is treated like any other damaged cache. Older segments are exchanged
//! first, and durably, so that a tombstone is never removed before the records that it deletes.
//!
//! This module does not decide when to run.

mod exchange;
pub(crate) mod join;
mod judge;
mod keys;
mod one_pass;
mod pace;
pub(crate) mod progress;
pub(crate) mod recopy;
mod rewrite;
mod transactions;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use klamm_record::{Batch, BatchError, BatchHeader, DECOMPRESSED_SIZE_MAX};
use klamm_types::{HighWatermark, Offset, Timestamp};

pub use self::exchange::{CompactionOutcome, Exchanged};
use self::join::joinable;
use self::judge::Judge;
use self::keys::{Keys, Last};
use self::one_pass::OnePass;
use self::pace::Pace;
use self::rewrite::{RewriteFault, Rewritten, discard, rewrite};
use self::transactions::{Aborted, WithRecords};
use crate::aborted::AbortedLookup;
use crate::config::{CompactionRules, LogConfig};
use crate::disk::Disk;
use crate::error::{DamageKind, ReadError};
use crate::flush::Shared;
use crate::log::Log;
use crate::read::explain;
use crate::scan::{BatchScan, Expected, HeaderWalk, Wait};
use crate::segment::{ReadFault, Segment, SegmentView};

/// How many bytes are read between two pauses, and written and synced at once. If a whole segment were synced at its end,
/// the writes of everybody else would wait behind it for seconds.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;
/// What the system reads along with the header of a large batch, about.
const READ_AHEAD_BYTES: usize = 128 << 10;

/// What the choice depends on, for one closed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SegmentSummary {
    end: Offset,
    size: u64,
    /// The timestamp of the first batch.
    first_timestamp: Timestamp,
    max_timestamp: Timestamp,
    /// Its indexes are on the disk.
    is_settled: bool,
}

/// The limits of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Bounds {
    /// Everything below this offset is committed and flushed.
    safe: Offset,
    /// Everything below this offset is already compacted.
    compacted_to: Offset,
    now: Timestamp,
}

/// How many closed segments a run compacts, from the oldest on; 0 if a run is not worthwhile.
fn segments_to_compact(closed: &[SegmentSummary], bounds: Bounds, rules: &CompactionRules) -> usize {
    let is_old = |segment: &&SegmentSummary| {
        segment.max_timestamp.is_none() || bounds.now.0.saturating_sub(segment.max_timestamp.0) >= rules.lag_min_ms
    };
    let may_go = |segment: &&SegmentSummary| segment.end <= bounds.safe && segment.is_settled && is_old(segment);
    let count = closed.iter().take_while(may_go).count();
    let waits_too_long = |segment: &SegmentSummary| {
        let age = bounds.now.0.saturating_sub(segment.first_timestamp.0);
        !segment.first_timestamp.is_none() && age > rules.lag_max_ms
    };
    let (mut dirty, mut all, mut worth) = (0u64, 0u64, false);
    for segment in &closed[..count] {
        all += segment.size;
        if segment.end > bounds.compacted_to {
            dirty += segment.size;
            worth |= waits_too_long(segment);
        }
    }
    worth |= u128::from(dirty) * 1000 >= u128::from(all) * u128::from(rules.dirty_ratio_min_permille);
    if dirty > 0 && worth { count } else { 0 }
}

/// Compacts closed segments into new files. Run it on a thread that may wait; dropping it is harmless.
#[derive(Debug)]
pub struct CompactionJob {
    shared: Arc<Shared>,
    revision: (u64, u64),
    layout: u64,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    config: LogConfig,
    rules: CompactionRules,
    segments: Vec<SegmentView>,
    aborted: AbortedLookup,
    compacted_to: Offset,
    now: Timestamp,
    /// The limit on the size of all new files.
    space_bytes: u64,
    tombstones_kept_from: Option<Offset>,
}

/// A run ends early once its new files have this size: until they are exchanged, the old ones take room as well.
const NEW_BYTES_MAX: u64 = 4 << 30;

/// The result of a run: new files that have not replaced the old ones yet. For [`Log::exchange_compacted`].
#[derive(Debug)]
pub struct CompactedTo {
    /// The log is compacted below this offset once the files are exchanged.
    pub offset: Offset,
    revision: (u64, u64),
    /// The oldest first.
    rewritten: VecDeque<Rewritten>,
    /// What has been exchanged already.
    outcome: CompactionOutcome,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
}

impl Log {
    /// Below this offset, no key has an older record. 0 if the log is not compacted.
    pub fn compacted_offset(&self) -> Offset {
        Some(self.compacted_to)
            .filter(|&offset| offset > self.first_segment_base())
            .unwrap_or_default()
    }

    /// Whether compaction may have rewritten a segment.
    pub(crate) fn is_compacted(&self, segment: &Segment) -> bool {
        segment.base < self.compacted_to.max(self.recopy_offset()).min(self.active().base)
    }

    /// Prepares a compaction run, if the topic is compacted and a run is worthwhile. The caller must make sure that
    /// only one runs at a time, and that all transactions with records below `stable` have ended: it is the last stable
    /// offset, or the high watermark if nobody writes in transactions.
    pub fn start_compaction(&self, now: Timestamp, stable: HighWatermark) -> Option<CompactionJob> {
        let rules = self.config.compaction.clone()?;
        // Aborted records must not count as committed ones.
        if self.failure().is_some() || self.aborted_from.is_some() || self.needs_repair() {
            return None;
        }
        let (_, closed) = self.segments.split_last()?;
        let summaries = closed.iter().map(|segment| SegmentSummary {
            end: segment.end,
            size: segment.size,
            first_timestamp: segment.first_timestamp,
            // Only a minimum lag is worth a look at the file's time.
            max_timestamp: match rules.lag_min_ms {
                0 => segment.max_timestamp,
                _ => segment.newest_time(&*self.disk),
            },
            is_settled: segment.are_indexes_durable(),
        });
        let summaries: Vec<SegmentSummary> = summaries.collect();
        let bounds = Bounds {
            safe: self.flushed.min(Offset(stable.0)),
            compacted_to: self.compacted_to,
            now,
        };
        let count = segments_to_compact(&summaries, bounds, &rules);
        (count > 0).then(|| CompactionJob {
            shared: self.shared.clone(),
            revision: self.shared.content_revision(),
            layout: self.shared.layout(),
            disk: self.disk.clone(),
            dir: self.dir.clone(),
            config: self.config.clone(),
            rules,
            segments: closed[..count]
                .iter()
                .map(|segment| segment.view(&self.config))
                .collect(),
            aborted: self.aborted(closed[0].base),
            compacted_to: self.compacted_to,
            now,
            space_bytes: u64::MAX,
            tombstones_kept_from: None,
        })
    }
}

impl CompactionJob {
    /// Limits the disk space for new files. A run that reaches the limit ends, and keeps its finished segments.
    pub fn within(self, space_bytes: u64) -> CompactionJob {
        CompactionJob { space_bytes, ..self }
    }

    /// Lowers the memory for the keys of this run.
    pub fn with_memory(mut self, bytes: usize) -> CompactionJob {
        self.rules.keys_bytes_max = self.rules.keys_bytes_max.min(bytes);
        self
    }

    /// Keeps the tombstones and markers from this offset on even if they have expired, because a follower needs them.
    pub fn keeping_tombstones_from(mut self, offset: Option<Offset>) -> CompactionJob {
        self.tombstones_kept_from = offset;
        self
    }

    /// Reads the segments and writes compacted copies, as long as `go_on` returns true. It is called with the number of
    /// bytes that were read since the last call, and may wait, to leave the disk to others. The log does not change.
    ///
    /// # Errors
    /// The log is not affected. [`ReadError::Corrupt`] must be reported as damage to this replica;
    /// [`ReadError::Changed`] means that the log was truncated in the meantime or that the run was stopped.
    pub fn run(self, go_on: &dyn Fn(u64) -> bool) -> Result<CompactedTo, ReadError> {
        let mut done = CompactedTo {
            offset: self.compacted_to,
            revision: self.revision,
            rewritten: VecDeque::new(),
            outcome: CompactionOutcome::default(),
            disk: self.disk.clone(),
            dir: self.dir.clone(),
        };
        // After a truncation or release, the result would be discarded anyway.
        let go_on = |bytes| go_on(bytes) && self.revision == self.shared.content_revision();
        match self.rewrite_all(&go_on, &mut done) {
            Ok(()) => Ok(done),
            Err(error) => {
                done.discard();
                Err(error)
            }
        }
    }

    fn rewrite_all(&self, go_on: &dyn Fn(u64) -> bool, done: &mut CompactedTo) -> Result<(), ReadError> {
        let (keys, keys_end) = self.keys(go_on, done)?;
        let marker_retention_ms = self.rules.delete_retention_ms.max(self.rules.producer_expiration_ms);
        let mut judge = Judge {
            keys,
            keys_end,
            now: self.now,
            delete_horizon: Timestamp(self.now.0.saturating_add(self.rules.delete_retention_ms)),
            marker_horizon: Timestamp(self.now.0.saturating_add(marker_retention_ms)),
            producers_since: Timestamp(self.now.0.saturating_sub(self.rules.producer_expiration_ms)),
            tombstones_kept_from: self.tombstones_kept_from,
            expired_below: None,
            aborted: Aborted::default(),
            with_records: WithRecords::default(),
            pace: Pace::new(go_on),
            space_bytes: self.space_bytes,
        };
        let mut rest = &self.segments[..self.segments.partition_point(|view| view.base < keys_end)];
        while !rest.is_empty() {
            if !go_on(0) {
                return Err(ReadError::Changed);
            }
            let (views, later) = rest.split_at(joinable(rest, &self.config, judge.space_bytes));
            rest = later;
            done.outcome.bytes_read += views.iter().map(|view| view.size).sum::<u64>();
            let aborted = self.aborted.between(views[0].base..views[views.len() - 1].end)?;
            match rewrite((&self.disk, &self.config), views, aborted, &mut judge) {
                Ok(rewritten) => done.rewritten.extend(rewritten),
                Err((RewriteFault::Read(fault), view)) => return Err(self.explain(fault, view)),
                Err((RewriteFault::OutOfSpace, _)) => {
                    done.outcome.is_out_of_space = true;
                    return Ok(());
                }
                Err((RewriteFault::Write(error), _)) => return Err(ReadError::Disk(error)),
            }
            views.iter().for_each(|view| view.files.release_log());
            let new: u64 = done.rewritten.iter().map(|rewritten| rewritten.segment.size).sum();
            judge.space_bytes = self.space_bytes.saturating_sub(new);
            if new >= NEW_BYTES_MAX && !rest.is_empty() {
                // The next run finds these segments compacted, and goes on with the rest.
                return Ok(());
            }
        }
        done.offset = keys_end;
        Ok(())
    }

    /// The keys of records that are not compacted yet, as far as they fit into memory, and the offset up to which they
    /// go.
    fn keys(&self, go_on: &dyn Fn(u64) -> bool, done: &mut CompactedTo) -> Result<(Keys, Offset), ReadError> {
        let mut end = self.compacted_to;
        let mut pace = Pace::new(go_on);
        let records = self.segments.last().map_or(0, |view| view.end.0 - end.0);
        let mut keys = Keys::new(self.rules.keys_bytes_max, usize::try_from(records).unwrap_or(0));
        for view in &self.segments {
            if !go_on(0) {
                return Err(ReadError::Changed);
            }
            let is_old = view.end <= self.compacted_to;
            let filled = if is_old {
                note_producers(view, &mut keys, &mut pace)
            } else {
                done.outcome.bytes_read += view.size;
                let aborted = Aborted::new(&self.aborted.between(view.base..view.end)?);
                note_keys((view, &aborted), self.compacted_to, &mut keys, &mut pace)
            };
            let filled = filled.map_err(|fault| self.explain(fault, view))?;
            end = end.max(filled);
            if filled < view.end {
                break;
            }
        }
        Ok((keys, end))
    }

    fn explain(&self, fault: ReadFault, view: &SegmentView) -> ReadError {
        explain(fault, &self.shared, self.layout, view, view.base)
    }
}

impl CompactedTo {
    /// Removes the new files.
    fn discard(mut self) {
        while !self.rewritten.is_empty() {
            self.discard_first();
        }
    }

    fn discard_first(&mut self) {
        if let Some(rewritten) = self.rewritten.pop_front() {
            // Files that cannot be removed now are removed at the next start.
            let _ = discard(&*self.disk, &self.dir, rewritten.segment.base);
        }
    }

    /// Leaves the remaining segments as they are, for the next run.
    fn given_up(self) -> Exchanged {
        let outcome = self.outcome;
        self.discard();
        Exchanged::Wholly(outcome)
    }
}

fn note_producers(view: &SegmentView, keys: &mut Keys, pace: &mut Pace<'_>) -> Result<Offset, ReadFault> {
    let mut walk = HeaderWalk::new(OnePass::over(view)?.0, Some(view.base), Wait::Allowed);
    while let Some((_, header)) = walk.next()? {
        pace.read(header.size().min(READ_AHEAD_BYTES));
        note_producer(&header, keys);
    }
    Ok(view.end)
}

fn note_producer(header: &BatchHeader, keys: &mut Keys) {
    if let Some(last) = Last::of(header) {
        keys.note_producer(last, header.base_offset);
    }
}

/// Adds the keys of committed records, batch by batch, until the memory limit is reached; returns the offset up to which
/// all keys are known.
fn note_keys(
    (view, aborted): (&SegmentView, &Aborted),
    from: Offset,
    keys: &mut Keys,
    pace: &mut Pace<'_>,
) -> Result<Offset, ReadFault> {
    let mut scan = BatchScan::new(OnePass::over(view)?.0, Some(view.base));
    while let Some((position, batch)) = scan.next()? {
        let header = batch.header();
        pace.read(batch.size());
        note_producer(header, keys);
        if batch.next_offset() <= from {
            continue;
        }
        if !keys.have_room(usize::try_from(batch.records_count()).unwrap_or(0)) {
            return Ok(batch.base_offset());
        }
        if !header.attributes.is_control() && !aborted.has_records_of(header) {
            let at = Expected {
                position,
                offset: Some(batch.base_offset()),
            };
            note_batch(&batch, keys).map_err(|cause| at.invalid(DamageKind::Batch(cause)))?;
        }
    }
    Ok(view.end)
}

fn note_batch(batch: &Batch, keys: &mut Keys) -> Result<(), BatchError> {
    if batch.records_count() == 0 {
        return Ok(());
    }
    for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
        let record = record?;
        if let Some(key) = &record.key {
            keys.note(key, record.offset);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed() -> Vec<SegmentSummary> {
        let summaries = (1..=4).map(|number| SegmentSummary {
            end: Offset(number * 10),
            size: 100,
            first_timestamp: Timestamp(number * 1000 - 900),
            max_timestamp: Timestamp(number * 1000),
            is_settled: true,
        });
        summaries.collect()
    }

    fn count(closed: &[SegmentSummary], safe: i64, compacted_to: i64, now: i64, rules: &CompactionRules) -> usize {
        let bounds = Bounds {
            safe: Offset(safe),
            compacted_to: Offset(compacted_to),
            now: Timestamp(now),
        };
        segments_to_compact(closed, bounds, rules)
    }

    #[test]
    fn only_what_is_committed_settled_and_old_is_taken() {
        let rules = CompactionRules::default();
        assert_eq!(count(&closed(), 40, 0, 9_000, &rules), 4);
        assert_eq!(count(&closed(), 39, 0, 9_000, &rules), 3);
        assert_eq!(count(&closed(), 9, 0, 9_000, &rules), 0);
        let lagging = CompactionRules {
            lag_min_ms: 2_000,
            ..CompactionRules::default()
        };
        assert_eq!(count(&closed(), 40, 0, 5_000, &lagging), 3);
        let mut segments = closed();
        segments[1].is_settled = false;
        assert_eq!(count(&segments, 40, 0, 9_000, &rules), 1);
        segments[0].max_timestamp = Timestamp::NONE;
        assert_eq!(count(&segments, 40, 0, 0, &lagging), 1);
        assert_eq!(count(&[], 40, 0, 9_000, &rules), 0);
    }

    #[test]
    fn too_little_that_is_new_is_not_worth_it() {
        let rules = CompactionRules::default();
        assert_eq!(count(&closed(), 40, 20, 9_000, &rules), 4);
        assert_eq!(count(&closed(), 40, 30, 9_000, &rules), 0);
        assert_eq!(count(&closed(), 40, 40, 9_000, &rules), 0);
        let eager = CompactionRules {
            dirty_ratio_min_permille: 0,
            ..CompactionRules::default()
        };
        assert_eq!(count(&closed(), 40, 35, 9_000, &eager), 4);
        assert_eq!(count(&closed(), 40, 40, 9_000, &eager), 0);
    }

    #[test]
    fn what_has_waited_too_long_is_compacted_however_little_it_is() {
        let rules = CompactionRules {
            dirty_ratio_min_permille: 1000,
            lag_max_ms: 5_000,
            ..CompactionRules::default()
        };
        // The last segment began at 3,100.
        assert_eq!(count(&closed(), 40, 30, 8_100, &rules), 0);
        assert_eq!(count(&closed(), 40, 30, 8_101, &rules), 4);
        assert_eq!(count(&closed(), 40, 40, 8_101, &rules), 0);
    }
}
