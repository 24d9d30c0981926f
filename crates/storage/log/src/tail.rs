//! Keeps the newest batches of a log in memory, so that followers and consumers at the log end need no file.
//!
//! The memory that it uses is limited, exactly to within one block. Large batches stay in the buffer in which they
//! arrived. Small ones are copied into blocks, so that a few hundred bytes do not keep a whole request in memory.
//! Batches are dropped when others need the room, and when they are old: thousands of partitions that each get a record
//! now and then would otherwise fill their tails in the end. What is dropped from the tail is still in the file.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use klamm_record::{Batch, BatchHeader, split_first};
use klamm_types::{Offset, Timestamp};

/// Batches up to this size are copied.
pub(crate) const COPY_MAX: usize = 16 << 10;
/// So many of the newest entries are searched one by one.
const NEAR_END_ENTRIES: usize = 8;
const BLOCK_MIN: usize = 4 << 10;
const BLOCK_MAX: usize = 64 << 10;
/// Followers and consumers at the log end have read a batch by then.
const AGE_MAX_MS: i64 = 10_000;
/// Batches smaller than this on average are joined into one buffer, because long lists cost the reader more than a
/// copy.
const JOIN_BELOW: usize = 8 << 10;

#[derive(Debug)]
struct Entry {
    base: Offset,
    next: Offset,
    /// When it was appended.
    at: Timestamp,
    bytes: Bytes,
}

#[derive(Debug, Default)]
pub(crate) struct Tail {
    entries: VecDeque<Entry>,
    bytes_max: usize,
    /// An offset, and the higher limit that applies to the batches from there on.
    extended_max: Option<(Offset, usize)>,
    /// Bytes of all entries.
    held: usize,
    /// The block for the next small batch. Its capacity counts as used memory too.
    block: BytesMut,
}

/// Whole batches, one after another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchBytes {
    /// Each holds one or more whole batches.
    pub chunks: Vec<Bytes>,
    /// Bytes in all chunks.
    pub size: usize,
    /// The offset after the last batch, or the requested offset if there is none.
    pub next_offset: Offset,
}

/// What a client gets of the batches that were read. Some clients stop for ever at a batch without records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForClient {
    /// The batches with records.
    Records(BatchBytes),
    /// No batch has records. This is the last one, which a client needs only to reach the end of the log.
    Empty(BatchBytes),
}

impl BatchBytes {
    pub fn empty(offset: Offset) -> BatchBytes {
        BatchBytes {
            next_offset: offset,
            ..BatchBytes::default()
        }
    }

    pub fn one(bytes: Bytes, next_offset: Offset) -> BatchBytes {
        BatchBytes {
            size: bytes.len(),
            chunks: vec![bytes],
            next_offset,
        }
    }

    /// Lets batches that were read from `offset` on begin there if the first one is a placeholder left by compaction.
    /// Otherwise a follower whose log ends inside the placeholder would be sent offsets that it already has.
    #[must_use]
    pub fn trimmed(mut self, offset: Offset) -> BatchBytes {
        let Some(first) = self.chunks.first() else {
            return self;
        };
        let begins_before =
            BatchHeader::parse(first).is_ok_and(|header| header.base_offset < offset && header.is_filler());
        if !begins_before {
            return self;
        }
        let mut rest = first.clone();
        if let Ok(Some(filler)) = split_first(&mut rest)
            && let Some(shorter) = Batch::filler(offset, filler.last_offset(), filler.leader_epoch())
        {
            let parts = [shorter.into_bytes(), rest];
            self.chunks
                .splice(..1, parts.into_iter().filter(|part| !part.is_empty()));
            self.size = self.chunks.iter().map(Bytes::len).sum();
        }
        self
    }

    pub fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// Leaves out batches without records. Copies nothing, unless the batches that stay are many and small.
    pub fn for_client(self) -> ForClient {
        let (mut kept, mut last, mut left_out) = (Vec::with_capacity(self.chunks.len()), None, false);
        for chunk in &self.chunks {
            let (mut begin, mut at) = (0, 0);
            while let Ok(header) = BatchHeader::parse(&chunk[at..]) {
                let end = (at + header.size()).min(chunk.len());
                if header.records_count == 0 {
                    left_out = true;
                    last = Some(chunk.slice(at..end));
                    if begin < at {
                        kept.push(chunk.slice(begin..at));
                    }
                    begin = end;
                }
                at = end;
            }
            if begin < chunk.len() {
                kept.push(chunk.slice(begin..));
            }
        }
        let next_offset = self.next_offset;
        match last {
            Some(last) if kept.is_empty() => ForClient::Empty(BatchBytes::one(last, next_offset)),
            _ if !left_out => ForClient::Records(self),
            _ => {
                let size = kept.iter().map(Bytes::len).sum();
                let chunks = if size / kept.len() < JOIN_BELOW {
                    vec![join(kept.iter(), size)]
                } else {
                    kept
                };
                ForClient::Records(BatchBytes {
                    chunks,
                    size,
                    next_offset,
                })
            }
        }
    }

