//! Moves mirrored group offsets past the markers that sealing appends. An idle group would otherwise keep a lag, which
//! autoscalers take for work. The log itself shows that only markers are passed, so no record is ever skipped.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use klamm_client::{Cluster, TopicPartition};
use klamm_metadata::Image;
use klamm_mirroring::promotion::past_markers;
use klamm_types::{Offset, PartitionId, TopicId};

use super::cluster::{CONCURRENCY, Peer};
use super::error::Error;
use super::groups::{self, Names, Pass};

/// A group that has read everything may still be a few of the source's transaction markers behind.
const SOURCE_MARKERS_MAX: i64 = 16;
const FETCH_BYTES_MAX: i32 = 16 << 10;

/// A failing group or partition does not stop the others. The step can be repeated.
pub(crate) async fn skip(local: &Peer, image: &Image, promoted: &BTreeSet<TopicId>) -> Result<(), Error> {
    let ends = copied_ends(image, promoted);
    let topics: &BTreeSet<String> = &ends.keys().map(|key| key.topic.to_string()).collect();
    let cluster = &local.metadata(&Vec::from_iter(topics.clone())).await?;
    let mut names = Names::default();
    let mut outcome = groups::list(local, cluster, &mut names).await;
    let reads = stream::iter(names.consumer)
        .map(|name| async move { (groups::read(local, &name, topics, Pass::Periodic).await, name) });
    let (mut idle, mut positions) = (Vec::new(), BTreeSet::new());
    for (offsets, name) in reads.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await {
        let mut offsets = offsets.map_err(|error| outcome = Err(error)).unwrap_or_default();
        offsets.retain(|key, committed| {
            let behind = ends.get(key).map(|end| end.0 - committed.offset.0);
            behind.is_some_and(|behind| (0..=SOURCE_MARKERS_MAX).contains(&behind))
        });
        positions.extend(offsets.iter().map(|(key, committed)| (key.clone(), committed.offset)));
        idle.push((name, offsets));
    }
    let walks = stream::iter(positions).map(|at| async move { (walk(local, cluster, &at.0, at.1).await, at) });
    let mut targets = BTreeMap::new();
    for (target, at) in walks.buffer_unordered(CONCURRENCY).collect::<Vec<_>>().await {
        match target {
            Ok(target) => targets.extend((target > ends[&at.0]).then_some((at, target))),
            // Retention may have removed the offset.
            Err(error) if error.is_lasting() => {}
            Err(error) => outcome = Err(error),
        }
    }
    for (_, offsets) in &mut idle {
        offsets.retain(|key, committed| {
            let target = targets.get(&(key.clone(), committed.offset));
            target.inspect(|&&target| committed.offset = target).is_some()
        });
    }
    // The coordinator refuses the commit if the group has had members here, or has committed the partition itself.
    let commits = stream::iter(idle).map(|(name, offsets)| async move { groups::commit(local, &name, offsets).await });
    let commits: Vec<_> = commits.buffer_unordered(CONCURRENCY).collect().await;
    commits.into_iter().try_for_each(|commit| commit.map(drop)).and(outcome)
}

fn copied_ends(image: &Image, promoted: &BTreeSet<TopicId>) -> BTreeMap<TopicPartition, Offset> {
    let mut ends = BTreeMap::new();
    for topic in promoted.iter().filter_map(|&id| image.mirrored_topic(id)) {
        let count = image.topic(topic.id).map_or(0, |topic| topic.partitions.len());
        for index in (0..).take(count) {
            let seal = topic.partition(PartitionId(index)).seal.as_ref();
            let key = TopicPartition::new(topic.name.clone(), index);
            ends.extend(seal.map(|seal| (key, Offset(seal.copied_end_offset))));
        }
    }
    ends
}

/// The offset of the next record, or the high watermark.
async fn walk(local: &Peer, cluster: &Cluster, key: &TopicPartition, mut offset: Offset) -> Result<Offset, Error> {
    loop {
        let batches = local.batches(cluster, key, offset, FETCH_BYTES_MAX).await?;
        match past_markers(offset, &batches) {
            next if next == offset => return Ok(offset),
            next => offset = next,
        }
    }
}
