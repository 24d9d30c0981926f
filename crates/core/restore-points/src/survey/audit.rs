//! Finds the kept restore points that lack an object. The repair of a pack helps only later points.
//!
//! A day's points can name millions of objects, so an audit has a budget, which it spends on the newest points. Beyond
//! that budget, it looks only for the *suspects*: the objects that were found lost, now or in an earlier audit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::decide::DAMAGE_LINES_MAX;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::BrokenPoints;
use klamm_tiering::keys::generation_of;
use klamm_tiering::survey::{Objects, StoreError, found};
use klamm_types::{Offset, PartitionId, TopicId, TopicPartition};

use super::catalog::View;
use super::{Copies, Depth, logs};
use crate::Point;
use crate::damage::Damage;
use crate::keys::{self, ObjectId};

const READS_MAX: usize = 2000;
const SUSPECTS_MAX: usize = 2 * DAMAGE_LINES_MAX;
/// Of a larger object, only the footer is read, unless the object is a suspect.
const WHOLE_BYTES_MAX: u64 = 1 << 20;

#[derive(Debug, Default)]
pub struct Audit {
    /// Newest first.
    pub broken: Vec<BrokenPoints>,
    /// The size of each download since the caller has last emptied this list.
    pub downloads: Vec<u64>,
    /// One partition that uses each object.
    suspects: BTreeMap<ObjectId, TopicPartition>,
    /// The outcome for each data object, index and metadata object that has been read.
    checked: BTreeMap<Arc<str>, Option<BrokenPoints>>,
    reads: usize,
    is_in_broken_run: bool,
}

/// Whether an audit has found that the point with this key lacks an object.
pub fn is_broken(broken: &[BrokenPoints], key: &str) -> bool {
    broken
        .iter()
        .any(|run| (run.first.as_str()..=run.last.as_str()).contains(&key))
}

fn loss(problem: String) -> BrokenPoints {
    BrokenPoints {
        problem,
        ..BrokenPoints::default()
    }
}

impl Audit {
    pub fn new(earlier: &[BrokenPoints], damage: &Damage) -> Audit {
        let mut audit = Audit::default();
        earlier.iter().for_each(|run| audit.suspect_cause(run));
        for (&partition, ids) in &damage.lost {
            ids.iter().for_each(|&id| audit.suspect(id, partition));
        }
        audit
    }

    fn suspect(&mut self, id: ObjectId, partition: TopicPartition) {
        if self.suspects.len() < SUSPECTS_MAX {
            self.suspects.entry(id).or_insert(partition);
        }
    }

    fn suspect_cause(&mut self, run: &BrokenPoints) {
        if let Some(topic) = TopicId::from_slice(&run.topic_id) {
            self.suspect(
                ObjectId(run.object),
                TopicPartition {
                    topic,
                    partition: PartitionId(run.partition),
                },
            );
        }
    }

    fn has_budget(&self) -> bool {
        self.reads < READS_MAX
    }

    fn count(&mut self, bytes: u64) {
        self.reads += 1;
        self.downloads.push(bytes);
    }

    /// Checks the next point, from the newest to the oldest. `earlier` is the outcome of the last audit.
    pub async fn check(&mut self, store: &dyn Objects, key: &str, earlier: &[BrokenPoints]) -> Result<(), StoreError> {
        let is_wanted =
            self.has_budget() || !self.suspects.is_empty() || self.is_in_broken_run || is_broken(earlier, key);
        let lost = if is_wanted { self.point(store, key).await? } else { None };
        let continues = std::mem::replace(&mut self.is_in_broken_run, lost.is_some());
        let Some(lost) = lost else { return Ok(()) };
        self.suspect_cause(&lost);
        let is_full = self.broken.len() >= DAMAGE_LINES_MAX;
        match self
            .broken
            .last_mut()
            .filter(|run| generation_of(&run.first) == generation_of(key))
        {
            // Beyond the limit, the last run also covers intact points.
            Some(run) if is_full || (continues && run.object == lost.object) => key.clone_into(&mut run.first),
            _ => self.broken.push(BrokenPoints {
                first: key.to_owned(),
                last: key.to_owned(),
                ..lost
            }),
        }
        Ok(())
    }

    async fn point(&mut self, store: &dyn Objects, key: &str) -> Result<Option<BrokenPoints>, StoreError> {
        self.count(0);
        let point = match found(super::point(store, key, Copies::Either).await)? {
            Ok(point) => Arc::new(point),
            Err(problem) => return Ok(Some(loss(problem))),
        };
        if !self.checked.contains_key(&point.metadata) {
            self.count(0);
            let problem = found(super::metadata(store, &point, Copies::Either).await)?.err();
            self.checked.insert(Arc::clone(&point.metadata), problem.map(loss));
        }
        let mut lost = self.checked[&point.metadata].clone();
        let suspected = BTreeSet::from_iter(self.suspects.values().copied());
        let mut partitions = Vec::from_iter(
            point
                .entries()
                .filter_map(|(key, entry)| Some((key, entry.index.clone()?))),
        );
        partitions.sort_by_key(|(key, _)| !suspected.contains(key));
        for (partition, index) in partitions {
            if lost.is_some() || !(self.has_budget() || suspected.contains(&partition)) {
                break;
            }
            if !self.checked.contains_key(&index) {
                let outcome = self.partition(store, &point, partition, &index).await?;
                self.checked.insert(Arc::clone(&index), outcome);
            }
            lost.clone_from(&self.checked[&index]);
        }
        Ok(lost)
    }

    async fn partition(
        &mut self,
        store: &dyn Objects,
        point: &Arc<Point>,
        partition: TopicPartition,
        index: &str,
    ) -> Result<Option<BrokenPoints>, StoreError> {
        let lost = |key: &str, problem: String| BrokenPoints {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            object: keys::id_of(key).map_or(0, |id| id.0),
            ..loss(problem)
        };
        self.count(0);
        let located = logs::locate(store, &View::Point(Arc::clone(point)), partition).await?;
        let log = match found(logs::log(store, &located, Offset(0)).await)? {
            Ok(log) => log,
            Err(problem) => return Ok(Some(lost(index, problem))),
        };
        for (number, object) in log.objects.iter().enumerate() {
            let key = &object.address.key;
            let is_suspect = keys::id_of(key).is_some_and(|id| self.suspects.contains_key(&id));
            // A verification reads the live tier, so only a tier's oldest object is likely to be news.
            let is_wanted = is_suspect || (self.has_budget() && (number == 0 || number >= log.tiered));
            if is_wanted && !self.checked.contains_key(key) {
                let is_whole = is_suspect || object.size <= WHOLE_BYTES_MAX;
                self.count(if is_whole { object.size } else { 0 });
                let depth = if is_whole { Depth::Checksums } else { Depth::Footer };
                let problem = found(super::check_object(store, object, depth).await)?.err();
                self.checked
                    .insert(Arc::clone(key), problem.map(|problem| lost(key, problem)));
            }
            if let Some(Some(lost)) = self.checked.get(key) {
                return Ok(Some(lost.clone()));
            }
        }
        Ok(None)
    }
}
