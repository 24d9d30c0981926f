//! Mirrors and dry runs as the cluster describes them.

use std::fmt;
use std::time::Duration;

use klamm_types::{Offset, PartitionId, ProducerId};
use klamm_wire::ManageMirrorResponse;
use klamm_wire::manage_mirror_response::{MirrorData, NotCopiedData, PartitionData, TopicData, WarningData};

/// A link to a source cluster, with its topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mirror {
    pub name: String,
    pub bootstrap_servers: String,
    /// The client properties file on the brokers.
    pub config_path: Option<String>,
    /// `None` means all topics.
    pub topic_pattern: Option<String>,
    /// The pattern for topics to leave out.
    pub exclude_pattern: Option<String>,
    /// The topics that the mirror skips because their copies were deleted. Empty in a list of mirrors.
    pub deleted_topics: Vec<String>,
    pub copy_acls: bool,
    /// The limit in bytes per second.
    pub rate: Option<u64>,
    pub paused: bool,
    /// The whole mirror was promoted or failed over, and takes no new topics.
    pub closed: bool,
    pub source_cluster_id: String,
    pub created_at_ms: i64,
    /// Sorted by name.
    pub topics: Vec<MirrorTopic>,
    /// Why the mirror cannot follow the source. Only in a status.
    pub error: Option<String>,
    /// Only in a status.
    pub not_copied: Vec<NotCopied>,
    /// Risks that the operator should check. Only in a status.
    pub warnings: Vec<NotCopied>,
    /// The mirror has not finished its first look at the source, or its work after a promotion. Only in a status.
    pub busy: bool,
    /// Set if the source is a bucket, whose URL is then in `bootstrap_servers`.
    pub bucket: Option<BucketSource>,
    /// The mirror restores this cluster from the bucket. The restore has finished once the mirror is `closed`.
    pub restores: bool,
}

/// The cluster whose objects a mirror reads from a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketSource {
    /// The cluster's folder below the bucket's prefix.
    pub generation: String,
    pub cluster_id: String,
    /// The Unix time of the restore point. `None` if the cluster has no backups.
    pub point_time_ms: Option<i64>,
}

/// A topic of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorTopic {
    pub name: String,
    pub state: MirrorState,
    /// When the topic was created, or when its promotion last changed its state.
    pub changed_at_ms: i64,
    /// A failover ended the copy, so records may be missing.
    pub failed_over: bool,
    /// Why the topic has failed, or else why its last promotion was refused.
    pub message: Option<String>,
    /// Empty in a list of mirrors.
    pub partitions: Vec<MirrorPartition>,
}

/// The state of a mirrored topic. Only a promoted topic is writable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum MirrorState {
    #[default]
    Copying,
    /// Copying continues while the cluster verifies that nothing is missing.
    Promoting,
    /// Copying has ended, and the topic is about to become writable.
    Sealing,
    Promoted,
    Paused,
    /// At least one partition has stopped copying for good.
    Failed,
    /// A state that this client does not know.
    Unknown,
    /// The source no longer has the topic. Copying resumes if the same topic reappears.
    SourceDeleted,
    /// The exclude pattern matches the topic. Copying resumes if the pattern no longer does.
    Excluded,
}

/// A partition of a mirrored topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPartition {
    pub partition: PartitionId,
    /// The local high watermark. Only in a status.
    pub end_offset: Option<Offset>,
    /// Only in a status.
    pub source_end_offset: Option<Offset>,
    /// Only in a status.
    pub bytes_per_second: u64,
    /// Only in a status.
    pub offsets_per_second: u64,
    /// A temporary cause that holds up copying. Only in a status.
    pub obstacle: Option<String>,
    /// The source's end offset as last stored in the metadata. The source may have grown since.
    pub recorded_source_end_offset: Option<Offset>,
    /// The last recorded time at which the partition held all of the source's records.
    pub caught_up_at_ms: Option<i64>,
    /// Why copying has stopped for good.
    pub failure: Option<String>,
    /// The offset after the last copied record, once the partition is sealed.
    pub copied_end_offset: Option<Offset>,
    /// How many open transactions were aborted when the partition was sealed.
    pub aborted_count: u32,
    /// The producer and first offset of up to 16 aborted transactions.
    pub aborted: Vec<(ProducerId, Offset)>,
    pub skipped: Option<SkippedRange>,
}

/// Offsets that the source deleted before they were copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkippedRange {
    /// The first offset of the latest range.
    pub start_offset: Offset,
    /// The offset after the latest range.
    pub end_offset: Offset,
    /// The total of all ranges.
    pub offsets: u64,
}

