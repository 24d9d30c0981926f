//! Begins and ends the faults of a plan, those of the network too, and keeps track of those that are active.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::NodeId;
use turmoil::Sim;

use super::node::{Setup, name};
use super::plan::{Ambush, Fault, Planned};
use super::world::World;
use super::{DiskCopy, Loss, below, database, network};
use crate::raft::RaftId;
use crate::store::identity::Ages;
use crate::store::test_model::Model;

/// The longest time until an answer reaches the caller: the network's latency, and a tick on each side.
const ANSWER_MS: u64 = 10;

/// The faults that are active, and what has happened so far.
#[derive(Default)]
pub struct ActiveFaults {
    /// When dead processes are started again.
    returning: BTreeMap<NodeId, u64>,
    /// The situations that are waited for, and until when.
    ambushes: Vec<(Ambush, u64)>,
    /// Nodes whose flushes take long, and until when.
    slow: BTreeMap<NodeId, u64>,
    /// When all processes die.
    power_lost_at: Option<u64>,
    /// The candidate whose vote was lost by the voter, and when that candidate is cut off.
    elected: Option<(RaftId, u64)>,
    /// The node whose disk is to be replaced by an old copy, and until when that may happen.
    restoring: Option<(NodeId, u64)>,
    /// Copies of disks, made when a process died, with the number of that process of its node.
    copies: BTreeMap<NodeId, (u64, DiskCopy)>,
    network_until: Option<u64>,
    /// Nodes whose disks were lost or replaced.
    pub replaced: BTreeSet<NodeId>,
    pub crashes: u64,
    pub crashes_with_loss: u64,
    pub stores_lost: u64,
    pub copies_restored: u64,
    pub changes_interrupted: u64,
}

impl World {
    /// Starts a node for the first time after the quorum has worked for a while.
    pub fn start_later(&mut self, id: NodeId) {
        self.sim.crash(name(id));
        self.faults.returning.insert(id, 1_000 + below(6_000));
    }

