//! Reads the topics that a link to a bucket copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, TierSnapshot, TierSpan};
use klamm_metadata_records::id_bytes;
use klamm_mirroring::omission::Omission;
use klamm_tiering::survey::{Extent, Objects, StoreError, found, list, manifest};
use klamm_tiering::{Address, KeyName, Manifest, PartitionPrefix, TopicDescription, keys};
use klamm_types::{Offset, PartitionId, TopicId, TopicPartition, Uuid, validate_topic_name};

use super::logs::{self, Located};
use super::{CONCURRENCY, Copies};
use crate::Point;
use crate::restore::sources::{absent_partition, unknown_start};
use crate::restore::topics::{self, SourceTopic};

/// The folder of a partition with a higher number is ignored, and so is a higher count in a manifest.
const PARTITIONS_MAX: i32 = u16::MAX as i32 + 1;

/// The state of the source that a link copies.
#[derive(Clone, Debug)]
pub enum View {
    Point(Arc<Point>),
    /// The source has no backups, so each partition's newest manifest in these generations counts.
    Manifests(Vec<Uuid>),
}

/// A view with its topics.
#[derive(Debug)]
pub struct Catalog {
    pub view: View,
    /// The metadata of the restore point.
    pub image: Option<Arc<Image>>,
    /// A restore of one topic sees only that topic, under its new name.
    pub topics: Vec<SourceTopic>,
}

impl Catalog {
    /// The metadata of the `former` catalog are used again if they have not changed.
    pub async fn load(
        store: &dyn Objects,
        link: &Link,
        view: View,
        former: Option<&Catalog>,
    ) -> Result<Catalog, StoreError> {
        let (image, mut topics) = match &view {
            View::Point(point) => {
                let is_same = |former: &&Catalog| former.point().is_some_and(|old| old.metadata == point.metadata);
                let image = match former.filter(is_same).and_then(|former| former.image.clone()) {
                    Some(image) => image,
                    None => Arc::new(super::metadata(store, point, Copies::Either).await?),
                };
                (Some(Arc::clone(&image)), topics::of_point(point, &image))
            }
            View::Manifests(lineage) => (None, tiered_topics(store, lineage).await?),
        };
        if let Some((name, bucket)) = link.restored_topic().zip(link.bucket.as_ref()) {
            topics.retain(|topic| match &bucket.tier {
                Some(tier) => tier.topic_id[..] == topic.listed.id.as_bytes()[..],
                None => topic.listed.name == name,
            });
            for SourceTopic { listed, .. } in &mut topics {
                listed.name.clone_from(&bucket.new_name);
                listed.partitions = bucket
                    .tier
                    .as_ref()
                    .map_or(listed.partitions, |tier| tier.partitions.len());
            }
        }
        Ok(Catalog { view, image, topics })
    }

    pub fn point(&self) -> Option<&Point> {
        match &self.view {
            View::Point(point) => Some(point),
            View::Manifests(_) => None,
        }
    }

    pub fn topic(&self, id: TopicId) -> Option<&SourceTopic> {
        self.topics.iter().find(|topic| topic.listed.id == id)
    }

    /// The omissions of these topics' partitions that have no manifest. A restore point needs none.
    pub async fn tier_damage(&self, store: &dyn Objects, topics: &[&SourceTopic]) -> Result<Vec<Omission>, StoreError> {
        let mut omitted = Vec::new();
        for topic in topics.iter().filter(|_| self.point().is_none()) {
            let looks = stream::iter(topic.partitions()).map(|key| self.damage_in(store, topic, key));
            let damage: Vec<_> = looks.buffered(CONCURRENCY).try_collect().await?;
            omitted.extend(damage.into_iter().flatten());
        }
        Ok(omitted)
    }

    async fn damage_in(
        &self,
        store: &dyn Objects,
        topic: &SourceTopic,
        key: TopicPartition,
    ) -> Result<Option<Omission>, StoreError> {
        let name = format!("{}-{}", topic.listed.name, key.partition);
        Ok(match logs::locate(store, &self.view, key).await? {
            Located::Nowhere => Some(absent_partition(name)),
            Located::Unlisted(..) => {
                let bounds = found(logs::tier_bounds(store, &self.view, key).await)?;
                unknown_start(name, bounds.ok().flatten().unwrap_or_default().log_start)
            }
            _ => None,
        })
    }
}

