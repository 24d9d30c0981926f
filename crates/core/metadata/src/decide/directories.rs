//! Decisions about a broker with several data directories: a directory fails, or a replica moves to another one.
//!
//! ```text
//!   at rest ── a client or a plan sets a target ──► copying ── the broker commits ──► at rest in the target
//!      ▲                                               │
//!      └──── cancelled, or either directory fails ─────┘
//! ```
//! A replica in an offline directory is like one on a fenced broker: it leaves the ISR, but may stay eligible, because
//! the disk may return.
//!
//! The controller assigns each replica's directory, so the creation of a log cannot race with a report of its place.

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::requests::{
    AlterDirectoriesReply, AlterDirectoriesRequest, CommitDirectoriesReply, CommitDirectoriesRequest, DirectoryMove,
    PartitionResult,
};
use klamm_metadata_records::uuid;
use klamm_types::{BrokerEpoch, DirectoryId, ErrorCode, NodeId, TopicPartition};

use super::brokers::change_broker;
use super::elections::result;
use super::leadership::{Draft, read_partition};
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::successors::Successors;
use crate::image::{Directory, DirectoryTarget, Image, LogEnd, PartitionState, directory_bytes, target_record};

pub(super) fn alter_directories(overlay: &mut Overlay, request: &AlterDirectoriesRequest) -> AlterDirectoriesReply {
    let broker = NodeId(request.broker);
    let checked = check_sender(overlay, broker, request.broker_epoch);
    let (error_code, error_message) = error_fields(&checked);
    let moves = checked.map_or(&[][..], |()| &request.moves);
    let partitions = decide_each(moves, |key, directory, _| {
        set_target(overlay, key, broker, directory)?;
        let state = overlay.image().partition(key.topic, key.partition);
        match state.and_then(|state| state.directory_of(broker)) {
            Some(_) => Ok(()),
            None => Err(Refusal::new(ErrorCode::ReplicaNotAvailable, "")),
        }
    });
    AlterDirectoriesReply {
        error_code,
        error_message,
        partitions,
    }
}

/// Starts, redirects or cancels a replica's move. A broker that gets the replica later creates it in the target.
pub(super) fn set_target(
    overlay: &mut Overlay,
    key: TopicPartition,
    broker: NodeId,
    directory: DirectoryId,
) -> Result<(), Refusal> {
    let image = overlay.image();
    let state = image.partition(key.topic, key.partition);
    let state = state.ok_or_else(|| Refusal::new(ErrorCode::ReplicaNotAvailable, ""))?;
    if image.is_replica_offline(state, broker) {
        let text = "the replica's directory is offline";
        return Err(Refusal::new(ErrorCode::KafkaStorageError, text));
    }
    if state.directory_of(broker) == Some(directory) {
        clear_target(overlay, key, broker);
    } else if image.directory_target(key, broker).map(|target| target.directory) != Some(directory) {
        check_open(image, broker, directory)?;
        let id = overlay.random();
        overlay.write(target_record(key, broker, Some(DirectoryTarget { directory, id })));
    }
    Ok(())
}

pub(super) fn clear_target(overlay: &mut Overlay, key: TopicPartition, broker: NodeId) {
    if overlay.image().directory_target(key, broker).is_some() {
        overlay.write(target_record(key, broker, None));
    }
}

fn check_open(image: &Image, broker: NodeId, id: DirectoryId) -> Result<(), Refusal> {
    let directory = image.broker(broker).and_then(|state| state.directory(id));
    let directory = directory.ok_or_else(|| Refusal::new(ErrorCode::LogDirNotFound, ""))?;
    let (code, problem) = match directory {
        Directory { offline: true, .. } => (ErrorCode::KafkaStorageError, "offline"),
        _ if image.is_directory_cordoned(broker, id) => (ErrorCode::InvalidReplicaAssignment, "cordoned"),
        _ => return Ok(()),
    };
    let text = format!("the directory {} of broker {broker} is {problem}", directory.path);
    Err(Refusal::new(code, text))
}

pub(super) fn commit_directories(overlay: &mut Overlay, request: &CommitDirectoriesRequest) -> CommitDirectoriesReply {
    let broker = NodeId(request.broker);
    let checked = check_sender(overlay, broker, request.broker_epoch);
    let (error_code, error_message) = error_fields(&checked);
    let moves = checked.map_or(&[][..], |()| &request.moves);
    let partitions = decide_each(moves, |key, directory, id| {
        commit(overlay, key, broker, DirectoryTarget { directory, id })
    });
    CommitDirectoriesReply {
        error_code,
        error_message,
        partitions,
    }
}

/// A refusal is final, because the id of an ended move never returns.
fn commit(overlay: &mut Overlay, key: TopicPartition, broker: NodeId, target: DirectoryTarget) -> Result<(), Refusal> {
    let state = overlay.image().partition(key.topic, key.partition);
    let current = state.and_then(|state| state.directory_of(broker));
    if current.ok_or_else(|| Refusal::new(ErrorCode::ReplicaNotAvailable, ""))? == target.directory {
        return Ok(());
    }
    if overlay.image().directory_target(key, broker) != Some(target) {
        let text = "the move was cancelled or has another target";
        return Err(Refusal::new(ErrorCode::InvalidUpdateVersion, text));
    }
    let why = Why::new(Cause::DirectoryChanged, "").about(broker);
    // State that lives for one leader epoch, such as the locks of share groups, stays behind with the old copy.
    let leads = state.is_some_and(|state| state.leader == Some(broker));
    // Such a replica starts empty if its old directory has just failed, so the leader must forget how far it reached.
    let is_dispensable = state.is_some_and(|state| state.leader.is_some() && !state.is_complete(broker));
    relocate(overlay, key, (broker, target.directory), why, |draft| {
        draft.new_epoch = leads || is_dispensable
    });
    Ok(())
}

