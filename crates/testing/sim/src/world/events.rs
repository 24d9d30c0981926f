//! The events of the simulation, as values that wait in the queue until their time.

use std::path::PathBuf;

use klamm_coordinator::{Call, Reply};
use klamm_hosting::NamedPartition;
use klamm_log::{CompactedTo, CompactionJob, ReadError, RemoveJob};
use klamm_partition::worker::{ColdPart, LogJob};
use klamm_partition::{DiskJob, FutureReplica};
use klamm_record::Batch;
use klamm_replication::effect::Push;
use klamm_replication::{Acks, AlterAttempt, AlterOutcome, AlterPartition, Endorsements, Event, IoFault, Lane};
use klamm_tiering::read::Download;
use klamm_types::{BrokerEpoch, ErrorCode, LeaderEpoch, LogStartOffset, Moment, Offset};

use super::network::{ConnectionId, Message, Side};
use crate::broker::{Fetch, JournalStep, MoveJob, ReplicaId, Retiring, RunningFetch, WorkerId};
use crate::faults::{Ambush, MoveStep};
use crate::metadata::{AtController, Registration, Sent};
use crate::mirror::{AtCopier, MirrorRequest};
use crate::plan::Time;
use crate::shares::{AtConsumer, AtLeader, ShareCaller};
use crate::tier::{AtTier, StoreCall};
use crate::transactions::{AtTransactions, Marked, Written};

/// Something that happens at a certain time.
#[derive(Debug)]
pub enum SimEvent {
    /// For one run of a broker's process; dropped if another run has started by then.
    Process {
        broker: usize,
        life: u32,
        what: AtProcess,
    },
    Register {
        broker: usize,
        life: u32,
        registration: Box<Registration>,
    },
    Alter {
        replica_id: ReplicaId,
        life: u32,
        epoch: BrokerEpoch,
        asked: Box<AlterPartition>,
    },
    Damage {
        replica_id: ReplicaId,
        life: u32,
        epoch: BrokerEpoch,
    },
    /// A broker asks for a controlled shutdown.
    Relieve {
        broker: usize,
        life: u32,
        epoch: BrokerEpoch,
        down: Time,
    },
    /// Any other request of a broker.
    Request(Box<Sent>),
    /// A request reaches the bucket.
    Store(Box<StoreCall>),
    /// At the controllers.
    Controller(AtController),
    /// Checks whether everything is healthy.
    Look,
    ProduceNext {
        client: usize,
    },
    Resend {
        client: usize,
        round: u64,
    },
    Produced {
        /// [`crate::broker::Hosted::log_epoch`] of the replica that has answered.
        log_epoch: LeaderEpoch,
        client: usize,
        attempt: u64,
        result: Result<Offset, ErrorCode>,
    },
    ProduceTimeout {
        client: usize,
        attempt: u64,
    },
    FetchNext {
        reader: usize,
        attempt: u64,
    },
    Fetched {
        reader: usize,
        attempt: u64,
        next: Option<Offset>,
    },
    MemberWakes {
        member: usize,
    },
    /// The end of a call; `None` means that no response came in time.
    MemberHears {
        member: usize,
        attempt: u64,
        answer: Option<Box<MemberAnswer>>,
    },
    Transactions(AtTransactions),
    MirrorTick,
    MirrorRequest(Box<MirrorRequest>),
    ShareConsumer(usize, Box<AtConsumer>),
    /// The next fault of the plan.
    Fault,
    Ambush(Ambush),
    MoveStep {
        partition: usize,
        step: MoveStep,
    },
    Start {
        broker: usize,
        life: u32,
    },
    Resume {
        broker: usize,
        life: u32,
    },
    /// A write that hung.
    WriteEnds {
        broker: usize,
        life: u32,
    },
    /// Messages from `one` to `other` arrive again.
    LinkBack {
        one: usize,
        other: usize,
    },
    DiskReplaced {
        broker: usize,
    },
    DiskUsedAgain {
        broker: usize,
    },
    DiskFaultPasses {
        broker: usize,
    },
    DriveRepaired {
        broker: usize,
    },
    MachineDies {
        broker: usize,
    },
    RoomAgain {
        broker: usize,
    },
    /// A stalled connection is given up.
    Break {
        connection: ConnectionId,
    },
}

