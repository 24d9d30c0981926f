//! Reads one partition of a bucket: the list of its objects, and their batches.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use klamm_record::{Batch, TxnResult};
use klamm_tiering::keys::{newest_manifest, random_of};
use klamm_tiering::survey::{
    Evidence, Extent, Objects, StoreError, flatten, found, list, list_partition, manifest, rebuild, rebuild_for_reader,
};
use klamm_tiering::{
    Address, Footer, FormatError, KeyName, Manifest, ObjectEntry, PartitionPrefix, ProducerState, TopicDescription,
};
use klamm_types::{Offset, ProducerId, TopicPartition};

use super::catalog::View;
use super::{Copies, Depth};
use crate::restore::log::{SourceLog, batches_of};
use crate::{Bounds, Entry, keys};

/// The size of a download, unless a single block is larger.
const CHUNK_BYTES: u64 = 8 << 20;
/// No log accepts a batch of this size.
const BLOCK_BYTES_MAX: u64 = 128 << 20;

/// Where a view describes a partition. The partition has not changed while this value stays the same.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Located {
    Entry(PartitionPrefix, Entry),
    Manifest(PartitionPrefix, String),
    /// The folder has so many data objects and forks, but no manifest.
    Unlisted(PartitionPrefix, usize),
    Nowhere,
}

pub async fn locate(store: &dyn Objects, view: &View, partition: TopicPartition) -> Result<Located, StoreError> {
    let lineage = match view {
        View::Point(point) => {
            let prefix = PartitionPrefix {
                generation: point.generation,
                partition,
            };
            return Ok(point
                .entry(partition)
                .map_or(Located::Nowhere, |entry| Located::Entry(prefix, entry.clone())));
        }
        View::Manifests(lineage) => lineage,
    };
    for &generation in lineage {
        let prefix = PartitionPrefix { generation, partition };
        let listed = list(store, Address::own(prefix.to_string()), None).await?;
        let keys = listed.iter().map(|object| object.key.as_str());
        if let Some(key) = newest_manifest(keys.clone()) {
            return Ok(Located::Manifest(prefix, key.to_owned()));
        }
        let proves_tier = |name: &KeyName| matches!(name, KeyName::Data { .. } | KeyName::Fork { .. });
        if let count @ 1.. = keys.filter_map(KeyName::parse).filter(proves_tier).count() {
            return Ok(Located::Unlisted(prefix, count));
        }
    }
    Ok(Located::Nowhere)
}

/// The bounds that a copy of the partition's tiered records reaches; `None` if the partition has no object. A copy does
/// not advance to the end of an empty tier.
pub async fn tier_bounds(store: &dyn Objects, view: &View, key: TopicPartition) -> Result<Option<Bounds>, StoreError> {
    let located = locate(store, view, key).await?;
    let bounds = log(store, &located, Offset(i64::MAX)).await?.bounds;
    let bounds = if bounds.is_empty() { Bounds::default() } else { bounds };
    Ok((located != Located::Nowhere).then_some(bounds))
}

fn offsets_of(key: &str) -> Option<Range<Offset>> {
    match KeyName::parse(key)? {
        KeyName::Data { base, end, .. } => Some(base..end),
        _ => None,
    }
}

/// The log with its objects from the offset `from` on. A lost manifest or page is rebuilt from the objects.
pub async fn log(store: &dyn Objects, located: &Located, from: Offset) -> Result<SourceLog, StoreError> {
    let (prefix, mut log) = match located {
        Located::Nowhere => return Ok(SourceLog::default()),
        Located::Entry(prefix, entry) => (prefix, of_entry(store, *prefix, entry, from).await?),
        Located::Manifest(prefix, key) => {
            let intact = found(manifest(store, key).await)?.ok();
            (prefix, of_tier(store, *prefix, intact, from).await?)
        }
        Located::Unlisted(prefix, _) => (prefix, of_tier(store, *prefix, None, from).await?),
    };
    prefer_copies(store, *prefix, &mut log.objects[..log.tiered]).await?;
    Ok(log)
}

