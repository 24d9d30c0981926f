//! Single calls to the controllers: submits requests to the active one, whichever that is, until there is an answer or
//! the deadline has passed; describes and changes the quorum.

use std::time::Duration;

use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{ControllerReply, ControllerRequest};
use klamm_proto::controller::v1::SubmitRequest;
use klamm_proto::quorum::v1 as wire;
use klamm_transport::OtherCluster;
use klamm_types::{ErrorCode, NodeId, Uuid};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;

use super::ControllerClient;
use crate::controller::VoterChangeError;
use crate::peers::client;
use crate::quorum::describe::{QuorumDescription, from_wire};
use crate::quorum::voters::{VoterAction, VoterChange};
use crate::spans;

/// The pause after all controllers were asked without success.
const SUBMIT_PAUSE: Duration = Duration::from_millis(10);

/// Why a request has no reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// The request may have been carried out. Every request may be repeated.
    #[error("no controller answered in time; last error: {last}")]
    Deadline { last: String },
    #[error("the controllers belong to another cluster")]
    OtherCluster(#[from] OtherCluster),
    #[error("the controllers refused this node: {0}")]
    Refused(String),
}

impl ControllerClient {
    /// The active controller's reply. REQUEST_TIMED_OUT means that the outcome is unknown; the request may be repeated.
    /// If the connection breaks, the request is repeated here.
    pub async fn submit(&self, mut request: Request, deadline: Duration) -> Result<ControllerReply, SubmitError> {
        let until = Instant::now() + deadline;
        let mut last = String::from("no controllers are known");
        loop {
            for node in self.candidates() {
                let Some(mut client) = self.client(node) else { continue };
                let left = until.saturating_duration_since(Instant::now());
                let message = SubmitRequest {
                    cluster_id: self.identity().cluster_bytes(),
                    node_id: self.identity().node_id().0,
                    hops: 0,
                    deadline_ms: u32::try_from(left.as_millis()).unwrap_or(u32::MAX),
                    request: Some(ControllerRequest {
                        request: Some(request.clone()),
                    }),
                };
                let mut message = tonic::Request::new(message);
                if let Some(parent) = klamm_trace::current() {
                    spans::send(message.metadata_mut(), parent.context());
                }
                let answer = tokio::select! {
                    answer = timeout_at(until, client.submit(message)) => match answer {
                        Err(_) => return Err(SubmitError::Deadline { last }),
                        Ok(answer) => answer,
                    },
                    // The controller that was asked may be paused, so that its answer never comes.
                    () = self.superseded(node) => Err(tonic::Status::aborted("another controller took over")),
                };
                match answer.map(tonic::Response::into_inner) {
                    Ok(answer) => {
                        self.identity().agree_bytes(&answer.cluster_id)?;
                        let reply = answer.reply.unwrap_or_default();
                        if reply.error_code != i32::from(ErrorCode::NotController.code()) {
                            self.heard_active(answer.controller, &answer.controller_address);
                            self.heard_committed(reply.applied_index);
                            return Ok(reply);
                        }
                        last = format!("node {node}: it is not the active controller");
                        self.not_active(node);
                        self.heard_active(answer.controller, &answer.controller_address);
                    }
                    Err(status) if refuses(status.code()) => {
                        return Err(SubmitError::Refused(status.message().to_owned()));
                    }
                    Err(status) => {
                        last = format!("node {node}: {status}");
                        self.not_active(node);
                        request.tell_again();
                    }
                }
            }
            if Instant::now() + SUBMIT_PAUSE >= until {
                return Err(SubmitError::Deadline { last });
            }
            sleep(SUBMIT_PAUSE).await;
        }
    }
}

impl ControllerClient {
    /// If `node` is considered active, waits until another controller is reported to be active. Otherwise waits
    /// forever.
    async fn superseded(&self, node: NodeId) {
        let mut active = self.watch_active();
        if *active.borrow_and_update() != Some(node) {
            std::future::pending::<()>().await;
        }
        loop {
            if active.changed().await.is_err() {
                // Cannot happen while `self` holds the sender.
                std::future::pending::<()>().await;
            }
            if active.borrow().is_some_and(|active| active != node) {
                return;
            }
        }
    }
}

/// Callers of another cluster and malformed messages are refused permanently, so they are not repeated.
pub(super) fn refuses(code: Code) -> bool {
    matches!(code, Code::PermissionDenied | Code::InvalidArgument)
}

