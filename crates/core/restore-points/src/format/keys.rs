//! Builds and parses the keys of a backup. They are relative to the prefix in the bucket's URL.

use std::ops::Range;

pub use klamm_tiering::keys::points_prefix as points;
use klamm_tiering::keys::{cluster_prefix, random_of};
use klamm_types::{Timestamp, TopicPartition, Uuid};

const SPARE: &str = ".spare";

/// An operator's choice of a restore point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wanted {
    #[default]
    Newest,
    /// The point with this time, or else the newest one that has nothing from after it.
    AsOf(Timestamp),
    Round(u64),
}

/// Tells the stored objects of a backup apart. A pack shares its id with its members, and an object with its spare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectId(pub u64);

/// What the key of a restore point says, so that a listing is enough to choose one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointName {
    /// A later point has a higher round.
    pub round: u64,
    /// The round of the point that this one builds on; 0 for the first point.
    pub parent: u64,
    /// The time that operators see. The point has everything that was committed before it.
    pub time: Timestamp,
    /// The point has nothing that was written after this time.
    pub until: Timestamp,
    /// Some partition could not be backed up, and has kept its entry from an earlier point. Only the others are consistent.
    pub is_partial: bool,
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

pub fn packs_folder(generation: Uuid) -> String {
    cluster_prefix(generation) + "packs/"
}

pub fn spare(key: &str) -> String {
    format!("{key}{SPARE}")
}

pub fn is_spare(key: &str) -> bool {
    key.ends_with(SPARE)
}

/// The key of a member's pack, and the member's bytes in that pack. `None` for a whole object.
pub fn member(key: &str) -> Option<(&str, Range<u64>)> {
    let (pack, place) = key.rsplit_once('/')?;
    let (position, size) = place.split_once('-')?;
    let position: u64 = position.parse().ok()?;
    Some((pack, position..position.checked_add(size.parse().ok()?)?))
}

/// The key under which the store has these bytes.
pub fn stored(key: &str) -> &str {
    member(key).map_or(key, |(pack, _)| pack)
}

/// `None` for the progress of an upload, which no point needs.
pub fn id_of(key: &str) -> Option<ObjectId> {
    random_of(stored(key)).map(ObjectId)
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

    /// The key at which the next leader finds an unfinished upload. It follows the complete point `parent`, and builds
    /// on the partition's `index`, if any. Only this key is ever overwritten with other contents.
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

/// The round that has written an object; `None` for a key that Klamm has not written.
pub fn round_of(key: &str) -> Option<u64> {
    let (round, rest) = stored(key)
        .trim_end_matches(SPARE)
        .rsplit('/')
        .next()?
        .split_once('-')?;
    let (_, extension) = rest.rsplit_once('.')?;
    let is_ours = round.len() == 20
        && matches!(
            extension,
            "metadata" | "index" | "data" | "progress" | "pack" | "indexes"
        );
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
        let (stem, extension) = key.trim_end_matches(SPARE).rsplit('/').next()?.rsplit_once('.')?;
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
        names.dedup();
        names
    }
}

impl Wanted {
    /// The position of the wanted point among `names`, which are in the order of their creation. Times don't give that
    /// order, because clocks can be wrong.
    pub fn choose(self, names: &[PointName]) -> Option<usize> {
        let last = |fits: &dyn Fn(&PointName) -> bool| names.iter().rposition(fits);
        match self {
            Wanted::Newest => last(&|_| true),
            Wanted::AsOf(time) => last(&|name| name.time == time).or_else(|| last(&|name| name.until <= time)),
            Wanted::Round(round) => last(&|name| name.round == round),
        }
    }
}
