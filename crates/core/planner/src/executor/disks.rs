//! A plan's moves between the data directories of one broker. They start once no move between brokers is left to run.
//!
//! A move out of an offline directory is a rebuild: the replica starts empty in its new directory, and is copied from
//! the leader.
//!
//! The plan's rate applies, or `replica.alter.log.dirs.io.max.bytes.per.second` if that is lower. Directories on one
//! file system share their free space.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::Image;
use klamm_metadata::image::Directory;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::{PlanMove, ReplicaDirectory};
use klamm_types::{DirectoryId, NodeId, TopicPartition};

use super::View;
use super::brokers::Brokers;
use super::goal::Goal;
use super::schedule::{added, partition_name};
use super::survey::Limits;
use super::update::Update;
use crate::layout::{Cluster, Disk, DiskMove, DiskReason, Host, Resident, Role, Scope};

/// A broker copies this many replicas at once, or more if they are small together.
const COPIES_MIN: usize = 2;
const COPIES_MAX: usize = 16;
const BATCH_BYTES_MAX: u64 = 256 << 20;

/// The live brokers with several directories, as they will be once the current moves have finished.
pub(super) fn survey(view: &View<'_>, reports: &Brokers, goal: Goal<'_>) -> BTreeMap<NodeId, Host> {
    let (image, mut hosts) = (view.image, BTreeMap::new());
    for (&id, broker) in image.brokers() {
        if !broker.directory_states.is_empty() && image.is_alive(id) && reports.usage(id).is_some() {
            let disks = broker.directory_states.iter();
            let disks = disks
                .map(|directory| disk(view, reports, goal, id, directory))
                .collect();
            let residents = Vec::new();
            hosts.insert(id, Host { disks, residents });
        }
    }
    if hosts.is_empty() {
        return hosts;
    }
    for (topic, partition, state) in image.partitions() {
        let key = TopicPartition {
            topic: topic.id,
            partition,
        };
        let sizes = state.replicas.iter().map(|&id| reports.log_bytes(key, id));
        let bytes = sizes.max().unwrap_or(0);
        for &id in state.target() {
            let Some(host) = hosts.get_mut(&id) else { continue };
            let position = |directory| host.disks.iter().position(|disk| Some(disk.id) == directory);
            let target = image.directory_target(key, id).map(|target| target.directory);
            let (Some(current), future) = (position(state.directory_of(id)), position(target)) else {
                continue;
            };
            let (disk, present) = match future {
                Some(future) => {
                    let source = &mut host.disks[current];
                    source.excess_bytes = source.excess_bytes.saturating_sub(bytes);
                    (future, reports.future_bytes(key, id))
                }
                None => (current, reports.log_bytes(key, id)),
            };
            if !image.is_replica_offline(state, id) {
                take_room(host, disk, bytes.saturating_sub(present));
            }
            host.residents.push(Resident {
                key,
                disk: Some(disk),
                bytes,
                movable: state.leader.is_some() && !state.is_moving() && future.is_none(),
            });
        }
    }
    hosts
}

fn take_room(host: &mut Host, disk: usize, bytes: u64) {
    let file_system = host.disks[disk].file_system;
    for disk in host.disks.iter_mut().filter(|disk| disk.file_system == file_system) {
        disk.room_bytes = disk.room_bytes.saturating_sub(bytes);
    }
}

fn disk(view: &View<'_>, reports: &Brokers, goal: Goal<'_>, broker: NodeId, directory: &Directory) -> Disk {
    let (image, id) = (view.image, directory.id);
    let usage = reports.usage(broker).and_then(|usage| usage.directories.get(&id));
    let usage = usage.filter(|_| !directory.offline);
    let role = if goal.drains(image) == Some((broker, id)) || reports.is_directory_lost(view, id) {
        Role::Draining
    } else if usage.is_none() || image.is_directory_cordoned(broker, id) {
        Role::Closed
    } else {
        Role::Open
    };
    let limits = usage.map_or_else(Limits::default, |usage| Limits::of(image, usage.space, 0));
    Disk {
        id,
        role,
        file_system: usage.map_or(0, |usage| usage.file_system),
        capacity_bytes: usage.map_or(0, |usage| usage.space.capacity_bytes),
        room_bytes: if directory.full { 0 } else { limits.room_bytes },
        reserved_bytes: limits.reserved_bytes,
        excess_bytes: limits.excess_bytes,
    }
}

/// Chooses the directories of the replicas that `moves` bring to each broker, and returns the moves within brokers.
pub(super) fn plan(image: &Image, cluster: &Cluster, scope: Scope, moves: &mut [PlanMove]) -> Vec<PlanMove> {
    let mut within = Vec::new();
    for (&id, host) in &cluster.hosts {
        let mut host = host.clone();
        let leaving = moves.iter().filter(|planned| !planned.to.contains(&id.0));
        let leaving = leaving.flat_map(|planned| [Some(planned.key()), image.companion(planned.key())]);
        let leaving: BTreeSet<_> = leaving.flatten().collect();
        host.residents.retain(|resident| !leaving.contains(&resident.key));
        let mut arriving = BTreeMap::new();
        for planned in moves.iter_mut().filter(|planned| added(planned).any(|new| new == id)) {
            let key = planned.key();
            host.residents.push(Resident {
                key,
                disk: None,
                bytes: cluster.partition(key).map_or(0, |partition| partition.bytes),
                movable: true,
            });
            arriving.insert(key, planned);
        }
        for placed in host.plan(scope).moves {
            match arriving.get_mut(&placed.key) {
                Some(planned) => planned.directories.push(destination(id, placed.to)),
                None => within.push(to_message(image, id, placed)),
            }
        }
    }
    within
}