/// Gives up a replica in an offline directory, and has the broker copy it from the leader into another directory.
pub(super) fn rebuild(
    overlay: &mut Overlay,
    key: TopicPartition,
    broker: NodeId,
    directory: DirectoryId,
) -> Result<(), Refusal> {
    check_open(overlay.image(), broker, directory)?;
    let why = Why::new(
        Cause::DirectoryChanged,
        "the replica is copied again, because its directory is offline",
    );
    relocate(overlay, key, (broker, directory), why.about(broker), |draft| {
        draft.disqualified.insert(broker, None);
        // The leader must forget how far the old log reached.
        draft.new_epoch = true;
    });
    Ok(())
}

pub(super) fn relocate(
    overlay: &mut Overlay,
    key: TopicPartition,
    (broker, directory): (NodeId, DirectoryId),
    why: Why<'_>,
    edit: impl FnOnce(&mut Draft),
) {
    if let Some(state) = overlay.image().partition(key.topic, key.partition) {
        let mut draft = Draft::new(state);
        draft.directories = with_directory(state, broker, directory);
        edit(&mut draft);
        overlay.write_draft(key, &draft, why);
    }
}

/// The directories of the partition's replicas, with another one for this broker.
pub(super) fn with_directory(state: &PartitionState, broker: NodeId, directory: DirectoryId) -> Vec<DirectoryId> {
    let slots = state.replicas.iter().zip(&state.directories);
    slots
        .map(|(&replica, &old)| if replica == broker { directory } else { old })
        .collect()
}

/// Takes directories offline until the broker registers with them again, and moves the leadership of their replicas.
pub(super) fn fail_directories(overlay: &mut Overlay, broker: NodeId, failed: &[DirectoryId]) {
    let Some(state) = overlay.image().broker(broker) else {
        return;
    };
    let mut directories = state.directory_states.clone();
    let mut paths = Vec::new();
    for directory in directories.iter_mut().filter(|directory| !directory.offline) {
        if failed.contains(&directory.id) {
            (directory.offline, directory.full) = (true, false);
            paths.push(directory.path.clone());
        }
    }
    if paths.is_empty() {
        return;
    }
    let evidence = format!("{} failed", paths.join(" and "));
    let why = Why::new(Cause::Directory, &evidence).about(broker);
    let mut working = state.directories.clone();
    working.retain(|id| !failed.contains(id));
    change_broker(overlay, broker, why, |change| {
        change.working_directories = directory_bytes(&working);
        change.directory_states = directories.iter().map(Directory::to_message).collect();
    });
    drop_dead_targets(overlay, broker);
    let is_affected = |state: &PartitionState| state.directory_of(broker).is_some_and(|id| failed.contains(&id));
    // A replica often reports its own I/O error first. If no other log is complete, its own must count if the disk
    // returns.
    let is_given_up = |state: &PartitionState| {
        let is_last_known = state.last_known_elr.iter().any(|known| known.broker == broker);
        state.isr.is_empty() && state.elr.is_empty() && is_last_known && state.last_known_end(broker).is_none()
    };
    for key in overlay.partitions_where(|_, state| is_affected(state) && is_given_up(state)) {
        overlay.change(key, why, |draft| {
            draft.disqualified.insert(broker, Some(LogEnd::OFFLINE));
        });
    }
    let mut successors = Successors::of(overlay, broker);
    for key in overlay.partitions_where(|_, state| state.isr.contains(&broker) && is_affected(state)) {
        let successor = successors.choose(overlay.image(), key);
        overlay.change(key, why, |draft| {
            draft.leave_isr(broker);
            draft.prefer = successor;
        });
    }
}

/// Cancels the broker's moves from or to directories that are offline or gone.
pub(super) fn drop_dead_targets(overlay: &mut Overlay, broker: NodeId) {
    let image = overlay.image();
    let dead = image.directory_targets().filter(|&(key, owner, target)| {
        let directory = image.broker(broker).and_then(|state| state.directory(target.directory));
        let state = image.partition(key.topic, key.partition);
        let lacks_source = state.is_some_and(|state| image.is_replica_offline(state, broker));
        owner == broker && (lacks_source || directory.is_none_or(|directory| directory.offline))
    });
    for key in dead.map(|(key, ..)| key).collect::<Vec<_>>() {
        clear_target(overlay, key, broker);
    }
}

fn check_sender(overlay: &Overlay, broker: NodeId, epoch: i64) -> Result<(), Refusal> {
    match overlay.image().lacks_storage("moves between data directories") {
        Some(text) => Err(Refusal::new(ErrorCode::UnsupportedVersion, text)),
        None => overlay.check_broker_epoch(broker, BrokerEpoch(epoch)),
    }
}

fn decide_each(
    moves: &[DirectoryMove],
    mut decide: impl FnMut(TopicPartition, DirectoryId, u64) -> Result<(), Refusal>,
) -> Vec<PartitionResult> {
    let mut outcome = |asked: &DirectoryMove| -> Result<(), Refusal> {
        let key = read_partition(&asked.topic_id, asked.partition)?;
        decide(key, DirectoryId(uuid("directory", &asked.directory)?), asked.id)
    };
    moves
        .iter()
        .map(|asked| result(asked.topic_id.clone(), asked.partition, &outcome(asked)))
        .collect()
}
