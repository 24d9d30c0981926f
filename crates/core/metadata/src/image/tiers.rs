//! What the metadata know about the bucket: the cluster's generation, one pointer per tiered partition, the prefixes
//! that wait to be purged, and the newest restore point. The lists of objects are in the bucket itself.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, BackupState};
use klamm_metadata_records::{BadField, Bytes, id_bytes, uuid};
use klamm_types::{LeaderEpoch, LogStartOffset, NodeId, Offset, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use super::Image;
use crate::decide::mix;
use crate::feature::INTEGRITY_LEVEL;

/// The random id under which a cluster writes to its bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketGeneration {
    pub id: Uuid,
    /// The generations that quorum recoveries have ended, newest first. Their objects belong to this cluster.
    pub ancestors: Vec<Uuid>,
    pub created_at: Timestamp,
    /// The key of an object that a broker must find before it writes, which proves that all brokers use the same store.
    /// Empty until a broker has claimed the bucket. A recovery keeps the claim.
    pub claim: String,
}

/// The committed state of a partition's tier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierPointer {
    /// Counts the commits from 1, and starts again when tiering is disabled. The controller sets it.
    pub revision: u64,
    /// The cluster's generation at the commit. The controller sets it.
    pub generation: Uuid,
    /// Retention and DeleteRecords may move the log start beyond the tiered end.
    pub log_start: LogStartOffset,
    /// The offset after the last record in the bucket.
    pub tiered_end: Offset,
    /// The leader epoch of the last batch in the bucket.
    pub last_epoch: LeaderEpoch,
    pub bytes: u64,
    pub max_timestamp: Timestamp,
    /// The key of the manifest. Empty while there is none.
    pub manifest: Arc<str>,
    /// The size of the objects that still belong to another cluster.
    pub inherited_bytes: u64,
}

/// Objects that a broker must delete, because their topic is gone or no longer tiered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TierPurge {
    pub topic: TopicId,
    pub name: String,
    /// Differs from the id of every other purge, also of the same topic.
    pub id: u64,
    pub since: Timestamp,
    /// The last round whose restore point may need the objects; 0 if there is none.
    pub last_round: u64,
    /// For each partition, the leader epoch in which tiering was disabled; only keys of lower epochs may be deleted.
    /// Empty if the topic is gone, so that its whole prefix must be deleted.
    pub below_epochs: Vec<LeaderEpoch>,
}

pub(super) type Pointers = BTreeMap<PartitionId, Arc<TierPointer>>;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Tiers {
    pub generation: Option<BucketGeneration>,
    pub pointers: Arc<BTreeMap<TopicId, Arc<Pointers>>>,
    /// The highest tiered end at which each partition's tiering was disabled.
    pub disabled_ends: Arc<BTreeMap<TopicPartition, Offset>>,
    pub purges: Arc<BTreeMap<TopicId, Arc<TierPurge>>>,
    pub backup: BackupState,
}

impl Tiers {
    pub fn to_records(&self) -> Vec<Record> {
        let mut records = Vec::new();
        records.extend(
            self.generation
                .as_ref()
                .map(|known| Record::Generation(known.to_message())),
        );
        records.extend(self.disabled_ends.iter().map(|(&key, &end)| disabled_record(key, end)));
        for (&topic, pointers) in self.pointers.iter() {
            for (&partition, pointer) in pointers.iter() {
                records.push(tier_record(TopicPartition { topic, partition }, pointer));
            }
        }
        records.extend(self.purges.values().map(|purge| Record::TierPurge(purge.to_message())));
        if self.backup != BackupState::default() {
            records.push(Record::BackupState(self.backup.clone()));
        }
        records
    }
}

/// The record that sets a partition's pointer.
pub(crate) fn tier_record(key: TopicPartition, pointer: &TierPointer) -> Record {
    Record::PartitionTier(schema::PartitionTier {
        topic_id: id_bytes(key.topic.as_bytes()),
        partition: key.partition.0,
        pointer: Some(pointer.to_message()),
        disabled_end: 0,
    })
}

/// The record that removes the pointer of a tier with this end.
pub(crate) fn disabled_record(key: TopicPartition, end: Offset) -> Record {
    Record::PartitionTier(schema::PartitionTier {
        topic_id: id_bytes(key.topic.as_bytes()),
        partition: key.partition.0,
        pointer: None,
        disabled_end: end.0,
    })
}

impl BucketGeneration {
    pub fn parent(&self) -> Option<Uuid> {
        self.ancestors.first().copied()
    }

    /// This generation and its ancestors, newest first.
    pub fn lineage(&self) -> Vec<Uuid> {
        [&[self.id], &self.ancestors[..]].concat()
    }

