//! Derives a broker's replication rates from the metadata, and the followers to which each rate applies.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::config::ThrottledReplicas;
use klamm_metadata::image::PartitionState;
use klamm_replication::{Rate, Throttle};
use klamm_types::{NodeId, TopicPartition};

/// A broker's rates in bytes per second. `None` means no limit, and zero pauses the throttled replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rates {
    pub leader: Option<u64>,
    pub follower: Option<u64>,
    /// The rate of the controller's plan, for each direction.
    pub plan: Option<u64>,
}

impl Rates {
    pub fn of(image: &Image, node: NodeId) -> Rates {
        let configured = image.replication_rates(node);
        // All moves of a plan have the same limit.
        let planned = image.active_plan().and_then(|plan| plan.moves.first());
        Rates {
            leader: configured.leader,
            follower: configured.follower,
            plan: planned.and_then(|planned| image.plan_limit(planned.key())),
        }
    }
}

/// The settings that decide which throttles a broker enforces for one topic.
pub(crate) struct ThrottleRules<'a> {
    pub node: NodeId,
    pub image: &'a Image,
    pub rates: Rates,
    pub listed: &'a ThrottledReplicas,
}

impl ThrottleRules<'_> {
    /// The throttles of one partition, by follower.
    pub fn throttles(&self, id: TopicPartition, state: &PartitionState) -> BTreeMap<NodeId, Throttle> {
        let behind = state.replicas.iter().filter(|replica| !state.isr.contains(replica));
        // Writes may come to depend on a demoted replica's catch-up.
        behind
            .filter(|&&follower| !self.image.is_replica_demoted(state, follower))
            .filter_map(|&follower| Some((follower, self.throttle(id, state, follower)?)))
            .collect()
    }

    fn throttle(&self, id: TopicPartition, state: &PartitionState, follower: NodeId) -> Option<Throttle> {
        let is_adding = state.is_adding(follower);
        let is_planned = is_adding && self.image.plan_limit(id).is_some();
        let is_listed = self.listed.follower.contains(id.partition, follower);
        let rate = if follower == self.node {
            if is_planned {
                Some(Rate::PlanIn)
            } else if is_listed && self.rates.follower.is_some() {
                Some(Rate::Follower)
            } else {
                is_adding.then_some(Rate::Unlimited)
            }
        } else if state.leader != Some(self.node) {
            None
        } else if is_planned {
            Some(Rate::PlanOut)
        } else {
            // The throttle of a move does not delay an original replica that returns after a restart.
            let is_bystander = state.is_moving() && !is_adding && !is_listed;
            let is_limited = self.rates.leader.is_some() && self.listed.leader.contains(id.partition, self.node);
            (is_limited && !is_bystander).then_some(Rate::Leader)
        }?;
        let is_incoming_move = is_adding && follower == self.node;
        Some(Throttle { rate, is_incoming_move })
    }
}
