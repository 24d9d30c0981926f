//! One change of one partition: turns the requested changes into the complete new leadership and its record.
//!
//! The rules, in the order in which they are applied:
//! * **ISR**: the one that the caller asks for, without disqualified replicas, and without the demoted ones that it
//!   does not need.
//! * **Leader**: stays if it may. Otherwise the first replica in the ISR that may lead, then the first in the ELR, then
//!   (see [`Draft::elect_with_loss`]) one that may have lost records, then none. A demoted broker, or one with a
//!   full disk, leads only if no other ISR member can. An ELR member that has restarted must win a comparison of the logs.
//! * **ELR** (KIP-966): empty while the ISR has its minimum size. Below the minimum the high watermark does not move,
//!   so replicas that leave the ISR still hold every committed record and stay eligible, unless they are disqualified.
//! * **Epochs**: the leader epoch grows with each change of leader and whenever the leader is deposed, even if the same
//!   broker is elected again. It also grows when a replica is removed or a move changes the minimum ISR, so that the
//!   leader forgets what it knew of its followers. The partition epoch grows with every change.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, PartitionChange};
use klamm_metadata_records::{BadField, id_bytes, uuid};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{DirectoryId, LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};

use super::contenders::{settle_contenders, settle_doubt};
use super::moves::finish_if_ready;
use super::overlay::{Overlay, Why};
use super::recover::{awaits_moved_logs, awaits_unopened_log, has_missing_logs};
use crate::image::{Image, LastKnown, LogEnd, PartitionState, Reassignment, Topic, directory_bytes};
use crate::image::{furthest_log, furthest_reported_log};

/// How many former replicas a partition remembers from earlier moves. A forgotten broker keeps its log as a stray.
const FORMER_MAX: usize = 32;

/// The requested changes of one partition. A new draft changes nothing.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    /// The requested ISR.
    pub isr: Vec<NodeId>,
    /// Replicas that leave ISR and ELR because their logs may be incomplete. The log end is given if it may count in an
    /// election with loss.
    pub disqualified: BTreeMap<NodeId, Option<LogEnd>>,
    /// The leader is deposed. It may be elected again.
    pub depose: bool,
    /// This replica becomes the leader if it is in the ISR.
    pub prefer: Option<NodeId>,
    /// An operator's choice: this replica becomes the leader even if it lacks records.
    pub force: Option<NodeId>,
    /// `min.insync.replicas` was lowered: the high watermark may now pass the logs of ELR members, so the ELR is
    /// cleared. It is kept while the ISR is empty, because without a leader the high watermark does not move.
    pub empty_elr: bool,
    /// The new leader epoch must be higher than this one. Logs may hold epochs that restored metadata do not know.
    pub epoch_floor: LeaderEpoch,
    /// Raises the leader epoch even if the leader stays.
    pub new_epoch: bool,
    /// The new replicas, and the move that remains in progress.
    pub assignment: Option<(Vec<NodeId>, Option<Reassignment>)>,
    /// One per replica of the new assignment.
    pub directories: Vec<DirectoryId>,
    /// The metadata may have missed moves, so they no longer prove that a former replica's log can be deleted.
    pub forget_former: bool,
    /// A disqualified replica that joins the last known ELR although the metadata have never seen it in the ISR.
    pub candidate: Option<NodeId>,
    /// Replicas that become eligible if the ISR is below its minimum: they have recovered from an I/O error, or may have
    /// been in the ISR unknown to old metadata.
    pub recalled: Vec<NodeId>,
    /// Replaces or withdraws the log end that a replica has reported.
    pub reported: Option<(NodeId, Option<LogEnd>)>,
    /// Replicas that may lead only after a comparison of the logs.
    pub contenders: Vec<NodeId>,
    /// Logs that end before this leader epoch can no longer object to a truncation.
    pub loss_epoch: Option<LeaderEpoch>,
    /// The election no longer waits for the log ends of other replicas.
    pub reports_overdue: bool,
    /// An operator has just allowed unclean elections, which overrides the recovery hold for this change.
    pub unclean_requested: bool,
    /// Raises the partition epoch even if nothing else changes, so that requests with the old one are refused.
    pub settle: bool,
}

/// How the leader was elected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Elected {
    Clean(Option<NodeId>),
    Contender(NodeId, Cause),
    WithLoss(NodeId, Cause),
}

