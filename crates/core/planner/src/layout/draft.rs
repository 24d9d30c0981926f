//! The assignment while it is being planned, with running totals for each broker. It makes no choices.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicId;

use super::{BrokerIndex, Cluster, Layout, Move, PartitionIndex, Reason, Role};

pub(super) struct Draft<'a> {
    pub cluster: &'a Cluster,
    pub replicas: Vec<Vec<BrokerIndex>>,
    pub reasons: Vec<Option<Reason>>,
    pub loads: Vec<Load>,
    /// For each broker, the first broker of the same rack.
    pub racks: Vec<BrokerIndex>,
}

#[derive(Clone, Default)]
pub(super) struct Load {
    pub replicas: i64,
    pub bytes: u64,
    pub room_bytes: i64,
    /// The movable replicas, by size.
    pub movable: BTreeSet<Replica>,
    topics: BTreeMap<TopicId, i64>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Replica {
    pub bytes: u64,
    /// Interleaves topics among replicas of equal size.
    pub number: i32,
    pub partition: PartitionIndex,
}

/// The two brokers between which a replica or a leadership moves.
#[derive(Clone, Copy)]
pub(super) struct Route {
    pub from: BrokerIndex,
    pub to: BrokerIndex,
}

impl<'a> Draft<'a> {
    pub fn new(cluster: &'a Cluster) -> Draft<'a> {
        let mut first_in_rack = BTreeMap::new();
        let racks = cluster
            .brokers
            .iter()
            .enumerate()
            .map(|(index, broker)| match &broker.rack {
                Some(rack) => *first_in_rack.entry(rack).or_insert(index),
                None => index,
            });
        let loads = cluster.brokers.iter().map(|broker| Load {
            room_bytes: broker.room_bytes.cast_signed(),
            ..Load::default()
        });
        let mut draft = Draft {
            cluster,
            replicas: vec![Vec::new(); cluster.partitions.len()],
            reasons: vec![None; cluster.partitions.len()],
            loads: loads.collect(),
            racks: racks.collect(),
        };
        for (index, partition) in cluster.partitions.iter().enumerate() {
            for &broker in &partition.replicas {
                draft.add(index, broker);
            }
        }
        draft
    }

    pub fn withhold_reserves(&mut self) {
        for (load, broker) in self.loads.iter_mut().zip(&self.cluster.brokers) {
            load.room_bytes -= broker.reserved_bytes.cast_signed();
        }
    }

    pub fn available_brokers(&self) -> Vec<BrokerIndex> {
        let brokers = &self.cluster.brokers;
        (0..brokers.len())
            .filter(|&broker| brokers[broker].is_available())
            .collect()
    }

    /// The number of replicas of the partition's topic on the broker.
    pub fn topic_replicas(&self, partition: PartitionIndex, broker: BrokerIndex) -> i64 {
        let topic = self.cluster.partitions[partition].key.topic;
        self.loads[broker].topics.get(&topic).copied().unwrap_or(0)
    }

    /// The number of the partition's replicas in the broker's rack, apart from the replica that is leaving.
    pub fn rack_mates(&self, partition: PartitionIndex, broker: BrokerIndex, leaving: Option<BrokerIndex>) -> usize {
        let staying = self.replicas[partition].iter().filter(|&&other| Some(other) != leaving);
        staying
            .filter(|&&other| self.racks[other] == self.racks[broker])
            .count()
    }

    /// Whether a replica on this broker would have to be copied first.
    pub fn needs_copy(&self, partition: PartitionIndex, broker: BrokerIndex) -> bool {
        let before = &self.cluster.partitions[partition];
        !before.replicas.contains(&broker) && !before.in_sync.contains(&broker)
    }

    pub fn can_add(&self, partition: PartitionIndex, broker: BrokerIndex) -> bool {
        let before = &self.cluster.partitions[partition];
        let disk_room = self.cluster.brokers[broker].disk_room_bytes;
        let fits = before.bytes.cast_signed() < self.loads[broker].room_bytes
            && disk_room.is_none_or(|room| before.bytes < room);
        self.cluster.brokers[broker].role == Role::Open
            && !self.replicas[partition].contains(&broker)
            && !before.failed_targets.contains(&broker)
            && !before.evicted.contains(&broker)
            && (fits || !self.needs_copy(partition, broker))
    }

    /// Whether the replica can move without concentrating the partition in a rack.
    pub fn can_shift(&self, partition: PartitionIndex, route: Route) -> bool {
        let mates = |broker| self.rack_mates(partition, broker, Some(route.from));
        mates(route.to) <= mates(route.from) && self.can_add(partition, route.to)
    }

    /// Moves a replica. The new replica takes the old one's position in the list.
    pub fn shift(&mut self, partition: PartitionIndex, route: Route, reason: Reason) {
        for broker in &mut self.replicas[partition] {
            if *broker == route.from {
                *broker = route.to;
            }
        }
        self.count(partition, route.from, -1);
        self.count(partition, route.to, 1);
        self.reasons[partition].get_or_insert(reason);
    }

    pub fn add(&mut self, partition: PartitionIndex, broker: BrokerIndex) {
        self.replicas[partition].push(broker);
        self.count(partition, broker, 1);
    }

    pub fn remove(&mut self, partition: PartitionIndex, broker: BrokerIndex) {
        self.replicas[partition].retain(|&other| other != broker);
        self.count(partition, broker, -1);
    }

    fn count(&mut self, index: PartitionIndex, broker: BrokerIndex, sign: i64) {
        let partition = &self.cluster.partitions[index];
        let bytes = sign * partition.bytes.cast_signed();
        if self.needs_copy(index, broker) {
            self.loads[broker].room_bytes -= bytes;
        }
        let load = &mut self.loads[broker];
        load.replicas += sign * partition.weight;
        load.bytes = load.bytes.saturating_add_signed(bytes);
        *load.topics.entry(partition.key.topic).or_default() += sign;
        let replica = Replica {
            bytes: partition.bytes,
            number: partition.key.partition.0,
            partition: index,
        };
        if sign > 0 && partition.movable {
            load.movable.insert(replica);
        } else {
            load.movable.remove(&replica);
        }
    }

    pub fn into_layout(self, blocked: Vec<PartitionIndex>) -> Layout {
        let mut layout = Layout {
            blocked,
            ..Layout::default()
        };
        let racks = |brokers: &[BrokerIndex]| {
            brokers
                .iter()
                .map(|&broker| self.racks[broker])
                .collect::<BTreeSet<_>>()
                .len()
        };
        for (partition, to) in self.replicas.into_iter().enumerate() {
            let from = &self.cluster.partitions[partition].replicas;
            let same_brokers = to.len() == from.len() && to.iter().all(|broker| from.contains(broker));
            let reason = match self.reasons[partition] {
                _ if same_brokers && to.first() == from.first() => continue,
                Some(reason) if !same_brokers => reason,
                _ => Reason::Leaders,
            };
            layout.racks_lost += usize::from(to.len() >= from.len() && racks(&to) < racks(from));
            layout.moves.push(Move { partition, to, reason });
        }
        layout
            .moves
            .sort_by_key(|planned| (planned.reason, self.cluster.partitions[planned.partition].in_sync.len()));
        layout
    }
}
