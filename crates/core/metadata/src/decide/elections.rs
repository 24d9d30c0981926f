//! Elections on request: preferred leaders (by request or by balancing) and an operator's choice. Elections that follow
//! from fences, registrations and ISR changes are decided there.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::requests::{
    ElectLeadersReply, ElectLeadersRequest, OperatorElectReply, OperatorElectRequest, OperatorElection, PartitionResult,
};
use klamm_metadata_records::{Bytes, id_bytes};
use klamm_types::{ErrorCode, NodeId, TopicPartition};

use super::directories::relocate;
use super::handover::was_unreachable;
use super::leadership::read_partition;
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::placement::pick_directory;
use crate::config::HISTORY_TOPIC;
use crate::image::{Image, PartitionState, furthest_reported_log};

pub(super) fn elect_leaders(overlay: &mut Overlay, request: &ElectLeadersRequest) -> ElectLeadersReply {
    let mut partitions = Vec::new();
    if request.all {
        for key in overlay.partitions_where(|_, _| true) {
            let outcome = elect_preferred(overlay, key);
            // If all partitions were requested, the reply leaves out those that need no election.
            if !outcome
                .as_ref()
                .is_err_and(|refusal| refusal.code == ErrorCode::ElectionNotNeeded)
            {
                partitions.push(result(id_bytes(key.topic.as_bytes()), key.partition.0, &outcome));
            }
        }
    }
    for asked in &request.partitions {
        let key = read_partition(&asked.topic_id, asked.partition).map_err(Refusal::from);
        let outcome = key.and_then(|key| elect_preferred(overlay, key));
        partitions.push(result(asked.topic_id.clone(), asked.partition, &outcome));
    }
    ElectLeadersReply { partitions }
}

pub(crate) fn elect_preferred(overlay: &mut Overlay, key: TopicPartition) -> Result<(), Refusal> {
    let state = find(overlay.image(), key)?;
    let preferred = state.replicas.first().copied();
    if state.leader == preferred {
        return Err(Refusal::new(
            ErrorCode::ElectionNotNeeded,
            "the preferred replica is already the leader",
        ));
    }
    let Some(preferred) = preferred.filter(|&broker| can_take_over(overlay.image(), state, broker)) else {
        let text = if preferred.is_some_and(|broker| overlay.image().is_replica_full(state, broker)) {
            "the preferred replica's disk is full"
        } else if preferred.is_some_and(|broker| overlay.image().is_demoted(broker)) {
            "the preferred replica's broker is demoted"
        } else {
            "the preferred replica is not alive or not in sync"
        };
        return Err(Refusal::new(ErrorCode::PreferredLeaderNotAvailable, text));
    };
    let why = Why::new(Cause::PreferredElection, "on request");
    // A group history follows the leader of its offsets, so the offsets must change first.
    if let Some(offsets) = overlay
        .image()
        .companion(key)
        .filter(|_| overlay.image().is_group_history(key))
    {
        overlay.change(offsets, why, |draft| draft.prefer = Some(preferred));
    }
    overlay.change(key, why, |draft| draft.prefer = Some(preferred));
    Ok(())
}

pub(super) fn can_take_over(image: &Image, state: &PartitionState, broker: NodeId) -> bool {
    state.isr.contains(&broker)
        && image.may_lead(broker)
        && !image.is_replica_full(state, broker)
        && !image.is_demoted(broker)
}

/// When leadership moves back to preferred leaders without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balance {
    /// If a broker lacks more than this percentage of the partitions that it should lead, it gets them back.
    pub imbalance_percent: u32,
    /// How many leaders may move at once.
    pub moves_max: usize,
}

