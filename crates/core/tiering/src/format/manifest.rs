//! A manifest describes everything that one partition has in the bucket, and a pointer names the manifest that counts.
//!
//! ```text
//! kept_from        log start                          end
//! │ expired, but   │ objects without gaps or overlaps │
//! │ not deleted    │                                  │
//! ```
//!
//! Expired objects stay in the list while a reader or a backup may need them, so a new leader knows when to delete them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{EpochStarts, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicPartition};

use super::envelope::{FormatError, Kind};
use super::keys::{Address, KeyName, PartitionPrefix};
use super::listing::{Encoded, Listing, ObjectEntry, PAGE_ENTRIES, Page};
use super::messages;

const MANIFEST: Kind = Kind {
    name: "manifest",
    magic: *b"KLMF",
    bytes_max: Manifest::BYTES_MAX as usize,
    fields_max: 200_000,
};

/// One partition's objects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    pub partition: TopicPartition,
    pub topic: TopicDescription,
    pub written_at: Timestamp,
    /// The pointer's log start may be higher. A log start may lie inside an object, or above the end.
    pub log_start: Offset,
    /// The tiered end.
    pub end: Offset,
    /// The leader epochs of the batches from the log start to the end.
    pub epochs: EpochStarts,
    /// The bytes of batches in the objects that end above the log start.
    pub bytes: u64,
    /// The largest timestamp of the same objects.
    pub max_timestamp: Timestamp,
    /// Begins with expired objects, so look up offsets only from the log start on. The last object is never in a page.
    pub listing: Listing,
    /// A page may still name objects that end at or below this offset. They have been deleted.
    pub kept_from: Offset,
    /// Both fields rise.
    pub expiries: Vec<Expiry>,
    /// The folders of other generations from which the partition has inherited objects. Each key is a prefix.
    /// A takeover may delete only the objects within a folder's offsets.
    pub origins: BTreeMap<Address, Range<Offset>>,
    /// The size of the inherited objects that are not copied yet. Only 0 is exact.
    pub inherited_bytes: u64,
    /// Below this offset, the objects may lack expired tombstones and markers. One replica has written all those objects.
    pub recopy_offset: Offset,
    /// When a leader last replaced objects or pages. Readers and restore points may still need the former ones.
    pub replaced_at: Option<Retired>,
}

/// What another cluster needs to attach the topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicDescription {
    pub name: String,
    pub partition_count: i32,
    /// The settings that the topic sets itself.
    pub settings: BTreeMap<String, String>,
}

/// The objects that end at or below an offset had expired by this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiry {
    pub below: Offset,
    pub at: Retired,
}

/// When a partition stopped using some objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retired {
    pub time: Timestamp,
    /// The last round whose restore point may need the objects; 0 if only the time counts.
    pub round: u64,
}

/// What the metadata holds about one partition's tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pointer {
    pub log_start: Offset,
    /// The tiered end. The bucket holds no record that is served if the log start has reached it.
    pub end: Offset,
    /// The leader epoch of the last tiered batch; `NONE` without one.
    pub last_epoch: LeaderEpoch,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// A key in the cluster's own bucket. `None` while only the log start has been committed.
    pub manifest: Option<Arc<str>>,
    pub inherited_bytes: u64,
}

/// The pointer of a partition that has committed nothing.
impl Default for Pointer {
    fn default() -> Pointer {
        Pointer {
            log_start: Offset(0),
            end: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            bytes: 0,
            max_timestamp: Timestamp::NONE,
            manifest: None,
            inherited_bytes: 0,
        }
    }
}

impl Manifest {
    pub const BYTES_MAX: u64 = 16 << 20;

    /// A manifest without objects.
    pub fn empty(partition: TopicPartition, topic: TopicDescription, log_start: Offset) -> Manifest {
        Manifest {
            partition,
            topic,
            written_at: Timestamp::NONE,
            log_start,
            end: log_start,
            epochs: EpochStarts::default(),
            bytes: 0,
            max_timestamp: Timestamp::NONE,
            listing: Listing::default(),
            kept_from: Offset(0),
            expiries: Vec::new(),
            origins: BTreeMap::new(),
            inherited_bytes: 0,
            recopy_offset: Offset(0),
            replaced_at: None,
        }
    }

