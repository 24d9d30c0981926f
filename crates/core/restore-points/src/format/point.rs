//! A restore point: the cut through every partition, and the keys of the indexes and of the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use klamm_tiering::FormatError;
use klamm_tiering::envelope::{Kind, PACKS_VERSION};
use klamm_tiering::keys::cluster_prefix;
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use super::{PointName, keys, messages};

const POINT: Kind = Kind {
    name: "restore point",
    magic: *b"KLRP",
    bytes_max: Point::BYTES_MAX as usize,
    fields_max: 2_000_000,
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    pub name: PointName,
    pub generation: Uuid,
    /// As operators see it.
    pub cluster_id: String,
    /// The key for [`super::metadata::decode`].
    pub metadata: Arc<str>,
    /// Every topic except the deleted ones, `__transaction_state` and the groups' history.
    pub topics: BTreeMap<TopicId, PointTopic>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PointTopic {
    pub name: String,
    /// By partition number. Empty if `klamm.backup.enable` excludes the topic.
    pub partitions: Vec<Entry>,
}

/// One partition in a point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    pub bounds: Bounds,
    /// The key of the [`super::Index`]; `None` if the bounds are empty.
    pub index: Option<Arc<str>>,
    /// The size of the batches in the backup's own objects.
    pub bytes: u64,
    /// The size of the batches in the tier's objects.
    pub tiered_bytes: u64,
    /// The manifest from which the index has the tier's objects. It only shows changes, and may have been deleted.
    pub manifest: Option<Arc<str>>,
    /// Set if the partition was not backed up, so that the entry comes from the point with this time. The time is `NONE` if
    /// no point has read the partition.
    pub frozen_at: Option<Timestamp>,
}

/// The offsets of a partition at the cut.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// May lie inside a batch.
    pub log_start: Offset,
    /// The last stable offset. Every transaction with a record below it has its marker below the end.
    pub stable_end: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The leader epoch of the last batch; `NONE` if the bounds are empty.
    pub last_epoch: LeaderEpoch,
    /// The transactions that a restore aborts.
    pub open_transactions: u32,
}

impl Bounds {
    pub fn is_empty(&self) -> bool {
        self.end <= self.log_start
    }
}

impl PointTopic {
    pub fn is_excluded(&self) -> bool {
        self.partitions.is_empty()
    }
}

impl Point {
    pub const BYTES_MAX: u64 = 512 << 20;

    pub fn entry(&self, key: TopicPartition) -> Option<&Entry> {
        let topic = self.topics.get(&key.topic)?;
        topic.partitions.get(usize::try_from(key.partition.0).ok()?)
    }

    /// `None` if the topic is excluded from the backup.
    pub fn topic_named(&self, name: &str) -> Option<(TopicId, &PointTopic)> {
        let mut topics = self.topics.iter().map(|(&id, topic)| (id, topic));
        topics.find(|(_, topic)| topic.name == name && !topic.is_excluded())
    }

    pub fn entries(&self) -> impl Iterator<Item = (TopicPartition, &Entry)> {
        self.topics.iter().flat_map(|(&topic, listed)| {
            let numbered = (0..).map(PartitionId).zip(&listed.partitions);
            numbered.map(move |(partition, entry)| (TopicPartition { topic, partition }, entry))
        })
    }

    /// The entry that the next point gets for a partition that cannot be backed up now.
    pub fn frozen_entry(parent: Option<&Point>, key: TopicPartition) -> Entry {
        let known = parent.and_then(|parent| Some((parent.entry(key)?.clone(), parent.name.time)));
        let (entry, time) = known.unwrap_or((Entry::default(), Timestamp::NONE));
        Entry {
            frozen_at: entry.frozen_at.or(Some(time)),
            ..entry
        }
    }

    /// The size of the batches in both kinds of objects.
    pub fn bytes(&self) -> u64 {
        let sizes = self.entries().flat_map(|(_, entry)| [entry.bytes, entry.tiered_bytes]);
        sizes.fold(0, u64::saturating_add)
    }

