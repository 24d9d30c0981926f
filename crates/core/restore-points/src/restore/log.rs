//! One partition as a bucket has it: which objects a copy inherits or appends, and whether it may continue.

use bytes::Bytes;
use klamm_metadata::mirror::{MirroredPartition, SOURCE_EPOCHS_MAX, Skip, SourceEpoch, TierSpan};
use klamm_record::{Batch, split_fetched};
use klamm_tiering::{Block, FormatError, Manifest, ObjectEntry};
use klamm_types::{EpochStarts, LeaderEpoch, Offset};

use crate::{Bounds, Index};

/// The part of a source's log from some offset on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceLog {
    pub bounds: Bounds,
    pub epochs: EpochStarts,
    /// The ends rise. The first object may begin too early, neighbours may overlap, and the last may end too late.
    pub objects: Vec<ObjectEntry>,
    /// How many of the first objects belong to the tier.
    pub tiered: usize,
    pub recopy_offset: Offset,
}

/// Why a copy can't be continued from the bucket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Break {
    #[error(
        "the source has lost records below offset {0} that were already copied, probably in an unclean leader election \
         or a quorum recovery"
    )]
    Diverged(Offset),
    #[error(
        "the source has removed tombstones or transaction markers after offset {0} before they were copied; raise \
         delete.retention.ms at the source above the time that the copy needs, and only then copy the topic again"
    )]
    MissedTombstones(Offset),
}

impl SourceLog {
    /// The log in a restore point. `tier` has the objects of the index's tier that end above `from`.
    ///
    /// # Errors
    /// An offset is in no object.
    pub fn of_index(
        bounds: Bounds,
        index: Index,
        tier: Vec<ObjectEntry>,
        from: Offset,
    ) -> Result<SourceLog, FormatError> {
        let log = SourceLog {
            bounds,
            epochs: index.epochs,
            recopy_offset: index.chain.recopy_offset.max(index.tier_recopy_offset),
            ..SourceLog::default()
        };
        log.covered_by(tier, index.chain.objects, from)
    }

    /// The tiered part of a log. `tier` has the manifest's objects that end above `from`. An empty tier reaches no
    /// further than `from`.
    ///
    /// # Errors
    /// An offset is in no object.
    pub fn of_manifest(manifest: Manifest, tier: Vec<ObjectEntry>, from: Offset) -> Result<SourceLog, FormatError> {
        // A log start may lie inside a batch that is not tiered yet, and a copy that ended there could not append it.
        let end = if manifest.log_start < manifest.end {
            manifest.end
        } else {
            from.min(manifest.log_start)
        };
        let bounds = Bounds {
            log_start: manifest.log_start.min(end),
            stable_end: end,
            end,
            last_epoch: manifest.epochs.before(end),
            open_transactions: 0,
        };
        let log = SourceLog {
            bounds,
            epochs: manifest.epochs,
            recopy_offset: manifest.recopy_offset,
            ..SourceLog::default()
        };
        log.covered_by(tier, Vec::new(), from)
    }

    fn covered_by(
        mut self,
        tier: Vec<ObjectEntry>,
        chain: Vec<ObjectEntry>,
        from: Offset,
    ) -> Result<SourceLog, FormatError> {
        let (mut covered, tier_count) = (from.max(self.bounds.log_start), tier.len());
        for (number, object) in tier.into_iter().chain(chain).enumerate() {
            if (object.base..object.end).contains(&covered) && covered < self.bounds.end {
                covered = object.end;
                self.tiered += usize::from(number < tier_count);
                self.objects.push(object);
            }
        }
        if covered >= self.bounds.end {
            Ok(self)
        } else {
            Err(FormatError::Invalid {
                kind: "partition",
                fault: "some offsets are in no object",
            })
        }
    }

