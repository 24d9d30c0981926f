//! Schedules a log's compaction, and connects it with the replication core, so that no follower misses a tombstone
//! unnoticed.
//!
//! A separate thread reads and writes. The worker only exchanges files, one segment at a time, so that its other
//! partitions wait for no more than a few syncs of the directory.

use std::time::Duration;

use klamm_log::{CompactedTo, CompactionJob, CompactionOutcome, Exchanged, Log, ReadError};
use klamm_replication::{Event, Now, Replica};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{HighWatermark, Moment, Offset, TopicPartition, chain};

use super::CompactionHolds;
use crate::fault_of;

/// The wait after a run that had too little disk space, unless more space becomes free.
const OUT_OF_SPACE_WAIT: Duration = Duration::from_secs(600);
/// Shorter than the pause after a repair that keeps failing, which must not prevent compaction.
const REPAIR_WAIT: Duration = Duration::from_secs(2);

/// Whether a log is being compacted. There is at most one run at a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compaction {
    #[default]
    Resting,
    UnderWay,
    /// Another replica's repair is copying the log.
    Postponed {
        until: Moment,
    },
    /// The last run could not finish one segment with this much disk space.
    OutOfSpace {
        space_bytes: u64,
        retry_at: Moment,
    },
}

/// How far [`Compaction::finish`] has come.
#[derive(Debug)]
pub enum CompactionStep {
    /// The worker handles its other commands, and then continues with the remaining segments.
    Partly(CompactedTo),
    Done(CompactionOutcome),
    /// The log was truncated meanwhile, or the broker is stopping.
    Cancelled,
    Failed,
}

impl Compaction {
    /// Begins no run until a repair has had the time to ask for its next batches.
    pub fn postpone(&mut self, now: Moment) {
        if matches!(self, Compaction::Resting | Compaction::Postponed { .. }) {
            *self = Compaction::Postponed {
                until: now + REPAIR_WAIT,
            };
        }
    }

    /// Begins a run if one is allowed and worthwhile. `usable_space` measures the disk space that a run may use.
    pub fn start(
        &mut self,
        partition: TopicPartition,
        (replica, log): (&Replica, &Log),
        holds: &CompactionHolds,
        now: Now,
        usable_space: impl FnOnce() -> u64,
    ) -> Option<CompactionJob> {
        let may_start = match *self {
            Compaction::Resting => true,
            Compaction::UnderWay => false,
            Compaction::Postponed { until } => now.moment >= until,
            Compaction::OutOfSpace { space_bytes, retry_at } => {
                now.moment >= retry_at || usable_space() > space_bytes.saturating_add(space_bytes / 8)
            }
        };
        if !may_start || !holds.allows(partition, now.moment) {
            return None;
        }
        prepare(replica, log, now).inspect(|_| *self = Compaction::UnderWay)
    }

    /// Puts one segment of a run's result in place. The core MUST get the returned event next.
    pub fn finish(
        &mut self,
        name: &str,
        log: &mut Log,
        result: Result<CompactedTo, ReadError>,
        now: Moment,
        usable_space: impl FnOnce() -> u64,
    ) -> (CompactionStep, Option<Event>) {
        *self = Compaction::Resting;
        let step = match result.map(|done| log.exchange_compacted(done)) {
            Err(error) => return failed(name, &error),
            Ok(Err(error)) => {
                tracing::error!(
                    partition = name,
                    error = chain(&error),
                    "exchanging compacted segments failed"
                );
                // It is unknown which of the two files now has the segment's name.
                return (CompactionStep::Failed, Some(Event::DiskFailed(fault_of(&error))));
            }
            Ok(Ok(Exchanged::Partly(rest))) => {
                *self = Compaction::UnderWay;
                CompactionStep::Partly(rest)
            }
            Ok(Ok(Exchanged::Wholly(outcome))) if outcome.is_out_of_space && outcome.segments == 0 => {
                let (space_bytes, retry_at) = (usable_space(), now + OUT_OF_SPACE_WAIT);
                *self = Compaction::OutOfSpace { space_bytes, retry_at };
                tracing::warn!(
                    partition = name,
                    space_bytes,
                    "too little disk space to compact one segment"
                );
                CompactionStep::Failed
            }
            Ok(Ok(Exchanged::Wholly(outcome))) => CompactionStep::Done(outcome),
        };
        (
            step,
            log.take_expired_tombstones()
                .map(|below| Event::TombstonesExpired { below }),
        )
    }
}

/// Handles a failed run. The log stays as it was.
fn failed(name: &str, error: &ReadError) -> (CompactionStep, Option<Event>) {
    match error {
        ReadError::Changed => (CompactionStep::Cancelled, None),
        ReadError::Corrupt(damage) => {
            tracing::warn!(partition = name, %damage, "a batch read for compaction is damaged");
            (CompactionStep::Failed, Some(Event::ReadDamaged { from: damage.offset }))
        }
        ReadError::Disk(_) | ReadError::OutOfRange { .. } => {
            tracing::warn!(partition = name, error = chain(error), "a log could not be compacted");
            (CompactionStep::Failed, None)
        }
    }
}

/// Prepares a compaction run, if the topic is compacted and a run is worthwhile.
fn prepare(replica: &Replica, log: &Log, now: Now) -> Option<CompactionJob> {
    let retention = Duration::from_millis(log.config().compaction.as_ref()?.delete_retention_ms.unsigned_abs());
    // A replica without metadata may be tiered, too.
    if replica
        .partition_view()
        .map_or(!is_planted(Bug::CompactWithoutMetadata), |view| view.tier.is_some())
    {
        return None;
    }
    // Nobody knows yet whether the records of an open transaction are committed.
    let job = log.start_compaction(now.wall, HighWatermark::from(replica.decided_end()))?;
    Some(job.keeping_tombstones_from(replica.tombstones_needed_from(now.moment, retention)))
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
