//! A data object: unchanged batches, then the producer state at their end, then the footer.
//!
//! ```text
//! │ block │ block │ block │ producer state │ footer │
//! 0                     bytes     footer_position  size
//! ```

use std::ops::Range;

use bytes::Bytes;
use klamm_record::{AbortedTransaction, Batch, TxnResult, crc32c};
use klamm_types::{EpochStarts, Offset, ProducerId, Timestamp};

use super::envelope::{FormatError, Kind};
use super::keys::Address;
use super::listing::ObjectEntry;
use super::messages;

/// The batches of one object, unless a single batch is larger.
pub const OBJECT_BYTES_MAX: usize = 32 << 20;
/// The unit of downloads and checksums, unless a single batch is larger.
pub const BLOCK_BYTES: usize = 1 << 20;

pub(super) const FOOTER: Kind = Kind {
    name: "footer",
    magic: *b"KLFT",
    bytes_max: 32 << 20,
    fields_max: 1 << 20,
};

pub(super) const PRODUCERS: Kind = Kind {
    name: "producer state",
    magic: *b"KLPS",
    bytes_max: 64 << 20,
    fields_max: 1 << 20,
};

/// The index of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Footer {
    /// At least one, without gaps.
    pub blocks: Vec<Block>,
    /// Every aborted transaction that overlaps the object, in the order of the markers. A marker may lie far beyond
    /// the object's end.
    pub aborted: Vec<AbortedTransaction>,
}

/// Whole batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Block {
    pub base: Offset,
    pub end: Offset,
    pub position: u64,
    pub size: u64,
    /// `NONE` if no record has a timestamp.
    pub max_timestamp: Timestamp,
    pub checksum: u32,
}

/// The producers at the end of an object.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerState {
    /// An encoded producer table, as the replication core writes it. Empty in the objects of a backup.
    pub snapshot: Bytes,
    pub open: Vec<OpenTransaction>,
}

/// A transaction whose marker lies beyond an object. Only stable records are tiered, so its outcome is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer_id: ProducerId,
    pub first_offset: Offset,
    pub result: TxnResult,
}

/// Collects the batches of one object.
#[derive(Debug)]
pub struct ObjectBuilder {
    bytes: Vec<u8>,
    bytes_max: usize,
    block_bytes: u64,
    blocks: Vec<Block>,
    epochs: EpochStarts,
    records: u64,
}

/// An object that is ready for its PUT.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltObject {
    pub bytes: Bytes,
    pub base: Offset,
    pub end: Offset,
    /// The leader epochs of the batches.
    pub epochs: EpochStarts,
    pub producers: ProducerState,
    batch_bytes: u64,
    footer_position: u64,
    max_timestamp: Timestamp,
    records: u64,
}

impl ObjectBuilder {
    pub fn new(bytes_max: usize, block_bytes: usize) -> ObjectBuilder {
        ObjectBuilder {
            bytes: Vec::new(),
            bytes_max,
            block_bytes: block_bytes as u64,
            blocks: Vec::new(),
            epochs: EpochStarts::default(),
            records: 0,
        }
    }

    /// Allocates the buffer once, for this many bytes of batches and a footer of ordinary size.
    pub fn reserve(&mut self, bytes: usize) {
        self.bytes.reserve_exact(bytes.min(self.bytes_max) + (64 << 10));
    }

    /// The offset after the last batch; `None` before the first one.
    pub fn end(&self) -> Option<Offset> {
        self.blocks.last().map(|block| block.end)
    }

    /// An empty object has room for any batch.
    pub fn has_room(&self, batch: &Batch) -> bool {
        self.blocks.is_empty() || self.bytes.len() + batch.size() <= self.bytes_max
    }

    /// Adds the batch that begins at [`ObjectBuilder::end`].
    pub fn push(&mut self, batch: &Batch) {
        let (header, size) = (batch.header(), batch.size() as u64);
        assert!(
            self.end().is_none_or(|end| end == header.base_offset),
            "an object has no gaps"
        );
        // A placeholder has no records but may keep a timestamp for its producer's state.
        let latest = match header.records_count {
            ..=0 => Timestamp::NONE,
            _ => header.latest_timestamp().max(Timestamp::NONE),
        };
        match self.blocks.last_mut() {
            Some(block) if block.size + size <= self.block_bytes => {
                block.end = header.next_offset();
                block.size += size;
                block.max_timestamp = block.max_timestamp.max(latest);
            }
            _ => self.blocks.push(Block {
                base: header.base_offset,
                end: header.next_offset(),
                position: self.bytes.len() as u64,
                size,
                max_timestamp: latest,
                checksum: 0,
            }),
        }
        if !header.attributes.is_control() {
            self.records += u64::try_from(header.records_count).unwrap_or(0);
        }
        self.epochs.assign(batch.leader_epoch(), header.base_offset);
        self.bytes.extend_from_slice(batch.bytes());
    }

