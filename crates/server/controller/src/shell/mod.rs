//! The shell around the metadata core. One task owns the core, turns inputs into events, and carries out the core's
//! effects. All decisions are made in the core.
//!
//! The core sees the applied metadata through the feed, whether this node leads or not. It gets the outcome of a proposal
//! only after all entries up to that proposal.

mod effects;
mod leadership;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::core::{
    Closed, Controller, Effect, Event, Heartbeat, Hello, Now, Outcome, ProbeAnswer, ProbeId, ProposalId, RequestId,
    SessionId,
};
use klamm_metadata::image::Image;
use klamm_metadata_records::metadata::MetadataBatch;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{ControllerReply, LatencyReport};
use klamm_proto::controller::v1::SessionMessage;
use klamm_trace::Context;
use klamm_types::{BrokerEpoch, ErrorCode, Moment, NodeId, Timestamp};
use openraft::async_runtime::watch::WatchReceiver;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::node::{Node, Running};
use crate::raft::{LeaderId, Next};
use crate::system::now_millis;
use crate::workload::Workload;

/// How many bytes of entries are taken from the feed at once.
const FEED_BYTES: usize = 1 << 20;

/// Inputs that other tasks of the process send to the shell.
pub enum Input {
    Request {
        id: RequestId,
        from: NodeId,
        request: Box<Request>,
        /// How long the caller waits for the reply.
        wait_max: Duration,
        reply: oneshot::Sender<ControllerReply>,
        /// The span that waits for the reply, if the request is sampled.
        trace: Option<Context>,
    },
    RequestAbandoned {
        id: RequestId,
    },
    SessionOpened {
        session: SessionId,
        hello: Hello,
        out: mpsc::Sender<SessionMessage>,
    },
    SessionHeartbeat {
        session: SessionId,
        heartbeat: Heartbeat,
        report: Option<Box<LatencyReport>>,
    },
    SessionClosed {
        session: SessionId,
        how: Closed,
    },
    FollowerHint {
        broker: NodeId,
        broker_epoch: BrokerEpoch,
    },
    ProposalOutcome {
        proposal: ProposalId,
        outcome: Outcome,
    },
    ProbeAnswered {
        probe: ProbeId,
        answer: ProbeAnswer,
    },
    /// The result of the entry by which a leader that was cut off proves its leadership.
    Proof {
        leader: LeaderId,
        proven: bool,
    },
}

/// Why the shell ended.
#[derive(Debug, thiserror::Error)]
pub enum ShellError {
    #[error("the metadata core stopped")]
    Stop(#[from] klamm_metadata::core::Stop),
    #[error("decoding entry {index} of the metadata log")]
    Decode {
        index: u64,
        #[source]
        source: prost::DecodeError,
    },
    #[error("Raft stopped: {0}")]
    Raft(String),
}

struct OpenSession {
    out: mpsc::Sender<SessionMessage>,
    /// The time of the last assessment that the broker was sent.
    assessed: Option<Moment>,
}

pub struct Shell {
    node: Arc<Node>,
    running: Running,
    core: Controller,
    /// Any event may make the core change every partition.
    workload: Workload,
    effects: Vec<Effect>,
    /// The index of the last entry passed to the core.
    position: u64,
    requests: HashMap<RequestId, oneshot::Sender<ControllerReply>>,
    sessions: HashMap<SessionId, OpenSession>,
    leadership: leadership::Leadership,
    /// Replies in the current step report an entry that was just committed, so they need no confirmation by the quorum.
    committing: bool,
    /// A sampled request that is not decided yet. The next proposal is attributed to it.
    traced: Option<(RequestId, Context)>,
    started: Instant,
}

impl Shell {
    pub fn new(node: Arc<Node>, running: Running) -> Shell {
        let mut settings = node.config.settings.clone();
        settings.cluster_id = Some(running.cluster_id);
        let image = node.feed.image();
        let position = image.applied_index();
        Shell {
            workload: Workload::of(&image),
            core: Controller::new(settings, image),
            node,
            running,
            effects: Vec::new(),
            position,
            requests: HashMap::new(),
            sessions: HashMap::new(),
            leadership: leadership::Leadership::default(),
            committing: false,
            traced: None,
            started: Instant::now(),
        }
    }

    /// Runs until the node stops.
    pub async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> Result<(), ShellError> {
        let mut applied = self.node.feed.watch();
        let mut metrics = self.running.raft.server_metrics();
        let node = self.node.clone();
        let mut tick = node.every(self.core.settings().tick_interval);
        loop {
            tokio::select! {
                () = node.stopped() => return Ok(()),
                changed = metrics.changed() => {
                    // Both can be true at once; an orderly stop is not a failure.
                    if changed.is_err() && *node.stopping.borrow() {
                        return Ok(());
                    }
                    changed.map_err(|_| ShellError::Raft("its task has ended".into()))?;
                    self.look_at_leadership().await?;
                }
                // Never an error: this shell holds the node, which holds the sender.
                _ = applied.changed() => {}
                input = inputs.recv() => match input {
                    Some(input) => self.handle(input).await?,
                    None => return Ok(()),
                },
                _ = tick.tick(), if self.leadership.needs_ticks() => {
                    self.look_at_quorum().await?;
                    let brokers = self.core.image().brokers().keys();
                    self.core.set_allowances(brokers.map(|&broker| (broker, node.allowance(broker))).collect());
                    self.step(Event::Tick).await?;
                }
            }
            self.feed().await?;
        }
    }

