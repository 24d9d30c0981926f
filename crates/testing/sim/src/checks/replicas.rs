//! Checks the invariants after each step of a replica.

use klamm_invariants::{Broken, Held, Invariant, core_orderings, intact_copy_wins, isr_superset, no_false_alarm};
use klamm_record::Batch;
use klamm_replication::{Alarm, BrokerState, Durability, PartitionView, Role};
use klamm_types::{LeaderEpoch, NodeId, Offset};

use super::Checks;
use crate::broker::{Files, Here, ReadProblem, ReplicaId, read_batches};

impl Checks<'_> {
    pub fn role_changed(&mut self, here: &mut Here<'_>, role: Role) {
        if let Role::Leader { leader_epoch } = role {
            self.counts.leader_changes += 1;
            let broker = &self.brokers[here.broker];
            let leads = self.ledgers[here.partition]
                .leaders
                .leads(leader_epoch, broker.node, broker.life);
            self.hold(leads);
            let continues = self.check_leader_continues_tier(here);
            self.hold(continues.map_err(|broken| broken.at(here.replica_id())));
            here.own.log_epoch = leader_epoch;
            let followed = self.follow_leader(here, leader_epoch);
            self.hold(followed.map_err(|broken| broken.at(here.replica_id())));
            if !self.is_current(here) {
                return;
            }
            let deleted = self.check_deletions(here.partition, &here.own.log);
            self.hold(deleted.map_err(|broken| broken.at(here.replica_id())));
            let complete = self.ledgers[here.partition].leads(leader_epoch, here.own.log.log_end_offset());
            if complete.is_err() && self.brokers[here.broker].was_rolled_back {
                self.hold(self.check_old_copy(here).map_err(|broken| broken.at(here.replica_id())));
            }
            self.hold(complete.map_err(|broken| broken.at(here.replica_id())));
        }
    }

    fn check_old_copy(&self, here: &Here<'_>) -> Result<(), Broken> {
        let partition = here.partition;
        let copy = |broker: usize| {
            Some((
                self.brokers[broker].node,
                self.end_on_disk(ReplicaId { broker, partition })?,
            ))
        };
        let copies: Vec<_> = (0..self.brokers.len()).filter_map(copy).collect();
        intact_copy_wins(here.own.log.log_end_offset(), &copies)
    }

    /// The leader has answered a deletion of records. The live replicas have this log start on their disks.
    pub fn deletion_answered(&mut self, here: &Here<'_>, low_watermark: Offset) {
        let Some(view) = here.own.view.as_ref().filter(|_| self.is_current(here)) else {
            return;
        };
        let live = view.replicas.iter().copied().filter(|node| {
            let broker = view.brokers.get(node);
            broker.is_some_and(|broker| broker.state == BrokerState::Active)
        });
        self.ledgers[here.partition].front.deleted(low_watermark, live);
    }

    /// A lost disk is reported at registration. The other alarms here are justified only by an unclean election, or by
    /// damage that was just found and cut off.
    pub fn raised(&mut self, here: &Here<'_>, alarm: Alarm) {
        let excused = !self.is_current(here) || self.is_loss_pending(here.partition);
        match alarm {
            Alarm::DiskFailed | Alarm::Damaged { .. } => {}
            _ if excused => {}
            Alarm::FollowerLostData { follower, .. } if self.was_damaged(follower, here.partition) => {}
            // The follower has lost one of its disks, and the leader has yet to see its removal from the ISR.
            Alarm::FollowerLostData { follower, .. } if self.is_out_after_disk_loss(follower, here.partition) => {}
            // The follower has carried out a deletion that its new leader has missed.
            Alarm::FollowerLostData { high_watermark, .. }
                if self.ledgers[here.partition].front.deletable() >= high_watermark.into() => {}
            Alarm::FollowerLostData { .. }
            | Alarm::TruncatedBelowHighWatermark { .. }
            | Alarm::FollowerAheadOfMetadata { .. } => {
                self.hold(Err(no_false_alarm(format!("{} raises {alarm:?}", here.replica_id()))));
            }
        }
    }

    fn is_out_after_disk_loss(&self, node: NodeId, partition: usize) -> bool {
        let broker = self.brokers.iter().find(|broker| broker.node == node);
        let has_failed_disk = broker.is_some_and(|broker| broker.drives.iter().any(|drive| drive.has_failed));
        has_failed_disk
            && self
                .controller
                .state(partition)
                .is_some_and(|state| !state.is_complete(node))
    }

    pub(super) fn was_damaged(&self, node: NodeId, partition: usize) -> bool {
        let broker = self.brokers.iter().find(|broker| broker.node == node);
        let files = broker.and_then(|broker| broker.files.get(&partition));
        files.is_some_and(|files| files.was_damaged)
    }

    /// Checks a replica at the end of a step.
    pub fn check_replica(&mut self, here: &mut Here<'_>) {
        self.check_log(here);
        if self.is_current(here) {
            self.check_last_stable(here);
            self.hold(self.check_rank(here).map_err(|broken| broken.at(here.replica_id())));
        }
    }

    /// An ISR member that has exactly the committed records must outrank every log that has ever lacked them, because a
    /// quorum recovery could compare the logs at any moment.
    fn check_rank(&self, here: &Here<'_>) -> Result<(), Broken> {
        let (ledger, replica) = (&self.ledgers[here.partition], &here.own.replica);
        let end = ledger.committed_end();
        let is_in_sync = self.controller.state(here.partition).is_some_and(|state| {
            state.isr.contains(&self.brokers[here.broker].node) && state.leader_epoch == here.own.log_epoch
        });
        let epoch = replica.endorsed_epoch().unwrap_or(replica.last_epoch());
        let is_emptied = replica.last_epoch() == LeaderEpoch::NONE;
        if !is_in_sync || replica.log_end() != end || is_emptied || self.is_loss_pending(here.partition) {
            return Ok(());
        }
        match ledger.lineage.rival(epoch.max(ledger.since), end) {
            None => Ok(()),
            Some(rival) => Err(Broken {
                invariant: Invariant::LeaderCompleteness,
                what: format!(
                    "the committed log ends at {end} in epoch {epoch}, so a stale log of epoch {rival} would beat it"
                ),
            }),
        }
    }

    /// Compares the records newly covered by the high watermark with those that are committed.
    pub fn check_log(&mut self, here: &mut Here<'_>) {
        self.hold(self.check_starts(here).map_err(|broken| broken.at(here.replica_id())));
        self.check_expired_stay_deleted(here);
        let replica = &here.own.replica;
        let high_watermark = replica.high_watermark();
        if let Role::Leader { leader_epoch } = replica.role() {
            let leads = self.ledgers[here.partition]
                .high_watermarks
                .leads(leader_epoch, high_watermark);
            self.hold(leads.map_err(|broken| broken.at(here.replica_id())));
            let (node, log_start) = (self.brokers[here.broker].node, here.own.log_start());
            if self.is_current(here) {
                let serves = self.ledgers[here.partition].front.serves(node, log_start);
                self.hold(serves.map_err(|broken| broken.at(here.replica_id())));
            }
        }
        if !self.is_current(here) {
            here.own.checked = Offset(0);
            return;
        }
        let bound = Offset::from(high_watermark);
        let role = replica.role();
        let leader_epoch = replica.leader_epoch();
        // A leader adopts the pointer's log start, which may lie inside a batch, before its log does.
        let start = here.own.log.log_start_offset().max(replica.local_start().into());
        here.own.checked = here.own.checked.min(bound).max(start);
        let (before, now) = (self.ledgers[here.partition].committed_end(), self.true_wall());
        while here.own.checked < bound && self.violation.is_none() {
            match self.unchecked_batches(here, bound) {
                Ok(batches) if !batches.is_empty() => {
                    for batch in &batches {
                        let is_new = batch.base_offset() >= self.ledgers[here.partition].committed_end();
                        if is_new {
                            self.watch_shared_batch(here.partition, batch);
                            let mirrored = self.check_mirrored(here.partition, batch);
                            self.hold(mirrored.map_err(|broken| broken.at(here.replica_id())));
                        }
                        let covered = self.ledgers[here.partition].covered(batch, leader_epoch, now);
                        self.hold(covered.map_err(|broken| broken.at(here.replica_id())));
                        if is_new {
                            self.watch_transactions(here, batch);
                        }
                        here.own.checked = batch.next_offset();
                    }
                }
                Ok(_) if self.ledgers[here.partition].is_compacted() => break,
                // Without an epoch, the originals of a damaged log are unknown until its repair.
                Ok(_) if here.own.last_epoch().is_none() && here.own.log.needs_repair() => break,
                Ok(_) => {
                    let what = format!("nothing to read at {} below {bound}", here.own.checked);
                    self.hold(Err(core_orderings(what)));
                }
                Err(_) if self.is_start_inside_batch(here, bound) => break,
                Err(problem) => {
                    let what = format!("reading at {} below {bound}: {problem}", here.own.checked);
                    self.hold(Err(core_orderings(what)));
                }
            }
        }
        let grew = self.ledgers[here.partition].committed_end() > before;
        if grew && matches!(role, Role::Leader { .. }) {
            self.check_commit(here);
        }
    }

    /// A high watermark lies inside a batch if the leader's log starts there. A follower's log start moves a step later.
    fn is_start_inside_batch(&self, here: &Here<'_>, high_watermark: Offset) -> bool {
        let own = &*here.own;
        let read = || read_batches(&own.log, own.checked, 1, own.log.log_end_offset());
        let intact = self.brokers[here.broker].without_faults(read).unwrap_or_default();
        matches!(own.replica.role(), Role::Follower { .. })
            && high_watermark <= self.ledgers[here.partition].front.deletable()
            && intact.first().is_some_and(|batch| batch.next_offset() > high_watermark)
    }

    /// Where a flipped bit hides the batches, their originals stand in. The product's own reads must find the damage.
    fn unchecked_batches(&self, here: &Here<'_>, bound: Offset) -> Result<Vec<Batch>, ReadProblem> {
        let (broker, own) = (&self.brokers[here.broker], &*here.own);
        match broker.without_faults(|| read_batches(&own.log, own.checked, 4_000, bound)) {
            Err(ReadProblem::Damaged(_)) if self.was_damaged(broker.node, here.partition) => {
                let mut originals = self.ledgers[here.partition]
                    .lineage
                    .log(own.last_epoch(), own.log.log_end_offset());
                originals.retain(|batch| batch.next_offset() > own.checked && batch.base_offset() < bound);
                Ok(originals)
            }
            read => read,
        }
    }

    /// Shows the transactions' observer a batch that is committed for the first time.
    pub fn watch_transactions(&mut self, here: &Here<'_>, batch: &Batch) {
        if self.is_skip_reset(here.partition, batch) {
            self.transactions.observer.skipped(here.partition);
        } else if !self.ledgers[here.partition].has_lost_mirrored {
            let log_start = here.own.log_start();
            let committed = self.transactions.observer.committed(here.partition, batch, log_start);
            self.hold(committed.map_err(|broken| broken.at(here.replica_id())));
        }
    }

    /// A leader has committed more records. Its minimum ISR is the number of copies that they must keep.
    fn check_commit(&mut self, here: &Here<'_>) {
        let Some(view) = &here.own.view else {
            return self.hold(Err(core_orderings("a leader without metadata")));
        };
        let state = self.controller.state(here.partition);
        let is_current = state.is_some_and(|state| state.partition_epoch == view.partition_epoch);
        let (ledger, minimum) = (&mut self.ledgers[here.partition], view.min_insync_effective());
        if is_current || minimum < ledger.copies_min {
            ledger.copies_min = minimum;
        }
        if self.disk_losses == 0 {
            let held = self.is_held(here, view);
            self.hold(held.map_err(|broken| broken.at(here.replica_id())));
        }
    }

    /// Checks that the last stable offset lies before every open transaction.
    fn check_last_stable(&mut self, here: &Here<'_>) {
        let ledger = &self.ledgers[here.partition];
        // Compaction may have removed the records of a transaction before its abort marker was lost.
        if ledger.has_lost_mirrored
            || (ledger.is_compacted() && ledger.has_restarted() && self.transactions.observer.may_hang(here.partition))
        {
            return;
        }
        let last_stable = here.own.replica.last_stable_offset();
        // A replica that has restarted its log at the tier's log start may not have received that pointer yet.
        let pointer = self.controller.image().tier_pointer(here.own.named.id);
        let local_start = here.own.log.log_start_offset();
        let deleted = match pointer {
            // The leader has not committed that log start yet.
            Some(pointer) if local_start > pointer.tiered_end && local_start <= ledger.front.deletable() => local_start,
            // The bucket has the outcomes of its transactions, even if an unclean election has lost their markers.
            Some(pointer) if self.transactions.observer.may_hang(here.partition) => local_start.min(pointer.tiered_end),
            Some(pointer) => local_start.min(pointer.log_start.into()),
            None => Offset(0),
        };
        let log_start = here.own.log_start().max(deleted);
        let observer = &self.transactions.observer;
        let stable = observer.stable(here.partition, last_stable, log_start);
        self.hold(stable.map_err(|broken| broken.at(here.replica_id())));
    }

    /// Checks that everything a leader has newly committed is on every member of its ISR, and on enough replicas.
    fn is_held(&self, here: &Here<'_>, view: &PartitionView) -> Result<(), Broken> {
        let no_files = Files::default();
        let held = |node: &NodeId| {
            let index = self.broker_index(*node)?;
            let broker = &self.brokers[index];
            let files = broker.files.get(&here.partition).unwrap_or(&no_files);
            let epoch = broker.process.as_ref().map(|process| process.host.broker_epoch);
            let mut up_to = match view.settings.durability {
                Durability::Fsync => files.flushed,
                Durability::Replicated if index == here.broker || epoch == view.broker_epoch(*node) => files.written,
                // Data written by an earlier run of a member's process may be lost when its machine loses power.
                Durability::Replicated => files.written.max(files.end_before_loss),
            };
            // A leader that has not seen a removal yet may still receive the replica's last acknowledgement.
            let is_removed = self.ledgers[here.partition].removals.get(node) > Some(&view.partition_epoch);
            if is_removed || self.controller.state(here.partition).is_none() {
                up_to = up_to.max(files.end_before_release);
            }
            Some(Held {
                node: *node,
                is_in_sync: view.isr.contains(node),
                up_to: Some(up_to),
            })
        };
        let replicas: Vec<Held> = view.replicas.iter().filter_map(held).collect();
        isr_superset(
            here.own.replica.high_watermark(),
            &replicas,
            view.min_insync_effective(),
        )
    }
}
