//! The small files beside the logs: checkpoints of a data directory, and two files in each partition directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use klamm_record::crc32c;
use klamm_types::{Offset, PartitionId, TopicId, TopicPartition};

use crate::disk::{Disk, OpenMode, read_checked_file, remove_if_present, write_atomically};
use crate::error::DiskError;

/// Recovery points: below them everything is flushed.
pub const RECOVERY_POINT: &str = "recovery-point-offset-checkpoint";
/// High watermarks, as lower bounds.
pub const REPLICATION: &str = "replication-offset-checkpoint";
/// Log start offsets that are above the start of the first segment.
pub const LOG_START: &str = "log-start-offset-checkpoint";

const VERSION: &str = "1";

/// A checkpoint file: one offset for each partition of a data directory. It is replaced as a whole.
///
/// The files are text, so that people can read them, with a checksum that detects damage. Partitions are identified by
/// topic id, so a topic that was deleted and created again has no checkpoint. The caller defines what the offsets mean.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    pub offsets: BTreeMap<TopicPartition, Offset>,
}

/// Why a checkpoint could not be read.
#[derive(Debug, thiserror::Error)]
pub enum CheckpointError {
    #[error("reading the checkpoint")]
    Disk(#[from] DiskError),
    /// To be treated as missing: the offsets must be determined in another way.
    #[error("the checkpoint is damaged")]
    Damaged,
}

impl Checkpoint {
    /// Reads the checkpoint at `path`; `None` if there is none.
    ///
    /// # Errors
    /// The disk failed, or the file is damaged.
    pub fn read(disk: &dyn Disk, path: &Path) -> Result<Option<Checkpoint>, CheckpointError> {
        let bytes = read_checked_file(disk, path).map_err(DiskError::at("reading", path))?;
        bytes
            .map(|bytes| Checkpoint::decode(&bytes).ok_or(CheckpointError::Damaged))
            .transpose()
    }

    /// Replaces the checkpoint at `path`; durable when it returns.
    ///
    /// # Errors
    /// The disk failed. The file holds either the old checkpoint or the new one.
    pub fn write(&self, disk: &dyn Disk, path: &Path) -> Result<(), DiskError> {
        write_atomically(disk, path, &self.encode()).map_err(DiskError::at("writing", path))
    }

    fn encode(&self) -> Vec<u8> {
        let mut text = format!("{VERSION}\n{}\n", self.offsets.len());
        for (at, offset) in &self.offsets {
            text.push_str(&format!("{} {} {offset}\n", at.topic, at.partition));
        }
        with_checksum(text).into_bytes()
    }

    fn decode(bytes: &[u8]) -> Option<Checkpoint> {
        let mut lines = without_checksum(bytes)?.lines();
        if lines.next()? != VERSION {
            return None;
        }
        let count: usize = lines.next()?.parse().ok()?;
        let mut offsets = BTreeMap::new();
        for line in lines {
            let mut words = line.split(' ');
            let at = TopicPartition {
                topic: words.next()?.parse().ok()?,
                partition: PartitionId(words.next()?.parse().ok()?),
            };
            offsets.insert(at, Offset(words.next()?.parse().ok()?));
        }
        (offsets.len() == count).then_some(Checkpoint { offsets })
    }
}

/// Ends lines of text with a line that has their checksum.
pub fn with_checksum(text: String) -> String {
    let checksum = crc32c(text.as_bytes());
    text + &format!("crc {checksum:08x}\n")
}

/// The inverse of [`with_checksum`]; `None` if the bytes are damaged.
pub fn without_checksum(bytes: &[u8]) -> Option<&str> {
    let (body, checksum) = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.rsplit_once("crc ")?;
    (u32::from_str_radix(checksum, 16).ok()? == crc32c(body.as_bytes())).then_some(body)
}

/// `partition.metadata`: the topic to which a partition directory belongs, in Kafka's format. This file decides; the
/// directory's name is only for people.
///
/// That format has no checksum, so an empty file `partition.metadata.<topic id>` repeats the id in its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartitionMetadata {
    pub topic_id: TopicId,
}

/// Why the file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum PartitionMetadataError {
    #[error("reading the partition's metadata")]
    Disk(#[from] DiskError),
    #[error("the partition's metadata is damaged")]
    Damaged,
}

