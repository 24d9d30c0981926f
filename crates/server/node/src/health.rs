//! Decides whether a node is alive, ready, available and in sync, from what was observed. It makes no requests itself.
//!
//! ```text
//!   alive      its threads run tasks; if not, a restart may help     still alive with a stalled disk or no quorum
//!   ready      it serves clients that connect to it                  still ready without an active controller
//!   available  ready, reached by its peers, no replica known to lag  required by a rollout and an eviction
//!   in sync    available, and an active controller confirms it       required before another node is stopped
//! ```
//! Each state requires everything that the one above it requires.

use std::collections::BTreeSet;

use klamm_metadata::Image;
use klamm_types::NodeId;

use crate::setup::Progress;

/// The reason why a removed broker is not ready.
pub const REMOVED_REASON: &str =
    "this broker was removed from the cluster and can be switched off, unless the node is still a voter";

/// A node that is behind the quorum by more entries than this sends clients to former leaders.
const BEHIND_MAX: u64 = 100;

/// Whether the program accepts clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clients {
    NotYet,
    Served,
    /// The node is being stopped.
    NoMore,
}

/// The observed state of a node at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Seen {
    pub life: Life,
    pub clients: Clients,
    /// The last metadata entry that this node has published, and the last one that the quorum is known to have
    /// committed.
    pub applied_index: u64,
    pub committed_index: u64,
    /// The node's controller has an empty store, and cannot vote yet.
    pub is_joining_quorum: bool,
    /// `None` without the broker role.
    pub broker: Option<SeenBroker>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Life {
    /// Why the node cannot continue. Its process is about to end.
    pub failure: Option<String>,
    /// Whether the threads that carry data run tasks. The control threads do, or this would not be evaluated.
    pub data_threads_turn: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SeenBroker {
    pub membership: Membership,
    pub setup: Progress,
    pub in_session: bool,
    pub partitions: SeenPartitions,
    pub replicas: Replicas,
}

/// The state of this broker in the metadata published here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Membership {
    /// No controller has registered this process yet.
    Unregistered,
    /// The metadata is older than the registration of this process.
    Unknown,
    /// A plan has removed this broker.
    Removed,
    Fenced,
    Live,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum SeenPartitions {
    /// They did not report their status: their threads are waiting for a disk.
    Silent,
    /// One should lead or follow, but does neither.
    Idle(String),
    Good,
}

/// The state of the replicas on a broker, according to the metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Replicas {
    InSync,
    /// Some are not in sync; says which.
    Behind(String),
    /// Some are not in sync, but that is true of every live broker, and this broker is the first of them.
    BehindLikeAll(String),
}

/// The outcome of asking a peer to connect to this node's advertised address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CallBack {
    Succeeded,
    Failed,
    /// The peer seems to be up, but has not answered.
    Awaited,
    PeerDown,
}

/// Why a restart may help the node; `None` if the node is alive.
pub(super) fn not_alive(life: &Life) -> Option<String> {
    if let Some(failure) = &life.failure {
        return Some(format!("the node has failed: {failure}"));
    }
    let stuck = "the threads that serve clients have stopped running tasks";
    (!life.data_threads_turn).then(|| stuck.to_owned())
}

/// Why clients should not connect to this node; `None` if it is ready.
pub(super) fn not_ready(seen: &Seen) -> Option<String> {
    if let Some(reason) = not_alive(&seen.life) {
        return Some(reason);
    }
    let reason = match seen.clients {
        Clients::NoMore => "the node is stopping",
        Clients::NotYet
            if seen
                .broker
                .as_ref()
                .is_some_and(|broker| broker.membership == Membership::Removed) =>
        {
            REMOVED_REASON
        }
        Clients::NotYet => match seen.broker.as_ref().map(|broker| &broker.setup) {
            Some(Progress::Waiting(reason)) => reason.as_str(),
            _ => "the node is starting: it is waiting for the cluster's metadata",
        },
        Clients::Served => match &seen.broker {
            Some(broker) => return broker_not_ready(seen, broker),
            None => return metadata_behind(seen),
        },
    };
    Some(reason.to_owned())
}

