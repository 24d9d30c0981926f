//! Reads another cluster's objects in a bucket. Nothing here writes to that bucket.

mod clusters;
mod logs;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_bucket::{BadUrl, Bucket, Buckets, Cause, OpenError, Url};
use klamm_metadata::Image;
use klamm_metadata::mirror::Link;
use klamm_restore_points::restore::lineage::Lineage;
use klamm_restore_points::restore::topics::{self, SourceTopic};
use klamm_restore_points::{Point, metadata};
use klamm_tiering::{FormatError, Manifest, keys};
use klamm_types::{PartitionId, TopicId, TopicPartition, Uuid};
use tokio::sync::Mutex;
use tokio::time::Instant;

pub(crate) use clusters::{FoundPoint, Points};
pub(crate) use logs::{Inventory, Located};

/// How many requests about single partitions or generations are in flight.
pub(crate) const CONCURRENCY: usize = 32;
/// How long it may take until a link without restore points notices a quorum recovery at the source.
const LINEAGE_AGE_MAX: Duration = Duration::from_secs(60);

/// The bucket of a link.
pub(crate) struct Source {
    buckets: Buckets,
    url: Url,
    config_path: Option<PathBuf>,
    /// The latest view, with the key of its restore point and the time at which it was loaded.
    view: Mutex<Option<(String, Instant, View)>>,
}

/// The state of the source that a link copies.
#[derive(Clone)]
pub(crate) enum View {
    Point(Arc<Point>),
    /// The source has no backups, so each partition's newest manifest counts.
    Manifests(Lineage),
}

