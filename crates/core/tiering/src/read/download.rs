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
        let address = match &items[0].place {
            Place::Manifest => Address::own(Arc::clone(&items[0].manifest)),
            Place::Page(page) => Address::own(Arc::clone(&page.key)),
            Place::Footer(object) => object.address.clone(),
            Place::Block(object, _) => object.entry.address.clone(),
        };
        Download { address, items }
    }

    /// The consecutive ranges to read. Each needs its own buffer, so that evicting a block frees its memory. `None` for
    /// a manifest: the whole object, of at most [`Manifest::BYTES_MAX`].
    pub fn pieces(&self) -> Option<Vec<Range<u64>>> {
        self.items.iter().map(Item::range).collect()
    }

    /// Checks and decodes the response's pieces. This takes time, so the shell does it without holding the cache.
    pub fn decode(self, response: Result<Vec<Bytes>, Failure>) -> Downloaded {
        let decode = |number: usize, item: &Item| {
            let piece = response.as_ref().map_err(Failure::clone)?.get(number);
            let is_whole = |piece: &&Bytes| item.range().is_none_or(|at| at.end - at.start == piece.len() as u64);
            let piece = piece.filter(is_whole);
            content(item, piece.ok_or_else(|| Failure::Short(self.address.clone()))?)
                .map_err(|error| Failure::Damaged(self.address.clone(), error))
        };
        let items = self.items.iter().enumerate();
        Downloaded {
            partition: self.items[0].key.scope.partition,
            results: items.map(|(number, item)| (item.key, decode(number, item))).collect(),
        }
    }

    /// Decodes the pieces of an object that is already in memory.
    pub fn decode_from(self, object: Result<Bytes, Failure>) -> Downloaded {
        let response = object.map(|object| {
            let at = |position: u64| object.len().min(position as usize);
            let cut = |piece: Range<u64>| object.slice(at(piece.start)..at(piece.end));
            let pieces = self.pieces().map(|pieces| pieces.into_iter().map(cut).collect());
            pieces.unwrap_or_else(|| vec![object.clone()])
        });
        self.decode(response)
    }
}

fn content(item: &Item, bytes: &Bytes) -> Result<Content, FormatError> {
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
            let Footer { blocks, aborted } = &object.footer;
            Content::Block(Arc::new(CachedBlock::new(bytes.clone(), &blocks[*number], aborted)?))
        }
    })
}

impl Downloaded {
    /// The first failure, if any item could not be read.
    pub fn failure(&self) -> Option<&Failure> {
        self.results.iter().find_map(|(_, result)| result.as_ref().err())
    }
}
