//! The effects that a replica requests from the shell.
//!
//! The shell carries out effects in order and decides nothing. Effects on the log are answered by events: an append by
//! written or failed, a flush by flushed or failed, a truncation by truncated.

use klamm_record::{AbortedTransaction, Batch};
use klamm_types::{
    BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, PartitionEpoch, ProducerEpoch,
    ProducerId, Timestamp,
};

use crate::endorsements::Endorsements;
use crate::event::{
    AlterAttempt, AppendId, FlushId, RequestId, SubscribeAnswer, SubscriptionNumber, TransactionVersion,
    VerificationAttempt,
};
use crate::io_fault::IoFault;
use crate::producers::ProducerTable;
use crate::throttle::{Throttle, ThrottleUse};
use crate::tier::TierStart;

/// Which of the two streams between a follower and its leader carries a message, and whether its flush is urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    /// For partitions at the end of the log.
    InSync,
    /// For partitions that are far behind.
    CatchUp,
}

/// An acknowledged batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Produced {
    /// The offset of the first record; for a duplicate, that of the original batch.
    pub base_offset: Offset,
    /// Exclusive.
    pub next_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    /// For a duplicate, the maximum timestamp of the original batch; for a batch with LogAppendTime, the time of the
    /// append; else [`Timestamp::NONE`].
    pub log_append_time: Timestamp,
    pub log_start: LogStartOffset,
}

/// A batch that was not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceError {
    pub code: ErrorCode,
    /// The batch's base offset if it was appended all the same (REQUEST_TIMED_OUT); else [`Offset::NONE`].
    pub base_offset: Offset,
    /// The log start, for errors that report it; else -1.
    pub log_start: LogStartOffset,
}

/// A proposed ISR.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterPartition {
    pub attempt: AlterAttempt,
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch on which the proposal is based.
    pub partition_epoch: PartitionEpoch,
    /// The complete new ISR, sorted by node, with the broker epoch under which the leader knows each member.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
    /// Members removed because their logs lack committed records. They are not eligible leader replicas either.
    pub lost_data: Vec<NodeId>,
}

/// Why a leader asks to be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplaceReason {
    /// Its own writes or flushes take longer than `replica.lag.time.max.ms`.
    SlowDisk,
    /// It was elected in an epoch that it has already led or that its log already contains.
    EpochSpent,
    /// Readers are waiting for the repair of its log.
    Damage,
    /// It has no follower left, and eligible replicas report that they get no records from it.
    Unreachable,
}

/// Where the log of a working replica ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogReport {
    pub leader_epoch: LeaderEpoch,
    pub last_epoch: LeaderEpoch,
    pub endorsed_epoch: Option<LeaderEpoch>,
    pub end: Offset,
    /// The replica has waited for twice `replica.lag.time.max.ms`.
    pub is_overdue: bool,
    pub finding: Option<LogFinding>,
}

/// What a replica has learnt by comparing its log with another replica's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFinding {
    /// Answers [`crate::LogDemand::IfContains`].
    ContainsEligibleLog,
    /// Following the leader would truncate committed records.
    LeaderLacksRecords,
}

/// A problem that an operator must investigate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alarm {
    /// An ISR member subscribed below the high watermark: it has lost acknowledged data.
    FollowerLostData {
        follower: NodeId,
        next_offset: Offset,
        high_watermark: HighWatermark,
    },
    /// This replica must truncate records that it knew to be committed. An unclean election explains this, or a
    /// leader that started from an old copy.
    TruncatedBelowHighWatermark { to: Offset, high_watermark: HighWatermark },
    /// The disk failed, the replica has stopped.
    DiskFailed,
    /// The log is damaged from this offset on.
    Damaged { from: Offset },
    /// A follower's log contains an epoch above the newest one: metadata was lost or forged.
    FollowerAheadOfMetadata { follower: NodeId, last_epoch: LeaderEpoch },
}

