//! Decides everything for one partition's replica, as leader and as follower, without doing any I/O.
//!
//! [`Replica`] is a value. The shell passes it [`Event`]s with the time and carries out the [`Effect`]s that it
//! returns; the shell owns the log, the streams to other brokers and the client connections. Nothing here reads a
//! clock, a disk or random numbers, so a simulation runs exactly the code that a broker runs.
//!
//! This crate decides producer state and sequences, offsets, the in-sync replicas, the high watermark, leader epochs
//! and truncation, waiting acknowledgements and parked fetches, subscriptions and their credit. It also finds threads
//! that are stuck on a disk, so that their leaders can be replaced.
//!
//! A batch is first *accepted* (it has an offset), then *written* (the log has it, in a file or as a deferred write),
//! then *flushed* (it is durable, in its segment or in the journal).

mod catch_up;
mod credit;
pub mod effect;
mod endorsements;
mod epochs;
pub mod event;
mod flush_limits;
mod follower;
mod io_fault;
mod latencies;
mod leader;
mod log_state;
mod mirror;
pub mod producers;
mod promises;
pub mod repair;
mod replica;
mod stalls;
mod throttle;
mod throughputs;
mod tier;
mod transactions;
mod view;

pub use effect::{
    Alarm, AlterPartition, Effect, Lane, LogFinding, LogReport, ProduceError, Produced, ReplaceReason, Role,
};
pub use endorsements::{Endorsement, Endorsements};
pub use epochs::EpochEnd;
pub use event::{
    Acknowledge, Acks, AlterAttempt, AlterOutcome, AppendId, Event, FlushId, Isolation, Now, Origin, Produce,
    PushFailure, ReplicaBatches, RequestId, Subscribe, SubscribeAnswer, SubscriptionNumber, TransactionVersion,
    VerificationAttempt,
};
pub use flush_limits::FlushLimits;
pub use io_fault::IoFault;
pub use latencies::{Latencies, ReplicaLatency};
pub use mirror::{Access, MirrorAction, MirrorPosition, MirrorWrite, SourceBatches, is_source_fault, source_fault};
pub use producers::{ProducerTable, SnapshotError};
pub use replica::{ClaimedLog, LatestOffset, ReadFrom, Replica};
pub use stalls::{Judge, Looks, isr_without};
pub use throttle::{Rate, Throttle, ThrottleGrant, ThrottleUse};
pub use throughputs::Throughputs;
pub use tier::{Tier, TierStart, TierState};
pub use view::{BrokerState, BrokerView, Durability, Limits, LogDemand, OpenedLog, PartitionView, Settings};
