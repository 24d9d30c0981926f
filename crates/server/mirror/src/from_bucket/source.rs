//! Opens a link's bucket, and keeps the view that the link copies.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::mirror_port::MirrorPort;
use klamm_broker::tier::{BucketObjects, open_origin};
use klamm_bucket::{BadUrl, Buckets, OpenError, Url};
use klamm_metadata::mirror::Link;
use klamm_restore_points::Wanted;
use klamm_restore_points::restore::lineage::{self, Lineage, NoChoice};
use klamm_restore_points::survey::catalog::{Catalog, View};
use klamm_restore_points::survey::clusters::{Points, choose_point, roots};
use klamm_restore_points::survey::{self, Copies};
use klamm_tiering::survey::StoreError;
use klamm_types::Uuid;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// How long it may take until a link without restore points notices a quorum recovery at the source.
const LINEAGE_AGE_MAX: Duration = Duration::from_secs(60);
/// An error lists only so many clusters.
const CLUSTERS_LISTED_MAX: usize = 10;

/// The bucket of a link.
pub(crate) struct Source {
    port: MirrorPort,
    buckets: Buckets,
    url: Url,
    config_path: Option<PathBuf>,
    /// The latest view, with the key of its restore point and the time at which it was loaded.
    view: Mutex<Option<(String, Instant, View)>>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum BucketError {
    #[error(transparent)]
    Url(#[from] BadUrl),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0} has no Klamm cluster with that generation")]
    NoSuchGeneration(Url),
    #[error("no Klamm cluster has written to {0}; the URL must be the other cluster's bucket_url")]
    NoCluster(Url),
    #[error("several clusters have written to {url}; choose one with --generation: {}", clusters.join("; "))]
    Ambiguous { url: Url, clusters: Vec<String> },
    #[error("the node is stopping")]
    Stopping,
}

impl Source {
    pub fn of(port: &MirrorPort, buckets: &Buckets, link: &Link) -> Result<Source, BucketError> {
        Ok(Source {
            port: port.clone(),
            buckets: buckets.clone(),
            url: link.bootstrap_servers.parse()?,
            config_path: (!link.config_path.is_empty()).then(|| link.config_path.as_str().into()),
            view: Mutex::default(),
        })
    }

    pub fn url(&self) -> &Url {
        &self.url
    }

    /// Each call reads the config file, so that new credentials take effect.
    pub async fn open(&self) -> Result<BucketObjects, BucketError> {
        let buckets = self.buckets.clone();
        let url = self.url.clone();
        let path = self.config_path.clone();
        let port = self.port.clone();
        let open = move || {
            let bucket = buckets.open(&url, path.as_deref())?;
            let path = path.unwrap_or_default();
            Ok(BucketObjects::new(bucket, move |address| {
                let image = port.image();
                match address
                    .generation()
                    .and_then(|generation| image.bucket_origin(generation))
                {
                    Some(relocated) => open_origin(&buckets, &relocated.url, Path::new(&relocated.config_path)),
                    None => open_origin(&buckets, address.bucket.as_deref().unwrap_or_default(), &path),
                }
            }))
        };
        tokio::task::spawn_blocking(open)
            .await
            .map_err(|_| BucketError::Stopping)?
    }

    /// The cluster with the `wanted` generation, or else the only one besides the cluster with the `own` generations.
    pub async fn lineage(&self, own: &[Uuid], wanted: Option<Uuid>) -> Result<Lineage, BucketError> {
        let store = &self.open().await?;
        let url = self.url.clone();
        let found = match lineage::choose(&roots(store).await?, own, wanted) {
            Ok(lineage) => return Ok(lineage),
            Err(NoChoice::Absent) if wanted.is_some() => return Err(BucketError::NoSuchGeneration(url)),
            Err(NoChoice::Absent) => return Err(BucketError::NoCluster(url)),
            Err(NoChoice::Ambiguous(found)) => found,
        };
        let mut clusters = Vec::new();
        for lineage in found.iter().take(CLUSTERS_LISTED_MAX) {
            let root = lineage.newest();
            let backups = match choose_point(store, &lineage.generations(), Points::AlsoPartial, Wanted::Newest).await?
            {
                Some(point) => format!("last backed up at {}", point.name.time.utc()),
                None => "without backups".to_owned(),
            };
            clusters.push(format!(
                "{} (begun at {}, {backups})",
                root.generation,
                root.created_at.utc()
            ));
        }
        Err(BucketError::Ambiguous { url, clusters })
    }

    pub async fn lineage_until(&self, generation: Uuid) -> Result<Lineage, BucketError> {
        let roots = roots(&self.open().await?).await?;
        Lineage::until(generation, &roots).ok_or_else(|| BucketError::NoSuchGeneration(self.url.clone()))
    }

    /// A restore of one topic stays with its chosen generation.
    pub async fn lineage_of(&self, link: &Link) -> Result<Lineage, BucketError> {
        match generation_of(link) {
            Some(generation) if link.restored_topic().is_some() => self.lineage_until(generation).await,
            generation => self.lineage(&[], generation).await,
        }
    }

    /// The generations of the link's source, newest first.
    pub async fn generations(&self, link: &Link) -> Result<Vec<Uuid>, BucketError> {
        Ok(self.lineage_of(link).await?.generations())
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
            "" => View::Manifests(self.generations(link).await?),
            key => View::Point(Arc::new(survey::point(&self.open().await?, key, Copies::Either).await?)),
        };
        *cached = Some((key.to_owned(), Instant::now(), view.clone()));
        Ok(view)
    }

    pub async fn catalog(&self, link: &Link, former: Option<&Catalog>) -> Result<Catalog, BucketError> {
        Ok(Catalog::load(&self.open().await?, link, self.view(link).await?, former).await?)
    }
}

/// The source's generation when the link was created.
pub(crate) fn generation_of(link: &Link) -> Option<Uuid> {
    Uuid::from_slice(&link.bucket.as_ref()?.generation)
}
