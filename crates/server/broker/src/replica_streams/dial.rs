//! Runs one link: connects to the leader twice, opens a stream on each connection, and passes on what it receives.
//!
//! Reading waits while a worker has too many unwritten batches. HTTP/2's window then stops the leader.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _, stream};
use http_body_util::BodyExt as _;
use klamm_proto::replica::v1::{FollowerMessage, LeaderMessage, leader_message};
use klamm_replication::{Event, Lane};
use klamm_transport::traffic::Traffic;
use klamm_transport::{Dialer, plain_cause};
use klamm_types::{NodeId, TopicPartition, chain};
use tonic::body::Body;
use tonic::codec::{BufferSettings, EncodeBody};
use tonic::codegen::http;
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::transport::Channel;
use tonic::{Code, Status};
use tonic_prost::ProstEncoder;
use tower::ServiceExt as _;

use super::answer_parts::AnswerJoiner;
use super::convert::{self, MessageError};
use super::framing::{self, Decoder};
use super::links::{LeaderLink, Target};
use super::outbox::SILENCE_MAX;
use super::parts::Joiner;
use super::{CLOSED, StreamHost, silent};
use crate::grpc;

/// More than the largest batch that a topic can allow, with room for the rest of the message.
pub const MESSAGE_BYTES_MAX: usize = 256 << 20;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);

