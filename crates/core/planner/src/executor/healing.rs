//! Self-healing: decides when to start a plan without an operator. It never unregisters a broker or changes the quorum.
//!
//! These rules prevent needless moves:
//! * No plan starts while at least half of the brokers are down. The delay restarts after such an outage, after a
//!   controller failover, and after an automatic plan is cancelled.
//! * If a lost broker returns, the moves in progress finish and the remaining moves are dropped.
//! * Balancing waits until no broker has started or stopped for a minute. Balancing and relief also wait a minute after
//!   the previous plan. A shorter `cluster.self.healing.delay.ms` shortens these waits.

use std::time::Duration;

use klamm_metadata_records::metadata::{Goal, GoalKind, Plan, PlanDecision, PlanState};
use klamm_metadata_records::requests::UpdatePlanRequest;
use klamm_types::{Moment, NodeId};

use super::brokers::{Brokers, delay, is_outage};
use super::schedule::Schedule;
use super::survey::survey;
use super::update::{Update, propose};
use super::{Executor, View};
use crate::layout::{Broker, Cluster, Host, Role};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a new broker must be up before it gets its share, and how long disks get to free space after a plan.
const SETTLE_TIME: Duration = Duration::from_secs(60);
const WAITING: &str = "self-healing is waiting";

#[derive(Debug, Default)]
pub(super) struct Healer {
    checked: Option<Moment>,
    /// The latest plan, and when this executor first saw that it had ended.
    ended: Option<(i64, Moment)>,
    /// The reasons for waiting at the last check. Each is recorded once.
    waits: Vec<String>,
    blocked: bool,
}

/// A problem that a plan might solve.
struct Need {
    goal: GoalKind,
    brokers: Vec<NodeId>,
    reason: String,
}

impl Healer {
    pub fn is_blocked(&self) -> bool {
        self.blocked
    }

    /// Must only be called while no plan is active.
    pub fn step(&mut self, view: &View<'_>, brokers: &Brokers) -> Option<UpdatePlanRequest> {
        let View { now, image, .. } = *view;
        if let Some(plan) = image
            .latest_plan()
            .filter(|plan| self.ended.is_none_or(|(id, _)| id != plan.id))
        {
            self.ended = Some((plan.id, now));
        }
        if Executor::is_idle(image) {
            self.blocked = false;
            self.waits.clear();
            return None;
        }
        let interval = CHECK_INTERVAL.min(delay(image) / 4);
        if self.checked.is_some_and(|checked| now.since(checked) < interval) || brokers.awaited(view).is_some() {
            return None;
        }
        self.checked = Some(now);
        let known = std::mem::take(&mut self.waits);
        if let Some(update) = self.check(view, brokers) {
            return Some(update.into_request());
        }
        let new = self.waits.iter().filter(|reason| !known.contains(reason));
        let decisions: Vec<_> = new
            .map(|reason| PlanDecision {
                action: WAITING.to_owned(),
                reason: reason.clone(),
                ..PlanDecision::default()
            })
            .collect();
        (!decisions.is_empty()).then(|| UpdatePlanRequest {
            revision: image.plan_revision(),
            decisions,
            ..UpdatePlanRequest::default()
        })
    }

    /// Starts a plan for the most urgent need that can be met, and collects the reasons for waiting.
    fn check(&mut self, view: &View<'_>, brokers: &Brokers) -> Option<Update> {
        let (image, delay) = (view.image, delay(view.image));
        self.blocked = is_outage(image);
        if self.blocked {
            self.waits.push("at least half of the brokers are down".to_owned());
            return None;
        }
        let rested = self.ended.map_or(Duration::MAX, |(_, ended)| view.now.since(ended));
        if rested < delay
            && image
                .latest_plan()
                .is_some_and(|plan| plan.automatic && plan.state() == PlanState::Cancelled)
        {
            self.waits
                .push(format!("the last automatic plan was cancelled less than {delay:?} ago"));
            return None;
        }
        let cluster = survey(view, brokers, &Plan::default());
        let loads = replica_counts(&cluster);
        for (broker, _) in loads
            .iter()
            .filter(|(broker, replicas)| *replicas > 0 && broker.role != Role::Draining)
        {
            if !image.is_alive(broker.id) {
                self.waits.push(format!(
                    "broker {} is down, and has {delay:?} to return before its replicas are rebuilt",
                    broker.id
                ));
            }
        }
        let settle_time = SETTLE_TIME.min(delay);
        let is_steady = |broker: &Broker| brokers.unchanged_for(view.now, broker.id) >= settle_time;
        let is_calm = self.waits.is_empty() && cluster.brokers.iter().all(is_steady);
        let needs = [
            lost_brokers(&loads, delay),
            lost_disks(&cluster, &loads, delay),
            full_disks(&cluster, &loads).filter(|_| rested >= settle_time),
            underused_brokers(&loads).filter(|_| rested >= settle_time && is_calm),
        ];
        needs
            .into_iter()
            .flatten()
            .find_map(|need| self.meet(view, &cluster, &need))
    }