async fn of_entry(
    store: &dyn Objects,
    prefix: PartitionPrefix,
    entry: &Entry,
    from: Offset,
) -> Result<SourceLog, StoreError> {
    let bounds = entry.bounds;
    let Some(key) = &entry.index else {
        return Ok(SourceLog {
            bounds,
            ..SourceLog::default()
        });
    };
    let index = super::index(store, key, Copies::Either).await?;
    let tier = Manifest {
        listing: index.tier.clone(),
        end: index.tiered_end().unwrap_or(bounds.log_start),
        ..Manifest::empty(prefix.partition, TopicDescription::default(), bounds.log_start)
    };
    let tier = tiered_objects(store, prefix, &tier, from).await?;
    SourceLog::of_index(bounds, index, tier, from).map_err(StoreError::format(key))
}

async fn of_tier(
    store: &dyn Objects,
    prefix: PartitionPrefix,
    intact: Option<Manifest>,
    from: Offset,
) -> Result<SourceLog, StoreError> {
    let manifest = match intact {
        Some(manifest) => manifest,
        None => rebuild_for_reader(store, prefix).await?,
    };
    let tier = tiered_objects(store, prefix, &manifest, from).await?;
    SourceLog::of_manifest(manifest, tier, from).map_err(StoreError::format("the manifest"))
}

async fn tiered_objects(
    store: &dyn Objects,
    prefix: PartitionPrefix,
    manifest: &Manifest,
    from: Offset,
) -> Result<Vec<ObjectEntry>, StoreError> {
    let from = from.max(manifest.log_start);
    if let Ok(objects) = found(flatten(store, &manifest.listing, from).await)? {
        return Ok(objects);
    }
    let (wanted, known) = (Some(from..manifest.end), Some(manifest.clone()));
    let rebuilt = rebuild(store, prefix, wanted, known, &Evidence::default()).await?;
    Ok(rebuilt.listing.objects_from(from).to_vec())
}

/// Finds inherited objects in this bucket: as the copies that their heir has made since, or in a copy of their folder.
async fn prefer_copies(
    store: &dyn Objects,
    prefix: PartitionPrefix,
    objects: &mut [ObjectEntry],
) -> Result<(), StoreError> {
    let folder = |object: &ObjectEntry| PartitionPrefix::of(&object.address.key).filter(|&other| other != prefix);
    let origins: BTreeSet<PartitionPrefix> = objects.iter().filter_map(folder).collect();
    if origins.is_empty() {
        return Ok(());
    }
    let mut listed = Vec::new();
    for origin in origins
        .into_iter()
        .filter(|origin| origin.partition != prefix.partition)
    {
        listed.extend(list(store, Address::own(origin.to_string()), None).await?);
    }
    let mut copies = list_partition(store, prefix.partition).await?;
    // An earlier leader's copy may be an orphan.
    copies.sort_by_key(|copy| KeyName::parse(&copy.key).map(KeyName::epoch));
    let identity = |key: &str, size: u64| Some((offsets_of(key)?.end, random_of(key)?, size));
    let here: BTreeMap<_, _> = listed
        .iter()
        .chain(&copies)
        .filter_map(|object| Some((identity(&object.key, object.size)?, &object.key)))
        .collect();
    for object in objects.iter_mut().filter(|object| folder(object).is_some()) {
        if let Some(key) = identity(&object.address.key, object.size).and_then(|identity| here.get(&identity)) {
            object.address = Address::own(key.as_str());
        }
    }
    Ok(())
}

/// The positions of the objects that are gone or have another size. Takes one listing per folder.
pub async fn missing(store: &dyn Objects, objects: &[ObjectEntry]) -> Result<Vec<usize>, StoreError> {
    let mut sizes = BTreeMap::<Address, BTreeMap<String, u64>>::new();
    let mut missing = Vec::new();
    for (number, object) in objects.iter().enumerate() {
        let key = &*object.address.key;
        let exists = if keys::member(key).is_some() {
            found(super::check_object(store, object, Depth::Footer).await)?.is_ok()
        } else {
            let folder = Address {
                bucket: object.address.bucket.clone(),
                key: Arc::from(key.trim_end_matches(|letter| letter != '/')),
            };
            if !sizes.contains_key(&folder) {
                let listed = found(list(store, folder.clone(), None).await)?.unwrap_or_default();
                sizes.insert(
                    folder.clone(),
                    listed.into_iter().map(|one| (one.key, one.size)).collect(),
                );
            }
            sizes[&folder].get(key) == Some(&object.size)
        };
        missing.extend((!exists).then_some(number));
    }
    Ok(missing)
}

