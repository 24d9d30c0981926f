//! An operator moves partitions by hand: new targets, other replication factors, cancellations and throttles.
//!
//! Two scripted sequences reach states that random moves rarely produce: a replica returns before its broker or its
//! leader has dealt with the removal, and a move is cancelled while a new replica is in the ELR.

use klamm_types::NodeId;

use crate::metadata::{TOPIC, reassign, set_cluster, set_topic};
use crate::plan::{MS, Time};
use crate::rng::Rng;
use crate::world::{CONTROLLER, SimEvent, World};

/// Throttle rates in bytes per second. At the first two, a move may never catch up with the producers.
pub const RATES: [u64; 4] = [10_000, 40_000, SUFFICIENT_RATE, 2_000_000];
pub const SUFFICIENT_RATE: u64 = 400_000;

/// A later step of a scripted sequence.
#[derive(Debug)]
pub enum MoveStep {
    Assign(Vec<NodeId>),
    /// The disks of all followers hang for this long, so that the followers leave the ISR together.
    HangFollowers(Time),
    Cancel,
}

impl World {
    /// Moves a partition to random brokers, or gives its current move another target.
    pub(super) fn move_partition(&mut self, partition: usize, rng: &mut Rng) {
        let Some(state) = self.controller.state(partition) else {
            return;
        };
        let factor = if rng.per_mille(600) {
            state.target().len()
        } else {
            self.draw_factor(rng)
        };
        let target = self.draw_nodes(factor, rng);
        self.ask_to_reassign(partition, Some(&target));
        if rng.per_mille(200) {
            self.schedule_move_step(partition, rng.between(MS, 40 * MS), MoveStep::Cancel);
        }
    }

    /// Up to `count` random brokers that have not left the cluster.
    pub fn draw_nodes(&self, count: usize, rng: &mut Rng) -> Vec<NodeId> {
        let mut candidates = self.remaining_nodes();
        let count = count.min(candidates.len());
        let draw = |_| candidates.swap_remove(rng.below(candidates.len() as u64) as usize);
        (0..count).map(draw).collect()
    }

    /// A replication factor that the cluster can keep if one broker leaves.
    pub fn draw_factor(&self, rng: &mut Rng) -> usize {
        rng.between(self.factor_min() as u64, self.brokers.len() as u64 - 1) as usize
    }

    /// One copy must survive the loss of a disk.
    fn factor_min(&self) -> usize {
        1 + self.plan.setup.disk_losses_max as usize
    }

    /// The brokers that have not left the cluster.
    pub fn remaining_nodes(&self) -> Vec<NodeId> {
        let remaining = self.brokers.iter().filter(|broker| !broker.is_gone);
        remaining.map(|broker| broker.node).collect()
    }

    /// Removes a follower and adds it again. Either its disk is slow, or the leader sees both changes in one image.
    pub(super) fn move_back(&mut self, partition: usize, rng: &mut Rng) {
        let (Some(state), Some(leader)) = (self.controller.state(partition), self.leader_index(partition)) else {
            return;
        };
        let all = state.target().to_vec();
        let follower = all.iter().rfind(|&&node| Some(node) != state.leader);
        let follower = follower.and_then(|&node| self.broker_index(node));
        let Some(follower) = follower.filter(|_| all.len() > self.factor_min()) else {
            return;
        };
        let away = rng.between(2 * MS, 20 * MS);
        let held = away + rng.between(5 * MS, 50 * MS);
        if rng.per_mille(400) {
            self.slow_until[follower] = self.now + held;
        } else {
            let (one, other) = (CONTROLLER, leader);
            self.cut_links.insert((one, other));
            self.after(held, SimEvent::LinkBack { one, other });
        }
        let mut fewer = all.clone();
        fewer.retain(|&node| node != self.brokers[follower].node);
        self.ask_to_reassign(partition, Some(&fewer));
        self.schedule_move_step(partition, away, MoveStep::Assign(all));
    }

    /// Starts a move to two new brokers, of which only one can reach the leader. Then the ISR falls below its minimum,
    /// and the operator cancels the move.
    pub(super) fn abandon_move(&mut self, partition: usize, rng: &mut Rng) {
        let (Some(state), Some(leader)) = (self.controller.state(partition), self.leader_index(partition)) else {
            return;
        };
        let mut newcomers = self.remaining_nodes();
        newcomers.retain(|node| !state.replicas.contains(node));
        let [reachable, unreachable, ..] = newcomers[..] else {
            return;
        };
        let Some(cut_off) = self
            .broker_index(unreachable)
            .filter(|_| state.isr.len() > 1 && self.is_safe(leader))
        else {
            return;
        };
        let copying = rng.between(40 * MS, 100 * MS);
        let hanging = self.plan.setup.lag_time_max.as_micros() as Time + 80 * MS;
        self.hold_link(leader, cut_off, copying + hanging);
        self.quiet_until = self.now + copying + hanging;
        self.ask_to_reassign(partition, Some(&[self.brokers[leader].node, reachable, unreachable]));
        self.schedule_move_step(partition, copying, MoveStep::HangFollowers(hanging));
        self.schedule_move_step(partition, copying + hanging - 5 * MS, MoveStep::Cancel);
    }

    fn schedule_move_step(&mut self, partition: usize, delay: Time, step: MoveStep) {
        self.after(delay, SimEvent::MoveStep { partition, step });
    }

    pub fn take_move_step(&mut self, partition: usize, step: MoveStep) {
        // Like any other fault, a step must not come before the controller has noticed all lossy power cuts.
        if self.healed_at.is_some() || !self.has_noticed_power_cuts() {
            return;
        }
        match step {
            MoveStep::Assign(target) => self.ask_to_reassign(partition, Some(&target)),
            MoveStep::Cancel => self.ask_to_reassign(partition, None),
            MoveStep::HangFollowers(duration) => {
                let leader = self.leader_index(partition);
                for broker in (0..self.brokers.len()).filter(|&broker| Some(broker) != leader) {
                    self.hang(broker, duration);
                }
            }
        }
    }

    /// Without a target, the request cancels the move.
    pub fn ask_to_reassign(&mut self, partition: usize, target: Option<&[NodeId]>) {
        self.say(
            format_args!("operator"),
            format_args!("reassigns partition {partition} to {target:?}"),
        );
        self.ask_as_operator(reassign(self.controller.partition(partition), target));
    }

    /// Throttles the leaders or the followers of the producers' topic.
    pub(super) fn throttle(&mut self, rng: &mut Rng) {
        let side = ["leader", "follower"][rng.below(2) as usize];
        let rate = RATES[rng.below(RATES.len() as u64) as usize];
        self.ask_as_operator(set_topic(TOPIC, &format!("{side}.replication.throttled.replicas"), "*"));
        self.ask_as_operator(set_cluster(
            &format!("{side}.replication.throttled.rate"),
            &rate.to_string(),
        ));
    }

    /// Raises the throttle rates, so that all replicas can catch up within the time limit.
    pub fn raise_throttles(&mut self) {
        let rates = self.controller.image().replication_rates(self.brokers[0].node);
        for (side, rate) in [("leader", rates.leader), ("follower", rates.follower)] {
            if rate.is_some_and(|rate| rate < SUFFICIENT_RATE) {
                self.ask_as_operator(set_cluster(
                    &format!("{side}.replication.throttled.rate"),
                    &SUFFICIENT_RATE.to_string(),
                ));
            }
        }
    }
}
