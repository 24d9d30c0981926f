//! What a permitted loss excuses.
//!
//! When the next leader takes over, the partition's ledger restarts from that leader's log, and every check applies
//! again. A replica is excused until it has compared its log with that of such a leader. Transactions, deliveries and
//! assignments are excused only if lost records may have concerned them.

use klamm_invariants::{Broken, Invariant};
use klamm_types::{LeaderEpoch, Offset};

use super::Checks;
use crate::broker::Here;

impl Checks<'_> {
    /// Whether a replica's log belongs to the history in the ledger.
    pub fn is_current(&self, here: &Here<'_>) -> bool {
        self.ledgers[here.partition].knows(here.own.log_epoch)
    }

    /// Whether a loss is permitted, and no leader has committed a record since.
    pub fn is_loss_pending(&self, partition: usize) -> bool {
        self.may_lose_until(partition, LeaderEpoch(i32::MAX))
    }

    fn may_lose_until(&self, partition: usize, epoch: LeaderEpoch) -> bool {
        let ledger = &self.ledgers[partition];
        ledger.is_provisional
            || self
                .controller
                .losses(partition)
                .any(|loss| ledger.since < loss && loss <= epoch)
    }

    /// The end of the committed records that a running, intact replica has.
    pub fn surviving_end(&self, partition: usize) -> Offset {
        let replicas = self
            .controller
            .state(partition)
            .map_or(&[][..], |state| &state.replicas);
        let brokers = self.brokers.iter().filter(|broker| replicas.contains(&broker.node));
        let hosted = brokers.filter_map(|broker| broker.process.as_ref()?.hosted.get(&partition));
        let intact = hosted.filter(|own| own.log.failure().is_none() && self.ledgers[partition].knows(own.log_epoch));
        let ends = intact.map(|own| own.log.log_end_offset().min(own.replica.high_watermark().into()));
        ends.max()
            .filter(|_| !self.is_loss_pending(partition))
            .unwrap_or_default()
    }

    /// Restarts the ledger if this new leader may lack committed records.
    pub fn follow_leader(&mut self, here: &Here<'_>, epoch: LeaderEpoch) -> Result<(), Broken> {
        let partition = here.partition;
        if epoch <= self.ledgers[partition].since || !self.may_lose_until(partition, epoch) {
            if self.ledgers[partition].is_compacted() {
                self.ledgers[partition].forget_silent_producers(here.own.replica.producers());
            }
            return Ok(());
        }
        let end = here.own.log.log_end_offset();
        if let Some(surviving) = self
            .controller
            .surviving_ends
            .get(&partition)
            .filter(|&&other| other > end)
        {
            return Err(Broken {
                invariant: Invariant::LeaderCompleteness,
                what: format!("the forced leader's log ends at {end}, but an intact replica had reached {surviving}"),
            });
        }
        self.counts.ledger_restarts += 1;
        self.say(
            format_args!("{}", here.replica_id()),
            format_args!("restarts the ledger at {end}"),
        );
        self.note_unclean_leader(here);
        self.doubt_recent_writes(partition);
        if partition == self.controller.offsets_partition() {
            self.forget_group_state();
        }
        let log = self.ledgers[partition].lineage.log(here.own.last_epoch(), end);
        self.ledgers[partition].restart(epoch, &log, here.own.log_start()..end)?;
        if self.ledgers[partition].is_compacted() || here.own.replica.tier().is_some() {
            self.ledgers[partition].forget_producers(&log, here.own.replica.producers());
        }
        self.transactions.observer.restart(partition, self.plan.setup.mirroring);
        for batch in &log {
            self.watch_transactions(here, batch);
        }
        Ok(())
    }

    /// Acknowledged writes to this partition may be lost: its ledger restarts, or a leader from before that still acts.
    pub fn doubt_recent_writes(&mut self, partition: usize) {
        // Transactions take their numbers from this counter.
        self.transactions.observer.doubted_through = self.attempts;
        for (shared, watch) in self.shares.watches.iter_mut().enumerate() {
            if partition == shared || partition == self.controller.offsets_partition() {
                watch.doubt_below(self.ledgers[shared].lineage.end);
            }
        }
    }
}