const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long one controller may take before the next one is asked.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// No controller has answered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no controller answered in time; last error: {last}")]
pub struct Unanswered {
    pub last: String,
}

impl ControllerClient {
    /// The quorum as its leader sees it. If no leader answers before the deadline, as any other controller sees it.
    pub async fn describe_quorum(&self, deadline: Duration) -> Result<QuorumDescription, Unanswered> {
        let until = Instant::now() + deadline;
        let mut last = String::from("no controllers are known");
        let mut partial = None;
        while Instant::now() < until {
            for node in self.candidates() {
                let Some(channel) = self.channel(node) else { continue };
                let request = wire::DescribeRequest {
                    cluster_id: self.identity().cluster_bytes(),
                };
                let limit = until.min(Instant::now() + ASK_TIMEOUT + self.round_trips().allowance(node));
                match timeout_at(limit, client(channel).describe(request)).await {
                    Ok(Ok(reply)) => {
                        let reply = reply.into_inner();
                        let leader = |state: &&wire::MemberState| {
                            state
                                .member
                                .as_ref()
                                .is_some_and(|member| member.node_id == reply.leader_node_id)
                        };
                        let leader = reply
                            .members
                            .iter()
                            .find(leader)
                            .and_then(|state| state.member.as_ref());
                        self.heard_active(reply.leader_node_id, leader.map_or("", |member| &member.address));
                        let by_leader = reply.leader_node_id == node.0;
                        match from_wire(reply) {
                            Ok(description) if by_leader => return Ok(description),
                            Ok(description) => partial = Some(description),
                            Err(error) => last = format!("node {node}: {error}"),
                        }
                    }
                    Ok(Err(status)) => last = format!("node {node}: {status}"),
                    Err(_) => last = format!("node {node}: no answer"),
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        partial.ok_or(Unanswered { last })
    }

    /// Adds or removes a voter through the active controller.
    pub async fn change_voters(&self, change: VoterChange, deadline: Duration) -> Result<(), VoterChangeError> {
        let until = Instant::now() + deadline;
        let mut last = String::from("no controllers are known");
        while Instant::now() < until {
            for node in self.candidates() {
                let Some(channel) = self.channel(node) else { continue };
                let request = change.to_wire(self.identity().cluster_bytes());
                match timeout_at(until, client(channel).change_voters(request)).await {
                    Ok(Ok(reply)) => match outcome(reply.into_inner()) {
                        Err(error) if error.code == ErrorCode::NotController => last = error.message,
                        outcome => return outcome,
                    },
                    Ok(Err(status)) => last = format!("node {node}: {status}"),
                    Err(_) => last = format!("node {node}: no answer"),
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(VoterChangeError {
            code: ErrorCode::RequestTimedOut,
            message: last,
        })
    }

    /// Tells the active controller that a broker seems to have died, so that it checks. Attempted only once.
    pub async fn suspect(&self, broker: NodeId, broker_epoch: klamm_types::BrokerEpoch) {
        let Some(&node) = self.candidates().first() else { return };
        let Some(mut client) = self.client(node) else { return };
        let limit = ASK_TIMEOUT + self.round_trips().allowance(node);
        let request = klamm_proto::controller::v1::SuspectBrokerRequest {
            cluster_id: self.identity().cluster_bytes(),
            broker: broker.0,
            broker_epoch: broker_epoch.0,
        };
        // If this fails, the controller has other ways to notice.
        drop(tokio::time::timeout(limit, client.suspect(request)).await);
    }
}

impl VoterChange {
    pub(crate) fn to_wire(self, cluster_id: bytes::Bytes) -> wire::ChangeVotersRequest {
        let store = |id: Uuid| bytes::Bytes::copy_from_slice(&id.0);
        wire::ChangeVotersRequest {
            cluster_id,
            node_id: self.node_id.0,
            store_id: self.store_id.map(store).unwrap_or_default(),
            remove: self.action == VoterAction::Remove,
            unregister: self.action == VoterAction::Unregister,
            hops: 0,
        }
    }
}

/// Converts the reply to a result.
pub(crate) fn outcome(reply: wire::ChangeVotersReply) -> Result<(), VoterChangeError> {
    match ErrorCode::from_code(reply.error_code as i16).unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => Ok(()),
        code => Err(VoterChangeError {
            code,
            message: reply.message,
        }),
    }
}
