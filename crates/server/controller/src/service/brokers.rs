//! The service for brokers. If this node acts as the controller, requests are decided here; otherwise they are
//! forwarded.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::core::RequestId;
use klamm_metadata_records::requests::controller_request::Request as Kind;
use klamm_metadata_records::requests::{ControllerReply, SessionRequest, UpdateFeaturesRequest};
use klamm_proto::controller::v1 as wire;
use klamm_proto::controller::v1::controller_client::ControllerClient as GrpcClient;
use klamm_proto::controller::v1::controller_server::Controller;
use klamm_trace::{Context, Kind as SpanKind, Span};
use klamm_transport::channel::MESSAGE_BYTES_MAX;
use klamm_transport::tls::{caller, check_sender};
use klamm_types::{BrokerEpoch, ErrorCode, NodeId};
use tokio::sync::{OwnedMutexGuard, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::{Answer, check_cluster, check_origin, controller, running, streams};
use crate::node::Node;
use crate::quorum::levels;
use crate::shell::{Input, not_controller};
use crate::{plans, spans};

/// A request is forwarded once: from a controller that is not active to the one that it considers active.
const HOPS_MAX: u32 = 1;
const DEADLINE_MAX: Duration = Duration::from_secs(60);
const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);

pub struct BrokerService {
    node: Arc<Node>,
}

impl BrokerService {
    pub fn new(node: Arc<Node>) -> BrokerService {
        BrokerService { node }
    }

    fn reply(&self, reply: ControllerReply) -> Response<wire::SubmitReply> {
        let (controller, controller_address) = controller(self.node.known_active());
        Response::new(wire::SubmitReply {
            cluster_id: self.node.config.identity.cluster_bytes(),
            controller,
            controller_address,
            reply: Some(reply),
        })
    }

    /// Continues a trace that came with a request.
    fn span(&self, from: Option<Context>, request: &Kind) -> Option<Span> {
        let mut span = self.node.config.tracer.continued(from?, "decide", SpanKind::Server)?;
        span.set("klamm.request", spans::request_name(request));
        Some(span)
    }

    /// Returns the shell's reply, or REQUEST_TIMED_OUT after `limit`.
    pub async fn decide(
        &self,
        from: NodeId,
        request: Kind,
        limit: Duration,
        trace: Option<Context>,
    ) -> Result<ControllerReply, Status> {
        let id = RequestId(self.node.number());
        let (reply, answer) = oneshot::channel();
        let request = Box::new(request);
        let input = Input::Request {
            id,
            from,
            request,
            wait_max: limit,
            reply,
            trace,
        };
        let mut waiting = Waiting {
            node: self.node.clone(),
            id,
            answered: false,
        };
        let closed = || Status::unavailable("this controller is stopping");
        let asked = async {
            self.node.inputs.send(input).await.map_err(|_| closed())?;
            answer.await.map_err(|_| closed())
        };
        let result = tokio::time::timeout(limit, asked).await;
        waiting.answered = result.is_ok();
        match result {
            Ok(reply) => reply,
            Err(_) => Ok(not_in_time()),
        }
    }

    /// UpdateFeatures. It is decided apart from the call: no controller may join before the outcome is known, also if the
    /// caller has gone by then.
    async fn update_features(
        &self,
        from: NodeId,
        mut update: UpdateFeaturesRequest,
        limit: Duration,
        trace: Option<Context>,
    ) -> Result<ControllerReply, Status> {
        let began = Instant::now();
        let members_stay = match self.ask_controllers(&mut update, limit).await? {
            Ok(turn) => turn,
            Err(reply) => return Ok(reply),
        };
        let service = BrokerService::new(self.node.clone());
        let decided = tokio::spawn(async move {
            let update = Kind::UpdateFeatures(update);
            let reply = service.decide(from, update, DEADLINE_MAX, trace).await;
            drop(members_stay);
            reply
        });
        match tokio::time::timeout(limit.saturating_sub(began.elapsed()), decided).await {
            Ok(reply) => reply.map_err(|_| Status::unavailable("this controller is stopping"))?,
            Err(_) => Ok(not_in_time()),
        }
    }

    /// Adds to the request which levels the members of the quorum know. They stay the same while the guard is held.
    async fn ask_controllers(
        &self,
        update: &mut UpdateFeaturesRequest,
        limit: Duration,
    ) -> Result<Result<OwnedMutexGuard<()>, ControllerReply>, Status> {
        let running = running(&self.node)?;
        let asked = tokio::time::timeout(limit, levels::ask_controllers(&running, update)).await;
        let (code, error_message) = match asked {
            Ok(Ok(turn)) => return Ok(Ok(turn)),
            Ok(Err(error)) => (error.code(), error.to_string()),
            Err(_) => {
                let text = "not all controllers answered in time, or the quorum's members are being changed";
                (ErrorCode::RequestTimedOut, text.to_owned())
            }
        };
        Ok(Err(ControllerReply {
            error_code: i32::from(code.code()),
            error_message,
            ..ControllerReply::default()
        }))
    }

