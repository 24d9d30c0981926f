//! Which replicas owe the controller a report of their logs. Brokers and the controller derive this from the same
//! image, so a lost report is simply sent again.

use klamm_types::NodeId;

use super::{Image, LogEnd, PartitionState, Topic};
use crate::feature::{INTEGRITY_LEVEL, LOG_REPORTS_LEVEL};

/// Why the controller wants to know where a replica's log ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogRequest {
    /// The replica has stopped, and counts again once it reports a recovered log.
    Recovery,
    /// The partition has no leader, and the next election may compare the logs.
    Election,
    /// The leader has lost all followers. This eligible replica reports only if it gets no records from the leader.
    Takeover,
    /// This replica is not eligible, but may lead if it confirms that its log contains the log with this end.
    Confirmation(LogEnd),
}

impl Image {
    pub fn has_log_reports(&self) -> bool {
        self.metadata_level() >= LOG_REPORTS_LEVEL
    }

    /// Whether the controller answers a follower that refuses to truncate committed records.
    pub fn has_objections(&self) -> bool {
        self.metadata_level() >= INTEGRITY_LEVEL
    }

    /// Whether every broker stores and reports the endorsements of its logs.
    pub fn has_endorsements(&self) -> bool {
        self.metadata_level() >= INTEGRITY_LEVEL
    }

    pub fn log_request(&self, topic: &Topic, state: &PartitionState, broker: NodeId) -> Option<LogRequest> {
        if state.isr.contains(&broker) || !state.replicas.contains(&broker) || self.is_replica_offline(state, broker) {
            return None;
        }
        if matches!(state.last_known_end(broker), Some(LogEnd::STOPPED | LogEnd::OFFLINE)) {
            return Some(LogRequest::Recovery);
        }
        if !self.has_log_reports() || !self.may_lead(broker) {
            return None;
        }
        let has_reported = state.reported_end(broker).is_some();
        if state.leader.is_some() {
            let may_take_over = state.isr.len() == 1 && state.elr.contains(&broker);
            return (may_take_over && !has_reported).then_some(LogRequest::Takeover);
        }
        if let Some(end) = state.end_to_confirm(broker) {
            return Some(LogRequest::Confirmation(end));
        }
        // An unclean election waits for silent replicas until a repeated report is overdue.
        (!has_reported || self.allows_unclean_election(&topic.name)).then_some(LogRequest::Election)
    }
}

impl PartitionState {
    /// Whether an I/O error has stopped this replica while it held every committed record.
    pub fn is_stopped(&self, broker: NodeId) -> bool {
        self.last_known_end(broker) == Some(LogEnd::STOPPED)
    }

    /// Whether this replica counts as holding every committed record.
    pub fn is_complete(&self, broker: NodeId) -> bool {
        self.isr.contains(&broker) || self.elr.contains(&broker) || self.is_stopped(broker)
    }

    pub fn reported_end(&self, broker: NodeId) -> Option<LogEnd> {
        self.reported_logs.iter().find(|log| log.broker == broker)?.log_end
    }
}
