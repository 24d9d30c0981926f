//! The gRPC service that followers call. It only carries messages between their streams and the workers.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt as _, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use klamm_proto::replica::v1::replica_server::SERVICE_NAME;
use klamm_proto::replica::v1::{FollowerMessage, Lane as LaneMessage, Open, follower_message};
use klamm_replication::{Event, Lane, event};
use klamm_transport::plain_cause;
use klamm_transport::tls::{ConnectionInfo, check_sender};
use klamm_transport::traffic::Traffic;
use klamm_types::{BrokerEpoch, ClusterId, NodeId, TopicPartition, chain};
use tonic::body::Body;
use tonic::codec::BufferSettings;
use tonic::codegen::http::{HeaderMap, Request, Response, header};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::server::NamedService;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;

use super::convert::{self, MessageError};
use super::dial::MESSAGE_BYTES_MAX;
use super::followers::{EndedPair, FollowerPair, Opening};
use super::outbox::{Outbox, SILENCE_MAX, ToFollower};
use super::{CLOSED, LINKS_MAX, StreamHost, framing, silent};
use crate::grpc::UNSENT_BYTES_MAX;

/// The bytes that one small message counts in a worker's queue.
const MESSAGE_BYTES: usize = 128;

/// Serves the followers of one broker.
pub struct ReplicaService<H> {
    host: Arc<H>,
}

impl<H: StreamHost> ReplicaService<H> {
    /// The service, ready to be added to a tonic server that allows frames of 256 KiB.
    pub(crate) fn server(host: Arc<H>) -> ReplicaService<H> {
        ReplicaService { host }
    }

    /// `caller`: the node that the certificate of the connection names, if it has one.
    fn admit(&self, open: &Open, caller: Option<NodeId>) -> Result<(Opening, Lane), Status> {
        let identity = self
            .host
            .identity()
            .ok_or_else(|| Status::unavailable("this broker has not registered yet"))?;
        if ClusterId::from_slice(&open.cluster_id) != Some(identity.cluster) {
            return Err(Status::failed_precondition("this broker belongs to another cluster"));
        }
        if open.leader_id != identity.node.0 {
            return Err(Status::failed_precondition(format!("this is node {}", identity.node)));
        }
        check_sender(caller, NodeId(open.node_id))?;
        let lane = match open.lane() {
            LaneMessage::InSync => Lane::InSync,
            LaneMessage::CatchUp => Lane::CatchUp,
            LaneMessage::Unspecified => return Err(Status::invalid_argument("the stream names no lane")),
        };
        if open.index as usize >= LINKS_MAX {
            return Err(Status::invalid_argument(format!(
                "a follower may have at most {LINKS_MAX} pairs"
            )));
        }
        let opening = Opening {
            follower: NodeId(open.node_id),
            broker_epoch: BrokerEpoch(open.broker_epoch),
            number: open.pair,
            index: open.index,
        };
        Ok((opening, lane))
    }

    async fn follow(self, request: Request<Body>) -> Result<Response<Body>, Status> {
        if ![framing::PATH, framing::PARALLEL_PATH].contains(&request.uri().path()) {
            return Err(Status::unimplemented("the replica service has no such method"));
        }
        let connection = request.extensions().get::<ConnectionInfo>().cloned();
        let connection =
            connection.ok_or_else(|| Status::internal("the traffic of this connection is not measured"))?;
        let ConnectionInfo { traffic, caller } = connection;
        let decoder = ProstDecoder::<FollowerMessage>::new(BufferSettings::default());
        let mut incoming = Streaming::new_request(decoder, request.into_body(), None, Some(MESSAGE_BYTES_MAX));
        let first = traffic.unless_silent(SILENCE_MAX, incoming.message()).await;
        let first = first.map_err(|_| Status::deadline_exceeded("the stream was not opened in time"))??;
        let Some(follower_message::Message::Open(open)) = first.and_then(|first| first.message) else {
            return Err(Status::invalid_argument("a stream must begin with an open message"));
        };
        let (opening, lane) = self.admit(&open, caller)?;
        let joined = self.host.followers().join(NodeId(open.leader_id), opening);
        let (pair, replaced) = joined.ok_or_else(|| Status::aborted("a newer stream has replaced this one"))?;
        if let Some(replaced) = replaced {
            end(self.host.as_ref(), &replaced);
        }
        let outbox = Arc::clone(pair.outbox(lane));
        // Catch-up batches are not sent in parts: nobody waits for them, and joining parts costs another copy.
        if open.takes_parts && lane == Lane::InSync {
            outbox.put(ToFollower::send_parts);
        }
        let listening = listen(
            Arc::clone(&self.host),
            Arc::clone(&pair),
            incoming,
            Arc::clone(&traffic),
        );
        tokio::spawn(listening);
        respond(send(outbox, traffic))
    }
}

impl<H> Clone for ReplicaService<H> {
    fn clone(&self) -> Self {
        ReplicaService {
            host: Arc::clone(&self.host),
        }
    }
}

impl<H> NamedService for ReplicaService<H> {
    const NAME: &'static str = SERVICE_NAME;
}

