//! Finds the clusters in a bucket, and their restore points.
//!
//! Only the age of its heartbeat shows that a cluster is gone, because a running cluster may take no restore points.

use std::ops::Range;

use klamm_metadata::Image;
use klamm_metadata::mirror::MirrorBucket;
use klamm_metadata_records::requests::BucketStep;
use klamm_tiering::survey::{Objects, StoreError, found, generations, list, load};
use klamm_tiering::{Address, KeyName, PartitionPrefix, Root, keys as tier_keys};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ClusterId, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use super::{Copies, catalog};
use crate::restore::takeover::Silence;
use crate::{PointName, Wanted, keys};

const UNOWNED_MAX: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FoundPoint {
    pub generation: Uuid,
    pub name: PointName,
}

/// Which restore points count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Points {
    Complete,
    AlsoPartial,
}

impl FoundPoint {
    pub fn key(&self) -> String {
        self.name.key(self.generation)
    }
}

pub async fn roots(store: &dyn Objects) -> Result<Vec<Root>, StoreError> {
    let mut roots = Vec::new();
    for generation in generations(store).await? {
        roots.extend(root(store, generation).await?);
    }
    Ok(roots)
}

/// `None` for a generation that has stored nothing. The heartbeat or a point stands in for a lost root.
pub async fn root(store: &dyn Objects, generation: Uuid) -> Result<Option<Root>, StoreError> {
    for key in [tier_keys::root(generation), tier_keys::heartbeat(generation)] {
        if let Ok(root) = found(load(store, &key, Root::BYTES_MAX, Root::decode).await)? {
            return Ok(Some(Root { generation, ..root }));
        }
    }
    let mut root = Root {
        generation,
        cluster_id: ClusterId(Uuid::ZERO),
        parent: None,
        created_at: Timestamp::NONE,
    };
    let Some(newest) = points(store, &[generation], Points::AlsoPartial, None).await?.pop() else {
        return Ok((!catalog::tiered_topics(store, &[generation]).await?.is_empty()).then_some(root));
    };
    if let Ok(point) = found(super::point(store, &newest.key(), Copies::Either).await)?
        && let Ok(image) = found(super::metadata(store, &point, Copies::Either).await)?
        && let Some((own, cluster_id)) = image.generation().zip(image.cluster_id())
    {
        root = Root {
            generation,
            cluster_id,
            parent: own.parent(),
            created_at: own.created_at,
        };
    }
    Ok(Some(root))
}

/// The points of a lineage that follow the one with the key `after`, oldest first.
pub async fn points(
    store: &dyn Objects,
    lineage: &[Uuid],
    which: Points,
    after: Option<&str>,
) -> Result<Vec<FoundPoint>, StoreError> {
    let mut all = Vec::new();
    for &generation in lineage {
        let after = after.filter(|key| tier_keys::generation_of(key) == Some(generation));
        let listed = list(store, Address::own(keys::points(generation)), after.map(keys::spare)).await?;
        let names = PointName::all(listed.iter().map(|object| object.key.as_str()))
            .into_iter()
            .rev();
        let names = names.filter(|name| !name.is_partial || which == Points::AlsoPartial);
        all.extend(names.map(|name| FoundPoint { generation, name }));
        if after.is_some() {
            break;
        }
    }
    all.reverse();
    Ok(all)
}

pub async fn choose_point(
    store: &dyn Objects,
    lineage: &[Uuid],
    which: Points,
    wanted: Wanted,
) -> Result<Option<FoundPoint>, StoreError> {
    let all = points(store, lineage, which, None).await?;
    let names = Vec::from_iter(all.iter().map(|point| point.name));
    Ok(wanted.choose(&names).map(|number| all[number]))
}

/// The step that moves an attached bucket to the newest point. The link may have begun before the source's first point.
pub async fn next_step(
    store: &dyn Objects,
    lineage: &[Uuid],
    link: &MirrorBucket,
) -> Result<Option<BucketStep>, StoreError> {
    let newest = points(store, lineage, Points::Complete, Some(&link.point)).await?.pop();
    let is_ignored = |point: &FoundPoint| is_planted(Bug::OrderPointsByTime) && point.name.time.0 < link.point_time_ms;
    Ok(newest.filter(|point| !is_ignored(point)).map(|point| BucketStep {
        point: point.key(),
        point_time_ms: point.name.time.0,
        former_point: Some(link.point.clone()),
        ..BucketStep::default()
    }))
}

