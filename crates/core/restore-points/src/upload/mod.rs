//! Brings one partition's index up to a cut: decides which ranges the leader copies from its log.
//!
//! The chain grows by the new records. It stays valid for every later cut, because compaction removes a record only in
//! favour of a committed one. It must begin again if the log has other records, or has lost a tombstone that the chain
//! has not got. Small objects are merged, and a chain that is much larger than its log is replaced over several rounds.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use klamm_tiering::{Listing, Manifest, ObjectEntry};
use klamm_types::{EpochStarts, Offset};

use crate::cut::Reading;
use crate::keys::{self, ObjectId};
use crate::{Bounds, Chain, Entry, Index};

/// Small objects are merged once there are this many.
const MERGE_COUNT: usize = 8;
/// Objects up to twice this size are merged whatever follows them.
const SMALL_BYTES: u64 = 16 << 10;
/// A chain below this size is not worth a snapshot.
const SNAPSHOT_BYTES_MIN: u64 = 64 << 10;

/// The leader's log at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalLog {
    /// Where the segments begin. A backup may copy records that were deleted after its cut.
    pub start: Offset,
    /// Below this offset, the log may lack expired tombstones and markers.
    pub recopy_offset: Offset,
    pub bytes: u64,
}

/// The records of the cut were deleted before they were copied. A later cut will succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("records were deleted before they were copied")]
pub struct Overtaken;

/// One round's work on one partition.
#[derive(Debug)]
pub struct Upload {
    index: Index,
    /// The intact objects after a lost one. They join the chain again once the gap is filled.
    detached: VecDeque<ObjectEntry>,
    bounds: Bounds,
    /// Where the chain must begin.
    from: Offset,
    object_bytes: u64,
    /// What this round may still spend on a snapshot. It grows with the chain, so a snapshot catches up.
    snapshot_budget: u64,
    may_merge: bool,
    is_overtaken: bool,
    is_copying_snapshot: bool,
}

/// The entry for a partition that needs no request to the store; `None` if its leader must upload.
pub fn unchanged(parent: Option<&Entry>, reading: &Reading, manifest: Option<&str>) -> Option<Entry> {
    let bounds = reading.bounds;
    if bounds.is_empty() {
        return Some(Entry {
            bounds,
            ..Entry::default()
        });
    }
    let log = |bounds: Bounds| (bounds.log_start, bounds.end, bounds.last_epoch);
    let parent = parent.filter(|parent| log(parent.bounds) == log(bounds) && parent.manifest.as_deref() == manifest)?;
    (!is_bloated(parent.bytes, reading.log_bytes)).then(|| Entry {
        bounds,
        frozen_at: None,
        ..parent.clone()
    })
}

/// Whether a backup may combine the tier's objects with later records of this log. If the log lacks tombstones after the
/// tiered end, the objects may hold another replica's copy of a deleted record.
pub fn can_use_tier(manifest: &Manifest, log: &LocalLog) -> bool {
    log.recopy_offset <= manifest.end
}

fn is_bloated(chain_bytes: u64, log_bytes: u64) -> bool {
    chain_bytes >= SNAPSHOT_BYTES_MIN && chain_bytes / 2 > log_bytes
}

impl Upload {
    /// Keeps the parts of `base` that the cut can use. `epochs` are those of the log at the cut, and `manifest` is the
    /// newest committed one, if the log [can use it](can_use_tier). `object_bytes` is the size of a full object.
    pub fn new(
        base: Index,
        (bounds, epochs): (Bounds, &EpochStarts),
        manifest: Option<&Manifest>,
        object_bytes: u64,
    ) -> Upload {
        let mut index = Index {
            epochs: epochs.clone(),
            tier: manifest.map(|found| tier(found, &bounds)).unwrap_or_default(),
            tier_recopy_offset: manifest.map(|found| found.recopy_offset).unwrap_or_default(),
            chain: base.chain,
            snapshot: base.snapshot,
        };
        index.epochs.truncate(bounds.end);
        let tiered_end = index.tiered_end();
        let from = tiered_end.unwrap_or(bounds.log_start);
        for chain in [&mut index.chain, &mut index.snapshot] {
            chain.objects.retain(|object| object.end > from);
            // Two logs with the same leader epoch at an offset have the same records up to there.
            let fits = |range: Range<Offset>| {
                range.start <= from
                    && range.end <= bounds.end
                    && base.epochs.before(range.end) == epochs.before(range.end)
            };
            let continues_tier = tiered_end.is_none_or(|end| chain.recopy_offset <= end);
            if !chain.range().is_some_and(fits) || !continues_tier {
                *chain = Chain::default();
            }
        }
        Upload {
            detached: VecDeque::new(),
            index,
            bounds,
            from,
            object_bytes,
            snapshot_budget: object_bytes,
            may_merge: true,
            is_overtaken: false,
            is_copying_snapshot: false,
        }
    }