    pub fn encode(&self) -> Bytes {
        let topics = self.topics.iter().map(|(id, topic)| messages::Topic {
            id: id.as_bytes().to_vec(),
            name: topic.name.clone(),
            partition_count: topic.partitions.len() as u32,
        });
        let message = messages::Point {
            round: self.name.round,
            parent: self.name.parent,
            time: self.name.time.0,
            until: self.name.until.0,
            generation: self.generation.0.to_vec(),
            cluster_id: self.cluster_id.clone(),
            metadata: self.metadata.to_string(),
            topics: topics.collect(),
            entries: self.entries().map(|(_, entry)| entry.to_message()).collect(),
        };
        if self
            .entries()
            .any(|(_, entry)| entry.index.as_deref().and_then(keys::member).is_some())
        {
            POINT.seal_as(PACKS_VERSION, &message)
        } else {
            POINT.seal(&message)
        }
    }

    /// # Errors
    /// The point is damaged or of a later version.
    pub fn decode(bytes: &[u8]) -> Result<Point, FormatError> {
        let found: messages::Point = POINT.open(bytes)?;
        let generation = Uuid::from_slice(&found.generation).ok_or(POINT.invalid("the generation is missing"))?;
        let (folder, mut entries) = (cluster_prefix(generation), found.entries.into_iter());
        let mut topics = BTreeMap::new();
        for topic in found.topics {
            let id = TopicId::from_slice(&topic.id).ok_or(POINT.invalid("a topic has no id"))?;
            let count = topic.partition_count as usize;
            POINT.require(count <= entries.len(), "a partition is missing")?;
            let partitions = entries
                .by_ref()
                .take(count)
                .map(|entry| Entry::from_message(entry, &folder));
            let (name, partitions) = (topic.name, partitions.collect::<Result<_, _>>()?);
            let is_new = topics.insert(id, PointTopic { name, partitions }).is_none();
            POINT.require(is_new, "a topic is listed twice")?;
        }
        POINT.require(entries.len() == 0, "a partition has no topic")?;
        let is_inside = found.metadata.starts_with(&keys::metadata_folder(generation));
        POINT.require(is_inside, "the key of the metadata is missing or wrong")?;
        let mut entries = topics.values().flat_map(|topic| &topic.partitions);
        Ok(Point {
            name: PointName {
                is_partial: entries.any(|entry| entry.frozen_at.is_some()),
                round: found.round,
                parent: found.parent,
                time: Timestamp(found.time),
                until: Timestamp(found.until),
            },
            generation,
            cluster_id: found.cluster_id,
            metadata: found.metadata.into(),
            topics,
        })
    }
}

impl Entry {
    fn to_message(&self) -> messages::Entry {
        messages::Entry {
            log_start: self.bounds.log_start.0,
            stable_end: self.bounds.stable_end.0,
            end: self.bounds.end.0,
            last_epoch: self.bounds.last_epoch.0,
            open_transactions: self.bounds.open_transactions,
            index: self.index.as_deref().map(str::to_owned),
            bytes: self.bytes,
            tiered_bytes: self.tiered_bytes,
            manifest: self.manifest.as_deref().map(str::to_owned),
            frozen_at: self.frozen_at.map(|at| at.0),
        }
    }

