//! An operator starts and controls the controller's plans, and a broker leaves for good: it is removed, lost, or both.
//!
//! At most one broker leaves in a run, so that the others can hold every replica.

use klamm_invariants::core_orderings;
use klamm_metadata::Image;
use klamm_metadata_records::metadata::{Goal, GoalKind, PlanState};
use klamm_metadata_records::requests::{ManagePlanRequest, PlanAction};

use super::moves::{RATES, SUFFICIENT_RATE};
use crate::broker::End;
use crate::broker::Files;
use crate::metadata::drive_path;
use crate::rng::Rng;
use crate::world::World;

impl World {
    /// Starts a plan, or pauses, resumes, throttles or cancels the active plan.
    pub(super) fn operate_plan(&mut self, victim: usize, partition: usize, rng: &mut Rng) {
        let rate = RATES
            .get(rng.below(RATES.len() as u64 + 1) as usize)
            .copied()
            .unwrap_or(0);
        if self.controller.image().active_plan().is_some() && rng.per_mille(700) {
            let actions = [
                PlanAction::Pause,
                PlanAction::Resume,
                PlanAction::SetRate,
                PlanAction::Cancel,
            ];
            return self.manage_plan(&request(actions[rng.below(4) as usize], rate));
        }
        let mut goal = Goal::default();
        match rng.below(5) {
            0 => {
                goal.set_kind(GoalKind::RemoveBroker);
                goal.broker = self.brokers[*self.leaver.get_or_insert(victim)].node.0;
            }
            1 | 2 => {
                goal.set_kind(GoalKind::ReplicationFactor);
                goal.topic = self.controller.topic_name(partition).to_owned();
                goal.replication_factor = self.draw_factor(rng) as i32;
            }
            _ => goal.set_kind(GoalKind::Balance),
        }
        if self.plan.setup.disks > 1 && rng.per_mille(400) {
            goal = Goal {
                kind: GoalKind::DrainDirectory.into(),
                broker: self.brokers[victim].node.0,
                directory: drive_path(rng.below(self.plan.setup.disks as u64) as usize),
                ..Goal::default()
            };
            // A broker whose last directory is drained can hold no replica either.
            if self.uncordoned_directories(victim) <= 1 && *self.leaver.get_or_insert(victim) != victim {
                return;
            }
        }
        self.manage_plan(&ManagePlanRequest {
            goal: Some(goal),
            ..request(PlanAction::Execute, rate)
        });
    }

    fn uncordoned_directories(&self, broker: usize) -> usize {
        let (image, node) = (self.controller.image(), self.brokers[broker].node);
        let directories = image.broker(node).into_iter().flat_map(|state| &state.directories);
        directories
            .filter(|&&id| !image.is_directory_cordoned(node, id))
            .count()
    }

    /// A machine dies with its disk, and only self-healing or a removal replaces its replicas.
    pub(super) fn lose_broker(&mut self, victim: usize) {
        if !self.plan.setup.self_healing || self.disk_losses >= self.plan.setup.disk_losses_max {
            return;
        }
        let leaver = *self.leaver.get_or_insert(victim);
        if !self.brokers[leaver].is_gone {
            self.note_indispensable(leaver, 0..self.ledgers.len());
            self.disk_losses += 1;
            self.counts.lost_brokers += 1;
            self.switch_off(leaver);
        }
    }

    fn switch_off(&mut self, broker: usize) {
        self.end_process(broker, End::Killed);
        self.brokers[broker].replace_disks(0);
        self.brokers[broker].is_gone = true;
        self.say_of(broker, format_args!("is gone for good"));
    }

    /// Counts the plan that the newest entry has finished. If the plan has removed a broker, its disk is wiped at once.
    pub fn follow_plans(&mut self, before: &Image) {
        let image = self.controller.image();
        if let Some(plan) = image
            .latest_plan()
            .filter(|plan| plan.revision != before.plan_revision())
            && plan.state() == PlanState::Done
        {
            self.counts.finished_plans += 1;
            self.counts.healing_plans += u64::from(plan.automatic);
        }
        let Some(leaver) = self.leaver else { return };
        let node = self.brokers[leaver].node;
        if image.removed_brokers().count() > before.removed_brokers().count() {
            self.counts.removed_brokers += 1;
            let assigned = self.assigned_to(leaver).next();
            if let Some(partition) = assigned {
                self.hold(Err(core_orderings(format!(
                    "broker {node} is removed, but has partition {partition}"
                ))));
            }
            // The broker may not have heard that its replicas have moved away.
            self.brokers[leaver].files.values_mut().for_each(Files::note_release);
            self.switch_off(leaver);
        }
    }

    /// Ends the operator's own obstacles: a pause, a low rate, and manual moves to a lost broker.
    pub(super) fn unblock_moves(&mut self) {
        let plan = self.controller.image().active_plan().cloned().unwrap_or_default();
        if plan.state() == PlanState::Paused {
            self.manage_plan(&request(PlanAction::Resume, SUFFICIENT_RATE));
        } else if (1..SUFFICIENT_RATE).contains(&plan.rate) {
            self.manage_plan(&request(PlanAction::SetRate, SUFFICIENT_RATE));
        }
        let remaining = self.remaining_nodes();
        for partition in 0..self.ledgers.len() {
            let id = self.controller.partition(partition).id();
            let companion = self.controller.image().companion(id);
            let is_planned = plan
                .moves
                .iter()
                .any(|planned| planned.key() == id || Some(planned.key()) == companion);
            let manual = self
                .controller
                .state(partition)
                .filter(|state| state.is_moving() && !is_planned);
            if let Some(state) = manual.filter(|state| state.target().iter().any(|node| !remaining.contains(node))) {
                self.ask_to_reassign(partition, Some(&remaining[..state.target().len()]));
            }
        }
    }
}

fn request(action: PlanAction, rate: u64) -> ManagePlanRequest {
    ManagePlanRequest {
        action: action.into(),
        rate: Some(rate),
        ..ManagePlanRequest::default()
    }
}