    /// Fills an empty manifest with another cluster's objects, which must cover the offsets from the log start on.
    /// Returns the pointer, and the parts of the manifest and of its copy, which must be stored in this order. `epoch`
    /// must be below the epoch of the partition's first leader.
    ///
    /// # Errors
    /// The objects have gaps or overlap.
    pub fn inherit(
        mut self,
        (objects, epochs): (Vec<ObjectEntry>, EpochStarts),
        (prefix, epoch): (PartitionPrefix, LeaderEpoch),
        random: u64,
    ) -> Result<(Pointer, Vec<Encoded>), FormatError> {
        self.listing.objects = objects;
        self.listing.drop_below(self.log_start);
        self.end = self.listing.objects.last().map_or(self.log_start, |last| last.end);
        self.epochs = epochs;
        self.epochs.truncate(self.end);
        self.epochs.advance_start(self.log_start);
        self.validate()?;
        for object in self.listing.objects.clone() {
            self.note_inherited(&object);
        }
        self.count(None);
        if !is_planted(Bug::KeepInheritedObjects) {
            self.inherited_bytes = self.bytes;
        }
        let key = prefix.key(KeyName::Manifest { epoch, sequence: 0 }, random);
        let pointer = self.pointer(Arc::clone(&key));
        let mut parts = self.clone().into_parts(key, prefix, epoch, random);
        let copy = prefix.key(KeyName::Inherited { epoch }, random);
        parts.extend(self.into_parts(copy, prefix, epoch, !random));
        Ok((pointer, parts))
    }

    /// New pages in the writer's folder, and then the manifest under this key. They must be stored in this order.
    pub fn into_parts(
        mut self,
        key: Arc<str>,
        prefix: PartitionPrefix,
        epoch: LeaderEpoch,
        random: u64,
    ) -> Vec<Encoded> {
        let mut parts = self.listing.spill(PAGE_ENTRIES, |range| {
            let (base, end) = (range.start, range.end);
            prefix.key(KeyName::Page { epoch, base, end }, random)
        });
        parts.push((key, self.encode()));
        parts
    }

    /// The objects must come in the order of their offsets.
    pub(crate) fn note_inherited(&mut self, object: &ObjectEntry) {
        let Some(prefix) = PartitionPrefix::of(&object.address.key) else {
            return;
        };
        let folder = Address {
            bucket: object.address.bucket.clone(),
            key: prefix.to_string().into(),
        };
        let offsets = self.origins.entry(folder).or_default();
        if offsets.is_empty() {
            offsets.start = object.base;
        }
        offsets.end = offsets.end.max(object.end);
    }

    /// Whether a key in an origin names an inherited object that ends at or below the offset.
    pub fn has_inherited(&self, key: &str, below: Offset) -> bool {
        let Some(KeyName::Data { base, end, .. }) = KeyName::parse(key) else {
            return false;
        };
        let mut origins = self.origins.iter().filter(|(folder, _)| key.starts_with(&*folder.key));
        origins.any(|(_, offsets)| offsets.start <= base && end <= offsets.end.min(below))
    }

    /// The pointer to this manifest.
    pub fn pointer(&self, key: Arc<str>) -> Pointer {
        Pointer {
            log_start: self.log_start,
            end: self.end,
            last_epoch: self.epochs.before(self.end),
            bytes: self.bytes,
            max_timestamp: self.max_timestamp,
            manifest: Some(key),
            inherited_bytes: self.inherited_bytes,
        }
    }

    /// The object at the tiered end, unless it has been deleted.
    pub fn last_object(&self) -> Option<&ObjectEntry> {
        self.listing.objects.last().filter(|last| last.end == self.end)
    }

    /// The bytes and the largest timestamp of the objects that end above `log_start`. `front` is the first page that
    /// ends above it. Without that page, its expired objects count too.
    pub fn totals(&self, log_start: Offset, front: Option<&Page>) -> (u64, Timestamp) {
        let pages = self.listing.pages_from(log_start).iter();
        let pages = pages.skip(usize::from(front.is_some()));
        let paged = front.map_or(&[][..], |page| page.objects_from(log_start));
        let objects = paged.iter().chain(self.listing.objects_from(log_start));
        let parts = pages.map(|page| (page.bytes, page.max_timestamp));
        let parts = parts.chain(objects.map(|object| (object.bytes, object.max_timestamp)));
        parts.fold((0, Timestamp::NONE), |(sum, largest), (bytes, timestamp)| {
            (sum + bytes, largest.max(timestamp))
        })
    }

    pub(crate) fn count(&mut self, front: Option<&Page>) {
        (self.bytes, self.max_timestamp) = self.totals(self.log_start, front);
    }

    /// # Errors
    /// An offset between the log start and the end is in no object, or in two.
    pub fn validate(&self) -> Result<(), FormatError> {
        let mut covered = None;
        for range in self.listing.ranges().filter(|range| range.end > self.log_start) {
            let follows = covered.map_or(range.start <= self.log_start, |end| range.start == end);
            MANIFEST.require(follows, "the listed objects have a gap or overlap")?;
            covered = Some(range.end);
        }
        let reaches_end = covered.map_or(self.end <= self.log_start, |end| end == self.end);
        MANIFEST.require(reaches_end, "the listed objects do not reach the tiered end")?;
        MANIFEST.require(self.log_start.0 >= 0 && self.end.0 >= 0, "an offset is negative")
    }