/// Something that can happen to a process.
#[derive(Debug)]
pub enum AtProcess {
    Replica(usize, AtReplica),
    Message {
        connection: ConnectionId,
        side: Side,
        lane: Lane,
        partition: usize,
        message: Box<Message>,
        /// It waited at a paused process, so it is not lost if the connection breaks.
        has_arrived: bool,
    },
    Ended {
        connection: ConnectionId,
        side: Side,
    },
    Entry,
    Registered {
        epoch: BrokerEpoch,
    },
    /// A background thread creates the log of a new replica on this disk.
    Create(usize, NamedPartition),
    /// The next attempt at a log that could not be opened.
    HostAgain(usize, IoFault),
    /// A background thread renames the directory of a released replica.
    Retire(Box<Retiring>),
    /// The directory of a running replica gets this name.
    Rename(usize, NamedPartition),
    /// A background thread deletes a renamed directory.
    Remove(usize, PathBuf),
    /// A background thread deletes the files of expired segments.
    RemoveSegments(RemoveJob),
    /// The timer of the replication throttles fires.
    Grant,
    /// The worker has handled a group of commands.
    StartFlushes(WorkerId),
    /// The journal of this disk takes a step.
    Journal(usize, JournalStep),
    /// The disk completes a sync.
    DiskJob(WorkerId, Box<DiskJob>),
    /// The process notices that this disk has failed.
    DriveFailed(usize),
    /// A job of a partition's move to another disk has ended. The job has a number.
    Move(usize, u64, Box<MoveJob>),
    /// A background thread deletes a copy from this disk.
    DiscardCopy(usize, Box<FutureReplica>),
    /// The store answers a download for the cache.
    Download(Box<Download>),
    /// Time for a heartbeat.
    Beat,
    /// Checks whether the worker is stuck.
    Look,
    RegisterAgain,
    /// The controller does not know the registration of this process.
    SessionRefused,
    /// The process was asked to stop, and its partitions were handed over or the time for that is up.
    Close {
        /// How long it then stays down.
        down: Time,
    },
    Checkpoint,
    /// The worker gives a backlog its turn, and continues its fetches.
    Iteration,
    /// A background thread cuts or recovers the log of the replica that was opened at this moment.
    LogJob(usize, Moment, Box<LogJob>),
    /// A background thread reads from the replica that was opened at this moment.
    ColdFetch(Box<RunningFetch>, Vec<ColdPart>, Option<Moment>),
}

/// The part of a process that handles something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Whose {
    /// The thread that performs writes.
    Worker,
    /// The group coordinator. It is blocked only while it waits for the worker to append its records.
    Shard,
    Others,
}

impl AtProcess {
    /// Whether this event counts towards the length of a run. Frequent, cheap events would leave less time for faults.
    pub fn is_step(&self) -> bool {
        if let AtProcess::Journal(_, step) = self {
            return matches!(step, JournalStep::Write(_));
        }
        !matches!(
            self,
            AtProcess::Look
                | AtProcess::Iteration
                | AtProcess::ColdFetch(..)
                | AtProcess::StartFlushes(_)
                | AtProcess::RemoveSegments(_)
                | AtProcess::Move(..)
                | AtProcess::Download(_)
                | AtProcess::Replica(
                    _,
                    AtReplica::Share(_)
                        | AtReplica::Tier(_)
                        | AtReplica::Retain
                        | AtReplica::Compact(..)
                        | AtReplica::Compacted(..)
                )
        )
    }

