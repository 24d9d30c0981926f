//! Finds the leader epochs of the segments that recovery does not read.
//!
//! Neither `leader-epoch-checkpoint` nor the epoch in a batch's header has a checksum. The file counts if it agrees with
//! the segment list, and with the headers in unlisted segments. Otherwise all headers are read.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{EpochStart, LeaderEpoch, Offset};

use super::Opening;
use crate::damage::Severity;
use crate::damage::inspection::survey;
use crate::damage::survey::Item;
use crate::disk::{Source, is_unreadable, read_checked_file};
use crate::epochs::{EPOCHS_FILE, EpochCache};
use crate::error::DiskError;
use crate::files::{Part, disk_error};
use crate::read::{hint, locate};
use crate::scan::{HeaderWalk, ScanError, Wait};
use crate::segment::{ReadFault, Segment};

impl Opening {
    /// Loads the epochs of the segments that are loaded so far. `last_epoch` is that of their last intact batch.
    pub(super) fn settle_epochs(&mut self, last_epoch: Option<LeaderEpoch>) -> Result<(), DiskError> {
        let Some(last) = self.segments.iter().rfind(|segment| !segment.is_empty()) else {
            return Ok(());
        };
        let (start, path) = (self.segments[0].base, self.dir.join(EPOCHS_FILE));
        let bytes = read_checked_file(&*self.disk, &path).map_err(DiskError::at("reading", &path))?;
        if let Some(mut epochs) = bytes.and_then(|bytes| EpochCache::decode(&bytes)) {
            epochs.truncate_from(last.end);
            epochs.forget_below(start);
            let begins = epochs.entries().first().is_none_or(|entry| entry.start <= start);
            let stamped = last_epoch.filter(|epoch| *epoch >= LeaderEpoch(0));
            let ends = self.listed_epochs(last).is_some() || epochs.last_epoch() == stamped;
            if begins && ends && self.segments.iter().all(|segment| self.confirms(segment, &epochs)) {
                self.epochs = epochs;
                return Ok(());
            }
        }
        self.rebuilt.leader_epochs = true;
        if !is_planted(Bug::LoseEpochFile) {
            self.epochs = self.walk_epochs()?;
        }
        Ok(())
    }

    fn listed_epochs(&self, segment: &Segment) -> Option<&[EpochStart]> {
        Some(&self.list.as_ref()?.entry_of(segment)?.epochs)
    }

    fn confirms(&self, segment: &Segment, epochs: &EpochCache) -> bool {
        let offsets = segment.base..segment.end;
        if let Some(listed) = self.listed_epochs(segment) {
            return epochs.clipped(offsets) == listed;
        }
        let view = segment.view(&self.config);
        // An unreadable batch contradicts nothing.
        let contradicts = |offset: Offset| {
            let located = locate(&view, hint(segment, offset), offset, Wait::Allowed);
            located.is_ok_and(|found| found.header.partition_leader_epoch != epochs.before(Offset(offset.0 + 1)))
        };
        let edges = epochs
            .entries()
            .iter()
            .flat_map(|entry| [Offset(entry.start.0 - 1), entry.start]);
        let is_wrong = edges.filter(|edge| offsets.contains(edge)).any(contradicts);
        segment.files.release();
        !is_wrong
    }

    /// Finds the start of each epoch from the headers of all batches.
    fn walk_epochs(&self) -> Result<EpochCache, DiskError> {
        let (mut epochs, mut previous) = (EpochCache::default(), Offset::NONE);
        for segment in &self.segments {
            let mut note = |epoch: LeaderEpoch, offset: Offset| {
                // Damage may show here first. An epoch that only one batch has is dropped, and reads correct that batch.
                if Some(epoch) < epochs.last_epoch() && epoch == epochs.before(previous) {
                    epochs.truncate_from(previous);
                }
                epochs.assign(epoch, offset);
                previous = offset;
            };
            match self.walk_headers(segment, &mut note) {
                Ok(()) => {}
                Err(ReadFault::Disk(error)) => return Err(error),
                Err(ReadFault::Scan(ScanError::Io(source))) if !is_unreadable(&source) => {
                    return Err(disk_error("reading", &segment.files, Part::Log)(source));
                }
                Err(ReadFault::Scan(_)) => {
                    segment.files.raise(Severity::Suspect);
                    for entry in self.epochs_past_holes(segment)? {
                        epochs.assign(entry.epoch, entry.start);
                    }
                }
            }
            segment.files.release();
        }
        Ok(epochs)
    }

    fn walk_headers(&self, segment: &Segment, note: &mut impl FnMut(LeaderEpoch, Offset)) -> Result<(), ReadFault> {
        let extent = segment.view(&self.config).extent(0, Wait::Allowed)?;
        let mut walk = HeaderWalk::new(extent, Some(segment.base), Wait::Allowed);
        while let Some((_, header)) = walk.next()? {
            note(header.partition_leader_epoch, header.base_offset);
        }
        Ok(())
    }

    fn epochs_past_holes(&self, segment: &Segment) -> Result<Vec<EpochStart>, DiskError> {
        if let Some(listed) = self.listed_epochs(segment) {
            return Ok(listed.to_vec());
        }
        let (mut epochs, mut holes) = (EpochCache::default(), Vec::new());
        let mut survey = survey(&segment.view(&self.config), Source::PageCache)?;
        while let Some(item) = survey
            .next()
            .map_err(disk_error("reading", &segment.files, Part::Log))?
        {
            match item {
                Item::Batch(_, batch) => epochs.assign(batch.leader_epoch(), batch.base_offset()),
                Item::Hole(hole) => holes.push(hole),
            }
        }
        segment.files.health.lock().holes = holes;
        Ok(epochs.entries().to_vec())
    }
}
