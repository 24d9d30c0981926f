//! The parts of a broker that backups use. The tasks that take restore points live in their own crate.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};
use klamm_proto::peer::v1::{BackupReply, BackupRequest};
use klamm_transport::WallTime;
use klamm_types::{ErrorCode, NodeId, TopicPartition};

use crate::backend::{Backups, RequestError};
use crate::controllers::Controllers;
use crate::coordinator::Coordinators;
pub use crate::coordinator::{CommitGate, ShardCommits};
use crate::partitions::Partitions;
pub use crate::partitions::{CompactionHolds, Position};
use crate::published_image::PublishedImage;
use crate::tier::Tier;

/// A backup's access to this broker. Cloning is cheap.
#[derive(Clone)]
pub struct BackupPort {
    partitions: Partitions,
    coordinators: Coordinators,
    controllers: Arc<dyn Controllers>,
    published: PublishedImage,
    tier: Tier,
}

impl BackupPort {
    /// `None` on a broker without a bucket.
    pub fn new(
        partitions: Partitions,
        coordinators: Coordinators,
        controllers: Arc<dyn Controllers>,
        published: PublishedImage,
    ) -> Option<BackupPort> {
        Some(BackupPort {
            tier: partitions.tier()?.clone(),
            partitions,
            coordinators,
            controllers,
            published,
        })
    }

    pub fn node(&self) -> NodeId {
        self.partitions.node()
    }

    pub fn now(&self) -> WallTime {
        self.partitions.clock().wall()
    }

    pub fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    /// Waits until the image contains more than the entry `index`.
    pub async fn newer_image(&self, index: u64) {
        self.published.wait_for(index + 1).await;
    }

    /// Calls the active controller. A reply guarantees that [`BackupPort::image`] contains the decision.
    pub async fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> Result<controller_reply::Reply, RequestError> {
        let decided = self.controllers.submit(request, timeout).await?;
        let applied = tokio::time::timeout(timeout, self.published.wait_for(decided.applied_index)).await;
        applied.map_err(|_| ErrorCode::RequestTimedOut)?;
        Ok(decided.reply)
    }

    /// Passes other brokers' and clients' requests to `backups`, as long as the caller keeps it alive.
    pub fn serve(&self, backups: &Arc<dyn Backups>) {
        self.coordinators.set_backups(backups);
    }

    /// Sends a step to the broker that the request names, which may be this one.
    pub async fn ask(&self, request: BackupRequest, timeout: Duration) -> Result<BackupReply, ErrorCode> {
        self.coordinators.ask_backup(request, timeout).await
    }

    /// The positions of the partitions that this broker leads and whose high watermark it knows, in any order.
    pub async fn positions(&self, partitions: &[TopicPartition]) -> Vec<Position> {
        self.partitions.positions(partitions).await
    }

    pub fn commit_gate(&self) -> &CommitGate {
        self.coordinators.commit_gate()
    }

    pub fn compaction_holds(&self) -> &CompactionHolds {
        self.partitions.compaction_holds()
    }

    pub fn tier(&self) -> &Tier {
        &self.tier
    }
}