impl PartitionMetadata {
    /// The file's name.
    pub const FILE: &str = "partition.metadata";

    /// Reads the topic of a partition directory; `None` if no file names one.
    ///
    /// # Errors
    /// The disk failed, or the file is damaged and has no second copy.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<PartitionMetadata>, PartitionMetadataError> {
        let stored = Self::read_file(disk, dir);
        if matches!(stored, Ok(Some(stored)) if stored.has_copy(disk, dir)) {
            return stored;
        }
        let entries = disk.list(dir).unwrap_or_default();
        let mut ids = entries.iter().filter_map(|entry| {
            let id = entry.name.strip_prefix(Self::FILE)?.strip_prefix('.')?;
            id.parse().ok()
        });
        match (ids.next(), ids.next()) {
            (Some(topic_id), None) => Ok(Some(PartitionMetadata { topic_id })),
            _ => stored,
        }
    }

    /// Durably writes both files into a partition directory, which must exist.
    ///
    /// # Errors
    /// The disk failed.
    pub fn write(self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        self.write_copy(disk, dir)?;
        let path = dir.join(Self::FILE);
        let text = format!("version: 0\ntopic_id: {}", self.topic_id);
        write_atomically(disk, &path, text.as_bytes()).map_err(DiskError::at("writing", &path))
    }

    /// Replaces whichever of the two files is missing or damaged.
    ///
    /// # Errors
    /// The disk failed.
    pub fn repair(self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        if Self::read_file(disk, dir).ok().flatten() != Some(self) {
            tracing::warn!(path = %dir.display(), "replacing a missing or damaged partition.metadata");
            self.write(disk, dir)?;
        } else if !self.has_copy(disk, dir) {
            self.write_copy(disk, dir)?;
        }
        Ok(())
    }

    fn read_file(disk: &dyn Disk, dir: &Path) -> Result<Option<PartitionMetadata>, PartitionMetadataError> {
        let path = dir.join(Self::FILE);
        let bytes = read_checked_file(disk, &path).map_err(DiskError::at("reading", &path))?;
        bytes
            .map(|bytes| PartitionMetadata::decode(&bytes).ok_or(PartitionMetadataError::Damaged))
            .transpose()
    }

    fn copy_path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{}.{}", Self::FILE, self.topic_id))
    }

    fn has_copy(self, disk: &dyn Disk, dir: &Path) -> bool {
        disk.open(&self.copy_path(dir), OpenMode::Read).is_ok()
    }

    fn write_copy(self, disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let path = self.copy_path(dir);
        disk.open(&path, OpenMode::Create)
            .map(drop)
            .map_err(DiskError::at("creating", &path))
    }

    fn decode(bytes: &[u8]) -> Option<PartitionMetadata> {
        let mut lines = std::str::from_utf8(bytes).ok()?.lines();
        if lines.next()? != "version: 0" {
            return None;
        }
        let topic_id: TopicId = lines.next()?.strip_prefix("topic_id: ")?.parse().ok()?;
        (lines.next().is_none() && topic_id != TopicId::ZERO).then_some(PartitionMetadata { topic_id })
    }
}

/// `unflushed`: marks a partition directory whose log may hold records that counted as replicated before they were
/// flushed.
///
/// The mark is an empty file beside `partition.metadata`; only its presence matters. While it exists, a power cut may
/// have lost acknowledged records, whatever the topic's durability is now. The replica decides when to set and remove
/// it; the log does not use it.
#[derive(Clone, Copy, Debug)]
pub struct UnflushedMark;

impl UnflushedMark {
    const FILE: &str = "unflushed";

