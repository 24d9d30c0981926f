//! The records that a quorum rebuilt from a snapshot must write before it decides anything else.
//!
//! The snapshot may be older than the last entry that the lost quorum committed. So every leader epoch is raised well
//! above the one in the snapshot, every leader is deposed, and every broker is fenced until it shows that it is alive.
//!
//! A backup is even older, and its in-sync replicas mean nothing: one of them may have fallen behind since. If it led,
//! acknowledged records of the others would be lost. So the logs decide. The registration of every broker is replaced
//! by one without a process, and each broker has to register again and report its log ends. A partition waits for all
//! its replicas, and the one with the longest log leads.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, RegisterBroker};
use klamm_types::{Incarnation, LeaderEpoch, NodeId};

use super::brokers::change_broker;
use super::overlay::{Overlay, Why};
use crate::image::BrokerState;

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
    match basis {
        Basis::Members => fence_all(overlay),
        Basis::Logs => forget_processes(overlay),
    }
    let why = Why::new(Cause::QuorumRecovered, evidence(basis));
    for key in overlay.partitions_where(|_, _| true) {
        let Some(state) = overlay.image().partition(key.topic, key.partition) else {
            continue;
        };
        let floor = LeaderEpoch(state.leader_epoch.0.saturating_add(i32::from(raise_by)));
        // Replicas on unregistered brokers are not waited for.
        let registered = |replica: &NodeId| overlay.image().broker(*replica).is_some();
        let replicas = state.replicas.iter().copied().filter(registered).collect();
        overlay.change(key, why, |draft| {
            // All members leave the ISR at once, so that all are equally eligible.
            draft.isr.clear();
            draft.depose = true;
            draft.epoch_floor = floor;
            if basis == Basis::Logs {
                draft.recalled = replicas;
            }
        });
    }
}

fn evidence(basis: Basis) -> &'static str {
    match basis {
        Basis::Members => "a new quorum was built from a snapshot",
        Basis::Logs => "a new quorum was built from a backup",
    }
}

fn fence_all(overlay: &mut Overlay) {
    let why = Why::new(Cause::QuorumRecovered, evidence(Basis::Members));
    let alive = overlay.image().brokers().iter().filter(|(_, state)| !state.fenced);
    for id in alive.map(|(&id, _)| id).collect::<Vec<_>>() {
        change_broker(overlay, id, why.about(id), |change| change.fenced = true);
    }
}

/// Registers every broker again with the same data, but without a process; see [`is_of_no_process`].
fn forget_processes(overlay: &mut Overlay) {
    let why = Why::new(Cause::QuorumRecovered, evidence(Basis::Logs));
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

/// Whether the metadata came from a backup and the broker has not registered since.
pub(super) fn is_of_no_process(broker: &BrokerState) -> bool {
    broker.incarnation == Incarnation::ZERO
}