    pub(crate) fn to_message(&self) -> schema::Generation {
        schema::Generation {
            id: id_bytes(&self.id.0),
            ancestors: self.ancestors.iter().map(|id| id_bytes(&id.0)).collect(),
            created_at_ms: self.created_at.0,
            claim: self.claim.clone(),
        }
    }

    pub(super) fn from_message(message: &schema::Generation) -> Result<BucketGeneration, BadField> {
        let read = |bytes: &Bytes| uuid("ancestors", bytes);
        Ok(BucketGeneration {
            id: uuid("id", &message.id)?,
            ancestors: message.ancestors.iter().map(read).collect::<Result<_, _>>()?,
            created_at: Timestamp(message.created_at_ms),
            claim: message.claim.clone(),
        })
    }
}

/// The pointer of a partition that has nothing in the bucket.
impl Default for TierPointer {
    fn default() -> TierPointer {
        TierPointer {
            revision: 0,
            generation: Uuid::ZERO,
            log_start: LogStartOffset(0),
            tiered_end: Offset(0),
            last_epoch: LeaderEpoch::NONE,
            bytes: 0,
            max_timestamp: Timestamp(-1),
            manifest: Arc::from(""),
            inherited_bytes: 0,
        }
    }
}

impl TierPointer {
    /// Whether any record of the log is in the bucket.
    pub fn has_records(&self) -> bool {
        self.tiered_end.0 > self.log_start.0
    }

    pub fn to_message(&self) -> schema::TierPointer {
        schema::TierPointer {
            revision: self.revision,
            generation: id_bytes(&self.generation.0),
            log_start: self.log_start.0,
            tiered_end: self.tiered_end.0,
            last_epoch: self.last_epoch.0,
            bytes: self.bytes,
            max_timestamp: self.max_timestamp.0,
            manifest: self.manifest.to_string(),
            inherited_bytes: self.inherited_bytes,
        }
    }

    /// A missing generation becomes zero.
    pub fn from_message(message: &schema::TierPointer) -> TierPointer {
        TierPointer {
            revision: message.revision,
            generation: Uuid::from_slice(&message.generation).unwrap_or(Uuid::ZERO),
            log_start: LogStartOffset(message.log_start),
            tiered_end: Offset(message.tiered_end),
            last_epoch: LeaderEpoch(message.last_epoch),
            bytes: message.bytes,
            max_timestamp: Timestamp(message.max_timestamp),
            manifest: Arc::from(message.manifest.as_str()),
            inherited_bytes: message.inherited_bytes,
        }
    }
}

impl TierPurge {
    pub fn is_topic_gone(&self) -> bool {
        self.below_epochs.is_empty()
    }

    /// Whether the purge includes the keys that this leader epoch has written.
    pub fn covers(&self, partition: PartitionId, epoch: LeaderEpoch) -> bool {
        self.is_topic_gone() || self.below_epoch(partition).is_some_and(|below| epoch < below)
    }

    /// The leader epoch in which the partition's tiering was disabled.
    pub fn below_epoch(&self, partition: PartitionId) -> Option<LeaderEpoch> {
        self.below_epochs.get(usize::try_from(partition.0).ok()?).copied()
    }

    pub(crate) fn to_message(&self) -> schema::TierPurge {
        schema::TierPurge {
            topic_id: id_bytes(self.topic.as_bytes()),
            name: self.name.clone(),
            id: self.id,
            since_ms: self.since.0,
            last_round: self.last_round,
            below_epochs: self.below_epochs.iter().map(|epoch| epoch.0).collect(),
            finished: false,
        }
    }

    pub(super) fn from_message(message: &schema::TierPurge) -> Result<TierPurge, BadField> {
        Ok(TierPurge {
            topic: TopicId(uuid("topic_id", &message.topic_id)?),
            name: message.name.clone(),
            id: message.id,
            since: Timestamp(message.since_ms),
            last_round: message.last_round,
            below_epochs: message.below_epochs.iter().copied().map(LeaderEpoch).collect(),
        })
    }
}

impl Image {
    /// `None` until a broker with a bucket has registered.
    pub fn generation(&self) -> Option<&BucketGeneration> {
        self.tiers.generation.as_ref()
    }

    /// The generations whose objects belong to this cluster, newest first.
    pub fn own_generations(&self) -> Vec<Uuid> {
        self.generation().map(BucketGeneration::lineage).unwrap_or_default()
    }

    /// The topics that read another cluster's objects, with the size of those objects. Deleted topics count too.
    pub fn inherited_bytes(&self) -> impl Iterator<Item = (TopicId, u64)> {
        self.tiers.pointers.iter().filter_map(|(&topic, pointers)| {
            let sizes = pointers.values().map(|pointer| pointer.inherited_bytes);
            let bytes = sizes.fold(0, u64::saturating_add);
            (bytes > 0).then_some((topic, bytes))
        })
    }