/// A view with its topics.
pub(crate) struct Catalog {
    pub view: View,
    /// The metadata of the restore point.
    pub image: Option<Arc<Image>>,
    pub topics: Vec<SourceTopic>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BucketError {
    #[error(transparent)]
    Url(#[from] BadUrl),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] klamm_bucket::Error),
    #[error("reading {location}")]
    Format { location: String, source: FormatError },
    #[error("{0} has no Klamm cluster with that generation")]
    NoSuchGeneration(Url),
    #[error("no Klamm cluster has written to {0}; the URL must be the other cluster's bucket_url")]
    NoCluster(Url),
    #[error("several clusters have written to {url}; choose one with --generation: {}", clusters.join("; "))]
    Ambiguous { url: Url, clusters: Vec<String> },
    #[error("{0} has too many folders")]
    Crowded(Url),
    #[error("the node is stopping")]
    Stopping,
}

impl BucketError {
    /// Whether an object is gone or damaged, whereas the store itself works.
    pub fn is_loss(&self) -> bool {
        match self {
            BucketError::Store(error) => matches!(error.cause, Cause::NotFound | Cause::Short),
            BucketError::Format { source, .. } => !matches!(source, FormatError::Version { .. }),
            _ => false,
        }
    }
}

impl Source {
    pub fn new(buckets: &Buckets, url: &str, config_path: &str) -> Result<Source, BadUrl> {
        Ok(Source {
            buckets: buckets.clone(),
            url: url.parse()?,
            config_path: (!config_path.is_empty()).then(|| config_path.into()),
            view: Mutex::default(),
        })
    }

    pub fn of(buckets: &Buckets, link: &Link) -> Result<Source, BadUrl> {
        Source::new(buckets, &link.bootstrap_servers, &link.config_path)
    }

    pub fn url(&self) -> &Url {
        &self.url
    }

    /// The source's own bucket, or one from which the source has inherited objects. Each call reads the config file, so
    /// that new credentials take effect.
    async fn open(&self, other: Option<&str>) -> Result<Bucket, BucketError> {
        let url = other.map_or_else(|| Ok(self.url.clone()), str::parse)?;
        let (buckets, path) = (self.buckets.clone(), self.config_path.clone());
        let opened = tokio::task::spawn_blocking(move || buckets.open(&url, path.as_deref())).await;
        Ok(opened.map_err(|_| BucketError::Stopping)??)
    }

    async fn load<T>(
        &self,
        key: &str,
        bytes_max: u64,
        decode: impl FnOnce(&[u8]) -> Result<T, FormatError>,
    ) -> Result<T, BucketError> {
        let bytes = self.open(None).await?.get(key, bytes_max).await?;
        decode(&bytes).map_err(|source| self.damaged(key, source))
    }

    fn damaged(&self, key: &str, source: FormatError) -> BucketError {
        let location = format!("{}/{key}", self.url);
        BucketError::Format { location, source }
    }

    pub async fn point(&self, key: &str) -> Result<Point, BucketError> {
        self.load(key, Point::BYTES_MAX, Point::decode).await
    }

    pub async fn metadata(&self, point: &Point) -> Result<Image, BucketError> {
        self.load(&point.metadata, metadata::BYTES_MAX, metadata::decode).await
    }

    /// All callers share one download.
    pub async fn view(&self, link: &Link) -> Result<View, BucketError> {
        let key = link.bucket.as_ref().map_or("", |bucket| &bucket.point);
        let mut cached = self.view.lock().await;
        if let Some((known, at, view)) = &*cached
            && known == key
            && (!key.is_empty() || at.elapsed() < LINEAGE_AGE_MAX)
        {
            return Ok(view.clone());
        }
        let view = match key {
            "" => View::Manifests(self.lineage(&[], generation_of(link)).await?),
            key => View::Point(Arc::new(self.point(key).await?)),
        };
        *cached = Some((key.to_owned(), Instant::now(), view.clone()));
        Ok(view)
    }

    /// The metadata of the `former` catalog are used again if they have not changed.
    pub async fn catalog(&self, link: &Link, former: Option<&Catalog>) -> Result<Catalog, BucketError> {
        let view = self.view(link).await?;
        let (image, topics) = match &view {
            View::Point(point) => {
                let is_same = |former: &&Catalog| former.point().is_some_and(|old| old.metadata == point.metadata);
                let image = match former.filter(is_same).and_then(|former| former.image.clone()) {
                    Some(image) => image,
                    None => Arc::new(self.metadata(point).await?),
                };
                (Some(Arc::clone(&image)), topics::of_point(point, &image))
            }
            View::Manifests(lineage) => (None, self.tiered_topics(lineage).await?),
        };
        Ok(Catalog { view, image, topics })
    }

    async fn tiered_topics(&self, lineage: &Lineage) -> Result<Vec<SourceTopic>, BucketError> {
        let (bucket, mut ids) = (self.open(None).await?, Vec::new());
        for generation in lineage.generations() {
            let folders = bucket.list_folders(&generation.to_string()).await?;
            ids.extend(folders.iter().filter_map(|name| name.parse::<TopicId>().ok()));
        }
        ids.sort();
        ids.dedup();
        let mut by_name = BTreeMap::<String, Manifest>::new();
        for id in ids {
            // The objects of a deleted topic may outlast the creation of its namesake.
            if let Some(manifest) = self.describe(&bucket, lineage, id).await?
                && by_name
                    .get(&manifest.topic.name)
                    .is_none_or(|other| other.written_at < manifest.written_at)
            {
                by_name.insert(manifest.topic.name.clone(), manifest);
            }
        }
        Ok(by_name.values().map(topics::of_manifest).collect())
    }

    /// A manifest of the topic, with the highest known partition count. `None` if the topic is deleted.
    async fn describe(
        &self,
        bucket: &Bucket,
        lineage: &Lineage,
        topic: TopicId,
    ) -> Result<Option<Manifest>, BucketError> {
        let mut numbers = Vec::new();
        for generation in lineage.generations() {
            match bucket.get(&keys::deleted_mark(generation, topic), 1024).await {
                Err(error) if error.is_not_found() => {}
                marked => return Ok(marked.map(|_| None)?),
            }
            let folders = bucket.list_folders(&keys::topic_prefix(generation, topic)).await?;
            numbers.extend(
                folders
                    .iter()
                    .filter_map(|name| name.parse::<u16>().ok())
                    .map(i32::from),
            );
        }
        numbers.sort_unstable();
        for &number in &numbers {
            let key = TopicPartition {
                topic,
                partition: PartitionId(number),
            };
            if let Some(key) = self.newest_manifest(lineage, key).await? {
                let mut manifest = self.load(&key, Manifest::BYTES_MAX, Manifest::decode).await?;
                let count = &mut manifest.topic.partition_count;
                *count = numbers.last().map_or(0, |last| last + 1).max(*count);
                // A topic that can still be restored has a name that no client may use.
                return Ok(Some(manifest).filter(|one| klamm_types::validate_topic_name(&one.topic.name).is_ok()));
            }
        }
        Ok(None)
    }
}

impl Catalog {
    pub fn point(&self) -> Option<&Point> {
        match &self.view {
            View::Point(point) => Some(point),
            View::Manifests(_) => None,
        }
    }

    pub fn topic(&self, id: TopicId) -> Option<&SourceTopic> {
        self.topics.iter().find(|topic| topic.listed.id == id)
    }
}

/// The source's generation when the link was created.
pub(crate) fn generation_of(link: &Link) -> Option<Uuid> {
    Uuid::from_slice(&link.bucket.as_ref()?.generation)
}

/// The partitions of a source topic.
pub(crate) fn partitions_of(topic: &SourceTopic) -> Vec<TopicPartition> {
    let numbers = (0..).map(PartitionId).take(topic.listed.partitions);
    let topic = topic.listed.id;
    numbers.map(|partition| TopicPartition { topic, partition }).collect()
}