    pub fn is_for(&self) -> Whose {
        match self {
            AtProcess::Entry
            | AtProcess::Beat
            | AtProcess::Look
            | AtProcess::RegisterAgain
            | AtProcess::Download(_) => Whose::Others,
            AtProcess::Replica(
                _,
                AtReplica::Called(_)
                | AtReplica::ShardServes { .. }
                | AtReplica::ShardTicks { .. }
                | AtReplica::ShardCallsExpire { .. },
            ) => Whose::Shard,
            AtProcess::Replica(..)
            | AtProcess::Message { .. }
            | AtProcess::Ended { .. }
            | AtProcess::Registered { .. }
            | AtProcess::Create(..)
            | AtProcess::HostAgain(..)
            | AtProcess::Retire(_)
            | AtProcess::Rename(..)
            | AtProcess::Remove(..)
            | AtProcess::RemoveSegments(_)
            | AtProcess::Grant
            | AtProcess::SessionRefused
            | AtProcess::StartFlushes(_)
            | AtProcess::Journal(..)
            | AtProcess::DiskJob(..)
            | AtProcess::DriveFailed(_)
            | AtProcess::Move(..)
            | AtProcess::DiscardCopy(..)
            | AtProcess::Close { .. }
            | AtProcess::Iteration
            | AtProcess::LogJob(..)
            | AtProcess::ColdFetch(..)
            | AtProcess::Checkpoint => Whose::Worker,
        }
    }
}

/// Something that can happen to a replica.
#[derive(Debug)]
pub enum AtReplica {
    Event(Box<Event>),
    /// Disk jobs identify their replica by the moment when it was opened.
    LogStartDone(Moment, LogStartOffset),
    EndorsementsDone(Moment, Endorsements),
    Compact(Moment, Box<CompactionJob>),
    Compacted(Moment, Box<Result<CompactedTo, ReadError>>),
    RetryTruncation,
    ReadDone(Box<Push>),
    /// Retention checks the log.
    Retain,
    AlterAnswer {
        attempt: AlterAttempt,
        outcome: AlterOutcome,
    },
    DamageHeard {
        entries: u64,
    },
    Produce(Box<ProduceAsked>),
    /// A batch of a transaction.
    Written(Box<Written>),
    /// The end of a transaction.
    Marked(Box<Marked>),
    Copier(Box<AtCopier>),
    Share(Box<AtLeader>),
    Tier(Box<AtTier>),
    Fetch(Fetch),
    Latest,
    /// A call from a group member to its coordinator.
    Called(Box<CallAsked>),
    ShardLoads {
        run: u64,
    },
    ShardServes {
        run: u64,
    },
    ShardTicks {
        run: u64,
    },
    ShardCallsExpire {
        run: u64,
    },
    ShardAgain {
        epoch: LeaderEpoch,
    },
    Tick,
}

impl AtReplica {
    /// Whether the worker queues this command while the partition's log is away.
    pub fn needs_log(&self) -> bool {
        use AtReplica::{Compacted, Event, Marked, Produce, ReadDone, Written};
        matches!(
            self,
            Event(_) | Compacted(..) | ReadDone(_) | Produce(_) | Written(_) | Marked(_)
        )
    }
}

/// A producer's request.
#[derive(Debug)]
pub struct ProduceAsked {
    pub client: usize,
    pub attempt: u64,
    pub batch: Batch,
    pub acks: Acks,
}

/// Who waits for the answer of a group coordinator.
#[derive(Clone, Copy, Debug)]
pub enum GroupCaller {
    Share(ShareCaller),
    Member {
        member: usize,
        attempt: u64,
    },
    /// A producer that commits offsets in its transaction.
    Producer {
        producer: usize,
        attempt: u64,
    },
    /// A transaction coordinator that ends a transaction.
    Marker {
        attempt: u64,
    },
}

/// A call to a group coordinator.
#[derive(Debug)]
pub struct CallAsked {
    pub caller: GroupCaller,
    pub call: Call,
}

/// A coordinator's answer.
#[derive(Debug)]
pub struct MemberAnswer {
    pub result: Result<Reply, ErrorCode>,
    /// Whether it was still the newest coordinator when it answered.
    pub is_current: bool,
    /// Whether its ISR had the minimum size. Otherwise an eligible replica may yet commit a predecessor's records.
    pub has_min_isr: bool,
    /// [`crate::broker::Hosted::log_epoch`] of the coordinator's replica.
    pub log_epoch: LeaderEpoch,
}
