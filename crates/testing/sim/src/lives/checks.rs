//! The ledger of the clusters' lives, and the checks against that ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use klamm_invariants::Invariant;
use klamm_metadata::mirror::Link;
use klamm_record::Batch;
use klamm_restore_points::survey::catalog::{Catalog, View};
use klamm_restore_points::survey::logs::{self, Located};
use klamm_restore_points::survey::{self, Copies};
use klamm_restore_points::{Point, keys};
use klamm_tiering::keys::{generation_of, random_of};
use klamm_tiering::survey::{StoreError, flatten, manifest};
use klamm_tiering::{ObjectEntry, PartitionPrefix};
use klamm_types::{Offset, TopicId, TopicPartition, Uuid};

use super::Surroundings;
use super::cluster::{Cluster, Log};
use super::store::{Reader, finish};

#[derive(Default)]
pub struct Ledger {
    pub clusters: usize,
    pub dead: BTreeSet<usize>,
    pub owners: BTreeMap<Uuid, usize>,
    pub given_up: Vec<(TopicPartition, Range<Offset>)>,
    /// The clusters that have lost a manifest and an object of the same partition.
    pub unrepairable: BTreeSet<usize>,
    /// The checksum of each batch, by its end.
    batches: BTreeMap<TopicPartition, BTreeMap<Offset, u32>>,
    /// Each heir, and the random part of an inherited object's key.
    heirlooms: BTreeSet<(usize, u64)>,
    /// The same for each dead owner whose object an heir has deleted after a takeover. The owner's points may still find
    /// the original in another cluster's folder, but cannot rely on it.
    forfeited: BTreeSet<(usize, u64)>,
    /// The topics that report a dependence on another cluster, or did so when they ended.
    dependent: BTreeSet<TopicId>,
    pub points: Vec<KeptPoint>,
    /// The deletions of this step: each key, the cluster that has deleted it, and whether the object was intact.
    deleted: BTreeMap<String, (usize, bool)>,
}

pub struct KeptPoint {
    cluster: usize,
    key: String,
    point: Arc<Point>,
    /// The keys that the point names, with their partitions. The metadata have none.
    needs: Vec<(String, Option<TopicPartition>)>,
}

impl Ledger {
    pub fn written(&mut self, key: TopicPartition, batch: &Batch) {
        self.batches
            .entry(key)
            .or_default()
            .insert(batch.next_offset(), batch.header().crc);
    }

    pub fn inherited(&mut self, heir: usize, theirs: TopicPartition, ours: TopicPartition, objects: &[ObjectEntry]) {
        let end = objects.last().map_or(Offset(0), |last| last.end);
        self.batches.insert(ours, self.between(theirs, Offset(0)..end));
        self.heirlooms.extend(
            objects
                .iter()
                .filter_map(|object| Some((heir, random_of(&object.address.key)?))),
        );
        self.dependent.insert(ours.topic);
    }

    fn between(&self, key: TopicPartition, offsets: Range<Offset>) -> BTreeMap<Offset, u32> {
        let all = self.batches.get(&key).into_iter().flatten();
        all.filter(|&(&end, _)| offsets.start < end && end <= offsets.end)
            .map(|(&end, &crc)| (end, crc))
            .collect()
    }

    /// The cluster that has deleted this object in this step, although the `user` could rely on it.
    fn culprit(&self, key: &str, user: usize, topic: Option<TopicId>) -> Option<usize> {
        let (deleter, was_intact) = *self.deleted.get(key)?;
        let owner = self.owners[&generation_of(key)?];
        let is_reported =
            owner != user && deleter != user && topic.is_some_and(|topic| self.dependent.contains(&topic));
        let is_forced = random_of(key).is_some_and(|random| self.forfeited.contains(&(user, random)));
        // The heir could not copy the object, and has reported that until the records were deleted.
        let was_lost = owner != user && !was_intact;
        (!is_reported && !is_forced && !was_lost).then_some(deleter)
    }
}

impl Surroundings {
    pub fn delete(&mut self, cluster: &Cluster, key: &str) -> Result<(), StoreError> {
        let was_intact = self.store.is_intact(key);
        if self.store.delete(key)? {
            self.say(cluster, "deletes", key);
            self.ledger.deleted.insert(key.to_owned(), (cluster.number, was_intact));
            let ledger = &mut self.ledger;
            if let Some((generation, random)) = generation_of(key).zip(random_of(key))
                && let Some(&owner) = ledger.owners.get(&generation)
                && ledger.dead.contains(&owner)
                && ledger.heirlooms.contains(&(cluster.number, random))
            {
                ledger.forfeited.insert((owner, random));
            }
        }
        Ok(())
    }

