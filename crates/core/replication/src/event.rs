//! The events that a replica handles.
//!
//! Rules for the code that creates events:
//! * Results of effects of one kind (appends, flushes, pushes) arrive in the order in which the effects were issued.
//! * The leader gets [`Event::Pushed`] before the pushed message can reach the follower's queue.
//! * Batches have already been checked (bounds, checksum). The replica checks only their place in the log.

use std::sync::Arc;
use std::time::Duration;

use klamm_record::Batch;
use klamm_types::{
    BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LocalStartOffset, LogStartOffset, NodeId, Offset,
    PartitionEpoch, Timestamp,
};

use crate::effect::Lane;
use crate::endorsements::Endorsements;
use crate::io_fault::IoFault;
use crate::mirror::MirrorWrite;
use crate::producers::ProducerTable;
use crate::throttle::ThrottleGrant;
use crate::tier::{TierStart, TierState};
use crate::view::{OpenedLog, PartitionView};

/// The time of an event, on both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// For timeouts.
    pub moment: klamm_types::Moment,
    /// For the expiry of producer ids only.
    pub wall: Timestamp,
}

macro_rules! id {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

id! {
    /// A pending request of a client or coordinator. The shell assigns the number, which is unique per replica.
    RequestId
}
id! {
    /// One append. Numbers rise in the order in which appends are issued.
    AppendId
}
id! {
    /// One flush.
    FlushId
}
id! {
    /// One subscription of a follower to a partition. The follower chooses the number, which grows with each
    /// subscription.
    SubscriptionNumber
}
id! {
    /// One AlterPartition request.
    AlterAttempt
}
id! {
    /// One question to a transaction coordinator.
    VerificationAttempt
}

/// How many replicas must hold a batch before its producer is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// acks=0. The request still completes when the batch is written, so that the shell can account for it.
    None,
    /// acks=1: only the leader must hold the batch, as the topic's durability asks.
    Leader,
    /// acks=all.
    All,
}

/// The version of the transaction protocol that a producer uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The producer adds partitions to its transaction by AddPartitionsToTxn, and keeps its epoch from one transaction
    /// to the next.
    V1,
    /// KIP-890: the leader of a partition adds it to the transaction, and each transaction has an epoch of its own.
    V2,
}

/// The sender of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A producer without a transaction: its sequences are checked.
    Client,
    /// A producer in a transaction: its sequences are checked, and the transaction coordinator must know that the
    /// partition belongs to the transaction.
    Transaction(TransactionVersion),
    /// A transaction coordinator that ends a transaction: the batch is a marker.
    Marker {
        transaction_version: TransactionVersion,
        /// Set if a coordinator on this broker appends the marker to its own partition; see
        /// [`Origin::Coordinator`].
        leader_epoch: Option<LeaderEpoch>,
    },
    /// A coordinator on this broker. Sequences are not checked, and [`crate::Effect::ProduceAccepted`] returns the
    /// offset at once, because coordinators apply a record when it is appended and reply when it is committed.
    Coordinator {
        /// The leader epoch in which the coordinator decided. Under any other epoch the append is refused.
        leader_epoch: LeaderEpoch,
    },
}

impl Origin {
    /// The leader epoch in which a coordinator on this broker decided.
    pub(crate) fn coordinator_epoch(self) -> Option<LeaderEpoch> {
        match self {
            Origin::Client | Origin::Transaction(_) => None,
            Origin::Marker { leader_epoch, .. } => leader_epoch,
            Origin::Coordinator { leader_epoch } => Some(leader_epoch),
        }
    }
}

/// One batch to append.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Produce {
    pub request: RequestId,
    pub batch: Batch,
    pub acks: Acks,
    pub timeout: Duration,
    pub origin: Origin,
    /// The disk has no room for the batch at the moment, or the memory has no room for its producer.
    pub disk_full: bool,
    /// Schema validation refuses the batch. The leader still sees it, because a duplicate must get its original offset,
    /// and the producer's later batches must not overtake it.
    pub refusal: Option<ErrorCode>,
}

