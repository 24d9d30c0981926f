//! The things that the cache holds: how each is named, and which item leads to which.

use std::ops::Range;
use std::sync::Arc;

use klamm_record::AbortedTransaction;
use klamm_types::{LeaderEpoch, Offset, Timestamp, TopicPartition};

use super::{CachedBlock, Source};
use crate::{Block, Footer, Listing, ObjectEntry, PageEntry};

/// What an entry costs besides its content.
pub(super) const ENTRY_BYTES: usize = 512;
/// A pointer does not tell the size of its manifest. The entry gets its true size after the download.
const MANIFEST_BYTES_ASSUMED: usize = 64 << 10;
/// A listed page or object, with its key.
const LISTED_BYTES: usize = 256;

/// Disabling a tier raises the leader epoch, so a tier that is enabled again never meets the old items.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Scope {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Block,
    Footer,
    Page,
    Manifest,
}

/// Names an item by the offsets that it covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub scope: Scope,
    pub level: Level,
    pub end: Offset,
    pub base: Offset,
}

/// Everything that is needed to download an item, even if its parent has been evicted.
#[derive(Clone, Debug)]
pub(super) struct Item {
    pub key: Key,
    /// The manifest that has led to the item.
    pub manifest: Arc<str>,
    pub place: Place,
}

#[derive(Clone, Debug)]
pub(super) enum Place {
    Manifest,
    Page(PageEntry),
    Footer(ObjectEntry),
    /// An object, and the number of one of its blocks.
    Block(Arc<Object>, usize),
}

#[derive(Debug)]
pub(super) struct Object {
    pub entry: ObjectEntry,
    pub footer: Footer,
}

#[derive(Debug)]
pub(super) enum Content {
    /// A manifest or a page.
    Listing(Listing),
    Footer(Arc<Object>),
    Block(Arc<CachedBlock>),
}

impl Source {
    pub(super) fn scope(&self) -> Scope {
        Scope {
            partition: self.partition,
            leader_epoch: self.leader_epoch,
        }
    }
}

impl Item {
    pub fn manifest_of(source: &Source) -> Item {
        let key = Key {
            scope: source.scope(),
            level: Level::Manifest,
            end: source.offsets.end,
            base: source.offsets.start,
        };
        Item {
            key,
            manifest: Arc::clone(&source.manifest),
            place: Place::Manifest,
        }
    }

    pub fn new(scope: Scope, manifest: &Arc<str>, place: Place) -> Item {
        let (level, base, end) = match &place {
            Place::Manifest => unreachable!("no item lists a manifest"),
            Place::Page(page) => (Level::Page, page.base, page.end),
            Place::Footer(object) => (Level::Footer, object.base, object.end),
            Place::Block(object, number) => {
                let block = &object.footer.blocks[*number];
                (Level::Block, block.base, block.end)
            }
        };
        Item {
            key: Key {
                scope,
                level,
                end,
                base,
            },
            manifest: Arc::clone(manifest),
            place,
        }
    }

    /// The item's bytes within its object; `None` for the whole object.
    pub fn range(&self) -> Option<Range<u64>> {
        match &self.place {
            Place::Manifest => None,
            Place::Page(page) => Some(0..page.size),
            Place::Footer(object) => Some(object.footer_range()),
            Place::Block(object, number) => Some(object.footer.blocks[*number].range()),
        }
    }

    /// The memory to reserve for the download.
    pub fn reservation(&self) -> usize {
        let content = match &self.place {
            Place::Manifest => MANIFEST_BYTES_ASSUMED,
            Place::Page(page) => page.count as usize * LISTED_BYTES,
            // Decoding makes a footer about three times as large.
            Place::Footer(object) => 3 * (object.size - object.footer_position) as usize,
            Place::Block(..) => self.batch_bytes() as usize,
        };
        ENTRY_BYTES + content
    }

    /// The size of the batches that the item covers. Reading ahead cannot pass a manifest or a page that is not loaded.
    pub fn batch_bytes(&self) -> u64 {
        match &self.place {
            Place::Manifest | Place::Page(_) => u64::MAX,
            Place::Footer(object) => object.bytes,
            Place::Block(object, number) => object.footer.blocks[*number].size,
        }
    }
}

impl Content {
    pub fn memory(&self) -> usize {
        let content = match self {
            Content::Listing(listing) => (listing.pages.len() + listing.objects.len()) * LISTED_BYTES,
            Content::Footer(object) => {
                let Footer { blocks, aborted } = &object.footer;
                blocks.len() * size_of::<Block>() + aborted.len() * size_of::<AbortedTransaction>()
            }
            Content::Block(block) => block.memory(),
        };
        ENTRY_BYTES + content
    }

    /// The first child that ends above `offset` and has a timestamp of at least `target`.
    pub fn child(&self, offset: Offset, target: Timestamp) -> Option<Place> {
        match self {
            Content::Listing(listing) => {
                let mut pages = listing.pages_from(offset).iter();
                let page = pages.find(|page| page.max_timestamp >= target);
                page.cloned().map(Place::Page).or_else(|| {
                    let mut objects = listing.objects_from(offset).iter();
                    let object = objects.find(|object| object.max_timestamp >= target);
                    object.cloned().map(Place::Footer)
                })
            }
            Content::Footer(object) => {
                let mut numbers = object.footer.block_at(offset)?..object.footer.blocks.len();
                let number = numbers.find(|&number| object.footer.blocks[number].max_timestamp >= target)?;
                Some(Place::Block(Arc::clone(object), number))
            }
            Content::Block(_) => None,
        }
    }
}