/// Moves leadership back to preferred leaders if a broker lacks too many partitions. Returns how many moved.
/// A broker that `is_new` gets none.
pub fn balance_leaders(overlay: &mut Overlay, balance: Balance, is_new: impl Fn(NodeId) -> bool) -> usize {
    if !overlay.image().cluster_config().auto_leader_rebalance_enable {
        return 0;
    }
    let mut wanted: BTreeMap<NodeId, (u64, Vec<TopicPartition>)> = BTreeMap::new();
    for (topic, partition, state) in overlay.image().partitions() {
        let Some(&preferred) = state.replicas.first().filter(|_| &*topic.name != HISTORY_TOPIC) else {
            continue;
        };
        let (total, lacking) = wanted.entry(preferred).or_default();
        *total += 1;
        let key = TopicPartition {
            topic: topic.id,
            partition,
        };
        if state.leader != Some(preferred)
            && can_take_over(overlay.image(), state, preferred)
            && !was_unreachable(overlay, key, preferred)
        {
            lacking.push(key);
        }
    }
    let mut moved = 0;
    let why = Why::new(Cause::PreferredElection, "balance");
    for (broker, (total, lacking)) in wanted {
        let lacks_too_many = lacking.len() as u64 * 100 > total * u64::from(balance.imbalance_percent);
        if !lacks_too_many || is_new(broker) {
            continue;
        }
        for key in lacking {
            if moved == balance.moves_max {
                return moved;
            }
            overlay.change(key, why, |draft| draft.prefer = Some(broker));
            moved += 1;
        }
    }
    moved
}

pub(super) fn operator_elect(overlay: &mut Overlay, request: &OperatorElectRequest) -> OperatorElectReply {
    let mut partitions = Vec::with_capacity(request.elections.len());
    for asked in &request.elections {
        let outcome = operator_elect_one(overlay, asked);
        partitions.push(result(asked.topic_id.clone(), asked.partition, &outcome));
    }
    OperatorElectReply { partitions }
}

fn operator_elect_one(overlay: &mut Overlay, asked: &OperatorElection) -> Result<(), Refusal> {
    let key = read_partition(&asked.topic_id, asked.partition)?;
    let state = find(overlay.image(), key)?;
    if state.leader.is_some() {
        return Err(Refusal::new(
            ErrorCode::ElectionNotNeeded,
            "the partition already has a leader",
        ));
    }
    let alive = |broker: NodeId| overlay.image().may_replica_lead(state, broker);
    let chosen = if asked.leader >= 0 {
        Some(NodeId(asked.leader)).filter(|broker| state.replicas.contains(broker) && overlay.image().may_lead(*broker))
    } else {
        let in_order = || {
            state
                .original()
                .iter()
                .copied()
                .chain(state.adding())
                .filter(|&broker| alive(broker))
                .min_by_key(|&broker| !state.is_stopped(broker))
        };
        furthest_reported_log(state, alive).or_else(in_order)
    };
    let chosen = chosen.ok_or_else(|| {
        let text = "no eligible replica is alive";
        Refusal::new(ErrorCode::EligibleLeadersNotAvailable, text)
    })?;
    let why = Why::new(Cause::OperatorElection, "an operator chose the leader").about(chosen);
    if alive(chosen) {
        overlay.change(key, why, |draft| draft.force = Some(chosen));
        return Ok(());
    }
    // The operator has named a replica in an offline directory, and so gives up that disk's records.
    let directory = pick_directory(overlay, chosen);
    let working = overlay
        .image()
        .broker(chosen)
        .and_then(|broker| broker.directory(directory));
    if working.is_none_or(|directory| directory.offline) {
        let text = format!("broker {chosen} has no working directory");
        return Err(Refusal::new(ErrorCode::EligibleLeadersNotAvailable, text));
    }
    relocate(overlay, key, (chosen, directory), why, |draft| {
        draft.disqualified.insert(chosen, None);
        draft.force = Some(chosen);
    });
    Ok(())
}

fn find(image: &Image, key: TopicPartition) -> Result<&PartitionState, Refusal> {
    let state = image.partition(key.topic, key.partition);
    state
        .map(AsRef::as_ref)
        .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicOrPartition, ""))
}

pub(super) fn result(topic_id: Bytes, partition: i32, outcome: &Result<(), Refusal>) -> PartitionResult {
    let (error_code, error_message) = error_fields(outcome);
    PartitionResult {
        topic_id,
        partition,
        error_code,
        error_message,
    }
}
