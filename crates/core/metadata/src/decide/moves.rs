//! Moves of partitions between brokers (KIP-455).
//!
//! ```text
//!   at rest ── start ──► moving ── the new replicas and the target's minimum are in sync ──► at rest on the target
//!      ▲                 │  ▲  │
//!      └──── cancel ─────┘  └──┘ another target
//! ```
//! No step removes a replica that the minimum ISR needs. A partition and its [companion](Image::companion) take every
//! step together. The brokers copy and delete the logs.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::node_ids;
use klamm_metadata_records::requests::{
    AlterReassignmentsReply, AlterReassignmentsRequest, PartitionReassignment, PartitionResult,
};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, NodeId, TopicId, TopicPartition};

use super::elections::result;
use super::leadership::{Draft, read_partition};
use super::overlay::{Overlay, Refusal, Why, error_fields, repeated};
use super::placement::{check_replicas, pick_directory};
use super::targets;
use crate::config::min_isr_for;
use crate::image::{Image, PartitionState, Reassignment};

const REQUESTED: &str = "requested by a client";

pub(super) fn alter_reassignments(
    overlay: &mut Overlay,
    request: &AlterReassignmentsRequest,
) -> AlterReassignmentsReply {
    let checked = check_level(overlay.image());
    let (error_code, error_message) = error_fields(&checked);
    AlterReassignmentsReply {
        error_code,
        error_message,
        partitions: checked.map(|()| alter_all(overlay, request)).unwrap_or_default(),
    }
}

/// If the request names both companions, the entry for `__consumer_offsets` decides for both.
fn alter_all(overlay: &mut Overlay, request: &AlterReassignmentsRequest) -> Vec<PartitionResult> {
    let key_of = |asked: &PartitionReassignment| read_partition(&asked.topic_id, asked.partition);
    let entries = request
        .partitions
        .iter()
        .filter_map(|asked| Some((key_of(asked).ok()?, asked)));
    let twice = repeated(entries.clone().map(|(key, _)| key));
    let entries: BTreeMap<_, _> = entries.collect();
    let mut outcomes = BTreeMap::new();
    let mut results = Vec::with_capacity(request.partitions.len());
    for asked in &request.partitions {
        let outcome = key_of(asked).map_err(Refusal::from).and_then(|key| {
            let offsets = overlay
                .image()
                .companion(key)
                .filter(|_| overlay.image().is_group_history(key));
            let key = offsets.filter(|offsets| entries.contains_key(offsets)).unwrap_or(key);
            if twice.contains(&key) {
                return Err(Refusal::new(
                    ErrorCode::InvalidRequest,
                    "the partition is named twice in the request",
                ));
            }
            let decide = || alter_one(overlay, key, entries[&key], request);
            outcomes.entry(key).or_insert_with(decide).clone()
        });
        results.push(result(asked.topic_id.clone(), asked.partition, &outcome));
    }
    results
}

fn alter_one(
    overlay: &mut Overlay,
    key: TopicPartition,
    asked: &PartitionReassignment,
    request: &AlterReassignmentsRequest,
) -> Result<(), Refusal> {
    let state = Subject::find(overlay.image(), key)?.state;
    if asked.cancel {
        let was_cancelled = request.again && !state.is_moving();
        return if was_cancelled {
            Ok(())
        } else {
            cancel_move(overlay, key, REQUESTED)
        };
    }
    let target = node_ids(&asked.replicas);
    let (before, after) = (state.target().len(), target.len());
    if request.keep_replication_factor && before != after {
        check_replicas(overlay.image(), &target, &state.replicas)?;
        let text = format!("The replication factor is changed from {before} to {after}");
        return Err(Refusal::new(ErrorCode::InvalidReplicationFactor, text));
    }
    start_move(overlay, key, &target, REQUESTED)
}

fn check_level(image: &Image) -> Result<(), Refusal> {
    let lacking = image.lacks_operations("partition reassignments");
    lacking.map_or(Ok(()), |text| Err(Refusal::new(ErrorCode::UnsupportedVersion, text)))
}

