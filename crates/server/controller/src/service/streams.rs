//! The two streams with a broker: its session, and the metadata that it follows. The broker sets the pace: only a few
//! messages are queued for it.
//!
//! How a session ended is important: a dying process ends the connection on its side, while an error of the stream
//! proves nothing.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::core::{Closed, Heartbeat, Hello, SessionId};
use klamm_metadata::image::Image;
use klamm_metadata_records::requests::session_request::Request;
use klamm_metadata_records::requests::{SessionHeartbeat, SessionOpen, SessionReply, SessionRequest};
use klamm_proto::controller::v1::metadata_update::{self, Delta, Update, Voter};
use klamm_proto::controller::v1::{MetadataUpdate, SessionMessage};
use klamm_transport::channel::{StreamEnd, stream_end};
use klamm_transport::tls::check_sender;
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode, Incarnation, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{check_cluster, controller};
use crate::node::{Node, Running};
use crate::quorum::progress::Applied;
use crate::raft::{Metrics, Next};
use crate::shell::Input;
use crate::system::now_millis;

/// How many messages may wait for the broker to read them.
const QUEUE_MAX: usize = 16;
/// How long a stream may be open before the broker identifies itself.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

type Replies = ReceiverStream<Result<SessionMessage, Status>>;

/// The controller's side of a session: reads the broker's messages, and passes on the replies.
pub async fn open_session(
    node: Arc<Node>,
    caller: Option<NodeId>,
    mut requests: Streaming<SessionRequest>,
) -> Result<Replies, Status> {
    let first = tokio::time::timeout(OPEN_TIMEOUT, requests.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("the session was not opened in time"))??;
    let Some(Request::Open(open)) = first.and_then(|first| first.request) else {
        return Err(Status::invalid_argument("a session must begin with an open message"));
    };
    let own = node.config.identity.cluster_id();
    check_cluster(own, &open.cluster_id)?;
    check_sender(caller, NodeId(open.broker))?;
    let (replies, stream) = mpsc::channel(QUEUE_MAX);
    if node.acting.borrow().is_none() {
        let (controller, controller_address) = controller(node.known_active());
        let message = SessionMessage {
            controller,
            controller_address,
            reply: Some(SessionReply {
                error_code: i32::from(ErrorCode::NotController.code()),
                error_message: "this node is not the active controller".into(),
                ..SessionReply::default()
            }),
        };
        // The queue is new, so there is room.
        drop(replies.try_send(Ok(message)));
        return Ok(ReceiverStream::new(stream));
    }
    let hello = hello(&open, own)?;
    tokio::spawn(async move {
        let session = SessionId(node.number());
        run(&node, session, requests, hello, replies).await;
        node.broker_progress.lock().end_session(session);
    });
    Ok(ReceiverStream::new(stream))
}

fn hello(open: &SessionOpen, own: Option<ClusterId>) -> Result<Hello, Status> {
    let malformed = |what| Status::invalid_argument(format!("the session's {what} is malformed"));
    let cluster = ClusterId::from_slice(&open.cluster_id)
        .or(own)
        .ok_or_else(|| malformed("cluster id"))?;
    Ok(Hello {
        cluster,
        broker: NodeId(open.broker),
        broker_epoch: BrokerEpoch(open.broker_epoch),
        incarnation: Incarnation::from_slice(&open.incarnation).ok_or_else(|| malformed("incarnation"))?,
        applied_index: open.applied_index,
    })
}

/// Reads the stream to its end. The controller ends the session by closing the queue between shell and stream.
async fn run(
    node: &Node,
    session: SessionId,
    mut requests: Streaming<SessionRequest>,
    hello: Hello,
    replies: mpsc::Sender<Result<SessionMessage, Status>>,
) {
    let (out, mut messages) = mpsc::channel::<SessionMessage>(QUEUE_MAX);
    if node
        .inputs
        .send(Input::SessionOpened { session, hello, out })
        .await
        .is_err()
    {
        return;
    }
    let how = loop {
        tokio::select! {
            message = messages.recv() => match message {
                // If the broker does not read its replies, one is dropped. The next one has the full state.
                Some(message) => drop(replies.try_send(Ok(message))),
                // The controller ended the session.
                None => return,
            },
            request = requests.message() => {
                let SessionHeartbeat { applied_index, ready, report } = match next(request) {
                    Ok(heartbeat) => heartbeat,
                    Err(how) => break how,
                };
                let applied = Applied { broker: applied_index, controller: node.feed.image().applied_index() };
                node.broker_progress.lock().note_heartbeat(session, hello.broker, applied, now_millis());
                let ready = ready && report.as_ref().is_none_or(|report| report.blocked_threads == 0);
                let (heartbeat, report) = (Heartbeat { applied_index, ready }, report.map(Box::new));
                if node.inputs.send(Input::SessionHeartbeat { session, heartbeat, report }).await.is_err() {
                    return;
                }
            }
        }
    };
    tracing::debug!(broker = %hello.broker, ?how, "a session ended");
    // The receiver is gone if the node stops.
    drop(node.inputs.send(Input::SessionClosed { session, how }).await);
}

