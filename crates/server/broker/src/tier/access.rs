//! Makes sure that this broker's bucket is the cluster's bucket before the broker writes to it.
//!
//! The first broker stores an object with a random key, the *claim*, and records that key in the metadata. A broker with
//! another endpoint or prefix cannot find the claim. Without this check, it would commit pointers to objects that no
//! other broker can read. A bucket that has lost the claim, but has other objects that the metadata name, gets it back.

use std::time::{Duration, Instant};

use klamm_metadata::Image;
use klamm_metadata::image::BucketGeneration;
use klamm_metadata_records::requests::ClaimBucketRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_tiering::{Root, keys};
use klamm_types::{TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::commits::CONTROLLER_TIMEOUT;
use super::{Tier, TierError};

/// How long a failed check answers for all callers.
const FAILURE_LIFETIME: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between checks, in which an idle broker notices lost access or an emptied bucket.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Access {
    /// Held during a check.
    turn: tokio::sync::Mutex<()>,
    found: Mutex<Found>,
    /// The generations to adopt from, and the generation for which they were listed.
    relatives: tokio::sync::Mutex<Option<(Uuid, Vec<Uuid>)>>,
}

#[derive(Default)]
struct Found {
    verified: Option<Uuid>,
    has_lost_claim: bool,
    failure: Option<(Instant, String)>,
}

/// Checks the bucket when the cluster gets a generation, and from time to time.
pub(super) async fn watch(tier: Tier, mut images: watch::Receiver<u64>) {
    loop {
        while tier.image().is_none_or(|image| image.generation().is_none()) {
            if images.changed().await.is_err() {
                return;
            }
        }
        // Only a successful request of the same kind ends the report of an outage.
        let is_usable = if tier.0.bucket.failure().is_some() {
            tier.probe().await.is_ok()
        } else {
            let _turn = tier.0.access.turn.lock().await;
            tier.check().await.is_ok()
        };
        tokio::time::sleep(if is_usable { CHECK_INTERVAL } else { RETRY_INTERVAL }).await;
    }
}

/// Shows the clusters that have inherited objects that this cluster is still running. One broker does so.
pub(super) async fn beat(tier: Tier) {
    let interval = tier.0.config.limits.heartbeat_interval();
    let has_tiers = |image: &Image| image.tiered_topics().next().is_some() || image.tier_purges().len() > 0;
    loop {
        let image = tier
            .image()
            .filter(|image| image.sweep_broker() == Some(tier.0.config.node) && has_tiers(image));
        let mut pause = FAILURE_LIFETIME;
        if let Some(root) = image.and_then(|image| Some(describe(&image).ok()?.1))
            && tier.writable().await.is_ok()
        {
            let stored = tier
                .0
                .bucket
                .put(&keys::heartbeat(root.generation), vec![root.encode_heartbeat(interval)])
                .await;
            pause = if stored.is_ok() {
                interval
            } else {
                interval.min(RETRY_INTERVAL)
            };
        }
        tokio::time::sleep(pause).await;
    }
}

impl Tier {
    /// The cluster's generation, once this broker may read. Only the first call in a generation asks the store.
    ///
    /// # Errors
    /// The store or the controller cannot be reached, or the bucket is not the cluster's.
    pub async fn ready(&self) -> Result<Uuid, TierError> {
        let access = &self.0.access;
        let verified = || {
            let current = self.image()?.generation()?.id;
            access.found.lock().verified.filter(|&verified| verified == current)
        };
        if let Some(generation) = verified() {
            return Ok(generation);
        }
        let _turn = access.turn.lock().await;
        let failure = access.found.lock().failure.clone();
        match (verified(), failure) {
            (Some(generation), _) => Ok(generation),
            (None, Some((at, problem))) if at.elapsed() < FAILURE_LIFETIME => Err(TierError::NotReady(problem)),
            (None, _) => self.check().await,
        }
    }

    /// Why this broker cannot use its bucket, as far as its latest requests show.
    pub fn problem(&self) -> Option<String> {
        let failure = self.0.access.found.lock().failure.clone();
        let failure = failure.map(|(_, problem)| problem);
        failure.or_else(|| self.0.bucket.failure().map(|error| error.to_string()))
    }

    /// Tries each kind of request now, with a small object.
    ///
    /// # Errors
    /// The first request that fails, or the bucket is not the cluster's.
    pub async fn probe(&self) -> Result<(), TierError> {
        let _turn = self.0.access.turn.lock().await;
        let generation = self.check().await?;
        let (bucket, folder) = (&self.0.bucket, keys::probe_prefix(generation));
        let key = format!("{folder}{}", self.0.config.node);
        bucket.put(&key, vec![key.clone().into()]).await?;
        let (read, listed) = (
            bucket.get_range(&key, 0..1).await,
            bucket.list_page(&folder, None).await,
        );
        let deleted = bucket.delete(vec![key]).await;
        Ok(read.and(listed).and(deleted)?)
    }

    /// Whether the store answers, and has none of the cluster's objects.
    ///
    /// # Errors
    /// The store or the controller cannot be reached.
    pub async fn is_other_bucket(&self) -> Result<bool, TierError> {
        let _turn = self.0.access.turn.lock().await;
        match self.check().await {
            Err(TierError::OtherBucket { .. }) => Ok(true),
            checked => checked.map(|_| false),
        }
    }

    /// Whether this broker has had to store the claim again. The evidence for that may have been its own heartbeat in an
    /// empty mount point.
    pub fn has_lost_claim(&self) -> bool {
        self.0.access.found.lock().has_lost_claim
    }

    async fn check(&self) -> Result<Uuid, TierError> {
        let outcome = self.verify().await;
        let mut found = self.0.access.found.lock();
        let problem = outcome.as_ref().err().map(TierError::to_string);
        match (&problem, found.failure.is_some()) {
            (Some(problem), false) => tracing::warn!(problem, "this broker cannot use its bucket"),
            (None, true) => tracing::info!("this broker can use its bucket again"),
            _ => {}
        }
        found.failure = problem.map(|problem| (Instant::now(), problem));
        // An outage says nothing about which bucket this is.
        if !matches!(outcome, Err(TierError::Store(_))) {
            found.verified = outcome.as_ref().ok().copied();
        }
        outcome
    }

    async fn verify(&self) -> Result<Uuid, TierError> {
        let image = self.image().ok_or(TierError::NoReplica)?;
        let (generation, root) = describe(&image)?;
        let claim = if generation.claim.is_empty() {
            self.claim(generation.id).await?
        } else {
            generation.claim.clone()
        };
        let bucket = &self.0.bucket;
        if !self.exists(&claim).await? {
            if !self.has_other_evidence(&image).await? {
                return Err(TierError::OtherBucket {
                    url: bucket.url().to_string(),
                    claim,
                });
            }
            tracing::warn!(
                claim,
                "the bucket has lost the cluster's claim; storing it again. Check the lifecycle rules"
            );
            self.0.access.found.lock().has_lost_claim = true;
            bucket.put(&claim, vec![generation.id.to_string().into()]).await?;
        }
        // Every broker would write the same bytes.
        let key = keys::root(generation.id);
        let stored = bucket.get(&key, Root::BYTES_MAX).await.map_err(TierError::from);
        match stored.and_then(|bytes| Root::decode(&bytes).map_err(TierError::format(&key))) {
            Err(error) if error.is_lost() => self.store_root(root, &generation.ancestors).await?,
            stored => drop(stored?),
        }
        Ok(generation.id)
    }

    /// First stores a root for each of the latest ancestors that has never used the bucket.
    async fn store_root(&self, root: Root, ancestors: &[Uuid]) -> Result<(), TierError> {
        let mut missing = vec![root];
        for ancestor in root.substitutes(ancestors) {
            let id = ancestor.generation;
            if self.exists(&keys::root(id)).await? || self.exists(&keys::heartbeat(id)).await? {
                break;
            }
            missing.push(ancestor);
        }
        // The oldest comes first, because the next attempt stops at the first root that exists.
        for root in missing.iter().rev() {
            self.0
                .bucket
                .put(&keys::root(root.generation), vec![root.encode()])
                .await?;
        }
        Ok(())
    }

    /// Only a broker that had found the claim has written these objects.
    async fn has_other_evidence(&self, image: &Image) -> Result<bool, TierError> {
        let own = image.own_generations().into_iter();
        let mut evidence = Vec::from_iter(own.flat_map(|id| [keys::root(id), keys::heartbeat(id)]));
        evidence.extend(image.last_restore_point().map(|point| point.key.clone()));
        for key in evidence {
            if self.exists(&key).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn exists(&self, key: &str) -> Result<bool, TierError> {
        match self.0.bucket.get(key, Root::BYTES_MAX).await {
            Err(error) if error.cause.is_outage() => Err(error.into()),
            read => Ok(!read.is_err_and(|error| error.is_not_found())),
        }
    }

    /// Returns the claim that is in force, which may be another broker's.
    async fn claim(&self, generation: Uuid) -> Result<String, TierError> {
        let key = keys::claim(generation, rand::random());
        self.0.bucket.put(&key, vec![generation.to_string().into()]).await?;
        let request = Request::ClaimBucket(ClaimBucketRequest { key: key.clone() });
        let decided = self.links()?.controllers.submit(request, CONTROLLER_TIMEOUT).await;
        let refusal = match decided.map(|decided| decided.reply) {
            Ok(Reply::ClaimBucket(reply)) if reply.error_code == 0 => {
                if reply.key != key {
                    // A leftover claim means nothing.
                    let _ = self.0.bucket.delete(vec![key]).await;
                }
                return Ok(reply.key);
            }
            Ok(Reply::ClaimBucket(reply)) => reply.error_message,
            Ok(_) => "the reply is for another request".to_owned(),
            Err(error) => error.message,
        };
        Err(TierError::NotReady(format!(
            "the controller has not recorded the cluster's bucket: {refusal}"
        )))
    }

    /// The generations in which a partition looks for a manifest after a quorum recovery, newest first.
    pub(super) async fn adoption_order(&self, partition: TopicPartition) -> Result<Vec<Uuid>, TierError> {
        let order = self.relatives().await?;
        let image = self.image().ok_or(TierError::NoReplica)?;
        Ok(klamm_hosting::tier::adoption_order(&image, partition, order))
    }

    async fn relatives(&self) -> Result<Vec<Uuid>, TierError> {
        let current = self.ready().await?;
        let mut known = self.0.access.relatives.lock().await;
        if let Some((_, order)) = known.as_ref().filter(|(generation, _)| *generation == current) {
            return Ok(order.clone());
        }
        let folders = self.0.bucket.list_folders("").await?;
        let mut roots = Vec::new();
        for generation in folders.iter().filter_map(|name| name.parse().ok()) {
            match self.0.bucket.get(&keys::root(generation), Root::BYTES_MAX).await {
                Ok(bytes) => roots.extend(Root::decode(&bytes).ok()),
                Err(error) if error.cause.is_outage() => return Err(error.into()),
                Err(_) => {}
            }
        }
        let image = self.image().ok_or(TierError::NoReplica)?;
        let order = Root::adoption_order(current, &describe(&image)?.0.ancestors, &roots);
        *known = Some((current, order.clone()));
        Ok(order)
    }
}

fn describe(image: &Image) -> Result<(&BucketGeneration, Root), TierError> {
    let (Some(generation), Some(cluster_id)) = (image.generation(), image.cluster_id()) else {
        let reason = image
            .lacks_bucket()
            .unwrap_or_else(|| "no broker has registered yet".to_owned());
        return Err(TierError::NotReady(format!(
            "the cluster does not use a bucket: {reason}"
        )));
    };
    let root = Root {
        generation: generation.id,
        cluster_id,
        parent: generation.parent(),
        created_at: generation.created_at,
    };
    Ok((generation, root))
}
