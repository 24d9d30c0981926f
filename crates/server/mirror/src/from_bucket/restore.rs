//! Carries out the steps of a restore.

use klamm_metadata_records::requests::mirror_topic_step::Step as TopicStep;
use klamm_metadata_records::requests::{BucketStep, SealMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::Omission;
use klamm_restore_points::restore::items::Item;
use klamm_restore_points::restore::phases::Step;
use klamm_restore_points::survey::catalog::Catalog;

use super::caveats;
use super::task::Task;
use crate::link::error::{Error, accepted};
use crate::link::task::update;

/// A user's or an ACL's record has at most a few kilobytes.
const ITEMS_PER_REQUEST: usize = 200;

impl Task {
    /// Takes steps until the restore has to wait.
    pub(super) async fn advance_restore(&mut self) -> Result<(), Error> {
        let catalog = self.catalog.clone().ok_or(Error::NotReady)?;
        while let Some(step) = self
            .restore
            .step(&self.links.port.image(), &self.link, &catalog, &self.settled)
        {
            let mut omitted = Vec::new();
            match step {
                Step::AddItems(items) => {
                    for chunk in items.chunks(ITEMS_PER_REQUEST) {
                        omitted.extend(self.send(chunk, BucketStep::default()).await?);
                    }
                }
                Step::CreateTopics => {
                    omitted = self.caveats(&catalog).await?;
                    self.follow_topics(&catalog, &mut omitted).await?;
                }
                Step::AwaitRecords(topics) => {
                    if !topics.is_empty() && !self.has_copied(&topics).await? {
                        break;
                    }
                }
                Step::SetGroups(topics) => omitted = self.commit_groups(&topics).await?,
                Step::Seal(topics) => {
                    tracing::info!(
                        topics = topics.len(),
                        "the restore has copied everything; sealing the topics"
                    );
                    self.take_step(&topics, TopicStep::Seal(SealMirrorTopic {})).await?;
                }
                Step::Finish(items) => {
                    let step = BucketStep {
                        finish: true,
                        ..BucketStep::default()
                    };
                    omitted = self.send(&items, step).await?;
                }
            }
            self.restore.done(&self.link, omitted);
            self.findings.lock().omitted = self.restore.omissions();
        }
        Ok(())
    }

    /// Finding the caveats reads the folders of all topics, so it happens only once.
    async fn caveats(&mut self, catalog: &Catalog) -> Result<Vec<Omission>, Error> {
        if self.caveats.is_none() {
            let image = self.links.port.image();
            self.caveats = Some(caveats::of(&self.source, &image, &self.link, catalog).await?);
        }
        Ok(self.caveats.clone().unwrap_or_default())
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
}
