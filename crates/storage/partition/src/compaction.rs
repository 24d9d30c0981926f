//! Connects a log's compaction with its replication core, so that no follower misses a tombstone unnoticed.

use std::time::Duration;

use klamm_log::{CompactionJob, Log};
use klamm_replication::{Event, Now, Replica};
use klamm_types::{HighWatermark, Offset};

use crate::chain;

/// Prepares a compaction run, if the topic is compacted and a run is worthwhile.
pub fn start_compaction(replica: &Replica, log: &Log, now: Now) -> Option<CompactionJob> {
    let retention = Duration::from_millis(log.config().compaction.as_ref()?.delete_retention_ms.unsigned_abs());
    // A replica without metadata may be tiered, too.
    if replica.partition_view()?.tier.is_some() {
        return None;
    }
    // Nobody knows yet whether the records of an open transaction are committed.
    let job = log.start_compaction(now.wall, HighWatermark::from(replica.last_stable_offset()))?;
    Some(job.keeping_tombstones_from(replica.tombstones_needed_from(now.moment, retention)))
}

/// The event that the core MUST get next after [`Log::exchange_compacted`], if any.
pub fn expired_tombstones(log: &mut Log) -> Option<Event> {
    log.take_expired_tombstones()
        .map(|below| Event::TombstonesExpired { below })
}

/// Stores the recopy offset, and returns the event for the core.
pub fn store_recopy_offset(log: &mut Log, name: &str, offset: Offset) -> Event {
    if let Err(error) = log.store_recopy_offset(offset) {
        tracing::warn!(
            partition = name,
            error = chain(&error),
            "storing the recopy offset failed"
        );
    }
    Event::RecopyOffsetStored {
        offset: log.recopy_offset(),
    }
}
