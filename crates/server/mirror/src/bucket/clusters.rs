//! Finds the clusters in a bucket, and their restore points.

use futures_util::{StreamExt, stream};
use klamm_bucket::PAGE_OBJECTS;
use klamm_restore_points::restore::lineage::{self, Lineage, NoChoice};
use klamm_restore_points::{PointName, keys as point_keys};
use klamm_tiering::{Root, keys};
use klamm_types::{Timestamp, Uuid};

use super::{BucketError, CONCURRENCY, Source};

const GENERATIONS_MAX: usize = 4096;
/// An error lists only so many clusters.
const CLUSTERS_LISTED_MAX: usize = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FoundPoint {
    pub generation: Uuid,
    pub name: PointName,
}

/// Which restore points count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Points {
    Complete,
    AlsoPartial,
}

impl FoundPoint {
    pub fn key(&self) -> String {
        self.name.key(self.generation)
    }
}

impl Source {
    pub async fn root(&self, generation: Uuid) -> Result<Root, BucketError> {
        self.load(&keys::root(generation), Root::BYTES_MAX, Root::decode).await
    }

    /// The cluster with the `wanted` generation, or else the only one besides the cluster with the `own` generations.
    pub async fn lineage(&self, own: &[Uuid], wanted: Option<Uuid>) -> Result<Lineage, BucketError> {
        let folders = self.open(None).await?.list_folders("").await?;
        let generations: Vec<Uuid> = folders.iter().filter_map(|name| name.parse().ok()).collect();
        if generations.len() > GENERATIONS_MAX {
            return Err(BucketError::Crowded(self.url.clone()));
        }
        let loads =
            stream::iter(generations).map(|generation| async move { (generation, self.root(generation).await) });
        let mut roots = Vec::new();
        for (generation, root) in loads.buffered(CONCURRENCY).collect::<Vec<_>>().await {
            match root {
                Ok(root) => roots.push(Root { generation, ..root }),
                // A cluster writes its root before any record.
                Err(BucketError::Store(error)) if error.is_not_found() => {}
                Err(error) if error.is_loss() && wanted.is_some_and(|wanted| wanted != generation) => {}
                Err(error) => return Err(error),
            }
        }
        let url = self.url.clone();
        match lineage::choose(&roots, own, wanted) {
            Ok(lineage) => Ok(lineage),
            Err(NoChoice::Absent) if wanted.is_some() => Err(BucketError::NoSuchGeneration(url)),
            Err(NoChoice::Absent) => Err(BucketError::NoCluster(url)),
            Err(NoChoice::Ambiguous(found)) => {
                let mut clusters = Vec::new();
                for lineage in found.iter().take(CLUSTERS_LISTED_MAX) {
                    clusters.push(self.summary(lineage).await?);
                }
                Err(BucketError::Ambiguous { url, clusters })
            }
        }
    }

    async fn summary(&self, lineage: &Lineage) -> Result<String, BucketError> {
        let root = lineage.newest();
        let backups = match self.choose_point(lineage, Points::AlsoPartial, None).await? {
            Some(point) => format!("last backed up at {}", point.name.time.utc()),
            None => "without backups".to_owned(),
        };
        Ok(format!(
            "{} (begun at {}, {backups})",
            root.generation,
            root.created_at.utc()
        ))
    }

    /// The generation's points whose keys come after `after`, oldest first.
    pub async fn points(
        &self,
        generation: Uuid,
        which: Points,
        after: Option<&str>,
    ) -> Result<Vec<PointName>, BucketError> {
        let (bucket, folder) = (self.open(None).await?, point_keys::points(generation));
        let (mut names, mut after) = (Vec::new(), after.map(str::to_owned));
        loop {
            let mut page = bucket.list_page(&folder, after.as_deref()).await?;
            let listed = PointName::all(page.iter().map(|object| object.key.as_str())).into_iter();
            names.extend(listed.filter(|name| !name.is_partial || which == Points::AlsoPartial));
            if page.len() < PAGE_OBJECTS {
                return Ok(names);
            }
            after = page.pop().map(|object| object.key);
        }
    }

    /// The newest point, or the newest one that has nothing from after `as_of`.
    pub async fn choose_point(
        &self,
        lineage: &Lineage,
        which: Points,
        as_of: Option<Timestamp>,
    ) -> Result<Option<FoundPoint>, BucketError> {
        for generation in lineage.generations() {
            if let Some(name) = PointName::choose(&self.points(generation, which, None).await?, as_of) {
                return Ok(Some(FoundPoint { generation, name }));
            }
        }
        Ok(None)
    }

    /// The newest point, if it is not the one with the `current` key.
    pub async fn later_point(
        &self,
        lineage: &Lineage,
        which: Points,
        current: &str,
    ) -> Result<Option<FoundPoint>, BucketError> {
        for generation in lineage.generations() {
            let after = Some(current).filter(|key| keys::generation_of(key) == Some(generation));
            let name = PointName::choose(&self.points(generation, which, after).await?, None);
            if name.is_some() || after.is_some() {
                return Ok(name.map(|name| FoundPoint { generation, name }));
            }
        }
        Ok(None)
    }
}
