//! Deletes expired restore points, and the objects that only they need.
//!
//! Points also expire while backups are off, except for the newest. The points from before a quorum recovery go together,
//! once the new generation alone covers the retention.
//!
//! The listing also shows whether the newest point still has all its own objects. Later points would inherit a gap, for
//! example from a bucket's lifecycle rule, so the next round uploads a damaged partition again.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backup_port::BackupPort;
use klamm_bucket::{Bucket, PAGE_OBJECTS};
use klamm_metadata::Image;
use klamm_restore_points::sweep::Sweep;
use klamm_restore_points::{Index, Point, PointName, keys, schedule};
use klamm_tiering::keys::cluster_prefix;
use klamm_types::{Timestamp, TopicPartition};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::failure::Failure;
use crate::{millis, until};

/// A broker that is often restarted must get to sweep too.
const FIRST_WAIT_MAX: Duration = Duration::from_secs(60);
/// Stands for `klamm.backup.max.loss.ms` in the schedule while backups are off.
const INTERVAL_MIN_WHILE_OFF: Duration = Duration::from_secs(1);

/// The losses that sweeps have found and no round has repaired yet. Clones share this state.
#[derive(Clone, Default)]
pub(crate) struct Damage(Arc<Mutex<Missing>>);

#[derive(Clone, Default)]
pub(crate) struct Missing {
    pub partitions: BTreeSet<TopicPartition>,
    pub metadata: bool,
}

struct Swept {
    /// What the newest point lacks.
    missing: Missing,
    /// Without a new point, a later sweep would delete nothing.
    is_final: bool,
}

struct Sweeper<'a> {
    bucket: &'a Bucket,
    newest: Point,
    /// `None` while no point is old enough to be the base.
    base: Option<(Sweep, Point)>,
    /// The partitions of the newest point that have not been seen with all their objects.
    unseen: BTreeSet<TopicPartition>,
}

impl Damage {
    pub fn current(&self) -> Missing {
        self.0.lock().clone()
    }

    fn found(&self, found: Missing) {
        if found.metadata || !found.partitions.is_empty() {
            tracing::error!(
                partitions = found.partitions.len(),
                lacks_metadata = found.metadata,
                "objects of the newest restore point are missing from the bucket; the next point uploads them again. \
                 Check the bucket's lifecycle rules"
            );
            let mut missing = self.0.lock();
            missing.partitions.extend(found.partitions);
            missing.metadata |= found.metadata;
        }
    }

    pub fn repaired(&self, repaired: &Missing) {
        let mut missing = self.0.lock();
        missing.partitions.retain(|key| !repaired.partitions.contains(key));
        missing.metadata &= !repaired.metadata;
    }
}

/// `None` if the point is missing or damaged, so that the next one begins from nothing.
pub(crate) async fn load_point(bucket: &Bucket, key: &str) -> Result<Option<Point>, Failure> {
    let problem = match bucket.get(key, Point::BYTES_MAX).await {
        Ok(bytes) => match Point::decode(&bytes) {
            Ok(point) => return Ok(Some(point)),
            Err(error) => error.to_string(),
        },
        Err(error) if error.is_not_found() => error.to_string(),
        Err(error) => return Err(error.into()),
    };
    tracing::warn!(key, problem, "a restore point cannot be read");
    Ok(None)
}

pub(crate) async fn run(port: &BackupPort, damage: &Damage) {
    let (mut last, mut longest) = (Instant::now(), FIRST_WAIT_MAX);
    loop {
        let image = port.image();
        let (index, config) = (image.applied_index(), image.backup_config());
        let newest = image.backup().newest.as_ref().map(|newest| newest.key.clone());
        drop(image);
        let (Some(config), Some(newest)) = (config, newest) else {
            port.newer_image(index).await;
            continue;
        };
        let interval = schedule::sweep_interval(millis(config.max_loss_ms), millis(config.retention_ms));
        let wait = interval.min(longest).saturating_sub(last.elapsed());
        if !wait.is_zero() {
            let _ = timeout(wait, port.newer_image(index)).await;
            continue;
        }
        let horizon = Timestamp(port.now().for_expiry().0.saturating_sub(config.retention_ms));
        match sweep(port, &newest, horizon).await {
            Ok(swept) => damage.found(swept.missing),
            Err(error) => warn_of(&error),
        }
        (last, longest) = (Instant::now(), Duration::MAX);
    }
}