    pub fn begin(&mut self, planned: &Planned) {
        self.timeline
            .say(format!("{:?} for {} ms", planned.fault, planned.for_ms));
        let until = self.at_ms + planned.for_ms;
        match &planned.fault {
            Fault::Crash(id) => self.crash(*id, planned.for_ms, Loss::Some),
            // Changes of voters are rare.
            Fault::Ambush(Ambush::VoterChange) => self.faults.ambushes.push((Ambush::VoterChange, until + 3_000)),
            Fault::Ambush(ambush) => self.faults.ambushes.push((*ambush, until)),
            Fault::SlowDisk(id) => self.slow_down(*id, until),
            Fault::PowerLoss => {
                for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                    self.slow_down(id, until);
                }
                self.faults.power_lost_at = Some(self.at_ms + 50 + below(400));
            }
            Fault::LoseStore(id) => {
                self.crash(*id, planned.for_ms, Loss::All);
                super::wipe(&self.nodes[id].folder);
                self.faults.replaced.insert(*id);
                self.faults.stores_lost += 1;
            }
            Fault::RestoreCopy(id) => self.faults.restoring = Some((*id, until + 3_000)),
            Fault::Depose => {
                if let Some(leader) = self.leader() {
                    self.links.depose(&mut self.sim, leader);
                }
                self.faults.network_until = Some(until);
            }
            fault => {
                self.links.trouble(&mut self.sim, fault);
                self.faults.network_until = Some(until);
            }
        }
    }

    /// Does what is due after a tick.
    pub fn advance_faults(&mut self) {
        let now = self.at_ms;
        self.faults.ambushes.retain(|(_, until)| *until > now);
        self.spring();
        if self.faults.power_lost_at.take_if(|at| *at <= now).is_some() {
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.crash(id, 5 + below(200), Loss::All);
            }
        }
        if let Some((elected, _)) = self.faults.elected.take_if(|(_, at)| *at <= now) {
            self.cut_off(elected);
        }
        self.restore();
        let due = self.faults.returning.extract_if(.., |_, at| *at <= now);
        for (id, _) in due {
            self.timeline.say(format!("{id} starts again"));
            self.sim.bounce(name(id));
        }
        for (id, _) in self.faults.slow.extract_if(.., |_, until| *until <= now) {
            model(&self.nodes[&id]).set_slowness(Duration::ZERO);
        }
        if self.faults.network_until.is_some_and(|until| until <= now) {
            self.heal_network();
        }
    }

    /// Ends all faults.
    pub fn heal(&mut self) {
        let faults = &mut self.faults;
        faults.ambushes.clear();
        (faults.power_lost_at, faults.elected, faults.restoring) = (None, None, None);
        for until in faults.slow.values_mut().chain(faults.returning.values_mut()) {
            *until = self.at_ms;
        }
        self.heal_network();
    }

    fn heal_network(&mut self) {
        self.faults.network_until = None;
        self.links.heal(&mut self.sim);
        self.timeline.say("the network is whole");
    }

    fn slow_down(&mut self, id: NodeId, until: u64) {
        model(&self.nodes[&id]).set_slowness(Duration::from_millis(20 + below(400)));
        self.faults.slow.insert(id, until);
    }

    pub fn leader(&self) -> Option<NodeId> {
        let mut nodes = self.nodes.iter();
        let found = nodes.find(|(_, setup)| {
            let observed = setup.observed.borrow();
            observed.controller.as_ref().is_some_and(crate::Controller::is_active)
        });
        found.map(|(id, _)| *id)
    }

    /// Kills the victim of the first ambush whose situation has occurred.
    fn spring(&mut self) {
        let sprung = self.faults.ambushes.iter().enumerate().find_map(|(at, (ambush, _))| {
            let victim = self.victim(*ambush)?;
            Some((at, *ambush, victim))
        });
        let Some((at, ambush, victim)) = sprung else { return };
        self.faults.ambushes.remove(at);
        self.faults.changes_interrupted += u64::from(ambush == Ambush::VoterChange);
        if ambush == Ambush::Vote {
            let vote = model(&self.nodes[&victim]).vote();
            self.faults.elected = vote.map(|vote| (vote.leader_id.node_id, self.at_ms + ANSWER_MS));
            self.crash(victim, 5 + below(80), Loss::All);
        } else {
            self.crash(victim, 5 + below(80), Loss::Some);
        }
    }

    fn victim(&self, ambush: Ambush) -> Option<NodeId> {
        let alive = |id: &NodeId| !self.faults.returning.contains_key(id);
        let has_unflushed = |id: &NodeId| alive(id) && model(&self.nodes[id]).unflushed() > 0;
        match ambush {
            Ambush::Unflushed(id) => Some(id).filter(has_unflushed),
            Ambush::Leader => self.leader().filter(has_unflushed),
            Ambush::Vote => {
                let mut nodes = self.nodes.iter().filter(|(id, _)| alive(id));
                let found = nodes.find(|(_, setup)| {
                    let vote = model(setup).unflushed_vote();
                    vote.is_some_and(|vote| !vote.committed && setup.raft_id() != Some(vote.leader_id.node_id))
                });
                found.map(|(id, _)| *id)
            }
            Ambush::Removal => {
                let mut ids = self.nodes.keys().filter(|id| alive(id));
                ids.find(|id| model(&self.nodes[*id]).is_removing()).copied()
            }
            Ambush::VoterChange => self.leader().filter(|id| {
                let members = self.nodes[id].members();
                members.is_some_and(|members| members.get_joint_config().len() > 1)
            }),
        }
    }

    /// Cuts off the node that has just been elected, and ends all other faults of the network.
    fn cut_off(&mut self, elected: RaftId) {
        let mut nodes = self.nodes.iter();
        let Some((id, _)) = nodes.find(|(_, setup)| setup.raft_id() == Some(elected)) else {
            return;
        };
        let id = *id;
        self.heal_network();
        self.links.isolate(&mut self.sim, id);
        self.timeline.say(format!("{id} is cut off"));
        self.faults.network_until = Some(self.at_ms + 500 + below(2_000));
    }

    pub fn crash(&mut self, id: NodeId, for_ms: u64, loss: Loss) {
        if self.faults.returning.contains_key(&id) {
            return;
        }
        self.sim.crash(name(id));
        let setup = &self.nodes[&id];
        let life = setup.observed.borrow().life;
        setup.observed.borrow_mut().controller = None;
        let (unflushed, lost) = super::crash(&setup.folder, loss);
        if life > 0 {
            let copies = &mut self.faults.copies;
            copies.entry(id).or_insert_with(|| (life, super::copy(&setup.folder)));
        }
        self.faults.crashes += 1;
        self.faults.crashes_with_loss += u64::from(lost > 0);
        self.timeline
            .say(format!("{id} dies; of {unflushed} unflushed batches {lost} are lost"));
        self.faults.returning.insert(id, self.at_ms + for_ms.max(1));
    }

    /// Replaces a disk by an old copy of it, once every other node has the age of a later process on its disk. Before
    /// that, a second fault could hide that the copy is old.
    fn restore(&mut self) {
        self.faults.restoring.take_if(|(_, until)| *until <= self.at_ms);
        let Some((id, _)) = self.faults.restoring else { return };
        let Some((life, _)) = self.faults.copies.get(&id) else {
            return;
        };
        let setup = &self.nodes[&id];
        let later = setup.observed.borrow().life > *life;
        let Some(age) = setup.age().filter(|_| later) else {
            return;
        };
        let told = |(other, setup): (&NodeId, &Setup)| {
            *other == id
                || Ages::read(&setup.folder)
                    .unwrap()
                    .get(id)
                    .is_some_and(|known| known.age >= age)
        };
        if !self.nodes.iter().all(told) {
            return;
        }
        self.faults.restoring = None;
        self.crash(id, 5 + below(300), Loss::All);
        if let Some((_, copy)) = self.faults.copies.remove(&id) {
            super::restore(&self.nodes[&id].folder, copy);
            self.faults.replaced.insert(id);
            self.faults.copies_restored += 1;
            self.timeline.say(format!("the disk of {id} is an old copy of itself"));
        }
    }
}

