//! Runs a cluster's restores and attached buckets.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_invariants::Invariant;
use klamm_metadata::mirror::{Link, MirroredTopic, Phase};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::MirrorSeal;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::mirror_topic_step::Step as TopicStep;
use klamm_metadata_records::requests::{
    BucketStep, MirrorPartitionReport, MirrorTopicStep, NewMirrorTopic, ReportMirrorRequest, SealMirrorTopic,
    UpdateMirrorRequest,
};
use klamm_mirroring::omission::Omission;
use klamm_record::Batch;
use klamm_restore_points::restore::copy::{self, Copying, OnLoss};
use klamm_restore_points::restore::inherit::{Heritage, inheritable, inherits, note_missing};
use klamm_restore_points::restore::lineage;
use klamm_restore_points::restore::phases::Step;
use klamm_restore_points::restore::selection::{select, shape};
use klamm_restore_points::survey::catalog::{Catalog, View};
use klamm_restore_points::survey::{self, Copies, clusters, logs};
use klamm_tiering::survey::{StoreError, found};
use klamm_tiering::{Manifest, TopicDescription};
use klamm_types::{Offset, TopicId, TopicPartition, Uuid};

use super::Surroundings;
use super::cluster::{BROKER, Cluster};
use super::store::finish;

impl Cluster {
    pub fn follow(&mut self, link: &Link, around: &mut Surroundings) -> Result<(), StoreError> {
        let store = &around.store.reader();
        let bucket = link.bucket.as_ref().expect("every link reads the bucket");
        let lineage = lineage::choose(
            &finish(clusters::roots(store))?,
            &[],
            Uuid::from_slice(&bucket.generation),
        );
        let lineage = lineage
            .map_err(|choice| StoreError::Failed(format!("{choice:?}")))?
            .generations();
        if !bucket.pinned
            && let Some(step) = finish(clusters::next_step(store, &lineage, bucket))?
        {
            self.take_bucket_step(link, step, Vec::new());
            return Ok(());
        }
        let view = match bucket.point.as_str() {
            "" => View::Manifests(lineage),
            key => View::Point(Arc::new(finish(survey::point(store, key, Copies::Either))?)),
        };
        let catalog = &finish(Catalog::load(store, link, view, None))?;
        if link.restores() {
            return self.restore(link, catalog, around);
        }
        self.create_copies(link, catalog, around)?;
        let topics = Vec::from_iter(
            self.image
                .topics_of_mirror(&link.name)
                .filter(|topic| topic.follows_source())
                .cloned(),
        );
        if self.copy_topics(link, catalog, &topics, around)?
            && topics.first().is_some_and(|topic| topic.phase == Phase::Promoting)
        {
            around.check_newest(link, catalog);
            self.seal(link, catalog, &topics, around);
            around.say(self, "is promoted", &bucket.point);
        }
        Ok(())
    }

    /// Takes one step.
    fn restore(&mut self, link: &Link, catalog: &Catalog, around: &mut Surroundings) -> Result<(), StoreError> {
        let settled: BTreeSet<TopicId> = self.image.topics().keys().copied().collect();
        let restore = self.process.restores.entry(link.id).or_default();
        let mut omitted = Vec::new();
        match restore.step(&self.image, link, catalog, &settled) {
            None => {
                restore.restart();
                return Ok(());
            }
            Some(Step::AddItems(items)) => {
                let restored = items.into_iter().map(|item| item.record).collect();
                self.take_bucket_step(
                    link,
                    BucketStep {
                        restored,
                        ..BucketStep::default()
                    },
                    Vec::new(),
                );
            }
            Some(Step::CreateTopics) => omitted = self.create_copies(link, catalog, around)?,
            Some(Step::AwaitRecords(topics)) if !self.copy_topics(link, catalog, &topics, around)? => return Ok(()),
            Some(Step::AwaitRecords(_) | Step::SetGroups(_)) => {}
            Some(Step::Seal(topics)) => self.seal(link, catalog, &topics, around),
            Some(Step::Finish(_)) => {
                self.take_bucket_step(
                    link,
                    BucketStep {
                        finish: true,
                        ..BucketStep::default()
                    },
                    Vec::new(),
                );
                around.say(
                    self,
                    if link.restores_cluster() {
                        "is restored"
                    } else {
                        "has restored a topic"
                    },
                    "",
                );
            }
        }
        self.process.restores.entry(link.id).or_default().done(link, omitted);
        Ok(())
    }