    fn from_message(entry: messages::Entry, folder: &str) -> Result<Entry, FormatError> {
        let bounds = Bounds {
            log_start: Offset(entry.log_start),
            stable_end: Offset(entry.stable_end),
            end: Offset(entry.end),
            last_epoch: LeaderEpoch(entry.last_epoch),
            open_transactions: entry.open_transactions,
        };
        let are_in_order = [0, entry.log_start, entry.stable_end, entry.end].is_sorted();
        POINT.require(are_in_order, "a partition has impossible offsets")?;
        let has_index = entry.index.as_ref().is_some_and(|key| key.starts_with(folder));
        let fits = if bounds.is_empty() {
            entry.index.is_none()
        } else {
            has_index
        };
        POINT.require(fits, "a partition has no valid index")?;
        Ok(Entry {
            bounds,
            index: entry.index.map(Arc::from),
            bytes: entry.bytes,
            tiered_bytes: entry.tiered_bytes,
            manifest: entry.manifest.map(Arc::from),
            frozen_at: entry.frozen_at.map(Timestamp),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point() -> Point {
        let (generation, topic) = (Uuid::from_u128(9), TopicId::from_u128(1));
        let partition = PartitionId(1);
        let partition = TopicPartition { topic, partition };
        let index = keys::Folder { generation, partition }.index(4, 0xabc);
        assert_eq!(keys::round_of(&index), Some(4));
        let entry = Entry {
            bounds: Bounds {
                log_start: Offset(3),
                stable_end: Offset(8),
                end: Offset(10),
                last_epoch: LeaderEpoch(2),
                open_transactions: 1,
            },
            index: Some(index.into()),
            bytes: 700,
            tiered_bytes: 300,
            manifest: Some("manifest".into()),
            frozen_at: None,
        };
        let listed = |name: &str, partitions| PointTopic {
            name: name.to_owned(),
            partitions,
        };
        let excluded = (TopicId::from_u128(2), listed("clicks", Vec::new()));
        Point {
            name: PointName {
                round: 5,
                parent: 4,
                time: Timestamp(1000),
                until: Timestamp(1010),
                is_partial: false,
            },
            generation,
            cluster_id: "production".to_owned(),
            metadata: keys::metadata(generation, 2, 7).into(),
            topics: [(topic, listed("orders", vec![Entry::default(), entry])), excluded].into(),
        }
    }

    #[test]
    fn a_point_is_read_whole_or_not_at_all() {
        let (point, bytes) = (point(), point().encode());
        assert_eq!(Point::decode(&bytes), Ok(point.clone()));
        assert!((0..bytes.len()).all(|length| Point::decode(&bytes[..length]).is_err()));
        let mut incomplete = point;
        incomplete.topics.values_mut().next().unwrap().partitions[1].index = None;
        let refused = POINT.invalid("a partition has no valid index");
        assert_eq!(Point::decode(&incomplete.encode()), Err(refused));
    }

    #[test]
    fn a_partition_without_a_leader_keeps_the_entry_of_the_last_point_that_read_it() {
        let (first, mut second) = (point(), point());
        let (key, old) = first.entries().last().unwrap();
        (second.name.time, second.name.is_partial) = (Timestamp(2000), true);
        second.topics.get_mut(&key.topic).unwrap().partitions[1] = Point::frozen_entry(Some(&first), key);
        assert_eq!(Point::decode(&second.encode()), Ok(second.clone()));
        assert_eq!(PointName::parse(&second.name.key(second.generation)), Some(second.name));
        let frozen_at = Some(first.name.time);
        assert_eq!(
            Point::frozen_entry(Some(&second), key),
            Entry {
                frozen_at,
                ..old.clone()
            }
        );
        assert_eq!(Point::frozen_entry(None, key).frozen_at, Some(Timestamp::NONE));
    }

    #[test]
    fn a_time_chooses_a_point_without_later_records() {
        let Point { name, generation, .. } = point();
        let older = PointName {
            round: 4,
            time: Timestamp(890),
            until: Timestamp(900),
            ..name
        };
        let listed = [
            name.key(generation),
            "points/notes.txt".to_owned(),
            older.key(generation),
        ];
        let names = PointName::all(listed.iter().map(String::as_str));
        let chosen = [1010, 1009, 899, name.time.0, 890].map(|at| crate::Wanted::AsOf(Timestamp(at)).choose(&names));
        assert_eq!(chosen, [Some(1), Some(0), None, Some(1), Some(0)]);
        // The earlier point's clock was fast.
        let wanted = [
            crate::Wanted::Newest,
            crate::Wanted::AsOf(name.time),
            crate::Wanted::Round(name.round),
        ];
        assert_eq!(
            wanted.map(|wanted| wanted.choose(&[name, older])),
            [Some(1), Some(0), Some(0)]
        );
    }
}
