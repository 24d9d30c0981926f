//! The backup broker's attempt at one restore point. Each phase is a type, which the shell's answer turns into the next.
//!
//! | phase | the shell |
//! | --- | --- |
//! | [`Cutting`] | runs the cutter's steps, and has the quorum grant the round |
//! | [`Uploading`] | sends the orders to the leaders, and passes on their indexes |
//! | [`Storing`] | stores the objects in order, and has the quorum commit the point |
//!
//! A partition that fails or takes long keeps its former entry in a partial point, so it delays only itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata_records::metadata::RestorePoint;
use klamm_tiering::{Encoded, FormatError};
use klamm_types::{NodeId, Timestamp, TopicPartition, Uuid, counted};

use crate::cut::{Cut, Cutter, Layout, Obstacle, Reading, is_listed};
use crate::damage::Damage;
use crate::keys::{self, ObjectId};
use crate::pack::with_spare;
use crate::upload::{share_of, unchanged};
use crate::{Entry, Point, PointName, PointTopic, metadata};

#[derive(Debug)]
pub struct Cutting {
    pub cutter: Cutter,
    /// The round to ask for.
    pub round: u64,
    before: Arc<Image>,
    time: Timestamp,
    accepts_failures: bool,
}

#[derive(Debug)]
pub struct Uploading {
    /// The changed partitions of each leader. A leader without any is listed too, so that it lets compaction go on.
    pub orders: BTreeMap<NodeId, Vec<Order>>,
    /// The round of the newest complete point, or 0. No sweep deletes objects of later rounds.
    pub complete_round: u64,
    pub uses_packs: bool,
    /// Until a partition's index arrives, the draft has its frozen entry.
    point: Point,
    cut: Cut,
    image: Arc<Image>,
    requests: u64,
    accepts_failures: bool,
    damage: Damage,
}

#[derive(Debug)]
pub struct Storing {
    pub objects: Vec<Encoded>,
    /// Lacks the duration.
    pub commit: RestorePoint,
    pub metadata: StoredMetadata,
    /// The damage that the commit ends.
    pub repaired: Damage,
    /// Why the point is partial, unless its uploads only need more time.
    pub problem: Option<String>,
}

/// The metadata of a point, which the next point uses again if they are unchanged.
#[derive(Clone, Debug)]
pub struct StoredMetadata {
    key: Arc<str>,
    image: Arc<Image>,
}

/// Asks a leader for one partition's index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    pub partition: TopicPartition,
    pub reading: Reading,
    pub parent_index: Option<Arc<str>>,
    /// An estimate.
    pub bytes_left: u64,
    pub lost: BTreeSet<ObjectId>,
    pub repack: bool,
}