/// A finished change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Outcome {
    pub state: PartitionState,
    pub possible_loss: bool,
    /// The cause, if it comes from the election itself.
    pub cause: Option<Cause>,
}

impl Draft {
    pub fn new(old: &PartitionState) -> Draft {
        Draft {
            isr: old.isr.clone(),
            disqualified: BTreeMap::new(),
            depose: false,
            prefer: None,
            force: None,
            empty_elr: false,
            epoch_floor: LeaderEpoch::NONE,
            new_epoch: false,
            directories: old.directories.clone(),
            assignment: None,
            forget_former: false,
            candidate: None,
            recalled: Vec::new(),
            reported: None,
            contenders: Vec::new(),
            loss_epoch: old.loss_epoch,
            reports_overdue: false,
            unclean_requested: false,
            settle: false,
        }
    }

    /// Removes this broker from the ISR.
    pub fn leave_isr(&mut self, broker: NodeId) {
        self.isr.retain(|&member| member != broker);
    }

    /// Whether this broker may become the leader.
    fn may_lead(&self, image: &Image, new: &PartitionState, broker: NodeId) -> bool {
        image.may_replica_lead(new, broker) && !self.disqualified.contains_key(&broker)
    }

    /// The complete change; `None` if nothing changes and `settle` is not set.
    pub fn finish(&self, image: &Image, key: TopicPartition, topic: &Topic, old: &PartitionState) -> Option<Outcome> {
        let mut new = self.reassign(old);
        new.isr = self.isr.clone();
        new.isr
            .retain(|member| new.replicas.contains(member) && !self.disqualified.contains_key(member));
        // A companion's move may finish in the middle of the decision that takes a directory offline.
        let online = new
            .isr
            .iter()
            .filter(|&&member| !image.is_replica_offline(&new, member));
        new.isr = online.copied().collect();
        let min_isr = image.effective_min_isr(topic, &new);
        self.settle_elr(old, &mut new, min_isr);
        self.settle_reports(image, old, &mut new);
        settle_contenders(self, &mut new);
        let (leader, possible_loss, cause) = match self.elect(image, key, topic, &new) {
            Elected::Clean(leader) => (leader, false, None),
            Elected::Contender(leader, cause) => (Some(leader), false, Some(cause)),
            Elected::WithLoss(leader, cause) => (Some(leader), true, Some(cause)),
        };
        new.leader = leader;
        if possible_loss {
            // From now on the other logs are compared with this leader's, so older reports about them are void.
            new.isr = Vec::from_iter(leader);
            new.elr.clear();
            new.last_known_elr.clear();
        } else if let Some(leader) = leader.filter(|leader| !new.isr.contains(leader)) {
            new.isr.push(leader);
            self.settle_elr(old, &mut new, min_isr);
        }
        image.leave_out_demoted(&mut new, min_isr);
        settle_contenders(self, &mut new);
        if new.leader.is_some() && new.isr != old.isr {
            new.reported_logs.clear();
        }
        let removes = old.replicas.iter().any(|broker| !new.replicas.contains(broker));
        let changes_minimum = self.assignment.is_some() && min_isr != image.effective_min_isr(topic, old);
        let resets_leader = (removes && !is_planted(Bug::KeepEpochOnRemoval)) || changes_minimum;
        if new.leader != old.leader || resets_leader || self.new_epoch || (self.depose && old.leader.is_some()) {
            new.leader_epoch = old.leader_epoch.next();
        }
        if self.epoch_floor > old.leader_epoch {
            new.leader_epoch = self.epoch_floor.next();
        }
        let begins_loss = possible_loss && image.has_objections();
        new.loss_epoch = self.loss_epoch.max(begins_loss.then_some(new.leader_epoch));
        if new == *old && !self.settle {
            return None;
        }
        new.partition_epoch = old.partition_epoch.next();
        Some(Outcome {
            state: new,
            possible_loss,
            cause,
        })
    }

    /// The old state with the new replica lists.
    fn reassign(&self, old: &PartitionState) -> PartitionState {
        let mut new = old.clone();
        new.directories.clone_from(&self.directories);
        if let Some((replicas, lists)) = &self.assignment {
            let known = old.replicas.iter().chain(old.former.iter().take(FORMER_MAX));
            new.former = known.copied().filter(|broker| !replicas.contains(broker)).collect();
            new.replicas.clone_from(replicas);
            new.reassignment = lists.clone().map(Box::new);
        }
        if self.forget_former {
            new.former.clear();
        }
        new
    }