/// The result of a dry run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPreview {
    pub topics: Vec<MirrorPreviewTopic>,
    /// The groups whose committed offsets would be copied.
    pub groups: Vec<String>,
    /// How many ACLs would be copied.
    pub acls: u64,
    /// How many users a restore would add.
    pub users: u64,
    /// How many quotas a restore would add.
    pub quotas: u64,
    /// How many cluster and group settings a restore would add.
    pub settings: u64,
    /// Set if the source is a bucket.
    pub bucket: Option<BucketSource>,
    pub not_copied: Vec<NotCopied>,
    /// Risks that the operator should check.
    pub warnings: Vec<NotCopied>,
}

/// A topic that a mirror would copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MirrorPreviewTopic {
    pub name: String,
    pub partitions: i32,
    /// The size of one replica, if the source reports it.
    pub bytes: Option<u64>,
    /// The part of the size that stays in the source's bucket, and is not copied.
    pub inherited_bytes: u64,
    /// Where each partition would end. Empty unless the source is a bucket.
    pub end_offsets: Vec<Offset>,
    /// How many offsets after these ends the bucket shows to have existed.
    pub later_offsets: u64,
    /// The transactions that would be aborted. A transaction counts once for each of its partitions.
    pub open_transactions: u32,
}

/// An item at the source that a mirror leaves out or warns about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NotCopied {
    /// A noun, such as "topic" or "setting".
    pub kind: String,
    pub name: String,
    pub reason: String,
    /// Data is known or likely to be missing, so a promotion must accept omissions.
    pub blocks_promotion: bool,
}

impl Mirror {
    pub(super) fn from_wire(mirror: &MirrorData<'_>, response: &ManageMirrorResponse<'_>) -> Mirror {
        let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Mirror {
            name: mirror.name.to_owned(),
            bootstrap_servers: mirror.bootstrap_servers.to_owned(),
            config_path: given(mirror.config_path),
            topic_pattern: given(mirror.topic_pattern),
            exclude_pattern: given(mirror.exclude_pattern),
            deleted_topics: mirror.deleted_topics.iter().map(|&topic| topic.to_owned()).collect(),
            copy_acls: mirror.copy_acls,
            rate: u64::try_from(mirror.rate).ok().filter(|&rate| rate > 0),
            paused: mirror.paused,
            closed: mirror.closed,
            source_cluster_id: mirror.source_cluster_id.to_owned(),
            created_at_ms: mirror.created_at_ms,
            topics: mirror.topics.iter().map(MirrorTopic::from_wire).collect(),
            error: mirror.error.map(str::to_owned),
            not_copied: response.not_copied.iter().map(NotCopied::from_wire).collect(),
            warnings: response.warnings.iter().map(NotCopied::from_warning).collect(),
            busy: mirror.busy,
            bucket: BucketSource::from_wire(mirror.generation, mirror.source_cluster_id, mirror.point_time_ms),
            restores: mirror.restores,
        }
    }
}

impl BucketSource {
    fn from_wire(generation: &str, cluster_id: &str, point_time_ms: i64) -> Option<BucketSource> {
        (!generation.is_empty()).then(|| BucketSource {
            generation: generation.to_owned(),
            cluster_id: cluster_id.to_owned(),
            point_time_ms: (point_time_ms >= 0).then_some(point_time_ms),
        })
    }
}

impl MirrorTopic {
    /// How many offsets remain to be copied, if that is known for every partition.
    pub fn lag(&self) -> Option<u64> {
        let mut lags = self.partitions.iter().map(MirrorPartition::lag);
        let first = lags.next()??;
        lags.try_fold(first, |sum, lag| Some(sum.saturating_add(lag?)))
    }

    /// The current copy rate of all partitions.
    pub fn bytes_per_second(&self) -> u64 {
        let rates = self.partitions.iter().map(|partition| partition.bytes_per_second);
        rates.fold(0, u64::saturating_add)
    }

    /// How long the current lag takes to copy at the current rate.
    pub fn time_left(&self) -> Option<Duration> {
        let rates = self.partitions.iter().map(|partition| partition.offsets_per_second);
        let rate = rates.fold(0, u64::saturating_add);
        match self.lag()? {
            0 => Some(Duration::ZERO),
            lag => lag.saturating_mul(1000).checked_div(rate).map(Duration::from_millis),
        }
    }

    fn from_wire(topic: &TopicData<'_>) -> MirrorTopic {
        MirrorTopic {
            name: topic.name.to_owned(),
            state: match topic.state {
                0 => MirrorState::Copying,
                1 => MirrorState::Promoting,
                2 => MirrorState::Sealing,
                3 => MirrorState::Promoted,
                4 => MirrorState::Paused,
                5 => MirrorState::Failed,
                6 => MirrorState::SourceDeleted,
                7 => MirrorState::Excluded,
                _ => MirrorState::Unknown,
            },
            changed_at_ms: topic.changed_at_ms,
            failed_over: topic.failed_over,
            message: topic.message.map(str::to_owned),
            partitions: topic.partitions.iter().map(MirrorPartition::from_wire).collect(),
        }
    }
}

