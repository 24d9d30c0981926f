//! A quorum that was rebuilt from a surviving store or from a backup.
//!
//! The recovered metadata may have missed any number of decisions. An ISR member may have fallen behind since, and a
//! partition may have moved to any broker. So the logs decide: elections wait until every broker has reported its logs
//! or has been unregistered, and then the longest log wins. `registration/recovered.rs` finds the logs that have moved.
//!
//! Settings may be outdated too. The *recovery hold* suspends the settings that destroy records (retention, compaction
//! and unclean elections) until an operator releases the hold.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, RegisterBroker};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Incarnation, LeaderEpoch, NodeId};

use super::overlay::{Overlay, Refusal, Why};
use crate::config::{RECOVERY_HOLD, is_internal_topic};
use crate::image::{BrokerState, Image, LogEnd, PartitionState, Resource, config_message};

/// Sets the recovery hold, fences all brokers and raises every leader epoch by at least `raise_by`.
pub fn recover_quorum(overlay: &mut Overlay, raise_by: u16) {
    let hold = config_message(&Resource::ClusterDefaults, RECOVERY_HOLD, Some("true".to_owned()));
    overlay.write(Record::Config(hold));
    let evidence = "elections wait until every broker has reported its logs or has been unregistered";
    let why = Why::new(Cause::QuorumRecovered, evidence);
    forget_processes(overlay, why);
    super::plans::pause_after_recovery(overlay);
    super::mirrors::pause_after_recovery(overlay);
    super::tiers::begin_after_recovery(overlay);
    super::backups::forget_after_recovery(overlay);
    for key in overlay.partitions_where(|_, _| true) {
        let Some(state) = overlay.image().partition(key.topic, key.partition) else {
            continue;
        };
        let floor = LeaderEpoch(state.leader_epoch.0.saturating_add(i32::from(raise_by)));
        // Replicas on unregistered brokers are not waited for.
        let registered = |replica: &NodeId| overlay.image().broker(*replica).is_some();
        let replicas = state.replicas.iter().copied().filter(registered).collect();
        overlay.change(key, why, |draft| {
            draft.isr.clear();
            draft.depose = true;
            draft.forget_former = true;
            draft.epoch_floor = floor;
            if !is_planted(Bug::TrustRecoveredIsr) {
                draft.recalled = replicas;
            }
        });
    }
}

/// Registers every broker again with the same data, but without a process.
fn forget_processes(overlay: &mut Overlay, why: Why<'_>) {
    let brokers = overlay.image().brokers().iter();
    let registrations: Vec<RegisterBroker> = brokers.map(|(id, state)| state.to_message(*id)).collect();
    for registration in registrations {
        overlay.write(Record::RegisterBroker(RegisterBroker {
            broker_epoch: overlay.image().highest_broker_epoch().0 + 1,
            incarnation: id_bytes(Incarnation::ZERO.as_bytes()),
            fenced: true,
            in_controlled_shutdown: false,
            decision: Some(overlay.decision(why.about(NodeId(registration.broker)))),
            ..registration
        }));
    }
}

/// Whether the broker has not registered since a recovery. Earlier versions also wrote the highest incarnation.
fn is_unreported(broker: &BrokerState) -> bool {
    [Incarnation::ZERO, Incarnation::from_u128(u128::MAX)].contains(&broker.incarnation)
}

impl Image {
    /// Whether no process holds this broker id: the broker is unknown, or has not registered since a quorum recovery.
    pub fn awaits_registration(&self, id: NodeId) -> bool {
        self.broker(id).is_none_or(is_unreported)
    }

    /// Whether the metadata were recovered, and no operator has confirmed them yet.
    pub fn has_recovery_hold(&self) -> bool {
        self.cluster_default(RECOVERY_HOLD) == Some("true")
    }

    /// Whether the recovery hold suspends this topic's retention and compaction.
    pub fn holds_cleanup(&self, topic: &str) -> bool {
        self.has_recovery_hold() && !is_internal_topic(topic)
    }

    /// The brokers for whose logs a recovery waits.
    pub fn unreported_brokers(&self) -> Vec<NodeId> {
        let unreported = self.brokers().iter().filter(|(_, broker)| is_unreported(broker));
        unreported
            .filter(|_| self.has_recovery_hold())
            .map(|(id, _)| *id)
            .collect()
    }
}

/// Refuses a request that is unsafe while a broker may hold unreported logs.
pub(super) fn check_all_reported(image: &Image) -> Result<(), Refusal> {
    let brokers: Vec<String> = image.unreported_brokers().iter().map(NodeId::to_string).collect();
    if brokers.is_empty() {
        return Ok(());
    }
    let text = format!(
        "The quorum was recovered, and these brokers have not reported their logs yet: {}. Start them, or run `klamm \
         cluster unregister ID` for each broker that is lost for good.",
        brokers.join(", ")
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, text))
}

/// Holds the elections that have waited for the last broker's report, or for the release of the hold.
pub(super) fn elect_waiting(overlay: &mut Overlay) {
    if overlay.image().unreported_brokers().is_empty() {
        let why = Why::new(Cause::QuorumRecovered, "no more logs are expected after the recovery");
        for key in overlay.partitions_where(|_, state| state.leader.is_none()) {
            overlay.change(key, why, |_| {});
        }
    }
}

/// Whether the partition seems to have moved unknown to the recovered metadata, and too few holders have reported yet.
pub(super) fn awaits_moved_logs(state: &PartitionState) -> bool {
    let mut ends = state.last_known_elr.iter().filter_map(|known| known.log_end);
    let missing = ends.clone().filter(|end| end.is_missing()).count();
    let has_moved = ends.any(|end| end == LogEnd::DELETED) || (missing > 0 && state.is_moving());
    has_moved && state.last_known_elr.len() - missing < state.replication_factor().min(state.target().len())
}

/// Whether an I/O error keeps a log on a working disk closed. Its broker retries, and then reports the log's end.
pub(super) fn awaits_unopened_log(image: &Image, state: &PartitionState) -> bool {
    state.last_known_elr.iter().any(|known| {
        let can_report = image.broker(known.broker).is_some() && !image.is_replica_offline(state, known.broker);
        known.log_end == Some(LogEnd::OFFLINE) && can_report
    })
}

pub(super) fn has_missing_logs(state: &PartitionState) -> bool {
    let mut ends = state.last_known_elr.iter().filter_map(|known| known.log_end);
    ends.any(LogEnd::is_missing)
}
