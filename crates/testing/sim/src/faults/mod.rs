//! Starts and ends the faults of the plan. A fault that no cluster could survive proves nothing, so it is softened when
//! it happens; see `settings`.

mod ambush;
mod disks;
mod drives;
mod files;
mod links;
mod moves;
mod old_copies;
mod passing;
mod plans;
mod settings;
mod topics;

pub use ambush::Ambush;
pub use moves::MoveStep;
pub use settings::Change;

use klamm_types::{BrokerEpoch, NodeId};

use crate::broker::End;
use crate::metadata::elect_preferred;
use crate::plan::{Fault, MS, Time, What, Whom};
use crate::rng::Rng;
use crate::world::{SimEvent, World};

impl World {
    pub fn begin_fault(&mut self, fault: Fault) {
        let (victim, lasts) = (self.victim(&fault), fault.lasts);
        let rng = &mut fault.rng();
        if self.trace.is_on() {
            self.say(format_args!("fault"), format_args!("{fault}"));
        }
        match fault.what {
            What::Kill => self.crash_for_a_while(victim, End::Killed, lasts),
            What::PowerCut => self.power_cut(victim, lasts),
            What::Blackout => self.blackout(lasts, rng),
            What::Pause => self.pause(victim, lasts),
            What::Isolate | What::LoseController | What::LosePeer => self.cut_off(victim, &fault, rng),
            What::OneWay => self.cut_one_way(victim, lasts, rng),
            What::Ring => self.stand_in_a_ring(lasts, rng),
            What::Storm => self.storm(lasts),
            What::Reset => self.reset(rng),
            What::SilenceController => self.silence_controller(lasts),
            What::MoveController => self.elect_another(lasts),
            What::LoseProposal => self.controller.loses_next = true,
            What::FenceWrongly => {
                // The probe gets no response, so a live broker is fenced.
                self.held_until[victim] = self.now + lasts;
                self.suspect(victim);
            }
            What::ElectPreferred => {
                self.ask_as_operator(elect_preferred());
            }
            What::DeleteRecords => self.delete_records(&fault, rng),
            What::RecreateTopic => self.recreate_topic(victim),
            What::StopInOrder => self.stop_in_order(victim, lasts),
            What::ChangeSetting => self.change_setting(rng),
            What::Demote => self.demote(victim, rng),
            What::Ambush => self.lay_ambush(&fault, rng),
            What::SlowDisk => {
                self.counts.disk_faults += 1;
                self.slow_until[victim] = self.now + lasts;
            }
            What::HangDisk => self.hang(victim, lasts),
            What::FullDisk => self.fill_disk(victim, lasts, rng),
            What::BreakDisk => self.break_disk(victim, lasts, rng),
            What::FailSync => self.fail_sync(victim, lasts, rng),
            What::FailOpens | What::FailWrites | What::Firewall => self.begin_passing_fault(victim, &fault, rng),
            What::FlipBit => self.flip_bit(victim, rng),
            What::LoseCaches => self.lose_caches(victim, lasts, rng),
            What::DamageFile => self.damage_file(victim, &fault, rng),
            What::OldCopy => self.roll_back(victim, &fault, rng),
            What::KillMember | What::PauseMember | What::MemberLeaves => self.trouble_member(&fault),
            What::Move => self.move_partition(self.partition_of(&fault), rng),
            What::CancelMove => self.ask_to_reassign(self.partition_of(&fault), None),
            What::MoveBack => self.move_back(self.partition_of(&fault), rng),
            What::AbandonMove => self.abandon_move(self.partition_of(&fault), rng),
            What::Throttle => self.throttle(rng),
            What::OperatePlan => self.operate_plan(victim, self.partition_of(&fault), rng),
            What::LoseBroker => self.lose_broker(victim),
            What::Administer => self.administer(rng),
            What::RecoverQuorum => self.recover_from_survivor(lasts, rng),
            What::RestoreBackup => self.restore_backup(lasts, rng),
            What::ToggleTiering => self.toggle_tiering(rng),
            What::StoreOutage => self.tiers.store.down_until = self.now + lasts,
            What::HangStore => self.tiers.store.hangs_until = self.now + lasts,
            What::ElectStraggler => {
                self.make_straggler(self.partition_of(&fault) % self.plan.setup.partitions, lasts, rng)
            }
            What::MoveDirectory => self.move_directory(victim, self.partition_of(&fault), rng),
            What::FailDisk => self.fail_drive(victim, rng.below(self.plan.setup.disks as u64) as usize, lasts),
            What::ClockJump => self.jump_clock(victim, rng),
        }
    }

