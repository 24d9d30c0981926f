//! Creates the topics of a link to a bucket. A new partition inherits its tiered objects in the same metadata entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_metadata::Image;
use klamm_metadata::config::{OFFSETS_TOPIC, REMOTE_STORAGE_ENABLE};
use klamm_metadata::image::TierPointer;
use klamm_metadata::mirror::{BucketOrigin, Link};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{BucketStep, InheritedTier, NewMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::{Kind, Omission, Weight, stops_restore};
use klamm_mirroring::presence::Presence;
use klamm_mirroring::topics::{self, Discovery};
use klamm_restore_points::restore::log::SourceLog;
use klamm_restore_points::restore::topics::{Shape, SourceTopic, offline};
use klamm_tiering::{Manifest, ObjectEntry, PartitionPrefix, TopicDescription};
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Moment, Offset, TopicId, TopicPartition, Uuid};

use super::Task;
use crate::bucket::{BucketError, CONCURRENCY, Catalog, partitions_of};
use crate::fetcher::wall_clock;
use crate::link::error::{Error, accepted};
use crate::link::task::{TOPICS_PER_REQUEST, step, update};
use crate::source::describe;

/// What one partition inherits.
#[derive(Default)]
struct Heritage {
    tier: Option<InheritedTier>,
    /// The URLs of the objects' generations.
    origins: BTreeMap<Uuid, String>,
    lost: Option<Omission>,
}

/// The topics that the link selects, and the omissions of the others.
pub(super) fn select<'a>(image: &Image, link: &Link, catalog: &'a Catalog) -> (Vec<&'a SourceTopic>, Vec<Omission>) {
    let (wanted, unbacked): (Vec<_>, Vec<_>) = catalog
        .topics
        .iter()
        .partition(|topic| topic.has_records || link.restores());
    let listed = wanted.iter().map(|topic| topic.listed.clone()).collect();
    let Discovery { selected, mut omitted } = topics::discover(image, link, listed);
    for topic in unbacked.iter().filter(|topic| link.wants(&topic.listed.name)) {
        omitted.push(Kind::Topic.warn(
            &topic.listed.name,
            "klamm.backup.enable=false keeps it out of the bucket",
        ));
    }
    if link.restores() {
        // An empty cluster is a valid backup, but a mistyped pattern must not look like a success.
        if let Some(index) = omitted.iter().position(|item| item.kind == Kind::Pattern) {
            let pattern = omitted.remove(index).name;
            let unmatched = Kind::Pattern.missing(pattern, "no topic of the restore point is selected");
            omitted.extend((!wanted.is_empty()).then_some(unmatched));
        }
        let deleted = omitted
            .iter_mut()
            .filter(|item| item.kind == Kind::Topic && link.excluded.contains(&*item.name));
        deleted.for_each(|item| item.weight = Weight::Missing);
        let is_chosen = |name: &str| name == OFFSETS_TOPIC || link.wants(name);
        omitted.extend(catalog.point().into_iter().flat_map(|point| offline(point, is_chosen)));
    }
    let by_id: BTreeMap<_, _> = wanted.into_iter().map(|topic| (topic.listed.id, topic)).collect();
    (
        selected
            .iter()
            .filter_map(|listed| by_id.get(&listed.id).copied())
            .collect(),
        omitted,
    )
}

pub(super) fn shape(image: &Image, link: &Link, topic: &SourceTopic) -> Shape {
    if link.restores() {
        topic.restored(image)
    } else {
        topic.attached(image)
    }
}

/// The objects that a tiered copy inherits. The others are appended.
pub(super) fn inheritable<'a>(image: &Image, log: &'a SourceLog) -> &'a [ObjectEntry] {
    // This cluster may delete its own objects and those that it has taken over, on behalf of another topic.
    let is_ours = |generation| {
        let own = image
            .generation()
            .is_some_and(|own| own.id == generation || own.ancestors.contains(&generation));
        own || image.bucket_origin(generation).is_some_and(|origin| origin.taken_over)
    };
    let objects = log.inheritable();
    match objects
        .iter()
        .all(|object| object.address.generation().is_some_and(|id| !is_ours(id)))
    {
        true => objects,
        false => &[],
    }
}

/// The omission of the records up to the end of a lost object.
pub(super) fn lost_records(name: String, log: &SourceLog, lost: &ObjectEntry) -> Omission {
    let (start, end) = (log.bounds.log_start, lost.end.min(log.bounds.end));
    let reason = format!(
        "the object {} has expired or is damaged, so the offsets {start} to {} cannot be restored",
        lost.address,
        end.0 - 1
    );
    Kind::Records.missing(name, reason)
}

