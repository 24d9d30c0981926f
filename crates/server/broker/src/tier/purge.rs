//! Deletes the objects of a topic that is gone, or whose tiering has been disabled.
//!
//! The objects stay as long as a reader or a restore point may need them. The folder is emptied twice, because a deposed
//! leader's PUT may arrive late. Every step can be repeated, so another broker simply begins again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_bucket::{Bucket, PAGE_OBJECTS};
use klamm_hosting::tier::backup_hold;
use klamm_metadata::Image;
use klamm_metadata::image::TierPurge;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::FinishTierPurgeRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_tiering::{KeyName, PartitionPrefix, Retired, keys};
use klamm_types::Uuid;

use super::commits::CONTROLLER_TIMEOUT;
use super::{Tier, TierError};

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug)]
enum Step {
    Mark,
    Empty,
    Finish,
}

pub(super) async fn run(tier: Tier, purge: Arc<TierPurge>) {
    let limits = tier.0.config.limits;
    let pause = (limits.delete_delay / 10).clamp(PAUSE_MIN, PAUSE_MAX);
    let purge = Purge { tier, purge, pause };
    purge.complete(Step::Mark).await;
    let is_due = |image: Arc<Image>| {
        let now = purge.tier.0.clock.wall().for_expiry();
        let since = Retired {
            time: purge.purge.since,
            round: purge.purge.last_round,
        };
        !image.has_recovery_hold() && limits.may_delete(since, now, backup_hold(&image))
    };
    while !purge.tier.image().is_some_and(is_due) {
        tokio::time::sleep(pause).await;
    }
    purge.complete(Step::Empty).await;
    tracing::info!(topic = purge.purge.name, "deleted the topic's objects from the bucket");
    tokio::time::sleep(limits.late_margin()).await;
    purge.complete(Step::Empty).await;
    purge.complete(Step::Finish).await;
}

struct Purge {
    tier: Tier,
    purge: Arc<TierPurge>,
    pause: Duration,
}

impl Purge {
    async fn complete(&self, step: Step) {
        let mut has_warned = false;
        while let Err(error) = self.attempt(step).await {
            if !std::mem::replace(&mut has_warned, true) {
                let (topic, error) = (&self.purge.name, error.to_string());
                tracing::warn!(topic, error, "deleting the topic's objects is delayed");
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    async fn attempt(&self, step: Step) -> Result<(), TierError> {
        let current = self.tier.writable().await?;
        let (bucket, mark) = (self.tier.bucket(), keys::deleted_mark(current, self.purge.topic));
        match step {
            Step::Mark if self.purge.is_topic_gone() => {
                // The mark hides the topic from every reader of the bucket.
                self.tier.deletable().await?;
                Ok(bucket.put(&mark, vec![self.purge.name.clone().into()]).await?)
            }
            Step::Mark => Ok(()),
            Step::Empty => {
                // Oldest first, because a reader of the bucket falls back on a generation's parent.
                for generation in self.generations().into_iter().rev() {
                    self.empty(generation).await?;
                }
                Ok(())
            }
            Step::Finish => {
                let marks = self.generations().into_iter();
                let marks = marks.map(|generation| keys::deleted_mark(generation, self.purge.topic));
                self.tier.delete(bucket, marks.collect()).await?;
                self.finish().await
            }
        }
    }

    /// The cluster's own generations, newest first.
    fn generations(&self) -> Vec<Uuid> {
        self.tier
            .image()
            .map(|image| image.own_generations())
            .unwrap_or_default()
    }

    /// The newest manifests go last, because only they name the folders of inherited objects.
    async fn empty(&self, generation: Uuid) -> Result<(), TierError> {
        let mut newest: BTreeMap<PartitionPrefix, String> = BTreeMap::new();
        let folder = keys::topic_prefix(generation, self.purge.topic);
        self.delete_under(self.tier.bucket(), &folder, |key| {
            let (prefix, name) = (PartitionPrefix::of(&key)?, KeyName::parse(&key)?);
            match name {
                _ if !self.purge.covers(prefix.partition.partition, name.epoch()) => None,
                KeyName::Manifest { .. } => match newest.get_mut(&prefix) {
                    Some(known) if *known < key => Some(std::mem::replace(known, key)),
                    Some(_) => Some(key),
                    None => newest.insert(prefix, key),
                },
                KeyName::Data { .. } | KeyName::Page { .. } | KeyName::Inherited { .. } | KeyName::Fork { .. } => {
                    Some(key)
                }
            }
        })
        .await?;
        for key in newest.values() {
            self.empty_origins(key).await?;
        }
        self.tier
            .delete(self.tier.bucket(), newest.into_values().collect())
            .await
    }

    /// Inherited objects belong to another cluster, unless an operator has declared that cluster gone.
    async fn empty_origins(&self, manifest: &str) -> Result<(), TierError> {
        let image = self.tier.image().ok_or(TierError::NoReplica)?;
        let taken_over = image.bucket_origins().filter(|origin| origin.taken_over);
        let taken_over: Vec<Uuid> = taken_over
            .filter_map(|origin| Uuid::from_slice(&origin.generation))
            .collect();
        drop(image);
        if taken_over.is_empty() {
            return Ok(());
        }
        let manifest = match self.tier.manifest(manifest).await {
            Err(error) if error.is_lost() => return Ok(()),
            manifest => manifest?,
        };
        for origin in manifest.origins.keys() {
            if origin
                .generation()
                .is_some_and(|generation| taken_over.contains(&generation))
            {
                let bucket = self.tier.bucket_of(origin)?;
                let inherited = |key: String| manifest.has_inherited(&key, manifest.end).then_some(key);
                self.delete_under(&bucket, &origin.key, inherited).await?;
            }
        }
        Ok(())
    }

    /// Lists a folder page by page. For each key, `choose` may return a key to delete.
    async fn delete_under(
        &self,
        bucket: &Bucket,
        folder: &str,
        mut choose: impl FnMut(String) -> Option<String> + Send,
    ) -> Result<(), TierError> {
        let mut after: Option<String> = None;
        loop {
            let page = bucket.list_page(folder, after.as_deref()).await?;
            let is_last = page.len() < PAGE_OBJECTS;
            after = page.last().map(|object| object.key.clone());
            let keys: Vec<String> = page.into_iter().filter_map(|object| choose(object.key)).collect();
            self.tier.delete(bucket, keys).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn finish(&self) -> Result<(), TierError> {
        let links = self.tier.links()?;
        let request = Request::FinishTierPurge(FinishTierPurgeRequest {
            broker: self.tier.0.config.node.0,
            broker_epoch: links.partitions.broker_epoch().ok_or(TierError::NoReplica)?.0,
            topic_id: id_bytes(self.purge.topic.as_bytes()),
            id: self.purge.id,
        });
        match links
            .controllers
            .submit(request, CONTROLLER_TIMEOUT)
            .await
            .map(|decided| decided.reply)
        {
            Ok(Reply::FinishTierPurge(reply)) if reply.error_code == 0 => Ok(()),
            _ => Err(TierError::NotReady(
                "the controller has not confirmed the purge".to_owned(),
            )),
        }
    }
}