    /// Has the records of these objects copied again.
    pub fn discard(&mut self, lost: &BTreeSet<ObjectId>, log: &LocalLog) {
        let is_lost = |object: &ObjectEntry| keys::id_of(&object.address.key).is_some_and(|id| lost.contains(&id));
        if self.index.snapshot.objects.iter().any(is_lost) {
            self.index.snapshot = Chain::default();
        }
        let chain = &mut self.index.chain;
        let Some(first) = chain.objects.iter().position(is_lost) else {
            return;
        };
        let rest = chain.objects.split_off(first);
        // Otherwise, one copy may have a record whose tombstone the other copy has lost.
        if log.recopy_offset.max(chain.recopy_offset) <= rest[0].base {
            self.detached = rest.into_iter().filter(|object| !is_lost(object)).collect();
            self.index.snapshot = Chain::default();
            self.may_merge = false;
        }
    }

    /// Whether a later round could continue from [`Upload::index`] without repeating work. Compaction runs between
    /// rounds, and makes a copy that ends below the recopy offset begin again.
    pub fn may_pause(&self, log: &LocalLog) -> bool {
        !self.is_repairing() && (log.recopy_offset..self.bounds.end).contains(&self.chain_end())
    }

    /// Whether [`Upload::index`] lacks intact objects for now.
    pub fn is_repairing(&self) -> bool {
        !self.detached.is_empty()
    }

    /// The objects in the packs of earlier rounds. The caller may move their bytes, and change their addresses.
    pub fn packed_before(&mut self, round: u64) -> Vec<&mut ObjectEntry> {
        let objects = self
            .index
            .chain
            .objects
            .iter_mut()
            .chain(&mut self.index.snapshot.objects);
        let is_old = |key: &str| keys::member(key).is_some() && keys::round_of(key) < Some(round);
        objects.filter(|object| is_old(&object.address.key)).collect()
    }

    /// Leaves merging and snapshots to a later round, because this one is late.
    pub fn hurry(&mut self) {
        (self.may_merge, self.snapshot_budget) = (false, 0);
    }

    /// The offsets for the next object, which may end earlier. `None` when this round has nothing left to copy.
    pub fn next(&mut self, log: &LocalLog) -> Option<Range<Offset>> {
        while self
            .detached
            .front()
            .is_some_and(|object| object.base == self.chain_end())
        {
            self.index.chain.objects.extend(self.detached.pop_front());
        }
        if self.chain_end() < log.start.max(log.recopy_offset) {
            self.detached.clear();
        }
        if !can_continue(&self.index.snapshot, log) {
            self.index.snapshot = Chain::default();
        }
        if self.chain_end() < self.bounds.end && !can_continue(&self.index.chain, log) {
            self.index.chain = std::mem::take(&mut self.index.snapshot);
        }
        if self.chain_end() < self.bounds.end.min(log.start) {
            // The copy goes on, so that the next cut finds little left to do.
            (self.from, self.is_overtaken) = (log.start, true);
        }
        self.is_copying_snapshot = self.chain_end() >= self.bounds.end;
        let start = if self.is_copying_snapshot {
            self.snapshot_start(log)?
        } else {
            self.merge_start(log).unwrap_or(self.chain_end())
        };
        let chain = self.target();
        if chain.objects.is_empty() {
            chain.recopy_offset = log.recopy_offset;
        }
        Some(start..self.detached.front().map_or(self.bounds.end, |object| object.base))
    }

