//! Builds the planner's input from the image, the usage reports and a plan's goal.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::Image;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_metadata::image::PartitionState;
use klamm_metadata_records::metadata::{Plan, PlanMove};
use klamm_types::{NodeId, TopicPartition};

use super::brokers::{Brokers, Space};
use super::goal::Goal;
use super::{View, disks};
use crate::layout::{Broker, BrokerIndex, Cluster, Partition, Role, Scope};

/// Relief ends this far below the limit, and optional moves stay this far below it, so that replicas do not move back
/// and forth.
const HYSTERESIS_PERCENT: u64 = 5;

/// Describes the cluster as it will be once the current moves have finished: each broker's role and free space, and
/// each partition's target replicas. `reports` holds the brokers' disk usage and downtime. A partition that is already
/// moving may be redirected only if `plan` started the move and one of its targets is no longer suitable.
pub(super) fn survey(view: &View<'_>, reports: &Brokers, plan: &Plan) -> Cluster {
    let (image, goal) = (view.image, Goal::of(plan));
    // Replica lists can name brokers that have been unregistered.
    let mut ids: BTreeSet<NodeId> = image.brokers().keys().copied().collect();
    ids.extend(image.partitions().flat_map(|(_, _, state)| &state.replicas));
    let index: BTreeMap<NodeId, BrokerIndex> = ids.iter().copied().zip(0..).collect();
    let indexes = |ids: &[NodeId]| ids.iter().map(|id| index[id]).collect::<Vec<_>>();
    let mut brokers: Vec<_> = ids.iter().map(|&id| broker(view, reports, goal, id)).collect();
    let between_brokers = plan.moves.iter().filter(|one| one.within_broker().is_none());
    let planned_moves: BTreeSet<_> = between_brokers.map(PlanMove::key).collect();
    let mut partitions = Vec::new();
    for (topic, partition, state) in image.partitions() {
        let key = TopicPartition {
            topic: topic.id,
            partition,
        };
        let companion = image
            .companion(key)
            .and_then(|other| image.partition(other.topic, other.partition));
        if &*topic.name == HISTORY_TOPIC && companion.is_some_and(|offsets| offsets.target() == state.target()) {
            continue;
        }
        let bytes = reports.partition_bytes(image, key);
        for id in &state.replicas {
            // Data that a report does not include yet will still take space, even if its move has finished since.
            let reported = reports.replica_bytes(image, key, *id);
            let broker = &mut brokers[index[id]];
            broker.room_bytes = broker.room_bytes.saturating_sub(bytes - reported);
            if !state.target().contains(id) {
                broker.excess_bytes = broker.excess_bytes.saturating_sub(reported);
            }
        }
        let role = |id: &NodeId| brokers[index[id]].role;
        let copying = state
            .adding()
            .filter(|id| planned_moves.contains(&key) && !state.isr.contains(id));
        let failed: Vec<_> = copying
            .filter(|id| role(id) != Role::Open || lacks_disk(image, reports, state, *id))
            .collect();
        let redirect = planned_moves.contains(&key)
            && (!failed.is_empty() || state.target().iter().any(|id| role(id) == Role::Draining));
        // Without a leader there is nothing to copy from, and a replica that is down may be the only complete one.
        let has_source = state.leader.is_some_and(|leader| reports.usage(leader).is_some());
        partitions.push(Partition {
            key,
            replicas: indexes(state.target()),
            in_sync: indexes(&state.isr),
            failed_targets: indexes(&failed),
            evicted: Vec::new(),
            replication_factor: goal.replication_factor(&topic.name).unwrap_or(state.target().len()),
            bytes,
            weight: 1 + i64::from(companion.is_some()),
            movable: has_source && (!state.is_moving() || redirect),
        });
    }
    let hosts = disks::survey(view, reports, goal);
    let mut cluster = Cluster {
        brokers,
        partitions,
        hosts,
    };
    account_for_disks(image, &mut cluster);
    cluster
}

/// Whether the replica's disk is offline or low on space.
fn lacks_disk(image: &Image, reports: &Brokers, state: &PartitionState, id: NodeId) -> bool {
    let is_low = reports.usage(id).is_some_and(|usage| {
        let directory = state.directory_of(id).and_then(|id| usage.directories.get(&id));
        let space = directory.map_or(usage.space, |directory| directory.space);
        space.free_bytes < space.low_bytes
    });
    is_low || image.is_replica_offline(state, id)
}

fn broker(view: &View<'_>, reports: &Brokers, goal: Goal<'_>, id: NodeId) -> Broker {
    let image = view.image;
    let role = if goal.removes(id) || reports.is_lost(view, id) {
        Role::Draining
    } else if image.broker(id).is_none() || image.is_cordoned(id) || reports.is_absent(view, id) {
        Role::Closed
    } else {
        Role::Open
    };
    let mut broker = Broker {
        id,
        rack: image.broker(id).and_then(|state| state.rack.clone()),
        role,
        down: !image.may_lead(id) || reports.usage(id).is_none(),
        ..Broker::default()
    };
    let Some(usage) = reports.usage(id) else { return broker };
    let limits = Limits::of(image, usage.space, usage.releasing_bytes);
    broker.capacity_bytes = usage.space.capacity_bytes;
    broker.room_bytes = if image.is_disk_full(id) { 0 } else { limits.room_bytes };
    broker.reserved_bytes = limits.reserved_bytes;
    broker.excess_bytes = if broker.down { 0 } else { limits.excess_bytes };
    broker
}

/// Limits each broker's room to that of its open disks, and marks the replicas that must leave their brokers.
fn account_for_disks(image: &Image, cluster: &mut Cluster) {
    for (index, broker) in cluster.brokers.iter_mut().enumerate() {
        let Some(host) = cluster.hosts.get(&broker.id) else {
            continue;
        };
        let room = host.room();
        broker.room_bytes = broker.room_bytes.min(room.values().sum());
        broker.disk_room_bytes = room.into_values().max();
        for key in host.plan(Scope::Required).homeless {
            let find = |key| cluster.partitions.binary_search_by_key(&key, |one| one.key).ok();
            if let Some(position) = find(key).or_else(|| find(image.companion(key)?)) {
                cluster.partitions[position].evicted.push(index);
            }
        }
    }
}

/// The room, the reserve and the excess of a [`Broker`] or of one disk.
#[derive(Default)]
pub(super) struct Limits {
    pub room_bytes: u64,
    pub reserved_bytes: u64,
    pub excess_bytes: u64,
}

impl Limits {
    pub fn of(image: &Image, space: Space, releasing_bytes: u64) -> Limits {
        // The margin lets partitions grow while they are copied.
        let floor = space.low_bytes + space.low_bytes / 10;
        let mut limits = Limits {
            room_bytes: space.free_bytes.saturating_sub(floor),
            ..Limits::default()
        };
        let config = image.plan_config();
        if config.self_healing {
            let percent = space.capacity_bytes / 100;
            let free_min = space
                .low_bytes
                .max(percent * 100_u64.saturating_sub(config.self_healing_disk_percent));
            let free_wanted = free_min + percent * HYSTERESIS_PERCENT;
            limits.reserved_bytes = free_wanted.saturating_sub(floor);
            // Space that is about to be freed is no room for new replicas, but it makes further relief unnecessary.
            let free_soon = space.free_bytes + releasing_bytes;
            if free_soon < free_min {
                limits.excess_bytes = free_wanted - free_soon;
            }
        }
        limits
    }
}
