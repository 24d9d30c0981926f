//! Reads ahead for sequential readers.
//!
//! A *stream* is a series of deliveries, each of which begins where the previous one has ended. The more a stream has
//! read, the further the cache reads ahead of it, and the larger its requests become. All streams together use at most a
//! third of the cache for this, and only while no reader waits for memory.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::cache::{ANY_TIME, DOWNLOADS_MAX, Known};
use super::item::{Item, Level, Place, Scope};
use super::{Cache, Download, Query, Receipt, Source};

/// The distance is this multiple of the bytes that the stream has read, and of the size of its requests.
const GROWTH: u64 = 4;
const DISTANCE_BYTES_MAX: u64 = 64 << 20;
const REQUEST_BYTES_MAX: u64 = 8 << 20;
/// Limits the distance in blocks and objects, which may be tiny.
const STEPS_MAX: usize = 96;
const CACHE_FRACTION: u64 = 3;
/// The remaining downloads are kept for readers that wait.
const SPARE_DOWNLOADS: usize = DOWNLOADS_MAX * 3 / 4;
const STREAM_LIFE: Duration = Duration::from_secs(5);
const STREAMS_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct Streams {
    /// By the offset at which each stream continues.
    known: BTreeMap<(Scope, Offset), Stream>,
    pruned_at: Moment,
    /// The reads that have continued a stream since the last round of downloads.
    reads: Vec<StreamRead>,
}

#[derive(Debug)]
struct Stream {
    bytes: u64,
    delivered_at: Moment,
}

#[derive(Debug)]
struct StreamRead {
    source: Source,
    offsets: Range<Offset>,
    stream_bytes: u64,
}

impl Streams {
    pub fn note_read(&mut self, source: &Source, query: &Query) {
        if let Some(stream) = self.known.get(&(source.scope(), query.offsets.start)) {
            self.reads.push(StreamRead {
                source: source.clone(),
                offsets: query.offsets.start..query.offsets.end.min(source.offsets.end),
                stream_bytes: stream.bytes,
            });
        }
    }

    pub fn note_delivery(&mut self, now: Moment, receipt: &Receipt) {
        if now.since(self.pruned_at) >= Duration::from_secs(1) {
            self.pruned_at = now;
            self.known
                .retain(|_, stream| now.since(stream.delivered_at) < STREAM_LIFE);
        }
        let before = self.known.remove(&(receipt.scope, receipt.offsets.start));
        if self.known.len() < STREAMS_MAX {
            let stream = Stream {
                bytes: before.map_or(0, |stream| stream.bytes) + receipt.bytes as u64,
                delivered_at: now,
            };
            self.known.insert((receipt.scope, receipt.offsets.end), stream);
        }
    }
}

impl Cache {
    pub(super) fn read_ahead(&mut self, now: Moment, downloads: &mut Vec<Download>) {
        let share = self.blocks.bytes_max() as u64 / CACHE_FRACTION / self.streams.known.len().max(1) as u64;
        for read in std::mem::take(&mut self.streams.reads) {
            let distance = (read.stream_bytes * GROWTH).min(DISTANCE_BYTES_MAX).min(share);
            self.read_ahead_of(now, &read, distance, downloads);
        }
    }

    fn read_ahead_of(&mut self, now: Moment, read: &StreamRead, distance: u64, downloads: &mut Vec<Download>) {
        let (mut offset, mut covered) = (read.offsets.start, 0u64);
        for _ in 0..STEPS_MAX {
            if offset >= read.offsets.end || self.running >= SPARE_DOWNLOADS {
                return;
            }
            if covered >= distance {
                return self.read_next_footer(now, read, offset, distance, downloads);
            }
            let (end, bytes) = match self.look_up(now, &read.source, offset, ANY_TIME) {
                Known::Block(key, block) => (key.end, block.bytes.len() as u64),
                Known::Pending(key, bytes) => (key.end, bytes),
                Known::Failed { .. } | Known::Skip(_) => return,
                Known::Absent(first) => {
                    let level = first.key.level;
                    let items = self.extend(first, (distance / GROWTH).min(REQUEST_BYTES_MAX), read.offsets.end);
                    if !self.pool(level).admit_spare(now, &items) {
                        return;
                    }
                    let step = (
                        items[items.len() - 1].key.end,
                        items.iter().map(Item::batch_bytes).sum(),
                    );
                    self.running += 1;
                    downloads.push(Download::of(items));
                    step
                }
            };
            (offset, covered) = (end, covered.saturating_add(bytes));
        }
    }

    /// Loads the footer of the object after the one with `offset`. Otherwise a fast stream would wait for two requests
    /// in a row at the start of each object.
    fn read_next_footer(
        &mut self,
        now: Moment,
        read: &StreamRead,
        offset: Offset,
        distance: u64,
        downloads: &mut Vec<Download>,
    ) {
        if let Known::Absent(block) = self.look_up(now, &read.source, offset, ANY_TIME)
            && let Place::Block(object, _) = &block.place
            && object.entry.bytes <= distance
            && object.entry.end < read.offsets.end
            && let Known::Absent(next) = self.look_up(now, &read.source, object.entry.end, ANY_TIME)
            && next.key.level != Level::Block
            && self.pool(next.key.level).admit_spare(now, std::slice::from_ref(&next))
        {
            self.running += 1;
            downloads.push(Download::of(vec![next]));
        }
    }

    /// An item, and the missing blocks after it that the same request can fetch.
    fn extend(&self, first: Item, bytes_max: u64, end: Offset) -> Vec<Item> {
        let (scope, mut bytes, mut items) = (first.key.scope, first.batch_bytes(), vec![first.clone()]);
        if let Place::Block(object, number) = &first.place {
            for (number, block) in object.footer.blocks.iter().enumerate().skip(number + 1) {
                bytes += block.size;
                let is_known = self.blocks.find(scope, Level::Block, block.base).is_some();
                if bytes > bytes_max || block.base >= end || is_known {
                    break;
                }
                let place = Place::Block(Arc::clone(object), number);
                items.push(Item::new(scope, &first.manifest, place));
            }
        }
        items
    }
}
