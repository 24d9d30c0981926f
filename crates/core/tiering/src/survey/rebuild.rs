//! Rebuilds a partition's list of objects after the loss of a manifest or a page.
//!
//! The key of a data object names its offsets. The list is built backwards from the tiered end, which avoids the
//! uploads that deposed leaders never committed: a committed object with the same end has a later leader epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use klamm_types::{EpochStarts, LeaderEpoch, Offset, Timestamp};

use super::history::History;
use super::{Evidence, Extent, Listed, Objects, StoreError, found, load, manifest};
use crate::keys::{generation_of, random_of};
use crate::{Address, KeyName, Listing, Manifest, ObjectEntry, Page, PartitionPrefix, TopicDescription};

/// Far above the size of any object that a broker builds.
const DOWNLOAD_BYTES_MAX: u64 = 256 << 20;

/// An object that may end at some offset.
#[derive(Clone)]
enum Candidate {
    Described(ObjectEntry),
    /// Its entry needs a download.
    Unlisted(Offset, Listed),
}

/// Like [`rebuild`], for a restore or a mirror, which has neither the log nor the pointer. Each gap gets an entry for an
/// object that does not exist, so that the reader reports the gap and keeps the records on both sides. Because of those
/// entries, the result MUST NOT be stored.
///
/// # Errors
/// The store failed, or an object is damaged.
pub async fn rebuild_for_reader(store: &dyn Objects, prefix: PartitionPrefix) -> Result<Manifest, StoreError> {
    let listed = History::of(store, prefix).await?.listed;
    let uploads = listed.iter().filter_map(|object| match KeyName::parse(&object.key)? {
        KeyName::Data { epoch, end, .. } => Some(((epoch, end), object)),
        _ => None,
    });
    let mut evidence = Evidence::default();
    // The epochs of the latest leader's records reveal which earlier uploads an unclean election has abandoned.
    if let Some((_, latest)) = uploads.max_by_key(|&(rank, _)| rank) {
        evidence.epochs = found(download(store, latest).await)?.map_or(evidence.epochs, |(_, epochs)| epochs);
        evidence.gap_folder = PartitionPrefix::of(&latest.key);
    }
    rebuild(store, prefix, None, None, &evidence).await
}

/// A manifest without pages for the `wanted` offsets, or else for as many as the objects cover and `evidence` allows.
/// It builds on `known` or on the newest intact manifest, and on the list of the inherited objects. `prefix` is the
/// folder of the lost manifest. Of the expired objects, the result lists only inherited ones that may need a copy.
///
/// # Errors
/// The store failed, or a wanted offset is in no object.
pub async fn rebuild(
    store: &dyn Objects,
    prefix: PartitionPrefix,
    wanted: Option<Range<Offset>>,
    mut known: Option<Manifest>,
    evidence: &Evidence,
) -> Result<Manifest, StoreError> {
    let mut history = History::of(store, prefix).await?;
    history.listed.retain(|object| !evidence.is_purged(&object.key));
    let listed = &history.listed;
    if known.is_none() {
        known = newest_intact(store, &history, |name| matches!(name, KeyName::Manifest { .. })).await?;
    }
    // An intact manifest needs that list too, because its lost page may have named inherited objects.
    let mut first = newest_intact(store, &history, |name| matches!(name, KeyName::Inherited { .. })).await?;
    let inherited = first.as_mut().map(|first| std::mem::take(&mut first.listing).objects);
    let inherited = inherited.unwrap_or_default();
    let empty = || Manifest::empty(prefix.partition, TopicDescription::default(), Offset(0));
    let mut rebuilt = known.or(first).unwrap_or_else(empty);
    let mut by_end = candidates(store, listed, &std::mem::take(&mut rebuilt.listing)).await?;
    // The heir may have copied an object since, and the original may be gone.
    for entry in &inherited {
        by_end.entry(entry.end).or_insert(Candidate::Described(entry.clone()));
    }
    // The successor of an intact manifest must keep that manifest's records, even if a later object is lost too.
    let keeps_start = evidence.missing_manifest.is_some() && rebuilt.log_start < rebuilt.end;
    let last = last_end(&by_end, evidence, keeps_start.then_some(rebuilt.log_start)).unwrap_or_default();
    let range = wanted.clone().unwrap_or(rebuilt.log_start..last.max(rebuilt.log_start));
    let chain = chain(by_end, range.clone(), evidence.gap_folder);
    let start = chain.last().map_or(range.end, Candidate::base);
    if start > range.start && wanted.is_some() {
        return Err(StoreError::Lost(format!(
            "a list of objects is lost, and no object ends at offset {start}"
        )));
    }
    if rebuilt.inherited_bytes > 0 {
        // The heir's restore points may need these objects, so the heir is not independent until it has copied them.
        let has_expired = |entry: &ObjectEntry| rebuilt.kept_from < entry.end && entry.end <= start;
        rebuilt.listing.objects = inherited.into_iter().filter(has_expired).collect();
    }
    for mut candidate in chain.into_iter().rev() {
        // The manifest of a second writer may have a later log start, and lacks the leader epochs below it.
        if let Candidate::Described(entry) = &candidate
            && entry.base.max(range.start) < rebuilt.log_start
            && let Some(object) = listed.iter().find(|object| object.key == *entry.address.key)
        {
            candidate = Candidate::Unlisted(entry.base, object.clone());
        }
        let entry = describe(store, candidate, &mut rebuilt.epochs).await?;
        rebuilt.listing.objects.push(entry);
    }
    rebuilt.log_start = range.start.max(start);
    rebuilt.end = range.end;
    // The manifest of a second writer may have dropped more.
    rebuilt.kept_from = rebuilt.kept_from.min(rebuilt.log_start);
    rebuilt.expiries.clear();
    rebuilt.epochs.truncate(range.end);
    rebuilt.count(None);
    let is_foreign =
        |object: &ObjectEntry| object.address.bucket.is_some() || !history.has(&object.address.key, object.end);
    if rebuilt.listing.objects.iter().any(is_foreign) {
        rebuilt.inherited_bytes = rebuilt.inherited_bytes.max(1);
    }
    rebuilt.validate().map_err(StoreError::format("the rebuilt manifest"))?;
    Ok(rebuilt)
}

