//! The dry run of an attachment or a restore. It looks for every object, but downloads only lists and group offsets.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::backend::{BucketSource, MirrorPreview, PreviewTopic, RequestError};
use klamm_metadata::Image;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::mirror::Link;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_restore_points::Point;
use klamm_restore_points::restore::groups::Groups;
use klamm_restore_points::restore::inherit::{inheritable, inherits, note_missing};
use klamm_restore_points::restore::items::Items;
use klamm_restore_points::restore::selection::{select, shape};
use klamm_restore_points::restore::topics::SourceTopic;
use klamm_restore_points::survey::catalog::Catalog;
use klamm_restore_points::survey::clusters::{Points, points};
use klamm_restore_points::survey::{self, CONCURRENCY, Copies, logs};
use klamm_tiering::survey::{Objects, StoreError, found};
use klamm_tiering::{ObjectEntry, PartitionPrefix};
use klamm_types::{Offset, TopicPartition, counted};

use super::choice::unusable;
use super::source::{BucketError, Source};
use super::task::limit_of;
use super::{caveats, groups};
use crate::link::{Links, listed};

struct Survey<'a> {
    store: &'a dyn Objects,
    catalog: &'a Catalog,
    image: &'a Image,
    link: &'a Link,
    /// The newest restore point, if the link reads an earlier one.
    later: Option<&'a Point>,
}

#[derive(Default)]
struct Surveyed {
    end: Offset,
    bytes: u64,
    inherited_bytes: u64,
    later_offsets: u64,
    open_transactions: u32,
    lost: Option<Omission>,
    /// The URLs of the buckets from which the source itself has inherited objects.
    others: BTreeSet<Arc<str>>,
}

pub(crate) async fn preview(links: &Links, link: &Link) -> Result<MirrorPreview, RequestError> {
    let source = Source::of(&links.port, &links.buckets, link)?;
    let store = &source.open().await?;
    let image = links.port.image();
    let (catalog, later) = (source.catalog(link, None).await?, later_point(&source, link).await?);
    // A restore needs an empty cluster anyway, so this cluster's topics must not hide anything from its dry run.
    let empty = Image::new();
    let (selected, mut omitted) = select(if link.restores() { &empty } else { &image }, link, &catalog);
    let survey = &Survey {
        store,
        catalog: &catalog,
        image: &image,
        link,
        later: later.as_ref(),
    };
    let keys = selected
        .iter()
        .flat_map(|&topic| topic.partitions().into_iter().map(move |key| (topic, key)));
    let surveys = Vec::from_iter(keys.map(|(topic, key)| survey.partition(topic, key)));
    let surveyed: Vec<Surveyed> = stream::iter(surveys)
        .buffered(CONCURRENCY)
        .try_collect()
        .await
        .map_err(unusable)?;
    let (mut preview, mut surveyed) = (MirrorPreview::default(), surveyed.into_iter());
    for topic in &selected {
        omitted.extend(shape(&image, link, topic).omitted);
        let partitions = surveyed.by_ref().take(topic.listed.partitions);
        preview.topics.push(summed(topic, partitions, &mut omitted));
    }
    if let Some(point) = catalog.point().filter(|_| link.restored_topic().is_none()) {
        let Groups {
            consumer,
            share,
            omitted: of_groups,
        } = groups::load(store, point).await.map_err(unusable)?;
        let is_selected = |name: &str| selected.iter().any(|topic| topic.listed.name == name);
        let all = consumer.into_iter().chain(share);
        let all = all.filter(|(_, positions)| positions.iter().any(|position| is_selected(&position.topic)));
        preview.groups = all.map(|(group, _)| group).collect();
        omitted.extend(of_groups);
        let newer = later.iter().flat_map(|later| &later.topics);
        let newer = newer.filter(|(id, topic)| !point.topics.contains_key(id) && !is_internal_topic(&topic.name));
        omitted.extend(newer.map(|(_, topic)| Kind::Topic.warn(&topic.name, "it was created after the restore point")));
        let is_usable = |later: &&Point| later.name.is_partial && !point.name.is_partial && link.restores();
        omitted.extend(later.iter().filter(is_usable).map(partial_point));
    }
    match catalog.image.as_ref().filter(|_| link.restores_cluster()) {
        Some(theirs) => add_items(&mut preview, &mut omitted, theirs, &image),
        None if link.restores_tier() => {}
        None => omitted.push(limit_of(&catalog)),
    }
    if !link.restores() {
        omitted.extend(catalog.tier_damage(store, &selected).await.map_err(unusable)?);
    }
    omitted.extend(caveats::of(&source, &image, link, &catalog).await?);
    preview.bucket = Some(BucketSource {
        generation: BucketSource::generation_of(link).unwrap_or_default().to_string(),
        cluster_id: link.source_cluster_id.clone(),
        point_time: catalog.point().map(|point| point.name.time),
    });
    (preview.not_copied, preview.warnings) = listed(omitted);
    Ok(preview)
}

fn partial_point(later: &Point) -> Omission {
    let frozen = later.entries().filter(|(_, entry)| entry.frozen_at.is_some());
    let reason = format!(
        "the point of {} is newer, but lacks the latest records of {}; --accept-omissions=offline uses it",
        later.name.time.utc(),
        counted(frozen.count(), "partition")
    );
    Kind::Cluster.warn("partial restore point", reason)
}