    /// Whether the mark is set in a partition directory.
    ///
    /// # Errors
    /// The disk failed.
    pub fn is_set(disk: &dyn Disk, dir: &Path) -> Result<bool, DiskError> {
        let path = dir.join(Self::FILE);
        match disk.open(&path, OpenMode::Read) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(DiskError::at("reading", &path)(error)),
        }
    }

    /// Sets it; durable when it returns.
    ///
    /// # Errors
    /// The disk failed.
    pub fn set(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let path = dir.join(Self::FILE);
        let written = disk
            .open(&path, OpenMode::Create)
            .and_then(|file| file.sync_data())
            .and_then(|()| disk.sync_dir(dir));
        written.map_err(DiskError::at("writing", &path))
    }

    /// Removes it; durable when it returns. The whole log must have been flushed before.
    ///
    /// # Errors
    /// The disk failed.
    pub fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
        let path = dir.join(Self::FILE);
        let removed = remove_if_present(disk, &path).and_then(|()| disk.sync_dir(dir));
        removed.map_err(DiskError::at("removing", &path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SimDisk;

    #[test]
    fn a_checkpoint_is_read_as_written_or_not_believed() {
        let at = |topic, partition| TopicPartition {
            topic: TopicId::from_u128(topic),
            partition: PartitionId(partition),
        };
        let checkpoint = Checkpoint {
            offsets: BTreeMap::from([
                (at(1, 0), Offset(5)),
                (at(1, 2), Offset(0)),
                (at(9, 0), Offset(1 << 40)),
            ]),
        };
        let bytes = checkpoint.encode();
        assert_eq!(Checkpoint::decode(&bytes), Some(checkpoint.clone()));
        for position in 0..bytes.len() {
            let mut broken = bytes.clone();
            broken[position] ^= 1;
            let read = Checkpoint::decode(&broken);
            assert!(read.is_none() || read.as_ref() == Some(&checkpoint), "byte {position}");
            assert_eq!(Checkpoint::decode(&bytes[..position]), None, "cut at {position}");
        }

        let disk = SimDisk::new();
        let path = Path::new("/").join(RECOVERY_POINT);
        assert!(Checkpoint::read(&disk, &path).unwrap().is_none());
        checkpoint.write(&disk, &path).unwrap();
        disk.crash(&mut |_| 0);
        assert_eq!(Checkpoint::read(&disk, &path).unwrap(), Some(checkpoint));
        assert!(disk.flip_bit(&path, 3, 0));
        assert!(matches!(Checkpoint::read(&disk, &path), Err(CheckpointError::Damaged)));
    }

    #[test]
    fn the_topic_id_survives_damage_to_either_file() {
        let disk = SimDisk::new();
        let dir = Path::new("/topic-0");
        disk.create_dir(dir).unwrap();
        assert_eq!(PartitionMetadata::read(&disk, dir).unwrap(), None);
        let metadata = PartitionMetadata {
            topic_id: TopicId::from_u128(77),
        };
        metadata.write(&disk, dir).unwrap();
        assert_eq!(PartitionMetadata::read(&disk, dir).unwrap(), Some(metadata));
        let path = dir.join(PartitionMetadata::FILE);
        // The first flip breaks the format, and the second one leaves the id of another topic.
        for position in [0, 25] {
            assert!(disk.flip_bit(&path, position, 1));
            assert_eq!(PartitionMetadata::read(&disk, dir).unwrap(), Some(metadata));
            metadata.repair(&disk, dir).unwrap();
        }
        for lost in [metadata.copy_path(dir), path] {
            disk.remove_file(&lost).unwrap();
            assert_eq!(PartitionMetadata::read(&disk, dir).unwrap(), Some(metadata));
            metadata.repair(&disk, dir).unwrap();
        }
        for bad in [
            "",
            "version: 1\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ",
            "version: 0\ntopic_id: x",
        ] {
            assert_eq!(PartitionMetadata::decode(bad.as_bytes()), None, "{bad:?}");
        }
    }

    #[test]
    fn setting_and_removing_the_mark_survive_a_power_cut() {
        let disk = SimDisk::new();
        let dir = Path::new("/topic-0");
        disk.create_dir(dir).unwrap();
        disk.sync_dir(Path::new("/")).unwrap();
        assert!(!UnflushedMark::is_set(&disk, dir).unwrap());
        UnflushedMark::set(&disk, dir).unwrap();
        disk.crash(&mut |_| 0);
        assert!(UnflushedMark::is_set(&disk, dir).unwrap());
        UnflushedMark::set(&disk, dir).unwrap();
        UnflushedMark::remove(&disk, dir).unwrap();
        disk.crash(&mut |_| 0);
        assert!(!UnflushedMark::is_set(&disk, dir).unwrap());
        UnflushedMark::remove(&disk, dir).unwrap();
    }
}
