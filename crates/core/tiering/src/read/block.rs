//! Checked blocks, and the batches that a reader takes from them.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{AbortedTransaction, BatchHeader};
use klamm_types::Offset;

use super::Receipt;
use super::item::Scope;
use crate::{Block, FormatError};

/// Whole batches without gaps.
#[derive(Debug)]
pub struct CachedBlock {
    pub offsets: Range<Offset>,
    pub bytes: Bytes,
    /// The aborted transactions that overlap the block, in the order of their markers.
    aborted: Vec<AbortedTransaction>,
}

/// Consecutive blocks. There is at least one.
#[derive(Debug)]
pub struct Blocks {
    pub(super) scope: Scope,
    pub(super) blocks: Vec<Arc<CachedBlock>>,
}

/// The batches for one read.
#[derive(Debug)]
pub struct Excerpt {
    /// Each holds one or more whole batches.
    pub chunks: Vec<Bytes>,
    /// The aborted transactions that overlap the batches, in the order of their markers.
    pub aborted: Vec<AbortedTransaction>,
    pub receipt: Receipt,
}

impl CachedBlock {
    pub(super) fn new(bytes: Bytes, block: &Block, aborted: &[AbortedTransaction]) -> Result<CachedBlock, FormatError> {
        block.verify(&bytes)?;
        let follows = |(offset, position): (Offset, usize), (place, header): (Range<usize>, BatchHeader)| {
            let is_next = (header.base_offset, place.start) == (offset, position) && header.next_offset() > offset;
            is_next.then(|| (header.next_offset(), place.end))
        };
        if headers(&bytes).try_fold((block.base, 0), follows) != Some((block.end, bytes.len())) {
            return Err(FormatError::Invalid {
                kind: "block",
                fault: "the batches do not have the offsets that the footer lists",
            });
        }
        let offsets = block.base..block.end;
        Ok(CachedBlock {
            aborted: overlapping(aborted, &offsets).collect(),
            offsets,
            bytes,
        })
    }

    pub(super) fn memory(&self) -> usize {
        self.bytes.len() + self.aborted.len() * size_of::<AbortedTransaction>()
    }
}

impl Blocks {
    /// Whole batches from the one that contains `offsets.start`, up to `bytes_max` and below `offsets.end`. The first
    /// batch is returned even if it is larger.
    pub fn excerpt(&self, offsets: Range<Offset>, bytes_max: usize) -> Excerpt {
        let (mut chunks, mut bytes, mut next) = (Vec::new(), 0, offsets.start);
        for block in &self.blocks {
            let mut taken: Option<Range<usize>> = None;
            let first = next;
            for (place, header) in headers(&block.bytes).skip_while(|(_, header)| header.next_offset() <= first) {
                if header.next_offset() > offsets.end || (bytes > 0 && bytes + place.len() > bytes_max) {
                    break;
                }
                (bytes, next) = (bytes + place.len(), header.next_offset());
                taken = Some(taken.map_or(place.start, |taken| taken.start)..place.end);
            }
            // A response must not keep much more memory alive than it holds.
            chunks.extend(taken.map(|taken| {
                if 2 * taken.len() < block.bytes.len() {
                    Bytes::copy_from_slice(&block.bytes[taken])
                } else {
                    block.bytes.slice(taken)
                }
            }));
            if next < block.offsets.end {
                break;
            }
        }
        let (scope, offsets) = (self.scope, offsets.start..next);
        let read = self.blocks.iter().take(chunks.len());
        let mut aborted: Vec<_> = read.flat_map(|block| overlapping(&block.aborted, &offsets)).collect();
        aborted.sort_by_key(|transaction| transaction.last_offset);
        aborted.dedup_by_key(|transaction| (transaction.producer_id, transaction.first_offset));
        Excerpt {
            chunks,
            aborted,
            receipt: Receipt { scope, offsets, bytes },
        }
    }
}

/// The place and the header of each batch, up to the first one that is invalid or incomplete.
fn headers(bytes: &[u8]) -> impl Iterator<Item = (Range<usize>, BatchHeader)> {
    let mut position = 0;
    std::iter::from_fn(move || {
        let header = BatchHeader::parse(&bytes[position..]).ok()?;
        let place = position..position + header.size();
        position = place.end.min(bytes.len());
        (place.end <= bytes.len()).then_some((place, header))
    })
}

fn overlapping(aborted: &[AbortedTransaction], offsets: &Range<Offset>) -> impl Iterator<Item = AbortedTransaction> {
    let all = aborted.iter().copied();
    all.filter(move |transaction| transaction.first_offset < offsets.end && transaction.last_offset >= offsets.start)
}
