//! Registration: a broker's process takes over its broker id. Decides which of its replicas still count.
//!
//! The entry that grants the new broker epoch also deposes the broker from all partitions that it led, which raises
//! their leader epochs. It removes the broker from every ISR, and from the ELR where its disks do not prove that the
//! replica is complete. No disk proves that it is not an old copy, so the remaining ELR members become contenders.

mod recovered;
mod report;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, RegisterBroker};
use klamm_metadata_records::requests::{RegisterBrokerReply, RegisterBrokerRequest};
use klamm_metadata_records::{Bytes, id_bytes, uuid};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, ClusterId, DirectoryId, ErrorCode, NodeId, TopicId, TopicPartition};

use super::broker_configs::keep_cordons;
use super::contenders::doubts_restarts;
use super::directories::{drop_dead_targets, with_directory};
use super::leadership::Draft;
use super::log_reports::claim_of_stopped;
use super::overlay::{Overlay, Refusal, Why, error_fields};
use super::recover::elect_waiting;
use super::successors::Successors;
use super::tiers::{KEY_BYTES_MAX, ensure_generation};
use crate::config::Durability;
use crate::image::{Directory, FeatureRange, LogEnd, PartitionState, directory_bytes};
use report::{Found, Report};

/// Whether another process may be alive under the broker id that a registration asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The id is unused, or its last holder is fenced or known to be gone.
    Free,
    /// The last holder's session is alive, or its state is not known yet.
    Held,
}

/// The evidence by which a registering broker's replicas are judged.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Basis {
    Metadata,
    /// The broker registers for the first time after a quorum recovery.
    Logs,
}

/// Higher reported epochs are refused, because they would use up the numbers.
pub(super) const LEADER_EPOCH_MAX: i32 = i32::MAX / 2;
const UNOPENED: &str = "the log could not be opened at startup";
const OFFLINE: &str = "the replica's directory is offline";
const SHORT: &str = "its directory is missing, or has lost committed records";

pub(super) fn register_broker(
    overlay: &mut Overlay,
    request: &RegisterBrokerRequest,
    claim: Claim,
) -> RegisterBrokerReply {
    let outcome = register(overlay, request, claim);
    let (error_code, error_message) = error_fields(&outcome);
    RegisterBrokerReply {
        error_code,
        error_message,
        broker_epoch: outcome.map_or(-1, |epoch| epoch.0),
        cluster_id: overlay
            .image()
            .cluster_id()
            .map_or_else(Bytes::new, |id| id_bytes(id.as_bytes())),
    }
}

fn register(overlay: &mut Overlay, request: &RegisterBrokerRequest, claim: Claim) -> Result<BrokerEpoch, Refusal> {
    check_cluster(overlay, request)?;
    let report = Report::read(overlay.image(), request)?;
    check_features(overlay, request)?;
    check_directories(overlay, &report)?;
    check_bucket(overlay, request)?;
    let previous = overlay.image().broker(report.broker);
    if let Some(previous) = previous {
        if previous.incarnation == report.incarnation {
            // The same process registers again, because the first reply was lost.
            return Ok(previous.epoch);
        }
        if claim == Claim::Held {
            return Err(Refusal::new(
                ErrorCode::DuplicateBrokerRegistration,
                format!(
                    "broker {} is registered by another process that may still be running",
                    report.broker
                ),
            ));
        }
    }
    let is_first = overlay.image().awaits_registration(report.broker);
    let compares_logs = is_first && (previous.is_some() || overlay.image().has_recovery_hold());
    let basis = if compares_logs && !is_planted(Bug::TrustRecoveredIsr) {
        Basis::Logs
    } else {
        Basis::Metadata
    };
    let stored = report.directories.values().map(|directory| directory.stored).max();
    let stored = stored.unwrap_or(BrokerEpoch::NONE);
    let mut epoch = BrokerEpoch(overlay.image().highest_broker_epoch().max(stored).0 + 1);
    if let Some(previous) = previous.filter(|_| is_planted(Bug::ReuseBrokerEpoch)) {
        epoch = previous.epoch;
    }
    write_registration(overlay, request, &report, epoch);
    settle_partitions(overlay, &report, basis);
    drop_dead_targets(overlay, report.broker);
    if is_first {
        recovered::adopt_logs(overlay, &report);
    }
    if basis == Basis::Logs {
        elect_waiting(overlay);
    }
    Ok(epoch)
}

