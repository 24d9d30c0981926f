//! The commands of a worker. Everything that happens to a partition arrives as one of these, through its worker's
//! queue.

use std::collections::VecDeque;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use klamm_hosting::syncs::Outcome;
use klamm_hosting::{Disposal, NamedPartition, Placement};
use klamm_log::{CompactedTo, Log, LogConfig, ReadError};
use klamm_partition::{DiskResult, Opened, ReadFailure, Records, TruncationError};
use klamm_record::Batch;
use klamm_replication::effect::Push;
use klamm_replication::{Acks, Event, MirrorAction, MirrorPosition, Origin, PartitionView, RequestId};
use klamm_types::{BrokerEpoch, LeaderEpoch, LogStartOffset, Offset, Timestamp, TopicPartition};
use tokio::sync::oneshot;

use crate::api::{
    ActiveProducer, DeleteRecordsRequest, EpochEnd, EpochEndRequest, ListOffsetRequest, ListedOffset, PartitionError,
    PartitionStatus,
};
use crate::partitions::state::commit_trigger::Cohort;
use crate::partitions::state::fetches::Fetch;
use crate::partitions::state::inbox::Admission;
use crate::partitions::state::produce_trace::ProduceTrace;
use crate::partitions::state::replies::Reply;
use crate::partitions::state::shares::ShareCommand;
use crate::replica_streams::followers::FollowerPair;
use crate::replica_streams::queued::{Expected, QueuedBytes};

/// Held by everything that an image has triggered. When the last holder drops it, the image has been applied.
pub(crate) type Applying = Arc<ApplyingGuard>;

/// Its channel closes when it is dropped, which is the signal; nothing is ever sent.
#[allow(dead_code, reason = "dropping it is the signal")]
pub(crate) enum ApplyingGuard {
    Task(oneshot::Sender<()>),
    Thread(mpsc::Sender<()>),
}

/// A guard, and the receiver that fires when its last holder has dropped it.
pub(crate) fn applying() -> (Applying, oneshot::Receiver<()>) {
    let (sender, receiver) = oneshot::channel();
    (Arc::new(ApplyingGuard::Task(sender)), receiver)
}

/// The same for a waiting thread.
pub(crate) fn applying_for_thread() -> (Applying, mpsc::Receiver<()>) {
    let (sender, receiver) = mpsc::channel();
    (Arc::new(ApplyingGuard::Thread(sender)), receiver)
}

pub(crate) type Visitor = Box<dyn FnOnce(&klamm_replication::Replica, &Log) + Send>;

/// What a scrub or a repair may use of a replica.
pub(crate) struct Tending<'a> {
    pub replica: &'a klamm_replication::Replica,
    pub log: &'a mut Log,
    pub compaction: &'a mut klamm_partition::worker::Compaction,
}

