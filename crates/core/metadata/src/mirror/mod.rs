//! Links to source clusters, and the state of mirrored topics. The metadata holds no credentials for a source.
//!
//! ```text
//!   from                 to          by
//!   copying              promoting   the operator's promote
//!   promoting            copying     the link's task refuses, a partition fails, or the link is paused
//!   promoting            copying     the topic is left out: the source deletes it, or the operator excludes it
//!   promoting            sealing     the link's task finds that nothing is missing
//!   copying, promoting   sealing     the operator's failover
//!   copying              sealing     the task of a restore finds that nothing is missing
//!   sealing              promoted    the last leader reports its seal
//! ```

mod pattern;
mod rules;
mod selection;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata as schema;
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicPartition};

use crate::config::validation;

pub use pattern::{PATTERN_BYTES_MAX, PatternError, TopicPattern};
pub use rules::{COPIED_RULES_MAX, CopiedRules, room_for_copied_rules};
pub use schema::{
    AbortedSourceTransaction, BucketOrigin, MirrorBucket, MirrorPhase as Phase, MirrorRuleOwner as RuleOwner,
    MirrorSeal as Seal, MirrorSkip as Skip, SourceEpoch, TierSnapshot, TierSpan,
};
pub use selection::{Selection, is_mirrorable, select};

pub const LINKS_MAX: usize = 32;
/// The limit for each of a link's bootstrap servers list, config path and source cluster id.
pub const LINK_TEXT_BYTES_MAX: usize = 4096;
/// From how many generations a cluster can inherit objects.
pub const ORIGINS_MAX: usize = 1024;
/// The kinds of omissions that a restore can accept.
pub const OMISSION_KINDS: [&str; 12] = [
    "records", "offline", "replicas", "tier", "topic", "pattern", "group", "password", "acl", "quota", "setting",
    "cluster",
];
/// How many deleted topics a link remembers.
pub const EXCLUSIONS_MAX: usize = 10_000;
/// A partition drops older source epochs.
pub const SOURCE_EPOCHS_MAX: usize = 32;
/// A seal only counts further aborted transactions.
pub const ABORTED_LISTED_MAX: usize = 16;
/// Longer failures and refusals are truncated.
pub const MESSAGE_BYTES_MAX: usize = 400;

/// The topic settings that follow the source. Users cannot change them before the promotion.
pub const COPIED_SETTINGS: &[&str] = &[
    "cleanup.policy",
    "compression.type",
    "delete.retention.ms",
    "max.compaction.lag.ms",
    crate::config::RECORD_LIMIT,
    "max.message.bytes",
    "message.timestamp.after.max.ms",
    "message.timestamp.before.max.ms",
    "message.timestamp.type",
    "min.cleanable.dirty.ratio",
    "min.compaction.lag.ms",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
    "segment.ms",
    validation::KEY[0],
    validation::KEY[1],
    validation::KEY_STRATEGY[0],
    validation::KEY_STRATEGY[1],
    validation::VALUE[0],
    validation::VALUE[1],
    validation::VALUE_STRATEGY[0],
    validation::VALUE_STRATEGY[1],
    validation::MODE,
    validation::PAYLOAD,
];

/// The settings that the copy of a tiered topic takes from its source once, when it is created.
pub const TIER_SETTINGS: &[&str] = &["local.retention.bytes", "local.retention.ms", "remote.storage.enable"];

/// A link to a source cluster. Users call it a mirror.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Link {
    pub name: String,
    /// Distinguishes the link from earlier links with the same name.
    pub id: u64,
    /// host:port, separated by commas, or the URL of a bucket.
    pub bootstrap_servers: String,
    /// Set if the source is a bucket.
    pub bucket: Option<MirrorBucket>,
    /// A client properties file on every broker; empty if there is none.
    pub config_path: String,
    pub pattern: TopicPattern,
    /// The topics to leave out. Here the empty pattern stands for no topic.
    pub exclusion: TopicPattern,
    pub copy_acls: bool,
    /// Bytes per second for the whole link. 0 means no limit.
    pub rate: u64,
    pub paused: bool,
    pub source_cluster_id: String,
    pub created_at_ms: i64,
    /// A promotion of all topics is in progress.
    pub closing: bool,
    /// The whole link was promoted or failed over, and takes no new topics.
    pub closed: bool,
    /// The topics that were deleted here.
    pub excluded: BTreeSet<Arc<str>>,
}

