//! AlterPartition: a leader asks for another ISR. Partition and leader epochs make the request a compare-and-set
//! (KIP-497). Broker epochs prevent a follower from joining because of what it had before a restart (KIP-903).

use std::collections::BTreeSet;

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::requests::{
    AlterPartition, AlterPartitionReply, AlterPartitionRequest, AlterPartitionResult, IsrMember,
};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch, TopicPartition};

use super::handover;
use super::leadership::{Draft, read_partition};
use super::overlay::{Overlay, Refusal, Why, error_fields};
use crate::image::PartitionState;

pub(super) fn alter_partitions(overlay: &mut Overlay, request: &AlterPartitionRequest) -> AlterPartitionReply {
    let leader = NodeId(request.broker);
    let checked = overlay.check_broker_epoch(leader, BrokerEpoch(request.broker_epoch));
    let (error_code, error_message) = error_fields(&checked);
    let mut partitions = Vec::new();
    if checked.is_ok() {
        partitions.extend(request.partitions.iter().map(|asked| alter_one(overlay, leader, asked)));
    }
    AlterPartitionReply {
        error_code,
        error_message,
        partitions,
    }
}

fn alter_one(overlay: &mut Overlay, leader: NodeId, asked: &AlterPartition) -> AlterPartitionResult {
    let (outcome, leadership) = match read_partition(&asked.topic_id, asked.partition) {
        Err(error) => (Err(error.into()), None),
        Ok(key) => {
            let outcome = alter(overlay, leader, key, asked);
            let state = overlay.image().partition(key.topic, key.partition);
            (outcome, state.map(|state| state.to_leadership()))
        }
    };
    let (error_code, error_message) = error_fields(&outcome);
    AlterPartitionResult {
        topic_id: asked.topic_id.clone(),
        partition: asked.partition,
        error_code,
        error_message,
        leadership,
    }
}

fn alter(overlay: &mut Overlay, leader: NodeId, key: TopicPartition, asked: &AlterPartition) -> Result<(), Refusal> {
    let topic = overlay.image().topic(key.topic);
    let topic = topic.ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, ""))?;
    let state = topic.partition(key.partition);
    let state = state.ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicOrPartition, ""))?;
    if !is_planted(Bug::AcceptStaleEpoch) {
        check_epochs(state, leader, asked)?;
    }
    check_members(overlay, state, leader, &asked.new_isr)?;
    let lost: BTreeSet<NodeId> = asked.lost_data.iter().map(|&id| NodeId(id)).collect();
    let new_isr: Vec<NodeId> = asked.new_isr.iter().map(|member| NodeId(member.broker)).collect();
    if lost
        .iter()
        .any(|broker| new_isr.contains(broker) || !state.replicas.contains(broker))
    {
        return Err(Refusal::new(
            ErrorCode::InvalidRequest,
            "a replica that lost data is in the new ISR, or is not a replica",
        ));
    }
    let steps_aside = !new_isr.contains(&leader);
    if steps_aside && !new_isr.iter().any(|&member| overlay.image().may_lead(member)) {
        return Err(Refusal::new(
            ErrorCode::EligibleLeadersNotAvailable,
            "no other member of the new ISR can become leader",
        ));
    }
    let mut draft = Draft::new(state);
    draft.isr = new_isr;
    let is_unreachable = steps_aside && state.isr == [leader];
    if is_unreachable {
        let successor = handover::successor(overlay, key, state, &draft.isr);
        let text = "no eligible replica can take over";
        draft.isr = vec![successor.ok_or_else(|| Refusal::new(ErrorCode::EligibleLeadersNotAvailable, text))?];
    }
    // If a leader does not know the outcome of an earlier request, it asks for the committed ISR again. As this raises
    // the partition epoch, the earlier request can no longer succeed, and the leader stops waiting for the members that
    // it had proposed.
    draft.settle = true;
    for broker in lost {
        // This only affects members of ISR and ELR; other replicas are not eligible anyway.
        draft.disqualified.insert(broker, None);
    }
    let cause = if is_unreachable {
        Cause::LeaderUnreachable
    } else if steps_aside {
        Cause::LeaderSteppedAside
    } else {
        Cause::IsrChange
    };
    let evidence = if asked.lost_data.is_empty() {
        ""
    } else {
        "a replica's log lacks committed records"
    };
    let why = Why::new(cause, evidence).about(leader);
    overlay.write_draft(key, &draft, why);
    match overlay.image().partition(key.topic, key.partition) {
        Some(state) if state.leader != Some(leader) => Err(Refusal::new(
            ErrorCode::NewLeaderElected,
            "the ISR has changed, and another broker is now the leader",
        )),
        _ => Ok(()),
    }
}

fn check_epochs(state: &PartitionState, leader: NodeId, asked: &AlterPartition) -> Result<(), Refusal> {
    let refuse = |code, text: String| Err(Refusal::new(code, text));
    let leader_epoch = LeaderEpoch(asked.leader_epoch);
    if leader_epoch < state.leader_epoch {
        return refuse(
            ErrorCode::FencedLeaderEpoch,
            format!("the leader epoch is {}, not {leader_epoch}", state.leader_epoch),
        );
    }
    // The request is newer than this controller's metadata, so the broker has heard from another controller.
    let partition_epoch = PartitionEpoch(asked.partition_epoch);
    if leader_epoch > state.leader_epoch || partition_epoch > state.partition_epoch {
        return refuse(
            ErrorCode::NotController,
            "the request's epochs are ahead of the metadata".into(),
        );
    }
    if state.leader != Some(leader) {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("broker {leader} does not lead the partition"),
        );
    }
    if partition_epoch < state.partition_epoch {
        return refuse(
            ErrorCode::InvalidUpdateVersion,
            format!(
                "the partition epoch is {}, not {partition_epoch}",
                state.partition_epoch
            ),
        );
    }
    Ok(())
}

fn check_members(
    overlay: &Overlay,
    state: &PartitionState,
    leader: NodeId,
    members: &[IsrMember],
) -> Result<(), Refusal> {
    let mut seen = BTreeSet::new();
    for member in members {
        let broker = NodeId(member.broker);
        if !state.replicas.contains(&broker) || !seen.insert(broker) {
            return Err(Refusal::new(
                ErrorCode::InvalidRequest,
                format!("broker {broker} is not a replica of the partition or is named twice"),
            ));
        }
        let ineligible = |text: String| Err(Refusal::new(ErrorCode::IneligibleReplica, text));
        let Some(registered) = overlay.image().broker(broker).filter(|registered| !registered.fenced) else {
            return ineligible(format!("broker {broker} is fenced"));
        };
        if registered.in_controlled_shutdown && !state.isr.contains(&broker) {
            return ineligible(format!("broker {broker} is shutting down"));
        }
        if overlay.image().is_replica_offline(state, broker) {
            return ineligible(format!("the replica's directory on broker {broker} is offline"));
        }
        let epoch = BrokerEpoch(member.broker_epoch);
        if registered.epoch != epoch && !(broker == leader && epoch == BrokerEpoch::NONE) {
            return ineligible(format!("broker {broker} has epoch {}, not {epoch}", registered.epoch));
        }
    }
    if seen.is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "the new ISR is empty"));
    }
    Ok(())
}