fn destination(broker: NodeId, directory: DirectoryId) -> ReplicaDirectory {
    ReplicaDirectory {
        broker: broker.0,
        directory: id_bytes(directory.as_bytes()),
    }
}

fn to_message(image: &Image, broker: NodeId, placed: DiskMove) -> PlanMove {
    let find = |id: Option<DirectoryId>| image.broker(broker)?.directory(id?);
    let path = |id| find(id).map_or("", |directory| directory.path.as_str());
    let why = match placed.reason {
        DiskReason::Required if find(placed.from).is_some_and(|from| from.offline) => "the directory is offline",
        DiskReason::Required => "the directory is being drained",
        DiskReason::Relief => "the disk is nearly full",
        DiskReason::Balance => "disk usage is uneven",
    };
    let replicas = replica_ids(image, placed.key);
    PlanMove {
        topic_id: id_bytes(placed.key.topic.as_bytes()),
        partition: placed.key.partition.0,
        from: replicas.clone(),
        to: replicas,
        bytes: placed.bytes,
        reason: format!(
            "from {} to {} on broker {broker}: {why}",
            path(placed.from),
            path(Some(placed.to))
        ),
        directories: vec![destination(broker, placed.to)],
    }
}

fn replica_ids(image: &Image, key: TopicPartition) -> Vec<i32> {
    let state = image.partition(key.topic, key.partition);
    state.iter().flat_map(|state| state.target()).map(|id| id.0).collect()
}

/// How far a move within a broker has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// The move has not started, or somebody has cancelled it.
    Idle,
    Copying,
    Done,
    /// The replica has left the broker, or the new directory is offline.
    Void,
}

pub(super) fn stage(image: &Image, planned: &PlanMove) -> Stage {
    let key = planned.key();
    let (Some((broker, to)), Some(state)) = (planned.within_broker(), image.partition(key.topic, key.partition)) else {
        return Stage::Void;
    };
    let directory = image.broker(broker).and_then(|broker| broker.directory(to));
    let target = image.directory_target(key, broker);
    let topic = image.topic(key.topic);
    let has_caught_up = topic.is_some_and(|topic| image.has_caught_up(topic, state, broker));
    match state.directory_of(broker) {
        _ if directory.is_none_or(|directory| directory.offline) => Stage::Void,
        None => Stage::Void,
        Some(current) if current == to && has_caught_up => Stage::Done,
        Some(current) if current == to || target.is_some_and(|target| target.directory == to) => Stage::Copying,
        Some(_) => Stage::Idle,
    }
}

/// Why a move within a broker cannot start or advance.
pub(super) fn stall(image: &Image, planned: &PlanMove) -> Option<String> {
    let (key, (broker, _)) = (planned.key(), planned.within_broker()?);
    if !image.is_alive(broker) {
        return Some(format!("broker {broker} is down"));
    }
    let state = image.partition(key.topic, key.partition)?;
    let is_leaderless = state.leader.is_none();
    is_leaderless.then(|| format!("{} has no leader to copy from", partition_name(image, key)))
}

/// Whether the move's directory still takes data. A broker that is merely restarting counts as able.
pub(super) fn has_room(view: &View<'_>, reports: &Brokers, planned: &PlanMove) -> bool {
    let Some((broker, to)) = planned.within_broker() else {
        return true;
    };
    let usage = reports.usage(broker).and_then(|usage| usage.directories.get(&to));
    !reports.is_absent(view, broker)
        && !view.image.is_directory_cordoned(broker, to)
        && usage.is_none_or(|usage| usage.space.free_bytes >= usage.space.low_bytes)
}

/// Starts as many moves as the limits allow, one per partition. Returns the first other obstacle that held up a move.
pub(super) fn start_moves(image: &Image, schedule: &[PlanMove], update: &mut Update) -> Option<String> {
    let mut busy: BTreeSet<_> = update.plan.moves.iter().map(PlanMove::key).collect();
    let mut loads: BTreeMap<NodeId, (usize, u64)> = BTreeMap::new();
    for started in update.plan.moves.iter().filter(|one| stall(image, one).is_none()) {
        if let Some((broker, _)) = started.within_broker() {
            let (copies, bytes) = loads.entry(broker).or_default();
            (*copies, *bytes) = (*copies + 1, *bytes + started.bytes);
        }
    }
    let mut held_up = None;
    for planned in schedule.iter().filter(|planned| stage(image, planned) == Stage::Idle) {
        let (key, Some((broker, _))) = (planned.key(), planned.within_broker()) else {
            continue;
        };
        let (copies, bytes) = loads.entry(broker).or_default();
        let is_busy = *copies >= COPIES_MAX || (*copies >= COPIES_MIN && *bytes + planned.bytes > BATCH_BYTES_MAX);
        if is_busy || busy.contains(&key) || busy.len() >= super::run::MOVES_MAX {
            continue;
        }
        let is_moving = image
            .partition(key.topic, key.partition)
            .is_some_and(|state| state.is_moving());
        let reassigned = || is_moving.then(|| format!("{} is already being reassigned", partition_name(image, key)));
        if let Some(problem) = stall(image, planned).or_else(reassigned) {
            held_up.get_or_insert(problem);
            continue;
        }
        (*copies, *bytes) = (*copies + 1, *bytes + planned.bytes);
        busy.insert(key);
        update.request.start.push(PlanMove {
            from: replica_ids(image, key),
            to: replica_ids(image, key),
            ..planned.clone()
        });
    }
    held_up
}
