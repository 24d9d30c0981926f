//! A tiered partition's metadata in the form that its writer uses, and the writer's commits in the controller's form.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::image::{Resource, TierPointer};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::TierPointerCommit;
use klamm_replication::Access;
use klamm_tiering::keys::generation_of;
use klamm_tiering::writer::{BackupHold, Commit, CommitOutcome, CopyRules, Limits, Policy, Retention, Setup};
use klamm_tiering::{PartitionPrefix, Pointer, TopicDescription};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId, Timestamp, TopicPartition, Uuid};

use crate::view::access_of;

/// What one writer stands for. When any part changes, the partition needs another writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    pub prefix: PartitionPrefix,
    pub epoch: LeaderEpoch,
}

/// The tiered partitions that a broker leads.
pub fn terms(image: &Image, broker: NodeId) -> Vec<Term> {
    let Some(generation) = image.generation().map(|generation| generation.id) else {
        return Vec::new();
    };
    let topics = image
        .tiered_topics()
        .filter_map(|name| image.topic(*image.topic_ids().get(name)?));
    let mut terms = Vec::new();
    for topic in topics {
        let led = (0..)
            .zip(&topic.partitions)
            .filter(|(_, state)| state.leader == Some(broker));
        terms.extend(led.map(|(number, state)| {
            let (topic, partition) = (topic.id, PartitionId(number));
            let partition = TopicPartition { topic, partition };
            Term {
                prefix: PartitionPrefix { generation, partition },
                epoch: state.leader_epoch,
            }
        }));
    }
    terms
}

/// A writer that begins at the image's pointer. After a quorum recovery, it adopts from the generation's ancestors.
pub fn setup(image: &Image, term: Term, limits: Limits, random: u64) -> Setup {
    let partition = term.prefix.partition;
    let committed = image.tier_pointer(partition);
    let pointer = committed.map_or_else(Pointer::default, |pointer| Pointer {
        log_start: pointer.log_start.into(),
        end: pointer.tiered_end,
        last_epoch: pointer.last_epoch,
        bytes: pointer.bytes,
        max_timestamp: pointer.max_timestamp,
        manifest: (!pointer.manifest.is_empty()).then(|| Arc::clone(&pointer.manifest)),
        inherited_bytes: pointer.inherited_bytes,
    });
    Setup {
        prefix: term.prefix,
        epoch: term.epoch,
        limits,
        random,
        pointer,
        revision: committed.map_or(0, |pointer| pointer.revision),
        adopt_from: match committed.filter(|_| image.awaits_adoption(partition)) {
            Some(stale) if ancestors(image).next().is_none() => vec![stale.generation],
            Some(_) => ancestors(image).collect(),
            None => Vec::new(),
        },
        falls_back_on_pointer: carried_into(image, partition).is_some(),
    }
}

/// Shortens the cluster's [adoption order](klamm_tiering::Root::adoption_order) for one partition. If a reclaim has
/// carried the pointer into a new generation, the later manifests of the earlier generations are abandoned.
pub fn adoption_order(image: &Image, partition: TopicPartition, mut order: Vec<Uuid>) -> Vec<Uuid> {
    let oldest = carried_into(image, partition);
    if let Some(position) = order.iter().position(|&generation| Some(generation) == oldest) {
        order.truncate(position + 1);
    }
    order
}

/// The generation of a pointer that still names a manifest of an earlier generation.
fn carried_into(image: &Image, partition: TopicPartition) -> Option<Uuid> {
    let pointer = image.tier_pointer(partition)?;
    (generation_of(&pointer.manifest)? != pointer.generation).then_some(pointer.generation)
}

