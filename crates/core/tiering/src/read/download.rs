//! One request to the store, and the checks of its response.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::TopicPartition;

use super::item::{Content, Item, Key, Object, Place};
use super::{CachedBlock, Failure};
use crate::{Address, Footer, FormatError, Listing, Manifest, Page};

/// A GET for which the cache has reserved memory.
#[derive(Debug)]
#[must_use = "the cache waits for the outcome"]
pub struct Download {
    pub address: Address,
    /// `None` for a manifest: the whole object, of at most [`Manifest::BYTES_MAX`].
    pub range: Option<Range<u64>>,
    /// One item, or consecutive blocks.
    items: Vec<Item>,
}

/// The outcome of a [`Download`].
#[derive(Debug)]
pub struct Downloaded {
    pub(super) partition: TopicPartition,
    pub(super) results: Vec<(Key, Result<Content, Failure>)>,
}

impl Download {
    pub(super) fn of(items: Vec<Item>) -> Download {
        let (address, range) = match &items[0].place {
            Place::Manifest => (Address::own(Arc::clone(&items[0].manifest)), None),
            Place::Page(page) => (Address::own(Arc::clone(&page.key)), Some(0..page.size)),
            Place::Footer(object) => (object.address.clone(), Some(object.footer_range())),
            Place::Block(object, first) => {
                let blocks = &object.footer.blocks;
                let range = blocks[*first].position..blocks[first + items.len() - 1].range().end;
                (object.entry.address.clone(), Some(range))
            }
        };
        Download { address, range, items }
    }

    /// Checks and decodes the response. This takes time, so the shell does it without holding the cache.
    pub fn decode(self, response: Result<Bytes, Failure>) -> Downloaded {
        let is_whole = |bytes: &Bytes| {
            let expected = self.range.as_ref().map(|range| range.end - range.start);
            expected.is_none_or(|expected| expected == bytes.len() as u64)
        };
        let decode = |item: &Item| match &response {
            Ok(bytes) if is_whole(bytes) => self
                .content(item, bytes)
                .map_err(|error| Failure::Damaged(self.address.clone(), error)),
            Ok(_) => Err(Failure::Short(self.address.clone())),
            Err(failure) => Err(failure.clone()),
        };
        Downloaded {
            partition: self.items[0].key.scope.partition,
            results: self.items.iter().map(|item| (item.key, decode(item))).collect(),
        }
    }

    fn content(&self, item: &Item, bytes: &Bytes) -> Result<Content, FormatError> {
        Ok(match &item.place {
            Place::Manifest => Content::Listing(Manifest::decode(bytes)?.listing),
            Place::Page(entry) => Content::Listing(Listing {
                pages: Vec::new(),
                objects: Page::decode(bytes, entry)?.objects,
            }),
            Place::Footer(entry) => Content::Footer(Arc::new(Object {
                footer: Footer::decode(bytes, entry)?,
                entry: entry.clone(),
            })),
            Place::Block(object, number) => {
                let block = &object.footer.blocks[*number];
                let start = block.position - self.range.as_ref().map_or(0, |range| range.start);
                let own = match self.items.len() {
                    1 => bytes.clone(),
                    // A slice would keep the whole response in memory until its last block is evicted.
                    _ => Bytes::copy_from_slice(&bytes[start as usize..][..block.size as usize]),
                };
                Content::Block(Arc::new(CachedBlock::new(own, block, &object.footer.aborted)?))
            }
        })
    }
}

impl Downloaded {
    /// The first failure, if any item could not be read.
    pub fn failure(&self) -> Option<&Failure> {
        self.results.iter().find_map(|(_, result)| result.as_ref().err())
    }
}