    async fn pass_on(
        &self,
        mut request: wire::SubmitRequest,
        limit: Duration,
        trace: Option<Context>,
    ) -> Result<wire::SubmitReply, Status> {
        let running = running(&self.node)?;
        let nobody = || Status::unavailable("no controller is known to be active");
        let (raft_id, member) = running.leader().ok_or_else(nobody)?;
        if raft_id == running.raft_id {
            return Err(nobody());
        }
        request.hops += 1;
        let channel = running.peers.channel(&member);
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        let mut client = GrpcClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);
        let mut request = Request::new(request);
        if let Some(context) = trace {
            spans::send(request.metadata_mut(), context);
        }
        let answer = tokio::select! {
            answer = tokio::time::timeout(limit, client.submit(request)) => answer,
            // A kept connection to a vanished leader takes seconds to fail.
            () = running.until_deposed(raft_id) => return Err(Status::aborted("the active controller has changed")),
        };
        match answer {
            Ok(answer) => answer.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded(
                "the active controller did not answer in time",
            )),
        }
    }
}

/// Tells the shell if the caller of a request has gone away.
struct Waiting {
    node: Arc<Node>,
    id: RequestId,
    answered: bool,
}

fn not_in_time() -> ControllerReply {
    ControllerReply {
        error_code: i32::from(ErrorCode::RequestTimedOut.code()),
        error_message: "the controller did not finish in time".into(),
        ..ControllerReply::default()
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if !self.answered {
            // If the queue is full, the reply is made for nothing, which does no harm.
            drop(self.node.inputs.try_send(Input::RequestAbandoned { id: self.id }));
        }
    }
}

/// The broker that a request comes from, if it is one that only a broker sends, about itself.
fn speaks_for(request: &Kind) -> Option<NodeId> {
    let broker = match request {
        Kind::RegisterBroker(request) => request.broker,
        Kind::AllocateProducerIds(request) => request.broker,
        Kind::AlterPartition(request) => request.broker,
        Kind::ControlledShutdown(request) => request.broker,
        Kind::ReportUsage(request) => request.broker,
        Kind::ReportDamage(request) => request.broker,
        _ => return None,
    };
    Some(NodeId(broker))
}

#[tonic::async_trait]
impl Controller for BrokerService {
    async fn submit(&self, request: Request<wire::SubmitRequest>) -> Answer<wire::SubmitReply> {
        let (trace, caller) = (spans::received(request.metadata()), caller(&request));
        let request = request.into_inner();
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        check_origin(&self.node, caller, request.node_id, request.hops)?;
        let limit = match request.deadline_ms {
            0 => DEADLINE_DEFAULT,
            millis => Duration::from_millis(u64::from(millis)).min(DEADLINE_MAX),
        };
        if self.node.acting.borrow().is_some() {
            let kind = request.request.and_then(|request| request.request);
            let kind = kind.ok_or_else(|| Status::invalid_argument("the request is empty or of an unknown kind"))?;
            if let Some(broker) = speaks_for(&kind) {
                check_sender(caller.map(|_| NodeId(request.node_id)), broker)?;
            }
            let mut span = self.span(trace, &kind);
            let context = span.as_ref().map(Span::context);
            let from = NodeId(request.node_id);
            let reply = match kind {
                Kind::UpdateFeatures(update) => self.update_features(from, update, limit, context).await?,
                Kind::ReportUsage(report) => plans::report(&self.node, report),
                Kind::ManagePlan(request) => {
                    let running = running(&self.node)?;
                    let managed = tokio::time::timeout(limit, plans::manage(&self.node, &running, request)).await;
                    managed.unwrap_or_else(|_| Ok(not_in_time()))?
                }
                Kind::UpdatePlan(_) => {
                    return Err(Status::invalid_argument("only the active controller updates plans"));
                }
                kind => self.decide(from, kind, limit, context).await?,
            };
            if let Some(span) = &mut span
                && reply.error_code != 0
            {
                span.fail(reply.error_message.clone());
            }
            return Ok(self.reply(reply));
        }
        if request.hops < HOPS_MAX && self.node.running().is_some_and(|running| running.leader().is_some()) {
            return self.pass_on(request, limit, trace).await.map(Response::new);
        }
        Ok(self.reply(not_controller()))
    }

    type SessionStream = ReceiverStream<Result<wire::SessionMessage, Status>>;

    async fn session(&self, request: Request<Streaming<SessionRequest>>) -> Answer<Self::SessionStream> {
        let caller = caller(&request);
        streams::open_session(self.node.clone(), caller, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn suspect(&self, request: Request<wire::SuspectBrokerRequest>) -> Answer<wire::SuspectBrokerReply> {
        let request = request.into_inner();
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        if self.node.acting.borrow().is_none() {
            return Err(Status::failed_precondition("this node is not the active controller"));
        }
        let (broker, broker_epoch) = (NodeId(request.broker), BrokerEpoch(request.broker_epoch));
        // If the queue is full, the hint is dropped: a late one is worthless.
        drop(self.node.inputs.try_send(Input::FollowerHint { broker, broker_epoch }));
        Ok(Response::new(wire::SuspectBrokerReply {}))
    }

    type FollowMetadataStream = ReceiverStream<Result<wire::MetadataUpdate, Status>>;

    async fn follow_metadata(
        &self,
        request: Request<wire::FollowMetadataRequest>,
    ) -> Answer<Self::FollowMetadataStream> {
        let caller = caller(&request);
        let request = request.into_inner();
        check_cluster(self.node.config.identity.cluster_id(), &request.cluster_id)?;
        check_sender(caller, NodeId(request.node_id))?;
        let running = running(&self.node)?;
        Ok(Response::new(streams::follow_metadata(
            self.node.clone(),
            running,
            request.applied_index,
        )))
    }
}
