//! A list of data objects in the order of their offsets. The older entries of a long list are in immutable pages.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::{Offset, Timestamp};

use super::envelope::{FormatError, Kind};
use super::keys::{self, Address};
use super::messages;
use super::object::{FOOTER, PRODUCERS};

/// The entries of a page, and the most that a list keeps outside its pages.
pub const PAGE_ENTRIES: usize = 256;

/// An object holds at least one batch, and no batch can be larger.
const BATCH_BYTES_MAX: u64 = i32::MAX as u64;

const PAGE: Kind = Kind {
    name: "page",
    magic: *b"KLPG",
    bytes_max: 1 << 20,
    fields_max: PAGE_ENTRIES,
};

const LISTING: Kind = Kind {
    name: "list of objects",
    magic: *b"KLLS",
    bytes_max: 16 << 20,
    fields_max: 200_000,
};

/// A key, and the bytes to store under it.
pub type Encoded = (Arc<str>, Bytes);

/// One data object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectEntry {
    pub address: Address,
    pub base: Offset,
    /// Exclusive.
    pub end: Offset,
    /// The size of the batches, with which the object begins.
    pub bytes: u64,
    pub footer_position: u64,
    /// The size of the whole object.
    pub size: u64,
    /// `NONE` if no record has a timestamp.
    pub max_timestamp: Timestamp,
    pub written_at: Timestamp,
    /// The number of records, without transaction markers.
    pub records: u64,
}

/// A page, and the totals of its objects. The totals include objects that have expired since.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageEntry {
    /// In the bucket of the list that names the page.
    pub key: Arc<str>,
    pub base: Offset,
    pub end: Offset,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// The largest [`ObjectEntry::newest_time`].
    pub newest_time: Timestamp,
    /// The number of objects.
    pub count: u32,
    /// The size of the page itself.
    pub size: u64,
}

/// The entries of older objects. There is at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    pub objects: Vec<ObjectEntry>,
}

/// Pages, and then the newest objects. Offsets rise and never overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub pages: Vec<PageEntry>,
    pub objects: Vec<ObjectEntry>,
}