    /// All batches in one buffer; copies only if there is more than one chunk.
    pub fn into_bytes(mut self) -> Bytes {
        match self.chunks.len() {
            0 => Bytes::new(),
            1 => self.chunks.remove(0),
            _ => join(self.chunks.iter(), self.size),
        }
    }
}

fn join<'a>(chunks: impl Iterator<Item = &'a Bytes>, size: usize) -> Bytes {
    let mut joined = BytesMut::with_capacity(size);
    chunks.for_each(|chunk| joined.extend_from_slice(chunk));
    joined.freeze()
}

impl Tail {
    pub fn new(bytes_max: usize) -> Tail {
        Tail {
            bytes_max,
            ..Tail::default()
        }
    }

    /// Bytes of memory that the tail uses.
    pub fn pinned(&self) -> usize {
        self.held + self.block.capacity()
    }

    pub fn set_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        if self.block.capacity() > bytes_max / 4 {
            self.block = BytesMut::new();
        }
        self.evict();
    }

    pub fn extend_max(&mut self, extended_max: Option<(Offset, usize)>) {
        self.extended_max = extended_max;
    }

    /// The limit above which the batch that ends at `next` is dropped.
    fn max_for(&self, next: Offset) -> usize {
        match self.extended_max {
            Some((from, bytes_max)) if next > from => bytes_max,
            _ => self.bytes_max,
        }
    }

    /// The index of the first batch that ends after `offset`. The search starts at the end, because most readers are at
    /// the log end and older entries are no longer in the CPU's caches.
    fn position(&self, offset: Offset) -> usize {
        let newest = self.entries.iter().rev().take(NEAR_END_ENTRIES);
        match newest.take_while(|entry| entry.next > offset).count() {
            NEAR_END_ENTRIES => self.entries.partition_point(|entry| entry.next <= offset),
            count => self.entries.len() - count,
        }
    }

    /// The tail's copy of a recent batch; `None` if the tail has dropped the batch.
    pub fn bytes_of(&self, batch: &Batch) -> Option<&Bytes> {
        let entry = self.entries.get(self.position(batch.base_offset()))?;
        (entry.base == batch.base_offset()).then_some(&entry.bytes)
    }

    /// Gives all memory back.
    pub fn release(&mut self) {
        *self = Tail::new(self.bytes_max);
    }

    /// Drops the oldest batches until the tail uses no more memory than it may.
    fn evict(&mut self) {
        while self.pinned() > self.bytes_max
            && let Some(oldest) = self.entries.front()
            && self.pinned() > self.max_for(oldest.next)
        {
            self.held -= oldest.bytes.len();
            self.entries.pop_front();
        }
    }

    /// Drops the batches that are too old. None is, if the clock was set back.
    pub fn expire(&mut self, now: Timestamp) {
        while let Some(oldest) = self.entries.front()
            && now.0.saturating_sub(oldest.at.0) > AGE_MAX_MS
        {
            self.held -= oldest.bytes.len();
            self.entries.pop_front();
            if self.entries.is_empty() {
                self.release();
            }
        }
    }

    /// Adds batches that follow those already in the tail.
    pub fn push(&mut self, batches: &[Batch], now: Timestamp) {
        self.expire(now);
        for batch in batches {
            if batch.size() > self.max_for(batch.next_offset()) / 2 {
                // A batch that would displace most others is served from the file, and so are those before it.
                self.clear();
                continue;
            }
            let bytes = if batch.size() <= COPY_MAX {
                self.copy(batch.bytes())
            } else {
                batch.bytes().clone()
            };
            self.held += bytes.len();
            self.entries.push_back(Entry {
                base: batch.base_offset(),
                next: batch.next_offset(),
                at: now,
                bytes,
            });
        }
        self.evict();
    }

    fn copy(&mut self, bytes: &Bytes) -> Bytes {
        if self.block.capacity() < bytes.len() {
            // Blocks grow with the traffic, so that a quiet partition uses little memory.
            let size = self.held.clamp(BLOCK_MIN, BLOCK_MAX);
            self.block = BytesMut::with_capacity(size.max(bytes.len()));
        }
        self.block.extend_from_slice(bytes);
        self.block.split().freeze()
    }

    pub fn clear(&mut self) {
        self.entries.clear();
        self.held = 0;
    }

    /// Removes batches that end at `offset` or below.
    pub fn forget_below(&mut self, offset: Offset) {
        while let Some(first) = self.entries.front()
            && first.next <= offset
        {
            self.held -= first.bytes.len();
            self.entries.pop_front();
        }
    }

    /// Removes batches that begin at `end` or later, and any that reaches past it.
    pub fn truncate(&mut self, end: Offset) {
        while let Some(last) = self.entries.back()
            && last.next > end
        {
            self.held -= last.bytes.len();
            self.entries.pop_back();
        }
    }

    /// All batches from `offset` on. `None` if the first of them is no longer here.
    pub fn from(&self, offset: Offset) -> Option<impl Iterator<Item = &Bytes>> {
        let first = self.position(offset);
        let batches = self.entries.range(first..).map(|entry| &entry.bytes);
        (self.entries.get(first)?.base == offset).then_some(batches)
    }

    /// Batches from the one that contains `offset`, below `up_to`, as many as `max_bytes` allow but at least one if
    /// there is one. `None` if `offset` is older than the tail.
    pub fn read(&self, offset: Offset, max_bytes: usize, up_to: Offset) -> Option<BatchBytes> {
        if offset < self.entries.front()?.base {
            return None;
        }
        let first = self.position(offset);
        let (mut size, mut count, mut next_offset) = (0, 0, offset);
        for entry in self.entries.range(first..) {
            if entry.next > up_to || (count > 0 && size + entry.bytes.len() > max_bytes) {
                break;
            }
            size += entry.bytes.len();
            count += 1;
            next_offset = entry.next;
        }
        let chunks = || self.entries.range(first..first + count).map(|entry| &entry.bytes);
        let chunks = match count {
            0 => Vec::new(),
            1 => chunks().cloned().collect(),
            _ if size / count < JOIN_BELOW => vec![join(chunks(), size)],
            _ => chunks().cloned().collect(),
        };
        Some(BatchBytes {
            chunks,
            size,
            next_offset,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::slice;

    use klamm_types::LeaderEpoch;

    use super::*;
    use crate::tests::batch;

    #[test]
    fn only_a_placeholder_is_shortened() {
        let filler = |base| Batch::filler(Offset(base), Offset(9), LeaderEpoch(1)).unwrap();
        let after = batch(10, 1, 2, 30);
        let joined = |first: &Batch| {
            let bytes = [first.bytes().as_ref(), after.bytes()].concat();
            BatchBytes::one(bytes.into(), Offset(12))
        };
        let trimmed = joined(&filler(0)).trimmed(Offset(4));
        assert_eq!(trimmed.chunks, [filler(4).into_bytes(), after.bytes().clone()]);
        assert_eq!((trimmed.size, trimmed.next_offset), (61 + after.size(), Offset(12)));
        assert_eq!(joined(&filler(4)).trimmed(Offset(4)), joined(&filler(4)));
        let whole = batch(0, 1, 10, 30);
        assert_eq!(joined(&whole).trimmed(Offset(4)), joined(&whole));
        assert_eq!(
            BatchBytes::empty(Offset(4)).trimmed(Offset(4)),
            BatchBytes::empty(Offset(4))
        );
    }

    #[test]
    fn clients_get_no_batch_without_records() {
        let filler = |base, last| Batch::filler(Offset(base), Offset(last), LeaderEpoch(1)).unwrap();
        let read = |pieces: &[&[Batch]], next| {
            let join = |batches: &&[Batch]| -> Bytes { batches.iter().flat_map(|b| b.bytes().to_vec()).collect() };
            let chunks: Vec<Bytes> = pieces.iter().map(join).collect();
            BatchBytes {
                size: chunks.iter().map(Bytes::len).sum(),
                chunks,
                next_offset: Offset(next),
            }
        };
        let (first, second) = (batch(10, 1, 2, 30), batch(20, 1, 1, 20_000));
        let whole = read(&[slice::from_ref(&first), slice::from_ref(&second)], 21);
        assert_eq!(whole.clone().for_client(), ForClient::Records(whole));
        let gaps = read(
            &[
                &[filler(0, 9), first.clone(), filler(12, 19)],
                &[second.clone(), filler(21, 30)],
            ],
            31,
        );
        let expected = read(&[&[first], &[second]], 31);
        assert_eq!(gaps.for_client(), ForClient::Records(expected));
        let empty = read(&[&[filler(0, 9)], &[filler(10, 11), filler(12, 19)]], 20);
        assert_eq!(empty.for_client(), ForClient::Empty(read(&[&[filler(12, 19)]], 20)));
        let nothing = BatchBytes::empty(Offset(4));
        assert_eq!(nothing.clone().for_client(), ForClient::Records(nothing));
    }
}
