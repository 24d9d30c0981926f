//! The service between controllers: Raft's calls to this member, the watch on a leader, and the calls that found, join,
//! change and describe the quorum. Those are checked here and carried out in `quorum`; what only the leader can carry
//! out is forwarded once.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use klamm_metadata::feature::levels_of_controller;
use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::quorum_client::QuorumClient;
use klamm_proto::quorum::v1::quorum_server::Quorum;
use klamm_transport::tls::{caller, check_sender};
use klamm_types::{ErrorCode, NodeId, Uuid};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::RaftError;
use openraft::raft::AppendError;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, check_cluster, check_origin, running};
use crate::node::{Node, Running};
use crate::peers::client;
use crate::quorum::bootstrap::{self, FoundError};
use crate::quorum::fork::{self, Fingerprint};
use crate::quorum::voters::{self, VoterAction, VoterChange, VotersError};
use crate::quorum::{describe, election, recall};
use crate::raft::convert::{self, Malformed, log_id_to_wire, vote_from_wire, vote_to_wire};
use crate::raft::snapshot::{SNAPSHOT_BYTES_MAX, State};
use crate::raft::{LogId, Raft, Snapshot};
use crate::system::blocking;

pub struct QuorumService {
    node: Arc<Node>,
}

impl QuorumService {
    pub fn new(node: Arc<Node>) -> QuorumService {
        QuorumService { node }
    }

    /// Returns this member if the call is meant for it: the cluster and the store must be those that the caller knows, and
    /// the caller's certificate that of the member that it names.
    fn member(&self, caller: Option<NodeId>, envelope: Option<&wire::Envelope>) -> Result<Running, Status> {
        let envelope = envelope.ok_or_else(|| Status::invalid_argument("the call has no envelope"))?;
        let running = running(&self.node)?;
        check_cluster(Some(running.cluster_id), &envelope.cluster_id)?;
        if envelope.to_raft_id != running.raft_id {
            let (meant, own) = (envelope.to_raft_id, running.raft_id);
            return Err(Status::failed_precondition(format!(
                "the call is for member {meant}, but this is member {own}"
            )));
        }
        // A member that has just joined may not know the others yet.
        if caller.is_some()
            && let Some(sender) = running.node_of(envelope.from_raft_id)
        {
            check_sender(caller, sender)?;
        }
        Ok(running)
    }

    /// Like `member`, for a call into Raft, which keeps running until the second value is dropped.
    fn raft(
        &self,
        caller: Option<NodeId>,
        envelope: Option<&wire::Envelope>,
    ) -> Result<(Raft, OwnedSemaphorePermit), Status> {
        let running = self.member(caller, envelope)?;
        let call = running.begin_call();
        let call = call.ok_or_else(|| Status::unavailable("this controller is stopping"))?;
        Ok((running.raft, call))
    }

    /// A candidate that lacks a committed entry can win only with the vote of an undetected old copy.
    fn check_candidate(&self, last: Option<LogId>) -> Result<(), Status> {
        let own = self.node.log().and_then(|log| log.ends().1);
        // Raft refuses a log that is shorter than this node's, and its answer tells the candidate of a later term.
        if own <= last && last < *self.node.committed_by_peers.lock() {
            return Err(Status::failed_precondition("the candidate lacks committed entries"));
        }
        Ok(())
    }

    async fn receive_snapshot(
        &self,
        caller: Option<NodeId>,
        mut parts: Streaming<wire::SnapshotPart>,
    ) -> Result<wire::SnapshotReply, Status> {
        let Some(wire::SnapshotPart {
            part: Some(wire::snapshot_part::Part::Head(head)),
        }) = parts.message().await?
        else {
            return Err(Status::invalid_argument("a snapshot must begin with its header"));
        };
        self.member(caller, head.envelope.as_ref())?;
        let vote = vote_from_wire(head.vote).map_err(malformed)?;
        let mut bytes = Vec::new();
        while let Some(part) = parts.message().await? {
            let Some(wire::snapshot_part::Part::Data(data)) = part.part else {
                return Err(Status::invalid_argument("a snapshot must have only one header"));
            };
            if bytes.len() + data.len() > SNAPSHOT_BYTES_MAX {
                return Err(Status::resource_exhausted(
                    "the snapshot is larger than this node accepts",
                ));
            }
            bytes.extend_from_slice(&data);
        }
        let snapshot = Bytes::from(bytes);
        let encoded = snapshot.clone();
        // Not on this thread: it answers heartbeats, and decoding a large snapshot takes longer than an election
        // timeout.
        let decoded = blocking(move || Ok(State::decode(encoded).map(|state| state.meta()))).await;
        let decoded = decoded.map_err(|error| Status::internal(error.to_string()))?;
        let meta = decoded.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let snapshot = Snapshot { meta, snapshot };
        let (raft, _call) = self.raft(caller, head.envelope.as_ref())?;
        let reply = raft.install_full_snapshot(vote, snapshot).await;
        let reply = reply.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
        Ok(wire::SnapshotReply {
            vote: Some(vote_to_wire(&reply.vote)),
        })
    }
}

