//! Describes a plan: its remaining moves, the bytes and time left, and the effect on each broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::{Plan, PlanMove, PlanState};
use klamm_metadata_records::node_ids;
use klamm_metadata_records::requests::{BrokerLoad, BrokerOutlook, ManagePlanReply, MoveProgress};
use klamm_types::{Moment, NodeId, TopicPartition};

use super::brokers::Brokers;
use super::schedule::{Schedule, added};
use crate::layout::{Cluster, Partition};

const LISTED_MOVES_MAX: usize = 1000;
/// The measured speed is used once a plan has run undisturbed for this long.
const MEASURE_TIME_MIN: Duration = Duration::from_secs(3);

/// Measures how fast a plan really copies. The rate is only an upper limit.
#[derive(Debug, Default)]
pub(super) struct Speed {
    /// The id and the rate of the plan that is being measured.
    subject: Option<(i64, u64)>,
    since: Moment,
    bytes_before: u64,
}

impl Speed {
    pub fn observe(&mut self, now: Moment, plan: &Plan, bytes_done: u64) {
        let is_copying = plan.state() == PlanState::Running && plan.message.is_empty();
        let subject = is_copying.then_some((plan.id, plan.rate));
        if subject != self.subject {
            *self = Speed {
                subject,
                since: now,
                bytes_before: bytes_done,
            };
        }
    }

    pub fn time_left_ms(&self, now: Moment, plan: &Plan, progress: &ManagePlanReply) -> Option<u64> {
        let elapsed = now.since(self.since);
        if self.subject != Some((plan.id, plan.rate)) || elapsed < MEASURE_TIME_MIN {
            return None;
        }
        let copied = u128::from(progress.bytes_done.saturating_sub(self.bytes_before));
        let left = u128::from(progress.bytes_total - progress.bytes_done);
        u64::try_from((left * elapsed.as_millis()).checked_div(copied)?).ok()
    }
}

impl Brokers {
    pub fn bytes_done(&self, image: &Image, plan: &Plan) -> u64 {
        plan.bytes_done
            + plan
                .moves
                .iter()
                .map(|started| self.copied(image, started))
                .sum::<u64>()
    }

    fn copied(&self, image: &Image, started: &PlanMove) -> u64 {
        if let Some((broker, _)) = started.within_broker() {
            return match image.directory_target(started.key(), broker) {
                Some(_) => self.future_bytes(started.key(), broker),
                None => self.log_bytes(started.key(), broker),
            };
        }
        added(started)
            .map(|id| self.replica_bytes(image, started.key(), id))
            .sum()
    }
}

/// The plan with only its finished moves counted.
pub(super) fn totals(plan: &Plan) -> ManagePlanReply {
    ManagePlanReply {
        plan: Some(Box::new(Plan {
            moves: Vec::new(),
            ..plan.clone()
        })),
        moves_total: plan.moves_done,
        bytes_total: plan.bytes_done,
        bytes_done: plan.bytes_done,
        ..ManagePlanReply::default()
    }
}

/// The moves in progress, followed by the moves that have not started.
pub(super) fn remaining<'a>(
    image: &Image,
    brokers: &Brokers,
    plan: &'a Plan,
    queued: impl Iterator<Item = &'a PlanMove>,
) -> Vec<(&'a PlanMove, MoveProgress)> {
    let subject = |planned: &PlanMove| (planned.key(), planned.within_broker().map(|(broker, _)| broker));
    let in_progress: BTreeSet<_> = plan.moves.iter().map(subject).collect();
    let all = plan
        .moves
        .iter()
        .chain(queued.filter(|planned| !in_progress.contains(&subject(planned))));
    all.filter_map(|planned| {
        let key = planned.key();
        let started = in_progress.contains(&subject(planned));
        let bytes = match planned.within_broker() {
            Some(_) => planned.bytes,
            None => brokers.partition_bytes(image, key) * added(planned).count() as u64,
        };
        let progress = MoveProgress {
            topic: image.topic(key.topic)?.name.to_string(),
            partition: planned.partition,
            from: planned.from.clone(),
            to: planned.to.clone(),
            bytes,
            bytes_done: if started {
                brokers.copied(image, planned).min(bytes)
            } else {
                0
            },
            started,
            reason: planned.reason.clone(),
        };
        Some((planned, progress))
    })
    .collect()
}

pub(super) fn describe(
    image: &Image,
    brokers: &Brokers,
    cluster: &Cluster,
    plan: &Plan,
    schedule: &Schedule,
) -> ManagePlanReply {
    let mut reply = totals(plan);
    let mut sent: BTreeMap<Option<NodeId>, u64> = BTreeMap::new();
    let mut received: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (planned, progress) in remaining(image, brokers, plan, schedule.all_moves()) {
        let (key, left) = (planned.key(), progress.bytes - progress.bytes_done);
        let leader = image.partition(key.topic, key.partition).and_then(|state| state.leader);
        let sender = planned.within_broker().map(|(broker, _)| broker).or(leader);
        *sent.entry(sender).or_default() += left;
        for id in added(planned) {
            *received.entry(id).or_default() += left / added(planned).count() as u64;
        }
        reply.moves_total += 1;
        reply.bytes_total += progress.bytes;
        reply.bytes_done += progress.bytes_done;
        if reply.moves.len() < LISTED_MOVES_MAX {
            reply.moves.push(progress);
        }
    }
    // The rate applies to each broker, so the busiest broker determines the duration.
    let busiest = sent.into_values().chain(received.into_values()).max().unwrap_or(0);
    reply.time_left_ms = busiest.saturating_mul(1000).checked_div(plan.rate);
    reply.brokers = outlook(image, cluster, schedule);
    reply.warnings = schedule.warnings.clone();
    reply
}

fn outlook(image: &Image, cluster: &Cluster, schedule: &Schedule) -> Vec<BrokerOutlook> {
    let targets: BTreeMap<TopicPartition, _> = schedule
        .moves
        .iter()
        .map(|planned| (planned.key(), node_ids(&planned.to)))
        .collect();
    let (mut before, mut after) = (BTreeMap::new(), BTreeMap::new());
    for partition in &cluster.partitions {
        let Some(state) = image.partition(partition.key.topic, partition.key.partition) else {
            continue;
        };
        let target = targets.get(&partition.key).map_or(state.target(), Vec::as_slice);
        let leader = target.iter().copied().find(|&id| image.may_lead(id));
        add_load(&mut before, partition, state.original(), state.leader);
        add_load(&mut after, partition, target, leader);
    }
    let brokers = cluster.brokers.iter().map(|broker| BrokerOutlook {
        broker: broker.id.0,
        rack: broker.rack.clone(),
        capacity_bytes: broker.capacity_bytes,
        before: before.remove(&broker.id),
        after: after.remove(&broker.id),
    });
    brokers.collect()
}

fn add_load(
    loads: &mut BTreeMap<NodeId, BrokerLoad>,
    partition: &Partition,
    replicas: &[NodeId],
    leader: Option<NodeId>,
) {
    for &id in replicas {
        let load = loads.entry(id).or_default();
        load.replicas += partition.weight.cast_unsigned();
        load.bytes += partition.bytes;
        if leader == Some(id) {
            load.leaders += partition.weight.cast_unsigned();
        }
    }
}
