//! Reads the groups of a restore point, and sets their offsets in this cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_client::{CommittedOffset, TopicPartition};
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata::mirror::MirroredTopic;
use klamm_mirroring::omission::{Kind, Omission, Weight};
use klamm_restore_points::Point;
use klamm_restore_points::restore::copy::{Copying, OnLoss, Step};
use klamm_restore_points::restore::groups::{Groups, Position, Replay};
use klamm_restore_points::survey::logs::{self, Located};
use klamm_tiering::PartitionPrefix;
use klamm_tiering::survey::{Objects, StoreError, found};
use klamm_types::{LeaderEpoch, Offset};

use super::task::Task;
use crate::link::cluster::{CONCURRENCY, Peer};
use crate::link::error::Error;
use crate::link::groups::commit;
use crate::source::describe;

/// Each replay holds one download.
const REPLAYS_MAX: usize = 8;

/// A damaged partition of `__consumer_offsets` becomes an omission.
pub(super) async fn load(store: &dyn Objects, point: &Point) -> Result<Groups, StoreError> {
    let entries = point
        .entries()
        .filter(|(key, _)| point.topics[&key.topic].name == OFFSETS_TOPIC);
    let replays = Vec::from_iter(entries.map(|(partition, entry)| {
        let located = Located::Entry(
            PartitionPrefix {
                generation: point.generation,
                partition,
            },
            entry.clone(),
        );
        async move { (partition.partition, replay(store, &located).await) }
    }));
    let mut replays = stream::iter(replays).buffer_unordered(REPLAYS_MAX);
    let mut groups = Groups::default();
    while let Some((number, replayed)) = replays.next().await {
        match found(replayed)? {
            Ok(replay) => groups.add(replay, point),
            Err(cause) => groups
                .omitted
                .push(Kind::Group.missing(format!("offsets in {OFFSETS_TOPIC}-{number}"), cause)),
        }
    }
    Ok(groups)
}

/// A hole could hide a reset or an aborted commit, and so put a group ahead of its work.
async fn replay(store: &dyn Objects, located: &Located) -> Result<Replay, StoreError> {
    let mut copying = Copying::new(logs::log(store, located, Offset(0)).await?, Offset(0), OnLoss::Stop);
    let mut replay = Replay::default();
    while let Some(step) = copying.step() {
        match step {
            Step::Read(object, offsets) => match found(logs::read(store, &object, &mut None, offsets).await)? {
                Ok((batches, up_to)) => copying.read(batches, up_to),
                Err(problem) => copying.found_damage(problem),
            },
            Step::Salvage(object) => copying.salvaged(logs::salvage(store, &object).await?),
            Step::Append(batches, _) => {
                let applied = batches.iter().try_for_each(|batch| replay.apply(batch));
                applied.map_err(|error| StoreError::Lost(describe(&error)))?;
            }
            Step::GiveUp(_) | Step::Stop(_) => return Err(StoreError::Lost(copying.problem)),
        }
    }
    Ok(replay)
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
            None => Arc::new(load(&self.source.open().await?, point).await?),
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
