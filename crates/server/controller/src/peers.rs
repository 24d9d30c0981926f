//! openraft's network: calls from this member to another, each with a time limit, and what the others promised in their
//! answers. Calls that carry entries or a snapshot may take long, as long as bytes keep moving.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{StreamExt, stream};
use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_proto::quorum::v1::quorum_client::QuorumClient;
use klamm_transport::Dialer;
use klamm_transport::channel::{BadAddress, MESSAGE_BYTES_MAX};
use klamm_transport::traffic::Traffic;
use klamm_types::{ClusterId, NodeId};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use parking_lot::Mutex;
use prost::Message as _;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::raft::convert::{self, Malformed, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire};
use crate::raft::{LogId, Member, RaftId, Snapshot, Types, Vote};
use crate::store::sync_time::SyncTime;

/// Snapshots are sent in pieces of this size.
const SNAPSHOT_PIECE_BYTES: usize = 64 * 1024;

/// How long a small call may take, and how long no bytes may move during a large one; [`Peers::allowance`] is added.
/// openraft's own limits are fixed at its start, and it accepts later replies.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// Larger appends get a connection of their own, so that heartbeats and votes do not wait behind them.
const SMALL_BYTES_MAX: usize = 8 * 1024;
/// Smaller appends are sent without asking whether the member has their entries. The simulation's entries are small.
const PROBE_BYTES_MIN: usize = if cfg!(test) { 512 } else { 64 * 1024 };

type Answer<T> = Result<T, RPCError<Types>>;

/// Creates the connections of one member to the others.
#[derive(Clone)]
pub struct Peers {
    pub cluster_id: ClusterId,
    pub own: RaftId,
    /// The configured addresses. They override those in the membership, which may be outdated.
    pub addresses: Arc<BTreeMap<NodeId, String>>,
    pub dialer: Dialer,
    pub sync_time: SyncTime,
    /// Records what the others have promised.
    pub promises: Promises,
    /// Counts the snapshots that are being sent.
    pub transfers: Transfers,
    /// The members whose last reply said that they cannot connect to this one.
    pub cut_off: Arc<Mutex<BTreeSet<RaftId>>>,
}

impl Peers {
    pub fn address<'a>(&'a self, member: &'a Member) -> &'a str {
        self.addresses.get(&member.node_id).unwrap_or(&member.address)
    }

    /// The kept channel to a member.
    pub fn channel(&self, member: &Member) -> Result<Channel, BadAddress> {
        self.dialer.kept(member.node_id, self.address(member))
    }

    /// How much longer a call to a member may take because of its distance and its disk. The call may wait for one sync
    /// before its own. This node's disk stands in for the member's.
    pub fn allowance(&self, node: NodeId) -> Duration {
        self.dialer.round_trips().allowance(node) + self.sync_time.get() * 2
    }

    pub fn envelope(&self, target: RaftId) -> wire::Envelope {
        let cluster_id = id_bytes(self.cluster_id.as_bytes());
        wire::Envelope {
            cluster_id,
            from_raft_id: self.own,
            to_raft_id: target,
        }
    }
}

pub fn client(channel: Channel) -> QuorumClient<Channel> {
    QuorumClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: RaftId, member: &Member) -> Peer {
        let address = self.address(member);
        let watched = self.dialer.lazy_watched(member.node_id, address);
        if let Err(error) = &watched {
            tracing::error!(target, %error, "a member of the quorum has an invalid address");
        }
        let (channel, traffic) = watched.ok().unzip();
        Peer {
            envelope: self.envelope(target),
            bulk: channel.map(client),
            traffic: traffic.unwrap_or_default(),
            member: member.clone(),
            peers: self.clone(),
        }
    }
}

/// openraft's client for one member. Small calls use the kept connection.
pub struct Peer {
    envelope: wire::Envelope,
    member: Member,
    peers: Peers,
    /// Carries large appends or a snapshot; `None` if the member's address is malformed.
    bulk: Option<QuorumClient<Channel>>,
    traffic: Arc<Traffic>,
}

impl Peer {
    fn client(&self) -> Result<QuorumClient<Channel>, Unreachable<Types>> {
        self.peers
            .channel(&self.member)
            .map(client)
            .map_err(Unreachable::from_string)
    }

    fn bulk_client(&self) -> Result<QuorumClient<Channel>, Unreachable<Types>> {
        let client = self.bulk.clone();
        client.ok_or_else(|| Unreachable::from_string("the member's address is malformed"))
    }

    fn silence_max(&self, option: &RPCOption) -> Duration {
        SILENCE_MAX.max(option.hard_ttl()) + self.peers.allowance(self.member.node_id)
    }

