//! Runs the real planner beside each controller that considers itself active. Its updates may be late or lost.
//!
//! The controllers are separate nodes here, so plans never change the quorum.

use klamm_invariants::core_orderings;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    DirectoryUsage, ManagePlanRequest, ReplicaUsage, ReportUsageRequest, UpdatePlanRequest,
};
use klamm_planner::{Action, Executor, Managed, Quorum, View};
use klamm_types::Moment;

use crate::broker::{Broker, Process};
use crate::plan::MS;
use crate::world::World;

/// The planner's clock runs this many times faster, so that its waits fit into a run.
const CLOCK_SPEED: u64 = 10;
/// Self-healing begins after 300 ms of simulated time. Many brokers that are only restarting take longer than that.
pub const HEALING_DELAY_MS: u64 = 300 * CLOCK_SPEED;
const DISK_BYTES: u64 = 1 << 30;

impl World {
    /// Calls a controller's planner. Returns `None` unless the controller considers itself active.
    fn with_planner<T>(&mut self, node: usize, call: impl FnOnce(&mut Executor, &View<'_>) -> T) -> Option<T> {
        let known = &mut self.controller.nodes[node];
        let view = View {
            now: Moment(self.now * CLOCK_SPEED),
            image: known.core.image(),
            quorum: &Quorum::default(),
        };
        (self.plan.setup.moves && known.core.is_active() && !known.is_stopped).then(|| call(&mut known.planner, &view))
    }

    pub(super) fn step_planner(&mut self, node: usize) {
        match self.with_planner(node, Executor::step).flatten() {
            Some(Action::Update(update)) => self.submit_update(node, update),
            Some(action) => self.hold(Err(core_orderings(format!(
                "no broker is a voter, but the planner wants {action:?}"
            )))),
            None => {}
        }
    }

    /// Sends an operator's request to the active controller, which may refuse it.
    pub fn manage_plan(&mut self, request: &ManagePlanRequest) {
        let Some(node) = self.controller.active() else { return };
        if let Some(Ok(Managed::Update(update))) =
            self.with_planner(node, |planner, view| planner.manage(view, request))
        {
            self.submit_update(node, update);
        }
    }

    fn submit_update(&mut self, node: usize, update: UpdatePlanRequest) {
        // A lower replication factor must not give up the only copy that has survived an unnoticed power cut.
        if !self.is_lost_now() && self.has_noticed_power_cuts() {
            self.say(format_args!("planner"), format_args!("{update:?}"));
            let at = self.now + self.rng.delay(500, 60 * MS);
            self.submit(node, at, Request::UpdatePlan(update));
        }
    }

    pub(super) fn report_usage(&mut self, node: usize, broker: usize, process: &Process) {
        if self.plan.setup.moves {
            let report = usage(&self.brokers[broker], process);
            self.with_planner(node, |planner, view| planner.report(view.now, &report));
        }
    }
}

fn usage(broker: &Broker, process: &Process) -> ReportUsageRequest {
    let replicas = process.hosted.values().map(|own| ReplicaUsage {
        topic_id: id_bytes(own.named.id.topic.as_bytes()),
        partition: own.named.id.partition.0,
        bytes: own.log.size_bytes(),
    });
    let of_drive = |&drive: &usize| {
        let inside = process.hosted.values().filter(|own| own.drive == drive);
        let used: u64 = inside.map(|own| own.log.size_bytes()).sum();
        DirectoryUsage {
            directory_id: id_bytes(broker.drives[drive].directory.as_bytes()),
            capacity_bytes: DISK_BYTES,
            free_bytes: if broker.is_full { 0 } else { DISK_BYTES - used },
            low_bytes: DISK_BYTES / 10,
            file_system: drive as u64,
        }
    };
    let directories: Vec<_> = process.host.directories.keys().map(of_drive).collect();
    ReportUsageRequest {
        broker: broker.node.0,
        broker_epoch: process.host.broker_epoch.0,
        capacity_bytes: directories.iter().map(|one| one.capacity_bytes).sum(),
        free_bytes: directories.iter().map(|one| one.free_bytes).sum(),
        low_bytes: directories.iter().map(|one| one.low_bytes).sum(),
        replicas: replicas.collect(),
        directories: if broker.drives.len() > 1 {
            directories
        } else {
            Vec::new()
        },
        future_replicas: Vec::new(),
    }
}