/// Starts a move, or gives the current move another target. Repeating a call changes nothing.
pub(crate) fn start_move(
    overlay: &mut Overlay,
    key: TopicPartition,
    target: &[NodeId],
    evidence: &str,
) -> Result<(), Refusal> {
    check_level(overlay.image())?;
    let named = Subject::find(overlay.image(), key)?;
    check_replicas(overlay.image(), target, &named.state.replicas)?;
    if target.len() < named.state.target().len() {
        targets::waive(overlay, key, target.len());
    }
    set_target(overlay, key, target, evidence);
    Ok(())
}

/// Gives a new group history topic the leaders and the moves that `__consumer_offsets` has by now.
pub(super) fn join_offsets(overlay: &mut Overlay, history: TopicId) {
    for key in overlay.partitions_where(|topic, _| topic.id == history) {
        let image = overlay.image();
        let offsets = image.companion(key).and_then(|key| Subject::find(image, key).ok());
        match offsets.filter(|_| image.has_operations()) {
            Some(offsets) => set_target(overlay, key, offsets.state.target(), "the group's offsets have moved"),
            None => overlay.follow_up(key),
        }
    }
}

fn set_target(overlay: &mut Overlay, key: TopicPartition, target: &[NodeId], evidence: &str) {
    for subject in Subject::with_companion(overlay.image(), key) {
        if subject.state.target() == target {
            continue;
        }
        let lists = Reassignment {
            original: subject.state.original().to_vec(),
            target: target.to_vec(),
        };
        let mut replicas = union(target, &lists.original);
        if !subject.can_shrink_to(overlay.image(), &replicas) {
            let needed = subject
                .state
                .adding()
                .filter(|&broker| subject.may_have_all_records(overlay.image(), broker));
            replicas = union(&replicas, &needed.collect::<Vec<_>>());
        }
        subject.assign(overlay, replicas, Some(lists), Why::new(Cause::MoveStarted, evidence));
    }
    overlay.follow_up(key);
}

/// Restores the replicas that the partition had before its move.
pub(crate) fn cancel_move(overlay: &mut Overlay, key: TopicPartition, evidence: &str) -> Result<(), Refusal> {
    let image = overlay.image();
    if !Subject::find(image, key)?.state.is_moving() {
        return Err(Refusal::new(ErrorCode::NoReassignmentInProgress, ""));
    }
    let subjects = Subject::with_companion(image, key);
    if !subjects
        .iter()
        .all(|subject| subject.can_shrink_to(image, subject.state.original()))
    {
        let text = "The reassignment cannot be cancelled, because too few of the original replicas are in sync. Wait \
                    until they have caught up, or reassign the partition to other brokers.";
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
    }
    for subject in subjects {
        let original = subject.state.original().to_vec();
        subject.assign(overlay, original, None, Why::new(Cause::MoveCancelled, evidence));
    }
    overlay.follow_up(key);
    Ok(())
}

/// Finishes the partition's move if the target can take over.
pub(super) fn finish_if_ready(overlay: &mut Overlay, key: TopicPartition) {
    let mut subjects = Subject::with_companion(overlay.image(), key);
    if let Some(target) = common_target(overlay.image(), &subjects) {
        return set_target(overlay, key, &target, "the group's offsets have moved");
    }
    subjects.retain(|subject| subject.state.is_moving());
    if subjects.iter().all(|subject| subject.can_finish(overlay.image())) {
        for subject in subjects {
            let target = subject.state.target().to_vec();
            subject.assign(overlay, target, None, Why::new(Cause::MoveFinished, ""));
        }
    }
}

/// A quorum recovery aims each companion at its own longest logs. Once the offsets have a leader, their target wins.
fn common_target(image: &Image, companions: &[Subject]) -> Option<Vec<NodeId>> {
    let offsets = companions.iter().find(|subject| !image.is_group_history(subject.key))?;
    let target = offsets.state.target();
    let are_apart = companions.iter().any(|subject| subject.state.target() != target);
    (are_apart && offsets.state.leader.is_some()).then(|| target.to_vec())
}

fn union(first: &[NodeId], second: &[NodeId]) -> Vec<NodeId> {
    let others = second.iter().filter(|broker| !first.contains(broker));
    first.iter().chain(others).copied().collect()
}

/// A partition before one step of its move.
struct Subject {
    key: TopicPartition,
    state: Arc<PartitionState>,
    min_insync_replicas: i32,
}