    fn request(&self, link: &Link) -> UpdateMirrorRequest {
        UpdateMirrorRequest {
            broker: BROKER.0,
            broker_epoch: self.broker_epoch(),
            link: link.name.clone(),
            link_id: link.id,
            ..UpdateMirrorRequest::default()
        }
    }

    fn take_bucket_step(&mut self, link: &Link, step: BucketStep, new_topics: Vec<NewMirrorTopic>) {
        self.decide(&Request::UpdateMirror(UpdateMirrorRequest {
            bucket_step: Some(step),
            new_topics,
            ..self.request(link)
        }));
    }

    fn create_copies(
        &mut self,
        link: &Link,
        catalog: &Catalog,
        around: &mut Surroundings,
    ) -> Result<Vec<Omission>, StoreError> {
        let image = Arc::clone(&self.image);
        let (selected, mut omitted) = select(&image, link, catalog);
        'topics: for topic in selected
            .into_iter()
            .filter(|topic| image.topic_by_name(&topic.listed.name).is_none())
        {
            let id = TopicId::from_u128(u128::from(around.rng.number()) << 32);
            let mut new = NewMirrorTopic {
                name: topic.listed.name.clone(),
                source: klamm_mirroring::topics::change(&image, &topic.listed, shape(&image, link, topic).settings),
                topic_id: id_bytes(id.as_bytes()),
                ..NewMirrorTopic::default()
            };
            let mut step = BucketStep::default();
            for theirs in topic
                .partitions()
                .into_iter()
                .filter(|_| topic.is_tiered() && inherits(link))
            {
                let store = &around.store.reader();
                let mut log = finish(logs::log(
                    store,
                    &finish(logs::locate(store, &catalog.view, theirs))?,
                    Offset(0),
                ))?;
                let missing = finish(logs::missing(store, inheritable(&image, &log)))?;
                omitted.extend(note_missing(link, new.name.clone(), &mut log, &missing));
                if !missing.is_empty() && link.restores() {
                    continue 'topics;
                }
                let ours = TopicPartition { topic: id, ..theirs };
                around
                    .ledger
                    .inherited(self.number, theirs, ours, inheritable(&image, &log));
                let empty = Manifest::empty(ours, TopicDescription::default(), log.bounds.log_start);
                let heritage =
                    Heritage::of(&image, link, log, empty, around.rng.number()).expect("the objects have no gap");
                heritage
                    .objects
                    .into_iter()
                    .try_for_each(|(key, bytes)| around.store.put(&key, bytes))?;
                new.inherited.extend(heritage.tier);
                step.origins.extend(heritage.origins.into_values());
            }
            around.say(self, "creates a copy", format_args!("{id} of {}", topic.listed.id));
            self.take_bucket_step(link, step, vec![new]);
        }
        Ok(omitted)
    }

    /// Each local partition of these topics, with its source.
    fn pairs(&self, topics: &[Arc<MirroredTopic>]) -> Vec<(TopicPartition, TopicPartition)> {
        let source = |key: &TopicPartition| topics.iter().find(|topic| topic.id == key.topic)?.source_topic_id;
        self.logs
            .keys()
            .filter_map(|key| {
                Some((
                    *key,
                    TopicPartition {
                        topic: source(key)?,
                        ..*key
                    },
                ))
            })
            .collect()
    }

