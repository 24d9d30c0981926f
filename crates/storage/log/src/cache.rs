//! Decides which of a log's bytes are worth caching, in the tail and in the page cache.
//!
//! Memory that is released early is reused while it is still mapped and in the CPU's caches. A cache miss only costs a
//! read from the file or a sync of the segment.

use std::ops::Range;

use klamm_types::Offset;

use crate::deferred::Caching;
use crate::log::Log;
use crate::tail::COPY_MAX;

/// Batches that the journal or a follower still needs may use this much, however small the log's share is.
const IN_FLIGHT_BYTES_MIN: usize = 128 << 10;
/// Larger writes through the page cache are no cheaper per byte.
const CACHED_PIECE_BYTES: usize = 64 << 10;
const UNCACHED_PIECE_BYTES: usize = 8 << 20;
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
        // The journal copies its batches from the tail.
        let durable = self.durable_offset();
        let needed = demand.unreplicated_from.map_or(durable, |from| from.min(durable));
        if !demand.has_consumers {
            self.tail.forget_below(needed);
        }
        let floor = IN_FLIGHT_BYTES_MIN.min(self.config.tail_bytes_max);
        self.tail.extend_max(if demand.bytes_max < floor {
            Some((needed, floor))
        } else {
            demand.unreplicated_from.map(|from| (from, demand.bytes_max))
        });
        self.tail.set_max(demand.bytes_max.min(self.config.tail_bytes_max));
        // A compacted log is read again by compaction, and by a coordinator that takes over.
        let is_read = demand.unreplicated_from.is_some() || demand.has_consumers || self.config.compaction.is_some();
        self.writing.caching = if is_read { Caching::Cached } else { Caching::Uncached };
        self.writing.share_bytes = demand.bytes_max;
    }
}

/// How a log's batches get into its file.
#[derive(Debug)]
pub(crate) struct WritePolicy {
    /// If nobody is expected to read the log, flushes bypass the page cache and evict the log's pages from it.
    pub caching: Caching,
    /// The log's share of the broker's memory.
    share_bytes: usize,
    pub may_defer: bool,
}

impl Default for WritePolicy {
    fn default() -> WritePolicy {
        WritePolicy {
            caching: Caching::Cached,
            share_bytes: usize::MAX,
            may_defer: false,
        }
    }
}

impl WritePolicy {
    /// How many bytes may wait to be written, including those of an append of `size` bytes.
    pub fn deferred_bytes_max(&self, size: usize) -> usize {
        match self.caching {
            _ if !self.may_defer => 0,
            // Only a flush can bypass the page cache, because such a write waits for the device.
            Caching::Uncached if size > COPY_MAX => self.share_bytes.min(UNCACHED_PIECE_BYTES),
            Caching::Uncached | Caching::Cached => self.share_bytes.min(CACHED_PIECE_BYTES),
        }
    }
}

/// The range to evict from the page cache once the last `flushed` bytes of a segment of `size` bytes are synced.
pub(crate) fn pages_to_evict(size: u64, flushed: u64) -> Option<Range<u64>> {
    let bound = |size: u64| (size / EVICTION_STEP_BYTES).saturating_sub(1) * EVICTION_STEP_BYTES;
    let (start, end) = (bound(size.saturating_sub(flushed)), bound(size));
    (start < end).then(|| start.saturating_sub(FOLIO_BYTES_MAX)..end)
}