/// Why a link has ended.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("dialling {address}")]
    Connect {
        address: String,
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
    #[error("opening a replica stream")]
    Open(#[source] Box<Status>),
    #[error("reading a replica stream")]
    Stream(#[source] Box<Status>),
    #[error("the replica stream was silent for {} ms", SILENCE_MAX.as_millis())]
    Silent,
    #[error("the leader closed the replica stream")]
    Ended,
    #[error("reading a message from the leader")]
    Message(#[from] MessageError),
    #[error("reached node {found} instead of node {meant}")]
    WrongNode { meant: i32, found: i32 },
}

impl LinkError {
    /// What the other node did, or how the connection failed.
    pub fn in_plain_words(&self) -> String {
        match self {
            LinkError::Connect { cause, .. } => plain_cause(&**cause),
            LinkError::Open(status) | LinkError::Stream(status) => plain_cause(&**status),
            LinkError::Silent => silent(),
            LinkError::Ended => CLOSED.to_owned(),
            LinkError::Message(_) | LinkError::WrongNode { .. } => chain(self),
        }
    }

    /// Whether the leader is too old for parallel links.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, LinkError::Open(status) if status.code() == Code::Unimplemented)
    }

    /// Whether the leader, or the death of its process, ended an open stream. A failed connection attempt counts
    /// only if the link's other stream was open: a death ends both, and only the first error is seen. Silence on a
    /// stream is left to timeouts.
    pub fn came_from_the_leader(&self, a_stream_was_open: bool) -> bool {
        match self {
            LinkError::Stream(_) | LinkError::Ended => true,
            LinkError::Connect { .. } => a_stream_was_open,
            LinkError::Open(_) | LinkError::Silent | LinkError::Message(_) | LinkError::WrongNode { .. } => false,
        }
    }
}

/// A connection to the leader, on which nothing has been sent yet.
type Connection = (Channel, Arc<Traffic>);

/// Makes a connection for each stream.
pub async fn connect(
    dialer: &Dialer,
    target: &Target,
    window_bytes: usize,
) -> Result<(Connection, Connection), LinkError> {
    let dial = || grpc::dial_data(dialer, target.leader, &target.address, CONNECT_TIMEOUT, window_bytes);
    tokio::try_join!(dial(), dial()).map_err(|error| LinkError::Connect {
        address: target.address.clone(),
        cause: error.into(),
    })
}

/// Runs both streams until either ends.
pub async fn run(
    host: &Arc<impl StreamHost>,
    link: &Arc<LeaderLink>,
    connections: (Connection, Connection),
) -> Result<(), LinkError> {
    let in_sync = carry(host, link, Lane::InSync, connections.0);
    let catch_up = carry(host, link, Lane::CatchUp, connections.1);
    tokio::try_join!(in_sync, catch_up).map(|_| ())
}

async fn carry(
    host: &Arc<impl StreamHost>,
    link: &Arc<LeaderLink>,
    lane: Lane,
    (channel, traffic): Connection,
) -> Result<(), LinkError> {
    let failed = |cause| LinkError::Connect {
        address: link.target.address.clone(),
        cause,
    };
    let sending = stream::unfold(Arc::clone(link), move |link| async move {
        let message = link.outbox(lane).next().await?;
        Some((message, link))
    });
    let opening = traffic
        .unless_silent(SILENCE_MAX, follow(channel.clone(), link.index, sending))
        .await;
    let response = opening.map_err(|_| LinkError::Silent)?;
    let response = response.map_err(|status| {
        if status.source().is_some() {
            // The connection ended without an answer. So it does if the leader refuses this node's certificate.
            failed(status.into())
        } else {
            LinkError::Open(Box::new(status))
        }
    });
    let (mut body, mut decoder) = (response?, Decoder::default());
    link.stream_opened();
    let (mut joiner, mut answers) = (Joiner::default(), AnswerJoiner::default());
    loop {
        let message = traffic
            .unless_silent(SILENCE_MAX, receive(&mut body, &mut decoder))
            .await;
        let message = message.map_err(|_| LinkError::Silent)?;
        let message = message.map_err(|status| LinkError::Stream(Box::new(status)))?;
        let message = message.ok_or(LinkError::Ended)?;
        let events = read(link.target.leader, lane, message, &mut joiner, &mut answers)?;
        host.tell_replicated(events).await;
        if let Some(receiving) = joiner.tell(Instant::now()) {
            link.outbox(lane).put(|queue| queue.push_receiving(receiving));
        }
    }
}

/// Calls `Replica.Follow`, and returns the response body.
async fn follow(
    channel: Channel,
    index: u32,
    messages: impl Stream<Item = FollowerMessage> + Send + 'static,
) -> Result<Body, Status> {
    let encoder = ProstEncoder::new(BufferSettings::default());
    let body = EncodeBody::new_client(encoder, messages.map(Ok), None, Some(MESSAGE_BYTES_MAX));
    let path = if index == 0 {
        framing::PATH
    } else {
        framing::PARALLEL_PATH
    };
    let request = http::Request::post(path)
        .version(http::Version::HTTP_2)
        .header(http::header::CONTENT_TYPE, GRPC_CONTENT_TYPE)
        .header(http::header::TE, "trailers")
        .body(Body::new(body))
        .expect("the path and the headers are valid constants");
    let response = channel
        .oneshot(request)
        .await
        .map_err(|error| Status::from_error(error.into()))?;
    check_status(response.headers())?;
    match response.status() {
        http::StatusCode::OK => Ok(response.into_body()),
        other => Err(Status::unknown(format!("the peer responded with HTTP status {other}"))),
    }
}

/// The leader's next message; `None` once the leader has ended the stream.
async fn receive(body: &mut Body, decoder: &mut Decoder) -> Result<Option<LeaderMessage>, Status> {
    loop {
        if let Some(message) = decoder.next()? {
            return Ok(Some(message));
        }
        let Some(frame) = body.frame().await else {
            return Ok(None);
        };
        match frame?.into_data() {
            Ok(chunk) => decoder.push(chunk),
            Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status)?,
        }
    }
}

fn check_status(headers: &http::HeaderMap) -> Result<(), Status> {
    let failure = Status::from_header_map(headers).filter(|status| status.code() != Code::Ok);
    failure.map_or(Ok(()), Err)
}

/// Converts a message to events.
fn read(
    leader: NodeId,
    lane: Lane,
    message: LeaderMessage,
    joiner: &mut Joiner,
    answer_joiner: &mut AnswerJoiner,
) -> Result<Vec<(TopicPartition, Event)>, LinkError> {
    use leader_message::Message;
    let mut events = Vec::new();
    match message.message.ok_or(MessageError::Empty)? {
        Message::Opened(opened) if opened.node_id == leader.0 => {}
        Message::Opened(opened) => {
            return Err(LinkError::WrongNode {
                meant: leader.0,
                found: opened.node_id,
            });
        }
        Message::Answers(answers) => {
            for part in answers.answers {
                if let Some(answer) = answer_joiner.add(part)? {
                    let partition = convert::partition_of(&answer.topic_id, answer.partition)?;
                    events.push((partition, convert::from_answer(&answer, leader)?));
                }
            }
        }
        Message::Batches(batches) => {
            for one in batches.partitions {
                events.push(convert::from_batches(one, (leader, lane))?);
            }
        }
        Message::Part(part) => {
            if let Some(whole) = joiner.add(part, Instant::now())? {
                events.push(convert::from_batches(whole, (leader, lane))?);
            }
        }
        Message::HighWatermarks(watermarks) => {
            for update in &watermarks.updates {
                let partition = convert::partition_of(&update.topic_id, update.partition)?;
                events.push((partition, convert::from_high_watermark(update, (leader, lane))));
            }
        }
        Message::Heartbeat(_) => {}
    }
    Ok(events)
}
