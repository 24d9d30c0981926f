//! The *segment list* says what a log's directory must contain, so that recovery can tell a lost file from a deleted one,
//! and a damaged index from an intact one.
//!
//! A deletion is durable here before the first file is renamed. A closed segment is listed by the flush that syncs its
//! indexes, and the open segment by a clean stop. Recovery accepts an unlisted segment as it is, and lists it.
//!
//! The file's name ends in `.tmp` because older versions remove such files at every start. A list therefore never
//! outlives changes that it has not recorded.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::RangeBounds;
use std::path::Path;
use std::str::{FromStr, Split};
use std::sync::{Arc, Weak};

use klamm_types::{EpochStart, LeaderEpoch, Offset, Timestamp};

use crate::aborted::{Digest, Entries};
use crate::damage::Severity;
use crate::disk::{Disk, read_checked_file, remove_if_present, write_cache, write_synced_cache};

use crate::error::{DiskError, Failure};
use crate::flush::Shared;
use crate::log::Log;
use crate::segment::Segment;
use crate::small_files::{with_checksum, without_checksum};

pub const FILE: &str = "segment-list.tmp";
const VERSION: &str = "1";

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentList {
    /// The segments below this offset were deleted on purpose.
    pub first_base: Offset,
    /// A producer snapshot at `first_base` describes the deleted records.
    pub has_first_snapshot: bool,
    /// Second copies of two offsets that the log's batches do not show.
    pub log_start: Offset,
    pub recopy_offset: Offset,
    pub segments: BTreeMap<Offset, Listed>,
    /// The segments with damage that no repair has removed yet.
    pub damaged: BTreeMap<Offset, Severity>,
}

/// A segment whose batches and indexes were durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub end: Offset,
    pub size: u64,
    pub max_timestamp: Timestamp,
    /// `None` if compaction or a repair may replace the first batch before the list is written again.
    pub first_checksum: Option<u32>,
    pub aborted: Digest,
    pub epochs: Vec<EpochStart>,
}

impl SegmentList {
    /// `None` if the file is missing or damaged.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<SegmentList>, DiskError> {
        let path = dir.join(FILE);
        let bytes = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
        Ok(bytes.and_then(|bytes| SegmentList::decode(&bytes)))
    }

    /// The entry of a segment, unless the segment has changed since it was listed.
    pub fn entry_of(&self, segment: &Segment) -> Option<&Listed> {
        let listed = self.segments.get(&segment.base)?;
        (listed.end == segment.end && listed.size == segment.size).then_some(listed)
    }

    /// Removes the segments with these base offsets.
    pub fn forget(&mut self, bases: impl RangeBounds<Offset>) {
        self.segments.retain(|base, _| !bases.contains(base));
        self.damaged.retain(|base, _| !bases.contains(base));
    }

    /// Whether the list says more than what the only segment looked like.
    pub fn is_worth_a_sync(&self) -> bool {
        self.segments.len() > 1 || self.first_base.max(self.log_start) > Offset(0) || !self.damaged.is_empty()
    }

    fn encode(&self) -> String {
        let mut text = format!(
            "{VERSION}\n{} {} {} {}\n",
            self.first_base, self.has_first_snapshot, self.log_start, self.recopy_offset
        );
        // Writing to a string cannot fail.
        for (base, listed) in &self.segments {
            let Listed { end, size, .. } = listed;
            let Digest { count, checksum } = listed.aborted;
            let first = listed.first_checksum.map_or(-1, i64::from);
            let _ = write!(
                text,
                "segment {base} {end} {size} {} {first} {count} {checksum}",
                listed.max_timestamp.0
            );
            for EpochStart { epoch, start } in &listed.epochs {
                let _ = write!(text, " {epoch}@{start}");
            }
            text.push('\n');
        }
        for (base, severity) in &self.damaged {
            let word = if *severity == Severity::Blocking {
                "blocking"
            } else {
                "damaged"
            };
            let _ = writeln!(text, "{word} {base}");
        }
        with_checksum(text)
    }

    fn decode(bytes: &[u8]) -> Option<SegmentList> {
        let mut lines = without_checksum(bytes)?.lines();
        lines.next().filter(|version| *version == VERSION)?;
        let words = &mut lines.next()?.split(' ');
        let mut list = SegmentList {
            first_base: Offset(field(words)?),
            has_first_snapshot: field(words)?,
            log_start: Offset(field(words)?),
            recopy_offset: Offset(field(words)?),
            ..SegmentList::default()
        };
        for line in lines {
            let words = &mut line.split(' ');
            let kind = words.next()?;
            let base = Offset(field(words)?);
            match kind {
                "segment" => list.segments.extend([(base, decode_segment(words)?)]),
                "damaged" => list.damaged.extend([(base, Severity::Damaged)]),
                "blocking" => list.damaged.extend([(base, Severity::Blocking)]),
                _ => return None,
            }
        }
        Some(list)
    }
}

