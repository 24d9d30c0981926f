//! A log as the journal sees it.

use bytes::Bytes;
use klamm_types::Offset;

use super::Journalled;
use crate::log::Log;

impl Log {
    /// Everything below this offset survives a power cut, in the segments or in the journal.
    pub fn durable_offset(&self) -> Offset {
        self.flushed.max(self.journalled)
    }

    /// The size of the batches that are not durable yet. `None` if the journal cannot take them.
    pub fn bytes_for_journal(&self) -> Option<usize> {
        Some(self.for_journal()?.map(Bytes::len).sum())
    }

    /// The batches that are not durable yet. `None` if they must be flushed with the segments: they are no longer in
    /// memory, the files around them are not durable, or they begin a segment.
    pub(super) fn for_journal(&self) -> Option<impl Iterator<Item = &Bytes>> {
        let closed = self.segments.len().checked_sub(2).map(|last| &self.segments[last]);
        let has_closed = closed.is_some_and(|last| last.end > self.flushed || !last.are_indexes_durable());
        if has_closed || !self.is_first_batch_flushed() || self.failure().is_some() || self.shared.is_directory_dirty()
        {
            return None;
        }
        self.tail.from(self.durable_offset())
    }

    /// How far the log is durable once the journal has the batches of [`Log::for_journal`].
    pub(super) fn after_journal(&self) -> Journalled {
        Journalled {
            offset: self.log_end_offset(),
            before: self.epochs.before(self.durable_offset()),
            revision: self.shared.revision(),
        }
    }

    /// Whether the first batch of the open segment is flushed. A journal only continues such a segment: retention may delete
    /// the older ones, and recovery needs the batch before to tell whether those in the journal were cut off.
    pub(super) fn is_first_batch_flushed(&self) -> bool {
        self.flushed > self.active().base
    }

    /// The group commit with these batches is on the disk. Ignored if the log was truncated meanwhile.
    pub fn journal_done(&mut self, done: Journalled) {
        if done.revision == self.shared.revision() {
            self.journalled = self.journalled.max(done.offset.min(self.log_end_offset()));
        }
    }
}