/// A request to delete the records below an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeleteRecords {
    pub request: RequestId,
    /// `None`: the high watermark.
    pub before: Option<Offset>,
    pub timeout: Duration,
}

/// A follower's request for all batches from `next_offset` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subscribe {
    pub follower: NodeId,
    /// As sent when the stream was opened.
    pub broker_epoch: BrokerEpoch,
    pub subscription: SubscriptionNumber,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// The follower's log end.
    pub next_offset: Offset,
    /// The epoch of the follower's last record; [`LeaderEpoch::NONE`] if its log is empty.
    pub last_epoch: LeaderEpoch,
    /// The first grant of credit.
    pub credit_bytes: u64,
}

/// The leader's answer to a subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SubscribeAnswer {
    /// The logs agree up to the follower's end; batches follow.
    Accepted {
        high_watermark: HighWatermark,
        log_start: LogStartOffset,
        /// Below this offset, the leader's log may lack expired tombstones and transaction markers.
        recopy_offset: Offset,
        /// For an empty log, which has no epochs to compare: the producers with a transaction open where that log begins.
        open_transactions: Option<Box<ProducerTable>>,
        endorsements: Endorsements,
    },
    /// The logs diverge. The leader's log holds `epoch`, its largest epoch not above the follower's last one, up to
    /// `end_offset`.
    Diverged { epoch: LeaderEpoch, end_offset: Offset },
    /// The leader no longer has the follower's next offset, so the follower must restart its log at `log_start`.
    /// `producers` is the state of producers whose records are deleted, because no batch carries it any more.
    OutOfRange {
        log_start: LogStartOffset,
        producers: ProducerTable,
    },
    /// The logs agree, but tombstones or markers have expired before the follower copied them. The follower restarts
    /// its log as after `OutOfRange`, which loses no record.
    Recopy {
        log_start: LogStartOffset,
        producers: ProducerTable,
    },
    /// The bucket holds the records that the follower needs next, so the follower restarts its log at the tiered end.
    Tiered(Box<TierStart>),
    /// This broker does not lead the partition or does not accept this follower. `leader_epoch` is the newest one it
    /// knows.
    Refused {
        error: ErrorCode,
        leader_epoch: LeaderEpoch,
    },
}

/// A follower's report of its written and flushed offsets, with new credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledge {
    pub follower: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    /// Exclusive.
    pub written: Offset,
    /// Exclusive; never above `written`.
    pub flushed: Offset,
    /// The log start that is on the follower's disk; `None` from a follower of a version that does not report it.
    pub log_start: Option<LogStartOffset>,
    /// The follower's endorsements are not on its disk yet.
    pub is_storing_endorsements: bool,
    /// Bytes granted in addition to what was granted before.
    pub credit_bytes: u64,
}

/// A message that a leader pushes. Without batches it carries only the high watermark and the log start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaBatches {
    pub leader: NodeId,
    /// The stream on which the message came.
    pub lane: Lane,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
    /// The offset from which the leader read. `batches` is everything in its log from there up to the last of them.
    pub from: Offset,
    pub batches: Vec<Batch>,
    pub high_watermark: HighWatermark,
    pub log_start: LogStartOffset,
}

impl ReplicaBatches {
    pub fn size(&self) -> usize {
        self.batches.iter().map(Batch::size).sum()
    }
}

/// Why a push failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PushFailure {
    /// The log start has passed the offset, or the segments changed during the read.
    OutOfRange,
    /// A batch is damaged.
    Damaged { from: Offset },
    /// The disk returned an error. After a shortage, the follower only subscribes again.
    Disk(IoFault),
    /// The stream to the follower is gone or full.
    Stream,
}