fn write_registration(overlay: &mut Overlay, request: &RegisterBrokerRequest, report: &Report, epoch: BrokerEpoch) {
    let previous = overlay.image().broker(report.broker);
    let last_unfenced_epoch = previous.map_or(BrokerEpoch::NONE, |previous| previous.last_unfenced_epoch);
    if previous.is_some_and(|previous| !previous.directory_states.is_empty()) {
        let paths = request.directories.iter().map(|one| one.path.as_str());
        let offline = request.offline_directories.iter().map(|one| one.path.as_str());
        keep_cordons(overlay, report.broker, &paths.chain(offline).collect::<Vec<_>>());
    }
    let why = Why::new(Cause::Registration, report.last_run_text()).about(report.broker);
    let bucket_url = request.bucket_url.clone().filter(|_| overlay.image().has_storage());
    if bucket_url.is_some() {
        ensure_generation(overlay);
    }
    overlay.write(Record::RegisterBroker(RegisterBroker {
        broker: request.broker,
        broker_epoch: epoch.0,
        incarnation: request.incarnation.clone(),
        listeners: request.listeners.clone(),
        grpc_address: request.grpc_address.clone(),
        http_port: request.http_port,
        rack: request.rack.clone(),
        directories: directory_bytes(&report.directory_order),
        directory_states: report.states.iter().map(Directory::to_message).collect(),
        bucket_url,
        features: request.features.clone(),
        fenced: true,
        disk_full: false,
        in_controlled_shutdown: false,
        last_unfenced_epoch: last_unfenced_epoch.0,
        decision: Some(overlay.decision(why)),
    }));
}

fn check_cluster(overlay: &Overlay, request: &RegisterBrokerRequest) -> Result<(), Refusal> {
    if request.cluster_id.is_empty() {
        return Ok(());
    }
    let asked = uuid("cluster_id", &request.cluster_id)
        .map(ClusterId)
        .map_err(malformed)?;
    match overlay.image().cluster_id() {
        Some(ours) if ours != asked => Err(Refusal::new(
            ErrorCode::InconsistentClusterId,
            format!("the broker belongs to cluster {asked}, but this is cluster {ours}"),
        )),
        _ => Ok(()),
    }
}

fn check_features(overlay: &Overlay, request: &RegisterBrokerRequest) -> Result<(), Refusal> {
    let known: Vec<FeatureRange> = request.features.iter().map(FeatureRange::from_message).collect();
    match overlay.image().unknown_level(&known) {
        None => Ok(()),
        Some((name, level)) => Err(Refusal::new(
            ErrorCode::UnsupportedVersion,
            format!("the cluster runs at level {level} of {name}, which the broker does not support"),
        )),
    }
}

/// A broker without a bucket could not serve the records of tiered topics, and would never free its disks.
fn check_bucket(overlay: &Overlay, request: &RegisterBrokerRequest) -> Result<(), Refusal> {
    let text = match (&request.bucket_url, overlay.image().tiered_topics().next()) {
        (Some(url), _) if url.len() > KEY_BYTES_MAX => "the bucket's URL is too long".to_owned(),
        (None, Some(topic)) => format!(
            "the topic {topic} is tiered, but this broker has no bucket; set bucket_url as on the other brokers, or \
             first disable remote.storage.enable for all topics and purge the deleted ones"
        ),
        _ => return Ok(()),
    };
    Err(Refusal::new(ErrorCode::InvalidRegistration, text))
}