impl Subject {
    fn find(image: &Image, key: TopicPartition) -> Result<Subject, Refusal> {
        let unknown = || Refusal::new(ErrorCode::UnknownTopicOrPartition, "");
        let topic = image.topic(key.topic).ok_or_else(unknown)?;
        Ok(Subject {
            key,
            state: Arc::clone(topic.partition(key.partition).ok_or_else(unknown)?),
            min_insync_replicas: image.min_insync_replicas(&topic.name),
        })
    }

    fn with_companion(image: &Image, key: TopicPartition) -> Vec<Subject> {
        let keys = [key].into_iter().chain(image.companion(key));
        keys.filter_map(|key| Subject::find(image, key).ok()).collect()
    }

    /// A dead replica that is in both lists does not hold up the move (KAFKA-19975).
    fn can_finish(&self, image: &Image) -> bool {
        let (state, target) = (&self.state, self.state.target());
        let mut added = target.iter().copied().filter(|&broker| state.is_adding(broker));
        if added.clone().next().is_none() && target.len() == state.replication_factor() {
            // At most the order changes.
            return self.can_shrink_to(image, target);
        }
        let minimum = if is_planted(Bug::FinishBelowMinimum) {
            1
        } else {
            min_isr_for(self.min_insync_replicas, target)
        };
        added.all(|broker| self.is_in_sync(image, broker)) && self.can_serve(image, target, minimum)
    }

    /// Whether the partition can lose all other replicas while its minimum ISR stays the same.
    fn can_shrink_to(&self, image: &Image, kept: &[NodeId]) -> bool {
        let state = &self.state;
        let minimum = state.min_isr(self.min_insync_replicas);
        let mut dropped = state.replicas.iter().copied().filter(|broker| !kept.contains(broker));
        if dropped.clone().any(|broker| state.isr.contains(&broker)) {
            return self.can_serve(image, kept, minimum);
        }
        let complete = state
            .isr
            .iter()
            .chain(&state.elr)
            .filter(|broker| kept.contains(broker));
        // After a recovery, the ELR only lists the replicas that have yet to report.
        let complete = complete.filter(|&&broker| !image.awaits_registration(broker));
        complete.count() >= minimum || !dropped.any(|broker| self.may_have_all_records(image, broker))
    }

    fn can_serve(&self, image: &Image, replicas: &[NodeId], minimum: usize) -> bool {
        let mut in_sync = replicas
            .iter()
            .copied()
            .filter(|&broker| self.is_in_sync(image, broker));
        in_sync.clone().count() >= minimum && in_sync.any(|broker| image.may_lead(broker))
    }

    /// In the middle of a decision, a companion's ISR may still list a replica that has just been lost.
    fn is_in_sync(&self, image: &Image, broker: NodeId) -> bool {
        self.state.isr.contains(&broker) && image.is_alive(broker) && !image.is_replica_offline(&self.state, broker)
    }

    fn may_have_all_records(&self, image: &Image, broker: NodeId) -> bool {
        let state = &self.state;
        let is_last_known = state.last_known_elr.iter().any(|known| known.broker == broker);
        // After a recovery, only the leader is known to be complete, and a new replica may hold the second copy.
        let lacks_known_copies = state.isr.len() + state.elr.len() < state.min_isr(self.min_insync_replicas);
        let is_unproven = match state.leader {
            Some(_) => lacks_known_copies && state.is_adding(broker) && !is_planted(Bug::CancelUnprovenMove),
            None => is_last_known || image.awaits_registration(broker),
        };
        state.is_complete(broker) || is_unproven
    }

    fn assign(&self, overlay: &mut Overlay, replicas: Vec<NodeId>, lists: Option<Reassignment>, why: Why<'_>) {
        let mut draft = Draft::new(&self.state);
        let directory = |&broker| {
            let target = overlay.image().directory_target(self.key, broker);
            self.state
                .directory_of(broker)
                .or(target.map(|target| target.directory))
                .unwrap_or_else(|| pick_directory(overlay, broker))
        };
        draft.directories = replicas.iter().map(directory).collect();
        draft.assignment = Some((replicas, lists));
        overlay.write_change(self.key, &draft, why);
    }
}
