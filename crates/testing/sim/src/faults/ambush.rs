//! Ambushes: sequences of faults after which messages of an old epoch arrive in a new one.
//!
//! Random faults rarely produce this: the request of a deposed leader is delayed until another replica leads, is then
//! accepted, and the new leader dies before the damage is repaired. All of this can happen to a real cluster, and
//! correct code survives it.

use klamm_metadata::config::Durability;
use klamm_replication::AlterPartition;

use crate::broker::{DiskState, End, ReplicaId};
use crate::metadata::TOPIC;
use crate::plan::{Fault, MS, Time};
use crate::rng::Rng;
use crate::shares::Stranded;
use crate::world::{CONTROLLER, SimEvent, World};

/// The brokers that an ambush involves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plot {
    partition: usize,
    leader: usize,
    epoch: i32,
    follower: usize,
    /// The link between leader and follower is cut until this time.
    until: Time,
}

/// The second part of an ambush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ambush {
    /// The leader, whose requests are being delayed, is fenced although it is alive.
    Depose(Plot),
    /// A follower that is about to join the ISR dies before the leader's request has arrived.
    Vanish(Plot),
    /// The current leader of the partition dies.
    Strike(usize),
    /// Waits, at most until this time, for a healthy cluster in which to strand the leader of a share-partition.
    Lurk(usize, Time),
    /// This broker is fenced, and does not learn of it until this time.
    Strand(usize, Time),
    /// All replicas of the partition die, except the straggler on this broker.
    Desert(usize, usize),
    /// This broker is committing a move between these two disks.
    Interrupt(usize, [usize; 2]),
}

impl World {
    pub fn leader_index(&self, partition: usize) -> Option<usize> {
        let leader = self.controller.state(partition)?.leader;
        leader.and_then(|leader| self.broker_index(leader))
    }

    fn leader_epoch_now(&self, partition: usize) -> i32 {
        self.controller
            .state(partition)
            .map_or(-1, |state| state.leader_epoch.0)
    }

    /// A follower dies and comes back, so that the leader asks to add it to the ISR. The request is delayed until
    /// another replica leads, or until the follower has restarted again. No other fault happens in between.
    pub(super) fn lay_ambush(&mut self, fault: &Fault, rng: &mut Rng) {
        let partition = self.partition_of(fault);
        if self.plan.setup.sharing && self.shares.stranded.is_none() && rng.per_mille(600) {
            return self.lay_share_ambush(partition % self.plan.setup.partitions, self.now + 800 * MS);
        }
        let leader = self
            .leader_index(partition)
            .filter(|&leader| self.may_be_ambushed(leader));
        let (Some(leader), Some(state)) = (leader, self.controller.state(partition)) else {
            return;
        };
        let replicas = state.replicas.iter().filter_map(|&node| self.broker_index(node));
        let followers: Vec<usize> = replicas.filter(|&replica| replica != leader).collect();
        let Some(&follower) = followers.get(rng.below(followers.len() as u64) as usize) else {
            return;
        };
        self.end_process(follower, End::Killed);
        self.suspect(follower);
        self.start_after(follower, rng.between(MS, 10 * MS));
        let turn = self.now + rng.between(50 * MS, 130 * MS);
        let strike = turn + rng.between(30 * MS, 130 * MS);
        let until = strike + rng.between(0, 40 * MS);
        self.held_up[leader] = (self.now, strike - 10 * MS);
        self.quiet_until = until;
        let plot = Plot {
            partition,
            leader,
            epoch: self.leader_epoch_now(partition),
            follower,
            until,
        };
        // If acknowledged records are always flushed, a follower that comes back still has everything for which it
        // joined the ISR.
        let may_lack = self.controller.image().durability(TOPIC) == Durability::Replicated;
        let turned = if may_lack && rng.per_mille(700) {
            Ambush::Vanish(plot)
        } else {
            Ambush::Depose(plot)
        };
        self.at(turn, SimEvent::Ambush(turned));
        self.at(strike, SimEvent::Ambush(Ambush::Strike(partition)));
    }

    /// Share consumers lose their leader, which collects a backlog and is then deposed without knowing it. Some
    /// consumers return to that leader after its successor has confirmed the backlog.
    fn lay_share_ambush(&mut self, partition: usize, give_up_at: Time) {
        let is_served = self.checks().is_share_group_served(partition);
        let is_ready = |&leader: &usize| self.cut_links.is_empty() && self.may_be_ambushed(leader) && is_served;
        let leader = self.leader_index(partition).filter(is_ready);
        let until = self.now + if leader.is_some() { 550 * MS } else { 20 * MS };
        (self.quiet_until, self.shares.ambush_until) = (until.max(self.quiet_until), until);
        let Some(broker) = leader else {
            if until < give_up_at {
                self.after(10 * MS, SimEvent::Ambush(Ambush::Lurk(partition, give_up_at)));
            }
            return;
        };
        self.shares.stranded = Some(Stranded {
            leader: ReplicaId { broker, partition },
            reachable: self.now + 350 * MS..until,
        });
        self.after(60 * MS, SimEvent::Ambush(Ambush::Strand(broker, until)));
    }

