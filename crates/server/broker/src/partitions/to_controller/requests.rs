//! Requests from partitions to the controller, collected until they are sent.
//!
//! At most one request of each kind waits for each partition: a newer one replaces it, so the queue is bounded by the
//! number of partitions. The caller that takes the requests has to reach the controller; the cores repeat requests that
//! got no answer.

use std::collections::HashMap;

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::Leadership;
use klamm_metadata_records::requests::{
    AlterPartition as AlterMessage, AlterPartitionReply, AlterPartitionRequest, AlterPartitionResult, DamagedReplica,
    IsrMember, LogReport as LogMessage, ReportDamageRequest,
};
use klamm_replication::{AlterOutcome, AlterPartition, IoFault, LogFinding, LogReport, ReplaceReason};
use klamm_types::{
    BrokerEpoch, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionEpoch, PartitionId, TopicId, TopicPartition,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// A leader asks to be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplaceRequest {
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The ISR without this broker, which is what the controller is asked for.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    pub reason: ReplaceReason,
}

/// All requests that partitions have for the controller at one time.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ControllerRequests {
    pub alter: HashMap<TopicPartition, AlterPartition>,
    pub replace: HashMap<TopicPartition, ReplaceRequest>,
    pub damage: HashMap<TopicPartition, Damage>,
    pub logs: HashMap<TopicPartition, LogReport>,
}

/// Why a replica must no longer be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    /// Its log is damaged from this offset on.
    From(Offset),
    /// Its log was lost with a data directory.
    Disk,
    /// An I/O error has stopped it. Its log may be whole.
    Stopped(IoFault),
}

impl ControllerRequests {
    pub fn is_empty(&self) -> bool {
        self.alter.is_empty() && self.replace.is_empty() && self.damage.is_empty() && self.logs.is_empty()
    }

    /// One request with all ISR changes, including those by which leaders ask to be replaced; `None` if there are none.
    pub fn alter_request(&self, node: NodeId, broker_epoch: BrokerEpoch) -> Option<AlterPartitionRequest> {
        let proposals = self.alter.iter().map(|(partition, alter)| AlterMessage {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            leader_epoch: alter.leader_epoch.0,
            partition_epoch: alter.partition_epoch.0,
            new_isr: members(&alter.isr),
            lost_data: alter.lost_data.iter().map(|node| node.0).collect(),
        });
        let replacements = self
            .replace
            .iter()
            .filter(|(partition, _)| !self.alter.contains_key(partition));
        let replacements = replacements.map(|(partition, request)| AlterMessage {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            leader_epoch: request.leader_epoch.0,
            partition_epoch: request.partition_epoch.0,
            new_isr: members(&request.isr),
            lost_data: Vec::new(),
        });
        let partitions: Vec<_> = proposals.chain(replacements).collect();
        (!partitions.is_empty()).then_some(AlterPartitionRequest {
            broker: node.0,
            broker_epoch: broker_epoch.0,
            partitions,
        })
    }

    /// The reports of damage and of log ends; `None` if there are none.
    pub fn damage_request(&self, node: NodeId, broker_epoch: BrokerEpoch) -> Option<ReportDamageRequest> {
        let replicas: Vec<_> = self.damage.iter().map(damaged_replica).collect();
        (!replicas.is_empty() || !self.logs.is_empty()).then_some(ReportDamageRequest {
            broker: node.0,
            broker_epoch: broker_epoch.0,
            replicas,
            failed_directories: Vec::new(),
            logs: self.logs.iter().map(log_message).collect(),
        })
    }

    /// The outcome of each proposal. A partition that is missing in the reply was not decided.
    pub fn outcomes(&self, answer: AlterAnswer<'_>) -> Vec<(TopicPartition, AlterPartition, AlterOutcome)> {
        let results = match answer {
            AlterAnswer::Reply(reply) => reply.partitions.iter().filter_map(keyed).collect(),
            AlterAnswer::NotSent | AlterAnswer::Unknown => HashMap::new(),
        };
        let outcome = |partition: &TopicPartition, alter: &AlterPartition| match answer {
            AlterAnswer::NotSent => AlterOutcome::NotDecided,
            AlterAnswer::Unknown => AlterOutcome::Unknown,
            AlterAnswer::Reply(reply) => outcome_of(reply, results.get(partition).copied(), alter),
        };
        self.alter
            .iter()
            .map(|(partition, alter)| (*partition, alter.clone(), outcome(partition, alter)))
            .collect()
    }
}