/// The end of the newest object in a tier's folder.
pub async fn tiered_end(store: &dyn Objects, prefix: PartitionPrefix) -> Result<Offset, StoreError> {
    let listed = list(store, Address::own(prefix.to_string()), None).await?;
    Ok(listed
        .iter()
        .filter_map(|object| Some(offsets_of(&object.key)?.end))
        .max()
        .unwrap_or_default())
}

/// Whether a log may end below a copy of it although the source has lost nothing. A deposed leader's manifest may reach
/// further than its successor's, and a copy that has followed the tier may be ahead of the source's first point.
pub async fn may_trail(store: &dyn Objects, located: &Located, copied: Offset) -> Result<bool, StoreError> {
    match located {
        Located::Entry(prefix, _) => Ok(tiered_end(store, *prefix).await? >= copied),
        _ => Ok(true),
    }
}

/// Downloads the next batches of an object that end within the offsets. Also returns the offset up to which the object
/// is read. `footer` is kept between the calls for one object.
pub async fn read(
    store: &dyn Objects,
    object: &ObjectEntry,
    footer: &mut Option<Footer>,
    offsets: Range<Offset>,
) -> Result<(Vec<Batch>, Offset), StoreError> {
    let damaged = |error| StoreError::format(keys::stored(&object.address.key))(error);
    let mut whole = None;
    if footer.is_none() {
        let start = if object.size <= CHUNK_BYTES {
            0
        } else {
            object.footer_position
        };
        let bytes = super::bytes(store, object, start..object.size).await?;
        let position = (object.footer_position - start) as usize;
        *footer = Some(Footer::decode(&bytes[position..], object).map_err(damaged)?);
        whole = (start == 0).then_some(bytes);
    }
    let mut blocks = footer.as_ref().map_or(Vec::new(), |footer| footer.blocks.clone());
    blocks.retain(|block| block.end > offsets.start && block.base < offsets.end);
    let Some(&first) = blocks.first().filter(|first| first.size <= BLOCK_BYTES_MAX) else {
        return Err(damaged(FormatError::TooLarge { kind: "block" }));
    };
    blocks.retain(|block| *block == first || block.range().end - first.position <= CHUNK_BYTES);
    let last = *blocks.last().unwrap_or(&first);
    let bytes = match whole {
        Some(bytes) => bytes.slice(first.position as usize..),
        None => super::bytes(store, object, first.position..last.range().end).await?,
    };
    let mut batches = Vec::new();
    for block in &blocks {
        let start = (block.position - first.position) as usize;
        let bytes = bytes.slice(start..start + block.size as usize);
        batches.extend(batches_of(block, bytes, offsets.start, offsets.end).map_err(damaged)?);
    }
    Ok((batches, last.end.min(offsets.end)))
}

/// The intact batches of an object that is damaged, truncated or gone.
pub async fn salvage(store: &dyn Objects, object: &ObjectEntry) -> Result<Vec<Batch>, StoreError> {
    let (address, start) = super::place(object);
    let bytes = found(
        store
            .get(
                address,
                Extent::Whole {
                    bytes_max: BLOCK_BYTES_MAX,
                },
            )
            .await,
    )?
    .unwrap_or_default();
    Ok(klamm_tiering::salvage(
        object,
        &bytes.slice(bytes.len().min(start as usize)..),
    ))
}

/// The producers whose transactions are open at the tiered object that ends at `end`, and were committed later.
pub async fn committed_at(
    store: &dyn Objects,
    view: &View,
    key: TopicPartition,
    end: Offset,
) -> Result<BTreeSet<ProducerId>, StoreError> {
    let log = log(store, &locate(store, view, key).await?, Offset(end.0 - 1)).await?;
    let Some(object) = log.objects[..log.tiered].iter().find(|object| object.end == end) else {
        return Ok(BTreeSet::new());
    };
    let bytes = super::bytes(store, object, object.producers_range()).await?;
    let state = ProducerState::decode(&bytes).map_err(StoreError::format(&object.address.key))?;
    let committed = state.open.iter().filter(|open| open.result == TxnResult::Commit);
    Ok(committed.map(|open| open.producer_id).collect())
}
