//! How a node becomes a member of the quorum: its store already belongs to one, or the node founds or joins one.
//!
//! A quorum is founded only when all configured voters answer and none of them has a quorum. The one with the lowest
//! node id then chooses the members and the cluster id. If a node with a fresh store finds an existing quorum, it asks
//! to join; a node that has lost its store comes back in the same way.
//!
//! No quorum is founded while any node may remember an older one, nor if one of the founders has lost its store:
//! everything that the old quorum had decided would be lost silently. An operator has to resolve this.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_transport::{OtherCluster, is_due};
use klamm_types::{ClusterId, NodeId, Uuid};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Response};

use super::recall::{self, Standing};
use crate::node::{CALLS_MAX, Node, Running};
use crate::peers::{Peers, Transfers, client};
use crate::raft::convert::{Malformed, member_from_wire, member_to_wire};
use crate::raft::{Member, Raft, RaftId, StateMachine};

const ASK_TIMEOUT: Duration = Duration::from_millis(500);
/// Founding and joining wait for several writes to disks whose speed is not known yet.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);
/// The pause doubles from the first to the second value, because the nodes of a new cluster often start together.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(3);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);
const MEMBERS_MAX: usize = 1_000;

/// Why a node refuses to found a quorum.
#[derive(Debug, thiserror::Error)]
pub enum FoundError {
    #[error("the bootstrap message is malformed")]
    Malformed(#[from] Malformed),
    #[error("this node is already a member of a quorum")]
    Member,
    #[error("the bootstrap message does not list this node's store")]
    NotFor,
    #[error("the quorum is being formed for another cluster")]
    OtherCluster(#[from] OtherCluster),
    #[error("storing this node's membership of the new quorum")]
    Store(#[source] std::io::Error),
    #[error("starting Raft: {0}")]
    Raft(String),
}

/// Why a quorum has not taken this node in.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// This program does not know the levels of the cluster.
    #[error("{0}")]
    TooOld(String),
    /// It may succeed later.
    #[error("{0}")]
    Failed(String),
}

/// Makes the node a member of the quorum, and retries until that succeeds.
pub async fn run(node: Arc<Node>) {
    let known = node.stored().raft_id.zip(node.config.identity.cluster_id());
    if let Some((raft_id, cluster_id)) = known
        && node.is_initialized()
        && let Err(error) = take_part(&node, raft_id, cluster_id).await
    {
        return node.fail(error);
    }
    if !*node.stopping.borrow() {
        node.may_have_forked.send_replace(false);
    }
    node.note_standing(&Ok(()));
    become_member(node).await;
}

/// Starts Raft, unless the store turns out to be an old copy. In that case a fresh store has replaced it and joins like
/// any other.
///
/// A store without any entries can also be an old copy: it joins under the Raft id that it had before.
async fn take_part(node: &Arc<Node>, raft_id: RaftId, cluster_id: ClusterId) -> Result<(), String> {
    match recall::confirm(node, raft_id).await {
        Ok(Standing::Current) => start(node, raft_id, cluster_id)
            .await
            .map_err(|error| error.to_string()),
        Ok(Standing::Outdated | Standing::Stopping) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// When the node last logged why it is no member yet: one cause must not hide another.
#[derive(Default)]
struct Told {
    /// This configured controller refuses this node.
    refused: BTreeMap<NodeId, Option<Instant>>,
    /// The quorum does not take it in, or can't be founded.
    outside: Option<Instant>,
}

/// For a store that belongs to no quorum yet. Returns at once if Raft is running.
async fn become_member(node: Arc<Node>) {
    let (mut told, mut pause) = (Told::default(), RETRY_PAUSE_MIN);
    // Another node may found the quorum with this one in the meantime.
    while node.running().is_none() && !*node.stopping.borrow() {
        attempt(&node, &mut told).await;
        tokio::select! {
            () = node.stopped() => return,
            _ = node.wait_running() => return,
            () = sleep(pause) => pause = RETRY_PAUSE_MAX.min(pause * 2),
        }
    }
}

async fn attempt(node: &Arc<Node>, told: &mut Told) {
    let replies = ask_all(node, &mut told.refused).await;
    let quorums: Vec<&wire::HelloReply> = replies.values().filter(|reply| reply.initialized).collect();
    if !quorums.is_empty() {
        return join_one(node, &quorums, &mut told.outside).await;
    }
    let own = node.node_id();
    let voters = &node.config.voters;
    let lowest = voters.keys().next() == Some(&own);
    let all_there = voters
        .keys()
        .filter(|id| **id != own)
        .all(|id| replies.contains_key(id));
    if !all_there {
        return;
    }
    let lost = replies.iter().filter(|(_, reply)| reply.lost).map(|(id, _)| id.0);
    let lost: Vec<i32> = lost.chain(node.has_lost_its_store().then_some(own.0)).collect();
    if !lost.is_empty() {
        if is_due(&mut told.outside) {
            tracing::error!(
                ?lost,
                "no controller has the metadata, and the listed controllers have lost their stores; refusing to form \
                 an empty quorum; run `klamm quorum recover` to rebuild the previous one"
            );
        }
        return;
    }
    if lowest {
        match found(node, &replies).await {
            Ok(()) => tracing::info!("formed the quorum"),
            Err(error) => tracing::info!(error, "the quorum could not be formed yet"),
        }
    }
}

/// Asks every other known controller about its store.
async fn ask_all(node: &Node, told: &mut BTreeMap<NodeId, Option<Instant>>) -> BTreeMap<NodeId, wire::HelloReply> {
    let asked = node.contacts.iter().map(|(id, address)| async move {
        let channel = node.config.dialer.kept(*id, address).ok()?;
        let cluster_id = node.config.identity.cluster_bytes();
        let request = wire::HelloRequest {
            node_id: node.node_id().0,
            cluster_id,
            ..Default::default()
        };
        let answer = timeout(ASK_TIMEOUT + node.allowance(*id), client(channel).hello(request)).await;
        Some((*id, answer.ok()?.map(Response::into_inner)))
    });
    let mut replies = BTreeMap::new();
    for (id, answer) in join_all(asked).await.into_iter().flatten() {
        match answer {
            Ok(reply) if reply.node_id == id.0 => {
                replies.insert(id, reply);
            }
            // It belongs to another cluster, or does not take this node for one.
            Err(status)
                if matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated)
                    && is_due(told.entry(id).or_default()) =>
            {
                tracing::warn!(node = %id, reason = status.message(), "a configured controller refused this node");
            }
            Ok(_) | Err(_) => {}
        }
    }
    replies
}

/// Chooses the members, sends them the founding message, then initializes the log with them.
async fn found(node: &Arc<Node>, replies: &BTreeMap<NodeId, wire::HelloReply>) -> Result<(), String> {
    let founding = plan(node, replies)?;
    for (id, address) in &node.config.voters {
        if *id == node.node_id() {
            continue;
        }
        let channel = node.config.dialer.kept(*id, address);
        let channel = channel.map_err(|error| error.to_string())?;
        let told = timeout(JOIN_TIMEOUT, client(channel).found(founding.clone())).await;
        told.map_err(|_| format!("node {id} did not answer"))?
            .map_err(|status| format!("node {id}: {status}"))?;
    }
    accept(node, &founding).await.map_err(|error| error.to_string())?;
    let members: Result<BTreeMap<RaftId, Member>, _> = founding.voters.iter().map(member_from_wire).collect();
    let running = node.wait_running().await;
    running
        .raft
        .initialize(members.map_err(|error| error.to_string())?)
        .await
        .map_err(|error| error.to_string())
}

/// The proposed quorum: every configured voter with its current store.
fn plan(node: &Node, replies: &BTreeMap<NodeId, wire::HelloReply>) -> Result<wire::Founding, String> {
    let mut voters = Vec::new();
    let mut cluster = node.config.identity.cluster_id();
    for (number, (id, address)) in (1..).zip(&node.config.voters) {
        let store_id = match replies.get(id) {
            Some(reply) => {
                if let Some(theirs) = ClusterId::from_slice(&reply.cluster_id) {
                    let own = *cluster.get_or_insert(theirs);
                    if own != theirs {
                        return Err(format!(
                            "node {id} belongs to cluster {theirs}, but other nodes belong to {own}"
                        ));
                    }
                }
                Uuid::from_slice(&reply.store_id).ok_or(format!("node {id} sent no store id"))?
            }
            None => node.stored().store_id,
        };
        voters.push(member_to_wire(
            number,
            &Member {
                node_id: *id,
                store_id,
                address: address.clone(),
            },
        ));
    }
    let cluster_id = cluster.unwrap_or_else(|| ClusterId::from_u128(crate::system::random_number()));
    Ok(wire::Founding {
        cluster_id: id_bytes(cluster_id.as_bytes()),
        voters,
    })
}

/// Takes the place that the founding message gives to this node. The same message may arrive again.
pub async fn accept(node: &Arc<Node>, founding: &wire::Founding) -> Result<(), FoundError> {
    let cluster_id = ClusterId::from_slice(&founding.cluster_id).ok_or(Malformed("cluster id"))?;
    if founding.voters.len() > MEMBERS_MAX {
        return Err(Malformed("list of voters").into());
    }
    let voters = founding
        .voters
        .iter()
        .map(member_from_wire)
        .collect::<Result<Vec<_>, _>>()?;
    let raft_id = {
        let stored = node.stored();
        let own = voters
            .iter()
            .find(|(_, member)| member.node_id == stored.node_id && member.store_id == stored.store_id);
        own.map(|(id, _)| *id).ok_or(FoundError::NotFor)?
    };
    if node.running().is_none() && node.is_initialized() {
        return Err(FoundError::Member);
    }
    node.config.identity.agree(cluster_id)?;
    start(node, raft_id, cluster_id).await
}

/// Asks the members of an existing quorum to take this store in.
async fn join_one(node: &Arc<Node>, quorums: &[&wire::HelloReply], told: &mut Option<Instant>) {
    for reply in quorums {
        let Some(address) = node.contacts.get(&NodeId(reply.node_id)) else {
            continue;
        };
        match ask_to_join(node, NodeId(reply.node_id), address).await {
            Ok((raft_id, cluster_id)) => {
                tracing::info!(raft_id, "joined the quorum");
                if let Err(error) = take_part(node, raft_id, cluster_id).await {
                    node.fail(error);
                }
                return;
            }
            Err(JoinError::TooOld(reason)) => {
                if is_due(told) {
                    tracing::error!(reason, "the quorum refused to admit this node");
                }
            }
            Err(JoinError::Failed(error)) => {
                tracing::debug!(node = reply.node_id, error, "could not join the quorum yet")
            }
        }
    }
}

/// Asks one controller to take this node in. Returns the Raft id and the cluster id.
pub async fn ask_to_join(node: &Node, member: NodeId, address: &str) -> Result<(RaftId, ClusterId), JoinError> {
    let request = wire::JoinRequest {
        node_id: node.node_id().0,
        store_id: id_bytes(&node.stored().store_id.0),
        address: node.config.own_address.clone(),
        cluster_id: node.config.identity.cluster_bytes(),
        hops: 0,
        features: klamm_metadata::feature::supported(),
    };
    let failed = |reason: &dyn std::fmt::Display| JoinError::Failed(reason.to_string());
    let channel = node.config.dialer.kept(member, address);
    let channel = channel.map_err(|error| failed(&error))?;
    let reply = timeout(JOIN_TIMEOUT, client(channel).join(request)).await;
    let reply = reply.map_err(|_| failed(&"no answer"))?;
    let reply = reply.map_err(|status| match status.code() {
        Code::Unimplemented => JoinError::TooOld(status.message().to_owned()),
        _ => failed(&status),
    });
    let reply = reply?.into_inner();
    let cluster_id = ClusterId::from_slice(&reply.cluster_id);
    let cluster_id = cluster_id.ok_or_else(|| failed(&"the answer has no cluster id"))?;
    let agreed = node.config.identity.agree(cluster_id);
    agreed.map_err(|error| failed(&error))?;
    Ok((reply.raft_id, cluster_id))
}

/// Stores this node's Raft id and cluster id, then starts Raft.
async fn start(node: &Arc<Node>, raft_id: RaftId, cluster_id: ClusterId) -> Result<(), FoundError> {
    let _starting = node.starting.lock().await;
    if let Some(running) = node.running() {
        // A founder repeats its message if it did not get the answer.
        let same = running.raft_id == raft_id && running.cluster_id == cluster_id;
        return if same { Ok(()) } else { Err(FoundError::Member) };
    }
    {
        let mut stored = node.stored();
        if stored.raft_id != Some(raft_id) || stored.cluster_id != Some(cluster_id) {
            stored.raft_id = Some(raft_id);
            stored.cluster_id = Some(cluster_id);
            stored.write(&node.config.folder).map_err(FoundError::Store)?;
        }
    }
    let failed = |error: String| FoundError::Raft(error);
    let config = node.config.timing.to_openraft(cluster_id.to_string());
    let config = Arc::new(config.validate().map_err(|error| failed(error.to_string()))?);
    let log = node.log().ok_or_else(|| failed("the store is closed".into()))?;
    let peers = Peers {
        cluster_id,
        own: raft_id,
        addresses: Arc::new(node.config.voters.clone()),
        dialer: node.config.dialer.clone(),
        sync_time: log.sync_time.clone(),
        promises: node.promises.clone(),
        transfers: Transfers::default(),
        cut_off: Arc::default(),
    };
    let machine = StateMachine::new(node.feed.clone(), node.config.folder.clone());
    let machine = machine.with_transfers(peers.transfers.clone());
    let raft = Raft::new(raft_id, config, peers.clone(), log, machine).await;
    let raft = raft.map_err(|error| failed(error.to_string()))?;
    node.set_running(Running {
        raft,
        raft_id,
        cluster_id,
        peers,
        changing: Arc::default(),
        calls: Arc::new(Semaphore::new(CALLS_MAX as usize)),
    });
    Ok(())
}
