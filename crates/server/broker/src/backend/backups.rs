//! The requests that `klamm-backup` answers. That crate builds on the broker, so it registers itself when it starts.

use std::ops::Range;

use futures_util::future::BoxFuture;
use klamm_proto::peer::v1::{BackupReply, BackupRequest};
use klamm_record::Batch;
use klamm_types::{Offset, Timestamp, TopicPartition};

use super::RequestError;

pub trait Backups: Send + Sync {
    /// Carries out one step of the backup broker's attempt at a restore point.
    fn answer(&self, request: BackupRequest) -> BoxFuture<'_, BackupReply>;

    /// Lists the restore points in the bucket, newest first. The caller checks access.
    fn points(&self) -> BoxFuture<'_, Result<Vec<ListedPoint>, RequestError>>;

    /// Some of the newest restore point's batches from the first offset on; none if the point lacks that offset.
    fn batches(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<Vec<Batch>, RequestError>>;

    /// Tries each kind of request on this broker's bucket. The caller checks access.
    fn probe(&self) -> BoxFuture<'_, Result<(), RequestError>>;

    /// Describes the objects that a quorum recovery has left without an owner. The caller checks access.
    fn unowned(&self) -> BoxFuture<'_, Result<Vec<String>, RequestError>>;

    /// Succeeds if no live broker finds the cluster's objects in its bucket. The caller checks access.
    fn check_lost(&self) -> BoxFuture<'_, Result<(), RequestError>>;

    /// Succeeds if the bucket has had a second writer, which is silent now. The caller checks access.
    fn check_reclaim(&self) -> BoxFuture<'_, Result<(), RequestError>>;

    /// Makes this cluster the bucket's only writer again. The caller checks access.
    fn reclaim(&self) -> BoxFuture<'_, Result<(), RequestError>>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedPoint {
    pub round: u64,
    /// The point has everything that was committed before this time.
    pub time: Timestamp,
    /// The point has nothing that was written after this time.
    pub until: Timestamp,
    /// The point is known to lack an object.
    pub is_broken: bool,
    /// The point may belong to a second writer's history.
    pub is_disputed: bool,
}
