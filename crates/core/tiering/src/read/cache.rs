//! Finds the block for an offset or a timestamp, and decides what to download.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, Offset, Timestamp, TopicPartition};

use super::ahead::Streams;
use super::item::{Content, Item, Key, Level};
use super::pool::{Pool, State};
use super::{Blocks, CachedBlock, Download, Downloaded, Failure, Query, Receipt, Source};

/// Every item has a timestamp of at least this.
pub(super) const ANY_TIME: Timestamp = Timestamp(i64::MIN);
pub(super) const DOWNLOADS_MAX: usize = 64;
/// Manifests, pages and footers get this fraction of the memory, so that blocks cannot evict them.
const INDEX_FRACTION: usize = 8;
/// Readers get a failed download's error for this long. The next reader then starts another attempt.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const BLOCKS_PER_READ_MAX: usize = 256;

/// A broker's cache of tiered records. After any other call, run [`Cache::downloads`]. A waiting reader asks again when
/// a download of its partition has ended, and at least once in every [`Cache::POLL_INTERVAL`].
#[derive(Debug)]
pub struct Cache {
    pub(super) blocks: Pool,
    index: Pool,
    pub(super) streams: Streams,
    pub(super) running: usize,
    hits: u64,
    misses: u64,
}

/// The state of a search by timestamp.
#[derive(Debug)]
pub enum Candidate {
    /// The next block that may have the record.
    Block(Arc<CachedBlock>),
    Downloading,
    /// No remaining block has such a timestamp.
    Exhausted,
}

/// Figures for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// Includes the memory that is reserved for downloads.
    pub bytes: usize,
    /// The items that wait for memory or for a free download.
    pub queued: usize,
    /// Reads that were delivered from the cache.
    pub hits: u64,
    /// Blocks that a reader had to request, because they were neither cached nor being read ahead.
    pub misses: u64,
}

/// The most specific thing that the cache knows about an offset.
pub(super) enum Known {
    Block(Key, Arc<CachedBlock>),
    /// The item is queued or loading, and covers this many bytes of batches.
    Pending(Key, u64),
    Failed {
        key: Key,
        failure: Failure,
        at: Moment,
        is_outdated: bool,
    },
    /// This item is needed next.
    Absent(Item),
    /// Nothing matches below this offset.
    Skip(Offset),
}

enum Demanded {
    Block(Arc<CachedBlock>),
    Downloading,
    Skip(Offset),
}

impl Cache {
    pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

    pub fn new(bytes_max: usize) -> Cache {
        let index_bytes = bytes_max / INDEX_FRACTION;
        Cache {
            blocks: Pool::new(bytes_max - index_bytes),
            index: Pool::new(index_bytes),
            streams: Streams::default(),
            running: 0,
            hits: 0,
            misses: 0,
        }
    }

    /// The block with the query's first offset, and the cached blocks that follow it. `None` while a download is
    /// needed.
    ///
    /// # Errors
    /// A recent download has failed.
    pub fn read(&mut self, now: Moment, source: &Source, query: &Query) -> Result<Option<Blocks>, Failure> {
        let (scope, offset) = (source.scope(), query.offsets.start);
        let unlisted = || Failure::Unlisted {
            manifest: Arc::clone(&source.manifest),
            offset,
        };
        if !source.offsets.contains(&offset) {
            return Err(unlisted());
        }
        self.streams.note_read(source, query);
        let first = match self.demand(now, source, offset, ANY_TIME)? {
            Demanded::Block(block) => block,
            Demanded::Downloading => return Ok(None),
            Demanded::Skip(_) => return Err(unlisted()),
        };
        let mut bytes = if first.offsets.start == offset {
            first.bytes.len()
        } else {
            0
        };
        let (mut next, mut blocks) = (first.offsets.end, vec![first]);
        while bytes < query.bytes_max
            && next < query.offsets.end
            && blocks.len() < BLOCKS_PER_READ_MAX
            && let Some((key, entry)) = self.blocks.find(scope, Level::Block, next)
            && let State::Ready(Content::Block(block)) = &entry.state
        {
            (next, bytes) = (key.end, bytes + block.bytes.len());
            blocks.push(Arc::clone(block));
            self.blocks.keep(now, key);
        }
        Ok(Some(Blocks { scope, blocks }))
    }

