//! A broker's use of its bucket. A broker without a bucket has no [`Tier`], and none of its tasks.
//!
//! Each tiered partition that the broker leads has one task around a [writer](klamm_tiering::writer). The tasks run on the
//! bucket's threads and only visit the partitions' workers, so no acknowledgement ever waits for the store.

mod access;
mod commits;
mod copy;
mod guard;
mod leader;
mod metrics;
mod objects;
mod port;
mod purge;
mod rate;
mod read;
mod repair;
mod state;
mod supervisor;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use klamm_bucket::{Bucket, Buckets};
use klamm_hosting::tier::Term;
use klamm_metadata::Image;
use klamm_partition::ReadFailure;
use klamm_tiering::{Address, FormatError, Manifest};
use klamm_transport::WallClock;
use klamm_types::{NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::controllers::Controllers;
pub use klamm_tiering::writer::{Limits, Status};
pub use metrics::definitions;
pub use objects::{BucketObjects, open_origin};
pub(crate) use port::Replicas;
pub use rate::RateLimit;

/// The node's settings for tiered storage.
#[derive(Clone, Copy, Debug)]
pub struct TierConfig {
    pub node: NodeId,
    pub limits: Limits,
    /// The memory for objects that are being built or stored.
    pub upload_bytes_max: usize,
    /// 0 means no limit. A broker setting in the metadata overrides this value and the next two.
    pub copy_bytes_per_second: u64,
    pub fetch_bytes_per_second: u64,
    pub list_offsets_timeout: Duration,
    pub cache_bytes_max: usize,
}

/// Clones share everything.
#[derive(Clone)]
pub struct Tier(Arc<Inner>);

struct Inner {
    config: TierConfig,
    clock: Clock,
    buckets: Buckets,
    bucket: Bucket,
    runtime: Handle,
    stopping: CancellationToken,
    links: OnceLock<Links>,
    access: access::Access,
    inspections: guard::Inspections,
    commits: commits::Commits,
    copies: copy::Copies,
    reads: read::Reads,
    leaders: Mutex<BTreeMap<TopicPartition, Leader>>,
    /// The running loads of a state at the tiered end.
    loads: Mutex<BTreeMap<TopicPartition, AbortHandle>>,
    metrics: metrics::Metrics,
}

/// The parts of the broker that start after the partitions.
struct Links {
    partitions: Box<dyn Replicas>,
    controllers: Arc<dyn Controllers>,
}

/// The task of one partition.
struct Leader {
    term: Term,
    task: AbortHandle,
    shared: Arc<LeaderShared>,
}

#[derive(Default)]
struct LeaderShared {
    wake: Notify,
    /// The manifest or a page may be lost.
    has_doubt: AtomicBool,
    status: Mutex<Status>,
}

/// Why the bucket or a partition cannot be used now. Each message is complete.
#[derive(Debug, thiserror::Error)]
pub enum TierError {
    #[error(transparent)]
    Store(#[from] klamm_bucket::Error),
    #[error("cannot use {key}: {cause}")]
    Format { key: String, cause: FormatError },
    #[error("cannot open the bucket {url}: {reason}")]
    Origin { url: String, reason: String },
    /// See [`Tier::ready`].
    #[error("{0}")]
    NotReady(String),
    #[error("cannot read the partition's log: {}", klamm_types::chain(.0))]
    Log(ReadFailure),
    #[error("the partition's replica is not available on this broker")]
    NoReplica,
    #[error("{0}")]
    Unrepairable(&'static str),
    #[error(
        "{url} is not the bucket that this cluster uses, because it lacks {claim}; give every broker the same \
         bucket_url and bucket_endpoint, or copy the cluster's objects there. If those objects are lost for good, run \
         `klamm bucket reset`"
    )]
    OtherBucket { url: String, claim: String },
}

impl Tier {
    /// `None` if the node has no bucket of its own. Nothing runs before the partitions start it.
    ///
    /// # Errors
    /// The bucket's threads cannot start.
    pub fn new(config: TierConfig, buckets: Buckets, wall_clock: WallClock) -> std::io::Result<Option<Tier>> {
        let Some(bucket) = buckets.own().cloned() else {
            return Ok(None);
        };
        let clock = Clock::new(wall_clock);
        Ok(Some(Tier(Arc::new(Inner {
            config,
            buckets,
            bucket,
            runtime: klamm_bucket::runtime()?,
            stopping: CancellationToken::new(),
            links: OnceLock::new(),
            access: access::Access::default(),
            inspections: guard::Inspections::default(),
            commits: commits::Commits::default(),
            copies: copy::Copies::new(config.upload_bytes_max),
            reads: read::Reads::new(config.cache_bytes_max, clock.clone()),
            clock,
            leaders: Mutex::default(),
            loads: Mutex::default(),
            metrics: metrics::Metrics::default(),
        }))))
    }

    /// Starts the tasks. `images` changes with each new image; the tasks end when its sender or the partitions do.
    pub(crate) fn start(
        &self,
        partitions: Box<dyn Replicas>,
        controllers: Arc<dyn Controllers>,
        images: watch::Receiver<u64>,
    ) {
        if self
            .0
            .links
            .set(Links {
                partitions,
                controllers,
            })
            .is_ok()
        {
            self.spawn(supervisor::run(self.clone(), images.clone()));
            self.spawn(access::watch(self.clone(), images));
            self.spawn(access::beat(self.clone()));
            self.spawn(guard::patrol(self.clone()));
            self.spawn(commits::send(self.clone()));
        }
    }

    /// Ends all tasks. An upload that is cut short leaves only garbage.
    pub(crate) fn stop(&self) {
        self.0.stopping.cancel();
    }

    pub fn config(&self) -> &TierConfig {
        &self.0.config
    }

    /// The cluster's own bucket. Wait for [`Tier::writable`] before a write, and for [`Tier::deletable`] before a deletion.
    pub fn bucket(&self) -> &Bucket {
        &self.0.bucket
    }

    /// The bucket that holds an object. For another cluster's bucket, this may read a small file with its settings.
    ///
    /// # Errors
    /// The other bucket's URL or settings are unusable.
    fn bucket_of(&self, address: &Address) -> Result<Bucket, TierError> {
        let Some(url) = &address.bucket else {
            return Ok(self.0.bucket.clone());
        };
        let unusable = |reason: String| TierError::Origin {
            url: url.to_string(),
            reason,
        };
        let image = self.image().ok_or(TierError::NoReplica)?;
        // A manifest alone must not send the node's credentials, or its deletions, to a bucket that nobody has attached.
        let origin = address
            .generation()
            .and_then(|generation| image.bucket_origin(generation));
        let origin = origin.ok_or_else(|| unusable("no restore or attachment has named it".to_owned()))?;
        open_origin(&self.0.buckets, &origin.url, Path::new(&origin.config_path))
    }

    /// Reads the cluster's own and inherited objects. Wait for [`Tier::ready`] before taking an object for lost.
    pub fn objects(&self) -> BucketObjects {
        let tier = self.clone();
        BucketObjects::new(self.0.bucket.clone(), move |address| tier.bucket_of(address))
    }

    /// Downloads a manifest from the cluster's own bucket.
    ///
    /// # Errors
    /// The store failed, or the manifest is missing or damaged.
    pub async fn manifest(&self, key: &str) -> Result<Manifest, TierError> {
        let bytes = self.0.bucket.get(key, Manifest::BYTES_MAX).await?;
        Manifest::decode(&bytes).map_err(TierError::format(key))
    }

    /// Makes the partition's writer look at the log now, and not only at its next tick.
    pub(crate) fn wake(&self, partition: TopicPartition) {
        if let Some(leader) = self.0.leaders.lock().get(&partition) {
            leader.shared.wake.notify_one();
        }
    }

    /// The tiered partitions that this broker leads.
    pub fn statuses(&self) -> Vec<(TopicPartition, Status)> {
        let leaders = self.0.leaders.lock();
        let status = |leader: &Leader| leader.shared.status.lock().clone();
        leaders.iter().map(|(&id, leader)| (id, status(leader))).collect()
    }

    /// The newest image that the partitions have been given; `None` before the start and after the end.
    fn image(&self) -> Option<Arc<Image>> {
        self.0.links.get()?.partitions.image()
    }

    fn links(&self) -> Result<&Links, TierError> {
        self.0.links.get().ok_or(TierError::NoReplica)
    }

    /// Runs a task on the bucket's threads until the broker stops.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let task = self.0.stopping.clone().run_until_cancelled_owned(task);
        self.0.runtime.spawn(task).abort_handle()
    }
}

impl std::fmt::Debug for Tier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tier").field(&self.0.bucket).finish()
    }
}

impl TierError {
    fn format(key: &str) -> impl FnOnce(FormatError) -> TierError {
        let key = key.to_owned();
        |cause| TierError::Format { key, cause }
    }

    /// Whether the store has answered, and the object is missing or damaged.
    pub fn is_lost(&self) -> bool {
        match self {
            TierError::Store(error) => !error.cause.is_outage(),
            TierError::Format { cause, .. } => !matches!(cause, FormatError::Version { .. }),
            _ => false,
        }
    }
}
