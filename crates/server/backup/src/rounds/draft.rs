//! A restore point between its cut and its last upload: which partitions have changed, and what their leaders answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_proto::peer::v1::{BackupIndex, BackupUpload};
use klamm_restore_points::cut::{Cut, is_listed};
use klamm_restore_points::upload::{share_of, unchanged};
use klamm_restore_points::{Entry, Point, PointTopic};
use klamm_types::{NodeId, TopicId, TopicPartition};

use crate::messages::{partition_of, reading_message};

pub(super) struct Draft {
    topics: BTreeMap<TopicId, PointTopic>,
}

/// The changed partitions of each leader. A leader without any is listed too, so that it lets compaction go on.
pub(super) type Orders = BTreeMap<NodeId, Vec<BackupUpload>>;

impl Draft {
    /// `image` is the one that has confirmed the cut. The `damaged` partitions do not build on the parent.
    pub fn new(
        cut: &Cut,
        image: &Image,
        parent: Option<&Point>,
        damaged: &BTreeSet<TopicPartition>,
    ) -> (Draft, Orders) {
        let mut topics = BTreeMap::new();
        for topic in image.live_topics().filter(|topic| is_listed(&topic.name)) {
            let (name, partitions) = (topic.name.to_string(), Vec::new());
            topics.insert(topic.id, PointTopic { name, partitions });
        }
        let mut orders = Orders::new();
        for (key, _, leadership) in cut.layout.all() {
            let topic = topics.get_mut(&key.topic).expect("the image has the topics of the cut");
            let Some(leadership) = leadership else {
                topic.partitions.push(Point::frozen_entry(parent, key));
                continue;
            };
            let (reading, pointer) = (&cut.readings[&key], image.tier_pointer(key));
            let old = parent.and_then(|parent| parent.entry(key));
            let old = old.filter(|_| !damaged.contains(&key));
            let manifest = pointer
                .map(|pointer| &*pointer.manifest)
                .filter(|name| !name.is_empty());
            let (bounds, of_leader) = (reading.bounds, orders.entry(leadership.leader).or_default());
            let entry = unchanged(old, reading, manifest).unwrap_or_else(|| {
                let local_from = pointer.map_or(bounds.log_start, |pointer| pointer.tiered_end.max(bounds.log_start));
                let from = old.map_or(local_from, |old| old.bounds.end);
                of_leader.push(BackupUpload {
                    reading: Some(reading_message(key, reading)),
                    parent_index: old.and_then(|old| old.index.as_deref()).map(str::to_owned),
                    bytes_left: share_of(reading.log_bytes, from, local_from..bounds.end),
                });
                Entry {
                    bounds,
                    ..Entry::default()
                }
            });
            topic.partitions.push(entry);
        }
        (Draft { topics }, orders)
    }

    /// An entry that gets no index makes the point invalid.
    pub fn add(&mut self, index: BackupIndex) {
        let entry = index.partition.as_ref().and_then(partition_of).and_then(|key| {
            let topic = self.topics.get_mut(&key.topic)?;
            topic.partitions.get_mut(usize::try_from(key.partition.0).ok()?)
        });
        if let Some(entry) = entry {
            entry.index = Some(index.key.into());
            (entry.bytes, entry.tiered_bytes) = (index.bytes, index.tiered_bytes);
            entry.manifest = index.manifest.map(Arc::from);
        }
    }

    pub fn into_topics(self) -> BTreeMap<TopicId, PointTopic> {
        self.topics
    }
}