    fn settle_reports(&self, image: &Image, old: &PartitionState, new: &mut PartitionState) {
        let reporter = self.reported.map(|(broker, _)| broker);
        new.reported_logs.retain(|log| {
            let is_outdated = Some(log.broker) == reporter || self.disqualified.contains_key(&log.broker);
            new.isr == old.isr && new.replicas.contains(&log.broker) && !is_outdated
        });
        if let Some((broker, log_end @ Some(_))) = self.reported
            && image.has_log_reports()
        {
            new.reported_logs.push(LastKnown { broker, log_end });
            new.reported_logs.sort_by_key(|log| log.broker);
        }
    }

    fn settle_elr(&self, old: &PartitionState, new: &mut PartitionState, min_isr: usize) {
        new.elr.clear();
        new.last_known_elr.clear();
        let has_minimum = new.isr.len() >= min_isr && !is_planted(Bug::KeepEligibleAboveMinimum);
        if has_minimum || (self.empty_elr && !new.isr.is_empty()) {
            return;
        }
        for &member in old.elr.iter().chain(&old.isr).chain(&self.recalled) {
            let gone = new.isr.contains(&member) || new.elr.contains(&member);
            if !gone && !self.disqualified.contains_key(&member) {
                new.elr.push(member);
            }
        }
        for known in &old.last_known_elr {
            let log_end = match self.disqualified.get(&known.broker) {
                Some(&log_end) => log_end,
                None => known.log_end,
            };
            if !new.isr.contains(&known.broker) && !self.recalled.contains(&known.broker) {
                let broker = known.broker;
                new.last_known_elr.push(LastKnown { broker, log_end });
            }
        }
        for (&broker, &log_end) in &self.disqualified {
            let is_new_candidate =
                self.candidate == Some(broker) && old.last_known_elr.iter().all(|known| known.broker != broker);
            if old.isr.contains(&broker) || old.elr.contains(&broker) || is_new_candidate {
                new.last_known_elr.push(LastKnown { broker, log_end });
            }
        }
        // A removed replica deletes its log, so it must not be eligible if it is added again.
        if !is_planted(Bug::KeepRemovedEligible) {
            new.elr.retain(|member| new.replicas.contains(member));
            new.last_known_elr.retain(|known| new.replicas.contains(&known.broker));
        }
    }

    /// `new` still names the old leader.
    fn elect(&self, image: &Image, key: TopicPartition, topic: &Topic, new: &PartitionState) -> Elected {
        if let Some(chosen) = self.force {
            if new.contenders.contains(&chosen) && new.elr.contains(&chosen) {
                return Elected::Contender(chosen, Cause::UnverifiedElection);
            }
            if new.isr.contains(&chosen) || new.elr.contains(&chosen) {
                return Elected::Clean(Some(chosen));
            }
            return Elected::WithLoss(chosen, Cause::OperatorElection);
        }
        let in_isr = |broker: &NodeId| new.isr.contains(broker);
        if let Some(preferred) = self
            .prefer
            .filter(|broker| in_isr(broker) && self.may_lead(image, new, *broker))
        {
            return Elected::Clean(Some(preferred));
        }
        let stays = new.leader.filter(|leader| in_isr(leader) && !self.depose);
        let has_space = |broker: &NodeId| {
            in_isr(broker) && self.may_lead(image, new, *broker) && !image.is_replica_full(new, *broker)
        };
        let with_space = stays.iter().chain(&new.replicas).copied().filter(has_space);
        if let Some(leader) = with_space.min_by_key(|&broker| image.is_demoted(broker)) {
            return Elected::Clean(Some(leader));
        }
        if let Some(leader) = stays.filter(|&leader| self.may_lead(image, new, leader)) {
            return Elected::Clean(Some(leader));
        }
        let in_elr = |broker: &NodeId| new.elr.contains(broker) && !new.contenders.contains(broker);
        let mut may_lead = new
            .replicas
            .iter()
            .copied()
            .filter(|&broker| self.may_lead(image, new, broker));
        if let Some(leader) = may_lead.clone().find(in_isr).or_else(|| may_lead.find(in_elr)) {
            return Elected::Clean(Some(leader));
        }
        let anybody = new
            .replicas
            .iter()
            .copied()
            .find(|&broker| self.may_lead(image, new, broker));
        if let Some(leader) = anybody.filter(|_| is_planted(Bug::ElectAnybody)) {
            return Elected::Clean(Some(leader));
        }
        // A leader that is shutting down keeps leading while no other replica can take over.
        if stays.is_some_and(|leader| image.is_alive(leader)) {
            return Elected::Clean(stays);
        }
        match image.compare_logs(key, new) {
            None => self.elect_with_loss(image, topic, new),
            Some(found) if found.awaited.is_empty() && new.reported_logs.len() == 1 => {
                Elected::Clean(Some(found.winner))
            }
            Some(found) if found.awaited.is_empty() => Elected::Contender(found.winner, Cause::LogsCompared),
            Some(found) if self.reports_overdue => Elected::Contender(found.winner, Cause::UnverifiedElection),
            Some(_) => Elected::Clean(None),
        }
    }