/// Sweeps while backups are off, until only the newest point is left. Never returns.
pub(crate) async fn while_off(port: &BackupPort) {
    let has_work = |image: &Image| image.backup().newest.is_some() && image.sweep_broker() == Some(port.node());
    let (mut last, mut longest) = (Instant::now(), FIRST_WAIT_MAX);
    loop {
        until(port, has_work).await;
        let image = port.image();
        let (index, retention_ms) = (image.applied_index(), image.backup_retention_ms());
        let newest = image.backup().newest.clone().unwrap_or_default().key;
        drop(image);
        let interval = schedule::sweep_interval(INTERVAL_MIN_WHILE_OFF, millis(retention_ms));
        let wait = interval.min(longest).saturating_sub(last.elapsed());
        if !wait.is_zero() {
            let _ = timeout(wait, port.newer_image(index)).await;
            continue;
        }
        match sweep(
            port,
            &newest,
            Timestamp(port.now().for_expiry().0.saturating_sub(retention_ms)),
        )
        .await
        {
            Ok(swept) if swept.is_final => return std::future::pending().await,
            Ok(_) => {}
            Err(error) => warn_of(&error),
        }
        (last, longest) = (Instant::now(), Duration::MAX);
    }
}

fn warn_of(error: &Failure) {
    tracing::warn!(%error, "deleting expired restore points failed; the next sweep tries again");
}

async fn sweep(port: &BackupPort, newest: &str, horizon: Timestamp) -> Result<Swept, Failure> {
    port.tier().ready().await?;
    let bucket = port.tier().bucket();
    let Some(newest) = load_point(bucket, newest).await? else {
        let (missing, is_final) = (Missing::default(), true);
        return Ok(Swept { missing, is_final });
    };
    let base = expire_points(bucket, &newest, horizon).await?;
    let base_round = base.as_ref().map(|(sweep, _)| sweep.base.round);
    let with_index = newest.entries().filter(|(_, entry)| entry.index.is_some());
    let unseen = with_index.map(|(key, _)| key).collect();
    let mut sweeper = Sweeper {
        bucket,
        newest,
        base,
        unseen,
    };
    let lacks_metadata = !sweeper.sweep_metadata().await?;
    sweeper.sweep_partitions().await?;
    let are_ancestors_gone = base_round.is_some() && delete_ancestors(port, &sweeper.newest).await?;
    let is_final = are_ancestors_gone && base_round == Some(sweeper.newest.name.round);
    let missing = Missing {
        partitions: sweeper.unseen,
        metadata: lacks_metadata,
    };
    Ok(Swept { missing, is_final })
}

/// Deletes the backups of the generations that quorum recoveries have ended. Returns false during the recovery hold,
/// because only those backups have the topics that the recovered metadata lack.
async fn delete_ancestors(port: &BackupPort, newest: &Point) -> Result<bool, Failure> {
    let image = port.image();
    let generation = image.generation().filter(|own| own.id == newest.generation);
    let Some(generation) = generation.filter(|_| !image.has_recovery_hold()).cloned() else {
        return Ok(false);
    };
    drop(image);
    let bucket = port.tier().bucket();
    for ancestor in generation.ancestors {
        // The points go first, so that no restore chooses one that lacks objects.
        for folder in [keys::points(ancestor), cluster_prefix(ancestor)] {
            let mut after = None;
            loop {
                let page = bucket.list_page(&folder, after.as_deref()).await?;
                let is_last = page.len() < PAGE_OBJECTS;
                after = page.last().map(|object| object.key.clone());
                let is_ours = |key: &String| PointName::parse(key).is_some() || keys::round_of(key).is_some();
                delete(
                    bucket,
                    page.into_iter().map(|object| object.key).filter(is_ours).collect(),
                )
                .await?;
                if is_last {
                    break;
                }
            }
        }
    }
    Ok(true)
}