fn model(setup: &Setup) -> Model {
    database(&setup.folder.join("raft")).expect("a simulation is running")
}

/// The share of messages that are lost during `Fault::Loss`.
const LOST_SHARE: f64 = 0.002;

/// The links among the nodes, and between nodes and clients.
pub struct Links {
    pub nodes: Vec<NodeId>,
    pub clients: Vec<String>,
}

impl Links {
    pub fn trouble(&self, sim: &mut Sim<'static>, fault: &Fault) {
        match fault {
            Fault::Partition(side) => {
                // Clients stay on the side of the majority. Only the first reaches both sides.
                for id in side {
                    for other in self.nodes.iter().filter(|other| !side.contains(other)) {
                        sim.partition(name(*id), name(*other));
                    }
                    for client in &self.clients[1..] {
                        sim.partition(name(*id), client.clone());
                    }
                }
            }
            Fault::Mute(id) => self
                .others(*id)
                .for_each(|other| sim.partition_oneway(name(*id), other)),
            Fault::Deaf(id) => self
                .others(*id)
                .for_each(|other| sim.partition_oneway(other, name(*id))),
            Fault::Ring => self.ring(sim),
            Fault::Hold(one, other) => sim.hold(name(*one), name(*other)),
            Fault::Loss => self.set_loss(sim, LOST_SHARE),
            Fault::Reset(id) => self.reset(sim, *id),
            _ => {}
        }
    }

    /// Cuts a node off from all other nodes, but not from the clients.
    pub fn isolate(&self, sim: &mut Sim<'static>, id: NodeId) {
        self.others(id).for_each(|other| sim.partition(name(id), other));
    }

    /// Ends the node's connections as if it had died, and cuts it off from all but the first client, which reaches no
    /// other node.
    pub fn depose(&self, sim: &mut Sim<'static>, id: NodeId) {
        self.reset(sim, id);
        self.isolate(sim, id);
        for client in &self.clients[1..] {
            sim.partition(name(id), client.clone());
        }
        for other in self.others(id) {
            sim.partition(other, self.clients[0].clone());
        }
    }

    fn reset(&self, sim: &mut Sim<'static>, id: NodeId) {
        let hosts = self.others(id).chain(self.clients[1..].iter().cloned());
        hosts.for_each(|other| network::reset(sim.lookup(name(id)), sim.lookup(other)));
    }

    pub fn heal(&self, sim: &mut Sim<'static>) {
        self.set_loss(sim, 0.0);
        for (one, other) in self.pairs() {
            sim.release(name(one), name(other));
            sim.repair(name(one), name(other));
        }
        for id in &self.nodes {
            for client in &self.clients {
                sim.repair(name(*id), client.clone());
            }
        }
    }

    fn others(&self, id: NodeId) -> impl Iterator<Item = String> {
        self.nodes
            .iter()
            .filter(move |other| **other != id)
            .map(|other| name(*other))
    }

    fn pairs(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.flat_map(|(at, one)| self.nodes[at + 1..].iter().map(move |other| (*one, *other)))
    }

    fn set_loss(&self, sim: &mut Sim<'static>, share: f64) {
        for (one, other) in self.pairs() {
            sim.set_link_fail_rate(name(one), name(other), share);
        }
    }

    /// In a ring of three, all nodes are neighbours. So three nodes form a line.
    fn ring(&self, sim: &mut Sim<'static>) {
        let last = self.nodes.len() - 1;
        for (at, one) in self.nodes.iter().enumerate() {
            for (to, other) in self.nodes.iter().enumerate().skip(at + 2) {
                if last < 3 || at > 0 || to < last {
                    sim.partition(name(*one), name(*other));
                }
            }
        }
    }
}
