//! The recent plans, their decisions, and the brokers that plans have removed. Only the latest plan can be active.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{GoalKind, Plan, PlanDecision, PlanState, RemovedBroker};
use klamm_types::{DirectoryId, NodeId, TopicPartition};

use super::Image;

const PLANS_MAX: usize = 16;
const DECISIONS_MAX: usize = 200;
const REMOVED_MAX: usize = 1000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Plans {
    recent: VecDeque<Arc<Plan>>,
    /// The partitions that the latest plan is moving.
    moving: BTreeSet<TopicPartition>,
    decisions: VecDeque<Arc<PlanDecision>>,
    removed: VecDeque<Arc<RemovedBroker>>,
}

impl Plans {
    pub fn set_plan(&mut self, plan: &Plan) {
        self.recent.retain(|known| known.id != plan.id);
        push(&mut self.recent, plan, PLANS_MAX);
        self.moving = plan.moves.iter().map(|started| started.key()).collect();
    }

    pub fn add_decision(&mut self, decision: &PlanDecision) {
        push(&mut self.decisions, decision, DECISIONS_MAX);
    }

    pub fn add_removed(&mut self, broker: &RemovedBroker) {
        push(&mut self.removed, broker, REMOVED_MAX);
    }

    pub fn to_records(&self) -> impl Iterator<Item = Record> {
        let plans = copies(&self.recent).map(Record::Plan);
        let decisions = copies(&self.decisions).map(Record::PlanDecision);
        plans
            .chain(decisions)
            .chain(copies(&self.removed).map(Record::RemovedBroker))
    }
}

fn push<T: Clone>(items: &mut VecDeque<Arc<T>>, item: &T, max: usize) {
    if items.len() == max {
        items.pop_front();
    }
    items.push_back(Arc::new(item.clone()));
}

fn copies<T: Clone>(items: &VecDeque<Arc<T>>) -> impl Iterator<Item = T> {
    items.iter().map(|item| T::clone(item))
}

impl Image {
    /// The recent plans, oldest first.
    pub fn plans(&self) -> impl DoubleEndedIterator<Item = &Plan> {
        self.plans.recent.iter().map(Arc::as_ref)
    }

    pub fn latest_plan(&self) -> Option<&Plan> {
        self.plans().next_back()
    }

    /// The plan that is running or paused.
    pub fn active_plan(&self) -> Option<&Plan> {
        self.latest_plan().filter(|plan| plan.is_active())
    }

    /// A number that increases with every change of a plan.
    pub fn plan_revision(&self) -> u64 {
        self.latest_plan().map_or(0, |plan| plan.revision)
    }

    /// The active plan's limit for copying this partition, in bytes per second. The limit is 0 while the plan is paused.
    /// On each broker, all of the plan's partitions share the limit.
    pub fn plan_limit(&self, partition: TopicPartition) -> Option<u64> {
        let plan = self.active_plan().filter(|_| self.plans.moving.contains(&partition))?;
        match plan.state() {
            PlanState::Paused => Some(0),
            _ => (plan.rate > 0).then_some(plan.rate),
        }
    }

    /// Whether the active plan removes this broker.
    pub fn is_being_removed(&self, broker: NodeId) -> bool {
        self.has_goal(GoalKind::RemoveBroker, broker) || self.is_losing_broker_role(broker)
    }

    /// Whether the active plan removes this broker, but keeps its node as a voter.
    pub fn is_losing_broker_role(&self, broker: NodeId) -> bool {
        self.has_goal(GoalKind::RemoveBrokerRole, broker)
    }

    /// The directory that the active plan empties, with its broker.
    pub fn drained_directory(&self) -> Option<(NodeId, DirectoryId)> {
        let goal = self.active_plan()?.goal.as_ref();
        let goal = goal.filter(|goal| goal.kind() == GoalKind::DrainDirectory)?;
        let broker = NodeId(goal.broker);
        Some((broker, self.broker(broker)?.directory_at(&goal.directory)?.id))
    }

    fn has_goal(&self, kind: GoalKind, broker: NodeId) -> bool {
        let goal = self.active_plan().and_then(|plan| plan.goal.as_ref());
        goal.is_some_and(|goal| goal.kind() == kind && goal.broker == broker.0)
    }

    /// The brokers that plans have removed. A new broker may have taken over the id since.
    pub fn removed_brokers(&self) -> impl Iterator<Item = &RemovedBroker> {
        self.plans.removed.iter().map(Arc::as_ref)
    }

    /// The recent decisions of plans and of self-healing, oldest first.
    pub fn plan_decisions(&self) -> impl DoubleEndedIterator<Item = &PlanDecision> {
        self.plans.decisions.iter().map(Arc::as_ref)
    }
}
