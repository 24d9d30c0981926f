//! Carries out the [inspections](klamm_hosting::writers) that every write and every deletion in the bucket waits for.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_hosting::writers::{Guard, later_keys, surprises, uses_bucket};
use klamm_metadata::Image;
use klamm_metadata::decide::explain_conflict;
use klamm_metadata_records::metadata::{BucketConflict, BucketWriters};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_metadata_records::requests::{BucketFindings, FoundTierObject, UpdateBackupRequest};
use klamm_tiering::PartitionPrefix;
use klamm_types::Uuid;
use parking_lot::Mutex;

use super::commits::CONTROLLER_TIMEOUT;
use super::{Tier, TierError};

const LISTINGS_AT_ONCE: usize = 16;
/// Also the time for which a failed inspection answers for all callers.
const PAUSE: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Inspections {
    /// Held during an inspection. Has the last failure.
    turn: tokio::sync::Mutex<Option<(Instant, String)>>,
    guard: Mutex<Option<Guard>>,
}

pub(super) async fn patrol(tier: Tier) {
    let interval = tier.0.config.limits.heartbeat_interval();
    loop {
        let pause = if !tier.image().is_some_and(|image| uses_bucket(&image)) {
            PAUSE
        } else if tier.inspect_unless(Vec::new(), |_, _| false).await.is_ok() {
            interval
        } else {
            interval.min(RETRY_INTERVAL)
        };
        tokio::time::sleep(pause).await;
    }
}

fn not_ready(error: impl ToString) -> TierError {
    TierError::NotReady(error.to_string())
}

fn refuse(conflict: Option<&BucketConflict>) -> Result<(), TierError> {
    conflict.map_or(Ok(()), |conflict| Err(not_ready(explain_conflict(conflict))))
}

impl Tier {
    /// The generation under which this broker may write. Only the first call in a generation asks the store.
    ///
    /// # Errors
    /// As [`Tier::ready`]; or this cluster is a stale copy.
    pub async fn writable(&self) -> Result<Uuid, TierError> {
        loop {
            self.ready().await?;
            let (guard, image) = self.guard()?;
            if guard.may_write(&image) {
                return Ok(guard.generation);
            }
            refuse(guard.conflict(&image).filter(|conflict| conflict.is_stale))?;
            let is_decided = |guard: &Guard, _: &Image| {
                guard.is_admitted() || guard.conflict.as_ref().is_some_and(|known| known.is_stale)
            };
            self.inspect_unless(Vec::new(), is_decided).await?;
        }
    }

    /// Like [`Tier::writable`], after a new inspection.
    ///
    /// # Errors
    /// As [`Tier::writable`].
    pub async fn still_writable(&self) -> Result<Uuid, TierError> {
        self.inspect_unless(Vec::new(), |_, _| false).await?;
        self.writable().await
    }

    /// Waits until this broker may delete objects.
    ///
    /// # Errors
    /// As [`Tier::writable`]; or the bucket has a second writer.
    pub async fn deletable(&self) -> Result<(), TierError> {
        let asked_at = self.0.clock.now().moment;
        loop {
            self.writable().await?;
            let (guard, image) = self.guard()?;
            refuse(guard.conflict(&image))?;
            if guard.may_delete(&image, asked_at) {
                return Ok(());
            }
            drop(image);
            if let Some((_, problem)) = &*self.0.inspections.turn.lock().await {
                return Err(not_ready(problem));
            }
            tokio::time::sleep(PAUSE / 4).await;
        }
    }

    /// Reports another writer's keys in a partition's folder, before anybody takes them for orphans.
    pub(super) async fn check_listing(&self, keys: &[String]) -> Result<(), TierError> {
        let found = surprises(&*self.image().ok_or(TierError::NoReplica)?, keys);
        if found.is_empty() {
            return Ok(());
        }
        self.inspect_unless(found, |guard, image| guard.conflict(image).is_some())
            .await
    }