/// The outcome of an AlterPartition request. Every request gets exactly one, `Unknown` if nothing better is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlterOutcome {
    /// Committed; the metadata stream will show it.
    Committed { partition_epoch: PartitionEpoch },
    /// INELIGIBLE_REPLICA: a proposed member may not join at the moment. Nothing was changed.
    Ineligible,
    /// INVALID_UPDATE_VERSION: the metadata stream will bring a newer partition epoch.
    StalePartitionEpoch,
    /// FENCED_LEADER_EPOCH or NEW_LEADER_ELECTED: another broker leads, or this one in a newer epoch.
    Fenced,
    /// The request never reached the active controller: retry.
    NotDecided,
    /// The change may or may not have been applied: retry, and keep counting the members of both sets.
    Unknown,
    /// Any other refusal; nothing was changed.
    Refused { error: ErrorCode },
}

/// The isolation level of a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
}

/// A fetch that found no records. It wakes when the offset up to which its reader may read exceeds `beyond`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ParkFetch {
    pub request: RequestId,
    pub beyond: Offset,
    pub isolation: Isolation,
}

/// The log has been truncated durably. Answers [`crate::Effect::Truncate`], [`crate::Effect::RestartLog`] and
/// [`crate::Effect::RestartAtTier`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Truncated {
    pub local_start: LocalStartOffset,
    /// The new log end: the requested offset, or a lower one if that was inside a batch.
    pub log_end: Offset,
    /// Rebuilt for the new log end from a snapshot at or below it and the batches after that.
    pub producers: Box<ProducerTable>,
}

/// Sent to a leader by a follower that unsubscribes. `leader_epoch` is the newest one that the follower knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsubscribe {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
}

/// For a leader: the stream of this subscription has ended. If the follower has subscribed again since, the newer
/// subscription stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerStreamEnded {
    pub follower: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub subscription: SubscriptionNumber,
}

/// For a leader: this follower has received a part of the batches sent to it, and more is arriving. Repeated about
/// every half second while that lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receiving {
    pub follower: NodeId,
    pub broker_epoch: BrokerEpoch,
    pub subscription: SubscriptionNumber,
}

/// [`crate::Effect::Push`] was carried out: batches up to `next` (exclusive) were handed to the stream. Every push has
/// batches to read; if the shell finds none, it answers `PushFailed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pushed {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub next: Offset,
    pub bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushFailed {
    pub follower: NodeId,
    pub subscription: SubscriptionNumber,
    pub failure: PushFailure,
}

/// For a follower: the leader's answer to its subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscribeAnswered {
    pub leader: NodeId,
    pub subscription: SubscriptionNumber,
    /// The leader epoch that the subscription named.
    pub leader_epoch: LeaderEpoch,
    pub answer: SubscribeAnswer,
}

/// A transaction coordinator's answer to [`crate::Effect::VerifyTransaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransactionVerified {
    pub attempt: VerificationAttempt,
    /// The error is the coordinator's: INVALID_TXN_STATE or, for clients that know it, TRANSACTION_ABORTABLE if the
    /// partition does not belong to the transaction. COORDINATOR_NOT_AVAILABLE if nobody answered.
    pub result: Result<(), ErrorCode>,
}

/// The answer if no transaction coordinator can be asked.
pub fn no_coordinator(attempt: VerificationAttempt) -> Event {
    Event::TransactionVerified(TransactionVerified {
        attempt,
        result: Err(ErrorCode::CoordinatorNotAvailable),
    })
}

