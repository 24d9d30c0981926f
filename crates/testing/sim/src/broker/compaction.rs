//! Compacts the logs of a compacted partition.

use klamm_invariants::no_false_alarm;
use klamm_log::{CompactedTo, CompactionJob, CompactionRules, ReadError};
use klamm_partition::worker::{CompactionStep, store_recopy_offset};
use klamm_replication::{Event, Now};
use klamm_types::{Offset, Timestamp};

use super::hosted::{Here, Hosted};
use crate::plan::{MS, Time};
use crate::world::{AtReplica, World};

/// Compaction's clock is a day behind the records' timestamps. Markers therefore expire within a run, but the last
/// batches of a producer do not.
const CLOCK_BEHIND_MS: i64 = 86_400_000;

impl World {
    pub(super) fn compact(&mut self, here: &mut Here<'_>) {
        let (own, holds) = (&mut *here.own, &here.host.holds);
        if own.log.config().compaction.is_none() {
            return;
        }
        // Now and then, a backup is copying the log.
        if self.storage_rng.per_mille(50) {
            holds.hold(0, &[own.named.id]);
        } else {
            holds.release_all(0);
        }
        // Without drift, so that it is known when a tombstone may go.
        let now = Now {
            moment: here.host.moment(self.now),
            wall: Timestamp(self.true_wall().0 - CLOCK_BEHIND_MS),
        };
        let space = || self.compaction_space(here.broker);
        if let Some(job) = own
            .compaction
            .start(own.named.id, (&own.replica, &own.log), holds, now, space)
        {
            let at = self.next_compaction_step();
            self.tell_replica(
                here.replica_id(),
                at,
                AtReplica::Compact(here.own.opened_at, Box::new(job)),
            );
        }
    }

    /// A full disk has room for a few batches.
    fn compaction_space(&self, broker: usize) -> u64 {
        if self.brokers[broker].is_full { 1_000 } else { u64::MAX }
    }

    fn next_compaction_step(&mut self) -> Time {
        let usual = if self.plan.setup.eager_compaction { 200 } else { 10 * MS };
        self.now + self.storage_rng.delay(usual, 40 * MS)
    }

    pub(super) fn run_compaction(&mut self, here: &Here<'_>, job: CompactionJob) {
        let result = job.within(self.compaction_space(here.broker)).run(&|_| true);
        if let Err(ReadError::Corrupt(damage)) = &result
            && !self.files(here.replica_id()).was_damaged
        {
            let what = format!("compaction finds damage at {}, but no bit was flipped", damage.offset);
            self.hold(Err(no_false_alarm(what)));
        }
        self.return_compaction(here, result);
    }

    fn return_compaction(&mut self, here: &Here<'_>, result: Result<CompactedTo, ReadError>) {
        let at = self.next_compaction_step();
        self.tell_replica(
            here.replica_id(),
            at,
            AtReplica::Compacted(here.own.opened_at, Box::new(result)),
        );
    }

    pub(super) fn finish_compaction(&mut self, here: &mut Here<'_>, result: Result<CompactedTo, ReadError>) {
        let (own, now) = (&mut *here.own, here.host.moment(self.now));
        let space = || self.compaction_space(here.broker);
        let (step, event) = own.compaction.finish(&own.named.name, &mut own.log, result, now, space);
        match step {
            CompactionStep::Partly(rest) => {
                // Compares the whole log with what is committed.
                own.checked = own.log.log_start_offset();
                self.return_compaction(here, Ok(rest));
            }
            CompactionStep::Done(outcome) => self.counts.compacted_segments += outcome.segments as u64,
            CompactionStep::Cancelled | CompactionStep::Failed => {}
        }
        if let Some(event) = event {
            self.feed(here, event);
        }
    }

    pub(super) fn compaction_rules(&self, partition: usize) -> Option<CompactionRules> {
        let delete_retention_ms = self.plan.setup.delete_retention_ms(partition)?;
        Some(CompactionRules {
            dirty_ratio_min_permille: 0,
            delete_retention_ms,
            producer_expiration_ms: delete_retention_ms,
            lag_min_ms: -2 * CLOCK_BEHIND_MS,
            keys_bytes_max: 1 << 20,
            ..CompactionRules::default()
        })
    }
}

impl Hosted {
    pub(super) fn store_recopy_offset(&mut self, offset: Offset) -> Event {
        store_recopy_offset(&mut self.log, &self.named.name, offset)
    }
}
