//! Records that have left their log but stay on the disk until an operator discards them.
//!
//! Before a truncation removes records that may have been committed, the records are saved in a directory that ends in
//! `-aside`. The directory gets that name only once it is complete and durable. Strays are listed here too.
//!
//! Records may have been committed if the log is damaged, if they begin below its high watermark, or if they predate an
//! election that may have lost records. Elections older than the partition's history count as such. Records below the
//! leader's log start offset are not kept, nor is an incomplete write that recovery removes. At most one segment is
//! copied if the file system has hard links.

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};

use klamm_hosting::NamedPartition;
use klamm_log::{Disk, DiskError, EntryKind, Log, SegmentFile, segment_files};
use klamm_replication::Replica;
use klamm_types::{LeaderEpoch, Offset, PartitionId};

use crate::directory::{self, DirectoryError, STRAY_SUFFIX, failed};
use crate::{DataDir, Truncation, TruncationError};

const SUFFIX: &str = "-aside";
/// Marks a directory that is being written or discarded. The next start removes it.
pub(crate) const UNFINISHED_SUFFIX: &str = "-aside.tmp";

/// Decides which truncations must save their records first.
#[derive(Clone, Copy, Debug)]
pub struct Protection {
    /// Records below this offset may have been committed.
    pub committed_end: Offset,
    /// Records of earlier epochs may have been committed too, because a follower's or a stored high watermark lags.
    pub clean_since: LeaderEpoch,
    /// The free space that saving must leave on the disk.
    pub free_bytes_min: u64,
}

impl Protection {
    /// `clean_since` is the leader epoch after which all of the partition's elections were clean.
    pub fn of(replica: &Replica, clean_since: LeaderEpoch, free_bytes_min: u64) -> Protection {
        let (committed_end, clean_since) = if replica.is_damaged() {
            // The log, and with it the high watermark, seems to end at the damage.
            (Offset(i64::MAX), clean_since)
        } else if replica.has_diverged() {
            (replica.high_watermark().into(), clean_since)
        } else {
            // The log agrees with the leader's log, and is only copied again.
            (Offset(0), LeaderEpoch::NONE)
        };
        Protection {
            committed_end,
            clean_since,
            free_bytes_min,
        }
    }

    fn covers(self, log: &Log, offset: Offset) -> bool {
        let epoch = log.epochs().iter().rfind(|entry| entry.start <= offset);
        offset < self.committed_end || epoch.is_some_and(|entry| entry.epoch < self.clean_since)
    }
}

/// Why records were set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A truncation removed the records from their log.
    Truncated,
    /// The metadata do not assign the whole log to this broker.
    Stray,
}

/// A directory of records that were set aside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The directory's name.
    pub name: String,
    pub kind: Kind,
    /// Very long topic names are shortened.
    pub topic: String,
    pub partition: PartitionId,
    pub segments: Vec<SegmentFile>,
}

impl Entry {
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.size_bytes).sum()
    }

    /// Deletes the records for good. The broker may be running.
    pub fn discard(&self, disk: &dyn Disk, data: &Path) -> Result<(), DirectoryError> {
        let (path, doomed) = (
            data.join(&self.name),
            data.join(format!("discarded{UNFINISHED_SUFFIX}")),
        );
        remove_unfinished(disk, &doomed)?;
        match disk.rename(&path, &doomed) {
            Ok(()) => directory::remove(disk, &doomed, &mut || ()),
            Err(error) if error.kind() == io::ErrorKind::StorageFull => directory::remove(disk, &path, &mut || ()),
            Err(error) => Err(failed("renaming", &path)(error)),
        }
    }
}

/// The entries of a data directory, by name.
pub fn list(disk: &dyn Disk, data: &Path) -> Result<Vec<Entry>, DiskError> {
    let mut entries = Vec::new();
    for found in disk.list(data).map_err(DiskError::at("listing", data))? {
        let Some(mut entry) = parse_name(&found.name).filter(|_| found.kind == EntryKind::Directory) else {
            continue;
        };
        match segment_files(disk, &data.join(&entry.name)) {
            // An operator has just discarded the entry.
            Err(error) if error.source.kind() == io::ErrorKind::NotFound => continue,
            segments => entry.segments = segments?,
        }
        entries.push(entry);
    }
    Ok(entries)
}

/// Parses `TOPIC-PARTITION.TOPIC_ID.MARK-aside` and `TOPIC-PARTITION.TOPIC_ID[.NUMBER]-stray`.
fn parse_name(name: &str) -> Option<Entry> {
    let (kind, stem) = match name.strip_suffix(SUFFIX) {
        Some(stem) => (Kind::Truncated, stem),
        None => (Kind::Stray, name.strip_suffix(STRAY_SUFFIX)?),
    };
    let (mut partition, last) = stem.rsplit_once('.')?;
    if kind == Kind::Truncated || last.parse::<u32>().is_ok() {
        partition = partition.rsplit_once('.')?.0;
    }
    let (topic, number) = partition.rsplit_once('-')?;
    Some(Entry {
        name: name.to_owned(),
        kind,
        topic: topic.to_owned(),
        partition: PartitionId(number.parse().ok()?),
        segments: Vec::new(),
    })
}

/// Saves the records that `truncation` would remove, if they may have been committed. Returns their directory.
pub(crate) fn save(
    data: &DataDir,
    partition: &NamedPartition,
    log: &Log,
    truncation: &Truncation,
    protection: Protection,
) -> Result<Option<PathBuf>, TruncationError> {
    // A restart also removes the records below its offset, but the bucket has them, or the leader has deleted them.
    let from = log.log_start_offset().max(truncation.offset());
    if from > log.log_end_offset() || !protection.covers(log, from) {
        return Ok(None);
    }
    let suffix = log.suffix(from)?;
    let (first, bytes) = (suffix.first_offset, suffix.size_bytes());
    if bytes == 0 {
        return Ok(None);
    }
    let (disk, topic) = (data.disk.as_ref(), partition.id.topic);
    let path_with = |ending: String| data.path.join(directory::with_ending(&partition.name, &ending));
    // The name identifies the content, so a truncation that is repeated after a crash finds its earlier copy.
    let epoch = log.last_epoch().unwrap_or(LeaderEpoch::NONE);
    let path = path_with(format!(".{topic}.{first}_{epoch}_{bytes}{SUFFIX}"));
    if !disk.has_dir(&path) {
        let unfinished = path_with(format!(".{topic}{UNFINISHED_SUFFIX}"));
        let write = || {
            disk.create_dir(&unfinished)
                .map_err(DiskError::at("creating", &unfinished))?;
            suffix.save(&unfinished, protection.free_bytes_min)?;
            disk.rename(&unfinished, &path)
                .map_err(DiskError::at("renaming", &unfinished))
        };
        data.remove_unfinished(&unfinished);
        write()
            .inspect_err(|_| data.remove_unfinished(&unfinished))
            .map_err(TruncationError::SetAside)?;
    }
    let synced = disk.sync_dir(&data.path).map_err(DiskError::at("syncing", &data.path));
    synced.map(|()| Some(path)).map_err(TruncationError::SetAside)
}

pub(crate) fn remove_unfinished(disk: &dyn Disk, path: &Path) -> Result<(), DirectoryError> {
    match directory::remove(disk, path, &mut || ()) {
        Err(error) if error.source.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
