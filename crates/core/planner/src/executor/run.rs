//! One step of the active plan: counts finished moves, starts the next few, and finally ends the plan.
//!
//! A move starts only if its target stays a tenth above `disk_low_bytes`, counting data that is still being copied.
//! Freed space counts once the broker reports it.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::{Plan, PlanMove, PlanState};
use klamm_metadata_records::node_ids;
use klamm_types::{NodeId, TopicPartition, counted};

use super::goal::{Goal, metadata_warning};
use super::schedule::{Schedule, added, obstacle, partition_name};
use super::survey::survey;
use super::update::Update;
use super::{Action, Executor, View, disks, voters};
use crate::layout::{Cluster, Partition, Scope};

/// The most moves in progress, and the most final elections in one step. This keeps metadata entries small.
pub(super) const MOVES_MAX: usize = 200;
/// A broker can always receive this many replicas at once.
const COPIES_MIN: usize = 2;
/// It receives up to this many if they are small: together at most `BATCH_SECONDS` at the plan's rate, and at most
/// `BATCH_BYTES_MAX`.
const COPIES_MAX: usize = 16;
const BATCH_SECONDS: u64 = 5;
const BATCH_BYTES_MAX: u64 = 1 << 30;

/// The copies that one broker is receiving.
#[derive(Clone, Copy, Default)]
struct Incoming {
    copies: usize,
    bytes: u64,
    /// The bytes of the copies that start in this step, which the broker's room does not reflect yet.
    new_bytes: u64,
}

impl Executor {
    pub(super) fn run(&mut self, view: &View<'_>, plan: &Plan) -> Option<Action> {
        let image = view.image;
        let mut update = Update::new(image, plan);
        if plan.automatic && !image.plan_config().self_healing {
            update.change_state(PlanState::Cancelled, "cancelled", "self-healing was turned off");
        } else if let Goal::ReplicationFactor(topic, _) = Goal::of(plan)
            && image.topic_by_name(topic).is_none()
        {
            update.change_state(PlanState::Failed, "abandoned", "the topic was deleted");
        } else if plan.state() == PlanState::Running && self.brokers.awaited(view).is_none() {
            update.plan.message.clear();
            let quorum_change = self.advance(view, Goal::of(plan), &mut update);
            if !update.changes(plan) {
                return quorum_change;
            }
        }
        update.changes(plan).then(|| Action::Update(update.into_request()))
    }

    /// Adds the next piece of work to the update, or returns a change to the quorum.
    fn advance(&mut self, view: &View<'_>, goal: Goal<'_>, update: &mut Update) -> Option<Action> {
        let image = view.image;
        if self.cancel_blocked_disk_moves(view, update) {
            return None;
        }
        let cluster = survey(view, &self.brokers, &update.plan);
        let schedule = Schedule::refresh(&mut self.schedule, view, &cluster, &update.plan);
        let mut held_up = start_moves(image, &cluster, schedule, update);
        let is_advancing = |one: &PlanMove| one.within_broker().is_none() && stall(image, &cluster, one).is_none();
        if update.request.start.is_empty() && !update.plan.moves.iter().any(is_advancing) {
            held_up = held_up.or(disks::start_moves(image, &schedule.disk_moves, update));
        }
        let stalls: Vec<_> = update
            .plan
            .moves
            .iter()
            .map(|started| stall(image, &cluster, started))
            .collect();
        if !update.request.start.is_empty() || stalls.contains(&None) {
            return None;
        }
        let held_up = stalls.into_iter().flatten().next().or(held_up);
        if held_up.is_some() || goal.is_unmet(image) {
            // Balancing without a broker that is merely restarting would move replicas that must later move again.
            let is_restarting = |id| !image.may_lead(id) && !self.brokers.is_absent(view, id);
            schedule.retry = goal != Goal::Balance || !image.brokers().keys().copied().any(is_restarting);
            let reason = held_up.or_else(|| schedule.obstacle.clone());
            update.plan.message =
                reason.unwrap_or_else(|| "partitions were added or reassigned outside the plan".to_owned());
            return None;
        }
        let elections = schedule.elections.get_or_insert_with(|| final_elections(image, goal));
        for key in elections.drain(elections.len().saturating_sub(MOVES_MAX)..) {
            update.elect(key);
        }
        if !update.request.elect.is_empty() {
            return None;
        }
        if let Goal::Remove(id) = goal {
            return self.finish_removal(view, id, update);
        }
        if let Goal::RemoveRole(id) = goal {
            update.request.remove_broker = Some(id.0);
            let outcome = format!("broker {id} is removed; keep node {id} running with roles=controller");
            update.change_state(PlanState::Done, "finished", &outcome);
            return None;
        }
        let mut outcome = format!("{} completed", counted(update.plan.moves_done, "move"));
        if let Goal::Drain(id, path) = goal {
            outcome = format!("{outcome}; {path} of broker {id} is empty and takes no new replicas");
            outcome.extend(metadata_warning(view.image, id, path).map(|warning| format!("; {warning}")));
        }
        if let Some(obstacle) = &schedule.obstacle {
            outcome = format!("{outcome}, but {obstacle}");
        }
        update.change_state(PlanState::Done, "finished", &outcome);
        None
    }