/// A replica's role, for the shell and for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// No role: no metadata yet, no leader, unfinished work of the previous role, or a log still damaged.
    None,
    Leader {
        leader_epoch: LeaderEpoch,
    },
    Follower {
        leader: NodeId,
        leader_epoch: LeaderEpoch,
    },
    /// An I/O error has stopped the replica until its log has been recovered.
    Stopped,
}

/// The state with which an empty log begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestartLog {
    pub at: Offset,
    /// At most `at`. It MUST be durable before the new log is.
    pub log_start: LogStartOffset,
    pub producers: ProducerTable,
}

/// Flush everything written so far, at least up to `up_to`. At most one flush is pending at a time. Nothing waits for a
/// flush on [`Lane::CatchUp`], so it may be delayed to leave the disk to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    pub flush: FlushId,
    pub up_to: Offset,
    pub lane: Lane,
}

/// For coordinators: the batch has these offsets and will be written unless leadership is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceAccepted {
    pub request: RequestId,
    pub base_offset: Offset,
    pub next_offset: Offset,
}

/// Ask the transaction coordinator whether this partition belongs to the producer's open transaction. In the second
/// version, the coordinator adds the partition if it does not. Answered by [`crate::Event::TransactionVerified`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VerifyTransaction {
    pub attempt: VerificationAttempt,
    /// The first waiting request. Its sender named the transactional id, by which the coordinator is found.
    pub request: RequestId,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub transaction_version: TransactionVersion,
}

/// The answer to a follower's subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnswerSubscribe {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    /// The epoch that the subscription named.
    pub leader_epoch: LeaderEpoch,
    pub answer: SubscribeAnswer,
}

/// Read batches from `from` on, below `up_to`, at most `bytes_max` but always one whole batch. Check each batch and
/// send them to the follower as [`crate::ReplicaBatches`]. Answered by `Pushed` or `PushFailed`; each follower has at
/// most one pending push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Push {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    pub lane: Lane,
    pub from: Offset,
    pub up_to: Offset,
    pub bytes_max: u64,
    pub high_watermark: HighWatermark,
    pub log_start: LogStartOffset,
}

/// Send the high watermark and log start without batches. The shell collects these for up to 5 ms across many
/// partitions. A newer one replaces an older one, and a later `Push` carries the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushHighWatermark {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    pub lane: Lane,
    pub high_watermark: HighWatermark,
    pub log_start: LogStartOffset,
}

/// Send [`crate::Subscribe`] to the leader. The shell adds the node id and broker epoch, opens the streams if needed,
/// and answers `StreamLost` if it cannot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SubscribeTo {
    pub leader: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    pub next_offset: Offset,
    pub last_epoch: LeaderEpoch,
    pub credit_bytes: u64,
}

/// Send [`crate::Acknowledge`] to the leader. Several may be combined: newer offsets replace older ones, credit adds
/// up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcknowledgeToLeader {
    pub leader: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    pub written: Offset,
    pub flushed: Offset,
    /// The log start that is on this replica's disk.
    pub log_start: LogStartOffset,
    pub is_storing_endorsements: bool,
    pub credit_bytes: u64,
}

/// Send [`crate::Event::Unsubscribe`] to a leader, with the newest epoch known. Best effort.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnsubscribeFrom {
    pub leader: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
}

