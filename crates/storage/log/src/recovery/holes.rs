//! Lets recovery continue past damage that lies between flushed batches, and notices missing segments.
//!
//! A missing segment gets an empty file, so that it is one hole like any other. Damage at the very end of a log is no
//! hole: nothing shows which records were there, so the replica must not claim to have them.

use std::sync::atomic::Ordering;

use klamm_types::Offset;
use klamm_types::planted::{Bug, is_planted};

use super::Opening;
use super::load::{Loaded, Stop, scan};
use crate::damage::inspection::survey;
use crate::damage::survey::{Bounds, Survey};
use crate::damage::{Hole, Severity};
use crate::disk::Source;
use crate::epochs::EpochCache;
use crate::error::{DamageKind, DiskError};
use crate::files::{Part, disk_error};
use crate::segment::Segment;
use crate::segment_list::Listed;
use crate::truncate::remove_segment_files;

impl Opening {
    /// Compares the segment files with the list. Nothing below `deleted_below` is missed.
    pub(super) fn reconcile(&self, bases: &mut Vec<Offset>, deleted_below: Offset) -> Result<(), DiskError> {
        let (Some(list), Some(&first), Some(&last)) = (&self.list, bases.first(), bases.last()) else {
            return Ok(());
        };
        let wanted_from = if is_planted(Bug::TakeAbsenceForDeletion) {
            first
        } else {
            list.first_base.max(deleted_below)
        };
        let mut missing = Vec::new();
        // A compaction may have joined segments just before a crash. The previous file then has another size.
        let mut is_covered = false;
        for (&base, listed) in list.segments.range(..last) {
            if bases.binary_search(&base).is_err() {
                missing.extend((!is_covered && (base > first || listed.end > wanted_from)).then_some(base));
                continue;
            }
            let after = bases.partition_point(|&other| other <= base);
            if bases[after] != listed.end {
                is_covered = self.reaches(base, bases[after].max(listed.end))?;
            }
            // A file from before a join has come back.
            while is_covered && bases[after] < listed.end.min(last) {
                self.shared.directory_changed();
                remove_segment_files(&*self.disk, &self.dir, bases.remove(after))?;
            }
        }
        for base in missing {
            tracing::warn!(path = %self.files(base).path(Part::Log).display(), "a segment is missing");
            self.shared.directory_changed();
            self.files(base).create(Part::Log)?;
            bases.push(base);
        }
        bases.sort();
        Ok(())
    }

    /// Whether a segment's file has intact batches up to `end`.
    fn reaches(&self, base: Offset, end: Offset) -> Result<bool, DiskError> {
        let loaded = super::load::load(&self.files(base), &self.config)?;
        Ok(loaded.is_some_and(|loaded| loaded.segment.end == end))
    }

    /// Like [`scan`], but steps over holes. `next` is the base offset of the next segment.
    pub(super) fn scan_past_holes(
        &self,
        mut segment: Segment,
        next: Option<Offset>,
        epochs: &mut EpochCache,
        flushed: Offset,
    ) -> Result<(Loaded, Option<Stop>), DiskError> {
        let listed = self.list.as_ref().and_then(|list| list.segments.get(&segment.base));
        if let Some(listed) = listed
            && self.is_foreign(&segment, listed)?
        {
            return Ok(without_file(segment, listed, next, epochs));
        }
        let listed = listed.filter(|listed| Some(listed.end) == next);
        // Unless the whole segment was durable, its last batches may be an interrupted write.
        let end = next.filter(|&next| next <= self.point || listed.is_some());
        let (mut has_markers, mut last_epoch) = (false, None);
        loop {
            let (mut loaded, stop) = scan(segment, &self.config, epochs, flushed)?;
            has_markers |= loaded.has_markers;
            last_epoch = loaded.last_epoch.or(last_epoch);
            (loaded.has_markers, loaded.last_epoch) = (has_markers, last_epoch);
            if end == Some(loaded.segment.end) {
                if let Some(listed) = listed.filter(|listed| listed.size < loaded.segment.size) {
                    // The file is from before a compaction, as an inspection will show.
                    loaded.segment.size = listed.size;
                    loaded.segment.files.raise(Severity::Damaged);
                } else if stop.is_some() {
                    loaded.segment.files.raise(Severity::Damaged);
                }
                return Ok((loaded, None));
            }
            let size = listed.map_or(0, |listed| listed.size);
            let Some(hole) = self.find_hole(&loaded.segment, stop.as_ref(), end, size)? else {
                return Ok((loaded, stop));
            };
            segment = loaded.segment;
            has_markers |= hole.may_hold_markers;
            add_hole(&mut segment, hole, listed, epochs);
        }
    }

