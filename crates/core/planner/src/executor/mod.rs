//! Runs plans and self-healing during one term of the active controller.
//!
//! The metadata hold a plan's goal and its moves in progress. Everything here can be rebuilt from them and from new
//! usage reports, so a plan survives a failover. The executor never assumes that an action has succeeded; it looks at
//! the next image.
//!
//! ```text
//! Running ◄──► Paused
//!    ├────────────┴──► Cancelled, Failed
//!    └──► Done
//! ```

mod brokers;
mod disks;
mod goal;
mod healing;
mod manage;
mod progress;
mod run;
mod schedule;
mod survey;
#[cfg(test)]
mod tests;
mod update;
mod voters;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::PlanState;
use klamm_metadata_records::requests::{ReportUsageRequest, UpdatePlanRequest};
use klamm_types::{ErrorCode, Moment, NodeId};

pub use manage::Managed;
pub use voters::Quorum;

/// See the module. Each term needs a new executor, because timers must not count time that it has not observed.
#[derive(Debug, Default)]
pub struct Executor {
    brokers: brokers::Brokers,
    schedule: Option<schedule::Schedule>,
    healer: healing::Healer,
    speed: progress::Speed,
}

/// The cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    pub now: Moment,
    pub image: &'a Image,
    pub quorum: &'a Quorum,
}

/// The shell's next job. An action may fail or be lost.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "actions are not stored")]
pub enum Action {
    /// Submit this request to the metadata core.
    Update(UpdatePlanRequest),
    AddVoter(NodeId),
    RemoveVoter(NodeId),
    /// Hand the quorum's leadership to another voter.
    Resign,
    /// Drop a removed node, which has been switched off, from the quorum's observers.
    ForgetObserver(NodeId),
}

/// Why an operator's request was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub code: ErrorCode,
    pub message: String,
}

/// The values of the plan metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    pub running: bool,
    pub paused: bool,
    /// A plan or self-healing is blocked.
    pub waiting: bool,
    pub moves_remaining: u64,
    pub remaining_bytes: u64,
}

impl Executor {
    /// Stores a broker's usage report, which arrived at `now`.
    pub fn report(&mut self, now: Moment, report: &ReportUsageRequest) {
        self.brokers.report(now, report);
    }

    /// Whether no plan is active and self-healing is off. A step then only looks at the list of brokers.
    pub fn is_idle(image: &Image) -> bool {
        !image.has_operations() || (image.active_plan().is_none() && !image.plan_config().self_healing)
    }

    /// Decides the next action. This can take seconds in a large cluster.
    pub fn step(&mut self, view: &View<'_>) -> Option<Action> {
        self.brokers.observe(view);
        if let Some(plan) = view.image.active_plan() {
            self.speed
                .observe(view.now, plan, self.brokers.bytes_done(view.image, plan));
            return self.run(view, plan);
        }
        self.schedule = None;
        let healing = self.healer.step(view, &self.brokers);
        let knows_quorum = self.brokers.tenure(view.now) >= voters::QUORUM_WAIT;
        healing
            .map(Action::Update)
            .or_else(|| voters::forget_removed(view).filter(|_| knows_quorum))
    }

    pub fn gauges(&self, image: &Image) -> Gauges {
        let Some(plan) = image.active_plan() else {
            return Gauges {
                waiting: self.healer.is_blocked(),
                ..Gauges::default()
            };
        };
        let queued = self.schedule.iter().flat_map(schedule::Schedule::all_moves);
        let remaining = progress::remaining(image, &self.brokers, plan, queued);
        let running = plan.state() == PlanState::Running;
        Gauges {
            running,
            paused: !running,
            waiting: running && !plan.message.is_empty(),
            moves_remaining: remaining.len() as u64,
            remaining_bytes: remaining.iter().map(|(_, one)| one.bytes - one.bytes_done).sum(),
        }
    }
}

fn refuse<T>(code: ErrorCode, message: impl Into<String>) -> Result<T, Refusal> {
    let message = message.into();
    Err(Refusal { code, message })
}