fn field<T: FromStr>(words: &mut Split<'_, char>) -> Option<T> {
    words.next()?.parse().ok()
}

fn decode_segment(words: &mut Split<'_, char>) -> Option<Listed> {
    let epoch = |word: &str| {
        let parts = &mut word.split('@');
        Some(EpochStart {
            epoch: LeaderEpoch(field(parts)?),
            start: Offset(field(parts)?),
        })
    };
    Some(Listed {
        end: Offset(field(words)?),
        size: field(words)?,
        max_timestamp: Timestamp(field(words)?),
        first_checksum: field::<i64>(words)?.try_into().ok(),
        aborted: Digest {
            count: field(words)?,
            checksum: field(words)?,
        },
        epochs: words.map(epoch).collect::<Option<_>>()?,
    })
}

/// The list in memory, which the log shares with its jobs.
#[derive(Debug, Default)]
pub(crate) struct ListFile {
    pub list: SegmentList,
    /// The file may differ from `list`.
    pub is_stale: bool,
}

impl ListFile {
    pub fn edit(&mut self, change: impl FnOnce(&mut SegmentList)) {
        let before = self.list.clone();
        change(&mut self.list);
        self.is_stale |= self.list != before;
    }

    /// Replaces a stale file, and returns whether it did. The caller then syncs the directory. A full disk must still
    /// be able to delete segments, so it loses the file instead until the next call.
    pub fn write(&mut self, disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
        if !self.is_stale {
            return Ok(false);
        }
        let path = dir.join(FILE);
        match write_synced_cache(disk, &path, self.list.encode().as_bytes()).map_err(DiskError::at("writing", &path)) {
            Ok(()) => self.is_stale = false,
            Err(error) if error.is_full() => {
                remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?
            }
            Err(error) => return Err(error),
        }
        Ok(true)
    }

    /// Durably replaces a stale file.
    pub fn store(&mut self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        if self.write(disk, dir)? {
            let synced = disk.sync_dir(dir).inspect_err(|_| self.is_stale = true);
            synced.map_err(DiskError::at("syncing the directory", dir))?;
        }
        Ok(())
    }
}

/// Stores the log start in the segment list, on a thread that may wait for the disk. Dropping the job is harmless.
#[derive(Debug)]
pub struct LogStartJob {
    shared: Weak<Shared>,
    revision: u64,
    disk: Arc<dyn Disk>,
    dir: Arc<Path>,
    log_start: Offset,
}

impl LogStartJob {
    /// A failure is only logged, because the checkpoints have the log start too.
    pub fn run(self) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut file = shared.list.lock();
        if shared.revision() == self.revision {
            file.edit(|list| list.log_start = list.log_start.max(self.log_start));
            if let Err(error) = file.store(&*self.disk, &self.dir) {
                tracing::warn!(%error, cause = %error.source, "storing a log start failed");
            }
        }
    }
}

impl Log {
    /// `None` if the first segment shows the log start anyway.
    pub fn log_start_job(&self) -> Option<LogStartJob> {
        (self.log_start > self.first_segment_base()).then(|| LogStartJob {
            shared: Arc::downgrade(&self.shared),
            revision: self.shared.revision(),
            disk: Arc::clone(&self.disk),
            dir: Arc::clone(&self.dir),
            log_start: self.log_start,
        })
    }

    /// The log start that a [`LogStartJob`] or a restart of the log has stored.
    pub fn listed_log_start(&self) -> Offset {
        self.shared.list.lock().list.log_start
    }

    pub(crate) fn listed(&self, segment: &Segment) -> Listed {
        let may_change = self.config.compaction.is_some() || self.compacted_offset() > Offset(0);
        Listed {
            end: segment.end,
            size: segment.size,
            max_timestamp: segment.max_timestamp,
            first_checksum: segment.first_checksum.filter(|_| !may_change),
            aborted: self.aborted.get(&segment.base).map(Entries::digest).unwrap_or_default(),
            epochs: self.epochs.clipped(segment.base..segment.end),
        }
    }