/// The mirror state of a topic. A promoted topic keeps its state until the link is deleted.
#[derive(Clone, Debug, PartialEq)]
pub struct MirroredTopic {
    pub id: TopicId,
    pub name: Arc<str>,
    pub link: String,
    /// `None` if the source has no topic ids.
    pub source_topic_id: Option<TopicId>,
    pub phase: Phase,
    /// Increases with every change of the phase or of the number of partitions.
    pub revision: u64,
    pub created_at: Timestamp,
    /// When the phase began.
    pub changed_at: Timestamp,
    /// Why the last promotion was refused; otherwise empty.
    pub message: String,
    pub failed_over: bool,
    /// The operator wants the running promotion even if something is missing.
    pub accepts_omissions: bool,
    /// The source no longer has the topic.
    pub source_deleted: bool,
    /// The link's exclusion matches the topic.
    pub excluded: bool,
    /// Only the partitions with a report.
    pub(crate) partitions: BTreeMap<PartitionId, Arc<MirroredPartition>>,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MirroredPartition {
    /// The latest epochs, by increasing start offset.
    pub source_epochs: Vec<SourceEpoch>,
    /// When the partition last held all of the source's records. Leaders report the time only occasionally.
    pub caught_up_at: Option<Timestamp>,
    /// The source's end offset in the latest report.
    pub source_end: Option<Offset>,
    /// Why copying has stopped for good.
    pub failure: Option<String>,
    /// The local leader epoch in which sealing began. All copied batches have lower epochs.
    pub sealing_epoch: Option<LeaderEpoch>,
    pub seal: Option<Seal>,
    /// The offsets that the source deleted before they were copied.
    pub skipped: Option<Skip>,
    /// For a link to a bucket: the recopy offset of the backup that is being copied.
    pub source_recopy_offset: Option<Offset>,
}

static UNREPORTED: MirroredPartition = MirroredPartition {
    source_epochs: Vec::new(),
    caught_up_at: None,
    source_end: None,
    failure: None,
    sealing_epoch: None,
    seal: None,
    skipped: None,
    source_recopy_offset: None,
};

/// The state that users see: the phase, combined with pauses and failures. The ManageMirror API uses these numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Copying = 0,
    Promoting = 1,
    Sealing = 2,
    Promoted = 3,
    Paused = 4,
    Failed = 5,
    SourceDeleted = 6,
    Excluded = 7,
}

impl Link {
    /// Whether the link would start to mirror a source topic with this name.
    pub fn wants(&self, topic: &str) -> bool {
        !self.closed && !self.excluded.contains(topic) && self.selection(topic) == Selection::Selected
    }

    pub fn selection(&self, topic: &str) -> Selection {
        if let Some(bucket) = self.bucket.as_ref().filter(|bucket| !bucket.topic.is_empty()) {
            return if topic == bucket.new_name {
                Selection::Selected
            } else {
                Selection::Unmatched
            };
        }
        match select(&self.pattern, &self.exclusion, topic) {
            Selection::Vendor(_) if self.restores() => Selection::Selected,
            selection => selection,
        }
    }

    /// Whether the link restores the cluster or one topic from a bucket, or has done so.
    pub fn restores(&self) -> bool {
        self.bucket.as_ref().is_some_and(|bucket| bucket.restores)
    }

    /// The topic's name in the backup, if the link restores only one topic.
    pub fn restored_topic(&self) -> Option<&str> {
        Some(self.bucket.as_ref()?.topic.as_str()).filter(|name| !name.is_empty())
    }

    pub fn restores_cluster(&self) -> bool {
        self.restores() && self.restored_topic().is_none()
    }

    /// Whether the link restores one topic from its tiered records.
    pub fn restores_tier(&self) -> bool {
        let bucket = self.bucket.as_ref();
        bucket.is_some_and(|bucket| bucket.restores && bucket.point.is_empty())
    }

    /// The offsets that a restore from tiered records copies. Below metadata level 11, the copy follows the tier instead.
    pub fn tier_snapshot(&self) -> Option<&TierSnapshot> {
        self.bucket.as_ref()?.tier.as_deref()
    }

    /// Whether the link is a restore that finishes despite omissions of this kind.
    pub fn accepts(&self, kind: &str) -> bool {
        let mut accepted = self.bucket.iter().flat_map(|bucket| &bucket.accepted_omissions);
        accepted.any(|one| one == kind)
    }

