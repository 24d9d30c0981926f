//! The file that records how far a log is compacted, so that compaction continues there after a restart.
//!
//! The file is a cache: without it, compaction starts at the beginning of the log. It must never claim too much, or a
//! tombstone could expire while an older record of its key remains. So it is removed before the log is truncated below
//! its offset.

use std::io;
use std::path::Path;

use klamm_record::crc32c;
use klamm_types::Offset;

use crate::disk::{Disk, read_small, write_cache};
use crate::error::DiskError;

pub(crate) const FILE: &str = "compacted-offset";

/// The compacted segments MUST be durable already.
pub(crate) fn store(disk: &dyn Disk, dir: &Path, offset: Offset) {
    // After a failure the file has an older offset, which is safe.
    let _ = write_cache(disk, &dir.join(FILE), encode(offset).as_bytes());
}

/// The stored offset. A file that is damaged, or points beyond the end of the log, is removed.
pub(crate) fn load(disk: &dyn Disk, dir: &Path, log_end: Offset) -> Result<Option<Offset>, DiskError> {
    let path = dir.join(FILE);
    let Some(bytes) = read_small(disk, &path).map_err(DiskError::at("reading", &path))? else {
        return Ok(None);
    };
    let offset = decode(&bytes).filter(|offset| *offset <= log_end);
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

fn encode(offset: Offset) -> String {
    format!("{} {:08x}\n", offset.0, crc32c(&offset.0.to_be_bytes()))
}

fn decode(bytes: &[u8]) -> Option<Offset> {
    let text = str::from_utf8(bytes).ok()?;
    let offset = Offset(text.split_once(' ')?.0.parse().ok()?);
    (encode(offset) == text).then_some(offset)
}