/// How a request for ISR changes ended.
#[derive(Clone, Copy, Debug)]
pub enum AlterAnswer<'a> {
    /// The request certainly had no effect.
    NotSent,
    /// The request may have had an effect.
    Unknown,
    Reply(&'a AlterPartitionReply),
}

fn members(isr: &[(NodeId, BrokerEpoch)]) -> Vec<IsrMember> {
    isr.iter()
        .map(|(node, epoch)| IsrMember {
            broker: node.0,
            broker_epoch: epoch.0,
        })
        .collect()
}

fn damaged_replica((partition, damage): (&TopicPartition, &Damage)) -> DamagedReplica {
    DamagedReplica {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        reason: match damage {
            Damage::From(from) => format!("the log is damaged from offset {from} on"),
            Damage::Disk => "the disk has failed".to_owned(),
            Damage::Stopped(fault) => fault.to_string(),
        },
        stopped: matches!(damage, Damage::Stopped(_)),
        ..Default::default()
    }
}

fn log_message((partition, report): (&TopicPartition, &LogReport)) -> LogMessage {
    LogMessage {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        leader_epoch: report.leader_epoch.0,
        last_epoch: report.last_epoch.0,
        endorsed_epoch: report.endorsed_epoch.map(|epoch| epoch.0),
        log_end_offset: report.end.0,
        overdue: report.is_overdue,
        contains_eligible_log: report.finding == Some(LogFinding::ContainsEligibleLog),
        objects: report.finding == Some(LogFinding::LeaderLacksRecords),
    }
}

fn keyed(result: &AlterPartitionResult) -> Option<(TopicPartition, &AlterPartitionResult)> {
    let (topic, partition) = (TopicId::from_slice(&result.topic_id)?, PartitionId(result.partition));
    Some((TopicPartition { topic, partition }, result))
}

fn outcome_of(
    reply: &AlterPartitionReply,
    result: Option<&AlterPartitionResult>,
    alter: &AlterPartition,
) -> AlterOutcome {
    if let Some(error) = error_of(reply.error_code) {
        return AlterOutcome::Refused { error };
    }
    let Some(result) = result else {
        return AlterOutcome::NotDecided;
    };
    match error_of(result.error_code) {
        None => committed(result.leadership.as_ref(), alter),
        Some(ErrorCode::IneligibleReplica) => AlterOutcome::Ineligible,
        Some(ErrorCode::InvalidUpdateVersion) => AlterOutcome::StalePartitionEpoch,
        Some(ErrorCode::FencedLeaderEpoch | ErrorCode::NewLeaderElected | ErrorCode::NotLeaderOrFollower) => {
            AlterOutcome::Fenced
        }
        Some(ErrorCode::NotController) => AlterOutcome::NotDecided,
        Some(ErrorCode::RequestTimedOut) => AlterOutcome::Unknown,
        Some(error) => AlterOutcome::Refused { error },
    }
}

fn committed(leadership: Option<&Leadership>, alter: &AlterPartition) -> AlterOutcome {
    match leadership {
        Some(leadership) => AlterOutcome::Committed {
            partition_epoch: PartitionEpoch(leadership.partition_epoch),
        },
        // The reply does not say which partition epoch was committed; the metadata stream will correct it.
        None => AlterOutcome::Committed {
            partition_epoch: alter.partition_epoch.next(),
        },
    }
}

/// The error for a code, or `None` for success. Unknown codes become `UnknownServerError`.
fn error_of(code: i32) -> Option<ErrorCode> {
    let error = i16::try_from(code)
        .ok()
        .and_then(ErrorCode::from_code)
        .unwrap_or(ErrorCode::UnknownServerError);
    error.is_error().then_some(error)
}

/// The requests that wait to be sent.
#[derive(Debug, Default)]
pub struct PendingRequests {
    requests: Mutex<ControllerRequests>,
    changed: Notify,
}

