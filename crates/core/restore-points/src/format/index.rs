//! The objects that hold one partition's records in a restore point.
//!
//! ```text
//!   log start            tiered end                 end
//! │ tier                     │
//!                        │ chain                     │
//! ```
//!
//! The first object of either list may begin earlier than needed, and the tier's objects may reach beyond the end.

use std::ops::Range;

use bytes::Bytes;
use klamm_tiering::envelope::Kind;
use klamm_tiering::{FormatError, Listing, ObjectEntry};
use klamm_types::{EpochStarts, LeaderEpoch, Offset};

use super::{Bounds, messages};

const INDEX: Kind = Kind {
    name: "backup index",
    magic: *b"KLIX",
    bytes_max: Index::BYTES_MAX as usize,
    fields_max: 200_000,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Index {
    /// The leader epochs of the batches.
    pub epochs: EpochStarts,
    /// The pages and objects of tiered storage. A footer describes the outcome of a transaction at the cut only if its
    /// object ends at or below [`Bounds::stable_end`].
    pub tier: Listing,
    /// Below this offset, the tier's objects may lack expired tombstones and markers.
    pub tier_recopy_offset: Offset,
    /// The backup's own objects. They have no producer state, and their footers list no aborted transactions.
    pub chain: Chain,
    /// An unfinished copy of a log that compaction has made much smaller than the chain. A restore ignores it.
    pub snapshot: Chain,
}

/// Objects without gaps or overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Chain {
    pub objects: Vec<ObjectEntry>,
    /// Below this offset, the objects may lack expired tombstones and markers. A copy of another chain that ends below
    /// it cannot be continued from these objects.
    pub recopy_offset: Offset,
}

impl Chain {
    /// `None` without objects.
    pub fn range(&self) -> Option<Range<Offset>> {
        Some(self.objects.first()?.base..self.objects.last()?.end)
    }

    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|object| object.bytes).sum()
    }

    fn to_message(&self) -> messages::Chain {
        let listing = Listing {
            pages: Vec::new(),
            objects: self.objects.clone(),
        };
        messages::Chain {
            objects: listing.encode(),
            recopy_offset: self.recopy_offset.0,
        }
    }

    fn from_message(chain: Option<messages::Chain>) -> Result<Chain, FormatError> {
        let Some(chain) = chain else {
            return Ok(Chain::default());
        };
        let listing = Listing::decode(&chain.objects)?;
        INDEX.require(
            listing.pages.is_empty() && is_dense(&listing),
            "the listed objects have a gap",
        )?;
        Ok(Chain {
            objects: listing.objects,
            recopy_offset: Offset(chain.recopy_offset),
        })
    }
}

impl Index {
    pub const BYTES_MAX: u64 = 64 << 20;

    /// `None` without objects of the tier.
    pub fn tiered_end(&self) -> Option<Offset> {
        self.tier.ranges().last().map(|range| range.end)
    }

    /// The first page may count objects that have expired.
    pub fn tiered_bytes(&self) -> u64 {
        let pages = self.tier.pages.iter().map(|page| page.bytes);
        pages.chain(self.tier.objects.iter().map(|object| object.bytes)).sum()
    }

    /// The keys of the backup's own objects.
    pub fn own_keys(&self) -> impl Iterator<Item = &str> {
        let objects = self.chain.objects.iter().chain(&self.snapshot.objects);
        objects.map(|object| &*object.address.key)
    }

    /// # Errors
    /// An offset within the bounds is in no object.
    pub fn check_covers(&self, bounds: &Bounds) -> Result<(), FormatError> {
        let mut covered = bounds.log_start;
        for range in self.tier.ranges().chain(self.chain.range()) {
            if range.start <= covered {
                covered = covered.max(range.end);
            }
        }
        INDEX.require(covered >= bounds.end, "some offsets are in no object")
    }

    pub fn encode(&self) -> Bytes {
        let epochs = self.epochs.entries().iter().map(|entry| messages::EpochStart {
            epoch: entry.epoch.0,
            start: entry.start.0,
        });
        INDEX.seal(&messages::Index {
            epochs: epochs.collect(),
            tier: self.tier.encode(),
            tier_recopy_offset: self.tier_recopy_offset.0,
            chain: Some(self.chain.to_message()),
            snapshot: Some(self.snapshot.to_message()),
        })
    }

    /// # Errors
    /// The index is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Index, FormatError> {
        let found: messages::Index = INDEX.open(bytes)?;
        let epochs = found.epochs.iter();
        Ok(Index {
            epochs: epochs
                .map(|entry| (LeaderEpoch(entry.epoch), Offset(entry.start)))
                .collect(),
            tier: Listing::decode(&found.tier)?,
            tier_recopy_offset: Offset(found.tier_recopy_offset),
            chain: Chain::from_message(found.chain)?,
            snapshot: Chain::from_message(found.snapshot)?,
        })
    }
}

fn is_dense(listing: &Listing) -> bool {
    let mut pairs = listing.ranges().zip(listing.ranges().skip(1));
    pairs.all(|(one, next)| one.end == next.start)
}
