//! The file that records how far a log is compacted, so that compaction continues there after a restart.
//!
//! The file is a cache: without it, compaction starts at the beginning of the log. It must never claim too much, or a
//! tombstone could expire while an older record of its key remains. So it is removed before the log is truncated below
//! its offset. An older version does not know the file and may copy uncompacted records there again, so the file also
//! has the size of the compacted segments, and is ignored if they have grown.

use std::io;
use std::path::Path;

use klamm_record::crc32c;
use klamm_types::Offset;

use crate::disk::{Disk, read_checked_file, write_cache};
use crate::error::DiskError;
use crate::segment::Segment;

pub(crate) const FILE: &str = "compacted-offset";

/// The compacted segments MUST be durable already.
pub(crate) fn store(disk: &dyn Disk, dir: &Path, offset: Offset, segments: &[Segment]) {
    // After a failure the file has an older offset, which is safe.
    let _ = write_cache(
        disk,
        &dir.join(FILE),
        encode(offset, size_below(offset, segments)).as_bytes(),
    );
}

/// The stored offset. A file that is damaged, or does not fit the segments, is removed.
pub(crate) fn load(disk: &dyn Disk, dir: &Path, segments: &[Segment]) -> Result<Option<Offset>, DiskError> {
    let path = dir.join(FILE);
    let Some(bytes) = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))? else {
        return Ok(None);
    };
    let fits = |&(offset, size): &(Offset, u64)| {
        segments.last().is_some_and(|last| offset <= last.end) && size_below(offset, segments) <= size
    };
    let offset = decode(&bytes).filter(fits).map(|(offset, _)| offset);
    if offset.is_none() {
        remove(disk, dir)?;
    }
    Ok(offset)
}

/// Removes the file durably, if it exists.
pub(crate) fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let path = dir.join(FILE);
    match disk.remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed
            .and_then(|()| disk.sync_dir(dir))
            .map_err(DiskError::at("removing", &path)),
    }
}

fn size_below(offset: Offset, segments: &[Segment]) -> u64 {
    segments
        .iter()
        .take_while(|segment| segment.base < offset)
        .map(|segment| segment.size)
        .sum()
}

fn encode(offset: Offset, size: u64) -> String {
    let numbers = format!("{} {size}", offset.0);
    format!("{numbers} {:08x}\n", crc32c(numbers.as_bytes()))
}

fn decode(bytes: &[u8]) -> Option<(Offset, u64)> {
    let text = str::from_utf8(bytes).ok()?;
    let mut numbers = text.split(' ');
    let (offset, size) = (Offset(numbers.next()?.parse().ok()?), numbers.next()?.parse().ok()?);
    (encode(offset, size) == text).then_some((offset, size))
}