    /// Brings the list that recovery has found up to date. An ordinary start writes nothing.
    pub(crate) fn adopt_list(&self, found: Option<SegmentList>) -> Result<(), DiskError> {
        let mut file = self.shared.list.lock();
        file.list = found.unwrap_or_default();
        if self.failure().is_some() {
            return Ok(());
        }
        let (first_base, end) = (self.first_segment_base(), self.log_end_offset());
        file.edit(|list| {
            list.has_first_snapshot &= list.first_base == first_base;
            list.first_base = first_base;
            list.log_start = list.log_start.min(end);
            list.segments
                .retain(|&base, listed| self.segment_of(base).base == base && listed.end <= end);
            list.damaged.retain(|&base, _| self.segment_of(base).base == base);
            for segment in self.segments.iter().filter(|segment| !segment.is_empty()) {
                let severity = segment.files.severity();
                if severity >= Severity::Damaged {
                    list.damaged.insert(segment.base, severity);
                } else if segment.are_indexes_durable() && (self.segments.len() > 1 || !self.aborted.is_empty()) {
                    list.segments.insert(segment.base, self.listed(segment));
                }
            }
        });
        file.store(&*self.disk, &self.dir)
    }

    /// Changes the list durably. After an error, the list in memory is unchanged.
    pub(crate) fn store_list(&self, change: impl FnOnce(&mut SegmentList)) -> Result<(), DiskError> {
        let mut file = self.shared.list.lock();
        let before = file.list.clone();
        file.edit(change);
        file.store(&*self.disk, &self.dir).inspect_err(|_| file.list = before)
    }

    /// MUST precede the replacement of the segments with these base offsets.
    pub(crate) fn expect_replacements(&self, bases: impl RangeBounds<Offset>) -> Result<(), DiskError> {
        self.store_list(|list| {
            list.segments
                .range_mut(bases)
                .for_each(|(_, listed)| listed.first_checksum = None)
        })
    }

    /// Lists segments that have replaced others. If the write fails, a later one lists them.
    pub(crate) fn list_replacements(&self, segments: &[Segment]) {
        let mut file = self.shared.list.lock();
        for segment in segments {
            file.list.forget(segment.base..segment.end);
            file.list.segments.insert(segment.base, self.listed(segment));
        }
        file.list.recopy_offset = self.recopy_offset();
        file.is_stale = true;
        if let Err(error) = file.store(&*self.disk, &self.dir) {
            tracing::warn!(%error, cause = %error.source, "listing new segments failed");
        }
    }

    /// Lists all segments at a clean stop. Thousands of small logs may stop at once, so their lists are not synced.
    pub(crate) fn list_all(&self) -> Result<(), DiskError> {
        let mut file = self.shared.list.lock();
        let filled = self.segments.iter().filter(|segment| !segment.is_empty());
        file.edit(|list| list.segments = filled.map(|segment| (segment.base, self.listed(segment))).collect());
        if !file.is_stale {
            return Ok(());
        }
        self.shared.directory_changed();
        let write_unsynced = || write_cache(&*self.disk, &self.dir.join(FILE), file.list.encode().as_bytes());
        if self.segments.len() > 1 || file.list.is_worth_a_sync() || write_unsynced().is_err() {
            file.write(&*self.disk, &self.dir)?;
        }
        Ok(())
    }

    /// Removes the file durably, before the log begins again at another offset.
    pub(crate) fn remove_list(&self) -> Result<(), DiskError> {
        *self.shared.list.lock() = ListFile::default();
        self.remove_durably(FILE)
    }

    /// Writes the list again if its file is lost or damaged. Waits for the disk.
    pub(crate) fn restore_list(&self) -> Result<(), DiskError> {
        if self.failure() == Some(Failure::Flush) {
            return Ok(());
        }
        let mut file = self.shared.list.lock();
        file.is_stale |= SegmentList::load(&*self.disk, &self.dir)?.unwrap_or_default() != file.list;
        file.store(&*self.disk, &self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_survives_its_file_but_no_flipped_bit() {
        let listed = Listed {
            first_checksum: Some(u32::MAX),
            end: Offset(20),
            size: 900,
            max_timestamp: Timestamp::NONE,
            aborted: Digest { count: 2, checksum: 7 },
            epochs: vec![EpochStart {
                epoch: LeaderEpoch(3),
                start: Offset(10),
            }],
        };
        let list = SegmentList {
            first_base: Offset(10),
            has_first_snapshot: true,
            log_start: Offset(12),
            recopy_offset: Offset(15),
            segments: [(Offset(10), listed)].into(),
            damaged: [(Offset(10), Severity::Damaged), (Offset(20), Severity::Blocking)].into(),
        };
        let bytes = list.encode().into_bytes();
        assert_eq!(SegmentList::decode(&bytes), Some(list));
        for position in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[position] ^= 1;
            assert_eq!(SegmentList::decode(&flipped), None, "byte {position}");
        }
    }
}