fn broker_not_ready(seen: &Seen, broker: &SeenBroker) -> Option<String> {
    let reason = match broker.membership {
        Membership::Unregistered => "no controller has registered this broker since it was started",
        Membership::Removed => REMOVED_REASON,
        Membership::Unknown => "this broker's metadata predates its start",
        Membership::Fenced => "this broker is fenced: the controllers did not hear from it in time",
        Membership::Live if broker.setup != Progress::Done => match &broker.setup {
            Progress::Waiting(reason) => reason.as_str(),
            _ => "the node is applying its cluster_defaults and initial topics, users and ACLs",
        },
        Membership::Live => {
            return metadata_behind(seen).or_else(|| match &broker.partitions {
                SeenPartitions::Silent => Some("the partitions are not responding: a disk may have stalled".to_owned()),
                SeenPartitions::Idle(partition) => Some(format!("partition {partition} neither leads nor follows")),
                SeenPartitions::Good => None,
            });
        }
    };
    Some(reason.to_owned())
}

fn metadata_behind(seen: &Seen) -> Option<String> {
    let (applied, committed) = (seen.applied_index, seen.committed_index);
    if applied == 0 {
        return Some("this node has not received metadata from a controller yet".to_owned());
    }
    let behind = applied + BEHIND_MAX < committed;
    behind.then(|| format!("the metadata is at entry {applied} of {committed}"))
}

fn cannot_take_over(seen: &Seen) -> Option<String> {
    let joining = "this node's controller is still joining the quorum";
    not_ready(seen).or_else(|| seen.is_joining_quorum.then(|| joining.to_owned()))
}

/// Why a rollout or an eviction should wait for this node; `None` if it is available. Without an active controller, the
/// last known state counts. Otherwise all nodes would be unavailable at once although they serve clients.
pub(super) fn not_available(seen: &Seen) -> Option<String> {
    cannot_take_over(seen).or_else(|| match &seen.broker.as_ref()?.replicas {
        Replicas::Behind(which) => Some(which.clone()),
        Replicas::InSync | Replicas::BehindLikeAll(_) => None,
    })
}

/// Why this node could not take over from its peers yet; `None` if every peer that is up has reached it at `address`.
pub(super) fn not_reached(address: &str, answers: &[(NodeId, CallBack)]) -> Option<String> {
    answers.iter().find_map(|(peer, answer)| match answer {
        CallBack::Succeeded | CallBack::PeerDown => None,
        CallBack::Failed => Some(format!(
            "node {peer} cannot reach this node at {address}; if this lasts, check DNS, firewalls and grpc_advertised"
        )),
        CallBack::Awaited => Some(format!("node {peer} has not confirmed that it reaches this node")),
    })
}

/// Why no other node should be stopped now, as far as this node knows; `None` if it is in sync.
pub(super) fn not_in_sync(seen: &Seen) -> Option<String> {
    if let Some(reason) = cannot_take_over(seen) {
        return Some(reason);
    }
    let broker = seen.broker.as_ref()?;
    if !broker.in_session {
        return Some(
            "this broker has no session with the active controller, so it cannot tell which replicas are in sync"
                .to_owned(),
        );
    }
    match &broker.replicas {
        Replicas::Behind(which) | Replicas::BehindLikeAll(which) => Some(which.clone()),
        Replicas::InSync => None,
    }
}

/// The state of the replicas on `me`. A replica that a move is still adding does not count as behind, and neither does
/// a demoted one that follows its leader closely.
pub(super) fn replicas(image: &Image, me: NodeId) -> Replicas {
    let (mut behind, mut mine, mut more) = (BTreeSet::new(), None, 0);
    for (topic, partition, state) in image.partitions() {
        if state.leader.is_none() || topic.is_deleted() {
            continue;
        }
        for &replica in state.original() {
            if image.has_caught_up(topic, state, replica) {
                continue;
            }
            behind.insert(replica);
            match &mine {
                _ if replica != me => {}
                None => {
                    let offline = image.replica_directory(state, me).filter(|directory| directory.offline);
                    let cause = offline.map_or_else(String::new, |one| format!(", because {} is offline", one.path));
                    mine = Some(format!(
                        "the replica of {}-{partition} is not in sync{cause}",
                        topic.name
                    ));
                }
                Some(_) => more += 1,
            }
        }
    }
    let Some(mut which) = mine else {
        return Replicas::InSync;
    };
    if more > 0 {
        which = format!("{which}, and {more} more");
    }
    let mut live = image.brokers().keys().copied().filter(|&broker| image.is_alive(broker));
    let first = live.clone().next();
    if first == Some(me) && live.all(|broker| behind.contains(&broker)) {
        return Replicas::BehindLikeAll(which);
    }
    Replicas::Behind(which)
}

#[cfg(test)]
#[path = "health/health_test.rs"]
mod tests;