impl Task {
    pub(super) async fn follow_topics(&mut self, catalog: &Catalog, omitted: &mut Vec<Omission>) -> Result<(), Error> {
        self.follow_deletions(catalog).await?;
        let (image, link) = (self.links.port.image(), Arc::clone(&self.link));
        let (selected, others) = select(&image, &link, catalog);
        omitted.extend(others);
        let (mut steps, mut plain) = (Vec::new(), Vec::new());
        for topic in selected {
            let Shape {
                settings,
                replication_factor,
                omitted: of_shape,
            } = shape(&image, &link, topic);
            let is_blocked = stops_restore(&link, &of_shape);
            omitted.extend(of_shape);
            let source = topics::change(&image, &topic.listed, settings.clone());
            match image.mirrored_topic_by_name(&topic.listed.name) {
                Some(local) if !link.restores() => {
                    steps.extend(source.map(|source| step((local.id, local.revision), Step::Follow(source))));
                }
                None if !is_blocked => {
                    let new = NewMirrorTopic {
                        name: topic.listed.name.clone(),
                        source,
                        replication_factor: replication_factor.try_into().unwrap_or(0),
                        ..NewMirrorTopic::default()
                    };
                    match settings.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| value == "true") {
                        true => omitted.extend(self.create_tiered(catalog, topic, settings, new).await?),
                        false => plain.push(new),
                    }
                }
                _ => {}
            }
        }
        for chunk in plain.chunks(TOPICS_PER_REQUEST) {
            omitted.extend(self.create(chunk.to_vec(), None).await?);
        }
        omitted.extend(self.lost.values().flatten().cloned());
        for chunk in steps.chunks(TOPICS_PER_REQUEST) {
            let request = UpdateMirrorRequest {
                steps: chunk.to_vec(),
                ..UpdateMirrorRequest::default()
            };
            for result in update(&self.links.port, &link, request).await? {
                accepted(result.error_code, result.error_message)?;
            }
        }
        Ok(())
    }

    /// An attached bucket only reports lost records.
    fn stops_at_lost_records(&self) -> bool {
        self.link.restores() && !self.link.accepts(Kind::Records.as_str())
    }

    async fn follow_deletions(&mut self, catalog: &Catalog) -> Result<(), Error> {
        let image = self.links.port.image();
        let local = image.topics_of_mirror(&self.link.name);
        let local = local.filter(|topic| topic.follows_source() && !topic.excluded && !self.link.restores());
        let with_records = catalog.topics.iter().filter(|topic| topic.has_records);
        let ids: BTreeMap<&str, TopicId> = with_records
            .map(|topic| (&*topic.listed.name, topic.listed.id))
            .collect();
        let seen = Vec::from_iter(local.map(|topic| match ids.get(&*topic.name) {
            // A namesake first counts as an absence, and then makes the copy fail.
            Some(&id) if topic.source_topic_id == Some(id) || topic.source_deleted => (&**topic, Presence::Present(id)),
            _ => (&**topic, Presence::Absent),
        }));
        let changes = self.absences.observe(Moment(0) + self.started.elapsed(), &seen);
        let changes = changes
            .into_iter()
            .filter(|(topic, _)| topic.failure().is_none() || topic.source_deleted);
        let steps = Vec::from_iter(changes.map(|(topic, change)| step((topic.id, topic.revision), change)));
        for chunk in steps.chunks(TOPICS_PER_REQUEST) {
            let request = UpdateMirrorRequest {
                steps: chunk.to_vec(),
                ..UpdateMirrorRequest::default()
            };
            update(&self.links.port, &self.link, request).await?;
        }
        Ok(())
    }

    /// Returns the topics that are refused for good.
    async fn create(
        &self,
        new_topics: Vec<NewMirrorTopic>,
        bucket_step: Option<BucketStep>,
    ) -> Result<Vec<Omission>, Error> {
        let names = Vec::from_iter(new_topics.iter().map(|topic| topic.name.clone()));
        let request = UpdateMirrorRequest {
            new_topics,
            bucket_step,
            ..UpdateMirrorRequest::default()
        };
        let mut omitted = Vec::new();
        for (name, result) in names
            .into_iter()
            .zip(update(&self.links.port, &self.link, request).await?)
        {
            match accepted(result.error_code, result.error_message) {
                Ok(()) => {}
                // An accepted omission must not swallow a topic that only waits for a broker.
                Err(refusal) if refusal.code.is_retriable() || refusal.code == ErrorCode::InvalidReplicationFactor => {
                    let example = format!("{name}: {}", refusal.message);
                    return Err(Error::TopicsRefused {
                        names: vec![name],
                        example,
                    });
                }
                Err(refusal) => omitted.push(Kind::Topic.missing(name, refusal.message)),
            }
        }
        Ok(omitted)
    }

    async fn create_tiered(
        &mut self,
        catalog: &Catalog,
        topic: &SourceTopic,
        settings: BTreeMap<String, String>,
        mut new: NewMirrorTopic,
    ) -> Result<Vec<Omission>, Error> {
        let id = *self
            .new_ids
            .entry(topic.listed.id)
            .or_insert_with(|| TopicId::from_u128(rand::random()));
        let description = &TopicDescription {
            name: new.name.clone(),
            partition_count: topic.listed.partitions.try_into().unwrap_or(i32::MAX),
            settings,
        };
        let task = &*self;
        let partitions = stream::iter(partitions_of(topic)).map(|key| task.inherit(catalog, key, id, description));
        let partitions: Vec<Heritage> = partitions.buffered(CONCURRENCY).try_collect().await?;
        let (mut origins, mut lost) = (BTreeMap::new(), Vec::new());
        for heritage in partitions {
            new.inherited.extend(heritage.tier);
            origins.extend(heritage.origins);
            lost.extend(heritage.lost);
        }
        if !lost.is_empty() && self.stops_at_lost_records() {
            return Ok(lost);
        }
        let origins = origins
            .into_iter()
            .map(|(generation, url): (Uuid, String)| BucketOrigin {
                generation: id_bytes(&generation.0),
                url,
                config_path: self.link.config_path.clone(),
                taken_over: false,
            });
        let step = BucketStep {
            origins: origins.collect(),
            ..BucketStep::default()
        };
        new.topic_id = id_bytes(id.as_bytes());
        self.lost.insert(new.name.clone(), lost);
        // A copy that is made again must not meet the objects of this one.
        self.new_ids.remove(&topic.listed.id);
        let refused = self.create(vec![new], Some(step)).await?;
        if !refused.is_empty() {
            self.new_ids.insert(topic.listed.id, id);
        }
        Ok(refused)
    }

    /// Stores the first manifest of a partition of the new topic `id`.
    async fn inherit(
        &self,
        catalog: &Catalog,
        key: TopicPartition,
        id: TopicId,
        topic: &TopicDescription,
    ) -> Result<Heritage, Error> {
        let (image, name) = (self.links.port.image(), format!("{}-{}", topic.name, key.partition));
        let mut heritage = Heritage::default();
        let located = self.source.locate(&catalog.view, key).await?;
        let mut log = match self.source.log(&located, Offset(0)).await {
            Err(error) if error.is_loss() && self.link.restores() => {
                heritage.lost = Some(Kind::Records.missing(name, describe(&error)));
                return Ok(heritage);
            }
            log => log?,
        };
        let unusable = self.source.inventory(inheritable(&image, &log), None).await?.unusable;
        heritage.lost = unusable
            .checked_sub(1)
            .map(|last| lost_records(name, &log, &log.objects[last]));
        log.skip(unusable);
        let url = Arc::from(self.source.url().as_str());
        let mut objects = inheritable(&image, &log).to_vec();
        for object in &mut objects {
            object.address = object.address.clone().listed_in(&url);
            let url = object.address.bucket.as_deref().map(str::to_owned);
            heritage.origins.extend(object.address.generation().zip(url));
        }
        if objects.is_empty() || (heritage.lost.is_some() && self.stops_at_lost_records()) {
            return Ok(heritage);
        }
        let tier = self.links.port.tier().ok_or(Error::NotReady)?;
        let (generation, partition) = (tier.ready().await?, TopicPartition { topic: id, ..key });
        let epoch = log.epochs.latest().unwrap_or(LeaderEpoch(0));
        let mut manifest = Manifest::empty(partition, topic.clone(), log.bounds.log_start);
        manifest.written_at = wall_clock();
        let prefix = PartitionPrefix { generation, partition };
        let built = manifest.inherit((objects, log.epochs), (prefix, epoch), rand::random());
        let location = prefix.to_string();
        let (pointer, parts) = built.map_err(|source| BucketError::Format { location, source })?;
        for (key, bytes) in parts {
            tier.bucket().put(&key, vec![bytes]).await.map_err(BucketError::from)?;
        }
        let pointer = TierPointer {
            log_start: LogStartOffset(pointer.log_start.0),
            tiered_end: pointer.end,
            last_epoch: pointer.last_epoch,
            bytes: pointer.bytes,
            max_timestamp: pointer.max_timestamp,
            manifest: pointer.manifest.unwrap_or_default(),
            ..TierPointer::default()
        };
        heritage.tier = Some(InheritedTier {
            partition: key.partition.0,
            leader_epoch: epoch.0.saturating_add(1),
            pointer: Some(pointer.to_message()),
        });
        Ok(heritage)
    }
}
