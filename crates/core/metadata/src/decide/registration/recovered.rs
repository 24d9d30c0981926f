//! A broker's first registration after a quorum recovery. The recovered metadata may have missed moves, so a listed
//! replica may have deleted its log, and an unlisted broker may hold the records.
//!
//! The holder of an unlisted log joins the replicas through a move, and its log end counts in the election. Once a
//! partition has a leader, such a log could only be truncated, so it stays unlisted and its broker keeps it as a stray.

use std::cmp::Reverse;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, FeatureLevel};
use klamm_types::{LeaderEpoch, NodeId, TopicPartition};

use super::{Basis, OFFLINE, Report, UNOPENED};
use crate::decide::directories::with_directory;
use crate::decide::leadership::Draft;
use crate::decide::overlay::{Overlay, Why};
use crate::feature::{METADATA_LEVEL, OPERATIONS_LEVEL, knows};
use crate::image::{Image, LogEnd, PartitionState, Reassignment};

/// Only the replica's log end counts: directories may have been replaced, and ISR members may have fallen behind.
pub(super) fn settle_by_log(report: &Report, key: TopicPartition, state: &PartitionState) -> (Draft, Why<'static>) {
    let broker = report.broker;
    let mut draft = Draft::new(state);
    draft.leave_isr(broker);
    let assigned = state.directory_of(broker);
    let is_offline = assigned.is_some_and(|id| report.waits_for_disk(key, id, &state.isr));
    let found = report.find(key, assigned, Basis::Logs);
    draft.epoch_floor = found.log.map_or(LeaderEpoch::NONE, |log| log.highest_leader_epoch);
    let has_directory = assigned.is_some_and(|id| report.directories.contains_key(&id));
    let (claim, evidence) = match found.log {
        _ if found.is_stopped => (Some(LogEnd::OFFLINE), UNOPENED),
        _ if found.is_damaged => (None, "the replica was found damaged at startup"),
        Some(log) => (Some(log.end), "the replica is ranked by its log end offset alone"),
        None if is_offline => (Some(LogEnd::OFFLINE), OFFLINE),
        None if has_directory => (Some(LogEnd::DELETED), "the replica's log was moved or deleted"),
        None => (Some(LogEnd::NEW_DISK), "the replica's directory is new"),
    };
    draft.disqualified.insert(broker, claim);
    if found.is_stopped || claim != Some(LogEnd::OFFLINE) {
        draft.directories = with_directory(state, broker, found.directory);
    }
    if state.isr.is_empty() {
        draft.candidate = Some(broker);
    }
    let cause = match claim {
        _ if found.is_stopped => Cause::ReplicaStopped,
        None => Cause::Damage,
        Some(LogEnd::OFFLINE) => Cause::Directory,
        Some(_) => Cause::QuorumRecovered,
    };
    (draft, Why::new(cause, evidence).about(broker))
}

/// Aims the partition's move at the replicas with the longest logs, followed by replicas that have yet to report.
pub(super) fn target_holders(draft: &mut Draft, state: &PartitionState, replicas: Vec<NodeId>) {
    let mut target = replicas.clone();
    target.sort_by_key(|&broker| {
        let end = draft
            .disqualified
            .get(&broker)
            .copied()
            .unwrap_or(state.last_known_end(broker));
        (end.is_some_and(LogEnd::is_missing), Reverse(end))
    });
    target.truncate(state.target().len());
    let original = state.original().to_vec();
    draft.assignment = Some((replicas, Some(Reassignment { original, target })));
}

/// Adds the broker to the leaderless partitions of which it holds an unlisted log.
pub(super) fn adopt_logs(overlay: &mut Overlay, report: &Report) {
    let broker = report.broker;
    let registration = overlay.image().broker(broker);
    if !registration.is_some_and(|state| knows(&state.features, METADATA_LEVEL, OPERATIONS_LEVEL)) {
        return;
    }
    for key in report.logged_partitions() {
        let found = report.find(key, None, Basis::Logs);
        if found.is_damaged || found.log.is_none() {
            continue;
        }
        let state = overlay.image().partition(key.topic, key.partition);
        let Some(state) = state.filter(|state| can_adopt(overlay.image(), state, broker)) else {
            continue;
        };
        let (mut draft, mut why) = settle_by_log(report, key, state);
        why.evidence = "a broker holds a log that the recovered metadata did not list";
        draft.directories.push(found.directory);
        target_holders(&mut draft, state, [&state.replicas[..], &[broker]].concat());
        if !overlay.image().has_operations() {
            // A moved log proves that the cluster was upgraded after the backup.
            overlay.write(Record::FeatureLevel(FeatureLevel {
                name: METADATA_LEVEL.to_owned(),
                level: OPERATIONS_LEVEL,
            }));
        }
        // No follow-up: the move must stay open until the logs have been compared.
        overlay.write_change(key, &draft, why);
    }
}

fn can_adopt(image: &Image, state: &PartitionState, broker: NodeId) -> bool {
    let is_unlisted = !state.replicas.contains(&broker) && !state.was_moved_from(broker);
    // An ELR member that has registered will be elected without a comparison of logs.
    let is_undecided = state.isr.is_empty() && state.elr.iter().all(|&member| image.awaits_registration(member));
    is_unlisted && is_undecided
}
