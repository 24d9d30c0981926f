//! The entries of one transaction index. The file has no checksums, so the log keeps one per block of entries in memory,
//! and checks every read. The segment list and the resume points store their sum.

use std::io;
use std::sync::Arc;

use klamm_record::{AbortedTransaction, crc32c};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Offset, ProducerId};

use crate::disk::{Source, read_around_errors};
use crate::error::DiskError;
use crate::files::{Part, SegmentFiles, disk_error};

const VERSION: i16 = 0;
pub(super) const ENTRY_SIZE: usize = 34;
/// About one page.
const BLOCK_ENTRIES: usize = 120;
const BLOCK_BYTES: usize = BLOCK_ENTRIES * ENTRY_SIZE;

/// What the file of one segment holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entries {
    pub count: u64,
    blocks: Arc<Vec<Block>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Block {
    last_marker: Offset,
    /// The sum of the entries' checksums.
    checksum: u32,
}

/// Identifies the content of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    pub count: u64,
    pub checksum: u32,
}

impl Entries {
    /// `None` without transactions.
    pub fn of(transactions: &[AbortedTransaction]) -> Option<Entries> {
        let mut entries = Entries::default();
        transactions.iter().for_each(|transaction| entries.push(transaction));
        (entries.count > 0).then_some(entries)
    }

    /// Reads the first `count` entries of a file. `None` unless they are there, and their markers rise from the
    /// segment's base on.
    pub fn load(files: &SegmentFiles, count: u64) -> Result<Option<Entries>, DiskError> {
        let Some(file) = files.open_if_present(Part::TxnIndex)? else {
            return Ok(None);
        };
        let failed = |source| disk_error("reading", files, Part::TxnIndex)(source);
        if count > file.size().map_err(failed)? / ENTRY_SIZE as u64 {
            return Ok(None);
        }
        let mut bytes = vec![0; count as usize * ENTRY_SIZE];
        let unreadable = read_around_errors(&*file, &mut bytes, 0, Source::PageCache).map_err(failed)?;
        let fits = |found: &Vec<AbortedTransaction>| {
            found.is_sorted_by(|one, next| one.last_offset < next.last_offset)
                && found.first().is_some_and(|first| first.last_offset >= files.base())
        };
        let found = decode_all(&bytes).filter(|found| unreadable.is_none() && fits(found));
        Ok(found.and_then(|found| Entries::of(&found)))
    }

    pub fn push(&mut self, transaction: &AbortedTransaction) {
        let (blocks, number) = (Arc::make_mut(&mut self.blocks), self.count as usize / BLOCK_ENTRIES);
        blocks.resize(number + 1, Block::default());
        blocks[number] = Block {
            last_marker: transaction.last_offset,
            checksum: blocks[number].checksum.wrapping_add(crc32c(&encode(transaction))),
        };
        self.count += 1;
    }

    pub fn last_marker(&self) -> Offset {
        self.blocks.last().map_or(Offset::NONE, |block| block.last_marker)
    }

    /// The bytes of all entries.
    pub fn size(&self) -> usize {
        self.count as usize * ENTRY_SIZE
    }

    pub fn digest(&self) -> Digest {
        Digest {
            count: self.count,
            checksum: self
                .blocks
                .iter()
                .fold(0, |sum, block| sum.wrapping_add(block.checksum)),
        }
    }

    /// Decodes whole blocks, from the one with the number `first` on. `None` if they are damaged.
    pub fn verify(&self, first: usize, bytes: &[u8]) -> Option<Vec<AbortedTransaction>> {
        let sum = |bytes: &[u8]| bytes.chunks(ENTRY_SIZE).map(crc32c).fold(0, u32::wrapping_add);
        let mut blocks = bytes.chunks(BLOCK_BYTES).zip(&self.blocks[first..]);
        let is_intact = blocks.all(|(bytes, block)| sum(bytes) == block.checksum);
        decode_all(bytes).filter(|_| is_intact || is_planted(Bug::TrustAbortIndex))
    }

    /// Reads the blocks that have markers from `from` on, one at a time. A damaged block is `InvalidData`.
    pub fn read_from(
        &self,
        files: &SegmentFiles,
        from: Offset,
    ) -> impl Iterator<Item = Result<Vec<AbortedTransaction>, DiskError>> {
        let first = self.blocks.partition_point(|block| block.last_marker < from);
        (first..self.blocks.len()).map(move |number| {
            let position = number * BLOCK_BYTES;
            let mut bytes = vec![0; BLOCK_BYTES.min(self.size() - position)];
            let read = files.open(Part::TxnIndex)?.read_at(&mut bytes, position as u64);
            read.and_then(|_| self.verify(number, &bytes).ok_or(io::ErrorKind::InvalidData.into()))
                .map_err(disk_error("reading", files, Part::TxnIndex))
        })
    }

    pub fn read_all(&self, files: &SegmentFiles) -> Result<Vec<AbortedTransaction>, DiskError> {
        let blocks: Result<Vec<_>, _> = self.read_from(files, Offset::NONE).collect();
        Ok(blocks?.concat())
    }
}

fn decode_all(bytes: &[u8]) -> Option<Vec<AbortedTransaction>> {
    bytes.as_chunks::<ENTRY_SIZE>().0.iter().map(decode).collect()
}

pub(super) fn encode(transaction: &AbortedTransaction) -> [u8; ENTRY_SIZE] {
    let mut entry = [0; ENTRY_SIZE];
    entry[..2].copy_from_slice(&VERSION.to_be_bytes());
    let numbers = [
        transaction.producer_id.0,
        transaction.first_offset.0,
        transaction.last_offset.0,
        transaction.last_stable_offset.0,
    ];
    for (place, number) in entry[2..].as_chunks_mut().0.iter_mut().zip(numbers) {
        *place = number.to_be_bytes();
    }
    entry
}

/// `None` if the entry has an unknown version.
fn decode(entry: &[u8; ENTRY_SIZE]) -> Option<AbortedTransaction> {
    let (version, numbers) = entry.split_first_chunk::<2>()?;
    let number = |index: usize| Some(i64::from_be_bytes(*numbers.get(index * 8..)?.first_chunk()?));
    (i16::from_be_bytes(*version) == VERSION).then_some(())?;
    Some(AbortedTransaction {
        producer_id: ProducerId(number(0)?),
        first_offset: Offset(number(1)?),
        last_offset: Offset(number(2)?),
        last_stable_offset: Offset(number(3)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_have_kafkas_format() {
        let transaction = AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(2),
            last_offset: Offset(3),
            last_stable_offset: Offset(4),
        };
        let mut entry = encode(&transaction);
        let mut expected = [0; ENTRY_SIZE];
        for (index, number) in [(9, 1), (17, 2), (25, 3), (33, 4)] {
            expected[index] = number;
        }
        assert_eq!(entry, expected);
        assert_eq!(decode(&entry), Some(transaction));
        entry[1] = 1;
        assert_eq!(decode(&entry), None, "a later version");
    }
}