fn check_directories(overlay: &Overlay, report: &Report) -> Result<(), Refusal> {
    let removed = overlay
        .image()
        .removed_brokers()
        .flat_map(|removed| &removed.directories);
    if removed
        .filter_map(|bytes| DirectoryId::from_slice(bytes))
        .any(|directory| report.directories.contains_key(&directory))
    {
        let text = "this broker was removed from the cluster and can be switched off, unless the node is still a voter; \
                    to add the broker again, start it with an empty data directory";
        return Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, text));
    }
    for (id, other) in overlay.image().brokers() {
        let shared = other
            .directories
            .iter()
            .find(|directory| report.directories.contains_key(directory));
        if let Some(directory) = shared.filter(|_| *id != report.broker) {
            return Err(Refusal::new(
                ErrorCode::InvalidRegistration,
                format!("the data directory {directory} belongs to broker {id}"),
            ));
        }
    }
    Ok(())
}

fn malformed(error: klamm_metadata_records::BadField) -> Refusal {
    Refusal::new(ErrorCode::InvalidRegistration, error.to_string())
}

fn settle_partitions(overlay: &mut Overlay, report: &Report, basis: Basis) {
    let broker = report.broker;
    let mut successors = Successors::of(overlay, broker);
    let doubts_restarts = doubts_restarts(overlay.image());
    let mut durability: Option<(TopicId, Durability)> = None;
    for key in overlay.partitions_where(|_, state| state.replicas.contains(&broker)) {
        let Some(topic) = overlay.image().topic(key.topic) else {
            continue;
        };
        let level = match durability {
            Some((topic, level)) if topic == key.topic => level,
            _ => overlay.image().durability(&topic.name),
        };
        durability = Some((key.topic, level));
        // The change of a companion may have finished a move away from this broker.
        let Some(state) = topic
            .partition(key.partition)
            .filter(|state| state.replicas.contains(&broker))
        else {
            continue;
        };
        let (mut draft, mut why) = match basis {
            Basis::Logs => recovered::settle_by_log(report, key, state),
            Basis::Metadata => settle_partition(report, key, state, level),
        };
        if report.is_old_copy && state.is_complete(broker) && !draft.disqualified.contains_key(&broker) {
            why = distrust_old_copy(&mut draft, state, broker);
        }
        if basis == Basis::Logs && state.is_moving() && state.isr.is_empty() {
            recovered::target_holders(&mut draft, state, state.replicas.clone());
        }
        let found = report.find(key, state.directory_of(broker), basis);
        let is_eligible = state.is_complete(broker) && !draft.disqualified.contains_key(&broker);
        let may_recover = draft.disqualified.get(&broker) == Some(&Some(LogEnd::STOPPED));
        let contends = doubts_restarts && (is_eligible || may_recover) && state.replicas.len() > 1;
        let is_leaderless = state.leader.is_none() || (contends && draft.isr.is_empty());
        let competes = is_leaderless && (contends || !is_eligible) && !found.is_damaged;
        draft.contenders.extend(contends.then_some(broker));
        draft.reported = Some((broker, found.log.filter(|_| competes).map(|log| log.end)));
        draft.prefer = successors.choose(overlay.image(), key);
        overlay.write_draft(key, &draft, why);
    }
}

/// The last complete replica stays eligible, so that the partition gets a leader. A longer log still wins against it.
fn distrust_old_copy(draft: &mut Draft, state: &PartitionState, broker: NodeId) -> Why<'static> {
    if state
        .replicas
        .iter()
        .any(|&other| other != broker && state.is_complete(other))
    {
        draft.recalled.clear();
        draft.disqualified.insert(broker, None);
    } else {
        // The new epoch puts the cause into the partition's history.
        draft.new_epoch = true;
    }
    Why::new(Cause::OldCopy, "its quorum store was outdated").about(broker)
}

