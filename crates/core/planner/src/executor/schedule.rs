//! A plan's unfinished moves, in memory. They are computed again when the assumptions behind them no longer hold.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::{Plan, PlanMove};
use klamm_metadata_records::{id_bytes, node_ids};
use klamm_types::{DirectoryId, Moment, NodeId, TopicPartition, counted};

use super::View;
use super::brokers::delay;
use super::disks::{self, Stage};
use super::goal::Goal;
use crate::layout::{self, Broker, Cluster, Move, Partition, Reason, Role};

/// How often a blocked plan is computed again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Schedule {
    plan: i64,
    computed: Moment,
    brokers: Vec<Broker>,
    disks: Vec<(DirectoryId, Role)>,
    /// Includes the moves that have started since, so that the loss of a request or of a move is noticed.
    pub moves: Vec<PlanMove>,
    /// The moves between the directories of one broker.
    pub disk_moves: Vec<PlanMove>,
    /// Why a required move is impossible.
    pub obstacle: Option<String>,
    pub warnings: Vec<String>,
    /// The plan is blocked, and other moves might unblock it.
    pub retry: bool,
    /// The final elections that have not been requested yet.
    pub elections: Option<Vec<TopicPartition>>,
}

impl Schedule {
    pub fn compute(view: &View<'_>, cluster: &Cluster, plan: &Plan) -> Schedule {
        let goal = Goal::of(plan);
        let layout = layout::plan(cluster, goal.scope());
        let obstacle = layout
            .blocked
            .first()
            .map(|&index| obstacle(view.image, &cluster.partitions[index]));
        let mut moves: Vec<_> = layout
            .moves
            .iter()
            .map(|planned| to_message(cluster, goal, planned))
            .collect();
        let disk_moves = disks::plan(view.image, cluster, goal.scope(), &mut moves);
        let mut warnings: Vec<_> = cluster
            .brokers
            .iter()
            .filter_map(|broker| warning(view.image, broker))
            .collect();
        if let Some(obstacle) = &obstacle {
            warnings.push(format!(
                "{} cannot move yet: {obstacle}",
                counted(layout.blocked.len(), "partition")
            ));
        }
        if layout.racks_lost > 0 {
            warnings.push(format!(
                "{} will span fewer racks than before",
                counted(layout.racks_lost, "partition")
            ));
        }
        let stuck = stuck_replica(view.image, cluster, goal);
        warnings.extend(stuck.clone());
        Schedule {
            plan: plan.id,
            computed: view.now,
            brokers: cluster.brokers.clone(),
            disks: disk_roles(cluster),
            moves,
            disk_moves,
            obstacle: obstacle.or(stuck),
            warnings,
            retry: false,
            elections: None,
        }
    }

    /// Brings the schedule in `slot` up to date.
    pub fn refresh<'a>(
        slot: &'a mut Option<Schedule>,
        view: &View<'_>,
        cluster: &Cluster,
        plan: &Plan,
    ) -> &'a mut Schedule {
        slot.take_if(|schedule| schedule.plan != plan.id || schedule.is_outdated(view, cluster));
        let schedule = slot.get_or_insert_with(|| Schedule::compute(view, cluster, plan));
        schedule.moves.retain(|planned| {
            let key = planned.key();
            let state = view.image.partition(key.topic, key.partition);
            state.is_some_and(|state| state.is_moving() || state.replicas != node_ids(&planned.to))
        });
        let is_unfinished =
            |planned: &PlanMove| matches!(disks::stage(view.image, planned), Stage::Idle | Stage::Copying);
        schedule.disk_moves.retain(is_unfinished);
        schedule
    }

    pub fn all_moves(&self) -> impl Iterator<Item = &PlanMove> {
        self.moves.iter().chain(&self.disk_moves)
    }

    fn is_outdated(&self, view: &View<'_>, cluster: &Cluster) -> bool {
        // A broker that has just gone down changes nothing: it is probably restarting.
        let differs = |(old, new): (&Broker, &Broker)| {
            (old.id, old.role, &old.rack) != (new.id, new.role, &new.rack) || (old.down && !new.down)
        };
        let was_overtaken = |planned: &PlanMove| {
            let current = cluster
                .partition(planned.key())
                .map(|partition| cluster.ids(&partition.replicas));
            current.is_none_or(|current| current != node_ids(&planned.from) && current != node_ids(&planned.to))
        };
        let is_blocked = self.retry
            || cluster
                .partitions
                .iter()
                .any(|partition| !partition.failed_targets.is_empty());
        self.brokers.len() != cluster.brokers.len()
            || self.brokers.iter().zip(&cluster.brokers).any(differs)
            || self.disks != disk_roles(cluster)
            || self.moves.iter().any(was_overtaken)
            || (is_blocked && view.now.since(self.computed) >= RETRY_INTERVAL.min(delay(view.image)))
    }

    /// The brokers that get new replicas.
    pub fn targets(&self) -> BTreeSet<NodeId> {
        self.moves.iter().flat_map(added).collect()
    }
}

