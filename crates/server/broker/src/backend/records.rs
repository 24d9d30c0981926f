//! The part of the backend for the records of partitions.

use futures_util::future::BoxFuture;
use klamm_types::LogStartOffset;

use crate::api::{
    DeleteRecordsRequest, EpochEnd, EpochEndRequest, FetchRequest, FetchedPartition, ListOffsetRequest, ListedOffset,
    PartitionError, ProduceError, ProduceRequest, Produced,
};

/// The outcomes of a request's batches, in their order. It resolves when each batch is acknowledged at the requested
/// level, refused, or timed out. Dropping it does not cancel the appends.
pub type ProduceTicket = BoxFuture<'static, Vec<Result<Produced, ProduceError>>>;

/// Appends, reads and deletes records, and looks up offsets.
///
/// ```text
///   produce(a) ─ready─► produce(b) ─ready─►      order of the log: a, b
///        └─ ticket a ········ acknowledged       tickets resolve in any order;
///        └────────────── ticket b ·········      the front end answers in its own order
/// ```
pub trait Records: Send + Sync {
    /// Queues batches. The outer future resolves when they are in their partitions' queues; it waits while a queue
    /// is full. If the outer futures of two batches for one partition are awaited one after the other, the batches MUST
    /// be appended in that order. The front end has checked only that the topic exists; the broker checks leadership,
    /// size, checksum, format, sequences and the in-sync replicas. The ticket MUST resolve within the request's timeout
    /// (REQUEST_TIMED_OUT) or when leadership is lost.
    fn produce(&self, batches: Vec<ProduceRequest>) -> BoxFuture<'static, ProduceTicket>;

    /// Reads records. MUST return a result for every partition, in the order of the request. Waits up to `max_wait` for
    /// `min_bytes`, but not if a partition has an error or a diverging log, or the request names no partition. Dropping
    /// the future ends the wait and frees what it held.
    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchedPartition>>;

    /// Looks up one offset.
    fn list_offset(&self, request: ListOffsetRequest) -> BoxFuture<'static, Result<ListedOffset, PartitionError>>;

    /// Where a leader epoch ended.
    fn epoch_end(&self, request: EpochEndRequest) -> BoxFuture<'static, Result<EpochEnd, PartitionError>>;

    /// Deletes the records of a partition below an offset. Resolves with the low watermark when every live replica has
    /// the new log start on its disk. REQUEST_TIMED_OUT if that takes longer than the timeout; the records may be
    /// deleted all the same.
    fn delete_records(
        &self,
        request: DeleteRecordsRequest,
    ) -> BoxFuture<'static, Result<LogStartOffset, PartitionError>>;
}