/// Why the replica may lack records that it acknowledged; `None` if it has them. Records can only be missing if the
/// machine or the disk went down and they counted before they were flushed.
fn lost_with_the_machine(
    report: &Report,
    found: &Found,
    state: &PartitionState,
    durability: Durability,
) -> Option<&'static str> {
    let is_unflushed = found.log.is_some_and(|log| log.unflushed);
    if !report.lost_its_page_cache(found.directory) {
        // The kernel may drop the pages that it has failed to write.
        return (state.is_stopped(report.broker) && is_unflushed)
            .then_some("an I/O error stopped the replica before its log was flushed");
    }
    if durability == Durability::Replicated {
        return Some("the machine went down and the topic's durability is replicated");
    }
    is_unflushed.then_some("the machine went down before the log was flushed under its new durability")
}

fn settle_partition(
    report: &Report,
    key: TopicPartition,
    state: &PartitionState,
    durability: Durability,
) -> (Draft, Why<'static>) {
    let broker = report.broker;
    let mut draft = Draft::new(state);
    draft.leave_isr(broker);
    draft.depose = state.leader == Some(broker);
    let mut why = Why::new(Cause::Registration, report.last_run_text()).about(broker);
    let assigned = state.directory_of(broker).unwrap_or(DirectoryId::ZERO);
    if report.waits_for_disk(key, assigned, &state.isr) {
        (why.cause, why.evidence) = (Cause::Directory, OFFLINE);
        return (draft, why);
    }
    let found = report.find(key, Some(assigned), Basis::Metadata);
    if let Some(log) = found.log.filter(|log| log.highest_leader_epoch > state.leader_epoch) {
        draft.epoch_floor = log.highest_leader_epoch;
        why.cause = Cause::EpochFloor;
        why.evidence = "the broker's log holds a higher leader epoch";
    }
    // A log that was missing after a quorum recovery has since been created empty.
    let known_end = state.last_known_end(broker);
    let missing = known_end.filter(|&end| end.is_missing() && ![LogEnd::OFFLINE, LogEnd::STOPPED].contains(&end));
    let claim = missing.or(found.log.map(|log| log.end));
    let is_given_up = known_end.is_none() && state.last_known_elr.iter().any(|known| known.broker == broker);
    let loss = lost_with_the_machine(report, &found, state, durability);
    if !report.is_current(assigned) && !is_planted(Bug::TrustEmptyDirectory) {
        draft.disqualified.insert(broker, None);
        why.cause = Cause::Directory;
        why.evidence = "the replica's directory is new, missing or older than the broker's last epoch";
    } else if found.is_stopped && found.directory == assigned {
        let claim = match claim_of_stopped(state, broker) {
            Some(LogEnd::STOPPED) if loss.is_some() => Some(LogEnd::OFFLINE),
            claim => claim,
        };
        draft.disqualified.insert(broker, claim);
        (why.cause, why.evidence) = (Cause::ReplicaStopped, UNOPENED);
    } else if found.is_damaged {
        draft.disqualified.insert(broker, None);
        why.cause = Cause::Damage;
        why.evidence = "the replica was found damaged at startup";
    } else if found.directory != assigned && report.is_current(assigned) {
        // The log may also be the outdated original of a move, so it competes by its end alone.
        draft.disqualified.insert(broker, claim.filter(|_| !is_given_up));
        why.cause = Cause::Directory;
        why.evidence = "the replica's log was found in another directory";
    } else if report.is_short(key, &found) && state.is_complete(broker) && loss.is_none() {
        draft.disqualified.insert(broker, None);
        (why.cause, why.evidence) = (Cause::Damage, SHORT);
    } else if found.log.is_none() && report.may_hide_log(state) {
        let claim = claim.or(Some(LogEnd::EMPTY));
        draft.disqualified.insert(broker, claim.filter(|_| !is_given_up));
        why.cause = Cause::Directory;
        why.evidence = "the replica's log is in none of the broker's working directories";
    } else if let Some(evidence) = loss {
        draft.disqualified.insert(broker, claim);
        why.cause = Cause::UncleanStop;
        why.evidence = evidence;
    } else if state.is_stopped(broker) {
        draft.recalled.push(broker);
    } else if known_end.is_some() {
        // Its log end was already recorded. This is the present one.
        draft.disqualified.insert(broker, claim);
    }
    draft.directories = with_directory(state, broker, found.directory);
    (draft, why)
}