    pub fn encode(&self) -> Bytes {
        let messages::Listing { pages, objects } = self.listing.to_message();
        let settings = self.topic.settings.iter().map(|(name, value)| messages::Setting {
            name: name.clone(),
            value: value.clone(),
        });
        let epochs = self.epochs.entries().iter().map(|entry| messages::EpochStart {
            epoch: entry.epoch.0,
            start: entry.start.0,
        });
        let expiries = self.expiries.iter().map(|expiry| messages::Expiry {
            below: expiry.below.0,
            at: expiry.at.time.0,
            round: expiry.at.round,
        });
        let origins = self.origins.iter().map(|(origin, offsets)| messages::Origin {
            base: offsets.start.0,
            end: offsets.end.0,
            bucket: origin.bucket.as_deref().unwrap_or_default().to_owned(),
            prefix: origin.key.to_string(),
        });
        MANIFEST.seal(&messages::Manifest {
            topic_id: self.partition.topic.as_bytes().to_vec(),
            partition: self.partition.partition.0,
            topic_name: self.topic.name.clone(),
            partition_count: self.topic.partition_count,
            settings: settings.collect(),
            written_at: self.written_at.0,
            log_start: self.log_start.0,
            end: self.end.0,
            epochs: epochs.collect(),
            bytes: self.bytes,
            max_timestamp: self.max_timestamp.0,
            pages,
            objects,
            kept_from: self.kept_from.0,
            expiries: expiries.collect(),
            origins: origins.collect(),
            recopy_offset: self.recopy_offset.0,
            replaced_at: self.replaced_at.map(|at| at.time.0),
            replaced_round: self.replaced_at.map_or(0, |at| at.round),
            inherited_bytes: Some(self.inherited_bytes).filter(|&bytes| bytes > 0 || !self.origins.is_empty()),
        })
    }

    /// # Errors
    /// The manifest is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Manifest, FormatError> {
        let found: messages::Manifest = MANIFEST.open(bytes)?;
        let (pages, objects) = (found.pages, found.objects);
        let settings = found.settings.into_iter().map(|setting| (setting.name, setting.value));
        let epochs = found.epochs.iter();
        let expiries = found.expiries.iter().map(|expiry| Expiry {
            below: Offset(expiry.below),
            at: Retired {
                time: Timestamp(expiry.at),
                round: expiry.round,
            },
        });
        // Version 0.1.3 never copied inherited objects.
        let assumed = if found.origins.is_empty() {
            0
        } else {
            found.bytes.max(1)
        };
        let origins = found.origins.into_iter().map(|origin| {
            let folder = Address {
                bucket: (!origin.bucket.is_empty()).then(|| origin.bucket.into()),
                key: origin.prefix.into(),
            };
            (folder, Offset(origin.base)..Offset(origin.end))
        });
        let manifest = Manifest {
            partition: TopicPartition {
                topic: TopicId::from_slice(&found.topic_id).ok_or(MANIFEST.invalid("the topic id is missing"))?,
                partition: PartitionId(found.partition),
            },
            topic: TopicDescription {
                name: found.topic_name,
                partition_count: found.partition_count,
                settings: settings.collect(),
            },
            written_at: Timestamp(found.written_at),
            log_start: Offset(found.log_start),
            end: Offset(found.end),
            epochs: epochs
                .map(|entry| (LeaderEpoch(entry.epoch), Offset(entry.start)))
                .collect(),
            bytes: found.bytes,
            max_timestamp: Timestamp(found.max_timestamp),
            listing: Listing::from_message(messages::Listing { pages, objects }, &MANIFEST)?,
            kept_from: Offset(found.kept_from),
            expiries: expiries.collect(),
            origins: origins.collect(),
            recopy_offset: Offset(found.recopy_offset),
            replaced_at: found.replaced_at.map(|time| Retired {
                time: Timestamp(time),
                round: found.replaced_round,
            }),
            inherited_bytes: found.inherited_bytes.unwrap_or(assumed),
        };
        // A sweep deletes what it finds under an origin, so the prefix must be exactly one partition's folder.
        let is_folder =
            |origin: &Address| PartitionPrefix::of(&origin.key).is_some_and(|prefix| prefix.to_string() == *origin.key);
        MANIFEST.require(manifest.origins.keys().all(is_folder), "an origin is not a folder")?;
        manifest.validate()?;
        Ok(manifest)
    }
}
