//! Reads one partition of a bucket: the list of its objects, and their batches.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_record::{Batch, TxnResult};
use klamm_restore_points::restore::lineage::Lineage;
use klamm_restore_points::restore::log::{SourceLog, batches_of};
use klamm_restore_points::{Entry, Index};
use klamm_tiering::{
    Address, Footer, FormatError, KeyName, Listing, Manifest, ObjectEntry, Page, PartitionPrefix, ProducerState, keys,
};
use klamm_types::{Offset, ProducerId, TopicPartition};

use super::{BucketError, Source, View};

/// The size of a download, unless a single block is larger.
const CHUNK_BYTES: u64 = 8 << 20;
/// No log accepts a batch of this size.
const BLOCK_BYTES_MAX: u64 = 128 << 20;

/// Where a view describes a partition. The partition has not changed while this value stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Located {
    Entry(Entry),
    Manifest(String),
    Nowhere,
}

/// What the listings of a log's folders show.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Inventory {
    /// The number of objects up to and including the last one that is gone.
    pub unusable: usize,
    /// The end of the newest tiered object, which may be later than the log's.
    pub tiered_end: Offset,
}

impl Source {
    pub async fn locate(&self, view: &View, key: TopicPartition) -> Result<Located, BucketError> {
        let located = match view {
            View::Point(point) => point.entry(key).cloned().map(Located::Entry),
            View::Manifests(lineage) => self.newest_manifest(lineage, key).await?.map(Located::Manifest),
        };
        Ok(located.unwrap_or(Located::Nowhere))
    }

    pub(super) async fn newest_manifest(
        &self,
        lineage: &Lineage,
        partition: TopicPartition,
    ) -> Result<Option<String>, BucketError> {
        let bucket = self.open(None).await?;
        for generation in lineage.generations() {
            let objects = bucket
                .list(&PartitionPrefix { generation, partition }.to_string())
                .await?;
            if let Some(key) = keys::newest_manifest(objects.iter().map(|object| object.key.as_str())) {
                return Ok(Some(key.to_owned()));
            }
        }
        Ok(None)
    }

    /// The log with its objects from the offset `from` on.
    pub async fn log(&self, located: &Located, from: Offset) -> Result<SourceLog, BucketError> {
        match located {
            Located::Nowhere => Ok(SourceLog::default()),
            Located::Entry(Entry {
                bounds, index: None, ..
            }) => Ok(SourceLog {
                bounds: *bounds,
                ..SourceLog::default()
            }),
            Located::Entry(Entry {
                bounds,
                index: Some(key),
                ..
            }) => {
                let index = self.load(key, Index::BYTES_MAX, Index::decode).await?;
                let tier = self.flatten(&index.tier, from.max(bounds.log_start)).await?;
                SourceLog::of_index(*bounds, index, tier, from).map_err(|source| self.damaged(key, source))
            }
            Located::Manifest(key) => {
                let manifest = self.load(key, Manifest::BYTES_MAX, Manifest::decode).await?;
                let tier = self.flatten(&manifest.listing, from.max(manifest.log_start)).await?;
                SourceLog::of_manifest(manifest, tier, from).map_err(|source| self.damaged(key, source))
            }
        }
    }

    async fn flatten(&self, listing: &Listing, from: Offset) -> Result<Vec<ObjectEntry>, BucketError> {
        let mut objects = Vec::new();
        for entry in listing.pages_from(from) {
            let page = self
                .load(&entry.key, entry.size, |bytes| Page::decode(bytes, entry))
                .await?;
            objects.extend_from_slice(page.objects_from(from));
        }
        objects.extend_from_slice(listing.objects_from(from));
        Ok(objects)
    }

