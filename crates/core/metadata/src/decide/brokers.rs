//! What happens to a registered broker: it is fenced or unfenced, prepares to stop, reports damage, or is unregistered.
//! Each is one entry with the consequences for all its partitions. The core decides when to fence; registration is in
//! `registration`.
//!
//! A removed broker's data directory cannot rejoin. Otherwise the broker could restart and receive replicas after the
//! operator was told to switch it off.

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BrokerChange, Cause, UnregisterBroker};
use klamm_metadata_records::requests::{
    self, ControlledShutdownReply, ControlledShutdownRequest, ReportDamageReply, ReportDamageRequest,
    ReportDiskFullReply, ReportDiskFullRequest, ReportStorageReply, ReportStorageRequest, UnregisterBrokerReply,
    UnregisterBrokerRequest,
};
use klamm_metadata_records::{id_bytes, uuid};
use klamm_types::{BrokerEpoch, DirectoryId, ErrorCode, NodeId, Timestamp, TopicPartition, counted};

use super::broker_configs::forget_settings;
use super::demotions::shared_with_demoted;
use super::directories::{drop_dead_targets, fail_directories};
use super::leadership::read_partition;
use super::log_reports::{claim_of_stopped, note_log};
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::setup::forget_defaults;
use super::successors::Successors;
use super::tiers::{KEY_BYTES_MAX, ensure_generation};
use crate::image::{Directory, Image, PartitionState, Topic, directory_bytes};

/// Writes a change of a registered broker's state. `edit` gets the state as it is.
pub(super) fn change_broker(overlay: &mut Overlay, broker: NodeId, why: Why<'_>, edit: impl FnOnce(&mut BrokerChange)) {
    let Some(state) = overlay.image().broker(broker) else {
        return;
    };
    let mut change = BrokerChange {
        broker: broker.0,
        broker_epoch: state.epoch.0,
        fenced: state.fenced,
        disk_full: state.disk_full,
        in_controlled_shutdown: state.in_controlled_shutdown,
        decision: Some(overlay.decision(why)),
        ..BrokerChange::default()
    };
    edit(&mut change);
    overlay.write(Record::BrokerChange(change));
}

/// A decision to fence one registration of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fence {
    pub broker: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub cause: Cause,
    pub evidence: String,
    /// When the broker last worked, if known.
    pub last_contact: Option<Timestamp>,
}

/// The causes with which a probe declares a broker's process dead.
pub(crate) const PROBE_VERDICTS: [Cause; 3] = [Cause::ProcessEnded, Cause::ProcessReplaced, Cause::NoAnswer];

/// Fences the broker and removes it from every ISR. Ignored if the broker has registered again since. Returns whether
/// records were written.
pub fn fence(overlay: &mut Overlay, fence: &Fence) -> bool {
    let broker = fence.broker;
    let current = overlay.image().broker(broker);
    if !current.is_some_and(|state| state.epoch == fence.broker_epoch && !state.fenced) {
        return false;
    }
    let why = Why {
        last_contact: fence.last_contact,
        ..Why::new(fence.cause, &fence.evidence).about(broker)
    };
    change_broker(overlay, broker, why, |change| change.fenced = true);
    let mut successors = Successors::of(overlay, broker);
    // This also deposes it.
    for key in overlay.partitions_where(|_, state| state.isr.contains(&broker)) {
        let successor = successors.choose(overlay.image(), key);
        overlay.change(key, why, |draft| {
            draft.leave_isr(broker);
            draft.prefer = successor;
        });
    }
    true
}

/// Unfences the broker and elects it where a partition has no leader. Returns whether records were written.
pub fn unfence(overlay: &mut Overlay, broker: NodeId, broker_epoch: BrokerEpoch, cause: Cause) -> bool {
    let current = overlay.image().broker(broker);
    if !current.is_some_and(|state| state.epoch == broker_epoch && state.fenced && !state.in_controlled_shutdown) {
        return false;
    }
    let why = Why::new(cause, "").about(broker);
    change_broker(overlay, broker, why, |change| change.fenced = false);
    let why = Why::new(cause, "the leaderless partition has a candidate again").about(broker);
    for key in overlay.partitions_where(|_, state| state.leader.is_none() && state.replicas.contains(&broker)) {
        overlay.change(key, why, |_| {});
    }
    true
}

