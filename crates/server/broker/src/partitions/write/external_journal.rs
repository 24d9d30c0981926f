//! Ties a journal on another volume to its data directory.
//!
//! A mark in the data directory has the journal's path and stamp, so it outlives an unmounted or replaced volume. Recovery
//! reads only the external journal that the mark names. Version 0.1.4 sees a mark without its journal, and so
//! refuses to start after a crash.

use std::path::{Path, PathBuf};

use klamm_log::disk::{read_checked_file, write_atomically};
use klamm_log::{DiskError, JournalContent, JournalStamp, with_checksum, without_checksum};
use klamm_partition::{DataDir, ExternalJournal};

use super::journal_marks;

/// Why an external journal cannot be trusted after a crash.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("{0} is missing")]
    Missing(PathBuf),
    #[error("{0} is another journal, or has a damaged header,")]
    Foreign(PathBuf),
    #[error("{0} is an outdated copy")]
    Outdated(PathBuf),
    #[error("{0} has been overwritten by a copy of this data directory")]
    Taken(PathBuf),
    #[error("the mark of the journal is damaged")]
    DamagedMark,
    #[error("the journal cannot be read")]
    Disk(#[from] DiskError),
}

pub(crate) fn mark_path(data: &DataDir) -> PathBuf {
    data.path.join(journal_marks::EXTERNAL)
}

/// MUST succeed before the journal is written.
pub(crate) fn mark(data: &DataDir, journal: &Path, stamp: JournalStamp) -> Result<(), DiskError> {
    let text = with_checksum(format!("{} {} {}\n", stamp.salt, stamp.number, journal.display()));
    let path = mark_path(data);
    write_atomically(&*data.disk, &path, text.as_bytes()).map_err(DiskError::at("writing", &path))
}

/// Makes the external journal void, if there is one.
pub(crate) fn unmark(data: &DataDir) -> Result<(), DiskError> {
    journal_marks::remove(&*data.disk, &mark_path(data))
}

/// Reads the journal that the mark names. Its volume may have another mount point now, so the journal of the settings
/// counts too.
pub(crate) fn read(data: &DataDir, configured: Option<&Path>) -> Result<Option<ExternalJournal>, Unusable> {
    let mark = mark_path(data);
    let Some(bytes) = read_checked_file(&*data.disk, &mark).map_err(DiskError::at("reading", &mark))? else {
        return Ok(None);
    };
    let (expected, marked) = decode(&bytes).ok_or(Unusable::DamagedMark)?;
    let read = |path: &Path| {
        let path = path.to_owned();
        let Some(content) = JournalContent::read(&*data.disk, &path)? else {
            return Err(Unusable::Missing(path));
        };
        match content.stamp().filter(|stamp| stamp.salt == expected.salt) {
            None => Err(Unusable::Foreign(path)),
            Some(stamp) if stamp.number < expected.number => Err(Unusable::Outdated(path)),
            // Every start updates the mark before it writes the journal.
            Some(_) if content.has_later_life_than(expected) => Err(Unusable::Taken(path)),
            Some(_) => Ok(Some(ExternalJournal {
                path,
                mark: mark.clone(),
                content,
            })),
        }
    };
    read(marked).or_else(|error| {
        configured
            .filter(|&path| path != marked)
            .and_then(|path| read(path).ok())
            .ok_or(error)
    })
}

fn decode(bytes: &[u8]) -> Option<(JournalStamp, &Path)> {
    let mut words = without_checksum(bytes)?.strip_suffix('\n')?.splitn(3, ' ');
    let stamp = JournalStamp {
        salt: words.next()?.parse().ok()?,
        number: words.next()?.parse().ok()?,
    };
    Some((stamp, Path::new(words.next()?)))
}