/// The age of a generation's heartbeat; `None` if it is lost. `now` MUST come from the store's clock.
pub async fn silence(store: &dyn Objects, generation: Uuid, now: Timestamp) -> Result<Option<Silence>, StoreError> {
    let key = tier_keys::heartbeat(generation);
    let written_at = modified(store, &key).await?;
    let interval = found(load(store, &key, Root::BYTES_MAX, Root::heartbeat_interval).await)?;
    Ok(written_at
        .zip(interval.ok())
        .map(|(at, interval)| Silence::between(at, now, interval)))
}

/// When an object in a small folder was written, by the store's clock.
pub async fn modified(store: &dyn Objects, key: &str) -> Result<Option<Timestamp>, StoreError> {
    let folder = key.trim_end_matches(|letter| letter != '/');
    let listed = list(store, Address::own(folder), None).await?;
    Ok(listed
        .iter()
        .find(|object| object.key == key)
        .map(|object| object.modified))
}

/// Describes the objects of this cluster that a quorum recovery has left without an owner.
pub async fn unowned(store: &dyn Objects, image: &Image) -> Result<Vec<String>, StoreError> {
    let own = image.own_generations();
    let mut lines = Vec::new();
    for Root {
        generation, cluster_id, ..
    } in roots(store).await?
    {
        let is_other = image.cluster_id() != Some(cluster_id) || image.bucket_origin(generation).is_some();
        if is_other || own.first() == Some(&generation) {
            continue;
        }
        for topic in catalog::tiered_topics(store, &[generation]).await? {
            let id = topic.listed.id;
            let known = image.topic(id);
            let count = known.map_or(0, |known| known.partitions.len());
            let is_tiered = known.is_some_and(|known| image.is_tiered(&known.name));
            let unserved = if is_tiered { count } else { 0 }..topic.listed.partitions;
            let Some(first) = first_with_records(store, image, (generation, id), unserved.clone()).await? else {
                continue;
            };
            let remedy = if known.is_some() && image.has_recovery_hold() {
                let grow = (count < unserved.end).then(|| format!("increase the partitions to {}", unserved.end));
                let enable = (!is_tiered).then(|| "set remote.storage.enable=true".to_owned());
                let steps = Vec::from_iter(grow.into_iter().chain(enable));
                format!("{} before you release the hold", steps.join(" and "))
            } else {
                let name = &topic.listed.name;
                format!("`klamm backup restore {name} --as NAME --generation={generation} --tiered` brings them back")
            };
            // An operator may delete the named folder, so that folder must contain no served partition.
            let folder = if is_tiered {
                first.to_string()
            } else {
                tier_keys::topic_prefix(generation, id)
            };
            lines.push(format!(
                "{folder} has tiered records of {} that no topic serves; {remedy}",
                topic.listed.name
            ));
        }
        if !own.contains(&generation) {
            lines.push(format!(
                "{generation}/ has this cluster's id, but the metadata do not know it, so its objects never expire"
            ));
        }
    }
    lines.truncate(UNOWNED_MAX);
    Ok(lines)
}

/// The folder of one of these partitions that has a data object or a manifest that no waiting purge includes.
async fn first_with_records(
    store: &dyn Objects,
    image: &Image,
    (generation, topic): (Uuid, TopicId),
    partitions: Range<usize>,
) -> Result<Option<PartitionPrefix>, StoreError> {
    let purge = image.tier_purge(topic);
    if partitions.is_empty() || purge.is_some_and(|purge| purge.is_topic_gone()) {
        return Ok(None);
    }
    let folders = store.folders(tier_keys::topic_prefix(generation, topic)).await?;
    let numbers = folders.iter().filter_map(|name| name.parse::<u16>().ok());
    for number in Vec::from_iter(numbers.filter(|&number| partitions.contains(&number.into()))) {
        let partition = PartitionId(number.into());
        let prefix = PartitionPrefix {
            generation,
            partition: TopicPartition { topic, partition },
        };
        let listed = list(store, Address::own(prefix.to_string()), None).await?;
        let is_kept = |epoch| purge.is_none_or(|purge| !purge.covers(partition, epoch));
        let mut names = listed.iter().filter_map(|object| KeyName::parse(&object.key));
        // A manifest may list inherited objects.
        if names.any(|name| matches!(name, KeyName::Data { .. } | KeyName::Manifest { .. }) && is_kept(name.epoch())) {
            return Ok(Some(prefix));
        }
    }
    Ok(None)
}
