//! The records that a quorum rebuilt from a snapshot must write before it decides anything else.
//!
//! The snapshot may be older than the last entry that the lost quorum committed. So every leader epoch is raised well
//! above the one in the snapshot, every leader is deposed, and every broker must register again and report its logs.
//!
//! A backup is even older, and its in-sync replicas mean nothing: one of them may have fallen behind since. If it led,
//! acknowledged records of the others would be lost. So the logs decide: a partition waits for all its replicas, and
//! the one with the longest log leads. `registration/recovered.rs` finds the logs that have moved.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, RegisterBroker};
use klamm_types::{Incarnation, LeaderEpoch, NodeId};

use super::overlay::{Overlay, Why};
use crate::image::{BrokerState, Image, LogEnd, PartitionState};

/// Which replicas may hold all committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// The members of ISR and ELR in the metadata, which are as new as the lost quorum, or nearly.
    Members,
    /// Any replica; only the logs can tell.
    Logs,
}

/// Fences all brokers and raises every leader epoch by at least `raise_by`.
pub fn recover_quorum(overlay: &mut Overlay, raise_by: u16, basis: Basis) {
    forget_processes(overlay, basis);
    super::plans::pause_after_recovery(overlay);
    super::mirrors::pause_after_recovery(overlay);
    let why = Why::new(Cause::QuorumRecovered, evidence(basis));
    for key in overlay.partitions_where(|_, _| true) {
        let Some(state) = overlay.image().partition(key.topic, key.partition) else {
            continue;
        };
        let floor = LeaderEpoch(state.leader_epoch.0.saturating_add(i32::from(raise_by)));
        // Replicas on unregistered brokers are not waited for.
        let registered = |replica: &NodeId| overlay.image().broker(*replica).is_some();
        let replicas = state.replicas.iter().copied().filter(registered).collect();
        // The move may have finished unseen, and then only its targets have the newest records.
        let is_moving = state.is_moving();
        overlay.change(key, why, |draft| {
            // All members leave the ISR at once, so that all are equally eligible.
            draft.isr.clear();
            draft.depose = true;
            draft.forget_former = true;
            draft.epoch_floor = floor;
            if basis == Basis::Logs || is_moving {
                draft.recalled = replicas;
            }
        });
    }
}

fn evidence(basis: Basis) -> &'static str {
    match basis {
        Basis::Members => "the quorum was rebuilt from a snapshot",
        Basis::Logs => "the quorum was rebuilt from a backup",
    }
}

/// Registers every broker again with the same data, but without a process.
fn forget_processes(overlay: &mut Overlay, basis: Basis) {
    let why = Why::new(Cause::QuorumRecovered, evidence(basis));
    let brokers = overlay.image().brokers().iter();
    let registrations: Vec<RegisterBroker> = brokers.map(|(id, state)| state.to_message(*id)).collect();
    for registration in registrations {
        // A broker that has not registered since a backup was restored must still be judged by its logs.
        let earlier = overlay
            .image()
            .broker(NodeId(registration.broker))
            .and_then(Basis::pending_for);
        let basis = earlier.filter(|&earlier| earlier == Basis::Logs).unwrap_or(basis);
        overlay.write(Record::RegisterBroker(RegisterBroker {
            broker_epoch: overlay.image().highest_broker_epoch().0 + 1,
            incarnation: id_bytes(basis.placeholder().as_bytes()),
            fenced: true,
            in_controlled_shutdown: false,
            decision: Some(overlay.decision(why.about(NodeId(registration.broker)))),
            ..registration
        }));
    }
}

impl Basis {
    /// The incarnation in a registration that no process holds.
    fn placeholder(self) -> Incarnation {
        match self {
            Basis::Members => Incarnation::from_u128(u128::MAX),
            Basis::Logs => Incarnation::ZERO,
        }
    }

    /// The basis of the last recovery, if the broker has not registered since.
    pub(super) fn pending_for(broker: &BrokerState) -> Option<Basis> {
        [Basis::Members, Basis::Logs]
            .into_iter()
            .find(|basis| basis.placeholder() == broker.incarnation)
    }
}

impl Image {
    /// Whether no process holds this broker id: the broker is unknown, or has not registered since a quorum recovery.
    pub fn awaits_registration(&self, id: NodeId) -> bool {
        self.broker(id)
            .is_none_or(|broker| Basis::pending_for(broker).is_some())
    }
}

/// Whether the partition seems to have moved unknown to the recovered metadata, and too few holders have reported yet.
pub(super) fn awaits_moved_logs(state: &PartitionState) -> bool {
    let mut ends = state.last_known_elr.iter().filter_map(|known| known.log_end);
    let missing = ends.clone().filter(|end| end.is_missing()).count();
    let has_moved = ends.any(|end| end == LogEnd::DELETED) || (missing > 0 && state.is_moving());
    has_moved && state.last_known_elr.len() - missing < state.replication_factor().min(state.target().len())
}

pub(super) fn has_missing_logs(state: &PartitionState) -> bool {
    let mut ends = state.last_known_elr.iter().filter_map(|known| known.log_end);
    ends.any(LogEnd::is_missing)
}