    /// Called if no replica that may lead is sure to hold all committed records. If no replica is complete, the last
    /// members of ISR and ELR are all back, because each left by registering or by reporting damage. The one with the
    /// longest log then leads as soon as it is alive. A topic that allows unclean elections does not wait for that.
    fn elect_with_loss(&self, image: &Image, topic: &Topic, new: &PartitionState) -> Elected {
        let is_held = image.has_recovery_hold() && !self.unclean_requested;
        let awaits_brokers = is_held && (!image.unreported_brokers().is_empty() || awaits_unopened_log(image, new));
        if awaits_brokers || (image.has_recovery_hold() && awaits_moved_logs(new)) {
            return Elected::Clean(None);
        }
        let awaits_complete_log = new.replicas.iter().any(|&broker| new.is_complete(broker));
        let furthest = furthest_log(new, |broker| new.last_known_end(broker)).filter(|_| !awaits_complete_log);
        let records_of = |broker| new.last_known_end(broker).map(LogEnd::unendorsed);
        let is_as_long = |&broker: &NodeId| furthest.is_some_and(|holder| records_of(holder) == records_of(broker));
        let mut longest = new.replicas.iter().copied().filter(is_as_long);
        if let Some(leader) = longest.find(|&broker| image.may_replica_lead(new, broker)) {
            return Elected::WithLoss(leader, Cause::LastKnownElection);
        }
        // The holder of a moved log has just registered, and is about to be unfenced.
        if furthest.is_some_and(|leader| new.is_adding(leader)) && has_missing_logs(new) {
            return Elected::Clean(None);
        }
        let is_allowed =
            (image.allows_unclean_election(&topic.name) && !is_held) || is_planted(Bug::ElectUncleanUnasked);
        if is_allowed && let Some(leader) = self.unclean_leader(image, new) {
            return Elected::WithLoss(leader, Cause::UncleanElection);
        }
        Elected::Clean(None)
    }

    /// The live replica with the longest log. If no live replica's log counts (damaged, new, restored), only an operator
    /// may choose.
    fn unclean_leader(&self, image: &Image, new: &PartitionState) -> Option<NodeId> {
        let is_alive = |broker: NodeId| image.may_replica_lead(new, broker);
        let counts = |&broker: &NodeId| match new.last_known_elr.iter().find(|known| known.broker == broker) {
            Some(known) => is_alive(broker) && known.log_end.is_some_and(|end| !end.is_missing()),
            None => self.may_lead(image, new, broker),
        };
        // A replica that a move is adding may still be empty, so it comes last.
        let first = new.original().iter().copied().chain(new.adding()).find(counts)?;
        let mut live = new.replicas.iter().copied().filter(|&broker| is_alive(broker));
        let lacks_reports = live.clone().count() > 1 && live.any(|broker| new.reported_end(broker).is_none());
        let mut brokers = new.replicas.iter().filter_map(|&broker| image.broker(broker));
        let is_any_starting = brokers.any(|broker| broker.fenced && broker.cause == Cause::Registration);
        // An operator overrides a recovery hold for this one change.
        if (lacks_reports || is_any_starting)
            && image.has_log_reports()
            && !self.reports_overdue
            && !image.has_recovery_hold()
        {
            return None;
        }
        furthest_reported_log(new, is_alive).or(Some(first))
    }
}