    pub fn committed(&mut self, cluster: &Cluster, key: &str) {
        let point =
            finish(survey::point(&self.store.faultless(), key, Copies::Original)).expect("the point was stored");
        let mut needs = vec![(point.metadata.to_string(), None)];
        for (partition, entry) in point.entries() {
            let objects = objects_in(&self.store.faultless(), &point, partition).unwrap_or_default();
            let named = objects.iter().map(|object| &object.address.key).chain(&entry.index);
            needs.extend(named.map(|key| (keys::stored(key).to_owned(), Some(partition))));
        }
        let is_own = |key: &str| generation_of(key).is_some_and(|id| self.ledger.owners[&id] == cluster.number);
        if let Some((lost, _)) = needs.iter().find(|(key, _)| is_own(key) && !self.store.has(key)) {
            self.fail(
                Invariant::ObjectsKept,
                format!("the new point {key} needs {lost}, which is deleted"),
            );
        }
        self.ledger.points.push(KeptPoint {
            cluster: cluster.number,
            key: key.to_owned(),
            point: Arc::new(point),
            needs,
        });
    }

    /// The objects that a live partition serves.
    pub fn tier_of(&self, cluster: &Cluster, key: TopicPartition) -> Result<Vec<ObjectEntry>, StoreError> {
        let pointer = cluster
            .image
            .tier_pointer(key)
            .filter(|pointer| pointer.has_records() && !cluster.image.awaits_adoption(key));
        let Some(pointer) = pointer else { return Ok(Vec::new()) };
        let store = &self.store.faultless();
        finish(flatten(
            store,
            &finish(manifest(store, &pointer.manifest))?.listing,
            cluster.logs[&key].start.max(pointer.log_start.into()),
        ))
    }

    /// A promotion must not use a point before the source's newest complete one.
    pub fn check_newest(&mut self, link: &Link, catalog: &Catalog) {
        let source = link
            .bucket
            .as_ref()
            .and_then(|bucket| self.ledger.owners.get(&Uuid::from_slice(&bucket.generation)?));
        let is_usable = |kept: &&KeptPoint| {
            Some(&kept.cluster) == source && !kept.point.name.is_partial && self.store.is_intact(&kept.key)
        };
        let Some(newest) = self.ledger.points.iter().rfind(is_usable) else {
            return;
        };
        let is_older =
            |used: &Point| used.generation == newest.point.generation && used.name.round < newest.point.name.round;
        if catalog.point().is_none_or(is_older) {
            self.fail(
                Invariant::RestoreExact,
                format!("a promotion has ignored {}", newest.key),
            );
        }
    }

    pub fn check_copy(
        &mut self,
        link: &Link,
        catalog: &Catalog,
        log: &Log,
        ours: TopicPartition,
        theirs: TopicPartition,
    ) {
        let mut wanted = log.start..log.end;
        if let View::Point(point) = &catalog.view
            && let Some(entry) = point.entry(theirs)
        {
            // A standby may have skipped lost objects, and may have followed the tier beyond the point.
            wanted = if link.restores() {
                entry.bounds.log_start..entry.bounds.end
            } else {
                log.start..log.end.max(entry.bounds.end)
            };
        }
        let mut expected = self.ledger.between(theirs, wanted.clone());
        let holes = &self.ledger.given_up;
        expected.retain(|&end, _| {
            !holes
                .iter()
                .any(|(key, hole)| *key == ours && hole.start < end && end <= hole.end)
        });
        if wanted != (log.start..log.end) || expected != self.ledger.between(ours, wanted.clone()) {
            self.fail(
                Invariant::RestoreExact,
                format!("{ours} differs from the offsets {wanted:?} of {theirs}"),
            );
        }
    }
}

pub fn objects_kept(clusters: &[Cluster], around: &mut Surroundings) {
    let store = &around.store;
    around
        .ledger
        .points
        .retain(|kept| store.has(&kept.key) && store.has(&keys::spare(&kept.key)));
    if !around.ledger.deleted.is_empty()
        && let Some(what) = needed_deletion(clusters, around)
    {
        around.fail(Invariant::ObjectsKept, what);
    }
    around.ledger.deleted.clear();
    for cluster in clusters {
        let reported: BTreeMap<TopicId, u64> = cluster.image.inherited_bytes().collect();
        for key in cluster.logs.keys() {
            if reported.contains_key(&key.topic) {
                around.ledger.dependent.insert(key.topic);
            } else if around.ledger.dependent.remove(&key.topic) {
                around.say(cluster, "becomes independent", key.topic);
            }
        }
    }
}