    async fn handle(&mut self, input: Input) -> Result<(), ShellError> {
        match input {
            Input::Request {
                id,
                from,
                request,
                wait_max,
                reply,
                trace,
            } => {
                if self.leadership.acting().is_none() {
                    // The caller is gone if this fails.
                    drop(reply.send(not_controller()));
                    return Ok(());
                }
                self.requests.insert(id, reply);
                self.traced = self.traced.or(trace.map(|context| (id, context)));
                let request = *request;
                let event = Event::Request {
                    id,
                    from,
                    request,
                    wait_max,
                };
                self.step(event).await
            }
            Input::RequestAbandoned { id } => {
                self.requests.remove(&id);
                self.untrace(id);
                self.step(Event::RequestAbandoned { id }).await
            }
            Input::SessionOpened { session, hello, out } => self.open_session(session, hello, out).await,
            Input::SessionHeartbeat {
                session,
                heartbeat,
                report,
            } => {
                if let Some(report) = report {
                    self.step(Event::SessionReport { session, report }).await?;
                }
                self.step(Event::SessionHeartbeat { session, heartbeat }).await
            }
            Input::SessionClosed { session, how } => {
                self.sessions.remove(&session);
                self.step(Event::SessionClosed { session, how }).await
            }
            Input::FollowerHint { broker, broker_epoch } => {
                self.step(Event::FollowerHint { broker, broker_epoch }).await
            }
            Input::ProposalOutcome { proposal, outcome } => {
                // The core has to see the entry before it gets the outcome.
                self.feed().await?;
                self.committing = matches!(outcome, Outcome::Applied { .. });
                let result = self.step(Event::ProposalOutcome { proposal, outcome }).await;
                self.committing = false;
                result
            }
            Input::ProbeAnswered { probe, answer } => self.step(Event::ProbeAnswered { probe, answer }).await,
            Input::Proof { leader, proven } => self.proof(leader, proven).await,
        }
    }

    async fn open_session(
        &mut self,
        session: SessionId,
        hello: Hello,
        out: mpsc::Sender<SessionMessage>,
    ) -> Result<(), ShellError> {
        if self.leadership.acting().is_none() {
            effects::end_session(
                &out,
                self.node.node_id(),
                ErrorCode::NotController,
                "not the controller",
            );
            return Ok(());
        }
        self.sessions.insert(session, OpenSession { out, assessed: None });
        self.step(Event::SessionOpened { session, hello }).await
    }

    /// Passes every applied entry that the core has not seen to it.
    async fn feed(&mut self) -> Result<(), ShellError> {
        loop {
            match self.node.feed.after(self.position, FEED_BYTES) {
                Next::Nothing => return Ok(()),
                Next::Snapshot(image) => self.install(image).await?,
                // A follower decides nothing, so it shares the state machine's image instead of building a second one.
                Next::Entries(_) if self.leadership.acting().is_none() => self.install(self.node.feed.image()).await?,
                Next::Entries(entries) => {
                    for entry in entries {
                        let (index, term) = (entry.index, entry.term);
                        // The core must see the first entry of a term, which may end its leadership.
                        if term == self.core.image().applied_term()
                            && let Some(image) = self.node.feed.image_at(index, term)
                        {
                            self.install(image).await?;
                            continue;
                        }
                        let batch = MetadataBatch::decode(entry.batch)
                            .map_err(|source| ShellError::Decode { index, source })?;
                        self.position = index;
                        self.step(Event::Applied { index, term, batch }).await?;
                    }
                }
            }
        }
    }

    async fn install(&mut self, image: Image) -> Result<(), ShellError> {
        self.position = image.applied_index();
        self.step(Event::SnapshotInstalled { image }).await
    }

    /// Runs one step of the core and carries out its effects.
    async fn step(&mut self, event: Event) -> Result<(), ShellError> {
        let now = self.now();
        let changes_image = matches!(event, Event::Applied { .. } | Event::SnapshotInstalled { .. });
        self.workload.run(|| self.core.step(now, event, &mut self.effects))?;
        if changes_image {
            self.workload = Workload::of(self.core.image());
        }
        for effect in std::mem::take(&mut self.effects) {
            self.perform(effect).await;
        }
        Ok(())
    }

    /// If a request is decided without a proposal, the next proposal must not be attributed to it.
    fn untrace(&mut self, id: RequestId) {
        self.traced = self.traced.filter(|(traced, _)| *traced != id);
    }

    fn now(&self) -> Now {
        let wall = self
            .node
            .config
            .wall_clock
            .check(Timestamp(now_millis()), std::time::Instant::now());
        Now {
            moment: Moment(u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)),
            timestamp: wall.time,
            pauses_expiry: wall.pauses_expiry,
            random: crate::system::random_number(),
        }
    }
}

pub fn not_controller() -> ControllerReply {
    ControllerReply {
        error_code: i32::from(ErrorCode::NotController.code()),
        error_message: "this node is not the active controller".into(),
        ..ControllerReply::default()
    }
}