/// The change that gives a group history the leader of its offsets, if one is needed. `key` is either companion.
fn follow_coordinator(image: &Image, key: TopicPartition) -> Option<(TopicPartition, Draft)> {
    let companion = image.companion(key)?;
    let (offsets, history) = if image.is_group_history(key) {
        (companion, key)
    } else {
        (key, companion)
    };
    let coordinator = image.partition(offsets.topic, offsets.partition)?.leader?;
    let state = image.partition(history.topic, history.partition)?;
    // A leader that has just been fenced is replaced later in the same decision, with the fence as the cause.
    let is_apart = state.leader.is_some_and(|leader| {
        leader != coordinator && image.is_alive(leader) && !image.is_replica_offline(state, leader)
    });
    let mut draft = Draft::new(state);
    draft.prefer = Some(coordinator);
    (is_apart && state.isr.contains(&coordinator) && image.may_replica_lead(state, coordinator))
        .then_some((history, draft))
}

/// The partition that a request names.
pub(super) fn read_partition(topic_id: &[u8], partition: i32) -> Result<TopicPartition, BadField> {
    Ok(TopicPartition {
        topic: TopicId(uuid("topic_id", topic_id)?),
        partition: PartitionId(partition),
    })
}

impl Overlay {
    /// Writes a draft's record, and the records of its consequences.
    pub(super) fn write_draft(&mut self, key: TopicPartition, draft: &Draft, why: Why<'_>) {
        self.write_change(key, draft, why);
        self.follow_up(key);
    }

    /// After any change of a partition, its move may be complete, and its companion may need another leader.
    pub(super) fn follow_up(&mut self, key: TopicPartition) {
        if self
            .image()
            .partition(key.topic, key.partition)
            .is_some_and(|state| state.is_moving())
        {
            finish_if_ready(self, key);
        }
        if let Some((history, draft)) = follow_coordinator(self.image(), key) {
            self.write_change(history, &draft, Why::new(Cause::CoordinatorMoved, ""));
        }
    }

    /// Finishes a draft and writes its record. Returns the outcome; `None` if there was nothing to write. The cause of
    /// an election with loss replaces the given one.
    pub(super) fn write_change(&mut self, key: TopicPartition, draft: &Draft, why: Why<'_>) -> Option<Outcome> {
        let topic = self.image().topic(key.topic)?;
        let old = topic.partition(key.partition)?;
        let mut outcome = draft.finish(self.image(), key, topic, old)?;
        settle_doubt(self, old, &mut outcome, why);
        let directories = if outcome.state.directories == old.directories {
            Vec::new()
        } else {
            directory_bytes(&outcome.state.directories)
        };
        let hides_loss = is_planted(Bug::HideSecondLoss) && {
            let history = self.image().partition_history(key.topic, key.partition);
            history.iter().any(|entry| entry.reason.cause == Cause::UncleanElection)
        };
        let change = PartitionChange {
            topic_id: id_bytes(key.topic.as_bytes()),
            partition: key.partition.0,
            leadership: Some(outcome.state.to_leadership()),
            directories,
            assignment: (!outcome.state.has_assignment_of(old)).then(|| outcome.state.to_assignment()),
            possible_loss: outcome.possible_loss && !hides_loss,
            decision: Some(self.decision(Why {
                cause: outcome.cause.unwrap_or(why.cause),
                ..why
            })),
        };
        self.write(Record::PartitionChange(change));
        Some(outcome)
    }

    /// All partitions that `wanted` selects. They are collected first, so that drafts can be written while iterating.
    pub(super) fn partitions_where(&self, wanted: impl Fn(&Topic, &PartitionState) -> bool) -> Vec<TopicPartition> {
        let picked = self
            .image()
            .partitions()
            .filter(|(topic, _, state)| wanted(topic, state));
        picked
            .map(|(topic, partition, _)| TopicPartition {
                topic: topic.id,
                partition,
            })
            .collect()
    }

    /// Changes one partition as `edit` asks, if the partition exists.
    pub(super) fn change(&mut self, key: TopicPartition, why: Why<'_>, edit: impl FnOnce(&mut Draft)) {
        if let Some(state) = self.image().partition(key.topic, key.partition) {
            let mut draft = Draft::new(state);
            edit(&mut draft);
            self.write_draft(key, &draft, why);
        }
    }
}