/// Moves leadership away from the broker, and removes it from every ISR that keeps `min.insync.replicas` without it.
/// The broker is fenced later, when it says goodbye.
pub(super) fn controlled_shutdown(
    overlay: &mut Overlay,
    request: &ControlledShutdownRequest,
) -> ControlledShutdownReply {
    let broker = NodeId(request.broker);
    let checked = overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch));
    let (error_code, error_message) = error_fields(&checked);
    let mut still_led = Vec::new();
    if checked.is_ok() {
        relieve(overlay, broker);
        for key in overlay.partitions_where(|_, state| state.leader == Some(broker)) {
            still_led.push(requests::TopicPartition {
                topic_id: id_bytes(key.topic.as_bytes()),
                partition: key.partition.0,
            });
        }
    }
    let awaiting = overlay.partitions_where(|topic, state| awaits_demoted(overlay.image(), topic, state, broker));
    ControlledShutdownReply {
        error_code,
        error_message,
        still_led,
        still_needed: u32::try_from(awaiting.len()).unwrap_or(u32::MAX),
    }
}

/// Whether the partition keeps its minimum ISR without this broker only once a demoted replica has rejoined.
fn awaits_demoted(image: &Image, topic: &Topic, state: &PartitionState, broker: NodeId) -> bool {
    let can_rejoin = |&other: &NodeId| {
        image.is_replica_demoted(state, other) && image.may_replica_lead(state, other) && !state.isr.contains(&other)
    };
    state.isr.contains(&broker)
        && state.replicas.iter().any(can_rejoin)
        && state.isr.len() <= image.effective_min_isr(topic, state)
}

fn relieve(overlay: &mut Overlay, broker: NodeId) {
    let why = Why::new(Cause::ControlledShutdown, "controlled shutdown").about(broker);
    let stopping = overlay.image().broker(broker).map(|state| state.in_controlled_shutdown);
    if stopping == Some(false) {
        change_broker(overlay, broker, why, |change| change.in_controlled_shutdown = true);
    }
    let mut successors = Successors::of(overlay, broker);
    for key in overlay.partitions_where(|_, state| state.isr.contains(&broker)) {
        let leaves = can_do_without(overlay.image(), key, broker);
        let successor = successors.choose(overlay.image(), key);
        overlay.change(key, why, |draft| {
            draft.prefer = successor;
            if leaves {
                draft.leave_isr(broker);
            }
        });
    }
}

/// Whether enough members of the ISR remain without the broker, and one of them may lead or another broker leads
/// already.
fn can_do_without(image: &Image, key: TopicPartition, broker: NodeId) -> bool {
    let Some(topic) = image.topic(key.topic) else {
        return false;
    };
    topic.partition(key.partition).is_some_and(|state| {
        let mut rest = state.isr.iter().filter(|&&member| member != broker);
        let enough = rest.clone().count() >= image.effective_min_isr(topic, state);
        let led_by_other = state.leader.is_some_and(|leader| leader != broker);
        enough && (led_by_other || rest.any(|&member| image.may_lead(member)))
    })
}

pub(super) fn report_disk_full(overlay: &mut Overlay, request: &ReportDiskFullRequest) -> ReportDiskFullReply {
    let (error_code, error_message) = error_fields(&mark_disk(overlay, request));
    ReportDiskFullReply {
        error_code,
        error_message,
    }
}

/// Sets or clears the broker's mark. Every full leader in the broker's ISRs then hands over to a member with space.
fn mark_disk(overlay: &mut Overlay, request: &ReportDiskFullRequest) -> Result<(), Refusal> {
    let broker = NodeId(request.broker);
    if let Some(text) = overlay.image().lacks_operations("reports of full disks") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch))?;
    let known = overlay
        .image()
        .broker(broker)
        .map_or(&[][..], |state| &state.directory_states);
    let mut directories = known.to_vec();
    for directory in directories.iter_mut().filter(|directory| !directory.offline) {
        let id = id_bytes(directory.id.as_bytes());
        directory.full = request.full || request.full_directories.contains(&id);
    }
    if overlay.image().is_disk_full(broker) == request.full && directories == known {
        return Ok(());
    }
    let has_filled = directories.iter().zip(known).any(|(new, old)| new.full && !old.full);
    let cause = if request.full || has_filled {
        Cause::DiskFull
    } else {
        Cause::DiskFreed
    };
    let why = Why::new(cause, "").about(broker);
    change_broker(overlay, broker, why, |change| {
        change.disk_full = request.full;
        change.directory_states = directories.iter().map(Directory::to_message).collect();
    });
    let is_full = |state: &PartitionState| {
        state
            .leader
            .is_some_and(|id| overlay.image().is_replica_full(state, id))
    };
    let mut keys = overlay.partitions_where(|_, state| is_full(state) && state.isr.contains(&broker));
    // A group history that went first would return to its coordinator.
    keys.sort_by_cached_key(|&key| overlay.image().is_group_history(key));
    let mut successors = Successors::of(overlay, broker);
    for key in keys {
        let successor = successors.choose(overlay.image(), key);
        overlay.change(key, why, |draft| draft.prefer = successor);
    }
    // A broker with free space can take over from a demoted one.
    for key in shared_with_demoted(overlay, broker) {
        overlay.change(key, why, |_| {});
    }
    Ok(())
}