fn malformed(error: Malformed) -> Status {
    Status::invalid_argument(error.to_string())
}

fn fatal(error: RaftError<crate::raft::Types>) -> Status {
    Status::unavailable(error.to_string())
}

#[tonic::async_trait]
impl Quorum for QuorumService {
    async fn append_entries(&self, request: Request<wire::AppendEntriesRequest>) -> Answer<wire::AppendEntriesReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        let (raft, _call) = self.raft(caller, request.envelope.as_ref())?;
        let request = convert::append_from_wire(request).map_err(malformed)?;
        let (arrived, leader) = (Instant::now(), request.vote.leader_id.node_id);
        let reply = raft.append_entries(request).await.map_err(fatal)?;
        if !matches!(reply, Err(AppendError::HigherVote(_))) {
            // A heartbeat may have overtaken a call that waited for the disk.
            self.node
                .leader_contact
                .send_modify(|last| *last = Some(arrived).max(*last));
        }
        let is_leader_unreachable = *self.node.unreachable_leader.lock() == Some(leader);
        Ok(Response::new(convert::append_reply_to_wire(
            &reply,
            is_leader_unreachable,
        )))
    }

    async fn vote(&self, request: Request<wire::VoteRequest>) -> Answer<wire::VoteReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        let (raft, _call) = self.raft(caller, request.envelope.as_ref())?;
        let own = raft.server_metrics().borrow_watched().vote;
        let request = convert::vote_request_from_wire(request, own).map_err(malformed)?;
        self.check_candidate(request.last_log_id)?;
        let reply = raft.vote(request).await.map_err(fatal)?;
        Ok(Response::new(convert::vote_reply_to_wire(&reply)))
    }

    async fn pre_vote(&self, request: Request<wire::VoteRequest>) -> Answer<wire::VoteReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        let (raft, _call) = self.raft(caller, request.envelope.as_ref())?;
        let own = raft.server_metrics().borrow_watched().vote;
        let request = convert::vote_request_from_wire(request, own).map_err(malformed)?;
        self.check_candidate(request.last_log_id)?;
        let reply = raft.pre_vote(request).await.map_err(fatal)?;
        Ok(Response::new(convert::vote_reply_to_wire(&reply)))
    }

    async fn install_snapshot(&self, request: Request<Streaming<wire::SnapshotPart>>) -> Answer<wire::SnapshotReply> {
        let caller = caller(&request);
        self.receive_snapshot(caller, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Answer<wire::TransferLeaderReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        let (raft, _call) = self.raft(caller, request.envelope.as_ref())?;
        let request = convert::transfer_from_wire(request).map_err(malformed)?;
        let reply = raft.handle_transfer_leader(request).await;
        let reply = reply.map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(Response::new(wire::TransferLeaderReply {
            accepted: reply.is_ok(),
        }))
    }

    type WatchStream = std::pin::Pin<Box<dyn Stream<Item = Result<wire::WatchMessage, Status>> + Send>>;

    async fn watch(&self, request: Request<wire::WatchRequest>) -> Answer<Self::WatchStream> {
        self.member(caller(&request), request.get_ref().envelope.as_ref())?;
        let incarnation = id_bytes(self.node.config.identity.incarnation().as_bytes());
        let hello = wire::WatchMessage {
            incarnation: incarnation.clone(),
            goodbye: false,
        };
        let node = self.node.clone();
        let goodbye = async move {
            node.stopped().await;
            Ok(wire::WatchMessage {
                incarnation,
                goodbye: true,
            })
        };
        Ok(Response::new(Box::pin(
            stream::once(async { Ok(hello) }).chain(stream::once(goodbye)),
        )))
    }

    async fn suspect(&self, request: Request<wire::SuspectRequest>) -> Answer<wire::SuspectReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        let running = self.member(caller, request.envelope.as_ref())?;
        // If the queue is full, the hint is dropped: a late one is worthless.
        let _ = self.node.hints.try_send(request.suspect_raft_id);
        let last_log_id = election::last_flushed(&running.raft).as_ref().map(log_id_to_wire);
        Ok(Response::new(wire::SuspectReply { last_log_id }))
    }

    async fn hello(&self, request: Request<wire::HelloRequest>) -> Answer<wire::HelloReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        check_sender(caller, NodeId(request.node_id))?;
        hello(&self.node, &request).await.map(Response::new)
    }

    async fn found(&self, request: Request<wire::Founding>) -> Answer<wire::FoundReply> {
        found(&self.node, &request.into_inner()).await?;
        Ok(Response::new(wire::FoundReply {}))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Answer<wire::JoinReply> {
        let (caller, request) = (caller(&request), request.into_inner());
        check_origin(&self.node, caller, request.node_id, request.hops)?;
        join(&self.node, request).await.map(Response::new)
    }

    async fn change_voters(&self, request: Request<wire::ChangeVotersRequest>) -> Answer<wire::ChangeVotersReply> {
        let request = request.into_inner();
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        change_voters(&self.node, request).await.map(Response::new)
    }

    async fn describe(&self, request: Request<wire::DescribeRequest>) -> Answer<wire::DescribeReply> {
        let request = request.into_inner();
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        describe(&self.node).await.map(Response::new)
    }
}

