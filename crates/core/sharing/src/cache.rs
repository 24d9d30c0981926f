//! The batches that a share-partition with key order keeps in memory.
//!
//! The records of one batch become deliverable at different times. Without this cache, each of them would cost a read
//! and a decompression of the whole batch.

use std::collections::BTreeMap;
use std::ops::Range;

use klamm_record::{Batch, BatchError, BatchHeader, DECOMPRESSED_SIZE_MAX, DecompressError, OpenBatch};
use klamm_types::Offset;

use crate::Acquired;
use crate::window::length;

/// How much of one read is opened, in bytes and in batches. The size covers the default batches of Kafka's clients.
pub const OPENED_BYTES_MAX: usize = (1 << 20) + (64 << 10);
const OPENED_BATCHES_MAX: usize = 1024;
/// The cache of one share-partition is emptied before it exceeds this size.
const CACHED_BYTES_MAX: usize = 16 << 20;
const ENTRY_OVERHEAD: usize = 256;

/// The first batches of a read, decompressed.
#[derive(Debug, Default)]
pub struct Opened(Vec<Content>);

#[derive(Debug)]
enum Content {
    Records(OpenBatch),
    /// The keys are unknown, so the records are unordered. Consumers get the stored batch, and report the damage.
    Unreadable(Batch),
}

/// A batch, together with the offsets without records before it.
#[derive(Debug)]
pub(crate) struct Entry {
    pub offsets: Range<Offset>,
    /// `None` if the group gets no record of the batch.
    content: Option<Content>,
}

#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// Disjoint, by end offset.
    entries: BTreeMap<Offset, Entry>,
    pub bytes: usize,
}

impl Opened {
    /// Does little enough work for a data thread. `None` if the first batch is too large for that.
    pub fn if_small(batches: impl IntoIterator<Item = Batch>) -> Option<Opened> {
        Opened::within(batches, OPENED_BYTES_MAX)
    }

    /// Opens at least one batch, however large it is.
    pub fn of(batches: impl IntoIterator<Item = Batch>) -> Opened {
        Opened::within(batches, usize::MAX).unwrap_or_default()
    }

    /// The offset after the last batch.
    pub fn end(&self) -> Option<Offset> {
        self.0.last().map(|content| content.batch().next_offset())
    }

    fn within(batches: impl IntoIterator<Item = Batch>, batch_bytes_max: usize) -> Option<Opened> {
        let (mut opened, mut bytes) = (Vec::new(), 0);
        let mut batches = batches.into_iter().take(OPENED_BATCHES_MAX);
        while bytes < OPENED_BYTES_MAX
            && let Some(batch) = batches.next()
        {
            let Some(content) = Content::within(batch, batch_bytes_max) else {
                return (!opened.is_empty()).then_some(Opened(opened));
            };
            bytes += content.memory();
            opened.push(content);
        }
        Some(Opened(opened))
    }
}

impl Content {
    fn within(batch: Batch, bytes_max: usize) -> Option<Content> {
        if batch.size() > bytes_max {
            return None;
        }
        match batch.open(bytes_max.min(DECOMPRESSED_SIZE_MAX)) {
            Ok(open) => Some(Content::Records(open)),
            Err(BatchError::Decompress(DecompressError::TooLarge { .. })) if bytes_max < DECOMPRESSED_SIZE_MAX => None,
            Err(_) => Some(Content::Unreadable(batch)),
        }
    }

    fn batch(&self) -> &Batch {
        match self {
            Content::Records(open) => open.batch(),
            Content::Unreadable(batch) => batch,
        }
    }

    fn memory(&self) -> usize {
        match self {
            Content::Records(open) => open.memory(),
            Content::Unreadable(batch) => batch.size(),
        }
    }
}

impl Entry {
    /// The offset and the key of each record in this range.
    pub fn keys(&self, within: Range<Offset>) -> impl Iterator<Item = (Offset, Option<&[u8]>)> {
        let (open, unknown) = match &self.content {
            Some(Content::Records(open)) => (Some(open), 0..0),
            Some(Content::Unreadable(batch)) => (None, batch.base_offset().max(within.start).0..self.offsets.end.0),
            None => (None, 0..0),
        };
        let Range { start, end } = within;
        let known = open.into_iter().flat_map(move |open| open.keys_from(start));
        known
            .chain(unknown.map(|offset| (Offset(offset), None)))
            .take_while(move |(offset, _)| *offset < end)
    }

    /// Whether every offset has a record.
    pub fn is_dense(&self) -> bool {
        let records = self.content.as_ref().map_or(0, |it| it.batch().records_count());
        u64::try_from(records) == Ok(length(&self.offsets))
    }

    /// The size of the largest excerpt.
    pub fn size(&self) -> usize {
        self.content.as_ref().map_or(0, |content| content.batch().size())
    }

    /// A batch with at least the acquired records of this entry.
    pub fn excerpt(&self, acquired: &[Acquired]) -> Option<Batch> {
        let first = acquired.partition_point(|range| range.offsets.end <= self.offsets.start);
        let wanted = acquired[first..].iter().map(|range| range.offsets.clone());
        Some(match self.content.as_ref()? {
            Content::Records(open) => open.excerpt(wanted.take_while(|range| range.start < self.offsets.end)),
            Content::Unreadable(batch) => batch.clone(),
        })
    }

    fn memory(&self) -> usize {
        ENTRY_OVERHEAD + self.content.as_ref().map_or(0, Content::memory)
    }
}

impl Cache {
    pub fn get(&self, offset: Offset) -> Option<&Entry> {
        self.first_ending_after(offset)
            .filter(|entry| entry.offsets.start <= offset)
    }

    /// Adds the result of a read that began at `from`.
    pub fn insert(&mut self, mut from: Offset, opened: Opened, is_hidden: impl Fn(&BatchHeader) -> bool) {
        let added: usize = opened.0.iter().map(|it| ENTRY_OVERHEAD + it.memory()).sum();
        if added > 0 && self.bytes + added > CACHED_BYTES_MAX {
            *self = Cache::default();
        }
        for content in opened.0 {
            let header = *content.batch().header();
            let entry = Entry {
                offsets: from.min(header.base_offset)..header.next_offset(),
                content: (!is_hidden(&header)).then_some(content),
            };
            // Compaction may have joined batches since an earlier read.
            while let Some(stale) = self.first_ending_after(entry.offsets.start)
                && stale.offsets.start < entry.offsets.end
            {
                self.remove(stale.offsets.end);
            }
            from = entry.offsets.end;
            self.bytes += entry.memory();
            self.entries.insert(entry.offsets.end, entry);
        }
    }

    pub fn drop_below(&mut self, start: Offset) {
        while let Some(end) = self.entries.keys().next().copied().filter(|end| *end <= start) {
            self.remove(end);
        }
    }

    fn first_ending_after(&self, offset: Offset) -> Option<&Entry> {
        let mut later = self.entries.range(Offset(offset.0.saturating_add(1))..);
        later.next().map(|(_, entry)| entry)
    }

    fn remove(&mut self, end: Offset) {
        self.bytes -= self.entries.remove(&end).map_or(0, |entry| entry.memory());
    }
}