impl MirrorPartition {
    /// How many offsets remain to be copied, if both end offsets are known.
    pub fn lag(&self) -> Option<u64> {
        let lag = self.source_end_offset?.0.saturating_sub(self.end_offset?.0);
        Some(u64::try_from(lag).unwrap_or(0))
    }

    fn from_wire(partition: &PartitionData<'_>) -> MirrorPartition {
        let known = |number: i64| (number >= 0).then_some(number);
        let aborted = partition.aborted.iter();
        MirrorPartition {
            partition: PartitionId(partition.partition_index),
            end_offset: known(partition.end_offset).map(Offset),
            source_end_offset: known(partition.source_end_offset).map(Offset),
            bytes_per_second: partition.bytes_per_second.try_into().unwrap_or(0),
            offsets_per_second: partition.offsets_per_second.try_into().unwrap_or(0),
            obstacle: partition.obstacle.map(str::to_owned),
            recorded_source_end_offset: known(partition.recorded_source_end_offset).map(Offset),
            caught_up_at_ms: known(partition.caught_up_at_ms),
            failure: partition.failure.map(str::to_owned),
            copied_end_offset: known(partition.copied_end_offset).map(Offset),
            aborted_count: partition.aborted_count.try_into().unwrap_or(0),
            aborted: aborted
                .map(|open| (ProducerId(open.producer_id), Offset(open.first_offset)))
                .collect(),
            skipped: (partition.skipped_offsets > 0).then_some(SkippedRange {
                start_offset: Offset(partition.skipped_start_offset),
                end_offset: Offset(partition.skipped_end_offset),
                offsets: partition.skipped_offsets.unsigned_abs(),
            }),
        }
    }
}

impl MirrorPreview {
    pub(super) fn from_wire(response: &ManageMirrorResponse<'_>) -> MirrorPreview {
        let topics = response.preview_topics.iter().map(|topic| MirrorPreviewTopic {
            name: topic.name.to_owned(),
            partitions: topic.partitions,
            bytes: topic.size_bytes.try_into().ok(),
            inherited_bytes: topic.inherited_bytes.try_into().unwrap_or(0),
            end_offsets: topic.end_offsets.iter().copied().map(Offset).collect(),
            later_offsets: topic.later_offsets.try_into().unwrap_or(0),
            open_transactions: topic.open_transactions.try_into().unwrap_or(0),
        });
        MirrorPreview {
            topics: topics.collect(),
            groups: response.preview_groups.iter().map(|&group| group.to_owned()).collect(),
            acls: response.preview_acls.try_into().unwrap_or(0),
            users: response.preview_users.try_into().unwrap_or(0),
            quotas: response.preview_quotas.try_into().unwrap_or(0),
            settings: response.preview_settings.try_into().unwrap_or(0),
            bucket: BucketSource::from_wire(
                response.preview_generation,
                response.preview_cluster_id,
                response.preview_point_time_ms,
            ),
            not_copied: response.not_copied.iter().map(NotCopied::from_wire).collect(),
            warnings: response.warnings.iter().map(NotCopied::from_warning).collect(),
        }
    }
}

impl NotCopied {
    fn from_wire(item: &NotCopiedData<'_>) -> NotCopied {
        NotCopied {
            kind: item.kind.to_owned(),
            name: item.name.to_owned(),
            reason: item.reason.to_owned(),
            blocks_promotion: item.blocks_promotion,
        }
    }

    fn from_warning(item: &WarningData<'_>) -> NotCopied {
        NotCopied {
            kind: item.kind.to_owned(),
            name: item.name.to_owned(),
            reason: item.reason.to_owned(),
            blocks_promotion: false,
        }
    }
}

impl MirrorState {
    /// Whether the topic is not copied, and takes no part in waits and promotions. Such a topic stays read-only.
    pub fn is_left_out(self) -> bool {
        matches!(self, MirrorState::SourceDeleted | MirrorState::Excluded)
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            MirrorState::Copying => "copying",
            MirrorState::Promoting => "promoting",
            MirrorState::Sealing => "sealing",
            MirrorState::Promoted => "promoted",
            MirrorState::Paused => "paused",
            MirrorState::Failed => "failed",
            MirrorState::Unknown => "unknown",
            MirrorState::SourceDeleted => "deleted at the source",
            MirrorState::Excluded => "excluded",
        })
    }
}