    /// Adds the object for the range that [`Upload::next`] has returned. `log` MUST be from after the copy.
    pub fn copied(&mut self, object: ObjectEntry, log: &LocalLog) {
        let (from, bytes) = (self.from, object.bytes);
        self.snapshot_budget = if self.is_copying_snapshot {
            self.snapshot_budget.saturating_sub(bytes.max(1))
        } else if self.snapshot_budget == 0 {
            0
        } else {
            self.snapshot_budget.saturating_add(bytes.saturating_mul(2))
        };
        let chain = self.target();
        // A tombstone has expired during the copy.
        if log.recopy_offset > chain.recopy_offset.max(object.base) {
            return;
        }
        chain.objects.retain(|older| older.end <= object.base);
        let follows = chain
            .range()
            .map_or(object.base <= from, |range| range.end == object.base);
        if follows {
            chain.objects.push(object);
        } else {
            chain.objects.clear();
        }
        let end = self.chain_end();
        if self.index.snapshot.range().is_some_and(|range| range.end >= end) {
            self.index.chain = std::mem::take(&mut self.index.snapshot);
        }
    }

    /// The state so far, from which a later round can continue.
    pub fn index(&self) -> &Index {
        &self.index
    }

    /// An estimate that assumes records of equal size.
    pub fn bytes_left(&self, log: &LocalLog) -> u64 {
        share_of(log.bytes, self.chain_end(), log.start..self.bounds.end)
    }

    /// Whether the index covers the cut, once [`Upload::next`] has returned `None`.
    pub fn outcome(&self) -> Result<(), Overtaken> {
        if !self.is_overtaken && self.index.check_covers(&self.bounds).is_ok() {
            Ok(())
        } else {
            Err(Overtaken)
        }
    }

    /// The offset below which the backup no longer needs the log.
    pub fn chain_end(&self) -> Offset {
        self.index.chain.range().map_or(self.from, |range| range.end)
    }

    fn target(&mut self) -> &mut Chain {
        if self.is_copying_snapshot {
            &mut self.index.snapshot
        } else {
            &mut self.index.chain
        }
    }

    fn snapshot_start(&mut self, log: &LocalLog) -> Option<Offset> {
        if !is_bloated(self.index.chain.bytes(), log.bytes) {
            self.index.snapshot = Chain::default();
            return None;
        }
        let start = self.index.snapshot.range().map_or(self.from, |range| range.end);
        (self.snapshot_budget > 0 && start >= log.start).then_some(start)
    }

    /// The start of the small objects that the next object replaces. An object joins a merge only if the later ones have
    /// half its size, so a record is copied a logarithmic number of times.
    fn merge_start(&mut self, log: &LocalLog) -> Option<Offset> {
        if !std::mem::take(&mut self.may_merge) {
            return None;
        }
        let chain = &self.index.chain;
        let (mut start, mut count, mut bytes) = (None, 0, 0);
        for object in chain.objects.iter().rev() {
            let is_readable = object.base >= log.start && log.recopy_offset <= chain.recopy_offset.max(object.base);
            let is_small = object.bytes / 2 <= bytes.max(SMALL_BYTES) || count == 0;
            if !is_readable || !is_small || bytes + object.bytes > self.object_bytes / 2 {
                break;
            }
            (start, count, bytes) = (Some(object.base), count + 1, bytes + object.bytes);
        }
        start.filter(|_| count >= MERGE_COUNT)
    }
}

/// The bytes of a log from an offset on, if its records have equal sizes.
pub fn share_of(log_bytes: u64, from: Offset, log: Range<Offset>) -> u64 {
    let count = |start: Offset| u128::try_from(log.end.0.saturating_sub(start.0)).unwrap_or(0);
    let bytes = (u128::from(log_bytes) * count(from.max(log.start))).checked_div(count(log.start));
    bytes.map_or(0, |bytes| bytes as u64)
}

/// Whether the log still has every record and every tombstone that the chain needs next.
fn can_continue(chain: &Chain, log: &LocalLog) -> bool {
    let has_rest = |end: Offset| log.start <= end && log.recopy_offset <= chain.recopy_offset.max(end);
    chain.range().is_none_or(|range| has_rest(range.end))
}

/// The tier's objects within the bounds. Objects that have expired since the cut are still listed for a while. If a
/// deletion has made the tier skip records since the cut, the chain takes over at the gap.
fn tier(manifest: &Manifest, bounds: &Bounds) -> Listing {
    let mut listing = manifest.listing.clone();
    listing.drop_below(bounds.log_start);
    let mut covered = bounds.log_start;
    for range in listing.ranges().filter(|_| manifest.kept_from <= bounds.log_start) {
        if range.start <= covered && covered < bounds.end {
            covered = range.end;
        }
    }
    listing.pages.retain(|page| page.end <= covered);
    listing.objects.retain(|object| object.end <= covered);
    listing
}