    /// Whether the member has flushed these entries of an earlier leader. A new leader finds the end of a member's log
    /// by sending old entries again, and commits nothing until then. After a change to thousands of partitions, these
    /// entries have many megabytes. An empty append after the last entry proves the same match.
    async fn already_has(&self, rpc: &AppendEntriesRequest<Types>, limit: Duration) -> Answer<bool> {
        let last = rpc.entries.last().map(|entry| entry.log_id);
        if last.is_none_or(|last| last.leader_id == rpc.vote.leader_id) {
            return Ok(false);
        }
        let probe = AppendEntriesRequest {
            vote: rpc.vote,
            prev_log_id: last,
            entries: Vec::new(),
            leader_commit: rpc.leader_commit,
        };
        let message = convert::append_to_wire(&probe, self.envelope.clone());
        let mut client = self.client()?;
        let reply = within(limit, client.append_entries(message)).await?;
        let reply = convert::append_reply_from_wire(reply, &probe).map_err(malformed)?;
        Ok(reply == Ok(last))
    }
}

/// Waits for a call, but not longer than `limit`.
async fn within<T>(limit: Duration, call: impl Future<Output = Result<Response<T>, Status>>) -> Answer<T> {
    match tokio::time::timeout(limit, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(rpc_error(&status)),
        Err(_) => Err(NetworkError::from_string(format!("no answer within {limit:?}")).into()),
    }
}

/// Waits for a call as long as bytes keep moving.
async fn while_moving<T>(
    traffic: &Traffic,
    silence_max: Duration,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Answer<T> {
    #[cfg(test)]
    if crate::test_simulation::is_planted(crate::test_simulation::Planted::TransfersWithDeadline) {
        return within(silence_max, call).await;
    }
    match traffic.while_moving(silence_max, call).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(status)) => Err(rpc_error(&status)),
        Err(_) => Err(NetworkError::from_string(format!("no progress for {silence_max:?}")).into()),
    }
}

fn rpc_error(status: &Status) -> RPCError<Types> {
    match status.code() {
        // The member is unreachable, refuses this one, or another one answers. The next attempt waits for the back-off.
        Code::Unavailable
        | Code::FailedPrecondition
        | Code::Unimplemented
        | Code::Unauthenticated
        | Code::PermissionDenied => Unreachable::from_string(status).into(),
        _ => NetworkError::from_string(status).into(),
    }
}

