//! Damage inside a log. The log keeps working around the damage, and only the damaged batches are unreadable.
//!
//! ```text
//!  a failed read ──► suspect ──┐
//!  recovery ───────────────────┼─► Inspection ──► holes ──► Rebuild ──► Log::install
//!  a scrub (an Inspection) ────┘        └─► nothing found: intact again
//! ```
//!
//! A *hole* is a run of batches that cannot be read. The owner of the log finds other copies of them.

pub(crate) mod inspection;
mod install;
mod rebuild;
pub(crate) mod survey;

use std::ops::Range;
use std::sync::Arc;

use klamm_record::HEADER_SIZE;
use klamm_types::Offset;

pub use self::inspection::{Finding, Inspection};
pub use self::rebuild::{Rebuild, RebuiltSegments};
use crate::error::{ChangeError, DiskError};
use crate::log::Log;
use crate::segment::Segment;

/// Adjacent batches of one segment that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hole {
    pub offsets: Range<Offset>,
    /// Their place in the file. A single byte stands for an unknown size.
    pub bytes: Range<u64>,
    /// False if the hole is one batch whose header still shows ordinary records.
    pub may_hold_markers: bool,
}

impl Hole {
    /// The size of the lost batches, if it is known.
    pub fn size(&self) -> Option<u64> {
        Some(self.bytes.end - self.bytes.start).filter(|&size| size >= HEADER_SIZE as u64)
    }

    /// The rest of a segment that had `size` bytes.
    pub(crate) fn to_end(offsets: Range<Offset>, position: u64, size: u64) -> Hole {
        Hole {
            offsets,
            bytes: position..size.max(position + 1),
            may_hold_markers: true,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    #[default]
    Intact,
    /// A read has failed, perhaps only once.
    Suspect,
    Damaged,
    /// The damage hides producers, transactions or epochs, so the replica cannot work before the repair.
    Blocking,
}

/// What is known about the damage in one segment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Health {
    pub severity: Severity,
    pub holes: Vec<Hole>,
    /// The last inspection, until a read fails at another place.
    pub finding: Option<Box<inspection::Flaws>>,
}

/// A segment that needs an inspection or a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedSegment {
    pub offsets: Range<Offset>,
    pub severity: Severity,
    /// Empty if only an index is damaged, and before the first inspection.
    pub holes: Vec<Hole>,
    /// The same, unless the file is an outdated version: that is one hole, although its batches can be read.
    pub unreadable: Vec<Hole>,
    pub is_inspected: bool,
}

impl Log {
    /// Whether [`Log::damaged_segments`] has any, or the log lacks its first producer snapshot.
    pub fn needs_repair(&self) -> bool {
        self.first_snapshot > Severity::Intact || self.worst_segment() > Severity::Intact
    }

    /// Whether the replica must wait for a repair.
    pub fn is_blocked(&self) -> bool {
        self.first_snapshot.max(self.worst_segment()) == Severity::Blocking
    }

    pub(crate) fn worst_segment(&self) -> Severity {
        let severities = self.segments.iter().map(|segment| segment.files.severity());
        severities.max().unwrap_or_default()
    }

    pub fn damaged_segments(&self) -> Vec<DamagedSegment> {
        let damaged = |segment: &Segment| {
            let health = segment.files.health.lock();
            (health.severity > Severity::Intact).then(|| DamagedSegment {
                offsets: segment.base..segment.end,
                severity: health.severity,
                holes: health.holes.clone(),
                unreadable: health
                    .finding
                    .as_ref()
                    .map_or(&health.holes, |flaws| &flaws.holes)
                    .clone(),
                is_inspected: health.finding.is_some(),
            })
        };
        self.segments.iter().filter_map(damaged).collect()
    }

    /// The first offset from `offset` on at which a segment begins or the log ends.
    pub fn segment_boundary_from(&self, offset: Offset) -> Option<Offset> {
        let bases = self.segments.iter().map(|segment| segment.base);
        bases
            .chain([self.log_end_offset()])
            .find(|&boundary| boundary >= offset)
    }

    /// The known hole that contains an offset.
    pub fn hole_at(&self, offset: Offset) -> Option<Range<Offset>> {
        let health = self.segment_of(offset).files.health.lock();
        let hole = health.holes.iter().find(|hole| hole.offsets.contains(&offset))?;
        Some(hole.offsets.clone())
    }

    /// Notes that the replica's state cannot be rebuilt before the segment with this base offset is repaired.
    ///
    /// # Errors
    /// The disk failed.
    pub fn block_on(&mut self, base: Offset) -> Result<(), DiskError> {
        self.segment_of(base).files.raise(Severity::Blocking);
        self.invalidate_unbuilt_indexes()
    }

    /// Applies the result of an inspection, and returns whether the segment is damaged. The result is ignored if the
    /// segment has changed meanwhile. Waits for the disk if there is damage to record.
    pub fn note_finding(&mut self, finding: Finding) -> bool {
        let segment = self.segment_of(finding.files.base());
        if finding.revision != self.shared.revision() || !Arc::ptr_eq(&segment.files, &finding.files) {
            return false;
        }
        if segment.end <= self.flushed && finding.fills_holes_of(segment) {
            segment.end_reservation();
            segment.files.release();
        }
        let severity = finding.apply(segment);
        if severity >= Severity::Damaged
            && let Err(error) = self.store_list(|list| list.damaged.extend([(segment.base, severity)]))
        {
            tracing::warn!(%error, cause = %error.source, "recording damage failed");
        }
        severity >= Severity::Damaged
    }

    /// Closes the open segment if it begins below `end`, because only closed segments are replaced.
    pub(crate) fn close_below(&mut self, end: Offset) -> Result<(), ChangeError> {
        if let Some(failure) = self.failure() {
            return Err(ChangeError::Failed(failure));
        }
        if self.active().base < end && !self.active().is_empty() {
            self.roll()?;
        }
        Ok(())
    }

    /// Checks the small files that cannot be rebuilt from the batches. Waits for the disk.
    ///
    /// # Errors
    /// The disk failed. The log is not affected.
    pub fn scrub_small_files(&mut self) -> Result<(), DiskError> {
        self.check_first_snapshot()?;
        self.restore_list()
    }
}