    /// Returns whether the topics are complete.
    fn copy_topics(
        &mut self,
        link: &Link,
        catalog: &Catalog,
        topics: &[Arc<MirroredTopic>],
        around: &mut Surroundings,
    ) -> Result<bool, StoreError> {
        let mut are_complete = true;
        for (ours, theirs) in self.pairs(topics) {
            let store = &around.store.reader();
            let log = self.logs.get_mut(&ours).expect("the partition exists");
            let source = finish(logs::log(
                store,
                &finish(logs::locate(store, &catalog.view, theirs))?,
                log.end,
            ))?;
            let start = source.bounds.log_start;
            let copying = Copying::new(source, log.end, OnLoss::of(link, &topics[0]));
            are_complete &= self.copy(copying, ours, start, around)?;
        }
        Ok(are_complete)
    }

    fn copy(
        &mut self,
        mut copying: Copying,
        key: TopicPartition,
        start: Offset,
        around: &mut Surroundings,
    ) -> Result<bool, StoreError> {
        while let Some(step) = copying.step() {
            let store = &around.store.reader();
            match step {
                copy::Step::Read(object, offsets) => {
                    match found(finish(logs::read(store, &object, &mut None, offsets)))? {
                        Ok((batches, up_to)) => copying.read(batches, up_to),
                        Err(problem) => copying.found_damage(problem),
                    }
                }
                copy::Step::Salvage(object) => {
                    copying.salvaged(finish(logs::salvage(store, &object))?);
                    around.say(self, "salvages", &object.address.key);
                }
                copy::Step::GiveUp(hole) => {
                    around.say(self, "gives up records", format_args!("{hole:?}"));
                    around
                        .ledger
                        .given_up
                        .push((key, hole.start..copying.abort(&[], self.now)));
                }
                copy::Step::Append(batches, up_to) => self.append(key, batches, start..up_to, around),
                copy::Step::Stop(_) => return Ok(false),
            }
        }
        self.append(key, Vec::new(), start..start, around);
        Ok(true)
    }

    /// Afterwards, the log has at least these bounds. Placeholders fill its gaps.
    fn append(
        &mut self,
        key: TopicPartition,
        batches: Vec<Batch>,
        bounds: std::ops::Range<Offset>,
        around: &mut Surroundings,
    ) {
        let epoch = self.leader_epoch(key);
        let log = self.logs.get_mut(&key).expect("the partition exists");
        for batch in batches.into_iter().map(Some).chain([None]) {
            let base = batch.as_ref().map_or(bounds.end, Batch::base_offset);
            if log.end < base {
                log.append(
                    Batch::filler(log.end, Offset(base.0 - 1), epoch).expect("the gap is small"),
                    epoch,
                );
            }
            if let Some(batch) = batch.filter(|batch| batch.records_count() > 0) {
                around.ledger.written(key, &batch);
                if log.end != base {
                    return around.fail(
                        Invariant::RestoreExact,
                        format!("{key} ends at {}, inside the batch at {base}", log.end),
                    );
                }
                log.append(batch, epoch);
            }
        }
        log.start = log.start.max(bounds.start);
    }

    fn seal(&mut self, link: &Link, catalog: &Catalog, topics: &[Arc<MirroredTopic>], around: &mut Surroundings) {
        let steps = topics.iter().map(|topic| MirrorTopicStep {
            topic_id: id_bytes(topic.id.as_bytes()),
            revision: topic.revision,
            step: Some(TopicStep::Seal(SealMirrorTopic {})),
        });
        self.decide(&Request::UpdateMirror(UpdateMirrorRequest {
            steps: steps.collect(),
            ..self.request(link)
        }));
        let mut partitions = Vec::new();
        for (ours, theirs) in self.pairs(topics) {
            around.check_copy(link, catalog, &self.logs[&ours], ours, theirs);
            partitions.push(MirrorPartitionReport {
                topic_id: id_bytes(ours.topic.as_bytes()),
                partition: ours.partition.0,
                leader_epoch: self.leader_epoch(ours).0,
                seal: Some(MirrorSeal::default()),
                ..MirrorPartitionReport::default()
            });
        }
        self.decide(&Request::ReportMirror(ReportMirrorRequest {
            broker: BROKER.0,
            broker_epoch: self.broker_epoch(),
            partitions,
        }));
    }
}