pub(crate) type Tender = Box<dyn FnOnce(Tending<'_>) -> Option<Event> + Send>;

pub(crate) enum Command {
    /// Start hosting a partition. Its log is created in the background.
    Host(Box<Host>),
    /// Recovery has opened a log, or a background thread has tried to create one.
    Hosted(Box<HostedLog>),
    /// Newer metadata about one partition.
    View(Box<ViewChange>),
    /// This broker has been registered.
    Registered {
        broker_epoch: BrokerEpoch,
    },
    /// Give a hosted partition's directory this name.
    Rename(Box<NamedPartition>),
    /// Stop hosting a partition, and rename its directory.
    Release(Box<Release>),
    /// Rename the directory of a recovered log that no replica uses.
    Discard(Box<Release>),
    /// Start, redirect, cancel or finish the move of a replica to another data directory.
    Place(TopicPartition, Box<Placement>),
    /// A job of such a move has ended, or the throttle admits the next one.
    ContinueMove(TopicPartition),
    /// Take over a replica that has moved to this worker's data directory.
    Arrive(TopicPartition),
    /// A background thread has finished truncating a log and gives it back.
    LogReturned(Box<LogReturned>),
    /// Events from replica streams, and answers to the partitions' requests.
    Events(Box<Events>),
    Produce(Vec<ProduceCommand>),
    Mirror(Box<MirrorCommand>),
    MirrorPosition {
        partition: TopicPartition,
        reply: oneshot::Sender<Result<MirrorPosition, PartitionError>>,
    },
    Fetch(Box<Fetch>),
    /// A fetch must stop waiting here, because another worker has replied to it or its caller is gone.
    EndWait(RequestId),
    /// Records of this partition have arrived from the bucket.
    Downloaded(TopicPartition),
    Share(Box<ShareCommand>),
    ListOffset(Box<ListOffsetCommand>),
    EpochEnd(Box<EpochEndCommand>),
    /// Describe the producers that a replica remembers.
    Producers {
        partition: TopicPartition,
        reply: oneshot::Sender<Result<Vec<ActiveProducer>, PartitionError>>,
    },
    DeleteRecords(Box<DeleteRecordsCommand>),
    /// A thread has run a job of the worker's flusher.
    Flushed(Box<DiskResult>),
    /// Other workers get work together with this worker's next command.
    Join(Arc<Cohort>),
    /// The journal has written or refused the worker's part.
    Settle(Outcome),
    /// The journal needs the space of these partitions' batches.
    Sync(Vec<TopicPartition>),
    /// The worker's ring may have written a group commit of the journal.
    RingReady,
    Push(Box<PendingPush>),
    StreamHasRoom(Arc<QueuedBytes>),
    Statuses {
        reply: oneshot::Sender<Vec<PartitionStatus>>,
    },
    /// Shows a replica and its log to a function, or drops the function if the log is not open.
    Visit(TopicPartition, Visitor),
    /// The same for a function that may change the log, and may return an event for the replica.
    Tend(TopicPartition, Tender),
    /// Advance recovery points, and hand the offsets to the checkpoint files.
    Checkpoint {
        applying: Applying,
    },
    /// Look for expired segments, in all partitions or in one.
    RetainAll,
    Retain(TopicPartition),
    /// Tries a truncation again that lacked disk space.
    RetryTruncation(TopicPartition),
    /// Tries again to open a log that could not be opened.
    HostAgain(TopicPartition),
    /// Look for logs that are worth a compaction.
    Compact,
    /// A compaction run has ended, or its files have been exchanged only in part.
    Compacted(Box<CompactionResult>),
    /// Close every log cleanly, then end.
    Stop {
        stopped: Applying,
    },
}

impl Command {
    pub fn share(command: ShareCommand) -> Command {
        Command::Share(Box::new(command))
    }

    /// An event for one partition.
    pub fn event(partition: TopicPartition, event: Event) -> Command {
        Command::Events(Box::new(Events {
            events: [(partition, event)].into(),
            pair: None,
            admission: None,
        }))
    }
}

/// A new partition to host.
pub(crate) struct Host {
    pub partition: NamedPartition,
    pub view: Box<ViewChange>,
}

pub(crate) struct HostedLog {
    pub partition: NamedPartition,
    pub opened: Opened,
}

pub(crate) struct ViewChange {
    pub partition: TopicPartition,
    pub view: Arc<PartitionView>,
    pub log_config: LogConfig,
    #[allow(dead_code, reason = "dropping it is the signal")]
    pub applying: Option<Applying>,
}

pub(crate) struct Release {
    pub partition: NamedPartition,
    pub disposal: Disposal,
    pub applying: Option<Applying>,
}

pub(crate) struct LogReturned {
    pub partition: TopicPartition,
    pub log: Log,
    /// What the core is told.
    pub outcome: Result<Vec<Event>, TruncationError>,
}

pub(crate) struct Events {
    pub events: VecDeque<(TopicPartition, Event)>,
    /// The streams on which subscriptions among the events arrived.
    pub pair: Option<Arc<FollowerPair>>,
    /// Held until the events are handled.
    pub admission: Option<Admission>,
}

pub(crate) struct ProduceCommand {
    pub partition: TopicPartition,
    pub batch: Batch,
    pub acks: Acks,
    pub timeout: Duration,
    pub origin: Origin,
    /// For [`Origin::Transaction`].
    pub transactional_id: Option<Arc<str>>,
    pub log_append_time: Timestamp,
    /// See [`klamm_replication::Produce::refusal`].
    pub refusal: Option<klamm_types::ErrorCode>,
    pub reply: ProduceReply,
    pub trace: ProduceTrace,
    #[allow(dead_code, reason = "held until the batch is handled")]
    pub admission: Admission,
}

pub(crate) struct ProduceReply {
    /// For coordinators: gets the batch's offsets as soon as they are assigned.
    pub accepted: Option<oneshot::Sender<AcceptedAt>>,
    pub done: Reply,
}

/// The offsets given to a coordinator's batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcceptedAt {
    pub base_offset: Offset,
    /// Exclusive.
    pub next_offset: Offset,
}

pub(crate) struct MirrorCommand {
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    pub action: MirrorAction,
    pub done: Reply,
}

pub(crate) struct ListOffsetCommand {
    pub request: ListOffsetRequest,
    pub reply: oneshot::Sender<Result<ListedOffset, PartitionError>>,
}

pub(crate) struct EpochEndCommand {
    pub request: EpochEndRequest,
    pub reply: oneshot::Sender<Result<EpochEnd, PartitionError>>,
}

pub(crate) struct DeleteRecordsCommand {
    pub request: DeleteRecordsRequest,
    pub reply: DeleteRecordsReply,
}

pub(crate) type DeleteRecordsReply = oneshot::Sender<Result<LogStartOffset, PartitionError>>;

pub(crate) struct CompactionResult {
    pub partition: TopicPartition,
    pub result: Result<CompactedTo, ReadError>,
}

pub(crate) struct PendingPush {
    pub partition: TopicPartition,
    pub push: Push,
    /// `None` until the batches have been read.
    pub read: Option<(Result<Records, ReadFailure>, Expected)>,
}
