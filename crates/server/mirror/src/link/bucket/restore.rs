//! The steps that only a restore has. Each step can be repeated, so another broker can take over at any moment.
//!
//! ```text
//! settings, users, ACLs, quotas ─► topics ─► records ─► groups ─► seals ─► ACLs on the cluster
//! ```

use klamm_metadata::mirror::Phase;
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{BucketStep, SealMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::{Kind, Omission, Weight, stops_restore, unrestored};
use klamm_restore_points::restore::items::{Item, Items};
use tokio::time::Instant;

use super::{RETRY_PAUSE, Task};
use crate::bucket::Catalog;
use crate::link::error::{Error, accepted};
use crate::link::task::update;

/// A user's or an ACL's record has at most a few kilobytes.
const ITEMS_PER_REQUEST: usize = 200;

#[derive(Default)]
pub(super) struct State {
    /// The omissions of the first items, once none of them is refused.
    items: Option<Vec<Omission>>,
    /// The omissions of the later steps.
    late: Vec<Omission>,
    /// A step that has found something missing is not repeated before this time.
    retry_at: Option<Instant>,
}

fn has_missing(omitted: &[Omission]) -> bool {
    omitted.iter().any(|item| item.weight == Weight::Missing)
}

impl Task {
    /// Adds everything that must precede the topics.
    pub(super) async fn restore_items(&mut self, catalog: &Catalog) -> Result<Vec<Omission>, Error> {
        if let Some(omitted) = &self.restore.items {
            return Ok(omitted.clone());
        }
        let Items { first, mut omitted, .. } = self.items(catalog)?;
        for chunk in first.chunks(ITEMS_PER_REQUEST) {
            omitted.extend(self.send(chunk, BucketStep::default()).await?);
        }
        self.restore.items = Some(omitted.clone()).filter(|omitted| !has_missing(omitted));
        Ok(omitted)
    }

    fn items(&self, catalog: &Catalog) -> Result<Items, Error> {
        let source = catalog.image.as_ref().ok_or(Error::NotReady)?;
        Ok(Items::of(source, &self.links.port.image()))
    }

    /// Returns the items that are refused.
    async fn send(&self, items: &[Item], step: BucketStep) -> Result<Vec<Omission>, Error> {
        let request = UpdateMirrorRequest {
            bucket_step: Some(BucketStep {
                restored: items.iter().map(|item| item.record.clone()).collect(),
                ..step
            }),
            ..UpdateMirrorRequest::default()
        };
        let results = items.iter().zip(update(&self.links.port, &self.link, request).await?);
        let refused = results.filter_map(|(item, result)| {
            let refusal = accepted(result.error_code, result.error_message).err()?;
            Some(item.kind.missing(&item.name, refusal.message))
        });
        Ok(refused.collect())
    }

    pub(super) async fn advance_restore(&mut self) -> Result<(), Error> {
        let outcome = match self.restore.retry_at {
            Some(at) if Instant::now() < at && stops_restore(&self.link, &self.restore.late) => Ok(()),
            _ => self.finish().await,
        };
        self.findings.lock().omitted = [&self.omitted[..], &self.restore.late].concat();
        outcome
    }

    /// No topic becomes writable until all are complete, so that every transaction is whole.
    async fn finish(&mut self) -> Result<(), Error> {
        let (image, catalog) = (self.links.port.image(), self.catalog.clone().ok_or(Error::NotReady)?);
        let topics = Vec::from_iter(image.topics_of_mirror(&self.link.name).cloned());
        let copying = Vec::from_iter(topics.iter().filter(|topic| topic.follows_source()).cloned());
        let failed = Vec::from_iter(topics.iter().filter_map(|topic| unrestored(topic)));
        // A topic that was deleted for a new copy is absent until the next sync.
        let (selected, others) = super::topics::select(&image, &self.link, &catalog);
        let mut absent = selected.iter().map(|topic| &topic.listed.name);
        let is_explained = |name: &String| {
            self.omitted
                .iter()
                .any(|item| item.weight == Weight::Missing && item.kind == Kind::Topic && item.name == *name)
        };
        if absent.any(|name| image.mirrored_topic_by_name(name).is_none() && !is_explained(name))
            || [&self.omitted, &others, &failed]
                .iter()
                .any(|omitted| stops_restore(&self.link, omitted))
        {
            return Ok(());
        }
        if !copying.is_empty() {
            if !self.has_copied(&copying).await? {
                return Ok(());
            }
            self.restore.late = self.commit_groups(&copying).await?;
            if stops_restore(&self.link, &self.restore.late) {
                self.restore.retry_at = Some(Instant::now() + RETRY_PAUSE * 2);
                return Ok(());
            }
            self.restore.late.extend(failed);
            tracing::info!(
                topics = copying.len(),
                "the restore has copied everything; sealing the topics"
            );
            return self.take_step(&copying, Step::Seal(SealMirrorTopic {})).await;
        }
        if topics
            .iter()
            .all(|topic| topic.phase == Phase::Promoted && self.settled.contains(&topic.id))
        {
            let step = BucketStep {
                finish: true,
                ..BucketStep::default()
            };
            let refused = self.send(&self.items(&catalog)?.last, step).await?;
            self.restore.retry_at = Some(Instant::now() + RETRY_PAUSE * 2);
            self.restore.late.retain(|item| item.kind != Kind::Acl);
            self.restore.late.extend(refused);
        }
        Ok(())
    }
}
