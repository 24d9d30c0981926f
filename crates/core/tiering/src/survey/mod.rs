//! Follows the references between a bucket's objects. Brokers, `klamm bucket check` and the simulation share this code.
//!
//! These functions only read. They wait for nothing but their [`Objects`], so they need no runtime.

mod evidence;
mod history;
mod rebuild;

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::{Offset, Timestamp, TopicPartition, Uuid};

pub use crate::writer::StoreError;
use crate::{Address, FormatError, Listing, Manifest, Mark, ObjectEntry, Page, PartitionPrefix};
pub use evidence::Evidence;
pub use rebuild::{rebuild, rebuild_for_reader};

/// The length of a full page of [`Objects::list`].
pub const PAGE_KEYS: usize = 1000;
const KEYS_MAX: usize = 1_000_000;
const GENERATIONS_MAX: usize = 4096;

pub type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// A bucket, and the other buckets that its lists name.
///
/// A method MUST return [`StoreError::Lost`] only if a store has answered that the object is missing or too short.
pub trait Objects: Sync {
    /// MUST look in the bucket itself before another bucket, because a copy is as good as the original.
    fn get(&self, address: Address, extent: Extent) -> Answer<'_, Bytes>;

    /// The next [`PAGE_KEYS`] objects anywhere below a folder.
    fn list(&self, folder: Address, after: Option<String>) -> Answer<'_, Vec<Listed>>;

    /// The names of a folder's direct subfolders.
    fn folders(&self, folder: String) -> Answer<'_, Vec<String>>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extent {
    Whole { bytes_max: u64 },
    Range(Range<u64>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    pub size: u64,
    /// By the store's clock.
    pub modified: Timestamp,
}

/// Separates a lost object, which is a finding, from an outage.
pub fn found<T>(outcome: Result<T, StoreError>) -> Result<Result<T, String>, StoreError> {
    match outcome {
        Err(StoreError::Lost(problem)) => Ok(Err(problem)),
        outcome => outcome.map(Ok),
    }
}

pub async fn load<T>(
    store: &dyn Objects,
    key: &str,
    bytes_max: u64,
    decode: impl FnOnce(&[u8]) -> Result<T, FormatError>,
) -> Result<T, StoreError> {
    let bytes = store.get(Address::own(key), Extent::Whole { bytes_max }).await?;
    decode(&bytes).map_err(StoreError::format(key))
}

pub async fn manifest(store: &dyn Objects, key: &str) -> Result<Manifest, StoreError> {
    load(store, key, Manifest::BYTES_MAX, Manifest::decode).await
}

/// Reads a manifest and its pages from the log start on.
pub async fn check_manifest(store: &dyn Objects, key: &str, log_start: Offset) -> Result<(), StoreError> {
    flatten(store, &manifest(store, key).await?.listing, log_start)
        .await
        .map(drop)
}

/// The manifest that a partition adopts after a quorum recovery: the newest one in the first generation that has any,
/// or [has lost one](crate::keys::adoptable_manifest).
pub async fn adoptable(
    store: &dyn Objects,
    order: &[Uuid],
    partition: TopicPartition,
    evidence: &Evidence,
) -> Result<Option<Arc<str>>, StoreError> {
    if evidence.missing_manifest.is_some() {
        return Ok(evidence.missing_manifest.clone());
    }
    for &generation in order {
        let listed = list(
            store,
            Address::own(PartitionPrefix { generation, partition }.to_string()),
            None,
        )
        .await?;
        let keys = listed.iter().map(|object| object.key.as_str());
        let keys = keys.filter(|key| !evidence.is_purged(key));
        if let Some(key) = crate::keys::adoptable_manifest(keys, evidence.local.start) {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// All objects below a folder that follow the key `after`.
pub async fn list(store: &dyn Objects, folder: Address, mut after: Option<String>) -> Result<Vec<Listed>, StoreError> {
    let mut all = Vec::new();
    while all.len() < KEYS_MAX {
        let page = store.list(folder.clone(), after).await?;
        let is_last = page.len() < PAGE_KEYS;
        after = page.last().map(|last| last.key.clone());
        all.extend(page);
        if is_last {
            return Ok(all);
        }
    }
    Err(StoreError::Failed(format!("{folder} has more than {KEYS_MAX} objects")))
}

/// The marks of a generation's writers, with their times by the store's clock.
pub async fn marks(store: &dyn Objects, generation: Uuid) -> Result<BTreeMap<Mark, Timestamp>, StoreError> {
    let listed = list(store, Address::own(Mark::folder(generation)), None).await?;
    Ok(listed
        .iter()
        .filter_map(|object| Some((Mark::parse(&object.key)?, object.modified)))
        .collect())
}

pub async fn generations(store: &dyn Objects) -> Result<Vec<Uuid>, StoreError> {
    let folders = store.folders(String::new()).await?;
    let generations: Vec<Uuid> = folders.iter().filter_map(|name| name.parse().ok()).collect();
    if generations.len() > GENERATIONS_MAX {
        return Err(StoreError::Failed(format!(
            "the bucket has more than {GENERATIONS_MAX} generations"
        )));
    }
    Ok(generations)
}

/// A partition's objects in all generations. Topic ids are random, so these objects come from one cluster.
pub async fn list_partition(store: &dyn Objects, partition: TopicPartition) -> Result<Vec<Listed>, StoreError> {
    let mut all = Vec::new();
    for generation in generations(store).await? {
        let folder = Address::own(PartitionPrefix { generation, partition }.to_string());
        all.extend(list(store, folder, None).await?);
    }
    Ok(all)
}

/// The objects of a list and its pages that end above `from`.
pub async fn flatten(store: &dyn Objects, listing: &Listing, from: Offset) -> Result<Vec<ObjectEntry>, StoreError> {
    let mut objects = Vec::new();
    for entry in listing.pages_from(from) {
        let page = load(store, &entry.key, entry.size, |bytes| Page::decode(bytes, entry)).await?;
        objects.extend_from_slice(page.objects_from(from));
    }
    objects.extend_from_slice(listing.objects_from(from));
    Ok(objects)
}
