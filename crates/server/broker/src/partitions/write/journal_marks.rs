//! Notices a journal that somebody has deleted after a crash, although it had the only copy of acknowledged records.
//!
//! Each journal that may have batches has an empty *mark* file. The mark is hidden, and so survives `rm journal*`.

use std::path::{Path, PathBuf};

use klamm_log::disk::{OpenMode, remove_if_present};
use klamm_log::{Disk, DiskError};

const PREFIX: &str = ".needs-";
/// The mark of a journal on another volume.
pub(super) const EXTERNAL: &str = ".needs-external-journal";

fn mark_of(journal: &Path) -> PathBuf {
    journal.with_file_name(format!("{PREFIX}{}", journal.file_name().unwrap_or_default().display()))
}

/// The journal MUST exist durably.
pub(crate) fn set(disk: &dyn Disk, journal: &Path) -> Result<(), DiskError> {
    let mark = mark_of(journal);
    disk.open(&mark, OpenMode::Create)
        .map_err(DiskError::at("creating", &mark))?;
    sync_folder(disk, &mark)
}

/// MUST succeed before the journal may be removed.
pub(crate) fn clear(disk: &dyn Disk, journal: &Path) -> Result<(), DiskError> {
    remove(disk, &mark_of(journal))
}

pub(super) fn remove(disk: &dyn Disk, mark: &Path) -> Result<(), DiskError> {
    remove_if_present(disk, mark).map_err(DiskError::at("removing", mark))?;
    sync_folder(disk, mark)
}

fn sync_folder(disk: &dyn Disk, mark: &Path) -> Result<(), DiskError> {
    let folder = mark.parent().unwrap_or(mark);
    disk.sync_dir(folder).map_err(DiskError::at("syncing", folder))
}

/// A journal that has a mark.
pub(crate) struct Marked {
    pub journal: PathBuf,
    pub mark: PathBuf,
    pub is_missing: bool,
}

/// The marked journals inside the data directory.
pub(crate) fn list(disk: &dyn Disk, data: &Path) -> Result<Vec<Marked>, DiskError> {
    let entries = disk.list(data).map_err(DiskError::at("listing", data))?;
    let marked = entries.iter().filter_map(|mark| {
        let name = mark
            .name
            .strip_prefix(PREFIX)
            .filter(|_| !mark.name.starts_with(EXTERNAL))?;
        Some(Marked {
            journal: data.join(name),
            mark: data.join(&mark.name),
            is_missing: entries.iter().all(|entry| entry.name != name),
        })
    });
    Ok(marked.collect())
}