/// An event that a replica handles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A newer metadata image. Also sent once after opening. Images never go back.
    MetadataChanged(Arc<PartitionView>),
    /// This broker was registered, perhaps again. The replica takes no role until a metadata image shows this epoch.
    /// The registration reported the unflushed mark found when the log was opened, and that report is stored durably.
    Registered {
        broker_epoch: BrokerEpoch,
    },
    /// Time has passed. Sent when [`crate::Replica::next_deadline`] is reached; harmless at any other time.
    Tick,

    /// A batch to append.
    Produce(Box<Produce>),
    Mirror(Box<MirrorWrite>),
    TransactionVerified(TransactionVerified),
    /// Answered by [`crate::Effect::CompleteDeleteRecords`].
    DeleteRecords(DeleteRecords),
    ParkFetch(ParkFetch),

    /// The whole append has been written.
    AppendWritten {
        append: AppendId,
    },
    /// The append failed, perhaps after a part was written. The replica stops; later appends MUST NOT be carried out.
    AppendFailed {
        append: AppendId,
        fault: IoFault,
    },
    /// Everything below `offset` is on the disk. `offset` is at least the requested one.
    FlushedTo {
        flush: FlushId,
        offset: Offset,
    },
    /// The flush failed. After a shortage it is repeated. Any other fault stops the replica: a sync is never retried.
    FlushFailed {
        flush: FlushId,
        fault: IoFault,
    },
    /// The unflushed mark is on disk.
    UnflushedMarkSet,
    /// The unflushed mark has been removed from the disk.
    UnflushedMarkRemoved,
    /// The mark could not be set or removed. After a shortage the change is repeated.
    UnflushedMarkFailed(IoFault),
    /// The shell needs a flush whatever the topic's durability, to advance the recovery point or to stop cleanly.
    FlushDue,
    Truncated(Truncated),
    /// [`crate::Effect::AdvanceLogStart`] was carried out. The log start may lie inside a batch, which the log then
    /// still holds as a whole.
    LogStartAdvanced {
        log_start: LogStartOffset,
    },
    /// Retention has deleted segments. The log start follows only if the partition has no tier.
    LocalStartAdvanced {
        local_start: LocalStartOffset,
    },
    TierStateLoaded(Box<TierState>),
    /// [`crate::Effect::StoreLogStart`] was carried out.
    LogStartStored {
        log_start: LogStartOffset,
    },
    /// [`crate::Effect::StoreEndorsements`] was carried out.
    EndorsementsStored(Endorsements),
    /// Compaction has removed expired tombstones or markers below this offset, and has raised the stored recopy offset.
    TombstonesExpired {
        below: Offset,
    },
    /// Answers [`crate::Effect::StoreRecopyOffset`] at once. After a failure, `offset` is the previous one.
    RecopyOffsetStored {
        offset: Offset,
    },
    /// The disk failed in another operation (truncation, read, directory).
    DiskFailed(IoFault),
    /// Answers [`crate::Effect::Reopen`]; `None` if the attempt has failed.
    Reopened(Option<Box<OpenedLog>>),
    /// A read found damage at or after `from`.
    ReadDamaged {
        from: Offset,
    },
    /// The damage at `from` will not be repaired: the log must be truncated there, and copied again.
    DamageFound {
        from: Offset,
    },

    /// The controller has recorded the damage (after [`crate::Effect::ReportDamage`] or with the registration), and the
    /// replica has received an image at least as new as that. Only then may a damaged log be truncated and fetched
    /// again.
    DamageReported,

    /// To a leader, from a follower.
    Subscribe(Subscribe),
    Unsubscribe(Unsubscribe),
    FollowerStreamEnded(FollowerStreamEnded),
    /// To a leader, from a follower.
    Acknowledged(Acknowledge),
    Receiving(Receiving),
    Pushed(Pushed),
    PushFailed(PushFailed),
    /// Answers [`crate::Effect::AlterPartition`].
    AlterPartitionAnswered {
        attempt: AlterAttempt,
        outcome: AlterOutcome,
    },
    SubscribeAnswered(SubscribeAnswered),
    /// To a follower, from its leader: batches, or only a new high watermark or log start.
    ReplicaBatches(ReplicaBatches),
    /// To a follower: credit delayed by [`crate::Effect::PaceCredit`] may be granted now.
    CreditPaced {
        subscription: SubscriptionNumber,
        bytes: u64,
    },
    /// Answers [`crate::ThrottleUse::Request`].
    ThrottleGranted(ThrottleGrant),
    /// To a follower: the stream to its leader has ended, or could not be opened.
    StreamLost {
        leader: NodeId,
        subscription: SubscriptionNumber,
    },
}
