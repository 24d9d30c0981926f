//! Compares the logs of a leaderless partition, because a restarted replica may be an old copy of itself.
//!
//! Every eligible replica should hold all committed records, so the longer of two eligible logs is complete even if one
//! of them is an old copy. Without a second eligible log, the other replicas serve as *witnesses*. A witness's later
//! epoch does not prove that it has all committed records, so it competes only once it has confirmed that its log
//! contains the eligible log.
//!
//! Logs are ranked by [`LogEnd::ranking_epoch`] first. An old copy that has led may have endorsed itself, so an
//! endorsement never wins against a log that is known to contain the endorsed log.
//!
//! Followers' objections cannot replace the comparison, because their stored high watermarks lag.

use klamm_metadata_records::metadata::Cause;
use klamm_types::{LeaderEpoch, NodeId, TopicPartition};

use super::{Image, LogEnd, PartitionState};
use crate::history::PartitionEntry;

/// No election waits for a witness that had been out of sync for this long when the partition lost its leader.
const WITNESS_AGE_MS_MAX: i64 = 10 * 60_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Comparison {
    /// The live contender with the longest log.
    pub winner: NodeId,
    /// The replicas that may have more committed records than the winner.
    pub awaited: Vec<NodeId>,
}

impl Image {
    /// Whether the partition has no leader only because logs are still to be compared.
    pub fn awaits_logs(&self, state: &PartitionState) -> bool {
        state.leader.is_none() && self.live_contender(state).is_some()
    }

    /// Says whose logs the election waits for, if it waits.
    pub fn explain_wait(&self, id: TopicPartition) -> Option<String> {
        let state = self
            .partition(id.topic, id.partition)
            .filter(|state| state.leader.is_none())?;
        let Comparison { winner, mut awaited } = self.compare_logs(id, state)?;
        awaited.sort();
        let noun = if awaited.len() == 1 { "broker" } else { "brokers" };
        let awaited: Vec<String> = awaited.iter().map(NodeId::to_string).collect();
        Some(format!(
            "broker {winner} may have restarted from an old copy, so the election waits up to {} ms to compare logs \
             with {noun} {}",
            self.election_wait_ms(),
            awaited.join(",")
        ))
    }

    /// `None` unless an eligible contender is alive.
    pub(crate) fn compare_logs(&self, id: TopicPartition, state: &PartitionState) -> Option<Comparison> {
        let first = self.live_contender(state)?;
        let history = self.partition_history(id.topic, id.partition);
        let deposal = history.iter().rfind(|entry| entry.before.leader.is_some());
        // After an objection, all eligible logs are copies of the doubted leader's log.
        let has_objection = deposal.is_some_and(|entry| entry.reason.cause == Cause::Objection);
        let eligible_reports = state
            .elr
            .iter()
            .filter_map(|&member| state.reported_end(member))
            .count();
        let has_second_opinion = eligible_reports > 1 && !has_objection;
        let counts = |broker: NodeId| state.elr.contains(&broker) || !has_second_opinion;
        let competes =
            |broker| counts(broker) && state.contenders.contains(&broker) && self.may_replica_lead(state, broker);
        let winner = furthest_log(state, |broker| {
            state.contending_end(broker).filter(|_| competes(broker))
        });
        let winner = winner.unwrap_or(first);
        let Some(longest) = state.contending_end(winner) else {
            return Some(Comparison {
                winner,
                awaited: vec![winner],
            });
        };
        let is_awaited = |&broker: &NodeId| match state.reported_end(broker) {
            Some(end) if state.elr.contains(&broker) => end.is_ahead_of(longest),
            Some(_) if competes(broker) => false,
            Some(end) => counts(broker) && state.follows_last_loss(end) && end.may_extend(longest),
            None if has_second_opinion || has_objection => false,
            None if state.is_complete(broker) => true,
            None => {
                let has_log = self.broker(broker).is_some() && !self.is_replica_offline(state, broker);
                has_log && was_recently_complete(&history, broker)
            }
        };
        let awaited = state.replicas.iter().copied().filter(is_awaited).collect();
        Some(Comparison { winner, awaited })
    }

    fn live_contender(&self, state: &PartitionState) -> Option<NodeId> {
        let mut contenders = state.contenders.iter().copied();
        contenders.find(|&broker| state.elr.contains(&broker) && self.may_replica_lead(state, broker))
    }
}

