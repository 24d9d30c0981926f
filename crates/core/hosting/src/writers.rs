//! A broker's part in keeping a second writer out of the bucket. `decide/writers.rs` in `klamm-metadata` has the verdicts.
//!
//! ```text
//! list the bucket ──► ask the quorum, for a stamp or about a surprise ──► store the marks ──► write ··· delete
//! ```
//!
//! A process inspects the bucket before its first write, and then once per heartbeat. It deletes only after a recent
//! inspection, and only once a running original has had the time to store another stamp.

use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::decide::is_issued;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::{BucketConflict, BucketWriters, WriterStamp};
use klamm_metadata_records::requests::{BucketFindings, FoundTierObject};
use klamm_tiering::survey::{self, Objects, PAGE_KEYS, StoreError};
use klamm_tiering::{Address, Encoded, KeyName, Mark, PartitionPrefix, TieredEnds, keys};
use klamm_types::{Moment, NodeId, PartitionId, TopicPartition, Uuid};

/// A new process waits this many heartbeats before its first deletion.
const SETTLING_HEARTBEATS: u32 = 2;
/// A running original removes a stale copy's mark. The copy repeats the mark once the original is silent for this long.
const SILENT_HEARTBEATS: u32 = 5;
/// One object is enough evidence, but some of the surprises may only be news to this broker.
const REPORTED_OBJECTS_MAX: usize = 1000;

/// What one process knows about its right to use a generation.
#[derive(Clone, Debug)]
pub struct Guard {
    pub generation: Uuid,
    pub conflict: Option<BucketConflict>,
    writer: u64,
    heartbeat: Duration,
    admitted_at: Option<Moment>,
    /// When the last complete inspection began.
    inspected_at: Option<Moment>,
    inspections: usize,
    /// For a stale cluster: the newest stamp and round in the bucket, and since when they are the newest.
    last_news: Option<(Option<Mark>, u64, Moment)>,
}

/// What a broker has seen in the bucket.
#[derive(Clone, Debug)]
pub struct Inspection {
    began: Moment,
    marks: Vec<Mark>,
    round: u64,
    objects: Vec<FoundTierObject>,
}

/// The requests that end an inspection.
#[derive(Debug, Default)]
pub struct Chores {
    pub puts: Vec<Encoded>,
    /// These deletions may fail.
    pub deletions: Vec<String>,
    pub has_seen_stale_copy: bool,
}

/// Whether the cluster has anything to write or to delete in its bucket.
pub fn uses_bucket(image: &Image) -> bool {
    let has_backups = image.backup_config().is_some() || image.backup().newest.is_some();
    has_backups || image.tiered_topics().next().is_some() || image.tier_purges().len() > 0
}

/// The keys that follow a partition's committed manifest: one page of them, and one page of unknown leader epochs.
pub async fn later_keys(
    store: &dyn Objects,
    image: &Image,
    prefix: PartitionPrefix,
) -> Result<Vec<String>, StoreError> {
    let (folder, key) = (prefix.to_string(), prefix.partition);
    let manifest = image.tier_pointer(key).map(|pointer| pointer.manifest.to_string());
    let after = manifest.filter(|manifest| manifest.starts_with(&folder));
    let mut listed = store.list(Address::own(folder.as_str()), after).await?;
    if let Some(state) = image
        .partition(key.topic, key.partition)
        .filter(|_| listed.len() >= PAGE_KEYS)
    {
        let after = format!("{folder}{:010}", state.leader_epoch.0.saturating_add(1));
        listed.extend(store.list(Address::own(folder), Some(after)).await?);
    }
    Ok(listed.into_iter().map(|object| object.key).collect())
}

/// The newest of one partition's keys, as far as the image does not explain them.
pub fn surprises(image: &Image, listed: &[String]) -> Vec<FoundTierObject> {
    let all = listed.iter().map(String::as_str);
    let last = all.clone().filter(|key| KeyName::parse(key).is_some()).max();
    let own = image.generation().map(|own| own.id);
    let describe = |key: &str| {
        let prefix = PartitionPrefix::of(key).filter(|prefix| Some(prefix.generation) == own)?;
        let name = KeyName::parse(key)?;
        Some(FoundTierObject {
            key: key.to_owned(),
            topic_id: id_bytes(prefix.partition.topic.as_bytes()),
            partition: prefix.partition.partition.0,
            leader_epoch: name.epoch().0,
            revision: if let KeyName::Manifest { sequence, .. } = name {
                sequence
            } else {
                0
            },
        })
    };
    let newest = keys::newest_manifest(all).into_iter().chain(last);
    newest
        .filter_map(describe)
        .filter(|object| image.is_unissued(object))
        .collect()
}

