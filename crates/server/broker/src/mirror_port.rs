//! The parts of a broker that a mirror uses. The mirror is a client of another cluster, so it lives in its own crate.
//!
//! ```text
//!   log start               copied end                      promotion
//!       ▼                       ▼                               ▼
//!       │ append … append       │ seal: aborts, producer reset  │ local producers
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};
use klamm_record::Batch;
pub use klamm_replication::{MirrorPosition, SourceBatches, is_source_fault};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, ProducerEpoch, ProducerId, TopicPartition};
use tokio::sync::watch;

use crate::api::PartitionError;
pub use crate::api::Sealed;
use crate::backend::{Backend, RequestError};
use crate::partitions::Partitions;
use crate::space::Level;
use crate::tier::Tier;

/// A mirror's access to this broker's partitions and metadata. Cloning is cheap.
#[derive(Clone)]
pub struct MirrorPort {
    partitions: Partitions,
    backend: Arc<dyn Backend>,
}

impl MirrorPort {
    pub fn new(partitions: Partitions, backend: Arc<dyn Backend>) -> MirrorPort {
        MirrorPort { partitions, backend }
    }

    pub fn schemas(&self) -> &crate::validation::Schemas {
        &self.partitions.validation().schemas
    }

    pub fn node(&self) -> NodeId {
        self.partitions.node()
    }

    /// The metadata that this broker's partitions have applied.
    pub fn image(&self) -> Arc<Image> {
        self.backend.image()
    }

    /// Waits until the image contains more than the entry `index`.
    pub async fn newer_image(&self, index: u64) {
        self.backend.newer_image(index).await;
    }

    /// Calls the active controller; see [`crate::backend::Metadata::submit`].
    pub async fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> Result<controller_reply::Reply, RequestError> {
        self.backend.submit(request, timeout).await
    }

    /// This broker's access to its own bucket, if it has one.
    pub fn tier(&self) -> Option<&Tier> {
        self.partitions.tier()
    }

    /// The epoch in which this broker leads the partition; `None` if it does not.
    pub fn leads(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        self.partitions.leads(partition)
    }

    /// Changes whenever this broker's role in any partition does.
    pub fn roles_changed(&self) -> watch::Receiver<u64> {
        self.partitions.roles_changed()
    }

    /// Whether copied batches are refused, so that the remaining disk space is left to local producers.
    pub fn is_disk_low(&self) -> bool {
        *self.partitions.disk_level().borrow() >= Level::Low
    }

    /// Whether producers have written to a replica on this broker in the last seconds.
    pub fn has_local_producers(&self) -> bool {
        self.partitions.has_local_producers()
    }

    /// The committed batch that contains the offset; `None` if the offset is deleted.
    pub async fn batch_at(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        offset: Offset,
    ) -> Result<Option<Batch>, PartitionError> {
        self.partitions.batch_at(partition, leader_epoch, offset).await
    }

    /// Returns once all appended batches are committed, the leader has changed, or the time is up.
    pub async fn await_commit(&self, partition: TopicPartition, leader_epoch: LeaderEpoch, timeout: Duration) {
        self.partitions.await_commit(partition, leader_epoch, timeout).await;
    }

    /// The state of a partition that this broker leads.
    pub async fn position(&self, partition: TopicPartition) -> Result<MirrorPosition, PartitionError> {
        self.partitions.mirror_position(partition).await
    }

    /// The producers with an open transaction in the local log.
    pub async fn open_producers(
        &self,
        partition: TopicPartition,
    ) -> Result<Vec<(ProducerId, ProducerEpoch)>, PartitionError> {
        let open = self.partitions.open_producers(partition).await;
        open.ok_or_else(|| ErrorCode::NotLeaderOrFollower.into())
    }

    /// Appends batches at their offsets, and returns the new log end once they are written. They may not be committed
    /// yet. The call waits while the leader is too far ahead of its followers.
    ///
    /// # Errors
    /// Unless [`is_source_fault`] holds, the caller MUST read the position again before it retries.
    pub async fn append(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        source: SourceBatches,
    ) -> Result<Offset, PartitionError> {
        self.partitions.append_mirrored(partition, leader_epoch, source).await
    }

    /// Ends the open transactions, resets the producers, and waits until both are committed. Only the transactions of
    /// the `committed` producers are not aborted. A repeated call returns the same result, also on a later leader.
    pub async fn seal(
        &self,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        committed: BTreeSet<ProducerId>,
        timeout: Duration,
    ) -> Result<Sealed, PartitionError> {
        self.partitions.seal(partition, leader_epoch, committed, timeout).await
    }
}
