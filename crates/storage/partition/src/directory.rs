//! The directories of partitions: their names, `partition.metadata`, and how they are created, renamed and deleted.
//!
//! `<data>/<topic>-<partition>/` is a partition, `….<topic id>-delete` one that waits for its removal, `…-future`
//! an incomplete copy from another data directory, and `…-stray` one that is not in the metadata and is kept for an
//! operator to inspect. Except for `partition.metadata`, the files in a directory belong to the log. Other things in
//! the data directory, such as the `lost+found` of a mounted file system, are left alone.

use std::io;
use std::path::{Path, PathBuf};

use klamm_hosting::{Disposal, NamedPartition, is_directory_stem};
use klamm_log::disk::remove_dir_all;
use klamm_log::{Disk, DiskError, EntryKind, PartitionMetadata, PartitionMetadataError};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{PartitionId, TopicId, TopicPartition};

const DELETE_SUFFIX: &str = "-delete";
const FUTURE_SUFFIX: &str = "-future";
pub(crate) const STRAY_SUFFIX: &str = "-stray";
/// The longest file name that common file systems accept.
const NAME_BYTES_MAX: usize = 255;

/// An operation on a partition's directory that failed.
#[derive(Debug, thiserror::Error)]
#[error("{act} the partition directory {}", path.display())]
pub struct DirectoryError {
    pub act: &'static str,
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

/// A directory in the data directory, classified by its name and content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    Partition {
        name: String,
        partition: TopicPartition,
    },
    /// Renamed by an earlier run, or copied only in part. It is to be removed.
    Deleted {
        name: String,
    },
    /// An incomplete copy of records that were being set aside or discarded.
    Unfinished {
        name: String,
    },
    /// Has the name of a partition, but no readable `partition.metadata`.
    Nameless {
        name: String,
    },
}

/// The partition directories of `data`, in the order of their names.
pub fn list(disk: &dyn Disk, data: &Path) -> Result<Vec<Found>, DirectoryError> {
    let entries = disk.list(data).map_err(failed("listing", data))?;
    let mut found = Vec::new();
    for entry in entries {
        if entry.kind != EntryKind::Directory || entry.name.ends_with(STRAY_SUFFIX) {
            continue;
        }
        if is_marked(&entry.name, DELETE_SUFFIX) || is_marked(&entry.name, FUTURE_SUFFIX) {
            found.push(Found::Deleted { name: entry.name });
        } else if entry.name.ends_with(crate::set_aside::UNFINISHED_SUFFIX) {
            found.push(Found::Unfinished { name: entry.name });
        } else if let Some(number) = parse_name(&entry.name) {
            let path = data.join(&entry.name);
            found.push(match read_topic_id(disk, &path)? {
                Some(topic) => Found::Partition {
                    partition: TopicPartition {
                        topic,
                        partition: number,
                    },
                    name: entry.name,
                },
                None => Found::Nameless { name: entry.name },
            });
        }
    }
    Ok(found)
}

/// Creates the directory of a new partition with its `partition.metadata`, durably. An earlier log under that
/// name, left by a failed rename, is kept as a stray and never adopted.
pub fn create(disk: &dyn Disk, data: &Path, name: &str, topic: TopicId) -> Result<(), DirectoryError> {
    let path = data.join(name);
    match disk.create_dir(&path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if let Some(owner) = earlier_owner(disk, &path, topic)?.filter(|_| !is_planted(Bug::AdoptDirectory)) {
                let stray = mark_stray(disk, data, name, owner)?;
                tracing::warn!(path = %stray.display(), "renamed and kept the directory of an earlier replica");
                disk.create_dir(&path).map_err(failed("making", &path))?;
            }
        }
        other => other.map_err(failed("making", &path))?,
    }
    PartitionMetadata { topic_id: topic }
        .write(disk, &path)
        .map_err(within("writing into", &path))?;
    disk.sync_dir(data).map_err(failed("syncing the parent of", &path))
}

/// The topic that a directory belongs to, unless a new replica of `topic` may use it. `TopicId::ZERO` stands for
/// an unknown topic.
fn earlier_owner(disk: &dyn Disk, path: &Path, topic: TopicId) -> Result<Option<TopicId>, DirectoryError> {
    Ok(match read_topic_id(disk, path)? {
        Some(owner) if owner != topic => Some(owner),
        owner => (judge_nameless(disk, path)? == Nameless::Log).then_some(owner.unwrap_or(TopicId::ZERO)),
    })
}

/// Renames the directory of a released partition, and returns its new path. `None` if the partition has no directory
/// of its own, because its creation failed. The rename is durable after [`sync`].
pub fn retire(
    disk: &dyn Disk,
    data: &Path,
    partition: &NamedPartition,
    disposal: Disposal,
) -> Result<Option<PathBuf>, DirectoryError> {
    let (name, topic) = (&*partition.name, partition.id.topic);
    if read_topic_id(disk, &data.join(name))? != Some(topic) {
        return Ok(None);
    }
    match disposal {
        Disposal::Delete => mark_deleted(disk, data, name, topic).map(Some),
        Disposal::Stray => put_aside(disk, data, name, topic, STRAY_SUFFIX).map(Some),
    }
}

