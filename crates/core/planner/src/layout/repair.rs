//! Moves that fix a specific problem: a draining broker, a wrong replication factor, a full disk or a shared rack.

use std::cmp::Reverse;

use super::draft::{Draft, Replica, Route};
use super::{BrokerIndex, PartitionIndex, Reason, Role};

/// Relief ignores a replica if this many replicas of its size would not be enough.
const RELIEF_MOVES_MAX: u64 = 10_000;

/// Returns the partitions that could not be fixed. Large partitions go first, while the brokers have the most room.
pub(super) fn make_required_moves(draft: &mut Draft<'_>) -> Vec<PartitionIndex> {
    let partitions = &draft.cluster.partitions;
    let mut broken: Vec<_> = (0..partitions.len()).filter(|&index| is_broken(draft, index)).collect();
    broken.sort_by_key(|&index| Reverse(partitions[index].bytes));
    for &partition in broken.iter().filter(|&&index| partitions[index].movable) {
        set_replication_factor(draft, partition);
        for from in draft.replicas[partition].clone() {
            if let Some(reason) = must_leave(draft, partition, from)
                && let Some(to) = best_target(draft, partition, Some(from))
            {
                draft.shift(partition, Route { from, to }, reason);
            }
        }
    }
    broken.retain(|&index| is_broken(draft, index));
    broken.sort_unstable();
    broken
}

fn is_broken(draft: &Draft<'_>, partition: PartitionIndex) -> bool {
    let replicas = &draft.replicas[partition];
    replicas.len() != draft.cluster.partitions[partition].replication_factor
        || replicas
            .iter()
            .any(|&broker| must_leave(draft, partition, broker).is_some())
}

fn must_leave(draft: &Draft<'_>, partition: PartitionIndex, index: BrokerIndex) -> Option<Reason> {
    let broker = &draft.cluster.brokers[index];
    if draft.cluster.partitions[partition].failed_targets.contains(&index) {
        return Some(Reason::FailedTarget(broker.id));
    }
    if broker.role == Role::Draining {
        return Some(Reason::Drain(broker.id));
    }
    let is_evicted = draft.cluster.partitions[partition].evicted.contains(&index);
    is_evicted.then_some(Reason::Evicted(broker.id))
}

fn set_replication_factor(draft: &mut Draft<'_>, partition: PartitionIndex) {
    let wanted = draft.cluster.partitions[partition].replication_factor;
    while draft.replicas[partition].len() > wanted
        && let Some(broker) = most_dispensable(draft, partition)
    {
        draft.remove(partition, broker);
        draft.reasons[partition] = Some(Reason::ReplicationFactor);
    }
    while draft.replicas[partition].len() < wanted
        && let Some(broker) = best_target(draft, partition, None)
    {
        draft.add(partition, broker);
        draft.reasons[partition] = Some(Reason::ReplicationFactor);
    }
}

fn most_dispensable(draft: &Draft<'_>, partition: PartitionIndex) -> Option<BrokerIndex> {
    draft.replicas[partition].iter().copied().max_by_key(|&broker| {
        (
            !draft.cluster.partitions[partition].in_sync.contains(&broker),
            draft.rack_mates(partition, broker, None),
            draft.cluster.brokers[broker].role != Role::Open,
            draft.topic_replicas(partition, broker),
            draft.loads[broker].replicas,
        )
    })
}

fn best_target(draft: &Draft<'_>, partition: PartitionIndex, leaving: Option<BrokerIndex>) -> Option<BrokerIndex> {
    let bytes = draft.cluster.partitions[partition].bytes;
    let candidates = (0..draft.loads.len()).filter(|&broker| draft.can_add(partition, broker));
    candidates.min_by_key(|&index| {
        let (broker, load) = (&draft.cluster.brokers[index], &draft.loads[index]);
        let uses_reserve = load.room_bytes <= (bytes + broker.reserved_bytes).cast_signed();
        (
            draft.rack_mates(partition, index, leaving),
            broker.down,
            uses_reserve,
            load.replicas,
            load.bytes,
        )
    })
}

/// Moves replicas that share a rack to racks with fewer of the partition's replicas.
pub(super) fn spread_over_racks(draft: &mut Draft<'_>) {
    let cluster = draft.cluster;
    for partition in (0..cluster.partitions.len()).filter(|&index| cluster.partitions[index].movable) {
        let mut sources = draft.replicas[partition].clone();
        sources.retain(|&broker| cluster.brokers[broker].is_available());
        sources.sort_by_key(|&broker| Reverse(draft.loads[broker].replicas));
        for from in sources {
            let mates = draft.rack_mates(partition, from, Some(from));
            if mates > 0
                && let Some(to) = best_target(draft, partition, Some(from))
                && !cluster.brokers[to].down
                && draft.rack_mates(partition, to, Some(from)) < mates
            {
                draft.shift(partition, Route { from, to }, Reason::Racks);
            }
        }
    }
}

/// Moves each broker's excess to the brokers with the most room.
pub(super) fn relieve_disks(draft: &mut Draft<'_>) {
    let targets = draft.available_brokers();
    for (from, broker) in draft.cluster.brokers.iter().enumerate() {
        let mut excess = broker.excess_bytes;
        let mut candidates = draft.loads[from].movable.clone();
        candidates.retain(|replica| replica.bytes > excess / RELIEF_MOVES_MAX);
        while excess > 0 {
            // The smallest replica that is enough by itself, or else the largest.
            let enough = Replica {
                bytes: excess,
                ..Replica::default()
            };
            let Some(&replica) = candidates.range(enough..).next().or(candidates.last()) else {
                break;
            };
            candidates.remove(&replica);
            let routes = targets.iter().map(|&to| Route { from, to });
            let routes = routes.filter(|&route| draft.can_shift(replica.partition, route));
            if let Some(route) = routes.max_by_key(|route| draft.loads[route.to].room_bytes) {
                draft.shift(replica.partition, route, Reason::Relief(broker.id));
                excess = excess.saturating_sub(replica.bytes);
            }
        }
    }
}