    /// A copy of the current generation's guard.
    fn guard(&self) -> Result<(Guard, Arc<Image>), TierError> {
        let mut guard = self.0.inspections.guard.lock();
        let image = self.image().ok_or(TierError::NoReplica)?;
        let generation = image.generation().ok_or(TierError::NoReplica)?.id;
        guard.take_if(|guard| guard.generation != generation);
        let heartbeat = self.0.config.limits.heartbeat_interval();
        let guard = guard.get_or_insert_with(|| Guard::new(generation, heartbeat, rand::random()));
        Ok((guard.clone(), image))
    }

    async fn inspect_unless(
        &self,
        found: Vec<FoundTierObject>,
        is_needless: fn(&Guard, &Image) -> bool,
    ) -> Result<(), TierError> {
        self.ready().await?;
        let mut failure = self.0.inspections.turn.lock().await;
        let (mut guard, image) = self.guard()?;
        if is_needless(&guard, &image) {
            return Ok(());
        }
        if let Some((_, problem)) = failure.as_ref().filter(|(at, _)| at.elapsed() < PAUSE) {
            return Err(not_ready(problem));
        }
        let outcome = self.inspect(&mut guard, &image, found).await;
        *failure = outcome.as_ref().err().map(|error| (Instant::now(), error.to_string()));
        *self.0.inspections.guard.lock() = Some(guard);
        // No caller may take this error for the loss of its own object.
        outcome.map_err(not_ready)
    }

    async fn inspect(
        &self,
        guard: &mut Guard,
        image: &Image,
        mut found: Vec<FoundTierObject>,
    ) -> Result<(), TierError> {
        let (store, node) = (&self.objects(), self.0.config.node);
        let listings = Vec::from_iter(
            guard
                .folders(image, node)
                .into_iter()
                .map(|folder| self.surprises_in(image, folder)),
        );
        found.extend(
            stream::iter(listings)
                .buffer_unordered(LISTINGS_AT_ONCE)
                .try_concat()
                .await?,
        );
        let seen = guard
            .inspect(store, image, found, self.0.clock.now().moment)
            .await
            .map_err(not_ready)?;
        let writers = match guard.findings(image, node, &seen) {
            Some(findings) => self.report_findings(findings).await?,
            None => image.backup().writers.clone().unwrap_or_default(),
        };
        if let Some(conflict) = writers.conflict.as_ref().filter(|_| writers.conflict != guard.conflict) {
            tracing::error!("{}", explain_conflict(conflict));
        }
        let chores = guard.chores(image, &seen, &writers);
        if chores.has_seen_stale_copy {
            tracing::warn!(
                "a stale copy of this cluster has reached the bucket, and has stopped itself from writing there"
            );
        }
        for (key, bytes) in chores.puts {
            self.0.bucket.put(&key, vec![bytes]).await?;
        }
        guard.finish(&seen, self.0.clock.now().moment);
        if !chores.deletions.is_empty() {
            // Uploads must not wait for a store that refuses deletions. The next inspection finds these marks again.
            let bucket = self.0.bucket.clone();
            self.spawn(async move { drop(bucket.delete(chores.deletions).await) });
        }
        Ok(())
    }

    async fn surprises_in(&self, image: &Image, folder: PartitionPrefix) -> Result<Vec<FoundTierObject>, TierError> {
        let keys = later_keys(&self.objects(), image, folder).await.map_err(not_ready)?;
        Ok(surprises(&*self.image().ok_or(TierError::NoReplica)?, &keys))
    }

    async fn report_findings(&self, findings: BucketFindings) -> Result<BucketWriters, TierError> {
        let request = Request::UpdateBackup(UpdateBackupRequest {
            broker: self.0.config.node.0,
            update: Some(Update::Findings(findings)),
        });
        let decided = self.links()?.controllers.submit(request, CONTROLLER_TIMEOUT).await;
        let refusal = match decided.map(|decided| decided.reply) {
            Ok(Reply::UpdateBackup(reply)) if reply.error_code == 0 => return Ok(reply.writers.unwrap_or_default()),
            Ok(Reply::UpdateBackup(reply)) => reply.error_message,
            Ok(_) => "the reply is for another request".to_owned(),
            Err(error) => error.message,
        };
        Err(not_ready(format_args!(
            "the controller has not confirmed that this cluster is the bucket's only writer: {refusal}"
        )))
    }
}
