//! Creates the topics of a link to a bucket. A new partition inherits its tiered objects in the same metadata entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_broker::tier::TierError;
use klamm_metadata::config::REMOTE_STORAGE_ENABLE;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{BucketStep, NewMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::{Kind, Omission, stops_restore};
use klamm_mirroring::presence::Presence;
use klamm_mirroring::topics;
use klamm_restore_points::restore::inherit::{Heritage, inheritable, inherits, note_missing};
use klamm_restore_points::restore::selection::{select, shape};
use klamm_restore_points::restore::topics::{Shape, SourceTopic};
use klamm_restore_points::survey::catalog::Catalog;
use klamm_restore_points::survey::{CONCURRENCY, logs};
use klamm_tiering::survey::StoreError;
use klamm_tiering::{Manifest, TopicDescription};
use klamm_types::{ErrorCode, Moment, Offset, TopicId, TopicPartition};

use super::task::Task;
use crate::fetcher::wall_clock;
use crate::link::error::{Error, accepted};
use crate::link::task::{TOPICS_PER_REQUEST, step, update};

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
                    if settings.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| value == "true") && inherits(&link) {
                        omitted.extend(self.create_tiered(catalog, topic, settings, new).await?);
                    } else {
                        plain.push(new);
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
        let partitions = stream::iter(topic.partitions()).map(|key| task.inherit(catalog, key, id, description));
        let partitions: Vec<_> = partitions.buffered(CONCURRENCY).try_collect().await?;
        let (mut origins, mut lost) = (BTreeMap::new(), Vec::new());
        for (heritage, omission) in partitions {
            new.inherited.extend(heritage.tier);
            origins.extend(heritage.origins);
            lost.extend(omission);
        }
        // An attached bucket only reports lost records.
        if !lost.is_empty() && self.link.restores() {
            return Ok(lost);
        }
        let step = BucketStep {
            origins: origins.into_values().collect(),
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

    /// Stores the first manifest of a partition of the new topic `id`. Also describes the lost records, if any.
    async fn inherit(
        &self,
        catalog: &Catalog,
        key: TopicPartition,
        id: TopicId,
        topic: &TopicDescription,
    ) -> Result<(Heritage, Option<Omission>), Error> {
        let tier = self.links.port.tier().ok_or(Error::NotReady)?;
        tier.writable().await?;
        let image = self.links.port.image();
        let name = format!("{}-{}", topic.name, key.partition);
        let store = &self.source.open().await?;
        let mut log = match logs::log(store, &logs::locate(store, &catalog.view, key).await?, Offset(0)).await {
            Err(StoreError::Lost(problem)) if self.link.restores() => {
                return Ok((Heritage::default(), Some(Kind::Records.missing(name, problem))));
            }
            log => log?,
        };
        let missing = logs::missing(store, inheritable(&image, &log)).await?;
        let lost = note_missing(&self.link, name, &mut log, &missing);
        if lost.is_some() && self.link.restores() {
            return Ok((Heritage::default(), lost));
        }
        let mut empty = Manifest::empty(TopicPartition { topic: id, ..key }, topic.clone(), log.bounds.log_start);
        empty.written_at = wall_clock();
        let heritage = Heritage::of(&image, &self.link, log, empty, rand::random());
        let mut heritage = heritage.map_err(StoreError::format("the inherited objects"))?;
        for (key, bytes) in std::mem::take(&mut heritage.objects) {
            tier.bucket().put(&key, vec![bytes]).await.map_err(TierError::from)?;
        }
        Ok((heritage, lost))
    }
}