fn disk_roles(cluster: &Cluster) -> Vec<(DirectoryId, Role)> {
    let disks = cluster.hosts.values().flat_map(|host| &host.disks);
    disks.map(|disk| (disk.id, disk.role)).collect()
}

/// Why a disk cannot be emptied, even if there is room for its replicas.
fn stuck_replica(image: &Image, cluster: &Cluster, goal: Goal<'_>) -> Option<String> {
    if let Goal::Drain(id, _) = goal
        && !image.is_alive(id)
    {
        return Some(format!("broker {id} is down"));
    }
    let is_leaderless = |key: TopicPartition| {
        let state = image.partition(key.topic, key.partition);
        state.is_some_and(|state| state.leader.is_none())
    };
    let stuck = cluster.hosts.values().find_map(|host| {
        let must_leave = |disk: usize| host.disks[disk].role == Role::Draining;
        let mut residents = host.residents.iter();
        residents.find(|resident| resident.disk.is_some_and(must_leave) && is_leaderless(resident.key))
    })?;
    Some(format!(
        "{} has no leader to copy from",
        partition_name(image, stuck.key)
    ))
}

/// The brokers that a move adds to its partition.
pub(super) fn added(planned: &PlanMove) -> impl Iterator<Item = NodeId> {
    planned
        .to
        .iter()
        .filter(|id| !planned.from.contains(id))
        .map(|&id| NodeId(id))
}

pub(super) fn partition_name(image: &Image, key: TopicPartition) -> String {
    let topic = image.topic(key.topic).map_or("", |topic| &topic.name);
    format!("{topic}-{}", key.partition)
}

/// Why the partition cannot move.
pub(super) fn obstacle(image: &Image, partition: &Partition) -> String {
    let name = partition_name(image, partition.key);
    match image.partition(partition.key.topic, partition.key.partition) {
        _ if partition.movable => format!("no live, uncordoned broker has room for another replica of {name}"),
        Some(state) if state.leader.is_none() => format!("{name} has no leader to copy from"),
        Some(state) if state.is_moving() => format!("{name} is already being reassigned"),
        _ => format!("the leader of {name} has not reported its disk usage"),
    }
}

fn warning(image: &Image, broker: &Broker) -> Option<String> {
    let problem = match broker.role {
        Role::Draining => return None,
        _ if !image.may_lead(broker.id) => "is down",
        Role::Closed => "is cordoned and gets no replicas",
        Role::Open if broker.down => "has not reported its disk usage and gets no replicas",
        Role::Open if broker.room_bytes <= broker.reserved_bytes => "is low on disk space",
        Role::Open => return None,
    };
    Some(format!("broker {} {problem}", broker.id))
}

fn to_message(cluster: &Cluster, goal: Goal<'_>, planned: &Move) -> PlanMove {
    let partition = &cluster.partitions[planned.partition];
    let ids = |brokers| cluster.ids(brokers).iter().map(|id| id.0).collect();
    PlanMove {
        topic_id: id_bytes(partition.key.topic.as_bytes()),
        partition: partition.key.partition.0,
        from: ids(&partition.replicas),
        to: ids(&planned.to),
        bytes: 0,
        directories: Vec::new(),
        reason: match planned.reason {
            Reason::FailedTarget(id) => format!("broker {id} is down, cordoned or low on disk space"),
            Reason::Drain(id) if goal.removes(id) => format!("broker {id} is being removed"),
            Reason::Drain(id) => format!("broker {id} is lost"),
            Reason::Evicted(id) => format!("no other disk of broker {id} has room"),
            Reason::ReplicationFactor => format!("the new replication factor is {}", partition.replication_factor),
            Reason::Relief(id) => format!("the disk of broker {id} is nearly full"),
            Reason::Racks => "replicas share a rack".to_owned(),
            Reason::Replicas => "replica counts are uneven".to_owned(),
            Reason::DiskUsage => "disk usage is uneven".to_owned(),
            Reason::Leaders => "leaders are uneven".to_owned(),
        },
    }
}