const HOPS_MAX: u32 = 1;
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn hello(node: &Node, request: &wire::HelloRequest) -> Result<wire::HelloReply, Status> {
    let recalled = recall::remember(node, request).await;
    let recalled = recalled.map_err(|error| Status::unavailable(format!("recording the store's age: {error}")))?;
    let unreadable = |error| Status::unavailable(format!("reading the quorum's log: {error}"));
    let theirs = Fingerprint::from_wire(request.committed.as_ref(), request.committed_checksum);
    let has_forked = fork::has_forked(node, theirs).await.map_err(unreadable)?;
    // Only a starting caller compares entries, so the other calls do not read the log.
    let committed = match theirs {
        Some(_) => fork::last_committed(node).await.map_err(unreadable)?,
        None => fork::last_committed_id(node),
    };
    let lost = node.has_lost_its_store();
    let stored = node.stored();
    Ok(wire::HelloReply {
        node_id: stored.node_id.0,
        store_id: id_bytes(&stored.store_id.0),
        cluster_id: node.config.identity.cluster_bytes(),
        initialized: node.is_initialized(),
        raft_id: stored.raft_id.unwrap_or(0),
        address: node.config.own_address.clone(),
        lost,
        known: recalled.known.map(|known| known.to_wire()),
        promised: recalled.promised.map(|promise| promise.to_wire()),
        committed: committed.map(|entry| log_id_to_wire(&entry.id)),
        committed_checksum: committed.and_then(|entry| entry.checksum),
        has_forked,
        takes_part: node.running().is_some(),
    })
}

pub async fn found(node: &Arc<Node>, founding: &wire::Founding) -> Result<(), Status> {
    bootstrap::accept(node, founding).await.map_err(|error| match error {
        FoundError::Malformed(_) => Status::invalid_argument(error.to_string()),
        FoundError::Member | FoundError::NotFor => Status::failed_precondition(error.to_string()),
        FoundError::OtherCluster(_) => Status::permission_denied(error.to_string()),
        FoundError::Store(_) | FoundError::Raft(_) => Status::internal(error.to_string()),
    })
}

