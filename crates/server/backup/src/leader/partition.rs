//! Uploads one partition up to the cut: finds the index to build on, copies the ranges that the core names, and stores
//! the new index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_broker::backup_port::BackupPort;
use klamm_bucket::Bucket;
use klamm_proto::peer::v1::{BackupIndex, BackupProgress};
use klamm_restore_points::Index;
use klamm_restore_points::keys::Folder;
use klamm_restore_points::upload::{LocalLog, Upload, can_use_tier};
use klamm_tiering::{Listing, Manifest};
use klamm_types::{TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::job::{Order, Round};
use crate::failure::Failure;
use crate::messages::partition_message;

/// A long upload stores its progress after so many objects, so that the next leader can continue it.
const OBJECTS_PER_PROGRESS: u64 = 8;

/// The newest index of each partition that this broker has uploaded. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Indexes(Arc<Mutex<BTreeMap<TopicPartition, Known>>>);

struct Known {
    origin: Origin,
    /// `None` until the index is stored.
    key: Option<Arc<str>>,
    /// Without the tier's objects, which each round takes from the manifest.
    index: Index,
}

/// What an upload builds on. Objects from another origin may have been swept.
#[derive(Clone, PartialEq, Eq)]
struct Origin {
    generation: Uuid,
    parent: u64,
    parent_index: Option<Arc<str>>,
}

pub(super) struct Uploader<'a> {
    pub port: &'a BackupPort,
    pub indexes: &'a Indexes,
    pub round: Round,
    pub progress: &'a watch::Sender<BackupProgress>,
}

impl Indexes {
    pub fn keep_only(&self, partitions: &[TopicPartition]) {
        let kept: BTreeSet<&TopicPartition> = partitions.iter().collect();
        self.0.lock().retain(|partition, _| kept.contains(partition));
    }

    fn get(&self, partition: TopicPartition, origin: &Origin) -> Option<Index> {
        let all = self.0.lock();
        let known = all.get(&partition)?;
        let is_parent = known.key.is_some() && known.key == origin.parent_index;
        (is_parent || known.origin == *origin).then(|| known.index.clone())
    }

    fn set(&self, partition: TopicPartition, origin: Origin, key: Option<Arc<str>>, index: &Index) {
        let index = Index {
            tier: Listing::default(),
            ..index.clone()
        };
        self.0.lock().insert(partition, Known { origin, key, index });
    }
}

