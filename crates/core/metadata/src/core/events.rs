//! What the controller gets, its events, and what it wants done, its effects. The shell must carry out effects in
//! order.

use std::time::Duration;

use klamm_metadata_records::metadata::MetadataBatch;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{ControllerReply, LatencyReport};
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode, Incarnation, Moment, NodeId, Timestamp};

use crate::decide::Elected;
use crate::image::Image;

/// The time and random bits that come with every event. The core has no other source for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Monotonic: never goes back from one step to the next. All timeouts use it.
    pub moment: Moment,
    /// Wall clock time, which decisions store.
    pub timestamp: Timestamp,
    /// No majority confirms the wall clock, so nothing may be purged for its age.
    pub pauses_expiry: bool,
    /// New random bits for each step. Topic ids and replica placements depend on them.
    pub random: u128,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);
    };
}
id! {
    /// A request, numbered by the shell. Ids are never reused within a process.
    RequestId
}
id! {
    /// One stream of heartbeats, numbered by the shell. Ids are never reused within a process.
    SessionId
}
id! {
    /// A proposal in flight, numbered by the core.
    ProposalId
}
id! {
    /// A probe of a broker's address, numbered by the core.
    ProbeId
}

/// Something that happened.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// This node won the election of `term`. The core decides nothing until it gets an [`Event::Applied`] of this term,
    /// which is the blank entry that a new leader commits.
    BecameLeader { term: u64, elected: Elected },
    /// This node no longer leads, or cannot tell. Requests that were not decided are answered with NOT_CONTROLLER; for
    /// proposed ones the answer is that the outcome is unknown.
    LostLeadership,
    /// A committed entry, in log order, on every controller, leading or not. Blank and membership entries have an empty
    /// batch. MUST be delivered before the [`Event::ProposalOutcome`] for the same entry.
    Applied {
        index: u64,
        term: u64,
        batch: MetadataBatch,
    },
    /// A snapshot from the leader has replaced this node's state.
    SnapshotInstalled { image: Image },
    /// The result of an [`Effect::Propose`].
    ProposalOutcome { proposal: ProposalId, outcome: Outcome },
    /// A request from a broker or from this node itself. `from` is only used for logging.
    Request {
        id: RequestId,
        from: NodeId,
        request: Request,
        /// How long the caller waits for the reply.
        wait_max: Duration,
    },
    /// The caller is gone. No reply will be sent; what was decided stays decided.
    RequestAbandoned { id: RequestId },
    /// The first message of a broker's session stream.
    SessionOpened { session: SessionId, hello: Hello },
    /// A heartbeat of an open session.
    SessionHeartbeat { session: SessionId, heartbeat: Heartbeat },
    /// The measurements that came with a heartbeat.
    SessionReport {
        session: SessionId,
        report: Box<LatencyReport>,
    },
    /// The stream of a session has ended. Also sent for sessions that the core ended; those events are ignored.
    SessionClosed { session: SessionId, how: Closed },
    /// The result of an [`Effect::Probe`].
    ProbeAnswered { probe: ProbeId, answer: ProbeAnswer },
    /// Another node suspects that this broker died: a follower whose stream from it ended, or a watcher.
    FollowerHint { broker: NodeId, broker_epoch: BrokerEpoch },
    /// Sent every [`Settings::tick_interval`](super::Settings::tick_interval) while the controller leads.
    Tick,
}

/// The result of a proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Committed and applied here as entry `index`.
    Applied { index: u64 },
    /// The entry was refused before it was appended: it is not in the log and never will be.
    Rejected,
    /// The entry may be applied later or never: leadership was lost after the append, or the wait ended.
    Unknown,
}

/// The first message of a session; the shell has checked its format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    pub cluster: ClusterId,
    pub broker: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub incarnation: Incarnation,
    pub applied_index: u64,
}

/// The content of a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The last metadata entry that the broker has applied.
    pub applied_index: u64,
    /// The broker has stored its epoch and flushed, its image contains its own registration, and none of its data
    /// threads is blocked.
    pub ready: bool,
}

/// How a session's stream ended, seen from the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// The broker said goodbye: its logs are closed.
    Goodbye,
    /// End of file or reset from the broker's side without a goodbye: its process may be dead.
    EndOfFile,
    /// A stream error or keep-alive timeout, which proves nothing.
    StreamError,
}

/// The result of connecting to a broker's address, again and again for at most 150 ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeAnswer {
    /// The connection was refused.
    Refused,
    /// The process answered `Identify`. If the cluster or node id is wrong, the shell passes [`Incarnation::ZERO`],
    /// which counts as another process.
    Identified { incarnation: Incarnation },
    /// Neither happened within 150 ms, or nobody accepted or refused a connection within 60 ms. A connection that breaks
    /// before the answer counts as no answer.
    NoAnswer,
}

/// Something to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Append this entry, but only while the node leads in `term`. The result is always reported by
    /// [`Event::ProposalOutcome`], even if leadership is lost. A term never has more
    /// than one proposal in flight. Proposals MUST reach the quorum's log in the given order.
    Propose {
        proposal: ProposalId,
        term: u64,
        batch: MetadataBatch,
    },
    /// Answer a request. Each [`Event::Request`] gets one reply, unless it was abandoned.
    Reply { id: RequestId, reply: ControllerReply },
    /// Connect to the address and ask `Identify`, every 20 ms until refused or identified. [`ProbeAnswer::NoAnswer`]
    /// says for how long. The result is reported by [`Event::ProbeAnswered`].
    Probe { probe: ProbeId, target: ProbeTarget },
    /// Answer a heartbeat or the first message of a session.
    SessionReply {
        session: SessionId,
        fenced: bool,
        committed_index: u64,
    },
    /// Send the reason to the broker and close the stream. The core forgets the session and ignores later events of it.
    EndSession {
        session: SessionId,
        error: ErrorCode,
        text: &'static str,
    },
}

/// The address to probe, and the process that should answer there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProbeTarget {
    pub broker: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub incarnation: Incarnation,
    /// host:port of the broker's gRPC server.
    pub address: String,
}
