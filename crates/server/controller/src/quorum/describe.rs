//! Describes the quorum: its leader, how far it has committed, and how far each member has come.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata_records::id_bytes;
use klamm_proto::quorum::v1 as wire;
use klamm_types::{ClusterId, NodeId, Timestamp};
use openraft::Instant;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::timeout;

use crate::node::{Node, Running};
use crate::peers::client;
use crate::quorum::voters::matched;
use crate::raft::convert::{Malformed, member_from_wire, member_to_wire};
use crate::raft::{RaftId, StoreId};
use crate::system::now_millis;

const LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// How long this node's Raft may take to report the members. It is busy while its disk is stuck.
const STATE_TIMEOUT: Duration = Duration::from_millis(200);

/// One member of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberDescription {
    pub node_id: NodeId,
    pub store_id: StoreId,
    pub raft_id: RaftId,
    pub address: String,
    /// A voter, or an observer. While the voters are being changed, this shows the old ones.
    pub is_voter: bool,
    /// -1 if the leader has not heard from the member.
    pub log_end_offset: i64,
    pub last_fetch: Timestamp,
    pub last_caught_up: Timestamp,
}

/// The quorum as its leader sees it, or as this node sees it if no leader answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumDescription {
    pub cluster_id: ClusterId,
    pub leader: Option<NodeId>,
    pub leader_epoch: i64,
    pub high_watermark: i64,
    pub members: Vec<MemberDescription>,
    /// The connected brokers that are not members.
    pub brokers: Vec<wire::BrokerProgress>,
}

/// Why the quorum cannot be described.
#[derive(Debug, thiserror::Error)]
pub enum DescribeError {
    #[error("this node has not joined a quorum yet")]
    NoQuorum,
    #[error("the leader's description is malformed")]
    Malformed(#[from] Malformed),
}

/// The leader's description, or this node's own.
pub async fn describe(node: &Arc<Node>) -> Result<QuorumDescription, DescribeError> {
    let running = node.running().ok_or(DescribeError::NoQuorum)?;
    let mut reply = own(node, &running).await;
    if let Some((_, member)) = running.leader().filter(|(id, _)| *id != running.raft_id)
        && let Ok(channel) = running.peers.channel(&member)
    {
        let cluster_id = node.config.identity.cluster_bytes();
        let asked = timeout(
            LEADER_TIMEOUT + node.allowance(member.node_id),
            client(channel).describe(wire::DescribeRequest { cluster_id }),
        )
        .await;
        if let Ok(Ok(leaders)) = asked {
            reply = leaders.into_inner();
        }
    }
    from_wire(reply).map_err(DescribeError::from)
}

/// This node's own view. On the leader it describes the whole quorum.
pub async fn own(node: &Node, running: &Running) -> wire::DescribeReply {
    // Asked first, because the metrics report a change slightly late and the caller may have just made one.
    let asked = timeout(STATE_TIMEOUT, running.membership()).await;
    let metrics = running.raft.metrics().borrow_watched().clone();
    let membership = match asked {
        Ok(Ok(membership)) => membership,
        _ => metrics.membership_config.membership().clone(),
    };
    let now = now_millis();
    let last = metrics.last_log_index.map_or(0, |index| index as i64 + 1);
    let committed = metrics.local_committed.max(metrics.cluster_committed);
    let caught_up = node.caught_up();
    // While the voters are being changed there are two sets. The first has the old voters, which are shown until the
    // change is complete.
    let voters = membership.get_joint_config().first();
    let mut members = Vec::new();
    let mut brokers = node.broker_progress.lock().by_broker();
    for (id, member) in membership.nodes() {
        brokers.remove(&member.node_id);
        let own = *id == running.raft_id;
        let answered = metrics
            .heartbeat
            .as_ref()
            .and_then(|map| map.get(id).cloned().flatten());
        let answered = answered.map(|at| now - i64::try_from(at.elapsed().as_millis()).unwrap_or(now));
        let end = if own {
            last
        } else {
            matched(&metrics, *id).map_or(-1, |id| id.index as i64 + 1)
        };
        let fetch = if own { now } else { answered.unwrap_or(-1) };
        let recorded = caught_up.get(id).copied().unwrap_or(-1);
        members.push(wire::MemberState {
            member: Some(member_to_wire(*id, member)),
            voter: voters.is_some_and(|voters| voters.contains(id)),
            log_end_offset: end,
            last_fetch_timestamp: fetch,
            last_caught_up_timestamp: if end >= last { fetch } else { recorded },
        });
    }
    wire::DescribeReply {
        cluster_id: id_bytes(running.cluster_id.as_bytes()),
        leader_node_id: running.leader().map_or(-1, |(_, member)| member.node_id.0),
        leader_epoch: metrics.current_term as i64,
        high_watermark: committed.map_or(0, |id| id.index as i64 + 1),
        members,
        brokers: brokers.into_values().collect(),
    }
}

pub fn from_wire(reply: wire::DescribeReply) -> Result<QuorumDescription, Malformed> {
    let mut members = Vec::with_capacity(reply.members.len());
    for state in reply.members {
        let (raft_id, member) = member_from_wire(state.member.as_ref().ok_or(Malformed("member"))?)?;
        members.push(MemberDescription {
            node_id: member.node_id,
            store_id: member.store_id,
            raft_id,
            address: member.address,
            is_voter: state.voter,
            log_end_offset: state.log_end_offset,
            last_fetch: Timestamp(state.last_fetch_timestamp),
            last_caught_up: Timestamp(state.last_caught_up_timestamp),
        });
    }
    Ok(QuorumDescription {
        cluster_id: ClusterId::from_slice(&reply.cluster_id).ok_or(Malformed("cluster id"))?,
        leader: (reply.leader_node_id >= 0).then_some(NodeId(reply.leader_node_id)),
        leader_epoch: reply.leader_epoch,
        high_watermark: reply.high_watermark,
        members,
        brokers: reply.brokers,
    })
}