    fn jump_clock(&mut self, victim: usize, rng: &mut Rng) {
        let hour = 3_600_000;
        self.brokers[victim].wall_offset += rng.between(0, 2 * hour) as i64 - hour as i64;
    }

    fn victim(&self, fault: &Fault) -> usize {
        let drawn = fault.salt as usize % self.brokers.len();
        match fault.whom {
            Whom::All => drawn,
            Whom::Broker(broker) => broker % self.brokers.len(),
            Whom::LeaderOf(partition) => self.leader_index(partition).unwrap_or(drawn),
        }
    }

    /// The partition that a fault concerns.
    fn partition_of(&self, fault: &Fault) -> usize {
        match fault.whom {
            Whom::LeaderOf(partition) => partition % self.ledgers.len(),
            Whom::All | Whom::Broker(_) => fault.salt as usize % self.ledgers.len(),
        }
    }

    pub fn crash_for_a_while(&mut self, victim: usize, end: End, down: Time) {
        self.end_process(victim, end);
        self.start_after(victim, down);
    }

    pub fn start_after(&mut self, broker: usize, down: Time) {
        let life = self.brokers[broker].life;
        self.after(down, SimEvent::Start { broker, life });
    }

    pub fn power_cut(&mut self, victim: usize, down: Time) {
        let judged = self.plan.setup.judges_power_cuts();
        let leans_on_others = judged && self.holds_unflushed(victim);
        // A broker whose unflushed data only others can preserve must be fenced soon, so the controller must learn of
        // its death.
        let allowed = !leans_on_others || self.is_safe(victim) && self.survives_power_cut(&[victim]);
        self.count_power_cut(allowed);
        let end = if allowed { End::PowerCut } else { End::Killed };
        self.crash_for_a_while(victim, end, down);
        if allowed && leans_on_others {
            // Otherwise the other replicas may leave the ISR first. With a minimum of one, the dead broker would be all
            // that is left.
            self.suspect(victim);
            self.quiet_until = self.quiet_until.max(self.now + 50 * MS);
            let node = self.brokers[victim].node;
            if let Some(registered) = self.controller.image().broker(node) {
                self.unnoticed_power_cuts.push((node, registered.epoch));
            }
        }
    }

    /// Whether the controller has noticed every power cut that took unflushed data. A broker that is back soon answers
    /// the probe, so its loss is noticed only when it registers.
    pub fn has_noticed_power_cuts(&mut self) -> bool {
        let image = self.controller.image();
        let is_unnoticed = |&(node, epoch): &(NodeId, BrokerEpoch)| {
            let registered = image.broker(node);
            image.is_alive(node) && registered.is_some_and(|registered| registered.epoch == epoch)
        };
        self.unnoticed_power_cuts.retain(is_unnoticed);
        self.unnoticed_power_cuts.is_empty()
    }

    fn count_power_cut(&mut self, allowed: bool) {
        self.counts.power_cuts += 1;
        self.counts.softened_power_cuts += u64::from(!allowed);
    }

    /// All machines lose power at once and come back one by one.
    fn blackout(&mut self, lasts: Time, rng: &mut Rng) {
        let all: Vec<usize> = (0..self.brokers.len()).collect();
        let allowed = !self.plan.setup.judges_power_cuts() || self.survives_power_cut(&all);
        self.count_power_cut(allowed);
        let end = if allowed { End::PowerCut } else { End::Killed };
        for broker in all {
            let down = rng.between(lasts / 2, lasts * 2).max(MS);
            self.crash_for_a_while(broker, end, down);
        }
    }

    /// An operator deletes committed records at the leader.
    fn delete_records(&mut self, fault: &Fault, rng: &mut Rng) {
        // Records of coordinators are never deleted.
        let partition = self.partition_of(fault) % self.plan.setup.partitions;
        let Some(index) = self.acting_leader(partition) else {
            return;
        };
        if let Some(mut process) = self.brokers[index].process.take() {
            let replica_id = crate::broker::ReplicaId {
                broker: index,
                partition,
            };
            if let Some(mut here) = process.here(replica_id) {
                self.delete_at(&mut here, rng);
            }
            self.brokers[index].process = Some(process);
        }
    }
}
