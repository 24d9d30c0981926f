//! Decides which points have expired, and which objects no remaining point needs.
//!
//! The quorum commits a point only from the latest round, so the committed points form a line. A point refers only to
//! objects of its parent and to objects of rounds after the newest complete point. So an object is garbage if the oldest
//! kept point, the *base*, does not refer to it and it is not newer than the base. The rule also covers the leftovers of
//! failed rounds, and it stays safe while a round is in progress or another broker sweeps.
//!
//! ```text
//! Newest ─► Points ─► Base ─► Objects ─► Ancestors ─► Done
//! ```
//!
//! If the needs of the newest point or of the base are unknown, no object is deleted. The listing also shows what the
//! newest point has lost.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use klamm_metadata::Image;
use klamm_tiering::keys::{cluster_prefix, generation_of};
use klamm_tiering::survey::{Listed, PAGE_KEYS};
use klamm_types::{Timestamp, TopicPartition, Uuid};

use crate::damage::Damage;
use crate::keys::{self, ObjectId};
use crate::{Index, PointName};

/// The next action of the shell. After an outage, the shell drops the sweep.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// Reads the point with this key and its indexes, for [`Sweep::surveyed`].
    Survey(String),
    /// For [`Sweep::listed`].
    List { folder: String, after: Option<String> },
    /// Needs no answer, but MUST have succeeded before the next request.
    Delete(Vec<String>),
}

/// The stored objects that a point refers to.
#[derive(Clone, Debug, Default)]
pub struct Needs {
    objects: BTreeMap<ObjectId, Usage>,
    /// The partitions whose indexes are lost.
    unknown: BTreeSet<TopicPartition>,
}

#[derive(Clone, Debug, Default)]
struct Usage {
    /// Empty for the metadata.
    partitions: Vec<TopicPartition>,
    /// The size of the members that are used, if the object is a pack.
    member_bytes: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    pub damage: Damage,
    /// No point of an earlier round or generation is left.
    pub oldest_round: Option<u64>,
}

#[derive(Debug)]
pub struct Sweep {
    phase: Phase,
    generation: Uuid,
    newest: PointName,
    retention: Retention,
    /// `None` during the recovery hold, because only the ancestors' backups have the topics that the metadata lack.
    ancestors: Option<Vec<Uuid>>,
    /// What the newest point needs, as far as the listing has not shown it yet.
    unseen: Needs,
    points: Vec<String>,
    base: Option<(PointName, Needs)>,
    after: Option<String>,
    deletions: Vec<String>,
    swept: Swept,
}

#[derive(Debug)]
enum Phase {
    Newest,
    Points,
    Base(PointName),
    Objects,
    /// The folders that are left to empty.
    Ancestors(VecDeque<String>),
    Done,
}

#[derive(Clone, Copy, Debug)]
struct Retention {
    now: Timestamp,
    horizon: Timestamp,
    /// The newest complete point, or an earlier one that a restore of this cluster is reading.
    base_round_max: u64,
}

impl Needs {
    pub fn of_metadata(key: &str) -> Needs {
        Needs {
            objects: keys::id_of(key).map(|id| (id, Usage::default())).into_iter().collect(),
            ..Needs::default()
        }
    }

    /// `index` is `None` if it is lost.
    pub fn add(&mut self, partition: TopicPartition, key: &str, index: Option<&Index>) {
        if index.is_none() {
            self.unknown.insert(partition);
        }
        for key in index.into_iter().flat_map(Index::own_keys).chain([key]) {
            let Some(id) = keys::id_of(key) else { continue };
            let usage = self.objects.entry(id).or_default();
            usage.partitions.push(partition);
            usage.member_bytes += keys::member(key).map_or(0, |(_, range)| range.end - range.start);
        }
    }
}