/// `None` if the partition is no longer tiered.
pub fn policy(image: &Image, partition: TopicPartition) -> Option<Policy> {
    let topic = image.topic(partition.topic)?;
    let config = image.effective_config(&topic.name);
    let tier = config.tier?;
    let limit = |value: i64| (value >= 0).then_some(value);
    // A mirror follows its source's log start.
    let is_mirror = matches!(access_of(image, partition), Access::Mirrored | Access::Sealing { .. });
    let own_settings = image.configs().get(&Resource::Topic(Arc::clone(&topic.name)));
    let own_settings = own_settings.into_iter().flat_map(|own| own.iter());
    let taken_over = image.bucket_origins().filter(|origin| origin.taken_over);
    Some(Policy {
        topic: TopicDescription {
            name: topic.name.to_string(),
            partition_count: i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX),
            settings: own_settings
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
        },
        revision: image.tier_pointer(partition).map_or(0, |pointer| pointer.revision),
        copy: tier.copy_enabled.then_some(CopyRules {
            local_retention_ms: limit(tier.local_retention_ms),
            lag_ms: limit(tier.copy_lag_ms),
            lag_bytes: u64::try_from(tier.copy_lag_bytes).ok(),
        }),
        copies_inherited: !is_mirror,
        retention: if is_mirror || image.holds_cleanup(&topic.name) {
            Retention::default()
        } else {
            Retention {
                ms: limit(config.retention_ms),
                bytes: u64::try_from(config.retention_bytes).ok(),
            }
        },
        producer_expiration: Duration::from_millis(config.producer_id_expiration_ms.unsigned_abs()),
        backups: backup_hold(image),
        ancestors: ancestors(image).collect(),
        taken_over: taken_over
            .filter_map(|origin| Uuid::from_slice(&origin.generation))
            .collect(),
        awaits_purge: image.tier_purge(partition.topic).is_some(),
        purged_below: (image.tier_purge(partition.topic)).and_then(|purge| purge.below_epoch(partition.partition)),
        holds_deletions: image.has_recovery_hold() || image.bucket_conflict().is_some(),
    })
}

/// `None` while backups are off.
pub fn backup_hold(image: &Image) -> Option<BackupHold> {
    let (config, state) = (image.backup_config()?, image.backup());
    // The first point's cut may be almost as old as the backups themselves.
    let newest = state.newest.as_ref().map_or(state.enabled_at_ms, |point| point.time_ms);
    Some(BackupHold {
        keep_ms: config.retention_ms.saturating_add(config.max_loss_ms),
        newest_point: Timestamp(newest),
        reading_round: image.reading_round(),
        oldest_round: state.oldest_round,
    })
}

pub fn commit_message(term: Term, commit: &Commit) -> TierPointerCommit {
    let (partition, pointer) = (term.prefix.partition, &commit.pointer);
    let pointer = TierPointer {
        log_start: pointer.log_start.into(),
        tiered_end: pointer.end,
        last_epoch: pointer.last_epoch,
        bytes: pointer.bytes,
        max_timestamp: pointer.max_timestamp,
        manifest: pointer.manifest.clone().unwrap_or_default(),
        inherited_bytes: pointer.inherited_bytes,
        ..TierPointer::default()
    };
    TierPointerCommit {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        leader_epoch: term.epoch.0,
        predecessor: commit.predecessor,
        pointer: Some(pointer.to_message()),
        inherited: false,
    }
}

/// What the controller's error code for a partition, or for the whole request, means for a writer.
pub fn commit_outcome(error_code: i32) -> CommitOutcome {
    let refusals = [
        ErrorCode::FencedLeaderEpoch,
        ErrorCode::InvalidUpdateVersion,
        ErrorCode::UnknownTopicId,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::InconsistentClusterId,
        ErrorCode::InvalidRequest,
    ];
    match error_code {
        0 => CommitOutcome::Committed,
        _ if refusals.iter().any(|refusal| i32::from(refusal.code()) == error_code) => CommitOutcome::Refused,
        _ => CommitOutcome::Unknown,
    }
}

fn ancestors(image: &Image) -> impl Iterator<Item = Uuid> {
    image
        .generation()
        .into_iter()
        .flat_map(|generation| generation.ancestors.iter().copied())
}
