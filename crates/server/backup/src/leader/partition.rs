//! Uploads one partition up to the cut: finds the index to build on, copies the ranges that the core names, and stores
//! the new index.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_broker::backup_port::BackupPort;
use klamm_bucket::Bucket;
use klamm_proto::peer::v1::{BackupIndex, BackupProgress};
use klamm_restore_points::Index;
use klamm_restore_points::keys::{self, Folder};
use klamm_restore_points::pack::{Content, is_small};
use klamm_restore_points::round::Order;
use klamm_restore_points::survey::{self, Copies};
use klamm_restore_points::upload::{LocalLog, Upload, can_use_tier};
use klamm_tiering::survey::found;
use klamm_tiering::{Address, BuiltObject, Listing, Manifest, ObjectEntry};
use klamm_types::{EpochStarts, Offset, TopicPartition, Uuid};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::job::Round;
use super::packs::Packs;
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
    pub packs: Option<Packs>,
    pub progress: &'a watch::Sender<BackupProgress>,
}

/// A partition whose upload is complete once the round's packs are stored.
pub(super) struct Finished {
    partition: TopicPartition,
    origin: Origin,
    index: Index,
    message: BackupIndex,
}

#[derive(PartialEq, Eq)]
enum Copied {
    All,
    Paused,
}

impl Indexes {
    pub fn keep(&self, stored: Finished) -> BackupIndex {
        self.set(
            stored.partition,
            stored.origin,
            Some(stored.message.key.as_str().into()),
            &stored.index,
        );
        stored.message
    }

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
    /// `epochs` are those of the log at the cut. Returns `None` if the upload has paused.
    pub async fn upload(&self, order: &Order, epochs: &EpochStarts) -> Result<Option<Finished>, Failure> {
        let (manifest_key, manifest) = self.manifest(order).await?.unzip();
        let base = self.base(order).await?;
        let log = self.log(order).await?;
        let manifest = manifest.filter(|manifest| can_use_tier(manifest, &log));
        let mut upload = Upload::new(
            base,
            (order.reading.bounds, epochs),
            manifest.as_ref(),
            self.object_bytes(),
        );
        upload.discard(&order.lost, &log);
        if self.copy(order, log, &mut upload).await? == Copied::Paused {
            return Ok(None);
        }
        upload.outcome()?;
        if order.repack && Instant::now() < self.round.hurries_from {
            self.repack(&mut upload).await?;
        }
        let index = upload.index();
        let message = BackupIndex {
            partition: Some(partition_message(order.partition)),
            key: self.store_index(order, index).await?,
            bytes: index.chain.bytes(),
            tiered_bytes: index.tiered_bytes(),
            manifest: manifest_key.as_deref().map(str::to_owned),
        };
        let index = Index {
            tier: Listing::default(),
            ..index.clone()
        };
        Ok(Some(Finished {
            partition: order.partition,
            origin: self.origin(order),
            index,
            message,
        }))
    }

    async fn copy(&self, order: &Order, mut log: LocalLog, upload: &mut Upload) -> Result<Copied, Failure> {
        let mut left = order.bytes_left;
        // The objects that the stored progress lacks.
        let mut unsaved = 0;
        let mut has_member = false;
        loop {
            if Instant::now() >= self.round.hurries_from {
                upload.hurry();
            }
            let range = upload.next(&log);
            self.port.compaction_holds().copied(order.partition, upload.chain_end());
            let before = std::mem::replace(&mut left, upload.bytes_left(&log));
            self.report(|progress| progress.bytes_left = progress.bytes_left.saturating_sub(before) + left);
            let pauses = left >= self.object_bytes() && !has_member && upload.may_pause(&log) && self.is_overdue();
            let is_ending = (pauses || range.is_none()) && unsaved > 0 && order.bytes_left >= self.object_bytes();
            if is_ending || unsaved >= OBJECTS_PER_PROGRESS {
                self.store_progress(order).await?;
                unsaved = 0;
            }
            let range = match range {
                None => return Ok(Copied::All),
                Some(_) if pauses => return Ok(Copied::Paused),
                Some(range) => range,
            };
            let built = self
                .port
                .tier()
                .build_range(order.partition, order.reading.leader_epoch, range.clone(), log.bytes)
                .await;
            let start_before = log.start;
            log = self.log(order).await?;
            let built = match built {
                // Segments were deleted meanwhile. The core knows where to go on.
                Err(_) if log.start > start_before => continue,
                built => built?,
            };
            if !(built.base <= range.start && range.start < built.end && built.end <= range.end) {
                return Err(Failure::Misread);
            }
            let object = self.store(order, built, range.end).await?;
            has_member |= keys::member(&object.address.key).is_some();
            self.report(|progress| progress.bytes_uploaded += object.bytes);
            upload.copied(object, &log);
            // A later attempt must not build on a pack that this attempt may fail to store.
            if !has_member && !upload.is_repairing() {
                self.indexes
                    .set(order.partition, self.origin(order), None, upload.index());
                unsaved += 1;
            }
        }
    }