impl<H: StreamHost> tower::Service<Request<Body>> for ReplicaService<H> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.follow(request).await.unwrap_or_else(Status::into_http)) })
    }
}

fn respond(messages: impl Stream<Item = Vec<Bytes>> + Send + 'static) -> Result<Response<Body>, Status> {
    let mut trailers = HeaderMap::new();
    Status::ok("").add_header(&mut trailers)?;
    let frames = messages.flat_map(stream::iter).map(Frame::data);
    let frames = frames.chain(stream::iter([Frame::trailers(trailers)]));
    let mut response = Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Status>))));
    response.headers_mut().insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Takes the next message only when the connection has written almost everything before it. On a slow link, messages
/// then wait in the outbox, where others can pass them.
fn send(outbox: Arc<Outbox<ToFollower>>, traffic: Arc<Traffic>) -> impl Stream<Item = Vec<Bytes>> + Send {
    let begin = (outbox, traffic, 0);
    stream::unfold(begin, |(outbox, traffic, handed): (_, Arc<Traffic>, u64)| async move {
        let taken = traffic.until_written(handed.saturating_sub(UNSENT_BYTES_MAX.into()));
        outbox.while_open(taken).await;
        let chunks = framing::encode(&outbox.next().await?);
        // Counts from the bytes written, because HTTP/2 writes a little more than the messages.
        let handed = handed.max(traffic.written()) + chunks.iter().map(Bytes::len).sum::<usize>() as u64;
        Some((chunks, (outbox, traffic, handed)))
    })
}

async fn listen<H: StreamHost>(
    host: Arc<H>,
    pair: Arc<FollowerPair>,
    mut incoming: Streaming<FollowerMessage>,
    traffic: Arc<Traffic>,
) {
    let mut broken = false;
    let reason = loop {
        let message = match traffic.unless_silent(SILENCE_MAX, incoming.message()).await {
            Ok(Ok(Some(message))) => message,
            Ok(Ok(None)) => break CLOSED.to_owned(),
            Ok(Err(status)) => {
                // If the pair has ended already, this error does not mean that the follower has died.
                broken = !pair.has_ended();
                break plain_cause(&status);
            }
            Err(_) => break silent(),
        };
        match read(&pair, message) {
            Ok(events) if events.is_empty() => {}
            Ok(events) => {
                let bytes = events.len() * MESSAGE_BYTES;
                host.tell_admitted(events, &pair, bytes).await;
            }
            Err(error) => break chain(&error),
        }
        if pair.has_ended() {
            break "it reconnected".to_owned();
        }
    };
    if broken {
        host.suspect(pair.follower, pair.broker_epoch);
    }
    let ended = host.followers().leave(&pair);
    if !ended.subscriptions.is_empty() {
        tracing::info!("connection to node {} lost: {reason}", pair.follower);
    }
    end(host.as_ref(), &ended);
}

/// Converts a message to events.
fn read(pair: &FollowerPair, message: FollowerMessage) -> Result<Vec<(TopicPartition, Event)>, MessageError> {
    use follower_message::Message;
    let mut events = Vec::new();
    match message.message.ok_or(MessageError::Empty)? {
        Message::Subscribe(subscribe) => {
            for one in &subscribe.subscriptions {
                let partition = convert::partition_of(&one.topic_id, one.partition)?;
                let subscribe = convert::from_subscription(one, pair.follower, pair.broker_epoch);
                pair.subscribed(partition, subscribe.subscription);
                events.push((partition, Event::Subscribe(subscribe)));
            }
        }
        Message::Acknowledge(acknowledge) => {
            for one in &acknowledge.acknowledgements {
                let partition = convert::partition_of(&one.topic_id, one.partition)?;
                let acknowledge = convert::from_acknowledgement(one, pair.follower, pair.broker_epoch);
                events.push((partition, Event::Acknowledged(acknowledge)));
            }
        }
        Message::Unsubscribe(unsubscribe) => {
            for one in &unsubscribe.unsubscriptions {
                let partition = convert::partition_of(&one.topic_id, one.partition)?;
                pair.unsubscribed(partition, klamm_replication::SubscriptionNumber(one.number));
                events.push((partition, convert::from_unsubscription(one, pair.follower)));
            }
        }
        Message::Receiving(receiving) => {
            for one in &receiving.partitions {
                let partition = convert::partition_of(&one.topic_id, one.partition)?;
                events.push((
                    partition,
                    convert::from_receiving(one, pair.follower, pair.broker_epoch),
                ));
            }
        }
        Message::Open(_) | Message::Heartbeat(_) => {}
    }
    Ok(events)
}

/// Tells the core which subscriptions have ended with their pair.
fn end(host: &impl StreamHost, ended: &EndedPair) {
    let (follower, broker_epoch) = (ended.pair.follower, ended.pair.broker_epoch);
    let events = ended.subscriptions.iter().map(|(&partition, &subscription)| {
        (
            partition,
            Event::FollowerStreamEnded(event::FollowerStreamEnded {
                follower,
                broker_epoch,
                subscription,
            }),
        )
    });
    host.tell(events.collect());
}
