//! Joins neighbouring segments that have become small: one new file takes the place of several.
//!
//! The new files take the names of the first segment, then the others are removed. If the power fails in between, two
//! files hold the same offsets. So the file `joining-segments` says from before the first rename until after the last
//! removal which segments become one, and the next start finishes what was begun.

use std::ops::Range;
use std::path::{Path, PathBuf};

use klamm_types::Offset;

use super::rewrite::REPLACED;
use crate::config::LogConfig;
use crate::disk::{Disk, read_small, remove_if_present, write_atomically};
use crate::error::DiskError;
use crate::index::{Entry, OffsetEntry, TimeEntry};
use crate::names::{self, FileKind};
use crate::segment::SegmentView;
use crate::truncate::remove_segment_files;

const JOINING: &str = "joining-segments";
const REPAIR: &str = " repair";

type TemporaryName = fn(&Path, Offset, &str) -> PathBuf;

/// How many segments, from the first on, fit into one and into the free space. At least one.
pub(super) fn joinable(views: &[SegmentView], config: &LogConfig, space_bytes: u64) -> usize {
    let (mut bytes, mut index, mut times) = (0, 0, 0);
    let fits = |view: &&SegmentView| {
        bytes += view.size;
        index += (view.index_entries + 1) * OffsetEntry::SIZE as u64;
        times += (view.time_entries + 1) * TimeEntry::SIZE as u64;
        bytes <= config.segment_bytes.min(i32::MAX as u64).min(space_bytes)
            && index.max(times) <= config.segment_index_bytes
            && view.end.0 - views[0].base.0 <= i64::from(i32::MAX)
    };
    views.iter().take_while(fits).count().max(1)
}

/// Notes durably that one segment from `base` to `end` replaces all that begin in between. Its new files MUST be
/// complete.
pub(super) fn begin(disk: &dyn Disk, dir: &Path, base: Offset, end: Offset) -> Result<(), DiskError> {
    let path = dir.join(JOINING);
    let text = format!("{} {}\n", base.0, end.0);
    write_atomically(disk, &path, text.as_bytes()).map_err(DiskError::at("writing", &path))
}

/// Like [`begin`], for all segments of a repair.
pub(crate) fn begin_repair(
    disk: &dyn Disk,
    dir: &Path,
    segments: impl Iterator<Item = Range<Offset>>,
) -> Result<(), DiskError> {
    let path = dir.join(JOINING);
    let lines: Vec<String> = segments
        .map(|offsets| format!("{} {}{REPAIR}\n", offsets.start, offsets.end))
        .collect();
    write_atomically(disk, &path, lines.concat().as_bytes()).map_err(DiskError::at("writing", &path))
}

fn parse(line: &str) -> Option<(Range<Offset>, TemporaryName)> {
    let (numbers, temporary): (_, TemporaryName) = match line.strip_suffix(REPAIR) {
        Some(numbers) => (numbers, names::repaired),
        None => (line, names::replacement),
    };
    let (base, end) = numbers.split_once(' ')?;
    Some((Offset(base.parse().ok()?)..Offset(end.parse().ok()?), temporary))
}

/// Removes the segments whose batches the first one has taken over, then the note.
pub(super) fn end(disk: &dyn Disk, dir: &Path, others: impl Iterator<Item = Offset>) -> Result<(), DiskError> {
    for base in others {
        remove_segment_files(disk, dir, base)?;
    }
    let sync = || disk.sync_dir(dir).map_err(DiskError::at("syncing the directory", dir));
    // The note must outlast what it speaks of, and must be gone before a new segment can begin in that range.
    sync()?;
    let path = dir.join(JOINING);
    remove_if_present(disk, &path).map_err(DiskError::at("removing", &path))?;
    sync()
}

/// Finishes a joining that was interrupted. Must run before anything else reads or removes files of the log.
pub(crate) fn finish(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let path = dir.join(JOINING);
    let Some(note) = read_small(disk, &path).map_err(DiskError::at("reading", &path))? else {
        return Ok(());
    };
    let text = String::from_utf8_lossy(&note);
    let Some(lines) = text.lines().map(parse).collect::<Option<Vec<_>>>() else {
        // It was written whole, so somebody has changed it. Overlapping segments are then reported as damage.
        tracing::warn!(path = %path.display(), "the record of merged segments cannot be read");
        return Ok(());
    };
    let entries = disk.list(dir).map_err(DiskError::at("listing", dir))?;
    for (offsets, temporary) in &lines {
        for suffix in REPLACED {
            let from = temporary(dir, offsets.start, suffix);
            if entries.iter().any(|entry| from.ends_with(&entry.name)) {
                let to = names::path(dir, offsets.start, suffix);
                disk.rename(&from, &to).map_err(DiskError::at("renaming", &from))?;
            }
        }
    }
    let is_joined = |base| {
        lines
            .iter()
            .any(|(offsets, _)| offsets.start < base && base < offsets.end)
    };
    disk.sync_dir(dir)
        .map_err(DiskError::at("syncing the directory", dir))?;
    let others = entries.iter().filter_map(|entry| match names::kind(&entry.name) {
        FileKind::Log(other) if is_joined(other) => Some(other),
        _ => None,
    });
    end(disk, dir, others)
}