    /// Gives up the moves whose new directories can no longer take them, so that the next step plans afresh.
    fn cancel_blocked_disk_moves(&mut self, view: &View<'_>, update: &mut Update) -> bool {
        let is_blocked = |planned: &PlanMove| !disks::has_room(view, &self.brokers, planned);
        let cancelled = update.plan.moves.extract_if(.., |started| is_blocked(started));
        update.request.cancel.extend(cancelled);
        let mut queued = self.schedule.iter().flat_map(|schedule| &schedule.disk_moves);
        if !update.request.cancel.is_empty() || queued.any(is_blocked) {
            self.schedule = None;
        }
        !update.request.cancel.is_empty()
    }

    fn finish_removal(&self, view: &View<'_>, id: NodeId, update: &mut Update) -> Option<Action> {
        match voters::next_change(view, id, update.plan.voters as usize) {
            Ok(None) => {
                update.request.remove_broker = Some(id.0);
                let outcome = format!("broker {id} is removed and can be switched off");
                update.change_state(PlanState::Done, "finished", &outcome);
            }
            _ if self.brokers.tenure(view.now) < voters::QUORUM_WAIT => {}
            Ok(Some(change)) => {
                update.plan.message = match change {
                    Action::AddVoter(successor) => format!("node {successor} is replacing node {id} as a voter"),
                    Action::Resign => format!("node {id} is stepping down as the active controller"),
                    _ => format!("node {id} is leaving the quorum"),
                };
                return Some(change);
            }
            Err(reason) => update.plan.message = reason,
        }
        None
    }
}

