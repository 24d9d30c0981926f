//! Times the planner on 100 brokers in four racks, with 50,000 partitions of three replicas each.
//!
//!     cargo run --release -p klamm-planner --example large_cluster
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "a benchmark needs a clock"
)]

use std::time::Instant;

use klamm_planner::layout::{Broker, Cluster, Partition, Role, Scope, plan};
use klamm_types::{NodeId, PartitionId, TopicId, TopicPartition};

const BROKERS: usize = 100;
const TOPICS: u16 = 1000;
const PARTITIONS_PER_TOPIC: u16 = 50;

fn main() {
    measure("grow from 92 brokers", cluster(92), Scope::Balance);
    measure("grow from 48 brokers", cluster(48), Scope::Balance);
    let mut shrinking = cluster(BROKERS);
    shrinking.brokers[0].role = Role::Draining;
    measure("remove one broker", shrinking, Scope::Leaders);
}

/// Only the first `used` brokers have replicas. Sizes range from 1 MiB to 4 GiB.
fn cluster(used: usize) -> Cluster {
    let brokers = (0..).take(BROKERS).map(|id| Broker {
        id: NodeId(id),
        rack: Some(format!("rack {}", id % 4)),
        capacity_bytes: 8 << 40,
        room_bytes: 4 << 40,
        ..Broker::default()
    });
    let partitions = (0..TOPICS * PARTITIONS_PER_TOPIC).map(|number| {
        let topic = number / PARTITIONS_PER_TOPIC;
        let stride = 1 + 4 * usize::from(topic % 7);
        let replicas: Vec<_> = (0..3).map(|nth| (usize::from(number) + nth * stride) % used).collect();
        Partition {
            key: TopicPartition {
                topic: TopicId::from_u128(topic.into()),
                partition: PartitionId((number % PARTITIONS_PER_TOPIC).into()),
            },
            in_sync: replicas.clone(),
            replicas,
            failed_targets: Vec::new(),
            evicted: Vec::new(),
            replication_factor: 3,
            bytes: (1024 + u64::from(number) * 7919 % 1024) << (10 + topic % 12),
            weight: 1,
            movable: true,
        }
    });
    Cluster {
        brokers: brokers.collect(),
        partitions: partitions.collect(),
        ..Cluster::default()
    }
}

fn measure(name: &str, mut cluster: Cluster, scope: Scope) {
    let began = Instant::now();
    let layout = plan(&cluster, scope);
    let elapsed = began.elapsed();
    let mut copies = 0;
    for planned in layout.moves {
        let replicas = &mut cluster.partitions[planned.partition].replicas;
        copies += planned.to.iter().filter(|broker| !replicas.contains(broker)).count();
        *replicas = planned.to;
    }
    let (mut replicas, mut leaders, mut bytes) = ([0; BROKERS], [0; BROKERS], [0; BROKERS]);
    for partition in &cluster.partitions {
        leaders[partition.replicas[0]] += 1;
        for &broker in &partition.replicas {
            replicas[broker] += 1;
            bytes[broker] += partition.bytes;
        }
    }
    let [replicas, leaders, gibibytes] = [replicas, leaders, bytes.map(|bytes| bytes >> 30)].map(|totals| {
        let open = totals
            .iter()
            .zip(&cluster.brokers)
            .filter(|(_, broker)| broker.is_available())
            .map(|(&total, _)| total);
        format!("{}–{}", open.clone().min().unwrap_or(0), open.max().unwrap_or(0))
    });
    println!(
        "{name}: {elapsed:.2?}, {copies} copies; per broker {replicas} replicas, {leaders} leaders, {gibibytes} GiB"
    );
}
