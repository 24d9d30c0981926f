//! Changes to the topic's settings during a run, and which faults are still fair after them.
//!
//! How safe a committed record is depends on the settings at the time of its commit: with a minimum of one it may be on
//! a single disk, and with `replicated` in the memory of a single machine. Faults that no cluster could survive prove
//! nothing, so exactly those are left out.

use klamm_metadata::image::Resource;
use klamm_types::Offset;

use crate::metadata::{BEAT, TOPIC, set_demotion, set_topic};
use crate::plan::MS;
use crate::rng::Rng;
use crate::world::{CONTROLLER, World};

/// A kind of setting change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// `min.insync.replicas`, up and down.
    Minimum,
    /// `klamm.durability`, between its two levels.
    Durability,
    /// `unclean.leader.election.enable`. After an unclean election records may be missing.
    Unclean,
}

impl Change {
    const ALL: [Change; 3] = [Change::Minimum, Change::Durability, Change::Unclean];

    pub fn name(self) -> &'static str {
        match self {
            Change::Minimum => "minimum",
            Change::Durability => "durability",
            Change::Unclean => "unclean",
        }
    }

    pub fn from_name(name: &str) -> Option<Change> {
        Change::ALL.into_iter().find(|change| change.name() == name)
    }
}

impl World {
    /// An operator changes one of the settings that may change in this seed.
    pub(super) fn change_setting(&mut self, rng: &mut Rng) {
        let changes = &self.plan.setup.changes;
        if changes.is_empty() || self.controller_silent() {
            return;
        }
        let chosen = changes[rng.below(changes.len() as u64) as usize];
        let (name, value) = match chosen {
            Change::Minimum => ("min.insync.replicas", rng.between(1, 3).to_string()),
            Change::Durability => {
                let level = ["fsync", "replicated"][rng.below(2) as usize];
                ("klamm.durability", level.to_owned())
            }
            Change::Unclean => ("unclean.leader.election.enable", rng.per_mille(500).to_string()),
        };
        self.set_topic(name, &value);
    }

    /// A demotion may outlast the faults, so the cluster must also become healthy while it is set.
    pub(super) fn demote(&mut self, victim: usize, rng: &mut Rng) {
        let image = self.controller.image();
        let demoted = image.brokers().keys().copied().find(|&node| image.is_demoted(node));
        let (node, scope) = match demoted.filter(|_| rng.per_mille(600)) {
            Some(node) => (node, None),
            None if rng.per_mille(250) => (self.brokers[victim].node, Some("leaders")),
            None => (self.brokers[victim].node, Some("replicas")),
        };
        self.counts.demotions += 1;
        self.say(
            format_args!("operator"),
            format_args!("sets the demotion of broker {node} to {scope:?}"),
        );
        self.ask_as_operator(set_demotion(node, scope));
    }

    pub(super) fn set_topic(&mut self, name: &str, value: &str) {
        let resource = Resource::Topic(TOPIC.into());
        if self.controller.image().config(&resource, name) != Some(value) {
            self.counts.setting_changes += 1;
            self.say(format_args!("operator"), format_args!("sets {name} to {value}"));
            self.ask_as_operator(set_topic(TOPIC, name, value));
        }
    }

    /// Sets values with which everything can become healthy at the end.
    pub fn settle_settings(&mut self) {
        if self.plan.setup.careless {
            self.clean_up_after_operator();
        }
        self.elect_in_stranded_partitions();
        self.raise_throttles();
        self.unblock_moves();
        if self.plan.setup.changes.contains(&Change::Minimum) {
            self.set_topic("min.insync.replicas", "2");
        }
        if self.plan.setup.changes.contains(&Change::Unclean) {
            // The only replica left may have lost data after an unclean election; then it takes another one to elect
            // it.
            self.set_topic("unclean.leader.election.enable", "true");
        }
    }

    /// Whether a power cut of this broker may lose records that matter: committed ones, or ones that will be committed
    /// when its acknowledgement arrives.
    pub fn holds_unflushed(&self, broker: usize) -> bool {
        self.assigned_to(broker)
            .any(|partition| self.may_lose(broker, partition))
    }

    fn may_lose(&self, broker: usize, partition: usize) -> bool {
        let is_assigned = self.assigned_to(broker).any(|assigned| assigned == partition);
        let broker = &self.brokers[broker];
        let own = broker
            .process
            .as_ref()
            .and_then(|process| process.hosted.get(&partition));
        let written = own.map_or(Offset(0), |own| own.log.log_end_offset());
        let due = written.max(self.ledgers[partition].committed_end());
        is_assigned && broker.flushed(partition) < due
    }

    /// Whether all committed records survive a power cut of these machines: either the machines have flushed them, or
    /// another running replica that may be elected has them.
    pub fn survives_power_cut(&self, victims: &[usize]) -> bool {
        (0..self.ledgers.len()).all(|partition| self.partition_survives(partition, victims))
    }

    /// Whether nothing is in progress that could remove this broker from an ISR.
    pub(super) fn is_safe(&self, index: usize) -> bool {
        let broker = &self.brokers[index];
        // If its heartbeats were lost for a while, it may be fenced at any moment.
        let is_fresh = self.now <= self.heard_at[index] + 3 * BEAT;
        let is_heard = self.is_link_up(index, CONTROLLER) && self.sessions[index].is_some() && is_fresh;
        let is_trusted = self.now >= self.held_until[index] + 40 * MS;
        broker.acts() && is_heard && is_trusted && self.controller.image().is_alive(broker.node)
    }

    fn partition_survives(&self, partition: usize, victims: &[usize]) -> bool {
        let Some(state) = self.controller.state(partition) else {
            // The topic is deleted.
            return true;
        };
        // A victim may be about to join the ISR, with the request already sent.
        if !victims.iter().any(|&victim| self.may_lose(victim, partition)) {
            return true;
        }
        let committed = self.ledgers[partition].committed_end();
        let runs = |index: usize| {
            let process = self.brokers[index].process.as_ref();
            let own = process.and_then(|process| process.hosted.get(&partition));
            let end = own.map_or(Offset(-1), |own| own.log.log_end_offset());
            !victims.contains(&index) && self.is_safe(index) && end >= committed
        };
        // A move may end, or be cancelled, before the controller notices the power cut.
        if self.plan.setup.moves && self.has_operator_requests() {
            return false;
        }
        let counts = state
            .isr
            .iter()
            .chain(&state.elr)
            .filter(|node| state.target().contains(node) && state.original().contains(node))
            .filter_map(|&node| self.broker_index(node));
        !self.controller_silent() && counts.into_iter().any(runs)
    }
}
