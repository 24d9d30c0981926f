//! The gRPC services of a controller, for brokers and other controllers. They check and convert messages. Decisions are
//! made by the shell behind them, or by Raft.

mod brokers;
mod quorum;
mod streams;

use std::sync::Arc;

use klamm_proto::controller::v1::controller_server::ControllerServer;
use klamm_proto::quorum::v1::quorum_server::QuorumServer;
use klamm_transport::channel::MESSAGE_BYTES_MAX;
use klamm_transport::tls::check_sender;
use klamm_types::{ClusterId, ErrorCode, NodeId, Uuid};
use tonic::{Response, Status};

use crate::controller::VoterChangeError;
use crate::node::{Node, Running};
use crate::quorum::voters::VoterChange;
use crate::remote::outcome;

pub use brokers::BrokerService;
pub use quorum::QuorumService;

type Answer<T> = Result<Response<T>, Status>;

pub fn controller_server(node: Arc<Node>) -> ControllerServer<BrokerService> {
    ControllerServer::new(BrokerService::new(node))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub fn quorum_server(node: Arc<Node>) -> QuorumServer<QuorumService> {
    QuorumServer::new(QuorumService::new(node))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Changes the voters for callers in this process.
pub async fn members_change(node: &Node, change: VoterChange) -> Result<(), VoterChangeError> {
    let request = change.to_wire(node.config.identity.cluster_bytes());
    match quorum::change_voters(node, request).await {
        Ok(reply) => outcome(reply),
        Err(status) => Err(VoterChangeError {
            code: ErrorCode::BrokerNotAvailable,
            message: status.to_string(),
        }),
    }
}

/// Refuses calls that name another node than the caller's certificate, unless a member of the quorum passes them on.
fn check_origin(node: &Node, caller: Option<NodeId>, claimed: i32, hops: u32) -> Result<(), Status> {
    match caller {
        Some(sender) if hops > 0 && sender != NodeId(claimed) => {
            if node.running().is_some_and(|running| running.has_member(sender)) {
                Ok(())
            } else {
                // Not for ever: after a start this node does not know the members yet. A final refusal would end the
                // process of the node that the call is from.
                Err(Status::unavailable(format!(
                    "node {sender} forwarded a request, but is not a known member of the quorum"
                )))
            }
        }
        _ => check_sender(caller, NodeId(claimed)),
    }
}

fn running(node: &Node) -> Result<Running, Status> {
    node.running()
        .ok_or_else(|| Status::unavailable("this node has not joined a quorum yet"))
}

/// The active controller as messages contain it: node id and address, or -1 and an empty address.
fn controller(active: Option<(NodeId, String)>) -> (i32, String) {
    active.map_or((-1, String::new()), |(node, address)| (node.0, address))
}

/// Refuses callers of another cluster. A caller that does not know its cluster yet is accepted.
fn check_cluster(own: Option<ClusterId>, bytes: &[u8]) -> Result<(), Status> {
    if bytes.is_empty() {
        return Ok(());
    }
    let other = Uuid::from_slice(bytes).ok_or_else(|| Status::invalid_argument("a cluster id must have 16 bytes"))?;
    match own {
        Some(own) if own.0 != other => Err(Status::permission_denied(format!(
            "this is cluster {own}, but the caller belongs to cluster {other}"
        ))),
        _ => Ok(()),
    }
}