    /// `None` without batches.
    pub fn finish(mut self, aborted: Vec<AbortedTransaction>, producers: ProducerState) -> Option<BuiltObject> {
        let (base, end) = (self.blocks.first()?.base, self.end()?);
        for block in &mut self.blocks {
            block.checksum = crc32c(&self.bytes[block.position as usize..][..block.size as usize]);
        }
        let max_timestamp = self.blocks.iter().map(|block| block.max_timestamp).max()?;
        let blocks = self.blocks;
        let (state, footer) = (producers.encode(None), Footer { blocks, aborted }.encode());
        let batch_bytes = self.bytes.len() as u64;
        self.bytes.reserve_exact(state.len() + footer.len());
        self.bytes.extend_from_slice(&state);
        self.bytes.extend_from_slice(&footer);
        Some(BuiltObject {
            bytes: self.bytes.into(),
            base,
            end,
            epochs: self.epochs,
            producers,
            batch_bytes,
            footer_position: batch_bytes + state.len() as u64,
            max_timestamp,
            records: self.records,
        })
    }
}

impl BuiltObject {
    /// The entry that lists the object under this address.
    pub fn entry(&self, address: Address, written_at: Timestamp) -> ObjectEntry {
        ObjectEntry {
            address,
            base: self.base,
            end: self.end,
            bytes: self.batch_bytes,
            footer_position: self.footer_position,
            size: self.bytes.len() as u64,
            max_timestamp: self.max_timestamp,
            written_at,
            records: self.records,
        }
    }
}

impl Footer {
    fn encode(&self) -> Bytes {
        let block = |block: &Block| messages::Block {
            base: block.base.0,
            size: block.size,
            max_timestamp: block.max_timestamp.0,
            checksum: block.checksum,
        };
        let aborted = |aborted: &AbortedTransaction| messages::Aborted {
            producer_id: aborted.producer_id.0,
            first_offset: aborted.first_offset.0,
            last_offset: aborted.last_offset.0,
            last_stable_offset: aborted.last_stable_offset.0,
        };
        FOOTER.seal(&messages::Footer {
            blocks: self.blocks.iter().map(block).collect(),
            aborted: self.aborted.iter().map(aborted).collect(),
            end: self.blocks.last().map_or(0, |last| last.end.0),
        })
    }

    /// Decodes the bytes at [`ObjectEntry::footer_range`].
    ///
    /// # Errors
    /// The footer is damaged, or describes another object than the entry.
    pub fn decode(bytes: &[u8], entry: &ObjectEntry) -> Result<Footer, FormatError> {
        let footer: messages::Footer = FOOTER.open(bytes)?;
        let ends = footer.blocks.iter().skip(1).map(|next| next.base).chain([footer.end]);
        let (mut blocks, mut position) = (Vec::with_capacity(footer.blocks.len()), 0u64);
        for (block, end) in footer.blocks.iter().zip(ends) {
            FOOTER.require(block.base < end && block.size > 0, "a block is empty")?;
            blocks.push(Block {
                base: Offset(block.base),
                end: Offset(end),
                position,
                size: block.size,
                max_timestamp: Timestamp(block.max_timestamp),
                checksum: block.checksum,
            });
            position = position.saturating_add(block.size);
        }
        let found = (blocks.first().map(|first| first.base), Offset(footer.end), position);
        let listed = (Some(entry.base), entry.end, entry.bytes);
        FOOTER.require(found == listed, "the offsets or sizes differ from the manifest's entry")?;
        let aborted = |aborted: &messages::Aborted| AbortedTransaction {
            producer_id: ProducerId(aborted.producer_id),
            first_offset: Offset(aborted.first_offset),
            last_offset: Offset(aborted.last_offset),
            last_stable_offset: Offset(aborted.last_stable_offset),
        };
        let aborted = footer.aborted.iter().map(aborted).collect();
        Ok(Footer { blocks, aborted })
    }

    /// The number of the block that holds `offset`, or of the first block for a lower offset.
    pub fn block_at(&self, offset: Offset) -> Option<usize> {
        let number = self.blocks.partition_point(|block| block.end <= offset);
        (number < self.blocks.len()).then_some(number)
    }
}

impl Block {
    /// The block's bytes within its object.
    pub fn range(&self) -> Range<u64> {
        self.position..self.position + self.size
    }

    /// # Errors
    /// These are not the block's bytes.
    pub fn verify(&self, bytes: &[u8]) -> Result<(), FormatError> {
        if bytes.len() as u64 == self.size && crc32c(bytes) == self.checksum {
            Ok(())
        } else {
            Err(FormatError::Checksum { kind: "block" })
        }
    }
}

impl ProducerState {
    pub(super) fn encode(&self, padding: Option<usize>) -> Bytes {
        let open = |open: &OpenTransaction| messages::OpenTransaction {
            producer_id: open.producer_id.0,
            first_offset: open.first_offset.0,
            committed: open.result == TxnResult::Commit,
        };
        PRODUCERS.seal(&messages::ProducerState {
            snapshot: self.snapshot.clone(),
            open: self.open.iter().map(open).collect(),
            padding: padding.map(|bytes| vec![0; bytes]),
        })
    }

    /// Decodes the bytes at [`ObjectEntry::producers_range`].
    ///
    /// # Errors
    /// The section is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<ProducerState, FormatError> {
        let state: messages::ProducerState = PRODUCERS.open(bytes)?;
        let open = |open: &messages::OpenTransaction| OpenTransaction {
            producer_id: ProducerId(open.producer_id),
            first_offset: Offset(open.first_offset),
            result: if open.committed {
                TxnResult::Commit
            } else {
                TxnResult::Abort
            },
        };
        Ok(ProducerState {
            open: state.open.iter().map(open).collect(),
            snapshot: state.snapshot,
        })
    }
}
