//! Reads the groups of a restore point, and sets their offsets in this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_client::{CommittedOffset, TopicPartition};
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata::mirror::MirroredTopic;
use klamm_mirroring::omission::{Kind, Omission, Weight};
use klamm_restore_points::restore::groups::{Groups, Position, Replay, ReplayError};
use klamm_restore_points::{Entry, Point};
use klamm_types::{LeaderEpoch, Offset};

use super::Task;
use crate::bucket::{BucketError, Located, Source};
use crate::link::cluster::{CONCURRENCY, Peer};
use crate::link::error::Error;
use crate::link::groups::commit;
use crate::source::describe;

/// Each replay holds one download.
const REPLAYS_MAX: usize = 8;

/// A damaged partition of `__consumer_offsets` becomes an omission.
pub(super) async fn load(source: &Source, point: &Point) -> Result<Groups, BucketError> {
    let topic = point.topics.values().find(|topic| topic.name == OFFSETS_TOPIC);
    let entries = Vec::from_iter(
        topic
            .iter()
            .flat_map(|topic| topic.partitions.iter().cloned())
            .enumerate(),
    );
    let replays = stream::iter(entries).map(|(number, entry)| async move { (number, replay(source, entry).await) });
    let (mut replays, mut groups) = (replays.buffer_unordered(REPLAYS_MAX), Groups::default());
    while let Some((number, replayed)) = replays.next().await {
        let cause = match replayed {
            Ok(Ok(replay)) => {
                groups.add(replay, point);
                continue;
            }
            Ok(Err(error)) => describe(&error),
            Err(error) if error.is_loss() => describe(&error),
            Err(error) => return Err(error),
        };
        groups
            .omitted
            .push(Kind::Group.missing(format!("offsets in {OFFSETS_TOPIC}-{number}"), cause));
    }
    Ok(groups)
}

async fn replay(source: &Source, entry: Entry) -> Result<Result<Replay, ReplayError>, BucketError> {
    let (log, mut replay) = (source.log(&Located::Entry(entry), Offset(0)).await?, Replay::default());
    let (mut next, end) = (log.bounds.log_start, log.bounds.end);
    for object in &log.objects {
        let mut footer = None;
        while next < object.end.min(end) {
            let (batches, reached) = source.read((object, &mut footer), next, end).await?;
            if let Err(error) = batches.iter().try_for_each(|batch| replay.apply(batch)) {
                return Ok(Err(error));
            }
            next = reached;
        }
    }
    Ok(Ok(replay))
}

/// A group's positions in the chosen topics.
enum Offsets {
    Consumer(BTreeMap<TopicPartition, CommittedOffset>),
    Share(BTreeMap<TopicPartition, Offset>),
}

impl Task {
    /// Sets the offsets of all groups in these topics. Returns the omissions.
    pub(super) async fn commit_groups(&mut self, topics: &[Arc<MirroredTopic>]) -> Result<Vec<Omission>, Error> {
        let catalog = self.catalog.clone().ok_or(Error::NotReady)?;
        let Some(point) = catalog.point() else {
            return Ok(Vec::new());
        };
        let key = point.name.key(point.generation);
        let groups = match self.groups.take().filter(|(known, _)| *known == key) {
            Some((_, groups)) => groups,
            None => Arc::new(load(&self.source, point).await?),
        };
        // A damaged object may be repaired.
        if groups.omitted.iter().all(|item| item.weight != Weight::Missing) {
            self.groups = Some((key, Arc::clone(&groups)));
        }
        let (local, names) = (
            &self.links.local()?,
            BTreeSet::from_iter(topics.iter().map(|topic| &*topic.name)),
        );
        let commits = stream::iter(in_topics(&groups, &names)).map(|(group, offsets)| set(local, group, offsets));
        let refused: Vec<_> = commits.buffer_unordered(CONCURRENCY).try_collect().await?;
        Ok(refused
            .into_iter()
            .flatten()
            .chain(groups.omitted.iter().cloned())
            .collect())
    }
}

fn in_topics(groups: &Groups, topics: &BTreeSet<&str>) -> Vec<(String, Offsets)> {
    let key = |position: &Position| {
        let is_chosen = topics.contains(&*position.topic);
        is_chosen.then(|| TopicPartition::new(position.topic.as_str(), position.partition.0))
    };
    let committed = |position: &Position| CommittedOffset {
        offset: position.offset,
        leader_epoch: LeaderEpoch::NONE,
        metadata: position.metadata.clone(),
    };
    let mut all = Vec::new();
    for (group, positions) in &groups.consumer {
        let offsets = positions.iter().filter_map(|one| Some((key(one)?, committed(one))));
        all.push((group.clone(), Offsets::Consumer(offsets.collect())));
    }
    for (group, positions) in &groups.share {
        let starts = positions.iter().filter_map(|one| Some((key(one)?, one.offset)));
        all.push((group.clone(), Offsets::Share(starts.collect())));
    }
    all
}

async fn set(local: &Peer, group: String, offsets: Offsets) -> Result<Option<Omission>, Error> {
    let refusal = match offsets {
        Offsets::Consumer(offsets) => commit(local, &group, offsets).await,
        Offsets::Share(starts) if starts.is_empty() => Ok(None),
        Offsets::Share(starts) => {
            let codes = local
                .ask(local.client.admin().alter_share_group_offsets(&group, &starts))
                .await;
            codes.and_then(|codes| match codes.into_iter().next() {
                Some((key, code)) => Err(local.refused(format!("{key} in group {group}"), code)),
                None => Ok(None),
            })
        }
    };
    match refusal {
        Ok(reason) => Ok(reason.map(|reason| Kind::Group.missing(group, reason))),
        Err(error) if error.is_lasting() => Ok(Some(Kind::Group.missing(group, describe(&error)))),
        Err(error) => Err(error),
    }
}