/// An action that a replica requests from the shell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Write these complete batches at the end of the log, in this order. Their offsets and leader epochs are set.
    /// Appends are carried out in the order in which they are issued; one write call may cover several.
    Append {
        append: AppendId,
        batches: Vec<Batch>,
        /// The transactions that these batches abort. They belong into the transaction index before the append counts
        /// as written.
        aborted: Vec<AbortedTransaction>,
    },
    Flush(Flush),
    /// Delay this credit, so that all replicas of this process that catch up share one pace. Answered by
    /// [`crate::Event::CreditPaced`] when the credit may be granted.
    PaceCredit {
        subscription: SubscriptionNumber,
        bytes: u64,
    },
    /// Pass this message to the broker's throttles.
    Throttle(Throttle, ThrottleUse),
    /// Set the unflushed mark: note durably beside the log that it holds records which count before they are flushed.
    /// Nothing waits for it; until it is answered, the replica counts only flushed records. At most one change to the
    /// mark is pending at a time.
    SetUnflushedMark,
    /// Remove the unflushed mark durably: the whole log has been flushed, and only flushed records count from now on.
    /// Never requested before this process is registered, because until then the mark describes an earlier run.
    RemoveUnflushedMark,
    /// Truncate the log durably, so that nothing at or above `to` remains. Issued only when no append and no flush is
    /// pending. Until it is answered, no other operation on the log is requested.
    Truncate {
        to: Offset,
    },
    /// Delete the whole log durably and begin an empty one.
    RestartLog(RestartLog),
    /// Like [`Effect::RestartLog`], at the tiered end. The leader epochs are stored too.
    RestartAtTier(Box<TierStart>),
    /// Read the state at the tiered end of the newest pointer from the bucket. Answered by
    /// [`crate::Event::TierStateLoaded`]. The shell MUST retry for as long as the metadata name this broker as leader.
    LoadTierState,
    /// The leader's log starts later than this one, or a client deletes records: move the log start to `to`. Whole
    /// segments below it may be deleted.
    AdvanceLogStart {
        to: LogStartOffset,
    },
    /// Store the log start durably, beside the log. Answered by [`crate::Event::LogStartStored`]; until then no other
    /// store is requested. If the disk refuses it, the shell tries again.
    StoreLogStart {
        log_start: LogStartOffset,
    },
    /// Replace the stored endorsements durably. Answered by [`crate::Event::EndorsementsStored`]. If the disk refuses
    /// them, the shell tries again.
    StoreEndorsements(Endorsements),
    /// Store the recopy offset durably, beside the log. Answered by [`crate::Event::RecopyOffsetStored`].
    StoreRecopyOffset {
        offset: Offset,
    },

    ProduceAccepted(ProduceAccepted),
    VerifyTransaction(VerifyTransaction),
    /// Answer the producer.
    CompleteProduce {
        request: RequestId,
        result: Result<Produced, ProduceError>,
    },
    /// Answer a [`crate::Event::DeleteRecords`] with the low watermark: the smallest log start of the live replicas,
    /// each on its disk.
    CompleteDeleteRecords {
        request: RequestId,
        result: Result<LogStartOffset, ErrorCode>,
    },
    /// Retry this parked fetch: there are records to read, or the role has changed. It is no longer parked.
    WakeFetch {
        request: RequestId,
    },

    AnswerSubscribe(AnswerSubscribe),
    Push(Push),
    PushHighWatermark(PushHighWatermark),

    SubscribeTo(SubscribeTo),
    AcknowledgeToLeader(AcknowledgeToLeader),
    UnsubscribeFrom(UnsubscribeFrom),

    /// Send this request to the controller. Every attempt is answered, with `Unknown` if its outcome is not known.
    AlterPartition(AlterPartition),
    /// Ask the controller to elect another leader. Repeated while the reason lasts.
    AskToBeReplaced {
        leader_epoch: LeaderEpoch,
        reason: ReplaceReason,
    },
    /// Ask the controller to remove this damaged replica from ISR and ELR. Repeated until an image shows it.
    ReportDamage {
        from: Offset,
    },
    /// Ask the controller to remove this replica from ISR and ELR because its disk failed. Repeated until an image
    /// shows it.
    ReportDiskFailure(IoFault),
    /// Send this report to the controller. Repeated while the image asks for it.
    ReportLog(LogReport),
    /// Recover the log of this stopped replica as after a crash, and answer with [`crate::Event::Reopened`]. The attempt
    /// MUST fail unless the log is damaged or durably holds everything that was written.
    Reopen,
    /// Inspect and repair the segments that reads have found damaged. There is no answer.
    Repair,

    /// The role has changed to this one.
    RoleChanged {
        role: Role,
    },
    /// Log this alarm at ERROR and count it.
    Raise(Alarm),
}
