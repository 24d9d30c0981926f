//! Following the metadata. A separate task keeps a stream to one controller and passes on what it receives, in order
//! and never backwards. If the stream ends or falls behind, the task changes to another controller.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::image::Image;
use klamm_metadata_records::metadata::{MetadataBatch, MetadataSnapshot};
use klamm_proto::controller::v1::metadata_update::{Delta, Heartbeat, Update};
use klamm_proto::controller::v1::{FollowMetadataRequest, MetadataUpdate};
use klamm_transport::channel::MESSAGE_BYTES_MAX;
use klamm_transport::traffic::Traffic;
use klamm_types::NodeId;
use prost::Message;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Streaming;

use super::ControllerClient;

/// How many events may wait for the broker. If the queue is full, the stream waits.
const QUEUE_MAX: usize = 64;
/// A source that is silent, or behind the quorum, for this long is left.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// The most parts of one snapshot that are accepted: far more than any cluster needs.
const SNAPSHOT_PARTS_MAX: u32 = 1 << 16;

/// An event of the metadata stream. Indexes only grow.
#[derive(Clone, Debug, PartialEq)]
pub enum MetadataEvent {
    /// Replaces the image. The caller finds the changes by comparing the two.
    Snapshot(Image),
    /// One applied entry. Raft's own entries have no records.
    Batch {
        index: u64,
        term: u64,
        batch: MetadataBatch,
    },
    /// The quorum has committed at least up to here, as the controller `source` reported.
    Committed { index: u64, source: NodeId },
}

/// The receiving end of the stream. The task behind it ends when this is dropped.
pub struct MetadataFollower {
    events: mpsc::Receiver<MetadataEvent>,
}

impl MetadataFollower {
    /// The next event. Waits while no controller can be reached. The future may be dropped while it waits. Returns
    /// `None` if the node met another cluster, or a message that it cannot read; it then stops following the metadata.
    pub async fn next(&mut self) -> Option<MetadataEvent> {
        self.events.recv().await
    }
}

impl ControllerClient {
    /// Follows the metadata from the last entry in the caller's image (0: none). Must be called inside a runtime.
    pub fn follow_metadata(&self, applied_index: u64) -> MetadataFollower {
        let (sender, events) = mpsc::channel(QUEUE_MAX);
        let task = Follow {
            client: self.clone(),
            applied: applied_index,
            committed: 0,
            events: sender,
        };
        tokio::spawn(task.run());
        MetadataFollower { events }
    }
}

struct Follow {
    client: ControllerClient,
    applied: u64,
    /// The highest committed index that any controller has reported.
    committed: u64,
    events: mpsc::Sender<MetadataEvent>,
}

/// Why a source is left.
enum Left {
    /// Try the next one.
    Source(String),
    /// Nobody listens any more, or it would be wrong to go on.
    Over,
}