impl Uploader<'_> {
    pub async fn upload(&self, order: Order) -> Result<BackupIndex, Failure> {
        let (manifest_key, manifest) = self.manifest(&order).await?.unzip();
        let (base, object_bytes) = (self.base(&order).await?, self.object_bytes());
        let cut = (order.reading.bounds, &order.epochs);
        let log = self.log(&order).await?;
        let manifest = manifest.filter(|manifest| can_use_tier(manifest, &log));
        let mut upload = Upload::new(base, cut, manifest.as_ref(), object_bytes)?;
        let objects = self.copy(&order, log, &mut upload).await?;
        if objects > 0 && order.bytes_left >= object_bytes {
            self.store_progress(&order, upload.index()).await?;
        }
        upload.outcome()?;
        let (index, key) = (
            upload.index(),
            self.folder(&order).index(self.round.number, rand::random()),
        );
        let encoded = index.encode();
        // An index beyond the format's limits must fail now, not at a restore.
        Index::decode(&encoded)?;
        self.bucket().put(&key, vec![encoded]).await?;
        let origin = self.origin(&order);
        self.indexes
            .set(order.partition, origin, Some(key.as_str().into()), index);
        Ok(BackupIndex {
            partition: Some(partition_message(order.partition)),
            key,
            bytes: index.chain.bytes(),
            tiered_bytes: index.tiered_bytes(),
            manifest: manifest_key.as_deref().map(str::to_owned),
        })
    }

    /// Returns the number of new objects.
    async fn copy(&self, order: &Order, mut log: LocalLog, upload: &mut Upload) -> Result<u64, Failure> {
        let (folder, round, epoch) = (self.folder(order), self.round.number, order.reading.leader_epoch);
        let (mut left, mut objects) = (order.bytes_left, 0);
        loop {
            if Instant::now() >= self.round.hurries_from {
                upload.hurry();
            }
            let range = upload.next(&log);
            let before = std::mem::replace(&mut left, upload.bytes_left(&log));
            self.report(|progress| progress.bytes_left = progress.bytes_left.saturating_sub(before) + left);
            let Some(range) = range else { return Ok(objects) };
            let key = move |_, _| folder.data(round, rand::random());
            let copied = self.port.tier().copy_range(order.partition, epoch, range.clone(), key);
            let copied = copied.await;
            log = self.log(order).await?;
            let object = match copied {
                // The records were deleted meanwhile. The core knows where to go on.
                Err(_) if log.start > range.start => continue,
                copied => copied?,
            };
            if !(object.base <= range.start && range.start < object.end && object.end <= range.end) {
                return Err(Failure::Misread);
            }
            self.report(|progress| progress.bytes_uploaded += object.bytes);
            upload.copied(object, &log);
            self.indexes
                .set(order.partition, self.origin(order), None, upload.index());
            objects += 1;
            if objects % OBJECTS_PER_PROGRESS == 0 {
                self.store_progress(order, upload.index()).await?;
            }
        }
    }

    /// The newest committed manifest, if the partition has one.
    async fn manifest(&self, order: &Order) -> Result<Option<(Arc<str>, Manifest)>, Failure> {
        let (image, key) = (self.port.image(), order.partition);
        let epoch = image
            .partition(key.topic, key.partition)
            .map(|state| state.leader_epoch);
        if epoch != Some(order.reading.leader_epoch) || image.awaits_adoption(key) {
            return Err(Failure::Moved);
        }
        let name = image.tier_pointer(key).map(|pointer| Arc::clone(&pointer.manifest));
        drop(image);
        let Some(name) = name.filter(|name| !name.is_empty()) else {
            return Ok(None);
        };
        let manifest = self.port.tier().manifest(&name).await?;
        Ok(Some((name, manifest)))
    }

    /// The most advanced index that builds on the newest restore point.
    async fn base(&self, order: &Order) -> Result<Index, Failure> {
        if let Some(index) = self.indexes.get(order.partition, &self.origin(order)) {
            return Ok(index);
        }
        if order.bytes_left >= self.object_bytes()
            && let Some(index) = self.load(&self.progress_key(order)).await?
        {
            return Ok(index);
        }
        let Some(key) = &order.parent_index else {
            return Ok(Index::default());
        };
        let index = self.load(key).await?;
        if index.is_none() {
            tracing::warn!(
                key = &**key,
                "a backup's index is missing or damaged; uploading its partition again"
            );
        }
        Ok(index.unwrap_or_default())
    }

    /// `None` if the index is missing or damaged.
    async fn load(&self, key: &str) -> Result<Option<Index>, Failure> {
        match self.bucket().get(key, Index::BYTES_MAX).await {
            Ok(bytes) => Ok(Index::decode(&bytes).ok()),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    async fn store_progress(&self, order: &Order, index: &Index) -> Result<(), Failure> {
        Ok(self
            .bucket()
            .put(&self.progress_key(order), vec![index.encode()])
            .await?)
    }

    async fn log(&self, order: &Order) -> Result<LocalLog, Failure> {
        let position = self.port.positions(&[order.partition]).await.pop();
        let position = position.filter(|position| position.leader_epoch == order.reading.leader_epoch);
        let position = position.ok_or(Failure::Moved)?;
        Ok(LocalLog {
            start: position.local_start.max(position.log_start),
            recopy_offset: position.recopy_offset,
            bytes: position.log_bytes,
        })
    }

    /// A poll reads the progress when its time is up, so nobody is woken.
    fn report(&self, change: impl FnOnce(&mut BackupProgress)) {
        self.progress.send_if_modified(|progress| {
            change(progress);
            false
        });
    }

    fn origin(&self, order: &Order) -> Origin {
        Origin {
            generation: self.round.generation,
            parent: self.round.parent,
            parent_index: order.parent_index.clone(),
        }
    }

    fn progress_key(&self, order: &Order) -> String {
        self.folder(order)
            .progress(self.round.parent, order.parent_index.as_deref())
    }

    fn folder(&self, order: &Order) -> Folder {
        Folder {
            generation: self.round.generation,
            partition: order.partition,
        }
    }

    fn bucket(&self) -> &Bucket {
        self.port.tier().bucket()
    }

    fn object_bytes(&self) -> u64 {
        self.port.tier().config().limits.object_bytes as u64
    }
}
