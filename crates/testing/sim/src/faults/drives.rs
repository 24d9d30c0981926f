//! Faults of brokers with several disks: a replica moves to another disk, or one disk fails.

use std::ops::Range;

use klamm_log::disk::sim::{Effect, Fault, Operation};

use crate::broker::{Drive, End, ReplicaId};
use crate::metadata::alter_directory;
use crate::plan::{MS, Time};
use crate::rng::Rng;
use crate::world::{AtProcess, SimEvent, World};

impl World {
    /// Starts, redirects or cancels a move. The broker may not even have a replica of the partition.
    pub(super) fn move_directory(&mut self, victim: usize, partition: usize, rng: &mut Rng) {
        let broker = &mut self.brokers[victim];
        let Some(registered) = self.controller.image().broker(broker.node) else {
            return;
        };
        let drive = rng.below(broker.drives.len() as u64) as usize;
        broker.awaits_interruption = rng.per_mille(300);
        let id = self.controller.partition(partition).id();
        let request = alter_directory(broker.node, registered.epoch, id, broker.drives[drive].directory);
        self.say(
            format_args!("operator"),
            format_args!("moves broker {}/{partition} to disk {drive}", victim + 1),
        );
        self.ask_as_operator(request);
    }

    /// Strikes at about the moment when a move is committed.
    pub(super) fn interrupt_move(&mut self, victim: usize, drives: [usize; 2]) {
        if self.now < self.quiet_until || !self.has_noticed_power_cuts() || self.brokers[victim].process.is_none() {
            return;
        }
        let lasts = self.storage_rng.between(20 * MS, 300 * MS);
        match self.storage_rng.below(4) as usize {
            side @ (0 | 1) if self.disk_losses < self.plan.setup.disk_losses_max => {
                self.fail_drive(victim, drives[side], lasts);
            }
            2 => self.crash_for_a_while(victim, End::Killed, lasts),
            _ => self.power_cut(victim, lasts),
        }
    }

    /// Notes the partitions that rightly wait for an operator if this broker's logs are lost: no other replica is known
    /// to be complete.
    pub fn note_indispensable(&mut self, broker: usize, partitions: Range<usize>) {
        let node = self.brokers[broker].node;
        for partition in partitions {
            if let Some(state) = self.controller.state(partition)
                && state.replicas.contains(&node)
                && state.isr.iter().chain(&state.elr).all(|&other| other == node)
            {
                self.controller.stranded.insert(partition, state.leader_epoch);
            }
        }
    }

    /// The controller may have made the broker a partition's last electable replica before it learnt of the empty disk.
    pub fn note_elected_without_logs(&mut self, broker: usize) {
        let node = self.brokers[broker].node;
        for partition in 0..self.ledgers.len() {
            let last_known = self.controller.state(partition).map(|state| &state.last_known_elr[..]);
            if matches!(last_known, Some([only]) if only.broker == node) {
                self.note_indispensable(broker, partition..partition + 1);
            }
        }
    }

    /// Every write to one disk fails. The process notices that a little later, and runs on with its other disks.
    pub(super) fn fail_drive(&mut self, victim: usize, drive: usize, lasts: Time) {
        if self.disk_losses >= self.plan.setup.disk_losses_max || self.brokers[victim].process.is_none() {
            return;
        }
        self.note_indispensable(victim, 0..self.ledgers.len());
        self.disk_losses += 1;
        self.counts.disk_faults += 1;
        self.counts.failed_disks += 1;
        self.say_of(victim, format_args!("loses disk {drive} for {} ms", lasts / MS));
        for partition in 0..self.ledgers.len() {
            let replica_id = ReplicaId {
                broker: victim,
                partition,
            };
            if self.checks().folders_of(replica_id).any(|(place, _)| place == drive) {
                self.files(replica_id).note_loss();
            }
        }
        let failed = &mut self.brokers[victim].drives[drive];
        failed.has_failed = true;
        for operation in [Operation::Write, Operation::SyncData] {
            failed.disk.inject(Fault {
                times: u64::MAX,
                ..Fault::next(operation, "", Effect::Io)
            });
        }
        let noticed = self.now + self.storage_rng.delay(2 * MS, 60 * MS);
        self.tell_process(victim, noticed, AtProcess::DriveFailed(drive));
        self.after(lasts, SimEvent::DriveRepaired { broker: victim });
    }

    /// Restarts the process with an empty disk, or with the failed disk and the data that were flushed to it.
    pub fn repair_drive(&mut self, index: usize) {
        let Some(drive) = self.brokers[index].drives.iter().position(|drive| drive.has_failed) else {
            return;
        };
        self.end_process(index, End::Killed);
        let (broker, rng) = (&mut self.brokers[index], &mut self.storage_rng);
        broker.clean_stop = false;
        let (failed, is_replaced) = (&mut broker.drives[drive], rng.per_mille(500));
        if is_replaced {
            let empty = Drive::new(u128::from(rng.number()) << 64);
            broker.former_drives.push(std::mem::replace(failed, empty));
        } else {
            failed.has_failed = false;
            failed.disk.take_faults();
            failed.disk.crash(&mut |bound| rng.below(bound));
        }
        self.say_of(index, format_args!("has disk {drive} again; replaced: {is_replaced}"));
        self.start_after(index, 20 * MS);
    }
}
