//! Scrubs and repairs a replica with the broker's own procedure. A repair takes no time, but its disk may fail, and its
//! requests may be lost.

use klamm_invariants::{Broken, no_false_alarm};
use klamm_log::{Log, Severity};
use klamm_partition::repair::{Copied, CopyJob, CopyRequest, Site, Source, from_bucket, repair, start_copy};
use klamm_replication::{Event, Replica};
use klamm_types::{Offset, Timestamp};

use super::{Here, index_of};
use crate::world::World;

impl World {
    pub(super) fn tend(&mut self, here: &mut Here<'_>) {
        let id = here.replica_id();
        if !self.files(id).was_damaged {
            let damaged = here.own.log.damaged_segments();
            if let Some(segment) = damaged.iter().find(|segment| segment.severity > Severity::Suspect) {
                return self.hold(Err(no_false_alarm(format!("{id} reports {segment:?} without a fault"))));
            }
        }
        let is_due = self.files(id).awaits_scrub && (self.healed_at.is_some() || self.storage_rng.per_mille(100));
        if is_due && scrub(&mut here.own.log).is_some() && self.counts_again(here) {
            self.files(id).awaits_scrub = false;
            self.disk_losses = self.disk_losses.saturating_sub(1);
        }
        if here.own.log.needs_repair() && self.storage_rng.per_mille(500) {
            let attempts = repair(&mut Surroundings { world: self, here }, None);
            self.say(format_args!("{id}"), format_args!("repairs: {attempts:?}"));
            for attempt in attempts.iter().flatten().filter(|attempt| attempt.outcome.is_ok()) {
                self.counts.repaired_segments += 1;
                self.counts.filled_holes += attempt.damaged.len() as u64;
                // Compares the whole log with what is committed.
                here.own.checked = here.own.log.log_start_offset();
            }
        }
    }

    fn counts_again(&self, here: &Here<'_>) -> bool {
        let state = self.controller.state(here.partition);
        let node = self.brokers[here.broker].node;
        // After the last fault, a demoted replica may stay outside the ISR for good.
        let is_excused = self.healed_at.is_some() && self.controller.image().is_demoted(node);
        let is_in_sync = state.is_some_and(|state| state.isr.contains(&node));
        let (replica, log) = (&here.own.replica, &here.own.log);
        (is_in_sync || is_excused) && !(log.needs_repair() || replica.is_damaged() || replica.awaits_repair())
    }
}

/// `None` if the disk has failed.
fn scrub(log: &mut Log) -> Option<()> {
    let mut from = Offset(0);
    while let Some(inspection) = log.start_scrub(from) {
        from = inspection.offsets().end;
        log.note_finding(inspection.run().ok()?);
    }
    log.scrub_small_files().ok()
}

/// Checks that a scrub finds nothing, whatever crashes, truncations and compactions the log has been through.
pub fn check_intact(log: &Log) -> Result<(), Broken> {
    let mut from = Offset(0);
    while let Some(inspection) = log.start_scrub(from) {
        let offsets = inspection.offsets();
        match inspection.run() {
            Ok(finding) if !finding.is_clean() => {
                return Err(no_false_alarm(format!("a scrub of {offsets:?} finds {finding:?}")));
            }
            _ => from = offsets.end,
        }
    }
    Ok(())
}

struct Surroundings<'a, 'b> {
    world: &'a mut World,
    here: &'a mut Here<'b>,
}

impl Site for Surroundings<'_, '_> {
    fn with_log<T>(&mut self, work: impl FnOnce(&Replica, &mut Log) -> (T, Option<Event>)) -> Option<T> {
        if !self.here.has_log() {
            return None;
        }
        let (outcome, event) = work(&self.here.own.replica, &mut self.here.own.log);
        if let Some(event) = event {
            self.world.feed(self.here, event);
        }
        Some(outcome)
    }

    fn ask(&mut self, source: Source, request: &CopyRequest) -> Copied {
        let (world, partition) = (&mut *self.world, self.here.partition);
        if world.healed_at.is_none() && world.storage_rng.per_mille(50) {
            return Copied::Unavailable;
        }
        let Source::Replica(node) = source else {
            let batches = world.checks().tiered_batches(partition).into_iter().flatten();
            return from_bucket(batches.map(klamm_record::Batch::into_bytes).collect(), request);
        };
        let broker = index_of(&world.brokers, node).map(|index| &world.brokers[index]);
        let process = broker
            .filter(|broker| broker.acts())
            .and_then(|broker| broker.process.as_ref());
        let process = process.filter(|process| !process.host.waiting.contains_key(&partition));
        match process.and_then(|process| process.hosted.get(&partition)) {
            Some(peer) => start_copy(&peer.replica, &peer.log, request).map_or_else(|reply| reply, CopyJob::run),
            None => Copied::Unavailable,
        }
    }

    fn has_room(&self, _bytes: u64) -> bool {
        !self.world.brokers[self.here.broker].is_full
    }

    fn is_cancelled(&self) -> bool {
        false
    }

    fn now(&self) -> Timestamp {
        self.world.wall(self.here.broker)
    }
}