/// Makes the renames in the data directory durable.
pub fn sync(disk: &dyn Disk, data: &Path) -> Result<(), DirectoryError> {
    disk.sync_dir(data).map_err(failed("syncing", data))
}

/// The content of a directory that has a partition's name but no readable `partition.metadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nameless {
    /// Left by an interrupted creation: no records were ever stored in it.
    Unfinished,
    /// It holds segments.
    Log,
    /// Files that are not Klamm's.
    Foreign,
}

pub fn judge_nameless(disk: &dyn Disk, path: &Path) -> Result<Nameless, DirectoryError> {
    let entries = disk.list(path).map_err(failed("listing", path))?;
    Ok(if entries.iter().any(|entry| entry.name.ends_with(".log")) {
        Nameless::Log
    } else if entries
        .iter()
        .all(|entry| entry.name.starts_with(PartitionMetadata::FILE))
    {
        Nameless::Unfinished
    } else {
        Nameless::Foreign
    })
}

/// Renames the directory so that no start takes it for a partition. Returns its new path, for the removal.
fn mark_deleted(disk: &dyn Disk, data: &Path, name: &str, topic: TopicId) -> Result<PathBuf, DirectoryError> {
    put_aside(disk, data, name, topic, DELETE_SUFFIX)
}

/// Renames the directory of a partition that is not in the metadata. It is kept.
pub fn mark_stray(disk: &dyn Disk, data: &Path, name: &str, topic: TopicId) -> Result<PathBuf, DirectoryError> {
    let path = put_aside(disk, data, name, topic, STRAY_SUFFIX)?;
    sync(disk, data)?;
    Ok(path)
}

/// Removes a directory that was marked deleted, with everything in it; calls `rest` after each piece of a large file.
pub fn remove(disk: &dyn Disk, path: &Path, rest: &mut dyn FnMut()) -> Result<(), DirectoryError> {
    remove_dir_all(disk, path, rest).map_err(failed("removing", path))?;
    match path.parent() {
        Some(parent) => disk.sync_dir(parent).map_err(failed("syncing the parent of", path)),
        None => Ok(()),
    }
}

fn put_aside(
    disk: &dyn Disk,
    data: &Path,
    name: &str,
    topic: TopicId,
    suffix: &str,
) -> Result<PathBuf, DirectoryError> {
    let (from, to) = (data.join(name), unused_path(disk, data, name, topic, suffix));
    disk.rename(&from, &to).map_err(failed("renaming", &from))?;
    Ok(to)
}

/// An unused path for the copy of a replica from another data directory.
pub fn future_path(disk: &dyn Disk, data: &Path, name: &str, topic: TopicId) -> PathBuf {
    unused_path(disk, data, name, topic, FUTURE_SUFFIX)
}

/// Frees a name. A directory that has it, left by a failed rename, is kept as a stray.
pub fn vacate(disk: &dyn Disk, data: &Path, name: &str) -> Result<(), DirectoryError> {
    let path = data.join(name);
    if disk.has_dir(&path) {
        mark_stray(disk, data, name, read_topic_id(disk, &path)?.unwrap_or(TopicId::ZERO))?;
    }
    Ok(())
}

fn unused_path(disk: &dyn Disk, data: &Path, name: &str, topic: TopicId, suffix: &str) -> PathBuf {
    let mut to = with_ending(name, &format!(".{topic}{suffix}"));
    let mut attempt = 1;
    while disk.has_dir(&data.join(&to)) {
        // The directory of the same partition was renamed before: keep both.
        to = with_ending(name, &format!(".{topic}.{attempt}{suffix}"));
        attempt += 1;
    }
    data.join(to)
}

/// Appends `ending` to a partition's name. Like Kafka, shortens the topic's name if the result would be too long.
pub(crate) fn with_ending(name: &str, ending: &str) -> String {
    let (topic, number) = name.split_at(name.rfind('-').unwrap_or(name.len()));
    let room = NAME_BYTES_MAX.saturating_sub(number.len() + ending.len());
    format!("{topic:.room$}{number}{ending}")
}

/// Whether [`unused_path`] made this name. Other directories may be called `old-delete`, for example.
fn is_marked(name: &str, suffix: &str) -> bool {
    let Some((partition, mark)) = name.strip_suffix(suffix).and_then(|name| name.rsplit_once('.')) else {
        return false;
    };
    // A number follows the id if the same partition was deleted before.
    let (partition, id) = match mark.parse::<u32>() {
        Ok(_) => partition.rsplit_once('.').unwrap_or_default(),
        Err(_) => (partition, mark),
    };
    is_partition_name(partition) && id.parse::<TopicId>().is_ok()
}

/// Whether a partition's directory may have this name.
pub fn is_partition_name(name: &str) -> bool {
    parse_name(name).is_some()
}

fn parse_name(name: &str) -> Option<PartitionId> {
    let (topic, number) = name.rsplit_once('-')?;
    let canonical = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    let number: i32 = number.parse().ok()?;
    (canonical && is_directory_stem(topic)).then_some(PartitionId(number))
}

