//! A broker's session with the active controller. The broker sends heartbeats. The controller answers with the
//! committed index, and with whether the broker is fenced.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use klamm_metadata_records::requests::session_request::Request;
use klamm_metadata_records::requests::{SessionGoodbye, SessionHeartbeat, SessionOpen, SessionReply, SessionRequest};
use klamm_proto::controller::v1::SessionMessage;
use klamm_transport::channel::plain_cause;
use klamm_types::{ErrorCode, NodeId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::ControllerClient;
use super::calls::refuses;

/// How many messages may wait for the stream.
const QUEUE_MAX: usize = 16;
/// How long one controller may take to answer the opening of a session.
const OPEN_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// If the controller is silent for this long, the session is over: the controller is paused or cut off. This is shorter
/// than a session timeout, so that another controller is found before this broker is fenced.
const SILENCE_MAX: Duration = Duration::from_secs(1);
/// How long to wait until the controller has received a goodbye.
const GOODBYE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why no session could be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    #[error("no active controller opened a session in time; last error: {last}")]
    Deadline { last: String },
    /// After STALE_BROKER_EPOCH or BROKER_ID_NOT_REGISTERED the broker has to register again.
    #[error("the controller refused the session: {code}, {message}")]
    Refused { code: ErrorCode, message: String },
    #[error("the controllers refused this node: {0}")]
    Stranger(String),
}

/// How a session ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionEnd {
    /// The controller gave a reason: NOT_CONTROLLER if it is no longer active.
    #[error("the controller ended the session: {code}, {message}")]
    ByController { code: ErrorCode, message: String },
    #[error("the connection was lost: {0}")]
    Stream(String),
}

/// An open session. If it is dropped without a goodbye, the controller sees what it sees when this process dies.
pub struct Session {
    client: ControllerClient,
    controller: NodeId,
    heard: Instant,
    requests: mpsc::Sender<SessionRequest>,
    replies: Streaming<SessionMessage>,
    first: Option<SessionReply>,
}

impl ControllerClient {
    /// Opens a session with the active controller, and searches for that controller until `deadline` has passed. The
    /// answer to the opening is the first message that [`Session::next`] returns.
    ///
    /// All controllers are asked at once. Asking distant or silent ones in turn could take longer than a session timeout.
    pub async fn open_session(&self, open: SessionOpen, deadline: Duration) -> Result<Session, SessionError> {
        let until = Instant::now() + deadline;
        let mut last = String::from("no controllers are known");
        let mut asked = BTreeSet::new();
        let mut attempts = FuturesUnordered::new();
        loop {
            for node in self.candidates().into_iter().filter(|&node| asked.insert(node)) {
                attempts.push(self.attempt(node, open.clone(), Duration::ZERO));
            }
            let Ok(Some((node, outcome))) = timeout_at(until, attempts.next()).await else {
                return Err(SessionError::Deadline { last });
            };
            match outcome {
                Ok(session) => {
                    self.heard_active(node.0, "");
                    return Ok(session);
                }
                Err(Failure::Final(error)) => return Err(error),
                Err(Failure::Next(text)) => last = format!("node {node}: {text}"),
            }
            attempts.push(self.attempt(node, open.clone(), RETRY_PAUSE));
        }
    }

    async fn attempt(&self, node: NodeId, open: SessionOpen, pause: Duration) -> (NodeId, Result<Session, Failure>) {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let limit = OPEN_TIMEOUT + self.round_trips().allowance(node);
        let outcome = timeout(limit, self.open_with(node, open)).await.unwrap_or_else(|_| {
            self.not_active(node);
            Err(Failure::Next("no answer".into()))
        });
        (node, outcome)
    }