    fn meet(&mut self, view: &View<'_>, cluster: &Cluster, need: &Need) -> Option<Update> {
        let goal = Goal {
            kind: need.goal.into(),
            ..Goal::default()
        };
        let plan = Plan {
            automatic: true,
            ..propose(view, Some(goal))
        };
        let schedule = Schedule::compute(view, cluster, &plan);
        let targets = schedule.targets();
        let helps = match need.goal {
            GoalKind::Balance => need.brokers.iter().any(|id| targets.contains(id)),
            _ => !targets.is_empty() || !schedule.disk_moves.is_empty(),
        };
        if helps {
            return Some(Update::start(view.image, &plan, &need.reason));
        }
        self.blocked |= need.goal != GoalKind::Balance;
        let obstacle = schedule.obstacle.filter(|_| need.goal == GoalKind::Rebuild);
        let obstacle = obstacle
            .as_deref()
            .unwrap_or("disk space, racks and cordons allow no move that would help");
        self.waits.push(format!("{}, but {obstacle}", need.reason));
        None
    }
}

fn replica_counts(cluster: &Cluster) -> Vec<(&Broker, usize)> {
    let mut loads: Vec<_> = cluster.brokers.iter().map(|broker| (broker, 0)).collect();
    for &broker in cluster.partitions.iter().flat_map(|partition| &partition.replicas) {
        loads[broker].1 += 1;
    }
    loads
}

fn lost_brokers(loads: &[(&Broker, usize)], delay: Duration) -> Option<Need> {
    let lost = loads
        .iter()
        .filter(|(broker, replicas)| broker.role == Role::Draining && *replicas > 0);
    need(GoalKind::Rebuild, lost, &format!("been down for more than {delay:?}"))
}

fn lost_disks(cluster: &Cluster, loads: &[(&Broker, usize)], delay: Duration) -> Option<Need> {
    let has_lost = |host: &Host| {
        let mut used = host.residents.iter().filter_map(|resident| resident.disk);
        used.any(|disk| host.disks[disk].role == Role::Draining)
    };
    let lost = loads
        .iter()
        .filter(|(broker, _)| cluster.hosts.get(&broker.id).is_some_and(has_lost));
    need(
        GoalKind::Rebuild,
        lost,
        &format!("had a disk offline for more than {delay:?}"),
    )
}

fn full_disks(cluster: &Cluster, loads: &[(&Broker, usize)]) -> Option<Need> {
    let has_excess = |host: &Host| host.disks.iter().any(|disk| disk.excess_bytes > 0);
    let full = loads
        .iter()
        .filter(|(broker, _)| broker.excess_bytes > 0 || cluster.hosts.get(&broker.id).is_some_and(has_excess));
    need(GoalKind::RelieveDisks, full, "a nearly full disk")
}

/// A new broker is recognised by its load, so a failover cannot make the controller forget it.
fn underused_brokers(loads: &[(&Broker, usize)]) -> Option<Need> {
    let available = || loads.iter().filter(|(broker, _)| broker.is_available());
    let average = available()
        .map(|(_, replicas)| replicas)
        .sum::<usize>()
        .checked_div(available().count())?;
    let underused = available().filter(|(_, replicas)| replicas * 2 < average);
    need(
        GoalKind::Balance,
        underused,
        "less than half of the average number of replicas",
    )
}

fn need<'a>(goal: GoalKind, affected: impl Iterator<Item = &'a (&'a Broker, usize)>, problem: &str) -> Option<Need> {
    let brokers: Vec<_> = affected.map(|(broker, _)| broker.id).collect();
    let names: Vec<_> = brokers.iter().map(NodeId::to_string).collect();
    let reason = match names.split_last()? {
        (only, []) => format!("broker {only} has {problem}"),
        (last, others) => format!("brokers {} and {last} have {problem}", others.join(", ")),
    };
    Some(Need { goal, brokers, reason })
}