    /// Looks for the first block in `offsets` with a timestamp of at least `target`. Advances the start of `offsets`
    /// past the offsets that are ruled out.
    ///
    /// # Errors
    /// A recent download has failed.
    pub fn search(
        &mut self,
        now: Moment,
        source: &Source,
        offsets: &mut Range<Offset>,
        target: Timestamp,
    ) -> Result<Candidate, Failure> {
        offsets.start = offsets.start.max(source.offsets.start);
        while offsets.start < offsets.end.min(source.offsets.end) && target <= source.max_timestamp {
            match self.demand(now, source, offsets.start, target)? {
                Demanded::Skip(offset) => offsets.start = offset,
                Demanded::Downloading => return Ok(Candidate::Downloading),
                Demanded::Block(block) => {
                    self.blocks.release_blocks(now, source.scope(), block.offsets.clone());
                    return Ok(Candidate::Block(block));
                }
            }
        }
        Ok(Candidate::Exhausted)
    }

    /// Ends the protection of the blocks that a reader has finished, and lets the cache recognise a sequential reader.
    pub fn delivered(&mut self, now: Moment, receipt: &Receipt) {
        self.hits += 1;
        self.blocks.release_blocks(now, receipt.scope, receipt.offsets.clone());
        self.streams.note_delivery(now, receipt);
    }

    /// The downloads to start now. The shell must pass the outcome of each to [`Cache::finish`].
    pub fn downloads(&mut self, now: Moment) -> Vec<Download> {
        let mut downloads = Vec::new();
        while self.running < DOWNLOADS_MAX
            && let Some(item) = self.index.admit(now).or_else(|| self.blocks.admit(now))
        {
            self.running += 1;
            downloads.push(Download::of(vec![item]));
        }
        self.read_ahead(now, &mut downloads);
        downloads
    }

    /// Ends a download. Returns the partition whose readers should ask again.
    pub fn finish(&mut self, now: Moment, downloaded: Downloaded) -> TopicPartition {
        self.running -= 1;
        for (key, result) in downloaded.results {
            self.pool(key.level).store(now, key, result);
        }
        downloaded.partition
    }

    pub fn statistics(&self) -> Statistics {
        Statistics {
            bytes: self.blocks.bytes() + self.index.bytes(),
            queued: self.blocks.queued() + self.index.queued(),
            hits: self.hits,
            misses: self.misses,
        }
    }

    fn demand(&mut self, now: Moment, source: &Source, offset: Offset, target: Timestamp) -> Result<Demanded, Failure> {
        loop {
            match self.look_up(now, source, offset, target) {
                Known::Skip(offset) => return Ok(Demanded::Skip(offset)),
                Known::Block(key, block) => {
                    self.blocks.keep(now, key);
                    return Ok(Demanded::Block(block));
                }
                Known::Pending(key, _) => {
                    self.pool(key.level).keep(now, key);
                    return Ok(Demanded::Downloading);
                }
                Known::Absent(item) => {
                    let level = item.key.level;
                    let is_queued = self.pool(level).request(now, item);
                    self.misses += u64::from(is_queued && level == Level::Block);
                    return Ok(Demanded::Downloading);
                }
                // The object may have been replaced, which only the newest manifest can tell.
                Known::Failed {
                    key, is_outdated: true, ..
                } => {
                    self.pool(key.level).remove(key);
                    for level in [Level::Footer, Level::Page, Level::Manifest] {
                        self.index.remove_outdated(key.scope, level, &source.manifest);
                    }
                }
                Known::Failed { failure, at, .. } if now.since(at) < RETRY_PAUSE => return Err(failure),
                Known::Failed { key, .. } => self.pool(key.level).remove(key),
            }
        }
    }

    pub(super) fn look_up(&mut self, now: Moment, source: &Source, offset: Offset, target: Timestamp) -> Known {
        let scope = source.scope();
        let mut levels = [Level::Footer, Level::Page, Level::Manifest].into_iter();
        let block = self.blocks.find(scope, Level::Block, offset);
        let Some((key, entry)) = block.or_else(|| levels.find_map(|level| self.index.find(scope, level, offset)))
        else {
            return Known::Absent(Item::manifest_of(source));
        };
        let child = match &entry.state {
            State::Queued(_) | State::Loading => return Known::Pending(key, entry.batch_bytes),
            State::Failed(failure) => {
                return Known::Failed {
                    key,
                    failure: failure.clone(),
                    at: entry.since,
                    is_outdated: matches!(failure, Failure::Missing(_)) && entry.manifest != source.manifest,
                };
            }
            State::Ready(Content::Block(block)) => return Known::Block(key, Arc::clone(block)),
            State::Ready(content) => content.child(offset, target),
        };
        let child = child.map(|place| Item::new(scope, &entry.manifest, place));
        self.index.release(now, key);
        match child {
            Some(item) if item.key.base <= offset => Known::Absent(item),
            Some(item) => Known::Skip(item.key.base),
            None => Known::Skip(key.end),
        }
    }

    pub(super) fn pool(&mut self, level: Level) -> &mut Pool {
        match level {
            Level::Block => &mut self.blocks,
            Level::Footer | Level::Page | Level::Manifest => &mut self.index,
        }
    }
}
