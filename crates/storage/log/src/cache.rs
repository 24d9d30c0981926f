//! Decides which of a log's bytes are worth caching, in the tail and in the page cache.
//!
//! Memory that is released early is reused while it is still mapped and in the CPU's caches. A cache miss only costs a
//! read from the file or a sync of the segment.

use std::ops::Range;

use klamm_types::Offset;

use crate::log::Log;

/// Pages are evicted in steps of this size, and at least this much stays cached for the consumers of a failover.
const EVICTION_STEP_BYTES: u64 = 256 << 10;
/// The kernel skips a large folio that straddles the end of a range, so consecutive ranges overlap.
const FOLIO_BYTES_MAX: u64 = 2 << 20;

/// Who needs a log's recent batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheDemand {
    /// On a leader, the first offset that in-sync followers may still need.
    pub unreplicated_from: Option<Offset>,
    /// A client has fetched from this replica recently.
    pub has_consumers: bool,
    /// The log's share of the broker's memory. Only unreplicated batches may exceed `tail_bytes_max` to use all of it.
    pub bytes_max: usize,
}

impl Log {
    /// Releases the cached batches that nobody needs. Until the first call, the log caches as much as its settings allow.
    pub fn set_cache_demand(&mut self, demand: CacheDemand) {
        if !demand.has_consumers {
            // The journal copies its batches from the tail.
            let durable = self.durable_offset();
            let needed = demand.unreplicated_from.map_or(durable, |from| from.min(durable));
            self.tail.forget_below(needed);
        }
        self.tail
            .extend_max(demand.unreplicated_from.map(|from| (from, demand.bytes_max)));
        self.tail.set_max(demand.bytes_max.min(self.config.tail_bytes_max));
        // A compacted log is read again by compaction, and by a coordinator that takes over.
        self.evicts_pages =
            demand.unreplicated_from.is_none() && !demand.has_consumers && self.config.compaction.is_none();
    }
}

/// The range to evict from the page cache once the last `flushed` bytes of a segment of `size` bytes are synced.
pub(crate) fn pages_to_evict(size: u64, flushed: u64) -> Option<Range<u64>> {
    let bound = |size: u64| (size / EVICTION_STEP_BYTES).saturating_sub(1) * EVICTION_STEP_BYTES;
    let (start, end) = (bound(size.saturating_sub(flushed)), bound(size));
    (start < end).then(|| start.saturating_sub(FOLIO_BYTES_MAX)..end)
}
