//! Replica streams between brokers, over gRPC: they carry the messages of the replication core.
//!
//! * `service`, `followers`: the leader's side. * `links`, `dial`: the follower's side.
//! * `outbox`: messages waiting to be sent, on either side. * `parts`: batches too large for one message.
//! * `answer_parts`: producer state too large for one message. * `queued`: the bytes that a leader has not sent yet.
//! * `convert`: converts between messages and the core's types. * `framing`: gRPC's framing, without copies.
//! * `wakeups`: the streams for which a worker has new messages.

pub(crate) mod answer_parts;
pub(crate) mod convert;
mod dial;
pub(crate) mod followers;
mod framing;
pub(crate) mod links;
pub(crate) mod outbox;
mod parts;
pub(crate) mod queued;
mod service;
pub(crate) mod wakeups;

use std::future::Future;
use std::sync::Arc;

use klamm_replication::Event;
use klamm_types::{BrokerEpoch, ClusterId, NodeId, TopicPartition};
use parking_lot::RwLock;

pub use dial::MESSAGE_BYTES_MAX;
pub use service::ReplicaService;

/// This broker's identity, once it has registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub broker_epoch: BrokerEpoch,
}

/// This broker's replica streams.
pub(crate) struct Streams {
    pub identity: RwLock<Option<Identity>>,
    /// From followers.
    pub followers: followers::Followers,
    /// To leaders.
    pub links: links::Links,
}

/// The most links between a follower and a leader.
pub(crate) const LINKS_MAX: usize = 16;

const CLOSED: &str = "it closed the connection";

fn silent() -> String {
    format!("it was silent for {} ms", outbox::SILENCE_MAX.as_millis())
}

/// What replica streams need from the broker that they belong to.
pub trait StreamHost: Send + Sync + 'static {
    /// This broker's identity; `None` before it has registered.
    fn identity(&self) -> Option<Identity>;

    fn followers(&self) -> &followers::Followers;

    fn links(&self) -> &links::Links;

    /// Hands events to the partitions, in order.
    fn tell(&self, events: Vec<(TopicPartition, Event)>);

    /// Hands a leader's events to the partitions. Waits while there is no room for their batches.
    fn tell_replicated(&self, events: Vec<(TopicPartition, Event)>) -> impl Future<Output = ()> + Send;

    /// The bytes that one stream may queue on either side.
    fn stream_bytes_max(&self) -> usize;

    /// Hands events that a follower sent over `pair` to the partitions. Waits while there is no room for `bytes`.
    fn tell_admitted(
        &self,
        events: Vec<(TopicPartition, Event)>,
        pair: &Arc<followers::FollowerPair>,
        bytes: usize,
    ) -> impl Future<Output = ()> + Send;

    /// A replica stream broke, and this side did not end it: reports the broker on the other side, with its broker
    /// epoch. Brokers that are already fenced are ignored.
    fn suspect(&self, broker: NodeId, broker_epoch: BrokerEpoch);
}