fn malformed(error: impl ToString) -> RPCError<Types> {
    NetworkError::from_string(error).into()
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Answer<AppendResult<Types>> {
        let message = convert::append_to_wire(&rpc, self.envelope.clone());
        let limit = self.silence_max(&option);
        if message.encoded_len() >= PROBE_BYTES_MIN && self.already_has(&rpc, limit).await? {
            let reply = Ok(rpc.last_log_id());
            self.peers.promises.appended(self.envelope.to_raft_id, &rpc, &reply);
            return Ok(reply);
        }
        let reply = if message.encoded_len() <= SMALL_BYTES_MAX {
            within(limit, self.client()?.append_entries(message)).await?
        } else {
            while_moving(&self.traffic, limit, self.bulk_client()?.append_entries(message)).await?
        };
        if reply.is_leader_unreachable {
            self.peers.cut_off.lock().insert(self.envelope.to_raft_id);
        } else {
            self.peers.cut_off.lock().remove(&self.envelope.to_raft_id);
        }
        let reply = convert::append_reply_from_wire(reply, &rpc).map_err(malformed)?;
        self.peers.promises.appended(self.envelope.to_raft_id, &rpc, &reply);
        Ok(reply)
    }

    async fn vote(&mut self, rpc: VoteRequest<Types>, option: RPCOption) -> Answer<VoteResponse<Types>> {
        let message = convert::vote_request_to_wire(&rpc, self.envelope.clone());
        let mut client = self.client()?;
        let reply = within(self.silence_max(&option), client.vote(message)).await?;
        let reply = convert::vote_reply_from_wire(reply).map_err(malformed)?;
        if reply.is_granted_to(&rpc.vote) {
            self.peers.promises.granted(self.envelope.to_raft_id, &rpc.vote);
        }
        Ok(reply)
    }

    async fn pre_vote(&mut self, rpc: VoteRequest<Types>, option: RPCOption) -> Answer<VoteResponse<Types>> {
        let message = convert::vote_request_to_wire(&rpc, self.envelope.clone());
        let mut client = self.client()?;
        let reply = within(self.silence_max(&option), client.pre_vote(message)).await?;
        convert::vote_reply_from_wire(reply).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let head = wire::SnapshotHead {
            envelope: Some(self.envelope.clone()),
            vote: Some(vote_to_wire(&vote)),
        };
        let head = wire::SnapshotPart {
            part: Some(wire::snapshot_part::Part::Head(head)),
        };
        let pieces = stream::unfold(snapshot.snapshot, |mut rest| async move {
            if rest.is_empty() {
                return None;
            }
            let piece = rest.split_to(rest.len().min(SNAPSHOT_PIECE_BYTES));
            Some((
                wire::SnapshotPart {
                    part: Some(wire::snapshot_part::Part::Data(piece)),
                },
                rest,
            ))
        });
        let mut client = self.bulk_client()?;
        let call = async move {
            client
                .install_snapshot(stream::once(async { head }).chain(pieces))
                .await
        };
        let _transfer = self.peers.transfers.begin();
        // This limit is meant for the time in which the member reads the snapshot and writes it to its disk.
        let limited = while_moving(&self.traffic, option.hard_ttl(), call);
        match select(Box::pin(limited), Box::pin(cancel)).await {
            Either::Left((reply, _)) => {
                let vote = vote_from_wire(reply?.vote).map_err(malformed)?;
                Ok(SnapshotResponse::new(vote))
            }
            Either::Right((closed, _)) => Err(closed.into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Answer<TransferLeaderResponse<Types>> {
        let message = convert::transfer_to_wire(&req, self.envelope.clone());
        let mut client = self.client()?;
        let reply = within(self.silence_max(&option), client.transfer_leader(message)).await?;
        if reply.accepted {
            Ok(Ok(()))
        } else {
            Err(malformed("the member cannot become leader now"))
        }
    }
}

/// What one store has promised to have on its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promise {
    /// The highest vote that it granted or followed.
    pub vote: Vote,
    /// The last entry that it acknowledged under that vote. A later leader may have removed entries of earlier votes.
    pub last: Option<LogId>,
}

impl Promise {
    /// Combines two promises of one store.
    pub fn and(self, other: Promise) -> Promise {
        if self.vote.leader_id == other.vote.leader_id {
            return Promise {
                vote: self.vote,
                last: self.last.max(other.last),
            };
        }
        if self.vote.leader_id > other.vote.leader_id {
            self
        } else {
            other
        }
    }

    pub fn to_wire(self) -> wire::Promise {
        wire::Promise {
            vote: Some(vote_to_wire(&self.vote)),
            last: self.last.as_ref().map(log_id_to_wire),
        }
    }

    pub fn from_wire(message: &wire::Promise) -> Result<Promise, Malformed> {
        Ok(Promise {
            vote: vote_from_wire(message.vote)?,
            last: message.last.as_ref().map(log_id_from_wire),
        })
    }
}

/// The promises of all stores that this process has called. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Promises {
    given: Arc<Mutex<BTreeMap<RaftId, Promise>>>,
}

impl Promises {
    pub fn get(&self, store: RaftId) -> Option<Promise> {
        self.given.lock().get(&store).copied()
    }

    fn note(&self, store: RaftId, promise: Promise) {
        let mut given = self.given.lock();
        let all = given.get(&store).map_or(promise, |known| known.and(promise));
        given.insert(store, all);
    }

    pub fn granted(&self, store: RaftId, vote: &Vote) {
        self.note(
            store,
            Promise {
                vote: *vote,
                last: None,
            },
        );
    }

    pub fn appended(&self, store: RaftId, request: &AppendEntriesRequest<Types>, reply: &AppendResult<Types>) {
        let &Ok(last) = reply else { return };
        self.note(
            store,
            Promise {
                vote: request.vote,
                last,
            },
        );
    }
}

/// Counts the snapshots that are being sent. Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Transfers {
    under_way: Arc<AtomicUsize>,
}

/// One snapshot that is being sent, until this is dropped.
pub struct Transfer(Transfers);

impl Transfers {
    pub fn begin(&self) -> Transfer {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        Transfer(self.clone())
    }

    pub fn are_under_way(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) > 0
    }
}

impl Drop for Transfer {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::LeaderId;

    fn promise(term: u64, index: Option<u64>) -> Promise {
        let leader_id = LeaderId::new(term, 1);
        let last = index.map(|index| LogId { leader_id, index });
        let vote = Vote {
            leader_id,
            committed: true,
        };
        Promise { vote, last }
    }

    #[test]
    fn the_highest_vote_counts_and_under_it_the_furthest_entry() {
        assert_eq!(promise(1, Some(9)).and(promise(1, Some(4))), promise(1, Some(9)));
        assert_eq!(promise(1, None).and(promise(1, Some(4))), promise(1, Some(4)));
        assert_eq!(promise(1, Some(9)).and(promise(2, Some(4))), promise(2, Some(4)));
        assert_eq!(promise(2, None).and(promise(1, Some(9))), promise(2, None));
        assert_eq!(
            Promise::from_wire(&promise(2, Some(4)).to_wire()),
            Ok(promise(2, Some(4)))
        );
    }
}