    /// Looks for the objects, with one listing per folder. `more` names another folder to look at.
    pub async fn inventory(
        &self,
        objects: &[ObjectEntry],
        more: Option<PartitionPrefix>,
    ) -> Result<Inventory, BucketError> {
        let folder = |address: &Address| {
            let folder = address.key.rsplit_once('/').map_or("", |(folder, _)| folder);
            (address.bucket.clone(), format!("{folder}/"))
        };
        let mut folders: BTreeSet<_> = objects.iter().map(|object| folder(&object.address)).collect();
        folders.extend(more.map(|prefix| (None, prefix.to_string())));
        let (mut sizes, mut inventory) = (BTreeMap::new(), Inventory::default());
        for (bucket, folder) in folders {
            for object in self.open(bucket.as_deref()).await?.list(&folder).await? {
                let is_of_source = more.is_some() && PartitionPrefix::of(&object.key) == more;
                if let Some(KeyName::Data { end, .. }) = KeyName::parse(&object.key).filter(|_| is_of_source) {
                    inventory.tiered_end = inventory.tiered_end.max(end);
                }
                let (bucket, key) = (bucket.clone(), Arc::from(object.key));
                sizes.insert(Address { bucket, key }, object.size);
            }
        }
        let is_gone = |object: &ObjectEntry| sizes.get(&object.address) != Some(&object.size);
        inventory.unusable = objects.iter().rposition(is_gone).map_or(0, |last| last + 1);
        Ok(inventory)
    }

    /// Downloads the next batches of an object that end above `from`, and not above `end`. Also returns the offset up
    /// to which the object is read. `footer` is kept between the calls for one object.
    pub async fn read(
        &self,
        (object, footer): (&ObjectEntry, &mut Option<Footer>),
        from: Offset,
        end: Offset,
    ) -> Result<(Vec<Batch>, Offset), BucketError> {
        let (bucket, key) = (self.open(object.address.bucket.as_deref()).await?, &object.address.key);
        let damaged = |source| BucketError::Format {
            location: format!("{}/{key}", bucket.url()),
            source,
        };
        let mut whole = None;
        if footer.is_none() {
            let start = if object.size <= CHUNK_BYTES {
                0
            } else {
                object.footer_position
            };
            let bytes = bucket.get_range(key, start..object.size).await?;
            let position = (object.footer_position - start) as usize;
            *footer = Some(Footer::decode(&bytes[position..], object).map_err(damaged)?);
            whole = (start == 0).then_some(bytes);
        }
        let mut blocks = footer.as_ref().map_or(Vec::new(), |footer| footer.blocks.clone());
        blocks.retain(|block| block.end > from && block.base < end);
        let Some(&first) = blocks.first().filter(|first| first.size <= BLOCK_BYTES_MAX) else {
            return Err(damaged(FormatError::TooLarge { kind: "block" }));
        };
        blocks.retain(|block| *block == first || block.range().end - first.position <= CHUNK_BYTES);
        let last = *blocks.last().unwrap_or(&first);
        let bytes = match whole {
            Some(bytes) => bytes.slice(first.position as usize..),
            None => bucket.get_range(key, first.position..last.range().end).await?,
        };
        let mut batches = Vec::new();
        for block in &blocks {
            let start = (block.position - first.position) as usize;
            let bytes = bytes.slice(start..start + block.size as usize);
            batches.extend(batches_of(block, bytes, from, end).map_err(damaged)?);
        }
        Ok((batches, last.end.min(end)))
    }

    /// The producers whose transactions are open at the tiered object that ends at `end`, and were committed later.
    pub async fn committed_at(
        &self,
        view: &View,
        key: TopicPartition,
        end: Offset,
    ) -> Result<BTreeSet<ProducerId>, BucketError> {
        let log = self.log(&self.locate(view, key).await?, Offset(end.0 - 1)).await?;
        let Some(object) = log.objects[..log.tiered].iter().find(|object| object.end == end) else {
            return Ok(BTreeSet::new());
        };
        let bucket = self.open(object.address.bucket.as_deref()).await?;
        let bytes = bucket.get_range(&object.address.key, object.producers_range()).await?;
        let state = ProducerState::decode(&bytes).map_err(|source| self.damaged(&object.address.key, source))?;
        let committed = state.open.iter().filter(|open| open.result == TxnResult::Commit);
        Ok(committed.map(|open| open.producer_id).collect())
    }
}