    /// The objects that a copy can use as they are. A later footer may call a transaction committed that the seal aborts.
    pub fn inheritable(&self) -> &[ObjectEntry] {
        let tier = &self.objects[..self.tiered];
        let stable = &tier[..tier.partition_point(|object| object.end <= self.bounds.stable_end)];
        // Only a copy that began empty may continue below the recopy offset.
        if stable.last().is_some_and(|last| last.end >= self.recopy_offset) {
            stable
        } else {
            &[]
        }
    }

    /// Gives up the first `count` objects, and moves the log start past them.
    pub fn skip(&mut self, count: usize) {
        if let Some(last) = self.objects.drain(..count).next_back() {
            self.bounds.log_start = last.end.min(self.bounds.end);
        }
        self.tiered = self.tiered.saturating_sub(count);
    }

    /// Replaces the bounds, although the objects may no longer cover the `span`.
    pub fn pin(&mut self, span: TierSpan) {
        self.bounds = Bounds::from(span);
    }

    /// Checks that the log continues a copy that ends at `copied`.
    ///
    /// # Errors
    /// Further batches would produce a log that the source never had.
    pub fn check_continues(&self, stored: &MirroredPartition, copied: Offset) -> Result<(), Break> {
        if copied <= self.bounds.log_start {
            return Ok(());
        }
        let known = stored.source_epochs.iter().rfind(|entry| entry.start_offset < copied.0);
        let found = Some(self.epochs.before(copied)).filter(|&epoch| epoch != LeaderEpoch::NONE);
        if copied > self.bounds.end || known.zip(found).is_some_and(|(known, found)| known.epoch != found.0) {
            return Err(Break::Diverged(copied));
        }
        if self.recopy_offset > copied && stored.source_recopy_offset != Some(self.recopy_offset) {
            Err(Break::MissedTombstones(copied))
        } else {
            Ok(())
        }
    }

    /// The epochs that the metadata must store before their batches are appended.
    pub fn unreported_epochs(&self, stored: &MirroredPartition) -> Vec<SourceEpoch> {
        let latest = stored.source_epochs.last().map(|entry| entry.epoch);
        let entries = self.epochs.entries().iter();
        let entries = entries.filter(|entry| Some(entry.epoch.0) > latest && entry.start < self.bounds.end);
        let mut epochs = Vec::from_iter(entries.map(|entry| SourceEpoch {
            epoch: entry.epoch.0,
            start_offset: entry.start.0,
        }));
        epochs.drain(..epochs.len().saturating_sub(SOURCE_EPOCHS_MAX));
        epochs
    }
}

/// Adds the offsets from `start` to `end` to the skipped ones. A repeated skip counts only once.
pub fn with_skip(known: Option<Skip>, start: Offset, end: Offset) -> Skip {
    let known = known.unwrap_or_default();
    let joins = known.offsets > 0 && start.0 <= known.end_offset;
    let new_from = if joins { known.end_offset } else { start.0 };
    Skip {
        start_offset: if joins { known.start_offset } else { start.0 },
        end_offset: end.0.max(known.end_offset),
        offsets: known.offsets.saturating_add((end.0 - new_from).max(0)),
    }
}

/// The batches of a block that end above `from`, and not above `end`.
///
/// # Errors
/// The block is damaged.
pub fn batches_of(block: &Block, bytes: Bytes, from: Offset, end: Offset) -> Result<Vec<Batch>, FormatError> {
    block.verify(&bytes)?;
    let mut batches = split_fetched(bytes).unwrap_or_default();
    // Only a placeholder can span the end, because the replicas' placeholders differ.
    let spans_end = |batch: &Batch| batch.records_count() > 0 && batch.base_offset() < end && batch.next_offset() > end;
    if batches.last().map(Batch::next_offset) != Some(block.end) || batches.iter().any(spans_end) {
        return Err(FormatError::Invalid {
            kind: "block",
            fault: "the batches are damaged or belong to another partition",
        });
    }
    batches.retain(|batch| batch.next_offset() > from && batch.next_offset() <= end);
    Ok(batches)
}