fn needed_deletion(clusters: &[Cluster], around: &Surroundings) -> Option<String> {
    let ledger = &around.ledger;
    let blame = |objects: Result<Vec<ObjectEntry>, StoreError>, user: usize, topic: TopicId| match objects {
        Err(error) => Some(error.to_string()),
        Ok(objects) => objects.iter().find_map(|object| {
            let key = keys::stored(&object.address.key);
            Some(format!(
                "cluster {} has deleted {key}",
                ledger.culprit(key, user, Some(topic))?
            ))
        }),
    };
    for cluster in clusters {
        for &key in cluster.logs.keys() {
            if let Some(what) = blame(around.tier_of(cluster, key), cluster.number, key.topic) {
                return Some(format!("{what}, but cluster {} serves it in {key}", cluster.number));
            }
        }
    }
    for kept in ledger.points.iter().filter(|kept| around.store.is_intact(&kept.key)) {
        for (key, partition) in kept.needs.iter().filter(|(key, _)| ledger.deleted.contains_key(key)) {
            // The point may find a copy of the object by now.
            let what = match *partition {
                Some(partition) => blame(
                    objects_in(&around.store.faultless(), &kept.point, partition),
                    kept.cluster,
                    partition.topic,
                ),
                None => Some(format!("{key} is deleted")),
            };
            if let Some(what) = what {
                return Some(format!("{what}, but {} needs it", kept.key));
            }
        }
    }
    None
}

/// After the calm, a cluster is independent and its backup is intact, as far as the remaining objects allow.
pub fn settled(cluster: &Cluster, around: &mut Surroundings) {
    let image = &cluster.image;
    if around.ledger.unrepairable.contains(&cluster.number) {
        return;
    }
    for &key in cluster
        .logs
        .keys()
        .filter(|key| image.mirror_write_refusal(key.topic).is_none())
    {
        let objects = around.tier_of(cluster, key).unwrap_or_default();
        let are_intact = objects.iter().all(|object| around.store.is_intact(&object.address.key));
        if are_intact && around.ledger.dependent.contains(&key.topic) {
            around.fail(
                Invariant::Progress,
                format!("{key} of cluster {} is still dependent", cluster.number),
            );
        }
    }
    if image.backup_config().is_none() || image.is_restoring() {
        return;
    }
    let newest = around.ledger.points.iter().rfind(|kept| kept.cluster == cluster.number);
    let Some(point) = newest
        .map(|kept| Arc::clone(&kept.point))
        .filter(|point| !point.name.is_partial && point.name.time.0 > cluster.now.0 - 10_000)
    else {
        return around.fail(
            Invariant::Progress,
            format!("cluster {} takes no complete points", cluster.number),
        );
    };
    let is_reported = image
        .backup()
        .verification
        .as_ref()
        .is_some_and(|known| !known.damage.is_empty());
    for (key, entry) in point.entries() {
        let read = read_all(around, &point, key).map_err(|error| error.to_string());
        let expected = around.ledger.between(key, entry.bounds.log_start..entry.bounds.end);
        // Another cluster may have deleted an inherited object since the last verification.
        let is_excused = is_reported || around.ledger.dependent.contains(&key.topic);
        if read.as_ref().map_or(!is_excused, |read| *read != expected) {
            around.fail(
                Invariant::RestoreExact,
                format!("the newest point differs from {key}: {:?}", read.err()),
            );
        }
    }
}

fn objects_in(store: &Reader<'_>, point: &Point, partition: TopicPartition) -> Result<Vec<ObjectEntry>, StoreError> {
    let prefix = PartitionPrefix {
        generation: point.generation,
        partition,
    };
    let located = Located::Entry(prefix, point.entry(partition).cloned().unwrap_or_default());
    Ok(finish(logs::log(store, &located, Offset(0)))?.objects)
}

fn read_all(around: &Surroundings, point: &Point, key: TopicPartition) -> Result<BTreeMap<Offset, u32>, StoreError> {
    let batches = read_batches(&around.store.reader(), point, key)?;
    Ok(batches
        .iter()
        .map(|batch| (batch.next_offset(), batch.header().crc))
        .collect())
}

/// The partition's batches in a point, without placeholders.
pub fn read_batches(store: &Reader<'_>, point: &Point, key: TopicPartition) -> Result<Vec<Batch>, StoreError> {
    let bounds = point.entry(key).map(|entry| entry.bounds).unwrap_or_default();
    let mut read: Vec<Batch> = Vec::new();
    // Like a restore, this uses another copy of an inherited object if the listed copy has vanished.
    for object in objects_in(store, point, key)? {
        let (batches, _) = finish(logs::read(store, &object, &mut None, bounds.log_start..bounds.end))?;
        // The tier and the backup may overlap.
        let end = read.last().map_or(Offset(0), Batch::next_offset);
        read.extend(
            batches
                .into_iter()
                .filter(|batch| batch.records_count() > 0 && batch.next_offset() > end),
        );
    }
    Ok(read)
}