/// The consecutive objects from the end of `range` backwards. Without a `gap_folder`, the chain ends at the first gap.
fn chain(
    mut by_end: BTreeMap<Offset, Candidate>,
    range: Range<Offset>,
    gap_folder: Option<PartitionPrefix>,
) -> Vec<Candidate> {
    let (mut chain, mut start) = (Vec::new(), range.end);
    while start > range.start
        && let Some(candidate) = by_end.remove(&start).or_else(|| {
            let (&below, _) = by_end
                .range(..start)
                .next_back()
                .filter(|&(&end, _)| end > range.start)?;
            Some(Candidate::missing(gap_folder?, below..start))
        })
    {
        start = candidate.base();
        chain.push(candidate);
    }
    chain
}

/// The end of a rebuilt list. Two kinds of uncommitted uploads must not decide that end: one of an abandoned history,
/// and one that has overtaken a failed upload, because the list would then begin above the gap.
fn last_end(by_end: &BTreeMap<Offset, Candidate>, evidence: &Evidence, kept_start: Option<Offset>) -> Option<Offset> {
    let mut chain_starts = BTreeMap::new();
    for (&end, candidate) in by_end {
        let base = candidate.base();
        chain_starts.insert(end, chain_starts.get(&base).copied().unwrap_or(base));
    }
    let is_fit = |end: &Offset| match &by_end[end] {
        _ if kept_start.is_some_and(|start| chain_starts[end] > start) => false,
        Candidate::Described(_) => true,
        Candidate::Unlisted(_, object) => {
            let is_abandoned =
                KeyName::parse(&object.key).is_some_and(|name| evidence.is_abandoned(name.epoch(), *end));
            !is_abandoned && !evidence.can_replace(chain_starts[end]..*end)
        }
    };
    by_end.keys().copied().rfind(is_fit)
}

async fn newest_intact(
    store: &dyn Objects,
    history: &History,
    is_wanted: fn(KeyName) -> bool,
) -> Result<Option<Manifest>, StoreError> {
    for object in history.listed.iter().rev() {
        if KeyName::parse(&object.key).is_some_and(is_wanted)
            && let Ok(intact) = found(manifest(store, &object.key).await)?
            && history.has(&object.key, intact.end)
        {
            return Ok(Some(intact));
        }
    }
    Ok(None)
}

/// The best object for each end: one of the known list, or else an existing one, or else one that another page names.
async fn candidates(
    store: &dyn Objects,
    listed: &[Listed],
    known: &Listing,
) -> Result<BTreeMap<Offset, Candidate>, StoreError> {
    let mut trusted = known.objects.clone();
    let mut paged = BTreeMap::<Arc<str>, ObjectEntry>::new();
    // A leader that has rebuilt an earlier generation's manifest has put the pages into its own folder.
    let known_pages = BTreeSet::from_iter(known.pages.iter().map(|entry| &*entry.key));
    let mut pages = known_pages.clone();
    let keys = listed.iter().map(|object| object.key.as_str());
    pages.extend(keys.filter(|key| matches!(KeyName::parse(key), Some(KeyName::Page { .. }))));
    for key in pages {
        if let Ok(page) = found(load(store, key, Page::BYTES_MAX, Page::decode_unlisted).await)? {
            if known_pages.contains(key) {
                trusted.extend(page.objects);
            } else {
                paged.extend(
                    page.objects
                        .into_iter()
                        .map(|entry| (Arc::clone(&entry.address.key), entry)),
                );
            }
        }
    }
    let described = |entry: &ObjectEntry| (entry.end, Candidate::Described(entry.clone()));
    let mut by_end: BTreeMap<_, _> = paged.values().map(described).collect();
    for object in listed {
        if let Some(KeyName::Data { base, end, .. }) = KeyName::parse(&object.key) {
            let entry = paged.remove(object.key.as_str());
            by_end.insert(
                end,
                entry.map_or_else(|| Candidate::Unlisted(base, object.clone()), Candidate::Described),
            );
        }
    }
    trusted.retain(|entry| by_end.get(&entry.end).is_none_or(|other| !other.supersedes(entry)));
    by_end.extend(trusted.iter().map(described));
    Ok(by_end)
}

