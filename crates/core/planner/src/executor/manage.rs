//! Answers an operator's requests about plans.

use klamm_metadata_records::metadata::{GoalKind, Plan, PlanState};
use klamm_metadata_records::requests::{ManagePlanReply, ManagePlanRequest, PlanAction, UpdatePlanRequest};
use klamm_types::ErrorCode;

use super::goal::Goal;
use super::schedule::Schedule;
use super::survey::survey;
use super::update::{Update, propose};
use super::{Executor, Refusal, View, progress, refuse, voters};

const RATE_MIN: u64 = 1024;
const REQUESTED: &str = "an operator requested it";

/// The result of an operator's request.
#[derive(Clone, Debug, PartialEq)]
pub enum Managed {
    Reply(ManagePlanReply),
    /// Submit this request to the metadata core, and then describe the plan.
    Update(UpdatePlanRequest),
}

impl Executor {
    /// Handles a request. REQUEST_TIMED_OUT means that facts about a node are still missing, and the caller should retry.
    pub fn manage(&mut self, view: &View<'_>, request: &ManagePlanRequest) -> Result<Managed, Refusal> {
        self.brokers.observe(view);
        if let Some(reason) = view.image.lacks_operations("plans") {
            return refuse(ErrorCode::UnsupportedVersion, reason);
        }
        if request.rate.is_some_and(|rate| (1..RATE_MIN).contains(&rate)) {
            return refuse(
                ErrorCode::InvalidRequest,
                format!("the rate must be at least {RATE_MIN} bytes per second"),
            );
        }
        if let Some(plan) = view
            .image
            .plans()
            .find(|plan| request.token != 0 && plan.token == request.token)
        {
            return self.describe(view, plan.id);
        }
        match request.action() {
            PlanAction::Describe | PlanAction::ListDecisions => self.describe(view, request.plan),
            PlanAction::Preview => self.preview(view, request),
            PlanAction::Execute => self.execute(view, request),
            PlanAction::Pause | PlanAction::Resume | PlanAction::SetRate | PlanAction::Cancel => control(view, request),
        }
    }

    fn check_reports(&self, view: &View<'_>) -> Result<(), Refusal> {
        match self.brokers.awaited(view) {
            Some(id) => refuse(
                ErrorCode::RequestTimedOut,
                format!("broker {id} has not reported its disk usage yet"),
            ),
            None => Ok(()),
        }
    }

    fn describe(&mut self, view: &View<'_>, id: i64) -> Result<Managed, Refusal> {
        let reply = match view.image.plans().rfind(|plan| id == 0 || plan.id == id) {
            None if id == 0 => ManagePlanReply::default(),
            None => {
                return refuse(
                    ErrorCode::ResourceNotFound,
                    format!("there is no recent plan with id {id}"),
                );
            }
            Some(plan) if !plan.is_active() => progress::totals(plan),
            Some(plan) => {
                self.check_reports(view)?;
                let plan = Update::new(view.image, plan).plan;
                let cluster = survey(view, &self.brokers, &plan);
                let schedule = Schedule::refresh(&mut self.schedule, view, &cluster, &plan);
                let mut reply = progress::describe(view.image, &self.brokers, &cluster, &plan, schedule);
                if plan.state() == PlanState::Paused || !plan.message.is_empty() {
                    reply.time_left_ms = None;
                } else {
                    reply.time_left_ms = reply.time_left_ms.max(self.speed.time_left_ms(view.now, &plan, &reply));
                }
                reply
            }
        };
        Ok(Managed::Reply(reply))
    }

    fn preview(&self, view: &View<'_>, request: &ManagePlanRequest) -> Result<Managed, Refusal> {
        let plan = self.requested_plan(view, request)?;
        let warnings = Goal::of(&plan).check(view)?;
        self.check_reports(view)?;
        let cluster = survey(view, &self.brokers, &plan);
        let schedule = Schedule::compute(view, &cluster, &plan);
        let mut reply = progress::describe(view.image, &self.brokers, &cluster, &plan, &schedule);
        reply.warnings.extend(warnings);
        reply.warnings.extend(view.image.active_plan().map(still_active));
        Ok(Managed::Reply(reply))
    }

    fn execute(&mut self, view: &View<'_>, request: &ManagePlanRequest) -> Result<Managed, Refusal> {
        let plan = self.requested_plan(view, request)?;
        if let Some(active) = view.image.active_plan().filter(|active| !active.automatic) {
            if Goal::of(active) != Goal::of(&plan) {
                let message = format!(
                    "{}; wait for it, or run `klamm cluster plan cancel`",
                    still_active(active)
                );
                return refuse(ErrorCode::ReassignmentInProgress, message);
            }
            return match request.rate {
                Some(_) => control(view, request),
                None => self.describe(view, active.id),
            };
        }
        Goal::of(&plan).check(view)?;
        Ok(Managed::Update(
            Update::start(view.image, &plan, REQUESTED).into_request(),
        ))
    }

    /// The goal records whether a node keeps its vote, so that a restart during the plan cannot change the outcome.
    fn requested_plan(&self, view: &View<'_>, request: &ManagePlanRequest) -> Result<Plan, Refusal> {
        let mut plan = propose(view, request.goal.clone());
        if let Goal::Remove(id) = Goal::of(&plan)
            && voters::is_dedicated(view, &self.brokers, id)?
            && let Some(goal) = &mut plan.goal
        {
            goal.set_kind(GoalKind::RemoveBrokerRole);
        }
        Ok(Plan {
            rate: request.rate.unwrap_or(plan.rate),
            token: request.token,
            ..plan
        })
    }
}

fn still_active(plan: &Plan) -> String {
    format!("plan {} ({}) is still active", plan.id, Goal::of(plan))
}

/// Changes the state or the rate of the active plan.
fn control(view: &View<'_>, request: &ManagePlanRequest) -> Result<Managed, Refusal> {
    let Some(plan) = view.image.active_plan() else {
        return refuse(ErrorCode::NoReassignmentInProgress, "no plan is running or paused");
    };
    let mut update = Update::new(view.image, plan);
    update.plan.token = request.token;
    let rate = request.rate.unwrap_or(view.image.plan_config().move_rate);
    match (request.action(), plan.state()) {
        (PlanAction::Pause, PlanState::Running) => update.change_state(PlanState::Paused, "paused", REQUESTED),
        (PlanAction::Resume, PlanState::Paused) => update.change_state(PlanState::Running, "resumed", REQUESTED),
        (PlanAction::Cancel, _) => update.change_state(PlanState::Cancelled, "cancelled", REQUESTED),
        (PlanAction::SetRate | PlanAction::Execute, _) if rate != plan.rate => {
            update.plan.rate = rate;
            let action = match rate {
                0 => "removed the rate limit".to_owned(),
                rate => format!("set the rate to {rate} bytes per second"),
            };
            update.record(action, REQUESTED);
        }
        _ => {}
    }
    Ok(Managed::Update(update.into_request()))
}