/// Why an attempt has ended without a point.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Abort {
    #[error("the cluster is being restored")]
    Restoring,
    #[error(transparent)]
    Cut(#[from] Obstacle),
    #[error("{0}")]
    Upload(String),
    #[error(transparent)]
    Format(#[from] FormatError),
}

impl Cutting {
    /// `failures` counts the attempts since the last complete point. Most failures pass at once, so a failure makes a
    /// point partial only if it recurs and the other partitions are due.
    pub fn begin(before: Arc<Image>, now: Timestamp, failures: u32) -> Result<Cutting, Abort> {
        if before.is_restoring() {
            return Err(Abort::Restoring);
        }
        let last = before
            .last_restore_point()
            .map_or(before.backup().enabled_at_ms, |point| point.time_ms);
        let interval_ms = before.backup_config().map_or(0, |config| config.max_loss_ms / 2);
        let accepts_failures = failures > 1 && !(0..interval_ms).contains(&now.0.saturating_sub(last));
        let mut cutter = Cutter::new(Layout::of(&before)?);
        if accepts_failures {
            cutter.allow_gaps();
        }
        Ok(Cutting {
            cutter,
            round: before.backup().round + 1,
            before,
            time: now,
            accepts_failures,
        })
    }

    /// `image` MUST contain the grant. `parent` is the last point, unless that point is lost.
    pub fn granted(
        self,
        image: Arc<Image>,
        now: Timestamp,
        parent: Option<&Point>,
        damage: Damage,
    ) -> Result<Uploading, Abort> {
        let cut = self.cutter.confirm(&Layout::of(&image)?)?;
        let id = |image: &Image| image.generation().map(|generation| generation.id);
        let last = image.last_restore_point();
        let is_last = |parent: &Point| last.is_some_and(|last| last.key == parent.name.key(parent.generation));
        let is_current =
            last == self.before.last_restore_point() && parent.is_none_or(is_last) && !image.is_restoring();
        let generation = id(&image).filter(|&own| is_current && id(&self.before) == Some(own));
        let listed = image.live_topics().filter(|topic| is_listed(&topic.name));
        let topics = listed.map(|topic| {
            (
                topic.id,
                PointTopic {
                    name: topic.name.to_string(),
                    partitions: Vec::new(),
                },
            )
        });
        let point = Point {
            name: PointName {
                round: self.round,
                parent: last.map_or(0, |last| last.round),
                time: self.time,
                until: now.max(self.time),
                is_partial: false,
            },
            generation: generation.ok_or(Obstacle::Changed)?,
            cluster_id: image.cluster_id_text().unwrap_or_default(),
            metadata: parent.map(|parent| Arc::clone(&parent.metadata)).unwrap_or_default(),
            topics: topics.collect(),
        };
        let mut uploading = Uploading {
            orders: BTreeMap::new(),
            complete_round: image.backup().newest.as_ref().map_or(0, |newest| newest.round),
            uses_packs: image.has_verified_backups(),
            point,
            cut,
            image,
            requests: self.before.backup().requests,
            accepts_failures: self.accepts_failures,
            damage,
        };
        for (key, _, leadership) in Vec::from_iter(uploading.cut.layout.all()) {
            let entry = leadership.and_then(|leadership| uploading.order(key, leadership.leader, parent));
            let topic = uploading
                .point
                .topics
                .get_mut(&key.topic)
                .expect("the image has the topics of the cut");
            topic
                .partitions
                .push(entry.unwrap_or_else(|| Point::frozen_entry(parent, key)));
        }
        Ok(uploading)
    }
}

impl Uploading {
    pub fn generation(&self) -> Uuid {
        self.point.generation
    }

    pub fn round(&self) -> u64 {
        self.point.name.round
    }

    /// Orders the partition's upload, or returns its entry if it needs none.
    fn order(&mut self, key: TopicPartition, leader: NodeId, parent: Option<&Point>) -> Option<Entry> {
        let orders = self.orders.entry(leader).or_default();
        let reading = *self.cut.readings.get(&key)?;
        let pointer = self.image.tier_pointer(key);
        let manifest = pointer
            .map(|pointer| &*pointer.manifest)
            .filter(|name| !name.is_empty());
        let lost = self.damage.lost.get(&key);
        // A leader of version 0.1.3 cannot replace single objects.
        let old = parent
            .and_then(|parent| parent.entry(key))
            .filter(|_| self.uses_packs || lost.is_none());
        let repack = self.damage.repack.contains(&key);
        if let Some(entry) = unchanged(old.filter(|_| lost.is_none() && !repack), &reading, manifest) {
            return Some(entry);
        }
        let bounds = reading.bounds;
        let local_from = pointer.map_or(bounds.log_start, |pointer| pointer.tiered_end.max(bounds.log_start));
        let from = old.map_or(local_from, |old| old.bounds.end);
        orders.push(Order {
            partition: key,
            reading,
            parent_index: old.and_then(|old| old.index.clone()),
            bytes_left: share_of(reading.log_bytes, from, local_from..bounds.end),
            lost: lost.cloned().unwrap_or_default(),
            repack,
        });
        None
    }

    /// Takes a leader's entry for a partition. The bounds come from the cut.
    pub fn add(&mut self, key: TopicPartition, entry: Entry) {
        if let Some((reading, topic)) = self.cut.readings.get(&key).zip(self.point.topics.get_mut(&key.topic)) {
            topic.partitions[key.partition.0 as usize] = Entry {
                bounds: reading.bounds,
                frozen_at: None,
                ..entry
            };
        }
    }

    /// `failure` is the first problem of an upload. `stored` are the metadata of this broker's last point.
    pub fn finish(
        mut self,
        failure: Option<String>,
        stored: Option<&StoredMetadata>,
        random: u64,
    ) -> Result<Storing, Abort> {
        let frozen = self.point.entries().filter(|(_, entry)| entry.frozen_at.is_some());
        let frozen: BTreeSet<TopicPartition> = frozen.map(|(key, _)| key).collect();
        let failure = failure.filter(|_| !frozen.is_empty());
        if let Some(failure) = failure.clone().filter(|_| !self.accepts_failures) {
            return Err(Abort::Upload(failure));
        }
        self.point.name.is_partial = !frozen.is_empty();
        self.damage.lost.retain(|key, _| !frozen.contains(key));
        let copies = |key: &str, bytes| {
            if self.uses_packs {
                with_spare(key, bytes)
            } else {
                vec![(key.into(), bytes)]
            }
        };
        let mut objects = Vec::new();
        // Any earlier metadata but the parent's may have been swept.
        let is_reusable = |stored: &StoredMetadata| {
            stored.key == self.point.metadata && metadata::is_unchanged(&stored.image, &self.image)
        };
        if self.damage.metadata || !stored.is_some_and(is_reusable) {
            self.point.metadata = keys::metadata(self.generation(), self.round(), random).into();
            objects = copies(&self.point.metadata, metadata::encode(&self.image));
        }
        let encoded = self.point.encode();
        // Decoding checks that every partition has its index.
        Point::decode(&encoded)?;
        let name = self.point.name;
        let key = name.key(self.generation());
        objects.extend(copies(&key, encoded));
        Ok(Storing {
            objects,
            commit: RestorePoint {
                round: name.round,
                key,
                time_ms: name.time.0,
                duration_ms: 0,
                partitions: u32::try_from(self.point.entries().count()).unwrap_or(u32::MAX),
                bytes: self.point.bytes(),
                requests: self.requests,
                is_partial: name.is_partial,
            },
            problem: why_unread(&self.cut).or(failure),
            metadata: StoredMetadata {
                key: self.point.metadata,
                image: self.image,
            },
            repaired: self.damage,
        })
    }
}

fn why_unread(cut: &Cut) -> Option<String> {
    let mut leaderless = cut.layout.leaderless();
    let Some(first) = leaderless.next().map(|key| cut.layout.name(key)) else {
        let (unread, ..) = cut
            .layout
            .partitions()
            .find(|(key, ..)| !cut.readings.contains_key(key))?;
        return Some(Obstacle::NotReady(cut.layout.name(unread)).to_string());
    };
    let subject = match leaderless.count() {
        0 => format!("partition {first} has"),
        others => format!("partition {first} and {} have", counted(others, "other")),
    };
    Some(format!("{subject} no leader, so new restore points are partial"))
}
