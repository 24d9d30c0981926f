//! Reads for a share-partition. Its core locks records only after the read, and only those that fit into the response.

use std::ops::Range;

use bytes::Bytes;
use klamm_log::BatchBytes;
use klamm_record::{AbortedTransaction, Batch, BatchHeader, Batches};
use klamm_replication::Isolation;
use klamm_sharing::{LogOffsets, OPENED_BYTES_MAX, Opened, OrderedRead, RequestId, WINDOW_MAX};
use klamm_types::{Offset, TopicPartition};

use super::{Budget, Read, ReadFailure, Reader, Records, TieredRead};

const READ_BYTES_MIN: usize = 8 << 10;
/// The size of a read while the size of the records is unknown.
const READ_BYTES_DEFAULT: usize = 1 << 20;
const READ_BYTES_MAX: usize = 8 << 20;

/// What a share fetch wants from one partition.
#[derive(Clone, Debug)]
pub struct ShareQuery {
    pub partition: TopicPartition,
    /// The offsets that the share-partition can deliver.
    pub offsets: Range<Offset>,
    pub read_committed: bool,
    /// With key order, the share-partition caches the batches, so the limits of the fetch do not apply to the read.
    pub key_order: bool,
    pub records_max: u32,
    /// The sizes in the previous read, if they are known.
    pub sizes: Option<Sizes>,
}

/// A share fetch that has begun.
#[derive(Debug)]
pub enum ShareRead {
    Local(Read),
    Tiered(TieredRead),
}

/// Average sizes in bytes. Consumers ask for a number of records, but the log reads a number of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizes {
    record: usize,
    batch: usize,
}

/// The result of a read for a share-partition.
#[derive(Debug, Default)]
pub struct ShareBatches {
    pub batches: BatchBytes,
    /// For `read_committed`: the aborted transactions that overlap the batches.
    pub aborted: Vec<AbortedTransaction>,
}

/// The batches of a read that fit into a response.
#[derive(Debug, Default)]
pub struct Fitting {
    headers: Vec<BatchHeader>,
    /// The chunk of each batch, and the batch's bytes in that chunk.
    places: Vec<(usize, Range<usize>)>,
    bytes: usize,
}

impl Reader<'_> {
    /// The offsets that a share-partition needs with every event.
    pub fn offsets(self) -> LogOffsets {
        LogOffsets {
            start: self.replica.log_start().into(),
            last_stable: self.replica.fetch_bound(Isolation::ReadCommitted),
            high_watermark: self.replica.fetch_bound(Isolation::ReadUncommitted),
            end: self.replica.log_end(),
        }
    }

    /// Reads about as many bytes as the wanted records take. Records below the log start are skipped.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn share_fetch(self, query: &ShareQuery, budget: Budget) -> Result<ShareRead, ReadFailure> {
        let Range { start, end } = query.offsets;
        let (records_max, bytes_max) = if query.key_order {
            (WINDOW_MAX, OPENED_BYTES_MAX)
        } else {
            (query.records_max, budget.bytes)
        };
        let records = end.0.abs_diff(start.0).min(records_max.into()) as usize;
        let bytes = query.sizes.map_or(READ_BYTES_DEFAULT, |sizes| sizes.of_read(records));
        let isolation = if query.read_committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        let from = start.max(self.replica.log_start().into());
        let bytes = bytes.min(bytes_max);
        Ok(match self.tiered(query.partition, from, bytes, isolation)? {
            Some(read) => ShareRead::Tiered(read),
            None => ShareRead::Local(self.visible(from, bytes, isolation)?),
        })
    }
}

impl Records {
    /// Looks up the aborted transactions. After a cold read, call this on the same thread.
    ///
    /// # Errors
    /// The transaction index cannot be read.
    pub fn for_share(self) -> Result<ShareBatches, ReadFailure> {
        Ok(ShareBatches {
            aborted: self.aborted.below(self.batches.next_offset)?,
            batches: self.batches,
        })
    }
}

impl ShareBatches {
    pub fn batches(&self) -> impl Iterator<Item = Batch> {
        self.batches
            .chunks
            .iter()
            .cloned()
            .flat_map(Batches::new)
            .map_while(Result::ok)
    }

    /// `None` if the batches have no records.
    pub fn sizes(&self) -> Option<Sizes> {
        Fitting::of(self, Budget::new(usize::MAX)).sizes()
    }
}

impl Budget {
    /// Offers opened batches to a share-partition with key order, for a response with this budget.
    pub fn offer(
        self,
        id: RequestId,
        opened: Opened,
        aborted: &[AbortedTransaction],
        records_max: u32,
    ) -> OrderedRead<'_> {
        OrderedRead {
            id,
            opened,
            aborted,
            records_max,
            bytes_max: self.bytes,
            is_response_empty: self.is_untouched,
        }
    }
}

impl Sizes {
    /// The records can begin and end inside a batch, so the read includes two more batches.
    fn of_read(self, records: usize) -> usize {
        (records * self.record + 2 * self.batch).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
    }
}

impl Fitting {
    pub fn of(read: &ShareBatches, mut budget: Budget) -> Fitting {
        let mut fitting = Fitting::default();
        for (index, chunk) in read.batches.chunks.iter().enumerate() {
            let mut at = 0;
            while let Ok(header) = BatchHeader::parse(&chunk[at..]) {
                let place = at..(at + header.size()).min(chunk.len());
                if !budget.admits(place.len()) {
                    return fitting;
                }
                budget.spend(place.len());
                at = place.end;
                fitting.bytes += place.len();
                fitting.headers.push(header);
                fitting.places.push((index, place));
            }
        }
        fitting
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn headers(&self) -> &[BatchHeader] {
        &self.headers
    }

    /// `None` if the batches have no records.
    pub fn sizes(&self) -> Option<Sizes> {
        let records: usize = self
            .headers
            .iter()
            .map(|header| header.records_count.max(0) as usize)
            .sum();
        (records > 0).then(|| Sizes {
            record: self.bytes.div_ceil(records),
            batch: self.bytes / self.headers.len(),
        })
    }

    /// The bytes of the chosen batches, without a copy. Adjacent batches share a piece.
    pub fn select(&self, read: &ShareBatches, chosen: &[usize]) -> Vec<Bytes> {
        let runs = chosen.chunk_by(|&a, &b| a + 1 == b && self.places[a].0 == self.places[b].0);
        let pieces = runs.map(|run| {
            let ((chunk, first), (_, last)) = (&self.places[run[0]], &self.places[run[run.len() - 1]]);
            read.batches.chunks[*chunk].slice(first.start..last.end)
        });
        pieces.collect()
    }
}