    /// Whether the other partitions have waited long enough for their point. Every round makes some progress first.
    fn is_overdue(&self) -> bool {
        let has_progress = self.progress.borrow().bytes_uploaded >= self.object_bytes();
        has_progress && self.round.pauses_from.is_some_and(|at| Instant::now() >= at)
    }

    /// Only the last object before `end` goes into a pack, so that a long upload can keep its progress.
    async fn store(&self, order: &Order, built: BuiltObject, end: Offset) -> Result<ObjectEntry, Failure> {
        let is_packed = built.end == end && is_small(built.bytes.len(), self.object_bytes() as usize);
        let key = if let Some(packs) = self.packs.as_ref().filter(|_| is_packed) {
            packs.add(Content::Data, &built.bytes).await?
        } else {
            let key = self.folder(order).data(self.round.number, rand::random());
            self.port.tier().store_object(&key, vec![built.bytes.clone()]).await?;
            key.into()
        };
        Ok(built.entry(Address::own(key), self.port.now().time))
    }

    /// Skips lost members, which a verification replaces later.
    async fn repack(&self, upload: &mut Upload) -> Result<(), Failure> {
        let Some(packs) = &self.packs else { return Ok(()) };
        let store = self.port.tier().objects();
        for object in upload.packed_before(self.round.number) {
            if let Some(bytes) = survey::intact_bytes(&store, object).await? {
                object.address = Address::own(packs.add(Content::Data, &bytes).await?);
            }
        }
        Ok(())
    }

    async fn store_index(&self, order: &Order, index: &Index) -> Result<String, Failure> {
        let encoded = index.encode();
        // An index beyond the format's limits must fail now, not at a restore.
        Index::decode(&encoded)?;
        if let Some(packs) = &self.packs {
            return Ok(packs.add(Content::Indexes, &encoded).await?.to_string());
        }
        let key = self.folder(order).index(self.round.number, rand::random());
        self.bucket().put(&key, vec![encoded]).await?;
        Ok(key)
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
        let manifest = self.port.tier().manifest(&name).await;
        if manifest.as_ref().is_err_and(|error| error.is_lost()) {
            self.port.tier().doubt_manifest(key);
        }
        Ok(Some((name, manifest?)))
    }

    /// The most advanced index that builds on the newest restore point.
    async fn base(&self, order: &Order) -> Result<Index, Failure> {
        if let Some(index) = self.indexes.get(order.partition, &self.origin(order)) {
            return Ok(index);
        }
        let mut index = Index::default();
        if let Some(key) = &order.parent_index {
            match self.load(key, Copies::Either).await? {
                Some(parent) => index = parent,
                None => tracing::warn!(
                    key = &**key,
                    "a backup's index is missing or damaged; uploading its partition again"
                ),
            }
        }
        // A partial point may have a later index than the stored progress.
        let end = |index: &Index| index.chain.range().map(|range| range.end);
        if order.bytes_left >= self.object_bytes()
            && let Some(progress) = self.load(&self.progress_key(order), Copies::Original).await?
            && (end(&progress) > end(&index) || progress.chain.recopy_offset > index.chain.recopy_offset)
        {
            index = progress;
        }
        Ok(index)
    }

    /// `None` if the index is missing or damaged.
    async fn load(&self, key: &str, copies: Copies) -> Result<Option<Index>, Failure> {
        Ok(found(survey::index(&self.port.tier().objects(), key, copies).await)?.ok())
    }

    async fn store_progress(&self, order: &Order) -> Result<(), Failure> {
        if let Some(index) = self.indexes.get(order.partition, &self.origin(order)) {
            self.bucket()
                .put(&self.progress_key(order), vec![index.encode()])
                .await?;
        }
        Ok(())
    }

    async fn log(&self, order: &Order) -> Result<LocalLog, Failure> {
        let position = self.port.positions(&[order.partition]).await.pop();
        let position = position.filter(|position| position.leader_epoch == order.reading.leader_epoch);
        let position = position.ok_or(Failure::Moved)?;
        Ok(LocalLog {
            start: position.first_segment,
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