    async fn open_with(&self, node: NodeId, open: SessionOpen) -> Result<Session, Failure> {
        // The handshake finishes even if another controller answers first: the peer would count an aborted one as a refusal.
        let this = self.clone();
        let connected = tokio::spawn(async move { this.connect(node).await }).await;
        let (mut client, _) = connected.map_err(|error| error.to_string()).flatten().map_err(|text| {
            self.not_active(node);
            Failure::Next(text)
        })?;
        let (requests, queue) = mpsc::channel(QUEUE_MAX);
        let request = SessionRequest {
            request: Some(Request::Open(open)),
        };
        // The queue is new, so there is room.
        requests
            .try_send(request)
            .map_err(|error| Failure::Next(error.to_string()))?;
        let status = |status: tonic::Status| {
            if refuses(status.code()) {
                Failure::Final(SessionError::Stranger(status.message().to_owned()))
            } else {
                self.not_active(node);
                Failure::Next(status.to_string())
            }
        };
        let mut replies = client
            .session(ReceiverStream::new(queue))
            .await
            .map_err(status)?
            .into_inner();
        let first = replies.message().await.map_err(status)?;
        let Some(first) = first else {
            return Err(Failure::Next("it closed the stream".into()));
        };
        let reply = first.reply.unwrap_or_default();
        match ErrorCode::from_code(reply.error_code as i16).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => {
                let (client, heard) = (self.clone(), Instant::now());
                Ok(Session {
                    client,
                    controller: node,
                    heard,
                    requests,
                    replies,
                    first: Some(reply),
                })
            }
            ErrorCode::NotController => {
                self.not_active(node);
                self.heard_active(first.controller, &first.controller_address);
                Err(Failure::Next("it is not the active controller".into()))
            }
            code => Err(Failure::Final(SessionError::Refused {
                code,
                message: reply.error_message,
            })),
        }
    }
}

enum Failure {
    Final(SessionError),
    Next(String),
}

impl Session {
    /// The controller that the session is with.
    pub fn controller(&self) -> NodeId {
        self.controller
    }

    /// Sends a heartbeat. Waits while the stream is full, so use it with a timeout.
    pub async fn heartbeat(&self, heartbeat: SessionHeartbeat) -> Result<(), SessionEnd> {
        let request = SessionRequest {
            request: Some(Request::Heartbeat(heartbeat)),
        };
        let ended = |_| SessionEnd::Stream("the stream is closed for sending".into());
        self.requests.send(request).await.map_err(ended)
    }

    /// The controller's next message, or how the session ended. The controller answers each heartbeat; if it is silent
    /// for about a second, it counts as gone. The future may be dropped while it waits.
    pub async fn next(&mut self) -> Result<SessionReply, SessionEnd> {
        if let Some(first) = self.first.take() {
            return Ok(first);
        }
        let silence_max = SILENCE_MAX + self.client.round_trips().to(self.controller) * 2;
        let Ok(message) = timeout_at(self.heard + silence_max, self.replies.message()).await else {
            self.client.not_active(self.controller);
            return Err(SessionEnd::Stream(format!(
                "the controller was silent for {silence_max:.1?}"
            )));
        };
        match message {
            Ok(Some(message)) => {
                self.heard = Instant::now();
                let reply = message.reply.unwrap_or_default();
                match ErrorCode::from_code(reply.error_code as i16).unwrap_or(ErrorCode::UnknownServerError) {
                    ErrorCode::None => {
                        self.client.heard_committed(reply.committed_index);
                        Ok(reply)
                    }
                    code => Err(SessionEnd::ByController {
                        code,
                        message: reply.error_message,
                    }),
                }
            }
            Ok(None) => Err(SessionEnd::Stream("the controller closed it".into())),
            Err(status) => Err(SessionEnd::Stream(plain_cause(&status))),
        }
    }

    /// Tells the controller that this broker has closed its logs and will not serve again. Waits until it has received
    /// that.
    pub async fn goodbye(mut self) {
        let request = SessionRequest {
            request: Some(Request::Goodbye(SessionGoodbye {})),
        };
        let limit = GOODBYE_TIMEOUT + self.client.round_trips().allowance(self.controller);
        let said = async {
            if self.requests.send(request).await.is_ok() {
                // The controller ends the stream when it receives a goodbye.
                while let Ok(Some(_)) = self.replies.message().await {}
            }
        };
        if timeout(limit, said).await.is_err() {
            tracing::info!(controller = %self.controller, "the controller did not confirm this broker's shutdown");
        }
    }
}