    /// Cuts a replica off from the others, which go on uploading. Later it is the only replica left.
    pub(super) fn make_straggler(&mut self, partition: usize, away: Time, rng: &mut Rng) {
        let (Some(leader), Some(state)) = (self.leader_index(partition), self.controller.state(partition)) else {
            return;
        };
        let chosen = state.replicas[rng.below(state.replicas.len() as u64) as usize];
        let Some(straggler) = self.broker_index(chosen).filter(|_| self.may_be_ambushed(leader)) else {
            return;
        };
        self.set_topic("unclean.leader.election.enable", "true");
        self.quiet_until = self.now + away;
        for other in (0..self.brokers.len()).filter(|&other| other != straggler) {
            self.hold_link(straggler, other, away + 50 * MS);
        }
        self.held_until[straggler] = self.now + 30 * MS;
        self.suspect(straggler);
        self.after(away, SimEvent::Ambush(Ambush::Desert(partition, straggler)));
    }

    fn desert(&mut self, partition: usize, straggler: usize) {
        let replicas = self.controller.state(partition).map(|state| state.replicas.clone());
        for node in replicas.filter(|_| self.has_noticed_power_cuts()).unwrap_or_default() {
            if let Some(broker) = self.broker_index(node).filter(|&broker| broker != straggler) {
                let down = self.rng.between(60 * MS, 200 * MS);
                self.crash_for_a_while(broker, End::Killed, down);
                self.suspect(broker);
            }
        }
    }

    fn may_be_ambushed(&self, leader: usize) -> bool {
        let lives = |broker: &crate::broker::Broker| {
            broker.is_gone || (broker.process.is_some() && broker.acts() && broker.disk_state == DiskState::Whole)
        };
        self.brokers.iter().all(lives) && !self.controller_silent() && self.is_link_up(leader, CONTROLLER)
    }

    pub fn ambush(&mut self, ambush: Ambush) {
        if self.healed_at.is_some() {
            return;
        }
        match ambush {
            Ambush::Depose(plot) => {
                if self.leader_index(plot.partition) == Some(plot.leader)
                    && self.leader_epoch_now(plot.partition) == plot.epoch
                {
                    self.depose(plot);
                }
            }
            Ambush::Vanish(plot) => {
                if self.brokers[plot.follower].process.is_some() {
                    self.hold_link(plot.leader, plot.follower, plot.until - self.now);
                    let soon = self.rng.between(MS, 5 * MS);
                    self.power_cut(plot.follower, soon);
                }
            }
            Ambush::Desert(partition, straggler) => self.desert(partition, straggler),
            Ambush::Interrupt(broker, drives) => self.interrupt_move(broker, drives),
            Ambush::Lurk(partition, give_up_at) => self.lay_share_ambush(partition, give_up_at),
            Ambush::Strand(broker, until) => {
                self.hold_link(broker, CONTROLLER, until - self.now);
                // A leader that reaches the coordinator is stopped by fencing. Any other leader needs the lease.
                if self.rng.per_mille(500) {
                    for other in (0..self.brokers.len()).filter(|&other| other != broker) {
                        self.hold_link(broker, other, until - self.now);
                    }
                }
                self.suspect(broker);
            }
            Ambush::Strike(partition) => {
                // Like any other fault, it must not happen before the controller has noticed all power cuts that took
                // unflushed data.
                let strikes = self.rng.per_mille(800) && self.has_noticed_power_cuts();
                if let Some(leader) = self.leader_index(partition).filter(|_| strikes) {
                    let down = self.rng.delay(30 * MS, 500 * MS);
                    self.crash_for_a_while(leader, End::Killed, down);
                }
            }
        }
    }

    /// The leader is fenced although it is alive. The controller soon hears it again, but it can reach no broker to
    /// follow.
    fn depose(&mut self, plot: Plot) {
        for other in (0..self.brokers.len()).filter(|&other| other != plot.leader) {
            self.hold_link(plot.leader, other, plot.until - self.now);
        }
        if self.rng.per_mille(200) {
            let duration = self.rng.between(5 * MS, 200 * MS);
            self.pause(plot.leader, duration);
        }
        self.held_until[plot.leader] = self.now + self.rng.between(15 * MS, 35 * MS);
        self.suspect(plot.leader);
    }

    /// When a request to the controller that is due at `at` arrives, if this broker's requests are being delayed.
    pub fn held_up_until(&mut self, broker: usize, at: Time) -> Time {
        let (from, until) = self.held_up[broker];
        if (from..until).contains(&self.now) {
            at.max(until + self.rng.between(0, 5 * MS))
        } else {
            at
        }
    }

    /// Counts ISR changes that reach the controller late and may be based on an old epoch.
    pub fn note_stale_request(&mut self, partition: usize, asked: &AlterPartition) {
        self.counts.stale_requests += u64::from(asked.leader_epoch.0 < self.leader_epoch_now(partition));
    }
}
