//! The offsets of the partitions in a data directory, kept in checkpoint files that are written together.
//!
//! * recovery points: everything below them was flushed; recovery may truncate only above them.
//! * high watermarks, as lower bounds, and log starts.
//! * the leader epochs at the high watermarks. That file is written only when an epoch changes.
//!
//! One thread writes them every few seconds. When a log is truncated, its offsets must be lowered on disk before
//! anything new is appended, because other records may get the same offsets later. The workers decide which offsets are
//! right, not this code.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_log::{Checkpoint, CheckpointError, Disk, DiskError, LOG_START, RECOVERY_POINT, REPLICATION};
use klamm_replication::Endorsements;
use klamm_types::{HighWatermark, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;

use crate::{CheckpointOffsets, EndorsementFile};

/// Has the format of the offsets' files.
const COMMITTED_EPOCH: &str = "committed-epoch-checkpoint";

type Offsets = BTreeMap<TopicPartition, Offset>;
type OffsetsByPartition = HashMap<TopicPartition, CheckpointOffsets>;

#[derive(Debug, Default)]
struct Known {
    offsets: OffsetsByPartition,
    changed: bool,
}

/// The checkpoints of one data directory.
///
/// There are two locks. Workers hold `known` only for a moment; `durable` is held while the files are written, and is
/// taken first.
#[derive(Debug)]
pub struct Checkpoints {
    /// A further file, which can also be written alone.
    pub endorsements: EndorsementFile,
    disk: Arc<dyn Disk>,
    data: PathBuf,
    known: Mutex<Known>,
    /// The offsets as they are on the disk.
    durable: Mutex<OffsetsByPartition>,
}

impl Checkpoints {
    /// Reads the files of an earlier run. A missing or damaged file counts as empty, which is safe because every offset
    /// is a lower bound.
    pub fn open(disk: Arc<dyn Disk>, data: &Path) -> Result<Checkpoints, DiskError> {
        let mut offsets = OffsetsByPartition::new();
        for (partition, offset) in read(disk.as_ref(), &data.join(RECOVERY_POINT))? {
            offsets.entry(partition).or_default().recovery_point = offset;
        }
        for (partition, offset) in read(disk.as_ref(), &data.join(REPLICATION))? {
            offsets.entry(partition).or_default().high_watermark = offset;
        }
        for (partition, offset) in read(disk.as_ref(), &data.join(LOG_START))? {
            offsets.entry(partition).or_default().log_start = offset;
        }
        for (partition, epoch) in read(disk.as_ref(), &data.join(COMMITTED_EPOCH))? {
            offsets.entry(partition).or_default().committed_epoch = epoch.0.try_into().ok().map(LeaderEpoch);
        }
        Ok(Checkpoints {
            endorsements: EndorsementFile::open(Arc::clone(&disk), data)?,
            disk,
            data: data.to_owned(),
            durable: Mutex::new(offsets.clone()),
            known: Mutex::new(Known {
                offsets,
                changed: false,
            }),
        })
    }

    /// The offsets of a partition, if any are known.
    pub fn get(&self, partition: TopicPartition) -> Option<CheckpointOffsets> {
        self.known.lock().offsets.get(&partition).copied()
    }

    /// The high watermarks of all partitions.
    pub(crate) fn high_watermarks(&self) -> BTreeMap<TopicPartition, Offset> {
        let known = self.known.lock();
        known
            .offsets
            .iter()
            .map(|(&id, offsets)| (id, offsets.high_watermark))
            .collect()
    }

    /// Records newer offsets. The next `write` puts them on the disk; this call never waits for it.
    pub fn update(&self, partition: TopicPartition, newer: CheckpointOffsets) {
        let committed = newer.high_watermark.min(newer.recovery_point);
        self.endorsements.expire(partition, committed);
        let mut known = self.known.lock();
        let changed = known.offsets.insert(partition, newer) != Some(newer);
        known.changed |= changed;
    }

    /// Lowers the offsets to those of a recovered log. They are on the disk after the next `write`, which MUST come
    /// before any append.
    pub fn found(&self, partition: TopicPartition, end: Offset, committed: HighWatermark) {
        self.change(partition, |offsets| offsets.found(end, committed.into()));
    }

    /// Removes the offsets of these partitions, and waits for the disk if the files contain any of them.
    pub fn forget(&self, partitions: &[TopicPartition]) -> Result<(), DiskError> {
        let mut durable = self.durable.lock();
        let mut known = self.known.lock();
        for partition in partitions {
            self.endorsements.set(*partition, Endorsements::default());
            let was_known = known.offsets.remove(partition).is_some();
            known.changed |= was_known;
        }
        drop(known);
        if partitions.iter().any(|partition| durable.contains_key(partition)) {
            self.write_all(&mut durable)
        } else {
            Ok(())
        }
    }

    /// Lowers all offsets above `to`, before a log is truncated to it. Durable when it returns.
    pub fn lower(&self, partition: TopicPartition, to: Offset) -> Result<(), DiskError> {
        let mut durable = self.durable.lock();
        self.change(partition, |offsets| offsets.truncate(to));
        match durable.get(&partition) {
            Some(offsets) if *offsets != offsets.truncate(to) => self.write_all(&mut durable),
            _ => Ok(()),
        }
    }

    fn change(&self, partition: TopicPartition, changed: impl FnOnce(CheckpointOffsets) -> CheckpointOffsets) {
        let mut known = self.known.lock();
        if let Some(offsets) = known.offsets.get(&partition).copied() {
            let newer = changed(offsets);
            known.offsets.insert(partition, newer);
            known.changed |= newer != offsets;
        }
    }

    /// Writes the files if anything has changed.
    pub fn write(&self) -> Result<(), DiskError> {
        self.endorsements.write()?;
        let mut durable = self.durable.lock();
        let changed = self.known.lock().changed;
        if changed { self.write_all(&mut durable) } else { Ok(()) }
    }

    fn write_all(&self, durable: &mut OffsetsByPartition) -> Result<(), DiskError> {
        let mut known = self.known.lock();
        known.changed = false;
        let offsets = known.offsets.clone();
        drop(known);
        let written = self.write_files(&offsets, durable);
        if written.is_err() {
            self.known.lock().changed = true;
            // Some of the files may have been replaced already.
            for (partition, newer) in offsets {
                let older = durable.entry(partition).or_default();
                *older = older.max(newer);
            }
        } else {
            *durable = offsets;
        }
        written
    }

    fn write_files(&self, offsets: &OffsetsByPartition, durable: &OffsetsByPartition) -> Result<(), DiskError> {
        // The epochs come first, so that no high watermark is newer than its epoch.
        let epochs = committed_epochs(offsets);
        if epochs != committed_epochs(durable) {
            Checkpoint { offsets: epochs }.write(self.disk.as_ref(), &self.data.join(COMMITTED_EPOCH))?;
        }
        // In this order: a start counts what came back from a journal as committed only below the recovery point, so that
        // must not be newer than the high watermark.
        self.write_one(REPLICATION, offsets, |offsets| offsets.high_watermark)?;
        self.write_one(RECOVERY_POINT, offsets, |offsets| offsets.recovery_point)?;
        self.write_one(LOG_START, offsets, |offsets| offsets.log_start)
    }

    fn write_one(
        &self,
        file: &str,
        offsets: &OffsetsByPartition,
        offset_of: fn(&CheckpointOffsets) -> Offset,
    ) -> Result<(), DiskError> {
        let offsets = offsets
            .iter()
            .map(|(&partition, offsets)| (partition, offset_of(offsets)))
            .collect();
        let checkpoint = Checkpoint { offsets };
        checkpoint.write(self.disk.as_ref(), &self.data.join(file))
    }
}

fn committed_epochs(offsets: &OffsetsByPartition) -> Offsets {
    offsets
        .iter()
        .filter_map(|(&partition, offsets)| Some((partition, Offset(offsets.committed_epoch?.0.into()))))
        .collect()
}

fn read(disk: &dyn Disk, path: &Path) -> Result<Offsets, DiskError> {
    match Checkpoint::read(disk, path) {
        Ok(checkpoint) => Ok(checkpoint.unwrap_or_default().offsets),
        Err(CheckpointError::Disk(error)) => Err(error),
        Err(CheckpointError::Damaged) => {
            tracing::warn!(path = %path.display(), "ignoring a damaged checkpoint");
            Ok(Offsets::new())
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::RealDisk;
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    fn at(topic: u128) -> TopicPartition {
        TopicPartition {
            topic: TopicId::from_u128(topic),
            partition: PartitionId(0),
        }
    }

    fn offsets(recovery_point: i64, high_watermark: i64, log_start: i64) -> CheckpointOffsets {
        CheckpointOffsets {
            recovery_point: Offset(recovery_point),
            high_watermark: Offset(high_watermark),
            committed_epoch: Some(LeaderEpoch(3)),
            log_start: Offset(log_start),
        }
    }

    #[test]
    fn survives_and_goes_back_durably() {
        let temporary = tempfile::tempdir().unwrap();
        let open = || Checkpoints::open(Arc::new(RealDisk), temporary.path()).unwrap();
        let first = open();
        assert_eq!(first.get(at(1)), None);
        first.update(at(1), offsets(10, 9, 1));
        first.update(at(2), offsets(5, 5, 0));
        assert_eq!(open().get(at(1)), None);
        first.write().unwrap();
        assert_eq!(
            (open().get(at(1)), open().get(at(2))),
            (Some(offsets(10, 9, 1)), Some(offsets(5, 5, 0)))
        );
        first.lower(at(1), Offset(12)).unwrap();
        assert_eq!(open().get(at(1)), Some(offsets(10, 9, 1)));
        first.lower(at(1), Offset(9)).unwrap();
        assert_eq!(open().get(at(1)), Some(offsets(9, 9, 1)));
        first.forget(&[at(1)]).unwrap();
        assert_eq!((open().get(at(1)), open().get(at(2))), (None, Some(offsets(5, 5, 0))));
    }

    /// Found by simulation: after an election with data loss a log was truncated, but its higher high watermark was
    /// kept. The next start trusted it when other records had these offsets, and a reader was sent into the middle of a
    /// batch.
    #[test]
    fn no_checkpoint_lies_above_a_log_that_was_truncated() {
        let temporary = tempfile::tempdir().unwrap();
        let open = || Checkpoints::open(Arc::new(RealDisk), temporary.path()).unwrap();
        let at = at(1);
        let first = open();
        first.update(at, offsets(5, 58, 8));
        first.write().unwrap();
        first.lower(at, Offset(13)).unwrap();
        assert_eq!(open().get(at), Some(offsets(5, 13, 8)), "above the recovery point too");
        first.lower(at, Offset(0)).unwrap();
        assert_eq!(open().get(at), Some(offsets(0, 0, 0)), "the log begins anew");

        first.update(at, offsets(20, 58, 40));
        first.write().unwrap();
        let second = open();
        second.found(at, Offset(30), HighWatermark(58));
        assert_eq!(open().get(at), Some(offsets(20, 58, 40)));
        second.write().unwrap();
        assert_eq!(open().get(at), Some(offsets(20, 30, 30)));
        second.found(at, Offset(10), HighWatermark(0));
        second.write().unwrap();
        assert_eq!(
            open().get(at),
            Some(offsets(20, 0, 10)),
            "damage must be found by the next start too"
        );
    }
}