impl Candidate {
    /// Stands for an object whose key is unknown. Its sizes are the smallest valid ones.
    fn missing(folder: PartitionPrefix, offsets: Range<Offset>) -> Candidate {
        let (epoch, base, end) = (LeaderEpoch(0), offsets.start, offsets.end);
        Candidate::Described(ObjectEntry {
            address: Address::own(folder.key(KeyName::Data { epoch, base, end }, 0)),
            base,
            end,
            bytes: 1,
            footer_position: 2,
            size: 3,
            max_timestamp: Timestamp::NONE,
            written_at: Timestamp(0),
            records: 0,
        })
    }

    fn base(&self) -> Offset {
        match self {
            Candidate::Described(entry) => entry.base,
            Candidate::Unlisted(base, _) => *base,
        }
    }

    /// Whether a later generation has uploaded these offsets anew, so that `entry` may be of an abandoned history.
    fn supersedes(&self, entry: &ObjectEntry) -> bool {
        let key = match self {
            Candidate::Described(own) => &*own.address.key,
            Candidate::Unlisted(_, object) => object.key.as_str(),
        };
        let other = &*entry.address.key;
        let epoch = |key| KeyName::parse(key).map(KeyName::epoch);
        generation_of(key) != generation_of(other) && random_of(key) != random_of(other) && epoch(key) > epoch(other)
    }
}

async fn describe(
    store: &dyn Objects,
    candidate: Candidate,
    epochs: &mut EpochStarts,
) -> Result<ObjectEntry, StoreError> {
    let object = match candidate {
        Candidate::Described(entry) => return Ok(entry),
        Candidate::Unlisted(_, object) => object,
    };
    let (entry, own) = download(store, &object).await?;
    let starts = epochs.entries().iter().chain(own.entries());
    *epochs = BTreeSet::from_iter(starts.map(|start| (start.epoch, start.start)))
        .into_iter()
        .collect();
    Ok(entry)
}

/// The object's entry, and the leader epochs of its batches.
async fn download(store: &dyn Objects, object: &Listed) -> Result<(ObjectEntry, EpochStarts), StoreError> {
    let address = Address::own(object.key.as_str());
    let extent = Extent::Whole {
        bytes_max: DOWNLOAD_BYTES_MAX,
    };
    let bytes = store.get(address.clone(), extent).await?;
    ObjectEntry::of_bytes(address, &bytes, object.modified).map_err(StoreError::format(&object.key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each object has a writer's epoch, a base and an end.
    fn last(objects: &[(i32, i64, i64)], evidence: &Evidence) -> i64 {
        let candidate = |&(epoch, base, end)| {
            let (epoch, base, end) = (LeaderEpoch(epoch), Offset(base), Offset(end));
            let object = Listed {
                key: KeyName::Data { epoch, base, end }.with(1),
                size: 1,
                modified: Timestamp(0),
            };
            (end, Candidate::Unlisted(base, object))
        };
        let kept_start = evidence.missing_manifest.as_ref().map(|_| Offset(0));
        last_end(&objects.iter().map(candidate).collect(), evidence, kept_start)
            .unwrap()
            .0
    }

    #[test]
    fn the_log_or_the_pointer_reveals_an_abandoned_object() {
        let objects = [(1, 0, 10), (1, 10, 20), (2, 10, 15)];
        let log = Evidence {
            epochs: [(LeaderEpoch(1), Offset(0)), (LeaderEpoch(2), Offset(10))]
                .into_iter()
                .collect(),
            ..Evidence::default()
        };
        let pointer = Evidence {
            tiered_end: Offset(15),
            pointer_epoch: Some(LeaderEpoch(2)),
            ..Evidence::default()
        };
        assert_eq!([last(&objects, &log), last(&objects, &pointer)], [15, 15]);
        assert_eq!(last(&objects[..2], &log), 10);
        assert_eq!(last(&objects, &Evidence::default()), 20);
    }

    #[test]
    fn objects_above_a_gap_are_left_out_if_the_leader_has_their_records_or_a_manifest_lists_earlier_ones() {
        let objects = [(1, 0, 10), (1, 10, 20), (1, 30, 40), (1, 40, 50)];
        for (start, end, expected) in [(10, 50, 20), (20, 60, 20), (30, 60, 50), (0, 0, 50)] {
            let evidence = Evidence {
                local: Offset(start)..Offset(end),
                ..Evidence::default()
            };
            assert_eq!(last(&objects, &evidence), expected, "{start}..{end}");
            let missing_manifest = Some("successor".into());
            assert_eq!(
                last(
                    &objects,
                    &Evidence {
                        missing_manifest,
                        ..evidence
                    }
                ),
                20
            );
        }
    }
}