impl PartitionState {
    /// The end of the eligible log that this witness's longer log must contain before the witness competes.
    pub(super) fn end_to_confirm(&self, witness: NodeId) -> Option<LogEnd> {
        if self.contenders.is_empty() || self.contenders.contains(&witness) || self.elr.contains(&witness) {
            return None;
        }
        let own = self.reported_end(witness).filter(|&end| self.follows_last_loss(end))?;
        self.furthest_eligible_end()
            .filter(|&eligible| own.may_extend(eligible))
    }

    fn furthest_eligible_end(&self) -> Option<LogEnd> {
        self.reported_end(furthest_reported_log(self, |broker| self.elr.contains(&broker))?)
    }

    /// The end by which a contender is ranked. A witness shares the endorsement of the eligible log that it contains.
    fn contending_end(&self, contender: NodeId) -> Option<LogEnd> {
        let mut end = self.reported_end(contender)?;
        if !self.elr.contains(&contender)
            && let Some(eligible) = self.furthest_eligible_end()
            && end.unendorsed() > eligible.unendorsed()
        {
            end.ranking_epoch = end.ranking_epoch.max(eligible.ranking_epoch);
        }
        Some(end)
    }

    /// Whether a log with this end is free of records that the partition has given up.
    pub(crate) fn follows_last_loss(&self, end: LogEnd) -> bool {
        Some(end.ranking_epoch) >= self.loss_epoch
    }
}

impl LogEnd {
    /// A log whose records have all been deleted has no last epoch, so its offset counts, unless the other log is stale.
    fn is_ahead_of(self, other: LogEnd) -> bool {
        let is_stale = self.last_epoch != LeaderEpoch::NONE && self.ranking_epoch < other.ranking_epoch;
        if is_stale && other.last_epoch == LeaderEpoch::NONE {
            return false;
        }
        let is_emptied = self.last_epoch == LeaderEpoch::NONE || other.last_epoch == LeaderEpoch::NONE;
        if is_emptied || self.last_epoch == other.last_epoch {
            return self.end_offset > other.end_offset;
        }
        self > other
    }

    /// Whether this log may have committed records that the other log lacks, if the other log is an old copy.
    fn may_extend(self, other: LogEnd) -> bool {
        // An emptied log ranks by the epoch of a record, which an old copy cannot have given itself.
        let may_be_self_endorsed = other.last_epoch != LeaderEpoch::NONE;
        self.is_ahead_of(other) || (may_be_self_endorsed && self.unendorsed().is_ahead_of(other.unendorsed()))
    }
}

fn was_recently_complete(history: &[PartitionEntry], broker: NodeId) -> bool {
    let Some(deposal) = history.iter().rfind(|entry| entry.before.leader.is_some()) else {
        return false;
    };
    let is_recent = |entry: &&PartitionEntry| {
        !entry.possible_loss && deposal.reason.at.0.saturating_sub(entry.reason.at.0) < WITNESS_AGE_MS_MAX
    };
    let mut recent = history.iter().rev().take_while(is_recent);
    recent.any(|entry| entry.before.isr.contains(&broker) || entry.before.elr.contains(&broker))
}

/// The replica with the longest log, as it has reported or as it had when it registered.
pub(crate) fn furthest_reported_log(state: &PartitionState, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    furthest_log(state, |broker| {
        let end = state.reported_end(broker).or(state.last_known_end(broker));
        end.filter(|_| eligible(broker))
    })
}

/// The replica with the longest log; the first in the replica list if there is a tie.
pub(crate) fn furthest_log(state: &PartitionState, end_of: impl Fn(NodeId) -> Option<LogEnd>) -> Option<NodeId> {
    let logs = state
        .replicas
        .iter()
        .rev()
        .filter_map(|&replica| Some((end_of(replica)?, replica)));
    let logs = logs.filter(|(end, _)| !end.is_missing());
    let best = logs.clone().map(|(end, _)| end).max()?;
    // Of two logs whose last records have the same epoch, the longer one contains the other.
    let extensions = logs.clone().filter(|(end, _)| end.last_epoch == best.last_epoch);
    let (newest, holder) = extensions.max_by_key(|(end, _)| (end.end_offset, end.ranking_epoch))?;
    // A log whose records have all been deleted has no last epoch, but every offset below its end was committed.
    // Without an endorsement such a log loses a tie: a stale winner only revives deleted offsets, whereas a wrongly
    // emptied one would lose records.
    let emptied = logs.filter(|(end, _)| end.last_epoch == LeaderEpoch::NONE && end.end_offset > newest.end_offset);
    Some(emptied.max_by_key(|(end, _)| *end).map_or(holder, |(_, broker)| broker))
}