async fn later_point(source: &Source, link: &Link) -> Result<Option<Point>, BucketError> {
    let Some(bucket) = link.bucket.as_ref().filter(|bucket| !bucket.point.is_empty()) else {
        return Ok(None);
    };
    let store = &source.open().await?;
    let Some(later) = points(
        store,
        &source.generations(link).await?,
        Points::AlsoPartial,
        Some(&bucket.point),
    )
    .await?
    .pop() else {
        return Ok(None);
    };
    // The operator may have chosen an earlier point because this one is damaged.
    Ok(found(survey::point(store, &later.key(), Copies::Either).await)?.ok())
}

fn add_items(preview: &mut MirrorPreview, omitted: &mut Vec<Omission>, theirs: &Image, ours: &Image) {
    [preview.users, preview.acls, preview.quotas, preview.settings] =
        [Kind::Password, Kind::Acl, Kind::Quota, Kind::Setting].map(|kind| Items::count(theirs, kind) as u64);
    omitted.extend(Items::of(theirs, ours).omitted);
    let is_restored = |topic| {
        ours.mirrored_topic(topic)
            .and_then(|topic| ours.mirror_link(&topic.link))
            .is_some_and(|link| link.restores())
    };
    let own = ours
        .live_topics()
        .filter(|topic| !is_internal_topic(&topic.name) && !is_restored(topic.id));
    if let count @ 1.. = own.count() {
        let reason = format!(
            "this cluster has {}, so a restore would need another, empty one",
            counted(count, "topic")
        );
        omitted.push(Kind::Cluster.warn("in use", reason));
    }
}

fn summed(
    topic: &SourceTopic,
    partitions: impl Iterator<Item = Surveyed>,
    omitted: &mut Vec<Omission>,
) -> PreviewTopic {
    let mut sum = PreviewTopic {
        name: topic.listed.name.clone(),
        partitions: topic.listed.partitions.try_into().unwrap_or(i32::MAX),
        ..PreviewTopic::default()
    };
    for partition in partitions {
        sum.bytes = Some(sum.bytes.unwrap_or(0).saturating_add(partition.bytes));
        sum.inherited_bytes = sum.inherited_bytes.saturating_add(partition.inherited_bytes);
        sum.later_offsets = sum.later_offsets.saturating_add(partition.later_offsets);
        sum.open_transactions = sum.open_transactions.saturating_add(partition.open_transactions);
        sum.ends.push(partition.end);
        omitted.extend(partition.lost);
        let reason = "the source has inherited objects from there, so this cluster will read them there too; if that \
                      bucket has moved, run `klamm bucket relocate`";
        omitted.extend(
            partition
                .others
                .iter()
                .map(|url| Kind::Cluster.warn(format!("bucket {url}"), reason)),
        );
    }
    sum
}

impl Survey<'_> {
    async fn partition(&self, topic: &SourceTopic, key: TopicPartition) -> Result<Surveyed, StoreError> {
        let name = format!("{}-{}", topic.listed.name, key.partition);
        let located = logs::locate(self.store, &self.catalog.view, key).await?;
        let mut log = match logs::log(self.store, &located, Offset(0)).await {
            Err(StoreError::Lost(problem)) => {
                let entry = self.catalog.point().and_then(|point| point.entry(key));
                return Ok(Surveyed {
                    end: entry.map(|entry| entry.bounds.end).unwrap_or_default(),
                    lost: Some(Kind::Records.missing(name, problem)),
                    ..Surveyed::default()
                });
            }
            log => log?,
        };
        // The tier's folder may show records that were uploaded after the restore point.
        let point = self.later.or(self.catalog.point()).filter(|_| topic.is_tiered());
        let tiered_end = match point {
            Some(point) => {
                logs::tiered_end(
                    self.store,
                    PartitionPrefix {
                        generation: point.generation,
                        partition: key,
                    },
                )
                .await?
            }
            None => Offset(0),
        };
        let missing = logs::missing(self.store, &log.objects).await?;
        let lost = note_missing(self.link, name, &mut log, &missing);
        let later_end = self
            .later
            .and_then(|later| later.entry(key))
            .map(|entry| entry.bounds.end);
        let size = |objects: &[ObjectEntry]| {
            objects
                .iter()
                .fold(0_u64, |sum, object| sum.saturating_add(object.bytes))
        };
        Ok(Surveyed {
            end: log.bounds.end,
            bytes: size(&log.objects),
            inherited_bytes: match (self.image.lacks_bucket(), self.link.restores()) {
                _ if !inherits(self.link) => 0,
                (Some(_), _) => 0,
                // The dry run may come from the source itself, which is not where a restore would take place.
                (None, true) => size(log.inheritable()),
                (None, false) => size(inheritable(self.image, &log)),
            },
            later_offsets: (tiered_end.max(later_end.unwrap_or_default()).0 - log.bounds.end.0)
                .try_into()
                .unwrap_or(0),
            open_transactions: log.bounds.open_transactions,
            lost,
            others: log
                .objects
                .iter()
                .filter_map(|object| object.address.bucket.clone())
                .collect(),
        })
    }
}