impl Follow {
    async fn run(mut self) {
        loop {
            for node in self.client.candidates() {
                match self.follow(node).await {
                    Left::Over => return,
                    Left::Source(reason) => tracing::debug!(%node, reason, "disconnected from a metadata source"),
                }
                if self.events.is_closed() {
                    return;
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&mut self, node: NodeId) -> Left {
        let limit = CONNECT_TIMEOUT + self.client.round_trips().allowance(node);
        let opened = tokio::select! {
            () = self.events.closed() => return Left::Over,
            opened = timeout(limit, self.open(node)) => opened,
        };
        let (mut stream, traffic) = match opened {
            Ok(Ok(stream)) => stream,
            Ok(Err(reason)) => return Left::Source(reason),
            Err(_) => return Left::Source("no answer".into()),
        };
        let mut parts: Vec<MetadataSnapshot> = Vec::new();
        // When the source last sent an entry, or had no more to send.
        let mut progress = Instant::now();
        loop {
            let before = self.applied;
            let silence_max = SOURCE_TIMEOUT + self.client.round_trips().to(node) * 2;
            let message = tokio::select! {
                () = self.events.closed() => return Left::Over,
                message = traffic.unless_silent(silence_max, stream.message()) => message,
            };
            let update = match message {
                Err(_) => return Left::Source("it is silent".into()),
                Ok(Err(status)) => return Left::Source(status.to_string()),
                Ok(Ok(None)) => return Left::Source("it closed the stream".into()),
                Ok(Ok(Some(message))) => message.update,
            };
            let taken = match update {
                None => Ok(()),
                Some(Update::Snapshot(part)) => self.snapshot(&mut parts, part).await,
                Some(Update::Delta(delta)) => self.delta(delta).await,
                Some(Update::Heartbeat(heartbeat)) => self.heartbeat(node, heartbeat).await,
            };
            if let Err(left) = taken {
                return left;
            }
            let committed = self.committed.max(self.client.committed());
            if self.applied >= committed || self.applied > before || !parts.is_empty() {
                progress = Instant::now();
            } else if progress.elapsed() > silence_max {
                return Left::Source("it is behind the quorum".into());
            }
        }
    }

    async fn open(&self, node: NodeId) -> Result<(Streaming<MetadataUpdate>, Arc<Traffic>), String> {
        // The stream's window depends on the round trip, and cannot change later.
        if let Some(remote) = self.client.remote(node) {
            self.client.inner.dialer.measure(node, &remote.address).await;
        }
        let (client, traffic) = self.client.connect(node).await?;
        let request = FollowMetadataRequest {
            cluster_id: self.client.identity().cluster_bytes(),
            node_id: self.client.identity().node_id().0,
            applied_index: self.applied,
        };
        let stream = client
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .follow_metadata(request)
            .await;
        stream
            .map(|response| (response.into_inner(), traffic))
            .map_err(|status| status.to_string())
    }

    async fn snapshot(&mut self, parts: &mut Vec<MetadataSnapshot>, part: MetadataSnapshot) -> Result<(), Left> {
        if part.part == 0 {
            parts.clear();
        }
        if part.parts > SNAPSHOT_PARTS_MAX || part.part as usize != parts.len() {
            return Err(Left::Source("its snapshot is incomplete".into()));
        }
        let last = part.part + 1 == part.parts;
        parts.push(part);
        if !last {
            return Ok(());
        }
        let image = Image::from_snapshot(parts.iter()).map_err(|error| {
            tracing::error!(%error, "cannot read the metadata snapshot; no longer following the metadata");
            Left::Over
        })?;
        parts.clear();
        if image.applied_index() <= self.applied {
            return Err(Left::Source("its snapshot is older than this node's metadata".into()));
        }
        self.applied = image.applied_index();
        self.hand_on(MetadataEvent::Snapshot(image)).await
    }

    async fn delta(&mut self, delta: Delta) -> Result<(), Left> {
        if delta.index != self.applied + 1 {
            return Err(Left::Source(format!(
                "it sent entry {} after entry {}",
                delta.index, self.applied
            )));
        }
        let batch = MetadataBatch::decode(delta.batch).map_err(|error| {
            tracing::error!(%error, index = delta.index, "cannot read an entry; no longer following the metadata");
            Left::Over
        })?;
        self.applied = delta.index;
        self.hand_on(MetadataEvent::Batch {
            index: delta.index,
            term: delta.term,
            batch,
        })
        .await
    }

    async fn heartbeat(&mut self, source: NodeId, heartbeat: Heartbeat) -> Result<(), Left> {
        if let Err(error) = self.client.identity().agree_bytes(&heartbeat.cluster_id) {
            tracing::error!(%error, "refusing to follow the metadata of another cluster");
            return Err(Left::Over);
        }
        if heartbeat.committed_index >= self.committed {
            self.client.heard_voters(heartbeat.voters);
        }
        self.client
            .heard_active(heartbeat.controller, &heartbeat.controller_address);
        self.committed = self.committed.max(heartbeat.committed_index);
        self.hand_on(MetadataEvent::Committed {
            index: self.committed,
            source,
        })
        .await
    }

    async fn hand_on(&self, event: MetadataEvent) -> Result<(), Left> {
        self.events.send(event).await.map_err(|_| Left::Over)
    }
}
