//! Puts rebuilt segments in the place of damaged ones, all at once.
//!
//! A mixture of old and new segments could revive deleted keys. The note that compaction uses for joined segments
//! therefore names all of them, and the next start completes an interrupted exchange.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use klamm_types::Offset;

use super::RebuiltSegments;
use crate::compaction::{join, progress};
use crate::error::{ChangeError, DiskError, Failure};
use crate::files::Part;
use crate::log::Log;
use crate::segment::Segment;

impl Log {
    /// Returns false, and changes nothing, if the old segments have changed since the rebuild began. Waits for the disk.
    ///
    /// # Errors
    /// The disk failed or is full. [`Log::failure`] shows whether the log has failed too.
    pub fn install(&mut self, mut rebuilt: RebuiltSegments) -> Result<bool, ChangeError> {
        if let Some(failure) = self.failure() {
            return Err(ChangeError::Failed(failure));
        }
        let is_current = (rebuilt.revision, rebuilt.layout) == (self.shared.revision(), self.shared.layout());
        let Some(number) = self.place_of(&rebuilt.old).filter(|_| is_current) else {
            return Ok(false);
        };
        let place = number..number + rebuilt.old.len();
        let offsets = self.segments[number].base..self.segments[place.end].base;
        self.check_descriptors()?;
        self.adopt_compaction(&rebuilt)?;
        let shared = Arc::clone(&self.shared);
        // A flush must not list the old segments again, nor sync a new file in place of an old one.
        let _guard = shared.lock_syncs();
        // The old entries stay in the list until the end, so that a power cut never hides the damage.
        self.expect_replacements(offsets.clone())?;
        let new = std::mem::take(&mut rebuilt.new);
        let count = new.len();
        if let Err(error) = self.swap(place, new, &rebuilt) {
            self.replaced.clear();
            shared.fail(Failure::Flush);
            return Err(error.into());
        }
        self.epochs.replace(offsets.clone(), &rebuilt.epochs);
        self.tail.forget_below(offsets.end);
        self.list_replacements(&self.segments[number..number + count]);
        if self.compacted_offset() > Offset(0) {
            progress::store(&*self.disk, &self.dir, self.compacted_to, &self.segments);
        }
        Ok(true)
    }

    /// The log takes on the weaker guarantees of the new batches before it has them.
    fn adopt_compaction(&mut self, rebuilt: &RebuiltSegments) -> Result<(), DiskError> {
        self.shared.repairs.fetch_add(1, Ordering::AcqRel);
        if rebuilt.recopy_offset > self.recopy_offset() {
            self.expire_tombstones(rebuilt.recopy_offset)?;
        }
        if self.compacted_offset() > Offset(0) {
            self.store_recopy_offset(self.recopy_offset())?;
            progress::remove(&*self.disk, &self.dir)?;
            self.compacted_to = self.compacted_to.min(rebuilt.compacted_to);
        }
        Ok(())
    }

    fn swap(&mut self, place: Range<usize>, mut new: Vec<Segment>, rebuilt: &RebuiltSegments) -> Result<(), DiskError> {
        self.shared.next_layout();
        self.keep_for_removal(&rebuilt.old);
        for old in &rebuilt.old {
            old.retire();
            self.aborted.remove(&old.base());
        }
        self.recent.get_mut().retain(|files| !files.is_retired());
        join::begin_repair(
            &*self.disk,
            &self.dir,
            new.iter().map(|segment| segment.base..segment.end),
        )?;
        join::finish(&*self.disk, &self.dir)?;
        // A flush skips the segments before one with durable indexes, so a repair must not set that flag early.
        let were_durable = self.segments[place.clone()].iter().all(Segment::are_indexes_durable);
        for segment in &mut new {
            segment.indexes_durable = Arc::new(AtomicBool::new(were_durable));
        }
        for (segment, entries) in new.iter().zip(rebuilt.aborted.iter().flatten()) {
            if entries.count > 0 {
                self.aborted.insert(segment.base, entries.clone());
            } else {
                self.shared.directory_changed();
                segment.files.remove(Part::TxnIndex)?;
            }
        }
        if rebuilt.aborted.is_none() {
            self.aborted_from = self.aborted_from.into_iter().chain([new[0].base]).min();
        }
        self.segments.splice(place, new);
        Ok(())
    }
}
