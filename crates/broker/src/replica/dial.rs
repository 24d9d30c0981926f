//! Runs one link: connects to the leader twice, opens a stream on each connection, and passes on what it receives.
//!
//! Reading never waits for a worker: the credit that the follower has granted limits what a leader sends.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream;
use klamm_controller::plain_cause;
use klamm_partition::chain;
use klamm_proto::replica::v1::replica_client::ReplicaClient;
use klamm_proto::replica::v1::{LeaderMessage, leader_message};
use klamm_replication::{Event, Lane};
use klamm_types::{NodeId, TopicPartition};

use super::convert::{self, MessageError};
use super::links::LeaderLink;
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
    Open(#[source] Box<tonic::Status>),
    #[error("reading a replica stream")]
    Stream(#[source] Box<tonic::Status>),
    #[error("reading a replica stream that was silent for {} ms", SILENCE_MAX.as_millis())]
    Silent,
    #[error("reading a replica stream that the leader has ended")]
    Ended,
    #[error("reading a message of a leader")]
    Message(#[from] MessageError),
    #[error("reaching node {found} instead of {meant}")]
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

/// Runs both streams until either ends.
pub async fn run(host: &Arc<impl StreamHost>, link: &Arc<LeaderLink>) -> Result<(), LinkError> {
    let in_sync = carry(host, link, Lane::InSync);
    let catch_up = carry(host, link, Lane::CatchUp);
    tokio::try_join!(in_sync, catch_up).map(|_| ())
}

async fn carry(host: &Arc<impl StreamHost>, link: &Arc<LeaderLink>, lane: Lane) -> Result<(), LinkError> {
    let address = &link.target.address;
    let dialer = host.links().dialer();
    let channel = grpc::dial_data(dialer, link.target.leader, address, CONNECT_TIMEOUT).await;
    let failed = |cause| LinkError::Connect {
        address: address.clone(),
        cause,
    };
    let (channel, traffic) = channel.map_err(|error| failed(error.into()))?;
    let mut client = ReplicaClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let sending = stream::unfold(Arc::clone(link), move |link| async move {
        let message = link.outbox(lane).next().await?;
        Some((message, link))
    });
    let opening = traffic.unless_silent(SILENCE_MAX, client.follow(sending)).await;
    let response = opening.map_err(|_| LinkError::Silent)?;
    let response = response.map_err(|status| match status.source().is_some() {
        // The connection ended without an answer. So it does if the leader refuses this node's certificate.
        true => failed(status.into()),
        false => LinkError::Open(Box::new(status)),
    });
    let mut incoming = response?.into_inner();
    link.stream_opened();
    let mut joiner = Joiner::default();
    loop {
        let message = traffic.unless_silent(SILENCE_MAX, incoming.message()).await;
        let message = message.map_err(|_| LinkError::Silent)?;
        let message = message.map_err(|status| LinkError::Stream(Box::new(status)))?;
        let events = read(link.target.leader, lane, message.ok_or(LinkError::Ended)?, &mut joiner)?;
        host.tell(events);
        if let Some(receiving) = joiner.tell(Instant::now()) {
            link.outbox(lane).put(|queue| queue.push_receiving(receiving));
        }
    }
}

/// Converts a message to events.
fn read(
    leader: NodeId,
    lane: Lane,
    message: LeaderMessage,
    joiner: &mut Joiner,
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
            for answer in &answers.answers {
                let partition = convert::partition_of(&answer.topic_id, answer.partition)?;
                events.push((partition, convert::from_answer(answer, leader)?));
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
