//! Checks the bucket against the pointers, the ledgers and the replicas' disks.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_hosting::tier_of;
use klamm_invariants::{Broken, Invariant, ListedObject, manifest_whole, tiers_complete};
use klamm_metadata::image::TierPointer;
use klamm_record::{AbortedTransaction, Batch};
use klamm_tiering::{Footer, Manifest, ObjectEntry, Page};
use klamm_types::{LeaderEpoch, Offset};

use super::Checks;
use super::retention::readable_batches;
use crate::broker::{Here, Hosted, batches_of, read_batches};
use crate::tier::Seen;

/// The batches of one object, and the aborted transactions that its footer lists.
type Content = (Vec<Batch>, Vec<AbortedTransaction>);

fn range_of(pointer: &TierPointer) -> Range<Offset> {
    pointer.log_start.into()..pointer.tiered_end
}

fn broken(invariant: Invariant, what: String) -> Broken {
    Broken { invariant, what }
}

fn unreadable(key: &str) -> Broken {
    broken(Invariant::ManifestWhole, format!("{key} is gone or damaged"))
}

/// The leader epoch that a replica reports for an offset.
fn epoch_at(own: &Hosted, offset: Offset) -> Option<LeaderEpoch> {
    let entry = own.replica.epochs().iter().rfind(|entry| entry.start <= offset);
    entry.map(|entry| entry.epoch)
}