pub(super) fn report_storage(overlay: &mut Overlay, request: &ReportStorageRequest) -> ReportStorageReply {
    let (error_code, error_message) = error_fields(&complete_registration(overlay, request));
    ReportStorageReply {
        error_code,
        error_message,
    }
}

/// Adds the paths and the bucket that a registration below metadata level 9 could not store.
fn complete_registration(overlay: &mut Overlay, request: &ReportStorageRequest) -> Result<(), Refusal> {
    let broker = NodeId(request.broker);
    if let Some(text) = overlay.image().lacks_storage("reports of directories and buckets") {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, text));
    }
    overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch))?;
    let Some(state) = overlay.image().broker(broker) else {
        return Ok(());
    };
    let describe = |&id: &DirectoryId| {
        let mut reported = request.directories.iter();
        let reported = reported.find(|one| DirectoryId::from_slice(&one.directory_id) == Some(id))?;
        Some(Directory::working(id, &reported.path, state.last_unfenced_epoch).to_message())
    };
    let lacks_paths = state.directory_states.is_empty() && state.directories.len() > 1;
    let directories: Option<Vec<_>> = state.directories.iter().filter(|_| lacks_paths).map(describe).collect();
    let directories = directories.unwrap_or_default();
    let is_new = |url: &String| state.bucket_url.is_none() && url.len() <= KEY_BYTES_MAX;
    let bucket_url = request.bucket_url.clone().filter(is_new);
    // The cause of the last change decides how a fenced broker is unfenced, so it must stay.
    let why = Why::new(state.cause, "");
    if bucket_url.is_some() {
        ensure_generation(overlay);
    }
    if bucket_url.is_some() || !directories.is_empty() {
        change_broker(overlay, broker, why, |change| {
            (change.directory_states, change.bucket_url) = (directories, bucket_url);
        });
    }
    Ok(())
}

pub(super) fn unregister_broker(overlay: &mut Overlay, request: &UnregisterBrokerRequest) -> UnregisterBrokerReply {
    let (error_code, error_message) = error_fields(&unregister(overlay, NodeId(request.broker)));
    UnregisterBrokerReply {
        error_code,
        error_message,
    }
}

