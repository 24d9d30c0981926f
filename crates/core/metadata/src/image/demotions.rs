//! A demoted broker is alive and keeps copying, but other brokers lead its partitions and may commit without it.
//!
//! The commit rule does not change: the high watermark waits for every ISR member. A demotion only causes ordinary ISR
//! changes and clean elections, so a wrong one breaks no invariant.

use std::sync::Arc;

use klamm_metadata_records::metadata::{BrokerStep, Demotion, DemotionScope};
use klamm_types::NodeId;

use super::{BrokerState, Image, PartitionState, Topic};

/// Whatever the topic's minimum, a demotion leaves each new record with this many copies.
const MEMBERS_MIN: usize = 2;

impl BrokerState {
    pub fn demotion_scope(&self) -> DemotionScope {
        let mark = self.demotion.as_ref();
        mark.map_or(DemotionScope::None, |mark| mark.manual().max(mark.automatic()))
    }

    /// The demotion that the next registration inherits. A restarted broker has to catch up.
    pub(super) fn demotion_after_restart(&self) -> Option<Demotion> {
        let mut mark = self.demotion.clone()?;
        mark.is_behind = self.demotion_scope() == DemotionScope::Replicas;
        Some(mark)
    }
}

impl Image {
    pub fn demotion_scope(&self, broker: NodeId) -> DemotionScope {
        self.broker(broker)
            .map_or(DemotionScope::None, BrokerState::demotion_scope)
    }

    pub fn is_demoted(&self, broker: NodeId) -> bool {
        self.demotion_scope(broker) != DemotionScope::None
    }

    /// The broker's current demotion, or the last one.
    pub fn demotion(&self, broker: NodeId) -> Option<&Demotion> {
        self.broker(broker)?.demotion.as_ref()
    }

    /// Whether leaders bound this replica's lag while it is outside the ISR. A replica that a move is adding must join
    /// the ISR, and keeps the move's throttle.
    pub fn is_replica_demoted(&self, state: &PartitionState, broker: NodeId) -> bool {
        self.demotion_scope(broker) == DemotionScope::Replicas && !state.is_adding(broker)
    }

    /// Whether the replica must stay out of the ISR, because its broker is demoted and enough other members remain.
    pub fn is_left_out(&self, state: &PartitionState, min_insync_replicas: usize, broker: NodeId) -> bool {
        let Some(mark) = self.demotion(broker).filter(|_| self.is_replica_demoted(state, broker)) else {
            return false;
        };
        let is_sound = |other: &NodeId| {
            self.may_replica_lead(state, *other)
                && !self.is_replica_full(state, *other)
                && self.demotion_scope(*other) != DemotionScope::Replicas
        };
        let needed = min_insync_replicas.max(MEMBERS_MIN);
        let mut members = state.isr.iter().copied().filter(is_sound);
        // A move finishes only when enough replicas of its target are in sync.
        let target = state.target().iter().copied().filter(is_sound);
        let arriving = target.filter(|&other| state.isr.contains(&other) || state.is_adding(other));
        state.leader != Some(broker)
            && members.clone().count() >= needed
            && (!state.target().contains(&broker) || arriving.count() >= needed)
            && (mark.manual() == DemotionScope::Replicas || members.any(|other| !mark.distant.contains(&other.0)))
    }

    /// Whether the replica is in sync, or follows closely and only a demotion keeps it out of the ISR.
    pub fn has_caught_up(&self, topic: &Topic, state: &PartitionState, broker: NodeId) -> bool {
        state.isr.contains(&broker)
            || (self.demotion(broker).is_some_and(|mark| !mark.is_behind)
                && self.is_left_out(state, self.effective_min_isr(topic, state), broker)
                && self.may_replica_lead(state, broker))
    }

    /// Applies [`Image::is_left_out`] to a new state.
    pub(crate) fn leave_out_demoted(&self, state: &mut PartitionState, min_insync_replicas: usize) {
        // No demoted member counts for another one, so the order does not matter.
        while let Some(position) = state
            .isr
            .iter()
            .position(|&member| self.is_left_out(state, min_insync_replicas, member))
        {
            state.isr.remove(position);
        }
    }

    /// Returns false if the broker is not registered.
    pub(super) fn set_demotion(&mut self, mark: &Demotion) -> bool {
        let id = NodeId(mark.broker);
        let Some(broker) = Arc::make_mut(&mut self.brokers).get_mut(&id).map(Arc::make_mut) else {
            return false;
        };
        let before = broker.demotion_scope();
        broker.demotion = Some(mark.clone());
        let step = match broker.demotion_scope() {
            scope if scope == before => None,
            DemotionScope::None => Some(BrokerStep::Undemoted),
            DemotionScope::Leaders => Some(BrokerStep::Demoted),
            DemotionScope::Replicas => Some(BrokerStep::DemotedFromIsrs),
        };
        let epoch = broker.epoch;
        self.note_broker(id, epoch, step, mark.decision.as_ref());
        true
    }
}