pub fn read_topic_id(disk: &dyn Disk, path: &Path) -> Result<Option<TopicId>, DirectoryError> {
    match PartitionMetadata::read(disk, path) {
        Ok(metadata) => Ok(metadata.map(|metadata| metadata.topic_id)),
        Err(PartitionMetadataError::Damaged) => Ok(None),
        Err(PartitionMetadataError::Disk(error)) => Err(within("reading", path)(error)),
    }
}

fn within(act: &'static str, path: &Path) -> impl FnOnce(DiskError) -> DirectoryError {
    move |error| DirectoryError {
        act,
        path: path.to_owned(),
        source: error.source,
    }
}

pub(crate) fn failed(act: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DirectoryError {
    move |source| DirectoryError {
        act,
        path: path.to_owned(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::RealDisk;

    use super::*;

    #[test]
    fn makes_finds_and_puts_aside() {
        let temporary = tempfile::tempdir().unwrap();
        let (disk, data) = (RealDisk, temporary.path());
        let topic = TopicId::from_u128(7);
        let partition = TopicPartition {
            topic,
            partition: PartitionId(12),
        };
        create(&disk, data, "a-b-12", topic).unwrap();
        std::fs::create_dir(data.join("empty-0")).unwrap();
        for foreign in ["not a partition", "lost+found", "old-delete", "a.b-delete"] {
            std::fs::create_dir(data.join(foreign)).unwrap();
        }
        let found = list(&disk, data).unwrap();
        assert_eq!(
            found,
            [
                Found::Partition {
                    name: "a-b-12".to_owned(),
                    partition
                },
                Found::Nameless {
                    name: "empty-0".to_owned()
                }
            ]
        );
        let deleted = mark_deleted(&disk, data, "a-b-12", topic).unwrap();
        create(&disk, data, "a-b-12", topic).unwrap();
        let again = mark_deleted(&disk, data, "a-b-12", topic).unwrap();
        assert_ne!(deleted, again);
        mark_stray(&disk, data, "empty-0", topic).unwrap();
        assert!(
            list(&disk, data)
                .unwrap()
                .iter()
                .all(|found| matches!(found, Found::Deleted { .. }))
        );
        remove(&disk, &deleted, &mut || ()).unwrap();
        remove(&disk, &again, &mut || ()).unwrap();
        assert_eq!(list(&disk, data).unwrap(), []);
    }

    #[test]
    fn the_directory_of_another_topic_is_neither_adopted_nor_deleted() {
        let temporary = tempfile::tempdir().unwrap();
        let (disk, data) = (RealDisk, temporary.path());
        let name = format!("{}-9999", "x".repeat(249));
        let (old, topic) = (TopicId::from_u128(1), TopicId::from_u128(2));
        let new = NamedPartition {
            id: TopicPartition {
                topic,
                partition: PartitionId(9999),
            },
            name: name.as_str().into(),
        };
        assert_eq!(retire(&disk, data, &new, Disposal::Delete).unwrap(), None);
        create(&disk, data, &name, old).unwrap();
        std::fs::write(data.join(&name).join("0.log"), "old").unwrap();
        assert_eq!(retire(&disk, data, &new, Disposal::Delete).unwrap(), None);

        create(&disk, data, &name, topic).unwrap();
        assert!(!data.join(&name).join("0.log").exists());
        assert!(
            data.join(format!("{}-9999.{old}-stray/0.log", "x".repeat(221)))
                .exists()
        );
        // A replica that moves back does not adopt its previous log either.
        std::fs::write(data.join(&name).join("0.log"), "moved away").unwrap();
        create(&disk, data, &name, topic).unwrap();
        assert!(!data.join(&name).join("0.log").exists());
        retire(&disk, data, &new, Disposal::Delete).unwrap();
        let name = format!("{}-9999.{topic}-delete", "x".repeat(220));
        assert_eq!(list(&disk, data).unwrap(), [Found::Deleted { name }]);
    }

    #[test]
    fn only_the_rest_of_a_creation_may_go() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path();
        let judged = || judge_nameless(&RealDisk, path).unwrap();
        assert_eq!(judged(), Nameless::Unfinished);
        std::fs::write(path.join("partition.metadata.tmp"), "").unwrap();
        assert_eq!(judged(), Nameless::Unfinished);
        std::fs::write(path.join("holiday.jpg"), "").unwrap();
        assert_eq!(judged(), Nameless::Foreign);
        std::fs::write(path.join("00000000000000000000.log"), "").unwrap();
        assert_eq!(judged(), Nameless::Log);
    }

    #[test]
    fn names() {
        assert_eq!(parse_name("orders-0"), Some(PartitionId(0)));
        assert_eq!(parse_name("a.b-c-31"), Some(PartitionId(31)));
        for bad in ["orders", "orders-", "orders-x", "orders-+1", "-1", "orders-99999999999"] {
            assert_eq!(parse_name(bad), None, "{bad}");
        }
    }
}
