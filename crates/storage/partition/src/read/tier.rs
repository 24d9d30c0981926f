//! Reads the records below the local start. They come from the broker's cache of the bucket, and never touch the log.

use std::ops::Range;

use klamm_log::BatchBytes;
use klamm_replication::Isolation;
use klamm_tiering::read::{Blocks, Cache, Query, Receipt, Source};
use klamm_types::{ErrorCode, Moment, Offset, TopicPartition};

use super::{Aborted, ReadFailure, Reader, Records};
use crate::repair::COPY_BYTES;

/// A read from the bucket. A reader that has to wait drops this value, and later begins the read again.
#[derive(Debug)]
pub struct TieredRead {
    source: Source,
    query: Query,
    /// The client may read below this offset.
    bound: Offset,
    isolation: Isolation,
}

impl Reader<'_> {
    /// The first offset that the log itself can serve.
    pub fn local_start(self) -> Offset {
        self.log.log_start_offset().max(self.replica.log_start().into())
    }

    /// The end of the records that are read from the bucket. A reader who begins there stays there up to the recopy
    /// offset, because the log may lack the tombstones for records that another replica has uploaded.
    fn local_from(self) -> Offset {
        let start = self.local_start();
        if start > self.replica.log_start().into() && self.replica.continues_tier() {
            start.max(self.replica.recopy_offset())
        } else {
            start
        }
    }

    /// `None` if the log serves the offset.
    pub(super) fn tiered(
        self,
        partition: TopicPartition,
        from: Offset,
        bytes_max: usize,
        isolation: Isolation,
    ) -> Result<Option<TieredRead>, ReadFailure> {
        let local_from = self.local_from();
        if from >= local_from {
            return Ok(None);
        }
        let query = Query {
            offsets: from..local_from,
            bytes_max,
        };
        Ok(Some(TieredRead {
            source: self.source(partition, from)?,
            query,
            bound: self.replica.fetch_bound(isolation),
            isolation,
        }))
    }

    /// Reads the tier's copy of local batches, for their repair. `None` if the tier lacks the first offset.
    pub fn tiered_copy(self, partition: TopicPartition, offsets: Range<Offset>) -> Option<TieredRead> {
        let source = self.source(partition, offsets.start).ok()?;
        let bound = source.offsets.end;
        Some(TieredRead {
            source,
            query: Query {
                offsets: offsets.start..offsets.end.min(bound),
                bytes_max: COPY_BYTES,
            },
            bound,
            isolation: Isolation::ReadUncommitted,
        })
    }

    /// The tier, if its pointer includes `offset`. A pointer that lags must not make the offset look out of range.
    pub(super) fn source(self, partition: TopicPartition, offset: Offset) -> Result<Source, ReadFailure> {
        let tier = self.replica.tier().filter(|tier| tier.holds(offset) && !tier.is_stale);
        let tier = tier.ok_or(ReadFailure::Refused(ErrorCode::NotLeaderOrFollower))?;
        Ok(Source {
            partition,
            leader_epoch: self.replica.leader_epoch(),
            offsets: tier.log_start.into()..tier.end,
            max_timestamp: tier.max_timestamp,
            manifest: tier.manifest.clone(),
        })
    }
}

impl TieredRead {
    pub fn partition(&self) -> TopicPartition {
        self.source.partition
    }

    /// Asks the cache for the blocks. `None` while they are being downloaded.
    ///
    /// # Errors
    /// A download has failed.
    pub fn poll(&self, cache: &mut Cache, now: Moment) -> Result<Option<Blocks>, ReadFailure> {
        Ok(cache.read(now, &self.source, &self.query)?)
    }

    /// Takes the wanted batches from the blocks.
    pub fn records(&self, blocks: &Blocks) -> (Records, Receipt) {
        let from = self.query.offsets.start;
        let excerpt = blocks.excerpt(from..self.bound, self.query.bytes_max);
        let batches = BatchBytes {
            chunks: excerpt.chunks,
            size: excerpt.receipt.bytes,
            next_offset: excerpt.receipt.offsets.end,
        };
        let records = Records {
            batches: batches.trimmed(from),
            aborted: match self.isolation {
                Isolation::ReadCommitted => Aborted::Listed(excerpt.aborted),
                Isolation::ReadUncommitted => Aborted::Unwanted,
            },
        };
        (records, excerpt.receipt)
    }
}