impl Retention {
    /// The newest complete point that a restore to the horizon could use. A slow clock makes a point look old, so all
    /// earlier points must have reached the horizon too, apart from those whose time is still in the future.
    fn base(self, listed: &[PointName], newest: u64) -> Option<PointName> {
        // A fenced broker may have stored a point that was never committed. No later point builds on it.
        let committed: BTreeSet<u64> = listed.iter().map(|name| name.parent).chain([newest]).collect();
        let dated = listed.iter().filter(|name| name.time <= self.now);
        let old = dated.take_while(|name| name.until <= self.horizon && name.round <= self.base_round_max);
        old.filter(|name| !name.is_partial && committed.contains(&name.round))
            .last()
            .copied()
    }
}

impl Sweep {
    /// `None` without a complete point, and while the bucket has a second writer.
    pub fn new(image: &Image, now: Timestamp) -> Option<Sweep> {
        let own = image.generation().filter(|_| image.bucket_conflict().is_none())?;
        let newest = PointName::parse(&image.backup().newest.as_ref()?.key)?;
        let links = image.mirror_links().filter(|link| !link.closed);
        let read = Vec::from_iter(links.filter_map(|link| {
            let key = &link.bucket.as_ref()?.point;
            Some((generation_of(key)?, PointName::parse(key)?.round))
        }));
        let read_here = read.iter().filter(|(generation, _)| *generation == own.id);
        let reads_ancestor = read.iter().any(|(generation, _)| own.ancestors.contains(generation));
        Some(Sweep {
            phase: Phase::Newest,
            generation: own.id,
            newest,
            retention: Retention {
                now,
                horizon: Timestamp(now.0.saturating_sub(image.backup_retention_ms())),
                base_round_max: read_here.map(|&(_, round)| round).fold(newest.round, u64::min),
            },
            ancestors: (!image.has_recovery_hold() && !reads_ancestor).then(|| own.ancestors.clone()),
            unseen: Needs::default(),
            points: Vec::new(),
            base: None,
            after: None,
            deletions: Vec::new(),
            swept: Swept::default(),
        })
    }

    /// `None` once the sweep is done.
    pub fn request(&mut self) -> Option<Request> {
        if !self.deletions.is_empty() {
            return Some(Request::Delete(std::mem::take(&mut self.deletions)));
        }
        let folder = match &self.phase {
            Phase::Newest => return Some(Request::Survey(self.newest.key(self.generation))),
            Phase::Base(base) => return Some(Request::Survey(base.key(self.generation))),
            Phase::Points => keys::points(self.generation),
            Phase::Objects => cluster_prefix(self.generation),
            Phase::Ancestors(folders) => folders.front()?.clone(),
            Phase::Done => return None,
        };
        Some(Request::List {
            folder,
            after: self.after.clone(),
        })
    }

    pub fn finish(self) -> Swept {
        self.swept
    }

    /// `None` if the point is lost.
    pub fn surveyed(&mut self, needs: Option<Needs>) {
        self.phase = match (&self.phase, needs) {
            (Phase::Newest, None) => {
                self.swept.damage.metadata = true;
                Phase::Done
            }
            (Phase::Newest, Some(needs)) => {
                self.swept.damage.lost = needs.unknown.iter().map(|&key| (key, BTreeSet::new())).collect();
                self.unseen = needs;
                // The older points may be the only complete ones.
                if self.swept.damage.is_urgent() {
                    Phase::Objects
                } else {
                    Phase::Points
                }
            }
            (&Phase::Base(base), Some(needs)) if needs.unknown.is_empty() => {
                // The points go first, so that no restore chooses one that lacks objects.
                self.deletions = std::mem::take(&mut self.points);
                self.deletions
                    .retain(|key| PointName::parse(key).is_some_and(|name| name.round < base.round));
                self.base = Some((base, needs));
                Phase::Objects
            }
            (Phase::Base(_), _) => Phase::Objects,
            _ => panic!("the answer belongs to another phase"),
        };
    }

