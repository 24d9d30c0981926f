//! Reads backups through [`Objects`]: finds the members of packs, and falls back on spare copies.

pub mod audit;
pub mod catalog;
pub mod clusters;
pub mod conflicts;
pub mod logs;

use std::ops::Range;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use klamm_metadata::Image;
use klamm_tiering::survey::{Extent, Objects, StoreError, found};
use klamm_tiering::{Address, Footer, FormatError, ObjectEntry};

use crate::sweep::Needs;
use crate::{Index, Point, keys};

/// How many requests about single partitions are in flight.
pub const CONCURRENCY: usize = 32;

/// Which copies of a list are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Copies {
    /// The spare is read only if the original is lost.
    Either,
    Original,
    Spare,
}

/// How closely a data object is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    Footer,
    Checksums,
}

async fn load<T>(
    store: &dyn Objects,
    key: &str,
    copies: Copies,
    bytes_max: u64,
    decode: fn(&[u8]) -> Result<T, FormatError>,
) -> Result<T, StoreError> {
    let extent = &match keys::member(key) {
        Some((_, range)) if range.end - range.start <= bytes_max => Extent::Range(range),
        _ => Extent::Whole { bytes_max },
    };
    let read = |key: String| async move {
        let bytes = store.get(Address::own(key.as_str()), extent.clone()).await?;
        decode(&bytes).map_err(StoreError::format(&key))
    };
    let original = keys::stored(key);
    if copies == Copies::Spare {
        return read(keys::spare(original)).await;
    }
    let problem = match read(original.to_owned()).await {
        Err(StoreError::Lost(problem)) if copies == Copies::Either => problem,
        outcome => return outcome,
    };
    found(read(keys::spare(original)).await)?.map_err(|_| StoreError::Lost(problem))
}

pub async fn point(store: &dyn Objects, key: &str, copies: Copies) -> Result<Point, StoreError> {
    load(store, key, copies, Point::BYTES_MAX, Point::decode).await
}

pub async fn metadata(store: &dyn Objects, point: &Point, copies: Copies) -> Result<Image, StoreError> {
    load(
        store,
        &point.metadata,
        copies,
        crate::metadata::BYTES_MAX,
        crate::metadata::decode,
    )
    .await
}

pub async fn index(store: &dyn Objects, key: &str, copies: Copies) -> Result<Index, StoreError> {
    load(store, key, copies, Index::BYTES_MAX, Index::decode).await
}

/// Checks every copy of a point and of its metadata.
pub async fn check_point(store: &dyn Objects, key: &str) -> Result<(), StoreError> {
    let original = point(store, key, Copies::Original).await?;
    if metadata(store, &original, Copies::Original)
        .await?
        .has_verified_backups()
    {
        point(store, key, Copies::Spare).await?;
        metadata(store, &original, Copies::Spare).await?;
    }
    Ok(())
}

/// Checks every copy of an index.
pub async fn check_index(store: &dyn Objects, key: &str) -> Result<(), StoreError> {
    index(store, key, Copies::Original).await?;
    if keys::member(key).is_some() {
        index(store, key, Copies::Spare).await?;
    }
    Ok(())
}

pub async fn check_object(store: &dyn Objects, object: &ObjectEntry, depth: Depth) -> Result<(), StoreError> {
    let checked = match depth {
        Depth::Footer => Footer::decode(&bytes(store, object, object.footer_range()).await?, object).map(drop),
        Depth::Checksums => object.verify(&bytes(store, object, 0..object.size).await?),
    };
    checked.map_err(StoreError::format(keys::stored(&object.address.key)))
}

/// A whole data object; `None` if it is missing or damaged.
pub async fn intact_bytes(store: &dyn Objects, object: &ObjectEntry) -> Result<Option<Bytes>, StoreError> {
    let read = found(bytes(store, object, 0..object.size).await)?;
    Ok(read.ok().filter(|bytes| object.verify(bytes).is_ok()))
}

/// A range of a data object, which may be a member of a pack.
async fn bytes(store: &dyn Objects, object: &ObjectEntry, range: Range<u64>) -> Result<Bytes, StoreError> {
    let (address, start) = place(object);
    store
        .get(
            address,
            Extent::Range(start.saturating_add(range.start)..start.saturating_add(range.end)),
        )
        .await
}

/// The stored object that holds a data object, and the position there.
fn place(object: &ObjectEntry) -> (Address, u64) {
    keys::member(&object.address.key).map_or_else(
        || (object.address.clone(), 0),
        |(pack, range)| (Address::own(pack), range.start),
    )
}

/// Answers a sweep's survey.
pub async fn needs(store: &dyn Objects, key: &str) -> Result<Option<Needs>, StoreError> {
    let Ok(point) = found(point(store, key, Copies::Either).await)? else {
        return Ok(None);
    };
    let mut needs = Needs::of_metadata(&point.metadata);
    let listed = Vec::from_iter(
        point
            .entries()
            .filter_map(|(partition, entry)| Some((partition, entry.index.clone()?))),
    );
    let loads = stream::iter(listed)
        .map(|(partition, key)| async move { (partition, index(store, &key, Copies::Either).await, key) });
    let mut loads = loads.buffered(CONCURRENCY);
    while let Some((partition, index, key)) = loads.next().await {
        needs.add(partition, &key, found(index)?.ok().as_ref());
    }
    Ok(Some(needs))
}