/// Takes a store into the quorum. The call is forwarded to the leader, which the caller may not know.
pub async fn join(node: &Node, mut request: wire::JoinRequest) -> Result<wire::JoinReply, Status> {
    check_cluster(node.config.identity.cluster_id(), &request.cluster_id)?;
    let running = running(node)?;
    if let Some(mut leader) = elsewhere(&running, request.hops)? {
        request.hops += 1;
        return match tokio::time::timeout(CHANGE_TIMEOUT, leader.join(request)).await {
            Ok(answer) => answer.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded(
                "the active controller did not answer in time",
            )),
        };
    }
    let store_id = Uuid::from_slice(&request.store_id);
    let store_id = store_id.ok_or_else(|| Status::invalid_argument("a store id must have 16 bytes"))?;
    let member = crate::raft::Member {
        node_id: NodeId(request.node_id),
        store_id,
        address: request.address,
    };
    let known = levels_of_controller(&request.features);
    let admit = || match node.feed.image().unknown_level(&known) {
        None => Ok(()),
        Some((feature, level)) => Err(VotersError::TooOld {
            node: NodeId(request.node_id),
            feature: feature.to_owned(),
            level,
        }),
    };
    let work = voters::take_in(&running, member, admit);
    let raft_id = match tokio::time::timeout(CHANGE_TIMEOUT, work).await {
        Ok(Ok(raft_id)) => raft_id,
        Ok(Err(error @ VotersError::TooOld { .. })) => {
            tracing::warn!(%error, "did not admit a node to the quorum");
            return Err(Status::unimplemented(error.to_string()));
        }
        Ok(Err(error)) => return Err(Status::failed_precondition(error.to_string())),
        Err(_) => {
            return Err(Status::deadline_exceeded(
                "the quorum did not accept the store as a member in time",
            ));
        }
    };
    Ok(wire::JoinReply {
        cluster_id: id_bytes(running.cluster_id.as_bytes()),
        raft_id,
    })
}

pub async fn change_voters(
    node: &Node,
    mut request: wire::ChangeVotersRequest,
) -> Result<wire::ChangeVotersReply, Status> {
    let running = running(node)?;
    if running.leadership().is_some() {
        let change = VoterChange {
            node_id: NodeId(request.node_id),
            store_id: Uuid::from_slice(&request.store_id),
            action: if request.remove {
                VoterAction::Remove
            } else if request.unregister {
                VoterAction::Unregister
            } else {
                VoterAction::Add
            },
        };
        let result = tokio::time::timeout(CHANGE_TIMEOUT, voters::change(&running, change)).await;
        return Ok(match result {
            Ok(Ok(())) => wire::ChangeVotersReply::default(),
            Ok(Err(error)) => reply(error.code(), error.to_string()),
            Err(_) => reply(
                ErrorCode::RequestTimedOut,
                "the quorum has not committed the change yet".into(),
            ),
        });
    }
    let Some(mut leader) = elsewhere(&running, request.hops)? else {
        return Ok(reply(
            ErrorCode::NotController,
            "no controller is known to be active".into(),
        ));
    };
    request.hops += 1;
    match tokio::time::timeout(CHANGE_TIMEOUT, leader.change_voters(request)).await {
        Ok(answer) => answer.map(Response::into_inner),
        Err(_) => Ok(reply(
            ErrorCode::RequestTimedOut,
            "the active controller did not answer in time".into(),
        )),
    }
}

/// The leader, if it is another node and the call may still be forwarded to it.
fn elsewhere(running: &Running, hops: u32) -> Result<Option<QuorumClient<Channel>>, Status> {
    let leader = running
        .leader()
        .filter(|(id, _)| *id != running.raft_id && hops < HOPS_MAX);
    let Some((_, member)) = leader else { return Ok(None) };
    let channel = running.peers.channel(&member);
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(Some(client(channel)))
}

fn reply(code: ErrorCode, message: String) -> wire::ChangeVotersReply {
    wire::ChangeVotersReply {
        error_code: i32::from(code.code()),
        message,
    }
}

/// The quorum as this node knows it. Other nodes call this only on the leader.
pub async fn describe(node: &Node) -> Result<wire::DescribeReply, Status> {
    let running = running(node)?;
    let described = tokio::time::timeout(DESCRIBE_TIMEOUT, describe::own(node, &running)).await;
    described.map_err(|_| Status::deadline_exceeded("describing the quorum timed out"))
}
