//! Builds and parses the keys of a bucket. A prefix ends with a slash.

use std::fmt;
use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, TopicId, TopicPartition, Uuid};

/// S3's limit.
pub const KEY_BYTES_MAX: usize = 1024;

/// Where a data object is stored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    /// The URL of another bucket. `None` for the bucket that holds the list with this address.
    pub bucket: Option<Arc<str>>,
    pub key: Arc<str>,
}

/// The folder of one partition in one generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionPrefix {
    pub generation: Uuid,
    pub partition: TopicPartition,
}

/// What the last part of a key says about an object in a partition's folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyName {
    Data {
        epoch: LeaderEpoch,
        base: Offset,
        end: Offset,
    },
    Page {
        epoch: LeaderEpoch,
        base: Offset,
        end: Offset,
    },
    Manifest {
        epoch: LeaderEpoch,
        sequence: u64,
    },
    /// A second copy of an heir's first manifest, with its own pages. No listing of the heir's folders would reveal the
    /// inherited objects.
    Inherited {
        epoch: LeaderEpoch,
    },
    /// The tier continues the objects that `parent` had below `end`, or no earlier objects. After a rollback, the other
    /// objects of earlier generations can have the same offsets and leader epochs as the tier's, but other records.
    Fork {
        epoch: LeaderEpoch,
        /// Orders the forks of one epoch, like the sequence of a manifest.
        sequence: u64,
        end: Offset,
        parent: Option<Uuid>,
    },
}

pub fn root(generation: Uuid) -> String {
    format!("{generation}/root")
}

pub fn claim(generation: Uuid, random: u64) -> String {
    format!("{generation}/claim-{random:016x}")
}

/// The prefix of a generation's backups.
pub fn cluster_prefix(generation: Uuid) -> String {
    format!("{generation}/cluster/")
}

/// The prefix of a generation's restore points. The name of a point begins with its round in 20 digits.
pub fn points_prefix(generation: Uuid) -> String {
    cluster_prefix(generation) + "points/"
}

/// The prefix of the objects with which brokers test their permissions.
pub fn probe_prefix(generation: Uuid) -> String {
    format!("{generation}/probes/")
}

/// Lies among the probes, so that one listing gives its age by the store's clock.
pub fn heartbeat(generation: Uuid) -> String {
    probe_prefix(generation) + "heartbeat"
}

/// The random part of a key. The copy of an inherited object keeps it.
pub fn random_of(key: &str) -> Option<u64> {
    let (stem, _) = key.rsplit('/').next()?.split_once('.')?;
    u64::from_str_radix(stem.rsplit('-').next()?, 16).ok()
}

pub fn topic_prefix(generation: Uuid, topic: TopicId) -> String {
    format!("{generation}/{topic}/")
}

/// The key of the empty object that marks a topic as deleted while its other objects still exist.
pub fn deleted_mark(generation: Uuid, topic: TopicId) -> String {
    format!("{generation}/{topic}/deleted")
}

/// The generation that has written a key.
pub fn generation_of(key: &str) -> Option<Uuid> {
    key.split('/').next()?.parse().ok()
}

/// The manifest with the highest epoch, and then the highest sequence, among the keys of one partition.
pub fn newest_manifest<'a>(keys: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    manifests(keys).pop()
}

/// The manifests among the keys of one partition, oldest first.
pub(crate) fn manifests<'a>(keys: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let rank = |key: &'a str| match KeyName::parse(key)? {
        KeyName::Manifest { epoch, sequence } => Some((epoch, sequence, key)),
        _ => None,
    };
    let mut ranked: Vec<_> = keys.into_iter().filter_map(rank).collect();
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, _, key)| key).collect()
}

/// The random part in the key of a manifest that an adoption has rebuilt.
const REBUILT: u64 = 0;

/// The manifest to adopt among the keys of one folder. A writer stores a manifest before any records, so a folder that
/// has only records has lost its manifest. The result is then a new key, under which that manifest is rebuilt. A fork
/// counts like records, because the earlier generations' manifests may be abandoned.
///
/// Records that all lie above `local_start` are ignored: an interrupted purge leaves such a rest, and adopting that
/// rest would delete the local records below it.
pub fn adoptable_manifest<'a>(keys: impl Iterator<Item = &'a str> + Clone, local_start: Offset) -> Option<Arc<str>> {
    if let Some(key) = newest_manifest(keys.clone()) {
        return Some(key.into());
    }
    let objects = keys.filter_map(|key| match KeyName::parse(key)? {
        KeyName::Data { epoch, base, .. } => Some((epoch, base, key)),
        KeyName::Inherited { epoch } | KeyName::Fork { epoch, .. } => Some((epoch, Offset(0), key)),
        _ => None,
    });
    objects.clone().find(|&(_, base, _)| base <= local_start)?;
    let (epoch, _, key) = objects.max()?;
    Some(PartitionPrefix::of(key)?.key(KeyName::Manifest { epoch, sequence: 0 }, REBUILT))
}