impl Checks<'_> {
    /// Checks the pointers that the newest image has changed. The operator who ends a tier gives up its records.
    pub fn follow_tiers(&mut self) {
        for partition in 0..self.plan.setup.partitions {
            let (image, id) = (self.controller.image(), self.controller.partition(partition).id());
            if tier_of(image, id).is_none()
                && let Some(ended) = self.tiers.pointers.remove(&partition)
            {
                self.counts.ended_tiers += 1;
                self.ledgers[partition].front.may_delete(ended.tiered_end);
            }
            let known = self.tiers.pointers.get(&partition);
            let pointer = image.tier_pointer(id).filter(|_| !image.awaits_adoption(id));
            if let Some(pointer) = pointer.filter(|&pointer| Some(pointer) != known).cloned() {
                self.counts.pointers += 1;
                self.counts.adoptions += u64::from(known.is_some_and(|known| known.generation != pointer.generation));
                self.say(
                    format_args!("controller"),
                    format_args!("partition {partition} has {pointer:?}"),
                );
                let manifest = self.tiers.store.get(&pointer.manifest, None);
                let manifest = manifest.and_then(|bytes| Manifest::decode(&bytes).ok());
                self.counts.replaced_tiers += u64::from(manifest.is_some_and(|found| found.replaced_at.is_some()));
                self.tiers.pointers.insert(partition, pointer);
                self.hold(self.check_manifest(partition));
                self.hold(self.check_tiered_deletions(partition));
            }
        }
    }

    /// The objects that a partition's pointer promises.
    fn listed_objects(&self, partition: usize) -> Result<Vec<ObjectEntry>, Broken> {
        let pointer = self.tiers.pointers.get(&partition);
        let Some(pointer) = pointer.filter(|pointer| pointer.has_records()) else {
            return Ok(Vec::new());
        };
        let (store, start) = (&self.tiers.store, Offset::from(pointer.log_start));
        let manifest = store.get(&pointer.manifest, None);
        let manifest = manifest.and_then(|bytes| Manifest::decode(&bytes).ok());
        let listing = manifest.ok_or_else(|| unreadable(&pointer.manifest))?.listing;
        let mut objects = Vec::new();
        for entry in listing.pages_from(start) {
            let page = store.get(&entry.key, None);
            let page = page.and_then(|bytes| Page::decode(&bytes, entry).ok());
            objects.extend_from_slice(page.ok_or_else(|| unreadable(&entry.key))?.objects_from(start));
        }
        objects.extend_from_slice(listing.objects_from(start));
        Ok(objects)
    }

    pub fn check_manifest(&self, partition: usize) -> Result<(), Broken> {
        let Some(pointer) = self.tiers.pointers.get(&partition) else {
            return Ok(());
        };
        let listed = |entry: &ObjectEntry| ListedObject {
            offsets: entry.base..entry.end,
            exists: self.tiers.store.get(&entry.address.key, None).is_some(),
        };
        let objects: Vec<_> = self.listed_objects(partition)?.iter().map(listed).collect();
        manifest_whole(range_of(pointer), &objects)
    }

    /// Replicas compact independently, but the bucket must have no record without its tombstone or marker.
    fn check_tiered_deletions(&self, partition: usize) -> Result<(), Broken> {
        let (records, pointer) = (&self.ledgers[partition].records, self.tiers.pointers.get(&partition));
        match (records, pointer) {
            (Some(records), Some(pointer)) => {
                records.check_deletions(&Vec::from_iter(self.tiered_batches(partition)?), range_of(pointer))
            }
            _ => Ok(()),
        }
    }

    /// Checks both starts of a replica. Without a bucket, its disk must have every record that was not deleted.
    pub fn check_starts(&self, here: &Here<'_>) -> Result<(), Broken> {
        let (front, local_start) = (&self.ledgers[here.partition].front, here.own.log.log_start_offset());
        if !self.plan.setup.tiering {
            return front.begins(local_start);
        }
        let pointer = self.tiers.pointers.get(&here.partition);
        let tiered = pointer.map_or(Offset(0)..Offset(0), |pointer| range_of(pointer));
        front.begins(here.own.replica.log_start().into())?;
        tiers_complete(local_start, front.deletable(), tiered)
    }

    /// A batch can grow when compaction gives it a delete horizon, because the timestamp deltas get longer.
    fn sizes_with_delete_horizon(&self, here: &Here<'_>) -> BTreeMap<Offset, u64> {
        let log = &here.own.log;
        let local = readable_batches(log, log.log_end_offset());
        let tiered = self.tiered_batches(here.partition).into_iter().flatten();
        let batches = local.into_iter().chain(tiered);
        batches
            .filter(|batch| batch.header().attributes.has_delete_horizon())
            .map(|batch| (batch.base_offset(), batch.size() as u64))
            .collect()
    }

    /// A writer is about to commit this log start.
    pub fn check_total_retention(&mut self, here: &Here<'_>, log_start: Offset, seen: Seen) {
        let (ledger, now) = (&self.ledgers[here.partition], self.true_wall());
        let deletable = ledger.front.deletable();
        if log_start <= deletable {
            return;
        }
        self.counts.expired_tiers += 1;
        if self.is_current(here) {
            let deleted: Vec<_> = ledger.batches_in(deletable..log_start, now).collect();
            let permits = |sizes: BTreeMap<Offset, u64>| {
                let remaining = ledger.batches_in(log_start..seen.high_watermark, now);
                let remaining = remaining.map(|batch| batch.bytes.max(sizes.get(&batch.base).copied().unwrap_or(0)));
                let remaining = remaining.sum::<u64>() + seen.uncommitted_bytes;
                self.plan.setup.retention.permits(&deleted, remaining, seen.wall)
            };
            let permitted = if log_start <= ledger.committed_end() {
                permits(BTreeMap::new()).or_else(|_| permits(self.sizes_with_delete_horizon(here)))
            } else {
                ledger.front.begins(log_start)
            };
            self.hold(permitted.map_err(|broken| broken.at(here.replica_id())));
        }
        self.ledgers[here.partition].front.may_delete(log_start);
    }

    /// Even after an unclean election, a leader's log continues the records in the bucket.
    pub fn check_leader_continues_tier(&self, here: &Here<'_>) -> Result<(), Broken> {
        let (tier, log_start) = (here.own.replica.tier(), Offset::from(here.own.replica.log_start()));
        let Some(tier) = tier.filter(|tier| !tier.is_stale && !tier.is_empty() && tier.end > log_start) else {
            return Ok(());
        };
        let (end, epoch) = (
            here.own.log.log_end_offset(),
            epoch_at(here.own, Offset(tier.end.0 - 1)),
        );
        if end >= tier.end && epoch.is_none_or(|epoch| epoch == tier.last_epoch) {
            return Ok(());
        }
        let what = format!("a leader's log ends at {end}, and has the epoch {epoch:?} at the end of {tier:?}");
        Err(broken(Invariant::LogMatching, what))
    }

    /// A `read_committed` consumer must skip exactly the aborted batches, however far away their markers are.
    pub fn check_aborted(
        &self,
        partition: usize,
        batches: &[Batch],
        told: &[AbortedTransaction],
    ) -> Result<(), Broken> {
        let is_known = !self.ledgers[partition].has_lost_mirrored;
        let mut batches = batches.iter().filter(|_| is_known);
        batches.try_for_each(|batch| self.transactions.observer.read_committed(partition, batch, told))
    }

    fn tiered_content(&self, partition: usize) -> Result<Vec<Content>, Broken> {
        let content = |entry: &ObjectEntry| {
            let read = |range| self.tiers.store.get(&entry.address.key, Some(range));
            let footer = Footer::decode(&read(entry.footer_range())?, entry).ok()?;
            Some((batches_of(&[read(0..entry.bytes)?]), footer.aborted))
        };
        let objects = self.listed_objects(partition)?;
        let read = |entry: &ObjectEntry| content(entry).ok_or_else(|| unreadable(&entry.address.key));
        objects.iter().map(read).collect()
    }

    pub fn tiered_batches(&self, partition: usize) -> Result<impl Iterator<Item = Batch> + use<>, Broken> {
        Ok(self
            .tiered_content(partition)?
            .into_iter()
            .flat_map(|content| content.0))
    }

    /// Reads the whole tier at the end of a run.
    pub fn check_tier(&self, partition: usize) -> Result<(), Broken> {
        let deletable = self.ledgers[partition].front.deletable();
        for (mut batches, aborted) in self.tiered_content(partition)? {
            batches.retain(|batch| batch.next_offset() > deletable);
            self.check_aborted(partition, &batches, &aborted)?;
            for batch in &batches {
                self.ledgers[partition].read(batch, self.true_wall())?;
                self.replicas_agree(partition, batch)?;
            }
        }
        Ok(())
    }

    /// Every replica knows a tiered batch's leader epoch, and has either the same batch or none.
    fn replicas_agree(&self, partition: usize, batch: &Batch) -> Result<(), Broken> {
        let brokers = self.brokers.iter();
        for own in brokers.filter_map(|broker| broker.process.as_ref()?.hosted.get(&partition)) {
            let (base, epoch) = (batch.base_offset(), epoch_at(own, batch.last_offset()));
            // Only a leader replaces epochs that a failing disk has not stored.
            if epoch != Some(batch.leader_epoch()) && (epoch.is_some() || self.counts.disk_faults == 0) {
                let what = format!("the bucket has {batch:?}, but a replica has the epoch {epoch:?} there");
                return Err(broken(Invariant::LogMatching, what));
            }
            if self.ledgers[partition].is_compacted() || batch.is_filler() || base < own.log.log_start_offset() {
                continue;
            }
            let local = read_batches(&own.log, base, 1, batch.next_offset()).unwrap_or_default();
            if local.first() != Some(batch) {
                let what = format!("the bucket has {batch:?}, but a replica has {local:?}");
                return Err(broken(Invariant::LogMatching, what));
            }
        }
        Ok(())
    }

    /// Once the store works again, the closed segments of each leader reach the bucket.
    pub fn what_the_tier_lacks(&self, partition: usize) -> Option<String> {
        let tier = tier_of(self.controller.image(), self.controller.partition(partition).id())?;
        let leader = self.brokers[self.leader_index(partition)?].process.as_ref()?;
        let own = leader.hosted.get(&partition)?;
        let due = own.log.open_segment_base().min(own.replica.last_stable_offset());
        (tier.is_stale || tier.end < due).then(|| {
            let status = own.uploader.as_ref().map(|uploader| uploader.status());
            format!("partition {partition} has {tier:?}, but closed segments up to {due}: {status:?}")
        })
    }
}