pub async fn tiered_topics(store: &dyn Objects, lineage: &[Uuid]) -> Result<Vec<SourceTopic>, StoreError> {
    let mut ids = BTreeSet::new();
    for generation in lineage {
        let folders = store.folders(generation.to_string()).await?;
        ids.extend(folders.iter().filter_map(|name| name.parse::<TopicId>().ok()));
    }
    let mut by_name = BTreeMap::<String, Manifest>::new();
    for id in ids {
        // The objects of a deleted topic may outlast the creation of its namesake.
        if let Some(manifest) = describe(store, lineage, id).await?
            && by_name
                .get(&manifest.topic.name)
                .is_none_or(|other| other.written_at < manifest.written_at)
        {
            by_name.insert(manifest.topic.name.clone(), manifest);
        }
    }
    Ok(by_name.values().map(topics::of_manifest).collect())
}

/// The offsets that the tier has of a topic now.
pub async fn tier_snapshot(
    store: &dyn Objects,
    lineage: &[Uuid],
    topic: &SourceTopic,
) -> Result<TierSnapshot, StoreError> {
    let view = &View::Manifests(lineage.to_vec());
    let span = |key| async move {
        let bounds = found(logs::tier_bounds(store, view, key).await)?.ok().flatten();
        Ok::<_, StoreError>(TierSpan {
            start_offset: bounds.map_or(0, |bounds| bounds.log_start.0),
            end_offset: bounds.map_or(0, |bounds| bounds.end.0),
            absent: bounds.is_none(),
        })
    };
    let partitions = stream::iter(topic.partitions()).map(span).buffered(CONCURRENCY);
    Ok(TierSnapshot {
        topic_id: id_bytes(topic.listed.id.as_bytes()),
        partitions: partitions.try_collect().await?,
    })
}

pub fn name_without_manifest(topic: TopicId) -> String {
    format!("recovered-{topic}")
}

/// A manifest of the topic, with the highest known partition count. `None` if the topic is deleted. If all manifests
/// are lost, the topic is named after its id.
async fn describe(store: &dyn Objects, lineage: &[Uuid], topic: TopicId) -> Result<Option<Manifest>, StoreError> {
    let mut prefixes = Vec::new();
    for &generation in lineage {
        let mark = Address::own(keys::deleted_mark(generation, topic));
        if found(store.get(mark, Extent::Whole { bytes_max: 1024 }).await)?.is_ok() {
            return Ok(None);
        }
        let folders = store.folders(keys::topic_prefix(generation, topic)).await?;
        for number in folders.iter().filter_map(|name| name.parse::<u16>().ok()) {
            let partition = TopicPartition {
                topic,
                partition: PartitionId(number.into()),
            };
            prefixes.push(PartitionPrefix { generation, partition });
        }
    }
    let partition_count = prefixes
        .iter()
        .map(|prefix| prefix.partition.partition.0 + 1)
        .max()
        .unwrap_or(0);
    let mut nameless = None;
    for prefix in prefixes {
        for object in list(store, Address::own(prefix.to_string()), None)
            .await?
            .into_iter()
            .rev()
        {
            match KeyName::parse(&object.key) {
                Some(KeyName::Data { .. }) => nameless = Some(prefix.partition),
                Some(KeyName::Manifest { .. }) => {
                    let Ok(mut intact) = found(manifest(store, &object.key).await)? else {
                        continue;
                    };
                    intact.topic.partition_count = intact.topic.partition_count.clamp(partition_count, PARTITIONS_MAX);
                    // A topic that can still be restored has a name that no client may use.
                    return Ok(validate_topic_name(&intact.topic.name).is_ok().then_some(intact));
                }
                _ => {}
            }
        }
    }
    let description = TopicDescription {
        name: name_without_manifest(topic),
        partition_count,
        settings: BTreeMap::new(),
    };
    Ok(nameless.map(|partition| Manifest::empty(partition, description, Offset(0))))
}