    pub fn listed(&mut self, page: Vec<Listed>) {
        self.after = page
            .last()
            .filter(|_| page.len() >= PAGE_KEYS)
            .map(|last| last.key.clone());
        for object in page {
            match self.phase {
                Phase::Points => self.points.push(object.key),
                Phase::Objects => self.judge(object),
                Phase::Ancestors(_)
                    if PointName::parse(&object.key).is_some() || keys::round_of(&object.key).is_some() =>
                {
                    self.deletions.push(object.key);
                }
                _ => {}
            }
        }
        if self.after.is_some() {
            return;
        }
        match &mut self.phase {
            Phase::Points => {
                let names = PointName::all(self.points.iter().map(String::as_str));
                self.phase = self
                    .retention
                    .base(&names, self.newest.round)
                    .map_or(Phase::Objects, Phase::Base);
            }
            Phase::Objects => self.end_objects(),
            Phase::Ancestors(folders) => drop(folders.pop_front()),
            _ => panic!("the answer belongs to another phase"),
        }
    }

    fn judge(&mut self, object: Listed) {
        let Some(round) = keys::round_of(&object.key) else {
            return;
        };
        let id = keys::id_of(&object.key);
        let usage = id
            .filter(|_| !keys::is_spare(&object.key))
            .and_then(|id| self.unseen.objects.remove(&id));
        let Some((_, needs)) = self.base.as_ref().filter(|(base, _)| round <= base.round) else {
            return;
        };
        match usage {
            Some(usage) if (1..object.size).contains(&usage.member_bytes) => {
                self.swept.damage.repack.extend(usage.partitions)
            }
            None if id.is_none_or(|id| !needs.objects.contains_key(&id)) => self.deletions.push(object.key),
            _ => {}
        }
    }

    fn end_objects(&mut self) {
        let damage = &mut self.swept.damage;
        for (id, usage) in std::mem::take(&mut self.unseen.objects) {
            damage.metadata |= usage.partitions.is_empty();
            for partition in usage.partitions {
                damage.lost.entry(partition).or_default().insert(id);
            }
        }
        self.phase = Phase::Done;
        // The backups from before a quorum recovery go once this generation alone covers the retention.
        if let Some(((base, _), ancestors)) = self.base.as_ref().zip(self.ancestors.as_ref())
            && !damage.is_urgent()
        {
            self.swept.oldest_round = Some(base.round);
            let folders = ancestors.iter().flat_map(|&id| [keys::points(id), cluster_prefix(id)]);
            self.phase = Phase::Ancestors(folders.collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(round: u64, parent: u64, time: i64) -> PointName {
        PointName {
            round,
            parent,
            time: Timestamp(time),
            until: Timestamp(time + 5),
            is_partial: false,
        }
    }

    fn base(listed: &[PointName], newest: u64, horizon: i64) -> Option<u64> {
        let retention = Retention {
            now: Timestamp(1000),
            horizon: Timestamp(horizon),
            base_round_max: newest,
        };
        retention.base(listed, newest).map(|name| name.round)
    }

    #[test]
    fn the_base_is_the_newest_committed_point_at_the_horizon() {
        // Round 3 was fenced, and round 8 is not committed yet.
        let listed = [
            point(1, 0, 100),
            point(2, 1, 200),
            point(3, 2, 300),
            point(6, 2, 600),
            point(8, 6, 800),
        ];
        assert_eq!(
            [104, 105, 604, 1000].map(|horizon| base(&listed, 6, horizon)),
            [None, Some(1), Some(2), Some(6)]
        );
    }

    #[test]
    fn a_partial_point_never_replaces_a_complete_one() {
        let partial = PointName {
            is_partial: true,
            ..point(2, 1, 200)
        };
        let listed = [point(1, 0, 100), partial, point(3, 2, 300)];
        assert_eq!([base(&listed, 3, 304), base(&listed, 3, 305)], [Some(1), Some(3)]);
    }

    #[test]
    fn a_wrong_clock_neither_hastens_nor_blocks_expiry() {
        let slow = [point(1, 0, 100), point(2, 1, 700), point(3, 2, 1), point(4, 3, 900)];
        assert_eq!(base(&slow, 4, 500), Some(1));
        let fast = [point(1, 0, 100), point(2, 1, 9999), point(3, 2, 300), point(4, 3, 900)];
        assert_eq!(base(&fast, 4, 500), Some(3));
    }
}