    /// The last round that may have read the logs by now, because a cut precedes the grant of its round. 0 if rounds
    /// do not protect objects.
    pub fn reading_round(&self) -> u64 {
        if self.has_verified_backups() && self.backup_config().is_some() {
            self.backup().round.saturating_add(1)
        } else {
            0
        }
    }

    /// Why the cluster cannot use a bucket now, and what to do.
    pub fn lacks_bucket(&self) -> Option<String> {
        if let Some(text) = self.lacks_storage("tiered storage and backups") {
            return Some(text);
        }
        if self.brokers.values().all(|broker| broker.bucket_url.is_none()) {
            return Some("no broker has a bucket; set bucket_url on every broker".to_owned());
        }
        let mut live = self.brokers.iter().filter(|(_, broker)| !broker.fenced);
        let (id, _) = live.find(|(_, broker)| broker.bucket_url.is_none())?;
        Some(format!("broker {id} has no bucket; set bucket_url on every broker"))
    }

    /// `None` until the partition's leader has committed a pointer, and whenever the topic is not tiered.
    pub fn tier_pointer(&self, key: TopicPartition) -> Option<&Arc<TierPointer>> {
        self.tiers.pointers.get(&key.topic)?.get(&key.partition)
    }

    /// The offset below which the operator has given up the partition's records by disabling its tiering; otherwise 0.
    pub fn disabled_tier_end(&self, key: TopicPartition) -> Offset {
        self.tiers.disabled_ends.get(&key).copied().unwrap_or_default()
    }

    /// Whether the pointer dates from before a quorum recovery. The leader must then commit the newest manifest of the
    /// earlier generations before it serves or deletes anything tiered.
    pub fn awaits_adoption(&self, key: TopicPartition) -> bool {
        let current = self.generation().map(|generation| generation.id);
        self.tier_pointer(key)
            .is_some_and(|pointer| Some(pointer.generation) != current)
    }

    /// Whether a quorum recovery may have missed that the topic is tiered. That is ruled out if tiering was disabled
    /// since the recovery.
    pub fn may_have_missed_tier(&self, topic: TopicId) -> bool {
        let is_older = |purge: &Arc<TierPurge>| self.generation().is_some_and(|own| purge.since <= own.created_at);
        // Before this level, a leader may be of a version that would adopt the objects of the waiting purge.
        let knows_purges = self.lacks_level(INTEGRITY_LEVEL, "adoption").is_none();
        self.tier_purge(topic)
            .is_none_or(|purge| knows_purges && is_older(purge))
    }

    pub fn tier_purges(&self) -> impl ExactSizeIterator<Item = &Arc<TierPurge>> {
        self.tiers.purges.values()
    }

    pub fn tier_purge(&self, topic: TopicId) -> Option<&Arc<TierPurge>> {
        self.tiers.purges.get(&topic)
    }

    /// The broker that carries out the topic's purge.
    pub fn purge_broker(&self, topic: TopicId) -> Option<NodeId> {
        self.bucket_worker(u128::from_be_bytes(*topic.as_bytes()) as u64)
    }

    /// The broker that takes restore points. `None` while backups are off.
    pub fn backup_broker(&self) -> Option<NodeId> {
        self.backup_config()?;
        self.sweep_broker()
    }

    /// The broker that deletes expired restore points, also while backups are off.
    pub fn sweep_broker(&self) -> Option<NodeId> {
        self.bucket_worker(0)
    }

    /// With rendezvous hashing, the loss of another broker does not move the work.
    fn bucket_worker(&self, seed: u64) -> Option<NodeId> {
        let candidates = self
            .brokers
            .iter()
            .filter(|(id, broker)| broker.bucket_url.is_some() && self.may_lead(**id));
        let ids = candidates.map(|(&id, _)| id);
        ids.max_by_key(|id| mix(mix(seed) ^ u64::from(id.0.unsigned_abs())))
    }

    pub fn backup(&self) -> &BackupState {
        &self.tiers.backup
    }

    /// The point that the next one builds on. It may be partial.
    pub fn last_restore_point(&self) -> Option<&schema::RestorePoint> {
        self.backup().partial.as_ref().or(self.backup().newest.as_ref())
    }

    /// How many milliseconds of writes a restore would lose now. Before the first restore point, this is the time since
    /// backups were turned on. `None` while backups are off.
    pub fn backup_loss_ms(&self, now: Timestamp) -> Option<i64> {
        self.backup_config()?;
        let state = self.backup();
        match state.newest.as_ref().map_or(state.enabled_at_ms, |point| point.time_ms) {
            0 => Some(0),
            since => Some(now.0.saturating_sub(since).max(0)),
        }
    }
}
