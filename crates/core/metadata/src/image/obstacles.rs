//! Explains why a partition refuses writes with `acks=all`. A mirror's refusal is intended, and does not count.

use klamm_metadata_records::metadata::Cause;
use klamm_types::{NodeId, PartitionId, TopicPartition};

use super::{Image, LogEnd, PartitionState, Topic};
use crate::history::PartitionEntry;

const FREE_SPACE: &str = "free space on the full disk";
const AWAIT_LOGS: &str = "start the brokers that are down, or wait for the unverified election; a lower \
                          klamm.election.wait.ms ends the wait sooner";
const ACCEPT_LOSS: &str = "if no complete replica can return, accept the loss with an unclean election: \
                           `kafka-leader-election.sh --election-type unclean`";

/// The texts name no partition, so that equal obstacles can be grouped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteObstacle {
    pub cause: String,
    pub advice: String,
}

impl Image {
    pub fn write_obstacle(&self, topic: &Topic, partition: PartitionId) -> Option<WriteObstacle> {
        let state = topic.partition(partition)?;
        if let Some(wait) = self.explain_wait(TopicPartition {
            topic: topic.id,
            partition,
        }) {
            return Some(WriteObstacle {
                cause: format!("no leader; {wait}"),
                advice: AWAIT_LOGS.to_owned(),
            });
        }
        let minimum = self.effective_min_isr(topic, state);
        let symptom = match state.leader {
            None => "no leader".to_owned(),
            Some(leader) if self.is_replica_full(state, leader) => {
                return Some(WriteObstacle {
                    cause: format!("the disk of leader {leader} is full"),
                    advice: FREE_SPACE.to_owned(),
                });
            }
            Some(_) if state.isr.len() >= minimum => return None,
            Some(_) => format!("{} in sync, but min.insync.replicas is {minimum}", state.isr.len()),
        };
        let history = self.partition_history(topic.id, partition);
        let mut missing = state.replicas.clone();
        missing.retain(|broker| !state.isr.contains(broker));
        missing.sort();
        let (mut causes, mut steps) = (vec![symptom], Vec::new());
        for broker in missing {
            let (cause, step) = self.absence(state, &history, broker);
            causes.push(cause);
            if !steps.contains(&step) {
                steps.push(step);
            }
        }
        // A step that loses records comes last.
        steps.sort_by_key(|&step| step == ACCEPT_LOSS);
        Some(WriteObstacle {
            cause: causes.join("; "),
            advice: steps.join("; "),
        })
    }

    /// Why a replica is not in sync, and what helps.
    fn absence(&self, state: &PartitionState, history: &[PartitionEntry], broker: NodeId) -> (String, &'static str) {
        let mut reasons = history
            .iter()
            .rev()
            .take_while(|entry| !entry.after.isr.contains(&broker))
            .map(|entry| &entry.reason);
        let reason = reasons.find(|reason| reason.broker == Some(broker));
        let evidence = |cause| Some(&reason.filter(|reason| reason.cause == cause)?.evidence);
        let is_stopped = matches!(state.last_known_end(broker), Some(LogEnd::STOPPED | LogEnd::OFFLINE));
        let stop = evidence(Cause::ReplicaStopped);
        if !self.may_lead(broker) {
            (format!("broker {broker} is down"), "start the brokers that are down")
        } else if self.is_replica_offline(state, broker) {
            (
                format!("the replica's data directory on broker {broker} is offline"),
                "repair the offline disk and restart its broker",
            )
        } else if is_stopped || (stop.is_some() && state.reported_end(broker).is_none()) {
            (
                format!(
                    "the replica on broker {broker} has stopped ({})",
                    stop.map_or("I/O error", String::as_str)
                ),
                "fix the error in the broker's log, and the stopped replica recovers by itself",
            )
        } else if self.is_replica_full(state, broker) && state.leader.is_some() {
            (format!("the disk of broker {broker} is full"), FREE_SPACE)
        } else if self.is_replica_demoted(state, broker) && state.leader.is_some() {
            (
                format!("broker {broker} is demoted, and has not caught up yet"),
                "wait until the demoted broker has caught up",
            )
        } else if let Some(leader) = state.leader {
            let trouble = if state.reported_end(broker).is_some() {
                "cannot reach"
            } else {
                "lags behind or cannot reach"
            };
            (
                format!("broker {broker} is running but {trouble} leader {leader}"),
                "check the firewall and MTU of the leader's gRPC port, and the followers' disks",
            )
        } else if let Some(damage) = evidence(Cause::Damage) {
            (
                format!("the replica on broker {broker} is damaged ({damage})"),
                ACCEPT_LOSS,
            )
        } else if self.has_recovery_hold() {
            (
                format!("broker {broker} waits for the other logs after a quorum recovery"),
                "finish the quorum recovery",
            )
        } else {
            (format!("broker {broker} may lack committed records"), ACCEPT_LOSS)
        }
    }
}