/// The key for a manifest that outranks all manifests of this folder, and that must reach `end`. `None` if no object
/// has the record before `end`, or if the newest manifest is itself the result of such a rebuild.
pub(crate) fn successor_manifest<'a>(keys: impl Iterator<Item = &'a str> + Clone, end: Offset) -> Option<Arc<str>> {
    let newest = newest_manifest(keys.clone()).filter(|key| random_of(key) != Some(REBUILT))?;
    let KeyName::Manifest { sequence, .. } = KeyName::parse(newest)? else {
        return None;
    };
    let names = keys.filter_map(KeyName::parse);
    names
        .clone()
        .find(|name| matches!(*name, KeyName::Data { base, end: above, .. } if base < end && end <= above))?;
    let (epoch, sequence) = (names.map(KeyName::epoch).max()?, sequence.checked_add(1)?);
    Some(PartitionPrefix::of(newest)?.key(KeyName::Manifest { epoch, sequence }, REBUILT))
}

/// Whether a key from a bucket's contents stays inside that bucket's prefix.
pub(super) fn is_valid(key: &str) -> bool {
    let is_plain = |part: &str| !matches!(part, "" | "." | "..") && !part.contains(char::is_control);
    key.len() <= KEY_BYTES_MAX && key.split('/').all(is_plain)
}

impl Address {
    /// A key in the bucket of the list that names it.
    pub fn own(key: impl Into<Arc<str>>) -> Address {
        Address {
            bucket: None,
            key: key.into(),
        }
    }

    /// The generation that has written the object.
    pub fn generation(&self) -> Option<Uuid> {
        generation_of(&self.key)
    }

    /// Converts an address from a list in the bucket `url` for a list in another bucket.
    #[must_use]
    pub fn listed_in(mut self, url: &Arc<str>) -> Address {
        self.bucket.get_or_insert_with(|| Arc::clone(url));
        self
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.bucket {
            Some(url) => write!(f, "{}/{}", url.trim_end_matches('/'), self.key),
            None => f.write_str(&self.key),
        }
    }
}

impl PartitionPrefix {
    /// A new key. The random part keeps a repeated or late PUT from replacing another object.
    pub fn key(&self, name: KeyName, random: u64) -> Arc<str> {
        format!("{self}{}", name.with(random)).into()
    }

    /// The folder of a key; `None` for a key outside the partitions' folders.
    pub fn of(key: &str) -> Option<PartitionPrefix> {
        let mut parts = key.split('/');
        let generation = parts.next()?.parse().ok()?;
        let topic = parts.next()?.parse().ok()?;
        let partition = klamm_types::PartitionId(parts.next()?.parse().ok()?);
        parts.next()?;
        let partition = TopicPartition { topic, partition };
        Some(PartitionPrefix { generation, partition })
    }
}

impl fmt::Display for PartitionPrefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TopicPartition { topic, partition } = self.partition;
        write!(f, "{}/{topic}/{partition}/", self.generation)
    }
}

impl KeyName {
    /// The last part of a key. Numbers are padded, so that a listing is in the order of epochs and offsets.
    pub fn with(self, random: u64) -> String {
        let range = |epoch, base, end| format!("{epoch:010}-{base:020}-{end:020}-{random:016x}");
        match self {
            KeyName::Data { epoch, base, end } => range(epoch, base, end) + ".data",
            KeyName::Page { epoch, base, end } => range(epoch, base, end) + ".page",
            KeyName::Manifest { epoch, sequence } => format!("{epoch:010}-{sequence:020}-{random:016x}.manifest"),
            KeyName::Inherited { epoch } => format!("{epoch:010}-{random:016x}.inherited"),
            KeyName::Fork {
                epoch,
                sequence,
                end,
                parent,
            } => {
                // The usual spelling of an id can contain dashes.
                let parent = u128::from_be_bytes(parent.unwrap_or(Uuid::ZERO).0);
                format!("{epoch:010}-{end:020}-{sequence:020}-{parent:032x}-{random:016x}.fork")
            }
        }
    }

    /// `None` for a key that Klamm has not written.
    pub fn parse(key: &str) -> Option<KeyName> {
        let (stem, extension) = key.rsplit('/').next()?.split_once('.')?;
        let mut parts = stem.split('-');
        let epoch = LeaderEpoch(parts.next()?.parse().ok()?);
        let mut offset = || parts.next()?.parse().ok().map(Offset);
        let name = match extension {
            "data" => KeyName::Data {
                epoch,
                base: offset()?,
                end: offset()?,
            },
            "page" => KeyName::Page {
                epoch,
                base: offset()?,
                end: offset()?,
            },
            "manifest" => KeyName::Manifest {
                epoch,
                sequence: parts.next()?.parse().ok()?,
            },
            "inherited" => KeyName::Inherited { epoch },
            "fork" => KeyName::Fork {
                epoch,
                end: offset()?,
                sequence: parts.next()?.parse().ok()?,
                parent: Some(Uuid(u128::from_str_radix(parts.next()?, 16).ok()?.to_be_bytes()))
                    .filter(|&parent| parent != Uuid::ZERO),
            },
            _ => return None,
        };
        u64::from_str_radix(parts.next()?, 16).ok()?;
        parts.next().is_none().then_some(name)
    }

    /// The leader epoch of the writer.
    pub fn epoch(self) -> LeaderEpoch {
        match self {
            KeyName::Data { epoch, .. }
            | KeyName::Page { epoch, .. }
            | KeyName::Manifest { epoch, .. }
            | KeyName::Inherited { epoch }
            | KeyName::Fork { epoch, .. } => epoch,
        }
    }
}
