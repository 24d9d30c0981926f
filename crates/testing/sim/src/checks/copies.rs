//! Counts a partition's real copies whenever the metadata remove a replica or a broker deletes one, and checks that
//! moved replicas leave nothing behind. The checks read the disks, so a missing log never counts as a copy.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_invariants::{Broken, copies_kept};
use klamm_log::disk::read_small;
use klamm_log::{Disk, JournalContent, Log, LogConfig, PartitionMetadata, RecoveryHint, SimDisk};
use klamm_metadata::Image;
use klamm_metadata::image::PartitionState;
use klamm_record::BatchHeader;
use klamm_types::{NodeId, Offset, TopicPartition};

use super::Checks;
use crate::broker::ReplicaId;

impl Checks<'_> {
    /// Checks the replica lists of the newest metadata entry against those of the previous image.
    pub fn follow_moves(&mut self, before: &Image) {
        for partition in 0..self.ledgers.len() {
            let known = *self.controller.partition(partition);
            let old = before.partition(known.topic, known.number);
            let (Some(old), Some(new)) = (old, self.controller.state(partition).cloned()) else {
                continue;
            };
            let configured = self
                .controller
                .image()
                .min_insync_replicas(self.controller.topic_name(partition)) as usize;
            let ledger = &mut self.ledgers[partition];
            ledger.copies_min = ledger.copies_min.min(configured).min(new.replication_factor());
            if (&old.replicas, &old.reassignment) == (&new.replicas, &new.reassignment) {
                continue;
            }
            self.count_move(old, &new);
            for &node in old.replicas.iter().filter(|node| !new.replicas.contains(node)) {
                self.ledgers[partition].removals.insert(node, new.partition_epoch);
                let Some(broker) = self.broker_index(node) else {
                    continue;
                };
                let replica_id = ReplicaId { broker, partition };
                let kept = self.check_other_copies(replica_id);
                self.hold(kept.map_err(|broken| broken.at(format!("removing {replica_id}"))));
            }
        }
    }

    fn count_move(&mut self, old: &PartitionState, new: &PartitionState) {
        let counts = &mut self.counts;
        counts.factor_changes += u64::from(old.replication_factor() != new.replication_factor());
        if old.original() != new.original() {
            counts.finished_moves += 1;
        } else if !new.is_moving() {
            counts.cancelled_moves += 1;
        } else if old.is_moving() {
            counts.retargeted_moves += 1;
        }
    }

    /// Checks that the partition's other replicas have enough copies of the committed records.
    pub fn check_other_copies(&self, leaving: ReplicaId) -> Result<(), Broken> {
        let partition = leaving.partition;
        let state = self.controller.state(partition);
        let Some(state) = state.filter(|_| !self.is_loss_pending(partition)) else {
            return Ok(());
        };
        let ledger = &self.ledgers[partition];
        let committed = ledger.committed_end();
        let mut remaining: Vec<(NodeId, Offset)> = Vec::new();
        let mut lost = 0;
        for (index, broker) in self.brokers.iter().enumerate() {
            // A rebuilt quorum may have missed a move, and learns of the new replica when its broker registers.
            let may_be_replica =
                state.replicas.contains(&broker.node) || self.controller.image().awaits_registration(broker.node);
            if index == leaving.broker || !may_be_replica {
                continue;
            }
            let end = self.end_on_disk(ReplicaId {
                broker: index,
                partition,
            });
            remaining.extend(end.map(|end| (broker.node, end)));
            let files = broker.files.get(&partition);
            let is_excused = files.is_some_and(|files| files.was_damaged || files.end_before_loss >= committed);
            lost += usize::from(is_excused && end < Some(committed));
        }
        copies_kept(committed, &remaining, lost, ledger.copies_min)
    }

    /// The end of the committed records that a broker's disk has; `None` without a log.
    pub fn end_on_disk(&self, replica_id: ReplicaId) -> Option<Offset> {
        self.brokers[replica_id.broker].without_faults(|| self.read_end(replica_id))
    }

    fn read_end(&self, replica_id: ReplicaId) -> Option<Offset> {
        let (broker, ledger) = (&self.brokers[replica_id.broker], &self.ledgers[replica_id.partition]);
        let (disk, directory) = self.directory_on_disk(replica_id)?;
        let end = self.end_in_segments(replica_id, disk, &directory);
        if !self.plan.setup.journal || end >= Some(ledger.committed_end()) {
            return end;
        }
        let from_journal = match broker.process {
            Some(_) => (self.replayed(replica_id, disk, &directory))
                .and_then(|copy| self.end_in_segments(replica_id, &copy, &directory)),
            // After a power cut, only the journal has the newest batches until the broker starts.
            None => Some(broker.flushed(replica_id.partition)),
        };
        end.max(from_journal)
    }

    /// A copy of the disk on which the journal has restored the log's deferred writes, as after a kill.
    fn replayed(&self, replica_id: ReplicaId, disk: &SimDisk, directory: &Path) -> Option<SimDisk> {
        let copy = SimDisk::from_state(disk.state());
        copy.take_faults();
        copy.set_capacity(None);
        let topic = PartitionMetadata::read(&copy, directory).ok()??.topic_id;
        let partition = self.controller.partition(replica_id.partition).number;
        let id = TopicPartition { topic, partition };
        let read = |thread| JournalContent::read(&copy, Path::new(&format!("/journal.{thread}"))).ok()?;
        let journal = (0..self.plan.setup.threads_max)
            .filter_map(read)
            .find(|journal| journal.has(id))?;
        let (config, hint) = (LogConfig::default(), RecoveryHint::default());
        let (mut log, _) = Log::open(Arc::new(copy.clone()), directory, config, hint).ok()?;
        let restored = journal.restore(id, &mut log, self.true_wall(), &|| ());
        restored.ok().map(|_| copy)
    }

    fn end_in_segments(&self, replica_id: ReplicaId, disk: &SimDisk, directory: &Path) -> Option<Offset> {
        let ledger = &self.ledgers[replica_id.partition];
        let mut end = None;
        for entry in disk.list(directory).ok()? {
            let Some(base) = entry.name.strip_suffix(".log").and_then(|base| base.parse().ok()) else {
                continue;
            };
            // The records below the first segment were deleted on request, or are in the bucket.
            end = end.or(Some(Offset(base)));
            let bytes = read_small(disk, &directory.join(&entry.name)).ok()??;
            let mut rest = &bytes[..];
            while let Ok(header) = BatchHeader::parse(rest)
                && let Some(behind) = rest.get(header.size()..)
            {
                if ledger.epoch_at(header.base_offset) == Some(header.partition_leader_epoch) {
                    end = end.max(Some(header.next_offset()));
                }
                rest = behind;
            }
        }
        end
    }

    /// Each disk of the broker that has a log of the partition, with the log's directory. Deleting or restoring a topic
    /// renames its directories, so only the topic id identifies a log.
    pub fn folders_of(&self, replica_id: ReplicaId) -> impl Iterator<Item = (usize, PathBuf)> {
        let (partition, root) = (self.controller.partition(replica_id.partition), Path::new("/"));
        let ending = format!("-{}", partition.number);
        let drives = self.brokers[replica_id.broker].drives.iter().enumerate();
        drives.filter_map(move |(number, drive)| {
            let is_own = |directory: &PathBuf| {
                let metadata = PartitionMetadata::read(&drive.disk, directory);
                matches!(metadata, Ok(Some(metadata)) if metadata.topic_id == partition.topic)
            };
            let entries = drive.disk.list(root).ok()?.into_iter();
            let entries = entries.filter(|entry| entry.name.ends_with(&ending));
            Some((number, entries.map(|entry| root.join(entry.name)).find(is_own)?))
        })
    }

    fn assigned_drive(&self, replica_id: ReplicaId) -> Option<usize> {
        self.brokers[replica_id.broker].assigned_drive(self.controller, replica_id.partition)
    }

    /// Of two logs, the log on the assigned disk counts.
    pub(super) fn directory_on_disk(&self, replica_id: ReplicaId) -> Option<(&SimDisk, PathBuf)> {
        let assigned = self.assigned_drive(replica_id);
        let folders = self.folders_of(replica_id);
        let (drive, directory) = folders.max_by_key(|(drive, _)| Some(*drive) == assigned)?;
        Some((&self.brokers[replica_id.broker].drives[drive].disk, directory))
    }

    /// Describes a disk that lacks an assigned replica, or still has a replica that has moved away.
    pub(super) fn find_misplaced_log(&self, partition: usize) -> Option<String> {
        let state = self.controller.state(partition)?;
        let known = self.controller.partition(partition);
        let retired = format!("-{}.{}", known.number, known.topic);
        // An interrupted move between disks may leave a second log that has other uncommitted records.
        let may_have_strays = self.controller.may_have_lost(partition)
            || self.controller.recovered_image().is_some()
            || self.counts.spare_logs + self.counts.failed_disks > 0;
        let is_kept = |name: &str| name.ends_with("-aside") || (may_have_strays && name.ends_with("-stray"));
        let is_leftover = |name: &str| name.contains(&retired) && !is_kept(name);
        for (index, broker) in self.brokers.iter().enumerate().filter(|(_, broker)| !broker.is_gone) {
            let replica_id = ReplicaId {
                broker: index,
                partition,
            };
            let is_assigned = state.replicas.contains(&broker.node);
            let drives: Vec<usize> = self.folders_of(replica_id).map(|(drive, _)| drive).collect();
            let assigned = self.assigned_drive(replica_id);
            if is_assigned && !drives.contains(&assigned.unwrap_or(0)) {
                return Some(format!("{replica_id} has no directory on disk {assigned:?}"));
            }
            let is_hosted = broker
                .process
                .as_ref()
                .is_some_and(|process| process.hosted.contains_key(&partition));
            if is_hosted && !is_assigned {
                return Some(format!("{replica_id} has moved away, but is still hosted"));
            }
            let listings = broker.drives.iter().flat_map(|drive| drive.disk.list(Path::new("/")));
            let entries: Vec<String> = listings.flatten().map(|entry| entry.name).collect();
            let has_leftover = drives.len() > usize::from(is_assigned) || entries.iter().any(|name| is_leftover(name));
            if has_leftover && !broker.files.get(&partition).is_some_and(|files| files.rename_failed) {
                return Some(format!("the old log of {replica_id} is not deleted: {entries:?}"));
            }
        }
        None
    }
}
