//! Properties of plans for random clusters, and a few exact cases.

use std::collections::BTreeSet;

use klamm_types::{PartitionId, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::*;

const MIB: u64 = 1 << 20;

/// Open brokers with plenty of room. Each partition is given as its replicas and its size in MiB; a topic has 12.
fn cluster(brokers: usize, partitions: impl IntoIterator<Item = (Vec<BrokerIndex>, u64)>) -> Cluster {
    let brokers = (0..).take(brokers).map(|id| Broker {
        id: NodeId(id),
        room_bytes: 1 << 50,
        ..Broker::default()
    });
    let partitions = partitions
        .into_iter()
        .zip(0_u16..)
        .map(|((replicas, size), number)| Partition {
            key: TopicPartition {
                topic: TopicId::from_u128((number / 12).into()),
                partition: PartitionId((number % 12).into()),
            },
            in_sync: replicas.clone(),
            failed_targets: Vec::new(),
            evicted: Vec::new(),
            replication_factor: replicas.len(),
            replicas,
            bytes: size * MIB,
            weight: 1,
            movable: true,
        });
    Cluster {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
        ..Cluster::default()
    }
}

fn applied(cluster: &Cluster, layout: &Layout) -> Cluster {
    let mut after = cluster.clone();
    for planned in &layout.moves {
        let partition = &mut after.partitions[planned.partition];
        (partition.replicas, partition.in_sync) = (planned.to.clone(), planned.to.clone());
    }
    after
}

fn totals(cluster: &Cluster, amount: impl Fn(&Partition, BrokerIndex) -> u64) -> Vec<u64> {
    let mut totals = vec![0; cluster.brokers.len()];
    for partition in &cluster.partitions {
        for &broker in &partition.replicas {
            totals[broker] += amount(partition, broker);
        }
    }
    totals
}

fn leaders(cluster: &Cluster) -> Vec<u64> {
    totals(cluster, |partition, broker| u64::from(partition.replicas[0] == broker))
}

fn spread(totals: &[u64]) -> u64 {
    totals.iter().max().unwrap() - totals.iter().min().unwrap()
}

fn is_new(before: &Cluster, partition: &Partition, broker: BrokerIndex) -> bool {
    !before.partition(partition.key).unwrap().replicas.contains(&broker)
}

fn rack_count(cluster: &Cluster, partition: &Partition) -> usize {
    partition
        .replicas
        .iter()
        .map(|&broker| &cluster.brokers[broker].rack)
        .collect::<BTreeSet<_>>()
        .len()
}

/// Clusters with one replication factor, and up to three empty brokers.
fn healthy(size_max: u64) -> impl Strategy<Value = Cluster> {
    (3..8_usize, 0..4_usize, 1..4_usize).prop_flat_map(move |(old, new, factor)| {
        let replicas = subsequence((0..old).collect::<Vec<_>>(), factor).prop_shuffle();
        vec((replicas, 0..=size_max), 0..60).prop_map(move |partitions| cluster(old + new, partitions))
    })
}

fn troubled() -> impl Strategy<Value = Cluster> {
    let role = select(vec![
        Role::Open,
        Role::Open,
        Role::Open,
        Role::Open,
        Role::Closed,
        Role::Draining,
    ]);
    let brokers = vec((role, 0..4, 0..3000_u64, 0..500_u64), 10);
    let partitions = vec(
        (
            prop::bool::weighted(0.9),
            1..3_i64,
            prop::option::weighted(0.1, 1..5_usize),
        ),
        60,
    );
    (healthy(500), brokers, partitions).prop_map(|(mut cluster, brokers, partitions)| {
        for (broker, (role, rack, room, excess)) in cluster.brokers.iter_mut().zip(brokers) {
            (broker.role, broker.rack) = (role, Some(format!("rack {rack}")));
            (broker.room_bytes, broker.excess_bytes) = (room * MIB, excess * MIB);
        }
        for (partition, (movable, weight, factor)) in cluster.partitions.iter_mut().zip(partitions) {
            (partition.movable, partition.weight) = (movable, weight);
            partition.replication_factor = factor.unwrap_or(partition.replication_factor);
        }
        cluster
    })
}

proptest! {
    #[test]
    fn plans_respect_room_cordons_and_racks(
        before in troubled(),
        scope in select(vec![Scope::Required, Scope::Leaders, Scope::Relief, Scope::Balance]),
    ) {
        let layout = plan(&before, scope);
        let after = applied(&before, &layout);
        let received = totals(&after, |one, broker| one.bytes * u64::from(is_new(&before, one, broker)));
        for (broker, bytes) in before.brokers.iter().zip(received) {
            prop_assert!(bytes <= broker.room_bytes);
        }
        let role = |broker: BrokerIndex| before.brokers[broker].role;
        let is_broken = |one: &Partition| {
            one.replicas.len() != one.replication_factor || one.replicas.iter().any(|&at| role(at) == Role::Draining)
        };
        for (index, (old, new)) in before.partitions.iter().zip(&after.partitions).enumerate() {
            prop_assert_eq!(BTreeSet::from_iter(&new.replicas).len(), new.replicas.len());
            prop_assert!(old.movable || old.replicas == new.replicas);
            prop_assert!(new.replicas.len() >= old.replicas.len().min(old.replication_factor));
            prop_assert!(new.replicas.iter().all(|&at| old.replicas.contains(&at) || role(at) == Role::Open));
            prop_assert!(!is_broken(new) || layout.blocked.contains(&index));
            prop_assert!(is_broken(old) || rack_count(&after, new) >= rack_count(&before, old));
        }
    }

    #[test]
    fn balancing_evens_out_replicas_and_leaders_and_then_moves_nothing(before in healthy(500)) {
        let after = applied(&before, &plan(&before, Scope::Balance));
        prop_assert!(spread(&totals(&after, |_, _| 1)) <= 1);
        prop_assert!(spread(&leaders(&after)) <= 1);
        prop_assert_eq!(plan(&after, Scope::Balance), Layout::default());
    }

    #[test]
    fn evening_out_replicas_takes_the_fewest_possible_copies(before in healthy(0)) {
        let after = applied(&before, &plan(&before, Scope::Balance));
        let copies: u64 = totals(&after, |one, broker| u64::from(is_new(&before, one, broker))).iter().sum();
        let counts = totals(&before, |_, _| 1);
        let (total, brokers) = (counts.iter().sum::<u64>(), counts.len() as u64);
        let missing: u64 = counts.iter().map(|&count| (total / brokers).saturating_sub(count)).sum();
        let surplus: u64 = counts.iter().map(|count| count.saturating_sub(total.div_ceil(brokers))).sum();
        prop_assert_eq!(copies, missing.max(surplus));
    }
}

#[test]
fn a_new_broker_gets_its_share_of_the_busy_topic() {
    let before = cluster(
        4,
        (0..60).map(|n| (vec![n % 3, (n + 1) % 3, (n + 2) % 3], if n < 12 { 100 } else { 0 })),
    );
    let after = applied(&before, &plan(&before, Scope::Balance));
    assert_eq!(totals(&after, |partition, _| partition.bytes / MIB), [900; 4]);
    assert_eq!(leaders(&after), [15; 4]);
    assert_eq!(
        totals(&after, |partition, broker| u64::from(
            partition.bytes > 0 && partition.replicas[0] == broker
        )),
        [3; 4]
    );
}

#[test]
fn swaps_fill_disks_in_proportion_to_their_capacity() {
    let mut before = cluster(2, (0..16).map(|n| (vec![n % 2], if n % 2 == 0 { 100 } else { 0 })));
    (before.brokers[0].capacity_bytes, before.brokers[1].capacity_bytes) = (1 << 40, 3 << 40);
    let after = applied(&before, &plan(&before, Scope::Balance));
    assert_eq!(totals(&after, |partition, _| partition.bytes / MIB), [200, 600]);
    assert_eq!(totals(&after, |_, _| 1), [8, 8]);
}

#[test]
fn racks_outrank_replica_counts() {
    let mut before = cluster(3, vec![(vec![0, 1], 1); 6]);
    for (broker, rack) in before.brokers.iter_mut().zip(["a", "a", "b"]) {
        broker.rack = Some(rack.to_owned());
    }
    let mut after = applied(&before, &plan(&before, Scope::Balance));
    assert_eq!(totals(&after, |_, _| 1), [3, 3, 6]);
    after.brokers[2].role = Role::Draining;
    assert_eq!(plan(&after, Scope::Required).racks_lost, 6);
}

#[test]
fn a_lower_replication_factor_drops_the_replica_that_is_out_of_sync() {
    let mut before = cluster(3, [(vec![0, 1, 2], 1)]);
    (before.partitions[0].in_sync, before.partitions[0].replication_factor) = (vec![0, 2], 2);
    assert_eq!(plan(&before, Scope::Required).moves[0].to, [0, 2]);
}
