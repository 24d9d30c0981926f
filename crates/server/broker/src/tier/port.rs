//! The interface through which the tier's tasks reach the broker's partitions.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_hosting::tier::Term;
use klamm_log::Bookmark;
use klamm_metadata::Image;
use klamm_partition::ReadFailure;
use klamm_replication::Event;
use klamm_tiering::BuiltObject;
use klamm_tiering::writer::{BuildOrder, LogView};
use klamm_types::{BrokerEpoch, LeaderEpoch, Offset, TopicPartition};

/// An implementation MUST NOT keep a stopped broker alive. Each method returns `None` once the broker is gone, or if the
/// replica's log is not open.
pub(crate) trait Replicas: Send + Sync {
    /// The newest image that the partitions have been given.
    fn image(&self) -> Option<Arc<Image>>;

    fn broker_epoch(&self) -> Option<BrokerEpoch>;

    fn tell(&self, partition: TopicPartition, event: Event);

    /// Lets the partition's readers poll the cache again.
    fn downloaded(&self, partition: TopicPartition);

    /// Also `None` unless the replica leads in this term.
    fn log_view(
        &self,
        term: Term,
        tiered_end: Offset,
        bookmark: Bookmark,
    ) -> BoxFuture<'_, Option<(LogView, Bookmark)>>;

    /// MUST build on a thread of the partition's disk, and report damage to the replica.
    fn build(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        order: BuildOrder,
    ) -> BoxFuture<'_, Option<Result<BuiltObject, ReadFailure>>>;
}
