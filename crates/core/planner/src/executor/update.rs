//! Builds the requests that change a plan, together with the decisions that explain them.

use klamm_metadata::Image;
use klamm_metadata_records::metadata::{self as schema, Plan, PlanDecision, PlanState};
use klamm_metadata_records::requests::{self, UpdatePlanRequest};
use klamm_metadata_records::{id_bytes, node_ids};
use klamm_types::TopicPartition;

use super::View;
use super::disks::{self, Stage};
use super::goal::Goal;

pub(super) struct Update {
    pub plan: Plan,
    pub request: UpdatePlanRequest,
}

/// A plan that has not started. It takes over the moves in progress of the plan that it would replace.
pub(super) fn propose(view: &View<'_>, goal: Option<schema::Goal>) -> Plan {
    let replaced = view.image.active_plan().filter(|plan| plan.automatic);
    Plan {
        goal,
        rate: view.image.plan_config().move_rate,
        voters: u32::try_from(view.quorum.voters.len()).unwrap_or(u32::MAX),
        moves: replaced.map(|plan| plan.moves.clone()).unwrap_or_default(),
        ..Plan::default()
    }
}

impl Update {
    /// Begins with the plan's finished moves counted. Moves that somebody else has cancelled or redirected are dropped.
    pub fn new(image: &Image, plan: &Plan) -> Update {
        let mut update = Update {
            plan: plan.clone(),
            request: UpdatePlanRequest {
                revision: image.plan_revision(),
                ..UpdatePlanRequest::default()
            },
        };
        for started in std::mem::take(&mut update.plan.moves) {
            if started.within_broker().is_some() {
                update.follow_disk_move(image, started);
                continue;
            }
            let key = started.key();
            let state = image.partition(key.topic, key.partition);
            match state.filter(|state| state.target() == node_ids(&started.to)) {
                Some(state) if state.is_moving() => update.plan.moves.push(started),
                Some(_) => {
                    update.plan.moves_done += 1;
                    update.plan.bytes_done += started.bytes;
                    update.elect(key);
                }
                None => {}
            }
        }
        update
    }

    fn follow_disk_move(&mut self, image: &Image, started: schema::PlanMove) {
        match disks::stage(image, &started) {
            Stage::Copying => self.plan.moves.push(started),
            Stage::Done => {
                self.plan.moves_done += 1;
                self.plan.bytes_done += started.bytes;
            }
            Stage::Idle | Stage::Void => {}
        }
    }

    pub fn start(image: &Image, proposed: &Plan, reason: &str) -> Update {
        let mut update = Update::new(image, proposed);
        update.plan.id = image.latest_plan().map_or(0, |plan| plan.id) + 1;
        update.change_state(PlanState::Running, "started", reason);
        update
    }

    pub fn change_state(&mut self, state: PlanState, verb: &str, reason: &str) {
        self.plan.set_state(state);
        self.plan.message.clear();
        if !self.plan.is_active() {
            self.plan.message.push_str(reason);
            self.request.cancel.append(&mut self.plan.moves);
        }
        self.record(format!("{verb} the plan to {}", Goal::of(&self.plan)), reason);
    }

    pub fn record(&mut self, action: String, reason: &str) {
        self.request.decisions.push(PlanDecision {
            plan: self.plan.id,
            action,
            reason: reason.to_owned(),
            ..PlanDecision::default()
        });
    }

    pub fn elect(&mut self, key: TopicPartition) {
        self.request.elect.push(requests::TopicPartition {
            topic_id: id_bytes(key.topic.as_bytes()),
            partition: key.partition.0,
        });
    }

    pub fn changes(&self, before: &Plan) -> bool {
        self.plan != *before || !self.request.start.is_empty() || !self.request.elect.is_empty()
    }

    pub fn into_request(self) -> UpdatePlanRequest {
        UpdatePlanRequest {
            plan: Some(self.plan),
            ..self.request
        }
    }
}
