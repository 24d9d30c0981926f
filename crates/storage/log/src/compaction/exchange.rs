//! Puts compacted segments in the place of the old ones.

use std::sync::Arc;

use super::rewrite::{NewIndex, REPLACED, Rewritten};
use super::{CompactedTo, join, progress};
use crate::error::{ChangeError, DiskError, Failure};
use crate::files::{Part, SegmentFiles};
use crate::log::Log;
use crate::names;
use crate::retention::Removed;
use crate::segment::Segment;

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionOutcome {
    /// How many segments were replaced.
    pub segments: usize,
    /// How many bytes were freed.
    pub bytes_freed: u64,
    /// How many bytes the run has read.
    pub bytes_read: u64,
    /// The run ended early because it had used its disk space.
    pub is_out_of_space: bool,
}

/// How far the exchange has come.
#[derive(Debug)]
pub enum Exchanged {
    /// More segments remain. Continue after other work has had its turn.
    Partly(CompactedTo),
    Wholly(CompactionOutcome),
}

impl Log {
    /// Puts the new files of one segment in place. A segment that retention has deleted in the meantime is skipped. If
    /// the log was truncated or is damaged, the topic is no longer compacted, or segments can't be joined, the rest stays as it is.
    /// Reads in progress finish, or fail with an error that asks the caller to read again. Waits for the disk.
    ///
    /// # Errors
    /// The disk failed, and with it the log, because it is unknown which of two files now has the name.
    pub fn exchange_compacted(&mut self, mut done: CompactedTo) -> Result<Exchanged, ChangeError> {
        if self.failure() == Some(Failure::Flush) {
            done.discard();
            return Err(ChangeError::Failed(Failure::Flush));
        }
        if done.revision != self.shared.content_revision()
            || self.needs_repair()
            || self.config.compaction.is_none()
            || self.check_descriptors().is_err()
        {
            return Ok(done.given_up());
        }
        let Some(rewritten) = done.rewritten.pop_front() else {
            if done.offset > self.compacted_to {
                self.compacted_to = done.offset;
                // After a failure, a restart assumes that tombstones have expired up to the compacted offset.
                let _ = self.store_recopy_offset(self.recopy_offset());
                progress::store(&*self.disk, &self.dir, done.offset, &self.segments);
            }
            return Ok(Exchanged::Wholly(done.outcome));
        };
        let count = rewritten.old.len();
        let number = self.place_of(&rewritten.old);
        let begun = match number {
            // The disk may be full. The tombstones then stay until the next run.
            Some(_)
                if rewritten
                    .expired_below
                    .is_some_and(|below| self.expire_tombstones(below).is_err()) =>
            {
                Ok(false)
            }
            Some(_) if self.expect_replacements(..).is_err() => Ok(false),
            Some(_) if rewritten.needs_note() => self.begin_joining(&rewritten),
            _ => Ok(number.is_some()),
        };
        match (begun.inspect_err(|_| self.shared.fail(Failure::Flush))?, number) {
            (true, Some(number)) => {
                let freed = self.exchange(number, rewritten);
                done.outcome.bytes_freed += freed.inspect_err(|_| {
                    // Either file may have the segment's name after a loss of power, so neither may be cut. The next start
                    // removes the second names.
                    self.replaced.clear();
                    self.shared.fail(Failure::Flush);
                })?;
                done.outcome.segments += count;
            }
            _ => {
                done.rewritten.push_front(rewritten);
                if count > 1 || number.is_some() {
                    // Some of the old segments stay. So must the tombstones in later ones that delete records there.
                    return Ok(done.given_up());
                }
                done.discard_first();
            }
        }
        Ok(Exchanged::Partly(done))
    }

    /// Where the segments to be replaced are, if all are still there.
    pub(crate) fn place_of(&self, old: &[Arc<SegmentFiles>]) -> Option<usize> {
        let (_, closed) = self.segments.split_last().expect("a log has a segment at any time");
        let are_there = |segments: &[Segment]| {
            let mut pairs = segments.iter().zip(old);
            pairs.all(|(segment, old)| Arc::ptr_eq(&segment.files, old))
        };
        closed.windows(old.len()).position(are_there)
    }

    /// Returns false if the note about it can't be written, for example because the disk is full.
    fn begin_joining(&self, rewritten: &Rewritten) -> Result<bool, DiskError> {
        let segment = &rewritten.segment;
        self.shared.directory_changed();
        if join::begin(&*self.disk, &self.dir, segment.base, segment.end).is_ok() {
            return Ok(true);
        }
        // It may have been written nevertheless.
        join::end(&*self.disk, &self.dir, std::iter::empty())?;
        Ok(false)
    }

    /// Gives the old batches a second name. Otherwise the file system would free up to a gigabyte during the exchange, and
    /// delay every write meanwhile; so they are removed later, in pieces.
    pub(crate) fn keep_for_removal(&mut self, segments: &[Arc<SegmentFiles>]) {
        for old in segments {
            let kept = names::path(&self.dir, old.base(), names::REPLACED_LOG);
            if self.disk.link(&old.path(Part::Log), &kept).is_ok() {
                self.replaced.push(Removed {
                    paths: vec![kept],
                    files: old.clone(),
                });
            }
        }
    }

    /// Replaces the files of one segment, or of several by those of one. Returns how many bytes were freed.
    fn exchange(&mut self, number: usize, rewritten: Rewritten) -> Result<u64, DiskError> {
        let (base, end, count) = (rewritten.segment.base, rewritten.segment.end, rewritten.old.len());
        self.shared.next_layout();
        self.keep_for_removal(&rewritten.old);
        rewritten.old.iter().for_each(|files| files.retire());
        let is_new = |suffix: &&str| *suffix != names::TXN_INDEX || rewritten.aborted != NewIndex::Same;
        for suffix in REPLACED.into_iter().filter(is_new) {
            let from = names::replacement(&self.dir, base, suffix);
            let to = names::path(&self.dir, base, suffix);
            let renamed = self.disk.rename(&from, &to).map_err(DiskError::at("renaming", &from));
            // Set after the rename, because a concurrent flush may have synced the directory just before.
            self.shared.directory_changed();
            renamed?;
        }
        if rewritten.aborted == NewIndex::Replaced(None) {
            let path = names::path(&self.dir, base, names::TXN_INDEX);
            self.disk.remove_file(&path).map_err(DiskError::at("removing", &path))?;
        }
        // Synced before the next segment is exchanged: what a tombstone there deletes must be gone for good. This does
        // not rely on a concurrent flush, which may still be syncing.
        self.disk
            .sync_dir(&self.dir)
            .map_err(DiskError::at("syncing the directory", &self.dir))?;
        if rewritten.needs_note() {
            let others = rewritten.old[1..].iter().map(|files| files.base());
            join::end(&*self.disk, &self.dir, others)?;
        }
        // Readers shall see the compacted batches, not those in memory.
        self.tail.forget_below(end);
        if let NewIndex::Replaced(entries) = rewritten.aborted {
            for old in &rewritten.old {
                self.set_aborted(old.base(), None);
            }
            self.set_aborted(base, entries);
        }
        let size = rewritten.segment.size;
        let replaced = self.segments.splice(number..number + count, [rewritten.segment]);
        let before: u64 = replaced.map(|segment| segment.size).sum();
        self.list_replacements(&self.segments[number..=number]);
        let recent = self.recent.get_mut();
        for old in &rewritten.old {
            old.release();
            recent.retain(|files| !Arc::ptr_eq(files, old));
        }
        Ok(before.saturating_sub(size))
    }
}