/// The next heartbeat, or how the stream ended.
fn next(request: Result<Option<SessionRequest>, Status>) -> Result<SessionHeartbeat, Closed> {
    match request {
        Ok(Some(SessionRequest {
            request: Some(Request::Heartbeat(heartbeat)),
        })) => Ok(heartbeat),
        Ok(Some(SessionRequest {
            request: Some(Request::Goodbye(_)),
        })) => Err(Closed::Goodbye),
        // A second opening, or a message of a newer version: the broker is alive, but the stream cannot be understood.
        Ok(Some(_)) => Err(Closed::StreamError),
        Ok(None) => Err(Closed::EndOfFile),
        Err(status) => match stream_end(&status) {
            StreamEnd::Connection => Err(Closed::EndOfFile),
            StreamEnd::Stream => Err(Closed::StreamError),
        },
    }
}

const READ_BYTES: usize = 256 * 1024;
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(200);

type Updates = ReceiverStream<Result<MetadataUpdate, Status>>;

/// Sends the entries that this node has applied, a snapshot if the broker is too far behind for that, and heartbeats
/// with the committed index.
pub fn follow_metadata(node: Arc<Node>, running: Running, applied_index: u64) -> Updates {
    let (updates, stream) = mpsc::channel(QUEUE_MAX);
    let task = Stream {
        node,
        running,
        updates,
        position: applied_index,
    };
    // The task ends when the reader is gone.
    tokio::spawn(async move { drop(task.run().await) });
    ReceiverStream::new(stream)
}

struct Stream {
    node: Arc<Node>,
    running: Running,
    updates: mpsc::Sender<Result<MetadataUpdate, Status>>,
    position: u64,
}

/// The reader is gone, or the node stops.
struct Over;

impl Stream {
    async fn run(mut self) -> Result<(), Over> {
        let mut applied = self.node.feed.watch();
        let node = self.node.clone();
        let mut heartbeats = node.every(HEARTBEAT_INTERVAL);
        loop {
            self.send_applied().await?;
            tokio::select! {
                () = node.stopped() => return Ok(()),
                () = self.updates.closed() => return Err(Over),
                changed = applied.changed() => changed.map_err(|_| Over)?,
                _ = heartbeats.tick() => self.send(Update::Heartbeat(self.heartbeat())).await?,
            }
        }
    }

    async fn send_applied(&mut self) -> Result<(), Over> {
        loop {
            match self.node.feed.after(self.position, READ_BYTES) {
                Next::Nothing => return Ok(()),
                Next::Snapshot(image) => self.send_snapshot(&image).await?,
                Next::Entries(entries) => {
                    for entry in entries {
                        let (index, term, batch) = (entry.index, entry.term, entry.batch);
                        self.send(Update::Delta(Delta { index, term, batch })).await?;
                        self.position = index;
                    }
                }
            }
        }
    }

    async fn send_snapshot(&mut self, image: &Image) -> Result<(), Over> {
        for part in image.to_snapshot() {
            self.send(Update::Snapshot(part)).await?;
        }
        self.position = image.applied_index();
        Ok(())
    }

    fn heartbeat(&self) -> metadata_update::Heartbeat {
        let metrics = self.running.raft.metrics().borrow_watched().clone();
        let committed = metrics.local_committed.max(metrics.cluster_committed);
        let (controller, controller_address) = controller(self.node.known_active());
        metadata_update::Heartbeat {
            committed_index: committed.map_or(0, |id| id.index),
            controller,
            controller_address,
            cluster_id: self.node.config.identity.cluster_bytes(),
            voters: self.voters(&metrics),
        }
    }

    /// A controller without a leader reports no voters, because it may have been removed long ago.
    fn voters(&self, metrics: &Metrics) -> Vec<Voter> {
        if self.node.acting.borrow().is_none() && !self.node.hears_leader(&self.running) {
            return Vec::new();
        }
        let members = &metrics.membership_config;
        let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
        voters
            .map(|member| Voter {
                node_id: member.node_id.0,
                address: self.running.peers.address(member).to_owned(),
            })
            .collect()
    }

    async fn send(&self, update: Update) -> Result<(), Over> {
        self.updates
            .send(Ok(MetadataUpdate { update: Some(update) }))
            .await
            .map_err(|_| Over)
    }
}