fn tiered_partitions(image: &Image) -> impl Iterator<Item = (TopicPartition, &[NodeId])> {
    let topics = image
        .tiered_topics()
        .filter_map(|name| image.topic(*image.topic_ids().get(name)?));
    topics.flat_map(|topic| {
        let numbered = (0..).map(PartitionId).zip(&topic.partitions);
        numbered.map(|(partition, state)| {
            (
                TopicPartition {
                    topic: topic.id,
                    partition,
                },
                &state.replicas[..],
            )
        })
    })
}

fn tiered_ends(image: &Image) -> TieredEnds {
    let ends = tiered_partitions(image).filter_map(|(key, _)| {
        let pointer = image.tier_pointer(key)?;
        (pointer.has_records() && !image.awaits_adoption(key)).then_some((key, pointer.tiered_end))
    });
    TieredEnds(ends.collect())
}

fn stamp_of(mark: &Mark) -> Option<WriterStamp> {
    match *mark {
        Mark::Stamp { number, writer } => Some(WriterStamp { writer, number }),
        _ => None,
    }
}

impl Guard {
    pub fn new(generation: Uuid, heartbeat: Duration, random: u64) -> Guard {
        Guard {
            generation,
            conflict: None,
            writer: random,
            heartbeat,
            admitted_at: None,
            inspected_at: None,
            inspections: 0,
            last_news: None,
        }
    }

    pub fn is_admitted(&self) -> bool {
        self.admitted_at.is_some()
    }

    /// The reply of the quorum may be newer than the image, and the other way round.
    pub fn conflict<'a>(&'a self, image: &'a Image) -> Option<&'a BucketConflict> {
        let known = image.bucket_conflict().into_iter().chain(&self.conflict);
        known.max_by_key(|conflict| conflict.is_stale)
    }

    pub fn may_write(&self, image: &Image) -> bool {
        self.is_admitted() && self.conflict(image).is_none_or(|conflict| !conflict.is_stale)
    }

    pub fn may_delete(&self, image: &Image, now: Moment) -> bool {
        let margin = self.heartbeat * SETTLING_HEARTBEATS;
        let times = self.admitted_at.zip(self.inspected_at);
        let is_current = times.is_some_and(|(admitted, last)| last >= admitted + margin && now <= last + margin);
        is_current && self.conflict(image).is_none()
    }

    /// The folders for [`later_keys`]: those of all the broker's replicas at first, and then one at a time.
    pub fn folders(&self, image: &Image, broker: NodeId) -> Vec<PartitionPrefix> {
        let hosted = tiered_partitions(image).filter(|(_, replicas)| replicas.contains(&broker));
        let generation = self.generation;
        let all = Vec::from_iter(hosted.map(|(partition, _)| PartitionPrefix { generation, partition }));
        if self.conflict(image).is_some() || all.is_empty() {
            Vec::new()
        } else if self.is_admitted() {
            vec![all[self.inspections % all.len()]]
        } else {
            all
        }
    }

    /// Lists the marks, and the restore points of later rounds. `objects` are the [`surprises`].
    pub async fn inspect(
        &self,
        store: &dyn Objects,
        image: &Image,
        mut objects: Vec<FoundTierObject>,
        now: Moment,
    ) -> Result<Inspection, StoreError> {
        let folder = keys::points_prefix(self.generation);
        let after = format!("{folder}{:020}", image.backup().round.saturating_add(1));
        let points = survey::list(store, Address::own(folder.as_str()), Some(after)).await?;
        let round_of = |key: &str| key.strip_prefix(&folder)?.split_once('-')?.0.parse::<u64>().ok();
        objects.truncate(REPORTED_OBJECTS_MAX);
        Ok(Inspection {
            began: now,
            marks: survey::marks(store, self.generation).await?.into_keys().collect(),
            round: points
                .iter()
                .filter_map(|point| round_of(&point.key))
                .max()
                .unwrap_or(0),
            objects,
        })
    }

