//! The part of the backend for idempotent producers.

use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, ProducerId, TopicPartition};

use crate::api::{ActiveProducer, PartitionError};

/// Allocates producer ids, and describes the producer state of partitions.
pub trait Producers: Send + Sync {
    /// A producer id that the cluster has never given before and never gives again. COORDINATOR_LOAD_IN_PROGRESS while
    /// this broker waits for a block of ids.
    fn allocate_producer_id(&self) -> BoxFuture<'static, Result<ProducerId, ErrorCode>>;

    /// The producers that a replica on this broker remembers, ordered by their ids.
    fn describe_producers(
        &self,
        partition: TopicPartition,
    ) -> BoxFuture<'static, Result<Vec<ActiveProducer>, PartitionError>>;
}
