//! One hosted partition on its worker: the replication core, and the state of the core's open requests.
//!
//! The log is kept beside it, not in it: while a background thread opens or truncates the log, the partition's commands
//! wait, and the types show that there is no log to use.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use bytes::Bytes;
use foldhash::HashMap;
use klamm_hosting::NamedPartition;
use klamm_log::{DiskError, Log, LogConfig};
use klamm_partition::worker::{self, Backlog, Compaction, Truncations};
use klamm_partition::{CheckpointOffsets, Logs};
use klamm_replication::event::ReplicaBatches;
use klamm_replication::{MirrorAction, PartitionView, Replica, RequestId, SubscriptionNumber};
use klamm_types::{ErrorCode, LeaderEpoch, Moment, NodeId, Timestamp, TopicPartition};
use parking_lot::Mutex;

use crate::api::{LeaderHint, PartitionError, PartitionRole, PartitionStatus};
use crate::partitions::state::command::{Command, DeleteRecordsReply, MirrorCommand, ProduceCommand, ProduceReply};
use crate::partitions::state::inbox::Admission;
use crate::partitions::state::produce_trace::ProduceTraces;
use crate::replica_streams::convert::{SubscriptionKey, topic_bytes};
use crate::replica_streams::followers::FollowerPair;
use crate::replica_streams::links::LeaderLink;

/// A partition on its worker.
pub(crate) enum Slot {
    /// Its log is being opened.
    Opening(Waiting),
    Ready(Box<Hosted>, Box<Log>),
    /// A background thread is truncating or recovering its log.
    Truncating(Box<Hosted>, Waiting),
}

/// The partitions of one worker.
#[derive(Default)]
pub(crate) struct Slots(HashMap<TopicPartition, Slot>);