    pub fn is_restoring(&self) -> bool {
        self.restores() && !self.closed
    }

    /// The link has no deleted topics, which are separate records.
    pub fn from_message(message: &schema::MirrorLink) -> Link {
        Link {
            name: message.name.clone(),
            id: message.id,
            bootstrap_servers: message.bootstrap_servers.clone(),
            bucket: message.bucket.clone(),
            config_path: message.config_path.clone(),
            pattern: TopicPattern::stored(&message.topic_pattern),
            exclusion: TopicPattern::stored(&message.exclude_pattern),
            copy_acls: message.copy_acls,
            rate: message.rate,
            paused: message.paused,
            source_cluster_id: message.source_cluster_id.clone(),
            created_at_ms: message.created_at_ms,
            closing: message.closing,
            closed: message.closed,
            excluded: BTreeSet::new(),
        }
    }

    pub fn to_message(&self) -> schema::MirrorLink {
        schema::MirrorLink {
            name: self.name.clone(),
            id: self.id,
            bootstrap_servers: self.bootstrap_servers.clone(),
            bucket: self.bucket.clone(),
            config_path: self.config_path.clone(),
            topic_pattern: self.pattern.as_str().to_owned(),
            exclude_pattern: self.exclusion.as_str().to_owned(),
            copy_acls: self.copy_acls,
            rate: self.rate,
            paused: self.paused,
            source_cluster_id: self.source_cluster_id.clone(),
            created_at_ms: self.created_at_ms,
            closing: self.closing,
            closed: self.closed,
        }
    }
}

impl MirroredTopic {
    /// The state is empty before the partition's first report.
    pub fn partition(&self, partition: PartitionId) -> &MirroredPartition {
        self.partitions.get(&partition).map_or(&UNREPORTED, Arc::as_ref)
    }

    /// Whether sealing has not begun.
    pub fn follows_source(&self) -> bool {
        matches!(self.phase, Phase::Copying | Phase::Promoting)
    }

    /// Whether the topic is read-only, but takes no part in copying, waits and promotions. Local retention applies.
    pub fn is_left_out(&self) -> bool {
        self.follows_source() && (self.source_deleted || self.excluded)
    }

    /// The cause of the first failed partition.
    pub fn failure(&self) -> Option<&str> {
        self.partitions.values().find_map(|state| state.failure.as_deref())
    }

    pub(crate) fn to_message(&self) -> schema::MirrorTopic {
        schema::MirrorTopic {
            topic_id: id_bytes(self.id.as_bytes()),
            link: self.link.clone(),
            source_topic_id: id_bytes(self.source_topic_id.unwrap_or(TopicId::ZERO).as_bytes()),
            phase: self.phase.into(),
            revision: self.revision,
            created_at_ms: self.created_at.0,
            changed_at_ms: self.changed_at.0,
            message: self.message.clone(),
            failed_over: self.failed_over,
            accepts_omissions: self.accepts_omissions,
            source_deleted: self.source_deleted,
            excluded: self.excluded,
        }
    }
}

impl MirroredPartition {
    pub(crate) fn from_message(message: &schema::MirrorPartition) -> MirroredPartition {
        MirroredPartition {
            source_epochs: message.source_epochs.clone(),
            caught_up_at: message.caught_up_at_ms.map(Timestamp),
            source_end: message.source_end_offset.map(Offset),
            failure: message.failure.clone(),
            sealing_epoch: message.sealing_epoch.map(LeaderEpoch),
            seal: message.seal.clone(),
            skipped: message.skipped,
            source_recopy_offset: message.source_recopy_offset.map(Offset),
        }
    }

    pub(crate) fn to_message(&self, key: TopicPartition) -> schema::MirrorPartition {
        schema::MirrorPartition {
            topic_id: id_bytes(key.topic.as_bytes()),
            partition: key.partition.0,
            source_epochs: self.source_epochs.clone(),
            caught_up_at_ms: self.caught_up_at.map(|at| at.0),
            source_end_offset: self.source_end.map(|end| end.0),
            failure: self.failure.clone(),
            sealing_epoch: self.sealing_epoch.map(|epoch| epoch.0),
            seal: self.seal.clone(),
            skipped: self.skipped,
            source_recopy_offset: self.source_recopy_offset.map(|offset| offset.0),
        }
    }
}