/// Returns the oldest point that stays, if it is old enough to tell garbage from needed objects.
async fn expire_points(bucket: &Bucket, newest: &Point, horizon: Timestamp) -> Result<Option<(Sweep, Point)>, Failure> {
    let generation = newest.generation;
    let listed = bucket.list(&keys::points(generation)).await?;
    let names = PointName::all(listed.iter().map(|object| object.key.as_str()));
    let Some(sweep) = Sweep::plan(&names, newest.name.round, horizon) else {
        return Ok(None);
    };
    let Some(base) = load_point(bucket, &sweep.base.key(generation)).await? else {
        return Ok(None);
    };
    delete(bucket, sweep.expired.iter().map(|name| name.key(generation)).collect()).await?;
    Ok(Some((sweep, base)))
}

async fn delete(bucket: &Bucket, keys: Vec<String>) -> Result<(), Failure> {
    for chunk in keys.chunks(PAGE_OBJECTS) {
        bucket.delete(chunk.to_vec()).await?;
    }
    Ok(())
}

impl Sweeper<'_> {
    /// Returns whether the newest point's metadata exist.
    async fn sweep_metadata(&self) -> Result<bool, Failure> {
        let listed = self.bucket.list(&keys::metadata_folder(self.newest.generation)).await?;
        let mut keys: Vec<String> = listed.into_iter().map(|object| object.key).collect();
        let exists = keys.iter().any(|key| **key == *self.newest.metadata);
        if let Some((sweep, base)) = &self.base {
            keys.retain(|key| sweep.is_old(key) && **key != *base.metadata);
            delete(self.bucket, keys).await?;
        }
        Ok(exists)
    }

    /// A listing is sorted, so only one partition's keys are in memory at a time.
    async fn sweep_partitions(&mut self) -> Result<(), Failure> {
        let folder = keys::partitions_folder(self.newest.generation);
        let (mut after, mut current, mut listed) = (None::<String>, None, BTreeSet::new());
        loop {
            let page = self.bucket.list_page(&folder, after.as_deref()).await?;
            let is_last = page.len() < PAGE_OBJECTS;
            after = page.last().map(|object| object.key.clone());
            for object in page {
                let partition = keys::partition_of(&object.key);
                if partition != current {
                    self.sweep_partition(current, std::mem::take(&mut listed)).await?;
                    current = partition;
                }
                listed.insert(object.key);
            }
            if is_last {
                return self.sweep_partition(current, listed).await;
            }
        }
    }

    async fn sweep_partition(
        &mut self,
        key: Option<TopicPartition>,
        mut listed: BTreeSet<String>,
    ) -> Result<(), Failure> {
        let Some(key) = key else { return Ok(()) };
        let needed = self.keys_in(&self.newest, key).await?;
        if needed.is_some_and(|needed| needed.is_subset(&listed)) {
            self.unseen.remove(&key);
        }
        let Some((sweep, base)) = &self.base else { return Ok(()) };
        listed.retain(|key| sweep.is_old(key));
        if !listed.is_empty()
            && let Some(needed) = self.keys_in(base, key).await?
        {
            delete(self.bucket, listed.difference(&needed).cloned().collect()).await?;
        }
        Ok(())
    }

    /// The keys of a partition's index and own objects in a point; `None` if the index is missing or damaged.
    async fn keys_in(&self, point: &Point, key: TopicPartition) -> Result<Option<BTreeSet<String>>, Failure> {
        let Some(name) = point.entry(key).and_then(|entry| entry.index.as_deref()) else {
            return Ok(Some(BTreeSet::new()));
        };
        let index = match self.bucket.get(name, Index::BYTES_MAX).await {
            Ok(bytes) => Index::decode(&bytes).ok(),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        Ok(index.map(|index| index.own_keys().chain([name]).map(str::to_owned).collect()))
    }
}
