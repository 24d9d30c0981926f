//! Builds and parses the keys of a backup. They are relative to the prefix in the bucket's URL.

use klamm_tiering::keys::cluster_prefix;
use klamm_types::{PartitionId, Timestamp, TopicPartition, Uuid};

/// What the key of a restore point says, so that a listing is enough to choose one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointName {
    /// A later point has a higher round.
    pub round: u64,
    /// The round of the point that this one builds on; 0 for the first point.
    pub parent: u64,
    /// The point has everything that was committed before this time.
    pub time: Timestamp,
    /// The point has nothing that was written after this time.
    pub until: Timestamp,
    /// Some partition had no leader, and has kept its entry from an earlier point. Only the others are consistent.
    pub is_partial: bool,
}

/// The folder of a generation's points.
pub fn points(generation: Uuid) -> String {
    cluster_prefix(generation) + "points/"
}

pub fn metadata_folder(generation: Uuid) -> String {
    cluster_prefix(generation) + "metadata/"
}

pub fn partitions_folder(generation: Uuid) -> String {
    cluster_prefix(generation) + "partitions/"
}

pub fn metadata(generation: Uuid, round: u64, random: u64) -> String {
    format!("{}{round:020}-{random:016x}.metadata", metadata_folder(generation))
}

/// The folder of one partition's backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Folder {
    pub generation: Uuid,
    pub partition: TopicPartition,
}

impl Folder {
    pub fn data(self, round: u64, random: u64) -> String {
        self.key(round, &format!("{random:016x}.data"))
    }

    pub fn index(self, round: u64, random: u64) -> String {
        self.key(round, &format!("{random:016x}.index"))
    }

    /// The key at which the next leader finds an unfinished upload. It builds on the point `parent`, and on the
    /// partition's `index` in that point, if any. Only this key is ever overwritten.
    pub fn progress(self, parent: u64, index: Option<&str>) -> String {
        let name = index.map_or("first.progress", |_| "next.progress");
        self.key(parent.saturating_add(1), name)
    }

    fn key(self, round: u64, name: &str) -> String {
        let TopicPartition { topic, partition } = self.partition;
        let folder = partitions_folder(self.generation);
        format!("{folder}{topic}/{partition}/{round:020}-{name}")
    }
}

/// The partition of a key in [`partitions_folder`].
pub fn partition_of(key: &str) -> Option<TopicPartition> {
    let mut parts = key.rsplit('/').skip(1);
    let partition = PartitionId(parts.next()?.parse().ok()?);
    let topic = parts.next()?.parse().ok()?;
    Some(TopicPartition { topic, partition })
}

/// The round that has written an object; `None` for a key that Klamm has not written.
pub fn round_of(key: &str) -> Option<u64> {
    let (round, rest) = key.rsplit('/').next()?.split_once('-')?;
    let (_, extension) = rest.rsplit_once('.')?;
    let is_ours = round.len() == 20 && matches!(extension, "metadata" | "index" | "data" | "progress");
    round.parse().ok().filter(|_| is_ours)
}

impl PointName {
    pub fn key(&self, generation: Uuid) -> String {
        let (folder, round, parent) = (points(generation), self.round, self.parent);
        let extension = if self.is_partial { "partial" } else { "point" };
        format!(
            "{folder}{round:020}-{parent}-{}-{}.{extension}",
            self.time.0, self.until.0
        )
    }

    /// `None` for any other key.
    pub fn parse(key: &str) -> Option<PointName> {
        let (stem, extension) = key.rsplit('/').next()?.rsplit_once('.')?;
        let mut parts = stem.split('-');
        let name = PointName {
            round: parts.next()?.parse().ok()?,
            parent: parts.next()?.parse().ok()?,
            time: Timestamp(parts.next()?.parse().ok()?),
            until: Timestamp(parts.next()?.parse().ok()?),
            is_partial: extension == "partial",
        };
        (parts.next().is_none() && (name.is_partial || extension == "point")).then_some(name)
    }

    /// The points in a listing of [`points`], oldest first.
    pub fn all<'a>(keys: impl IntoIterator<Item = &'a str>) -> Vec<PointName> {
        let mut names: Vec<PointName> = keys.into_iter().filter_map(PointName::parse).collect();
        names.sort();
        names
    }

    /// The newest point, or the newest one that has nothing from after `as_of`.
    pub fn choose(names: &[PointName], as_of: Option<Timestamp>) -> Option<PointName> {
        let is_early = |name: &&PointName| as_of.is_none_or(|as_of| name.until <= as_of);
        names.iter().filter(is_early).max().copied()
    }
}
