//! Builds and stores data objects within the broker's limits on memory, disk threads and the copy rate. Tiers and backups
//! share these limits.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_tiering::writer::{BuildOrder, ProducerSource};
use klamm_tiering::{BuiltObject, ObjectEntry};
use klamm_types::{LeaderEpoch, Offset, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::rate::RateLimit;
use super::{Tier, TierError};

/// Consumers' cold reads use the same threads.
const BUILDS_MAX: usize = 2;
/// A build on a hung disk gives its turn and its memory to the other disks after this time.
const BUILD_TIMEOUT: Duration = Duration::from_secs(30);
/// The copies of inherited objects leave memory and bandwidth to new records.
const INHERITED_MAX: usize = 2;
const KIB: usize = 1024;

pub(super) struct Copies {
    /// One permit for each KiB.
    memory: Arc<Semaphore>,
    memory_kib: usize,
    builds: Semaphore,
    inherited: Semaphore,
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
            inherited: Semaphore::new(INHERITED_MAX),
            rate: RateLimit::default(),
        }
    }

    /// An object that is larger than the limit takes all of it.
    async fn reserve(&self, bytes: usize) -> OwnedSemaphorePermit {
        let kib = bytes.div_ceil(KIB).min(self.memory_kib) as u32;
        let memory = Arc::clone(&self.memory).acquire_many_owned(kib).await;
        memory.expect("the semaphore is never closed")
    }

    pub fn buffered_bytes(&self) -> usize {
        (self.memory_kib - self.memory.available_permits()) * KIB
    }
}

impl Tier {
    /// Builds one object for a backup, with as many batches of the range as fit, and without producer state. It begins
    /// with the batch that holds the first offset.
    ///
    /// # Errors
    /// This broker does not lead in the epoch, its log does not hold the range below the high watermark, or the disk
    /// failed. A compaction during the call is an error too.
    pub async fn build_range(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
        log_bytes: u64,
    ) -> Result<BuiltObject, TierError> {
        self.writable().await?;
        let limits = self.0.config.limits;
        let order = BuildOrder {
            offsets,
            // A small log need not wait for the memory of a full object.
            bytes_max: limits.object_bytes.min(log_bytes.try_into().unwrap_or(usize::MAX)),
            block_bytes: limits.block_bytes,
            producers: ProducerSource::Omitted,
            producer_expiration: Duration::ZERO,
        };
        self.build(partition, epoch, order).await
    }

    /// Copies an inherited object into the cluster's own folder.
    pub(super) async fn copy_object(&self, object: &ObjectEntry, key: &str) -> Result<(), TierError> {
        let copies = &self.0.copies;
        let _turn = copies.inherited.acquire().await;
        let _memory = copies.reserve(object.size as usize).await;
        let bytes = self.objects().range(&object.address, 0..object.size).await?;
        object.verify(&bytes).map_err(TierError::format(&object.address.key))?;
        self.store_object(key, vec![bytes]).await
    }

    pub(super) async fn build(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        order: BuildOrder,
    ) -> Result<BuiltObject, TierError> {
        let copies = &self.0.copies;
        let mut memory = copies.reserve(order.bytes_max).await;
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

    /// Stores records at the copy rate.
    ///
    /// # Errors
    /// The store failed.
    pub async fn store_object(&self, key: &str, parts: Vec<Bytes>) -> Result<(), TierError> {
        let (size, metrics) = (parts.iter().map(|part| part.len() as u64).sum(), &self.0.metrics);
        self.0.copies.rate.pay(size, || self.copy_rate()).await;
        self.writable().await?;
        metrics.copy_requests.add(1);
        let stored = self.0.bucket.put(key, parts).await;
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
