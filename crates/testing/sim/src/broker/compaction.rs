//! Compacts the logs of a compacted partition, and checks that no deleted record returns.

use klamm_invariants::{Broken, no_false_alarm};
use klamm_log::{CompactionRules, Exchanged, Log, ReadError};
use klamm_partition::{expired_tombstones, fault_of, start_compaction, store_recopy_offset};
use klamm_replication::{Event, Now};
use klamm_types::{Offset, Timestamp};

use super::disks::read_batches;
use super::hosted::{Here, Hosted};
use crate::world::World;

/// Compaction's clock is a day behind the records' timestamps. Markers therefore expire within a run, but the last
/// batches of a producer do not.
const CLOCK_BEHIND_MS: i64 = 86_400_000;

impl World {
    /// Takes one step, or several if compaction is eager.
    pub(super) fn compact(&mut self, here: &mut Here<'_>) {
        if here.own.held.is_some() {
            return;
        }
        self.compaction_step(here);
        while self.plan.setup.eager_compaction && here.own.compacted.is_some() && self.rng.per_mille(950) {
            self.compaction_step(here);
        }
    }

    /// Compacts a log step by step: a run, then one segment after another.
    fn compaction_step(&mut self, here: &mut Here<'_>) {
        let Some(done) = here.own.compacted.take() else {
            // Without drift, so that it is known when a tombstone may go.
            let now = Now {
                moment: here.host.moment(self.now),
                wall: Timestamp(self.true_wall().0 - CLOCK_BEHIND_MS),
            };
            let job = start_compaction(&here.own.replica, &here.own.log, now);
            match job.map(|job| job.run(&|_| true)) {
                Some(Ok(done)) => here.own.compacted = Some(done),
                Some(Err(ReadError::Corrupt(damage))) => {
                    if !self.files(here.replica_id()).bits_flipped {
                        let what = format!("compaction finds damage at {}, but no bit was flipped", damage.offset);
                        self.hold(Err(no_false_alarm(what)));
                    }
                    self.feed(here, Event::DamageFound { from: damage.offset });
                }
                // The log stays as it was.
                Some(Err(_)) | None => {}
            }
            return;
        };
        match here.own.log.exchange_compacted(done) {
            Ok(Exchanged::Partly(rest)) => {
                here.own.compacted = Some(rest);
                // Compares the whole log with what is committed.
                here.own.checked = here.own.log.log_start_offset();
            }
            Ok(Exchanged::Wholly(outcome)) => self.counts.compacted_segments += outcome.segments as u64,
            Err(error) => self.feed(here, Event::DiskFailed(fault_of(&error))),
        }
        if let Some(event) = expired_tombstones(&mut here.own.log) {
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

    /// Checks that a log has no record whose tombstone or marker it lacks. Other checks report an unreadable log.
    pub fn check_deletions(&self, partition: usize, log: &Log) -> Result<(), Broken> {
        let ledger = &self.ledgers[partition];
        let Some(records) = ledger
            .records
            .as_ref()
            .filter(|_| !self.has_lost_by_permission(partition))
        else {
            return Ok(());
        };
        let (start, end) = (log.log_start_offset(), log.log_end_offset().min(ledger.committed_end()));
        let (mut batches, mut next) = (Vec::new(), start);
        while let Ok(more) = read_batches(log, next, 1 << 16, end)
            && let Some(last) = more.last()
        {
            next = last.next_offset();
            batches.extend(more);
        }
        records.check_deletions(&batches, start..next)
    }
}

impl Hosted {
    pub(super) fn store_recopy_offset(&mut self, offset: Offset) -> Event {
        store_recopy_offset(&mut self.log, &self.named.name, offset)
    }
}