    /// The report for the quorum; `None` if the image explains the inspection, and no stamp is due.
    pub fn findings(&self, image: &Image, broker: NodeId, seen: &Inspection) -> Option<BucketFindings> {
        let has = |wanted: fn(&Mark) -> bool| seen.marks.iter().any(wanted);
        let is_due = image.issues_stamps() && (!self.is_admitted() || image.sweep_broker() == Some(broker));
        let found = BucketFindings {
            generation: id_bytes(&self.generation.0),
            stamps: seen.marks.iter().filter_map(stamp_of).collect(),
            round: seen.round,
            objects: seen.objects.clone(),
            has_rival: has(|mark| matches!(mark, Mark::Shared { .. } | Mark::Successor(_) | Mark::ParentRuns)),
            is_reclaimed: seen.marks.contains(&Mark::Reclaimed),
            has_written: self.is_admitted(),
            stamp_for: is_due.then_some(self.writer),
        };
        // The mark of a stale copy may come from this very cluster.
        let is_news = self.conflict.is_some() || has(|mark| matches!(mark, Mark::Stale { .. }));
        let must_ask = (is_news && image.bucket_conflict().is_none()) || image.new_bucket_conflict(&found).is_some();
        (is_due || must_ask).then_some(found)
    }

    /// `writers` come from the quorum's reply, or from the image if there was nothing to ask.
    pub fn chores(&mut self, image: &Image, seen: &Inspection, writers: &BucketWriters) -> Chores {
        self.conflict.clone_from(&writers.conflict);
        let (generation, mut chores) = (self.generation, Chores::default());
        if let Some(conflict) = &writers.conflict {
            let common_round = conflict.common_round;
            if conflict.is_stale {
                let mark = Mark::Stale { common_round };
                let is_due = self.is_original_silent(seen) && !seen.marks.contains(&mark);
                chores.puts.extend(is_due.then(|| mark.object(generation)));
                return chores;
            }
            chores.puts.push(Mark::Shared { common_round }.object(generation));
        }
        if let Some(parent) = image
            .generation()
            .and_then(|own| own.parent())
            .filter(|_| !self.is_admitted())
        {
            chores.puts.push(Mark::Successor(generation).object(parent));
        }
        let own = writers.latest.iter().find(|stamp| stamp.writer == self.writer);
        let own = own.map(|&WriterStamp { writer, number }| Mark::Stamp { number, writer });
        if let Some(stamp) = own.filter(|stamp| !seen.marks.contains(stamp)) {
            chores
                .puts
                .push((stamp.key(generation).into(), tiered_ends(image).encode()));
        }
        for mark in &seen.marks {
            match *mark {
                Mark::Successor(successor) => chores.puts.push(Mark::ParentRuns.object(successor)),
                Mark::Stale { .. } if writers.conflict.is_none() => {
                    chores.has_seen_stale_copy = true;
                    chores.deletions.push(mark.key(generation));
                }
                Mark::Stamp { number, writer } if is_issued(writers, &WriterStamp { writer, number }) => {
                    // The last listed stamp stays, so that a concurrent listing cannot miss the writer.
                    let mut stamps = seen.marks.iter().filter_map(stamp_of);
                    let is_replaced = stamps
                        .any(|later| later.number > number && (later.writer == writer || number <= writers.forgotten));
                    chores.deletions.extend(is_replaced.then(|| mark.key(generation)));
                }
                _ => {}
            }
        }
        chores
    }

    fn is_original_silent(&self, seen: &Inspection) -> bool {
        self.last_news.is_none_or(|(stamp, round, since)| {
            (stamp, round) == seen.news() && seen.began >= since + self.heartbeat * SILENT_HEARTBEATS
        })
    }

    /// Ends an inspection whose marks are stored.
    pub fn finish(&mut self, seen: &Inspection, now: Moment) {
        self.inspections += 1;
        self.inspected_at = Some(seen.began);
        if self.conflict.as_ref().is_none_or(|conflict| !conflict.is_stale) {
            self.admitted_at.get_or_insert(now);
        } else if self
            .last_news
            .is_none_or(|(stamp, round, _)| (stamp, round) != seen.news())
        {
            let (stamp, round) = seen.news();
            self.last_news = Some((stamp, round, now));
        }
    }
}

impl Inspection {
    fn news(&self) -> (Option<Mark>, u64) {
        (self.marks.iter().copied().rfind(|mark| mark.is_stamp()), self.round)
    }
}