/// Starts as many moves as the limits allow. Returns the first obstacle, other than those limits, that held up a move.
fn start_moves(image: &Image, cluster: &Cluster, schedule: &Schedule, update: &mut Update) -> Option<String> {
    let batch_bytes = match update.plan.rate {
        0 => BATCH_BYTES_MAX,
        rate => rate.saturating_mul(BATCH_SECONDS).min(BATCH_BYTES_MAX),
    };
    let mut incoming = copies_in_progress(image, cluster, &update.plan);
    let within_brokers = update.plan.moves.iter().filter(|one| one.within_broker().is_some());
    let changing_disks: Vec<_> = within_brokers.map(PlanMove::key).collect();
    let mut held_up = None;
    for planned in &schedule.moves {
        let key = planned.key();
        let (Some(partition), Some(state)) = (cluster.partition(key), image.partition(key.topic, key.partition)) else {
            continue;
        };
        let is_busy = |target: &Incoming| {
            target.copies >= COPIES_MAX || (target.copies >= COPIES_MIN && target.bytes + partition.bytes > batch_bytes)
        };
        let is_full = !state.is_moving() && update.plan.moves.len() + update.request.start.len() >= MOVES_MAX;
        if is_full
            || changing_disks.contains(&key)
            || state.target() == node_ids(&planned.to)
            || added(planned).any(|id| incoming.get(&id).is_some_and(is_busy))
        {
            continue;
        }
        if !partition.movable {
            held_up.get_or_insert_with(|| obstacle(image, partition));
            continue;
        }
        let targets: Vec<_> = added(planned).filter(|id| !state.isr.contains(id)).collect();
        let problem =
            |id: &NodeId| target_problem(cluster, partition, *id, incoming.get(id).copied().unwrap_or_default());
        if let Some(problem) = targets.iter().find_map(problem) {
            held_up.get_or_insert(problem);
            continue;
        }
        for id in targets {
            let target = incoming.entry(id).or_default();
            target.copies += 1;
            target.bytes += partition.bytes;
            target.new_bytes += partition.bytes;
        }
        if state.is_moving() {
            update.record(
                format!("redirected the move of {}", partition_name(image, key)),
                &planned.reason,
            );
        }
        let copies = planned
            .to
            .iter()
            .filter(|&&id| !state.original().contains(&NodeId(id)))
            .count();
        update.request.start.push(PlanMove {
            bytes: partition.bytes * copies as u64,
            ..planned.clone()
        });
    }
    held_up
}

fn copies_in_progress(image: &Image, cluster: &Cluster, plan: &Plan) -> BTreeMap<NodeId, Incoming> {
    let mut incoming: BTreeMap<NodeId, Incoming> = BTreeMap::new();
    for started in plan.moves.iter().filter(|one| stall(image, cluster, one).is_none()) {
        for id in added(started) {
            let target = incoming.entry(id).or_default();
            target.copies += 1;
            target.bytes += started.bytes;
        }
    }
    incoming
}

fn target_problem(cluster: &Cluster, partition: &Partition, id: NodeId, incoming: Incoming) -> Option<String> {
    match cluster.broker(id).filter(|broker| broker.is_available()) {
        None => Some(format!("broker {id} is down")),
        Some(broker) if incoming.new_bytes + partition.bytes >= broker.room_bytes => {
            Some(format!("broker {id} is low on disk space"))
        }
        Some(_) => None,
    }
}

/// Why a move in progress cannot advance.
fn stall(image: &Image, cluster: &Cluster, started: &PlanMove) -> Option<String> {
    if started.within_broker().is_some() {
        return disks::stall(image, started);
    }
    let key = started.key();
    let (partition, state) = (cluster.partition(key)?, image.partition(key.topic, key.partition)?);
    if state.leader.is_none() || !partition.failed_targets.is_empty() {
        return Some(obstacle(image, partition));
    }
    // Once the new replicas are in sync, a move can only be waiting for the other replicas of its target.
    let is_copied = state.adding().all(|id| state.isr.contains(&id));
    let mut needed = state.target().iter().filter(|&&id| is_copied || state.is_adding(id));
    needed.find_map(|&id| match image.replica_directory(state, id) {
        _ if !image.is_alive(id) => Some(format!("broker {id} is down")),
        Some(directory) if directory.offline => Some(format!("{} of broker {id} is offline", directory.path)),
        _ => None,
    })
}

fn final_elections(image: &Image, goal: Goal<'_>) -> Vec<TopicPartition> {
    if !matches!(goal.scope(), Scope::Balance | Scope::Leaders) {
        return Vec::new();
    }
    let misled = image.partitions().filter(|(_, _, state)| {
        state
            .replicas
            .first()
            .is_some_and(|&first| state.leader != Some(first) && state.isr.contains(&first) && !image.is_demoted(first))
    });
    misled
        .map(|(topic, partition, _)| TopicPartition {
            topic: topic.id,
            partition,
        })
        .collect()
}