impl Deref for Slots {
    type Target = HashMap<TopicPartition, Slot>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Slots {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl Logs for Slots {
    fn is_hosted(&self, partition: TopicPartition) -> bool {
        self.contains_key(&partition)
    }

    fn log(&self, partition: TopicPartition) -> Option<&Log> {
        match self.get(&partition)? {
            Slot::Ready(_, log) => Some(log),
            Slot::Opening(_) | Slot::Truncating(..) => None,
        }
    }

    fn log_mut(&mut self, partition: TopicPartition) -> Option<&mut Log> {
        match self.get_mut(&partition)? {
            Slot::Ready(_, log) => Some(log),
            Slot::Opening(_) | Slot::Truncating(..) => None,
        }
    }
}

pub(crate) type Waiting = worker::Waiting<Command>;

/// Batches from a producer, a mirror or the leader.
#[allow(clippy::large_enum_variant, reason = "a box would cost an allocation for each batch")]
pub(crate) enum Incoming {
    Produced(ProduceCommand),
    Mirrored(Box<MirrorCommand>),
    Replicated {
        batches: ReplicaBatches,
        _admission: Option<Admission>,
    },
}

impl Incoming {
    pub fn size(&self) -> usize {
        match self {
            Incoming::Produced(produce) => produce.batch.size(),
            Incoming::Mirrored(command) => match &command.action {
                MirrorAction::Append(source) => source.size(),
                MirrorAction::AwaitCommit { .. } | MirrorAction::Seal { .. } => 0,
            },
            Incoming::Replicated { batches, .. } => batches.size(),
        }
    }
}

pub(crate) struct Hosted {
    pub id: TopicPartition,
    topic_id: Bytes,
    /// The name of the directory, for messages. Files are reached through the log.
    pub name: Arc<str>,
    pub replica: Replica,
    /// Batches that the core has not seen yet. Admissions bound their size.
    pub backlog: Backlog<Incoming>,
    pub produces: HashMap<RequestId, PendingProduce>,
    pub traces: ProduceTraces,
    /// Deletions of records that wait for the replicas.
    pub deletions: HashMap<RequestId, DeleteRecordsReply>,
    /// The streams on which each follower's newest subscription arrived.
    pub followers: HashMap<NodeId, (SubscriptionNumber, Arc<FollowerPair>)>,
    /// The streams used by this replica's newest subscription.
    pub link: Option<(SubscriptionNumber, Arc<LeaderLink>)>,
    pub truncations: Truncations,
    /// The deadline as the worker has recorded it.
    pub deadline: Option<Moment>,
    /// Written to since the last checkpoint.
    pub touched: bool,
    /// The worker will collect the replica's latencies.
    pub is_timed: bool,
    /// When a client last fetched from this replica.
    pub fetched_at: Option<Moment>,
    /// Share-partitions may be loaded, and must hear of changes.
    pub has_share_groups: bool,
    /// Whether a compaction run is in progress.
    pub compaction: Compaction,
    pub log_config: LogConfig,
    pub mark_gate: Arc<MarkGate>,
}

pub(crate) struct PendingProduce {
    pub reply: ProduceReply,
    pub log_append_time: Timestamp,
    pub transactional_id: Option<Arc<str>>,
}

/// Closed once the partition's directory is given up. The lock is held while the mark of unflushed records is changed.
#[derive(Debug, Default)]
pub(crate) struct MarkGate(Mutex<bool>);

impl MarkGate {
    /// Prevents all further changes in the directory, after waiting for one in progress.
    pub fn shut(&self) {
        *self.0.lock() = true;
    }

    /// Makes the change unless the directory has been given up.
    pub fn pass(&self, change: impl FnOnce() -> Result<(), DiskError>) -> Result<(), DiskError> {
        let shut = self.0.lock();
        if *shut { Ok(()) } else { change() }
    }
}

impl Hosted {
    pub fn new(partition: NamedPartition, replica: Replica, log_config: LogConfig) -> Hosted {
        Hosted {
            id: partition.id,
            topic_id: topic_bytes(partition.id),
            name: partition.name,
            replica,
            backlog: Backlog::new(partition.id),
            produces: HashMap::default(),
            traces: ProduceTraces::default(),
            deletions: HashMap::default(),
            followers: HashMap::default(),
            link: None,
            truncations: Truncations::default(),
            deadline: None,
            touched: true,
            is_timed: false,
            fetched_at: None,
            has_share_groups: false,
            compaction: Compaction::Resting,
            log_config,
            mark_gate: Arc::default(),
        }
    }

    pub fn named(&self) -> NamedPartition {
        NamedPartition {
            id: self.id,
            name: Arc::clone(&self.name),
        }
    }

    /// Names a subscription to this partition in messages.
    pub fn key(&self, number: SubscriptionNumber, leader_epoch: LeaderEpoch) -> SubscriptionKey {
        SubscriptionKey {
            topic_id: self.topic_id.clone(),
            partition: self.id.partition,
            number,
            leader_epoch,
        }
    }

    /// The streams of a follower's subscription, if it is the follower's newest one.
    pub fn follower(&self, follower: NodeId, subscription: SubscriptionNumber) -> Option<&Arc<FollowerPair>> {
        let (newest, pair) = self.followers.get(&follower)?;
        (*newest == subscription).then_some(pair)
    }

    /// The streams of this replica's subscription, if it is the newest one.
    pub fn leader(&self, subscription: SubscriptionNumber) -> Option<&Arc<LeaderLink>> {
        let (newest, link) = self.link.as_ref()?;
        (*newest == subscription).then_some(link)
    }

    /// The leader according to the newest image.
    pub fn hint(&self) -> LeaderHint {
        LeaderHint {
            leader: self.replica.leader(),
            leader_epoch: self.replica.leader_epoch(),
        }
    }

    /// An error for a client, with the current leader where that helps.
    pub fn error(&self, code: ErrorCode) -> PartitionError {
        let hint = matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch).then(|| self.hint());
        PartitionError {
            leader: hint,
            ..PartitionError::from(code)
        }
    }

    /// The partition's offsets for the checkpoint files; `None` if the older ones must stay.
    pub fn checkpoint(&self, log: &Log) -> Option<CheckpointOffsets> {
        CheckpointOffsets::of(&self.replica, log)
    }

    pub fn status(&self, log: Option<&Log>) -> PartitionStatus {
        use klamm_replication::Role;
        let (view, claimed) = (self.replica.partition_view(), self.replica.claimed_log());
        // A segment may still know the epoch of deleted records.
        let whole_log = log.filter(|log| log.log_end_offset() == claimed.end);
        PartitionStatus {
            partition: self.id,
            role: match self.replica.role() {
                Role::None => PartitionRole::None,
                Role::Leader { .. } => PartitionRole::Leader,
                Role::Follower { .. } => PartitionRole::Follower,
                Role::Stopped => PartitionRole::Stopped,
            },
            leader: self.hint(),
            log_start_offset: self.replica.log_start(),
            log_end_offset: claimed.end,
            last_epoch: whole_log.and_then(Log::last_epoch).unwrap_or(claimed.last_epoch),
            endorsed_epoch: claimed.endorsed_epoch,
            flushed_offset: self.replica.flushed(),
            high_watermark: self.replica.high_watermark(),
            size_bytes: log.map_or(0, Log::size_bytes),
            waiting_produces: self.replica.waiting_produces(),
            isr: view.map(|view| view.isr.iter().copied().collect()).unwrap_or_default(),
            replicas: view.map_or(0, |view| view.replication_factor),
            min_isr: view.map_or(0, PartitionView::min_insync_effective),
            followers: self.replica.followers(),
            unflushed_bytes: log.map_or(0, Log::unflushed_bytes),
        }
    }
}
