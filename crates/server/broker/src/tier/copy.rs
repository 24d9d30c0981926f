//! Builds and stores data objects within the broker's limits on memory, disk threads and the copy rate. Tiers and backups
//! share these limits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_tiering::writer::{BuildOrder, ProducerSource};
use klamm_tiering::{Address, BuiltObject, ObjectEntry};
use klamm_types::{LeaderEpoch, Offset, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rate::RateLimit;
use super::{Tier, TierError};

/// Consumers' cold reads use the same threads.
const BUILDS_MAX: usize = 2;
/// A build on a hung disk gives its turn and its memory to the other disks after this time.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
const KIB: usize = 1024;

pub(super) struct Copies {
    /// One permit for each KiB.
    memory: Arc<Semaphore>,
    memory_kib: usize,
    builds: Semaphore,
    rate: RateLimit,
}

/// An object's bytes, which count against the limit until the last clone is dropped.
struct Buffer {
    bytes: Bytes,
    _memory: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Copies {
    pub fn new(bytes_max: usize) -> Copies {
        let memory_kib = (bytes_max / KIB).clamp(1, u32::MAX as usize);
        Copies {
            memory: Arc::new(Semaphore::new(memory_kib)),
            memory_kib,
            builds: Semaphore::new(BUILDS_MAX),
            rate: RateLimit::default(),
        }
    }

    pub fn buffered_bytes(&self) -> usize {
        (self.memory_kib - self.memory.available_permits()) * KIB
    }
}

impl Tier {
    /// Stores one object for a backup, with as many batches of the range as fit, and without producer state. It begins
    /// with the batch that holds the first offset. `key` names it by its first offset and its end.
    ///
    /// # Errors
    /// This broker does not lead in the epoch, its log does not hold the range below the high watermark, or the disk or
    /// the store failed. A compaction during the call is an error too.
    pub async fn copy_range(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
        key: impl FnOnce(Offset, Offset) -> String + Send,
    ) -> Result<ObjectEntry, TierError> {
        self.ready().await?;
        let limits = self.0.config.limits;
        let order = BuildOrder {
            offsets,
            bytes_max: limits.object_bytes,
            block_bytes: limits.block_bytes,
            producers: ProducerSource::Omitted,
            producer_expiration: Duration::ZERO,
        };
        let built = self.build(partition, epoch, order).await?;
        let entry = built.entry(Address::own(key(built.base, built.end)), self.0.clock.wall().time);
        self.store_object(&entry.address.key, built.bytes).await?;
        Ok(entry)
    }

    pub(super) async fn build(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        order: BuildOrder,
    ) -> Result<BuiltObject, TierError> {
        let copies = &self.0.copies;
        // An object that is larger than the limit takes all of it.
        let kib = order.bytes_max.div_ceil(KIB).min(copies.memory_kib) as u32;
        let memory = Arc::clone(&copies.memory).acquire_many_owned(kib).await;
        let mut memory = memory.expect("the semaphore is never closed");
        let _turn = copies.builds.acquire().await;
        let building = self.links()?.partitions.build(partition, epoch, order);
        let built = tokio::time::timeout(BUILD_TIMEOUT, building).await;
        let mut built = built
            .ok()
            .flatten()
            .ok_or(TierError::NoReplica)?
            .map_err(TierError::Log)?;
        drop(memory.split(memory.num_permits().saturating_sub(built.bytes.len().div_ceil(KIB))));
        built.bytes = Bytes::from_owner(Buffer {
            bytes: built.bytes,
            _memory: memory,
        });
        Ok(built)
    }

    pub(super) async fn store_object(&self, key: &str, bytes: Bytes) -> Result<(), TierError> {
        let (size, metrics) = (bytes.len() as u64, &self.0.metrics);
        self.0.copies.rate.pay(size, || self.copy_rate()).await;
        metrics.copy_requests.add(1);
        let stored = self.0.bucket.put(key, vec![bytes]).await;
        match stored {
            Ok(()) => metrics.copy_bytes.add(size),
            Err(_) => metrics.copy_errors.add(1),
        }
        Ok(stored?)
    }

    fn copy_rate(&self) -> u64 {
        let config = &self.0.config;
        let set = self
            .image()
            .and_then(|image| image.broker_overrides(config.node).tier_copy_bytes_per_second);
        set.unwrap_or(config.copy_bytes_per_second)
    }
}