    /// Whether the file of a segment that is not read yet begins with an intact batch of another log.
    fn is_foreign(&self, segment: &Segment, listed: &Listed) -> Result<bool, DiskError> {
        let Some(expected) = listed.first_checksum.filter(|_| segment.size == 0) else {
            return Ok(false);
        };
        let mut view = segment.view(&self.config);
        view.end = listed.end;
        let found = survey(&view, Source::PageCache)?.first_checksum();
        let found = found.map_err(disk_error("reading", &segment.files, Part::Log))?;
        Ok(found.is_some_and(|found| found != expected))
    }

    /// The hole that begins at the end of `segment`, if flushed batches follow it.
    fn find_hole(
        &self,
        segment: &Segment,
        stop: Option<&Stop>,
        end: Option<Offset>,
        size: u64,
    ) -> Result<Option<Hole>, DiskError> {
        let limit = end.unwrap_or(self.point);
        // Which of two batches has the wrong epoch is unknown, so neither shows where the hole ends.
        let has_wrong_epoch = stop.is_some_and(|stop| matches!(stop.kind, DamageKind::FallingEpoch { .. }));
        if segment.end >= limit || has_wrong_epoch {
            return Ok(None);
        }
        let bounds = Bounds {
            end: end.unwrap_or(Offset(i64::MAX)),
            size,
            batch_bytes_max: self.config.batch_bytes_max,
        };
        let file = segment.files.open(Part::Log)?;
        let found = Survey::new(Some(file), segment.end, bounds, Source::PageCache).and_then(|mut survey| {
            survey.position = segment.size;
            survey.skip_hole()
        });
        let hole = found.map_err(disk_error("reading", &segment.files, Part::Log))?;
        Ok(Some(hole).filter(|hole| hole.offsets.end <= limit))
    }

    /// Restores the recorded damage, and handles the holes in which a leader epoch may begin. Such an epoch is taken
    /// to begin with the hole: a comparison of two logs then never finds more agreement than there is.
    pub(super) fn settle_damage(&mut self) {
        for segment in &self.segments {
            let list = self.list.as_ref();
            if let Some(&severity) = list
                .and_then(|list| list.damaged.get(&segment.base))
                .filter(|_| !segment.is_empty())
            {
                segment.files.raise(severity);
            }
            let holes = segment.files.health.lock().holes.clone();
            if list.and_then(|list| list.entry_of(segment)).is_none() {
                for hole in holes {
                    if self.epochs.extend_back(hole.offsets) {
                        segment.files.raise(Severity::Blocking);
                    }
                }
            }
        }
    }

    /// Syncs the rebuilt indexes of a trusted segment: no later flush does, and the next start must be able to trust them.
    pub(super) fn sync_rebuilt(&self, segment: &mut Segment) -> Result<(), DiskError> {
        segment.seal()?;
        for part in [Part::Index, Part::TimeIndex] {
            let file = segment.files.open(part)?;
            file.sync_data().map_err(disk_error("syncing", &segment.files, part))?;
        }
        segment.indexes_durable.store(true, Ordering::Release);
        self.shared.directory_changed();
        Ok(())
    }
}

fn add_hole(segment: &mut Segment, hole: Hole, listed: Option<&Listed>, epochs: &mut EpochCache) {
    (segment.size, segment.end) = (hole.bytes.end, hole.offsets.end);
    segment.files.raise(Severity::Damaged);
    segment.files.health.lock().holes.push(hole);
    if let Some(listed) = listed {
        segment.max_timestamp = listed.max_timestamp;
        segment.first_checksum = listed.first_checksum;
        for entry in listed.epochs.iter().filter(|entry| entry.start < segment.end) {
            epochs.assign(entry.epoch, entry.start);
        }
    }
}

/// A closed segment becomes one hole. Any other ends the log.
fn without_file(
    mut segment: Segment,
    listed: &Listed,
    next: Option<Offset>,
    epochs: &mut EpochCache,
) -> (Loaded, Option<Stop>) {
    let base = segment.base;
    let stop = if next == Some(listed.end) {
        add_hole(
            &mut segment,
            Hole::to_end(base..listed.end, 0, listed.size),
            Some(listed),
            epochs,
        );
        None
    } else {
        Some(Stop {
            offset: base,
            segment: base,
            position: 0,
            kind: DamageKind::Missing,
        })
    };
    (
        Loaded {
            segment,
            last_epoch: None,
            has_markers: true,
        },
        stop,
    )
}