pub(crate) fn unregister(overlay: &mut Overlay, id: NodeId) -> Result<(), Refusal> {
    let broker = overlay.image().broker(id);
    if broker.is_none() && overlay.image().node_defaults(id).is_some() {
        // The defaults are all that is left of a lost controller.
        forget_defaults(overlay, id);
        return Ok(());
    }
    let broker = broker.ok_or_else(|| Refusal::new(ErrorCode::BrokerIdNotRegistered, ""))?;
    if !broker.fenced {
        let text = format!("broker {id} is alive; stop it before you unregister it");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    let broker_epoch = broker.epoch.0;
    check_last_copies(overlay.image(), id)?;
    // Its replicas are given up: they leave the ELR first, so that no partition waits for the broker.
    let why = Why::new(Cause::Unregistered, "an operator unregistered the broker").about(id);
    for key in overlay.partitions_where(|_, state| state.replicas.contains(&id)) {
        disqualify(overlay, key, id, why);
    }
    overlay.write(Record::UnregisterBroker(UnregisterBroker {
        broker: id.0,
        broker_epoch,
        decision: Some(overlay.decision(why)),
    }));
    if !overlay.image().is_losing_broker_role(id) {
        forget_defaults(overlay, id);
    }
    forget_settings(overlay, id);
    drop_dead_targets(overlay, id);
    if overlay.image().has_recovery_hold() {
        super::recover::elect_waiting(overlay);
    }
    Ok(())
}

/// Only a leader proves that a partition's records exist elsewhere: another eligible replica that is down may have lost
/// its disk. A topic that allows unclean elections has accepted the loss. After a quorum recovery, partitions have no
/// leader until the lost brokers are unregistered, so any other candidate must suffice.
fn check_last_copies(image: &Image, id: NodeId) -> Result<(), Refusal> {
    let mut at_risk = image.partitions().filter(|(topic, _, state)| {
        let has_log = |broker| state.last_known_end(broker).is_some_and(|end| !end.is_missing());
        let is_candidate = |broker| state.is_complete(broker) || has_log(broker);
        let has_other = || state.replicas.iter().any(|&other| other != id && is_candidate(other));
        let is_dispensable =
            || image.allows_unclean_election(&topic.name) || (image.awaits_registration(id) && has_other());
        state.leader.is_none() && is_candidate(id) && !is_dispensable()
    });
    let Some((topic, partition, _)) = at_risk.next() else {
        return Ok(());
    };
    let others = match at_risk.count() {
        0 => String::new(),
        count => format!(" and {}", counted(count, "other partition")),
    };
    let text = format!(
        "broker {id} may hold the last complete copy of {}-{partition}{others}; start the broker and run `klamm \
         cluster remove {id}`, or accept the loss: purge each such topic, or set its \
         unclean.leader.election.enable=true",
        topic.name
    );
    Err(Refusal::new(ErrorCode::InvalidRequest, text))
}

pub(super) fn report_damage(overlay: &mut Overlay, request: &ReportDamageRequest) -> ReportDamageReply {
    let (error_code, error_message) = error_fields(&take_out_damaged(overlay, request));
    ReportDamageReply {
        error_code,
        error_message,
    }
}

fn take_out_damaged(overlay: &mut Overlay, request: &ReportDamageRequest) -> Result<(), Refusal> {
    let broker = NodeId(request.broker);
    overlay.check_broker_epoch(broker, BrokerEpoch(request.broker_epoch))?;
    let mut damaged = Vec::with_capacity(request.replicas.len());
    for replica in &request.replicas {
        let key = read_partition(&replica.topic_id, replica.partition)?;
        damaged.push((key, DirectoryId::from_slice(&replica.directory_id), replica));
    }
    let mut failed = Vec::with_capacity(request.failed_directories.len());
    for directory in &request.failed_directories {
        failed.push(DirectoryId(uuid("failed_directories", directory)?));
    }
    if overlay
        .image()
        .broker(broker)
        .is_some_and(|state| !state.directory_states.is_empty())
    {
        fail_directories(overlay, broker, &std::mem::take(&mut failed));
    }
    drop_directories(overlay, broker, &failed);
    let in_failed = overlay.partitions_where(|_, state| {
        let directory = state.directory_of(broker);
        directory.is_some_and(|directory| failed.contains(&directory))
    });
    for key in in_failed {
        let evidence = "the broker reports that the replica's directory failed";
        let why = Why::new(Cause::Directory, evidence).about(broker);
        disqualify(overlay, key, broker, why);
    }
    let mut successors = Successors::of(overlay, broker);
    for (key, directory, replica) in damaged {
        // Errors of a failed disk say nothing about the log, which is checked when the disk returns.
        let state = overlay.image().partition(key.topic, key.partition);
        let in_use = state.filter(|state| {
            let is_same_copy = directory.is_none() || directory == state.directory_of(broker);
            is_same_copy && state.replicas.contains(&broker) && !overlay.image().is_replica_offline(state, broker)
        });
        let Some(state) = in_use else { continue };
        let (cause, claim) = if replica.stopped {
            (Cause::ReplicaStopped, claim_of_stopped(state, broker))
        } else {
            (Cause::Damage, None)
        };
        let successor = successors.choose(overlay.image(), key);
        overlay.change(key, Why::new(cause, &replica.reason).about(broker), |draft| {
            draft.disqualified.insert(broker, claim);
            draft.prefer = successor;
        });
    }
    request.logs.iter().try_for_each(|log| note_log(overlay, broker, log))
}

fn disqualify(overlay: &mut Overlay, key: TopicPartition, broker: NodeId, why: Why<'_>) {
    // Nothing to do if the replica was deleted or moved in the meantime.
    let holds = overlay.image().partition(key.topic, key.partition);
    if !holds.is_some_and(|state| state.replicas.contains(&broker)) {
        return;
    }
    overlay.change(key, why, |draft| {
        draft.disqualified.insert(broker, None);
    });
}

/// Below metadata level 9, a failed directory leaves the broker's list until the next registration, and so gets
/// no new replicas. The last directory is never removed.
fn drop_directories(overlay: &mut Overlay, broker: NodeId, failed: &[DirectoryId]) {
    let Some(state) = overlay.image().broker(broker) else {
        return;
    };
    let mut working = state.directories.clone();
    working.retain(|directory| !failed.contains(directory));
    if working.is_empty() || working.len() == state.directories.len() {
        return;
    }
    let why = Why::new(Cause::Directory, "the broker reports a failed directory").about(broker);
    let working = directory_bytes(&working);
    change_broker(overlay, broker, why, |change| change.working_directories = working);
}