impl PendingRequests {
    /// Adds a proposal. Returns the one that it replaces, if any, which was never sent.
    pub fn alter(&self, partition: TopicPartition, alter: AlterPartition) -> Option<AlterPartition> {
        let replaced = self.requests.lock().alter.insert(partition, alter);
        self.changed.notify_one();
        replaced
    }

    pub fn replace(&self, partition: TopicPartition, request: ReplaceRequest) {
        self.requests.lock().replace.insert(partition, request);
        self.changed.notify_one();
    }

    pub fn damage(&self, partition: TopicPartition, damage: Damage) {
        let mut requests = self.requests.lock();
        requests.logs.remove(&partition);
        requests.damage.insert(partition, damage);
        self.changed.notify_one();
    }

    pub fn log(&self, partition: TopicPartition, report: LogReport) {
        self.requests.lock().logs.insert(partition, report);
        self.changed.notify_one();
    }

    /// Waits until there are requests, and takes all of them.
    pub async fn next(&self) -> ControllerRequests {
        loop {
            let requests = std::mem::take(&mut *self.requests.lock());
            if !requests.is_empty() {
                return requests;
            }
            self.changed.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use klamm_replication::AlterAttempt;

    use super::*;
    use crate::api::topic_partition;

    fn partition(number: i32) -> TopicPartition {
        topic_partition(TopicId::from_u128(1), number)
    }

    fn alter(attempt: u64) -> AlterPartition {
        AlterPartition {
            attempt: AlterAttempt(attempt),
            leader_epoch: LeaderEpoch(3),
            partition_epoch: PartitionEpoch(7),
            isr: vec![(NodeId(1), BrokerEpoch(11))],
            lost_data: Vec::new(),
        }
    }

    fn result(number: i32, error: ErrorCode, leadership: Option<Leadership>) -> AlterPartitionResult {
        AlterPartitionResult {
            topic_id: id_bytes(partition(number).topic.as_bytes()),
            partition: number,
            error_code: i32::from(error.code()),
            error_message: String::new(),
            leadership,
        }
    }

    #[tokio::test]
    async fn a_newer_proposal_replaces_the_one_that_waits() {
        let requests = PendingRequests::default();
        assert_eq!(requests.alter(partition(0), alter(1)), None);
        assert_eq!(requests.alter(partition(0), alter(2)), Some(alter(1)));
        requests.damage(partition(1), Damage::Disk);
        let taken = requests.next().await;
        assert_eq!(taken.alter, HashMap::from([(partition(0), alter(2))]));
        assert_eq!(taken.damage, HashMap::from([(partition(1), Damage::Disk)]));
        assert!(futures_util::poll!(std::pin::pin!(requests.next())).is_pending());
    }

    #[test]
    fn replies_become_outcomes() {
        let requests = ControllerRequests {
            alter: (0..5).map(|number| (partition(number), alter(1))).collect(),
            ..ControllerRequests::default()
        };
        let leadership = Leadership {
            partition_epoch: 8,
            ..Leadership::default()
        };
        let reply = AlterPartitionReply {
            partitions: vec![
                result(0, ErrorCode::None, Some(leadership)),
                result(1, ErrorCode::IneligibleReplica, None),
                result(2, ErrorCode::InvalidUpdateVersion, None),
                result(3, ErrorCode::FencedLeaderEpoch, None),
            ],
            ..AlterPartitionReply::default()
        };
        let mut outcomes = requests.outcomes(AlterAnswer::Reply(&reply));
        outcomes.sort_by_key(|(partition, ..)| *partition);
        let outcomes: Vec<AlterOutcome> = outcomes.into_iter().map(|(_, _, outcome)| outcome).collect();
        assert_eq!(
            outcomes,
            [
                AlterOutcome::Committed {
                    partition_epoch: PartitionEpoch(8)
                },
                AlterOutcome::Ineligible,
                AlterOutcome::StalePartitionEpoch,
                AlterOutcome::Fenced,
                AlterOutcome::NotDecided,
            ]
        );
        let unknown = requests.outcomes(AlterAnswer::Unknown);
        assert!(unknown.iter().all(|(_, _, outcome)| *outcome == AlterOutcome::Unknown));
    }
}
