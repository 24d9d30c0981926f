//! Checks that a loss which an operator has accepted destroys nothing: every batch that was ever committed is
//! still in a log or in the bucket, or was set aside. The same holds for a partition that recovered metadata do not list.
//!
//! The check skips purged, compacted and mirrored topics.

use std::path::Path;

use klamm_invariants::{Broken, Invariant, Placed, core_orderings};
use klamm_log::{DiskError, SegmentFile, SimDisk, segment_files};
use klamm_partition::set_aside;

use super::Checks;
use super::ledger::placed;
use crate::broker::ReplicaId;

impl Checks<'_> {
    pub(super) fn check_set_aside(&mut self, partition: usize) -> Result<(), Broken> {
        let ledger = &self.ledgers[partition];
        let has_lost = ledger.has_restarted() || self.controller.state(partition).is_none();
        let is_rewritten = ledger.is_compacted() || self.plan.setup.mirroring;
        if !has_lost || is_rewritten || self.controller.was_purged(partition) {
            return Ok(());
        }
        let (mut in_logs, mut aside, mut from) = (Vec::new(), Vec::new(), ledger.front.deletable());
        in_logs.extend(self.tiered_batches(partition)?.map(|batch| placed(&batch)));
        for (index, broker) in self.brokers.iter().enumerate() {
            // A faulty disk may have had the only remaining copy.
            match broker.files.get(&partition) {
                Some(files) if files.was_damaged => return Ok(()),
                Some(files) => from = from.max(files.end_before_loss),
                None => {}
            }
            let replica_id = ReplicaId {
                broker: index,
                partition,
            };
            if let Some(own) = broker
                .process
                .as_ref()
                .and_then(|process| process.hosted.get(&partition))
            {
                own.log.write_deferred().map_err(core_orderings)?;
            }
            if let Some((disk, directory)) = self.directory_on_disk(replica_id) {
                let segments = segment_files(disk, &directory).map_err(core_orderings)?;
                in_logs.extend(batches_in(disk, &segments)?);
            }
            for drive in &broker.former_drives {
                drive.disk.take_faults();
            }
            for disk in broker
                .drives
                .iter()
                .chain(&broker.former_drives)
                .map(|drive| &drive.disk)
            {
                for entry in set_aside::list(disk, Path::new("/")).map_err(core_orderings)? {
                    aside.extend(batches_in(disk, &entry.segments)?);
                }
            }
        }
        for batch in ledger.ever_committed.iter().filter(|batch| batch.next > from) {
            if in_logs.contains(batch) {
                continue;
            }
            if !aside.contains(batch) {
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
}

fn batches_in(disk: &SimDisk, segments: &[SegmentFile]) -> Result<Vec<Placed>, Broken> {
    let mut found = Vec::new();
    for segment in segments {
        let read = segment.salvage(disk, |batch| {
            found.push(placed(&batch));
            Ok::<(), DiskError>(())
        });
        read.map_err(core_orderings)?;
    }
    Ok(found)
}
