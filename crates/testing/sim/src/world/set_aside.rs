//! Checks that a loss which an operator has accepted destroys nothing: every batch that was committed before the loss is
//! still in a log or in the bucket, or was set aside. The same holds for a partition that recovered metadata do not list.

use std::collections::BTreeSet;
use std::path::Path;

use klamm_invariants::{Broken, Invariant, core_orderings};
use klamm_log::{DiskError, SegmentFile, SimDisk, segment_files};
use klamm_partition::set_aside;
use klamm_record::Batch;
use klamm_types::Offset;

use super::World;
use crate::broker::ReplicaId;

impl World {
    pub(super) fn check_set_aside(&mut self, partition: usize) -> Result<(), Broken> {
        let ledger = &self.ledgers[partition];
        let has_lost = self.has_lost_by_permission(partition) || self.controller.state(partition).is_none();
        let is_rewritten = ledger.is_compacted() || self.plan.setup.mirroring;
        if !has_lost || is_rewritten || self.controller.was_purged(partition) {
            return Ok(());
        }
        let (mut in_logs, mut aside, mut from) = (BTreeSet::new(), BTreeSet::new(), ledger.front.deletable());
        let is_committed = |batch: &Batch| ledger.read(batch, self.true_wall()).is_ok();
        let tiered = self.tiered_batches(partition)?.filter(is_committed);
        in_logs.extend(tiered.map(|batch| batch.base_offset()));
        for (index, broker) in self.brokers.iter().enumerate() {
            // A faulty disk may have had the only remaining copy.
            match broker.files.get(&partition) {
                Some(files) if files.bits_flipped => return Ok(()),
                Some(files) => from = from.max(files.end_before_loss),
                None => {}
            }
            let replica_id = ReplicaId {
                broker: index,
                partition,
            };
            if let Some((disk, directory)) = self.directory_on_disk(replica_id) {
                let segments = segment_files(disk, &directory).map_err(core_orderings)?;
                in_logs.extend(self.committed_in(partition, disk, &segments)?);
            }
            for disk in broker.drives.iter().map(|drive| &drive.disk) {
                for entry in set_aside::list(disk, Path::new("/")).map_err(core_orderings)? {
                    aside.extend(self.committed_in(partition, disk, &entry.segments)?);
                }
            }
        }
        for batch in ledger.batches_in(from..ledger.committed_end(), self.true_wall()) {
            if in_logs.contains(&batch.base) {
                continue;
            }
            if !aside.contains(&batch.base) {
                return Err(Broken {
                    invariant: Invariant::NoAcknowledgedLoss,
                    what: format!(
                        "the committed batch at {} is in no log, and was not set aside",
                        batch.base
                    ),
                });
            }
            self.counts.batches_set_aside += 1;
        }
        Ok(())
    }

    /// The base offsets of the partition's committed batches in these files.
    fn committed_in(&self, partition: usize, disk: &SimDisk, segments: &[SegmentFile]) -> Result<Vec<Offset>, Broken> {
        let mut found = Vec::new();
        for segment in segments {
            let read = segment.salvage(disk, |batch| {
                if self.ledgers[partition].read(&batch, self.true_wall()).is_ok() {
                    found.push(batch.base_offset());
                }
                Ok::<(), DiskError>(())
            });
            read.map_err(core_orderings)?;
        }
        Ok(found)
    }
}