/// Where to look for an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Located<'a> {
    Object(&'a ObjectEntry),
    Page(&'a PageEntry),
}

impl ObjectEntry {
    pub fn producers_range(&self) -> Range<u64> {
        self.bytes..self.footer_position
    }

    pub fn footer_range(&self) -> Range<u64> {
        self.footer_position..self.size
    }

    /// The time from which retention counts the object's age.
    pub fn newest_time(&self) -> Timestamp {
        if self.max_timestamp.is_none() {
            self.written_at
        } else {
            self.max_timestamp
        }
    }

    fn to_message(&self) -> messages::ObjectEntry {
        messages::ObjectEntry {
            key: self.address.key.to_string(),
            bucket: self.address.bucket.as_deref().unwrap_or_default().to_owned(),
            base: self.base.0,
            end: self.end.0,
            bytes: self.bytes,
            footer_position: self.footer_position,
            size: self.size,
            max_timestamp: self.max_timestamp.0,
            written_at: self.written_at.0,
            records: self.records,
        }
    }

    fn from_message(entry: messages::ObjectEntry, kind: &Kind) -> Result<ObjectEntry, FormatError> {
        let fits = |from: u64, to: u64, max: u64| from < to && to - from <= max;
        let sections_fit = fits(0, entry.bytes, BATCH_BYTES_MAX)
            && fits(entry.bytes, entry.footer_position, PRODUCERS.bytes_max as u64)
            && fits(entry.footer_position, entry.size, FOOTER.bytes_max as u64);
        kind.require(sections_fit, "an object has impossible sizes")?;
        kind.require(keys::is_valid(&entry.key), "an object has an invalid key")?;
        Ok(ObjectEntry {
            address: Address {
                bucket: (!entry.bucket.is_empty()).then(|| entry.bucket.into()),
                key: entry.key.into(),
            },
            base: Offset(entry.base),
            end: Offset(entry.end),
            bytes: entry.bytes,
            footer_position: entry.footer_position,
            size: entry.size,
            max_timestamp: Timestamp(entry.max_timestamp),
            written_at: Timestamp(entry.written_at),
            records: entry.records,
        })
    }
}

impl PageEntry {
    /// The totals of objects, of which there is at least one.
    fn of(objects: &[ObjectEntry], key: Arc<str>, size: usize) -> PageEntry {
        let latest = |time: fn(&ObjectEntry) -> Timestamp| objects.iter().map(time).max().unwrap_or(Timestamp::NONE);
        PageEntry {
            key,
            base: objects.first().map_or(Offset::NONE, |first| first.base),
            end: objects.last().map_or(Offset::NONE, |last| last.end),
            bytes: objects.iter().map(|object| object.bytes).sum(),
            max_timestamp: latest(|object| object.max_timestamp),
            newest_time: latest(ObjectEntry::newest_time),
            count: objects.len() as u32,
            size: size as u64,
        }
    }

    fn to_message(&self) -> messages::PageEntry {
        messages::PageEntry {
            key: self.key.to_string(),
            base: self.base.0,
            end: self.end.0,
            bytes: self.bytes,
            max_timestamp: self.max_timestamp.0,
            newest_time: self.newest_time.0,
            count: self.count,
            size: self.size,
        }
    }

    fn from_message(entry: messages::PageEntry, kind: &Kind) -> Result<PageEntry, FormatError> {
        let fits = entry.size <= PAGE.bytes_max as u64 && entry.bytes <= BATCH_BYTES_MAX * PAGE_ENTRIES as u64;
        kind.require(fits, "a page has impossible sizes")?;
        kind.require(keys::is_valid(&entry.key), "a page has an invalid key")?;
        Ok(PageEntry {
            key: entry.key.into(),
            base: Offset(entry.base),
            end: Offset(entry.end),
            bytes: entry.bytes,
            max_timestamp: Timestamp(entry.max_timestamp),
            newest_time: Timestamp(entry.newest_time),
            count: entry.count,
            size: entry.size,
        })
    }
}

impl Page {
    pub const BYTES_MAX: u64 = PAGE.bytes_max as u64;

    /// The entry and the bytes of a page with these objects.
    pub(crate) fn encode(objects: &[ObjectEntry], key: Arc<str>) -> (PageEntry, Bytes) {
        let bytes = PAGE.seal(&messages::Listing {
            pages: Vec::new(),
            objects: objects.iter().map(ObjectEntry::to_message).collect(),
        });
        (PageEntry::of(objects, key, bytes.len()), bytes)
    }

    /// Decodes a page that no manifest describes.
    pub(crate) fn decode_unlisted(bytes: &[u8]) -> Result<Page, FormatError> {
        let Listing { objects, .. } = Listing::from_message(PAGE.open(bytes)?, &PAGE)?;
        Ok(Page { objects })
    }

    /// # Errors
    /// The page is damaged, or is not the one that the entry describes.
    pub fn decode(bytes: &[u8], entry: &PageEntry) -> Result<Page, FormatError> {
        let Page { objects } = Page::decode_unlisted(bytes)?;
        let found = PageEntry::of(&objects, Arc::clone(&entry.key), bytes.len());
        PAGE.require(found == *entry, "the offsets or sizes differ from the manifest's entry")?;
        Ok(Page { objects })
    }

    /// The objects that end above `offset`.
    pub fn objects_from(&self, offset: Offset) -> &[ObjectEntry] {
        objects_from(&self.objects, offset)
    }
}

fn objects_from(objects: &[ObjectEntry], offset: Offset) -> &[ObjectEntry] {
    &objects[objects.partition_point(|object| object.end <= offset)..]
}

impl Listing {
    pub fn is_empty(&self) -> bool {
        self.pages.is_empty() && self.objects.is_empty()
    }

    /// The pages that end above `offset`.
    pub fn pages_from(&self, offset: Offset) -> &[PageEntry] {
        &self.pages[self.pages.partition_point(|page| page.end <= offset)..]
    }

    /// The objects outside the pages that end above `offset`.
    pub fn objects_from(&self, offset: Offset) -> &[ObjectEntry] {
        objects_from(&self.objects, offset)
    }

    /// The first page or object that ends above `offset`.
    pub fn locate(&self, offset: Offset) -> Option<Located<'_>> {
        let page = self.pages_from(offset).first().map(Located::Page);
        page.or_else(|| self.objects_from(offset).first().map(Located::Object))
    }

    /// The offsets of each page, and then of each object.
    pub fn ranges(&self) -> impl Iterator<Item = Range<Offset>> {
        let pages = self.pages.iter().map(|page| page.base..page.end);
        pages.chain(self.objects.iter().map(|object| object.base..object.end))
    }

    /// Moves older objects into pages of `entries` objects, until at most that many are left, and at least one. `key`
    /// names the page for a range of offsets. Returns the pages, which must be stored before this list.
    pub fn spill(&mut self, entries: usize, mut key: impl FnMut(Range<Offset>) -> Arc<str>) -> Vec<Encoded> {
        let entries = entries.clamp(1, PAGE_ENTRIES);
        let moved = self.objects.len().saturating_sub(1) / entries * entries;
        let mut written = Vec::new();
        for objects in self.objects[..moved].chunks(entries) {
            let key = key(objects[0].base..objects[entries - 1].end);
            let (entry, bytes) = Page::encode(objects, Arc::clone(&key));
            self.pages.push(entry);
            written.push((key, bytes));
        }
        self.objects.drain(..moved);
        written
    }

    /// Removes the pages and objects that end at or below `offset`.
    pub fn drop_below(&mut self, offset: Offset) {
        self.pages.retain(|page| page.end > offset);
        self.objects.retain(|object| object.end > offset);
    }

    /// Encodes a list that is stored outside a manifest.
    pub fn encode(&self) -> Bytes {
        LISTING.seal(&self.to_message())
    }

    /// # Errors
    /// The list is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Listing, FormatError> {
        Listing::from_message(LISTING.open(bytes)?, &LISTING)
    }

    pub(super) fn to_message(&self) -> messages::Listing {
        messages::Listing {
            pages: self.pages.iter().map(PageEntry::to_message).collect(),
            objects: self.objects.iter().map(ObjectEntry::to_message).collect(),
        }
    }

    pub(super) fn from_message(listing: messages::Listing, kind: &Kind) -> Result<Listing, FormatError> {
        let pages = listing.pages.into_iter();
        let objects = listing.objects.into_iter();
        let listing = Listing {
            pages: pages
                .map(|page| PageEntry::from_message(page, kind))
                .collect::<Result<_, _>>()?,
            objects: objects
                .map(|object| ObjectEntry::from_message(object, kind))
                .collect::<Result<_, _>>()?,
        };
        let mut end = Offset(0);
        for range in listing.ranges() {
            kind.require(end <= range.start && range.start < range.end, "two entries overlap")?;
            end = range.end;
        }
        Ok(listing)
    }
}
