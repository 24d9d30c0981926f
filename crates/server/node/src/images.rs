//! Follows the metadata: applies the records of the stream, passes each image to the partitions, and then publishes it.
//!
//! ```text
//!   stream ─► apply ─► partitions apply it ─► published to clients, and reported in heartbeats
//! ```
//! An image is published only after this broker's partitions have applied it, so that no client is sent to a leader
//! that does not know yet that it leads. Partitions apply a newer image without waiting for an older one; only
//! publishing is in order.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use klamm_broker::partitions::{Applied, ImageSource, Partitions};
use klamm_broker::published_image::PublishedImage;
use klamm_controller::{Controller, ControllerClient, MetadataEvent, Workload};
use klamm_metadata::Image;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

/// Images that may wait until the partitions have applied them.
const WAITING_MAX: usize = 256;
/// An image is published after this time even if some partition has not applied it, so that the others need not wait.
const TAKE_UP_MAX: Duration = Duration::from_secs(5);
/// In a large cluster, applying an entry a second time would take about this long.
const CONTROLLER_WAIT_MAX: Duration = Duration::from_millis(50);

/// What a node gets from following the metadata.
pub(crate) struct Following {
    pub published: PublishedImage,
    /// The highest index that the quorum is known to have committed.
    pub committed: watch::Receiver<u64>,
    /// Resolves with the reason when the metadata can no longer be followed.
    pub ended: oneshot::Receiver<String>,
}

/// Starts following, on the current runtime. `partitions` and `controller` are `None` on a node without that role.
pub(crate) fn start(
    client: &ControllerClient,
    partitions: Option<Partitions>,
    controller: Option<Controller>,
) -> Following {
    let (index_sender, index) = watch::channel(0);
    let (committed, committed_index) = watch::channel(0);
    let (end, ended) = oneshot::channel();
    let (published, image) = PublishedImage::new(Arc::new(Image::new()), index);
    let (waiting, queue) = mpsc::channel(WAITING_MAX);
    tokio::spawn(publish(queue, image, index_sender));
    let follow = Follow {
        follower: client.follow_metadata(0),
        partitions,
        controller,
        waiting,
        committed,
        image: Image::new(),
    };
    tokio::spawn(async move {
        let reason = follow.run().await;
        let _ = end.send(reason);
    });
    Following {
        published,
        committed: committed_index,
        ended,
    }
}

struct Waiting {
    image: Arc<Image>,
    taken_up: Option<Applied>,
    /// Counts from the arrival, so that the waits of several images do not add up.
    deadline: Instant,
}

struct Follow {
    follower: klamm_controller::MetadataFollower,
    partitions: Option<Partitions>,
    controller: Option<Controller>,
    waiting: mpsc::Sender<Waiting>,
    committed: watch::Sender<u64>,
    image: Image,
}

impl Follow {
    /// The image that this node's controller has built from the same entry.
    async fn controllers_image(&self, index: u64, term: u64, workload: Workload) -> Option<Image> {
        let wait_max = match workload {
            Workload::Light => Duration::ZERO,
            Workload::Heavy => CONTROLLER_WAIT_MAX,
        };
        self.controller.as_ref()?.image_at(index, term, wait_max).await
    }

    /// Runs until the metadata can no longer be followed, and returns the reason.
    async fn run(mut self) -> String {
        while let Some(event) = self.follower.next().await {
            let source = match event {
                MetadataEvent::Snapshot(image) => {
                    self.image = image;
                    ImageSource::Snapshot
                }
                MetadataEvent::Batch { index, term, batch } => {
                    let workload = Workload::of(&self.image);
                    if let Some(image) = self.controllers_image(index, term, workload).await {
                        self.image = image;
                    } else if let Err(error) = workload.run(|| self.image.apply_batch(index, term, &batch)) {
                        return format!("applying entry {index} of the metadata: {error}");
                    }
                    ImageSource::Records
                }
                MetadataEvent::Committed { index, .. } => {
                    self.committed.send_if_modified(|known| {
                        let news = index > *known;
                        *known = index.max(*known);
                        news
                    });
                    continue;
                }
            };
            let image = Arc::new(self.image.clone());
            let taken_up = self
                .partitions
                .as_ref()
                .map(|partitions| Workload::of(&image).run(|| partitions.apply(image.clone(), source)));
            let waiting = Waiting {
                image,
                taken_up,
                deadline: Instant::now() + TAKE_UP_MAX,
            };
            if self.waiting.send(waiting).await.is_err() {
                return "the node is stopping".to_owned();
            }
        }
        "the metadata stream can no longer be followed".to_owned()
    }
}

async fn publish(mut queue: mpsc::Receiver<Waiting>, image: Arc<ArcSwap<Image>>, index: watch::Sender<u64>) {
    while let Some(waiting) = queue.recv().await {
        if let Some(taken_up) = waiting.taken_up
            && timeout_at(waiting.deadline, taken_up.wait()).await.is_err()
        {
            let index = waiting.image.applied_index();
            tracing::warn!(
                index,
                "some partitions have not applied the metadata within {TAKE_UP_MAX:?}"
            );
        }
        let applied = waiting.image.applied_index();
        image.store(waiting.image);
        index.send_replace(applied);
    }
}
