//! Transactions: the state of each transactional id, decided over the records of one partition of `__transaction_state`.
//!
//! ```text
//!            add partitions            end, time-out                all markers written
//!  Empty ───────────────────► Ongoing ───────────────► PrepareCommit ─────────────────► CompleteCommit
//!    ▲                          ▲  │                   PrepareAbort                     CompleteAbort
//!    │ InitProducerId           │  └ InitProducerId of a newer producer: abort               │
//!    └──────────────────────────┴──────────────────────────────────────────────────────────┘
//! ```
//!
//! The record of a prepared state decides the transaction. Once it is committed, the shell writes a marker to each
//! partition ([`Effect::WriteMarkers`]) and reports each answer. Markers are asked for until all are written, also by
//! the next coordinator.
//!
//! There are two versions of the protocol. In the first a producer keeps its epoch. In the second (KIP-890) each end
//! of a transaction raises it, so that late requests of earlier transactions are refused.
//!
//! A call that finds the last transaction still ending is parked until it is complete. Only after
//! [`Settings::wait_max`] it gets CONCURRENT_TRANSACTIONS.

mod call;
mod draft;
mod end;
mod init;
mod markers;
#[cfg(test)]
mod memory_test;
mod partitions;
mod queries;
mod record;
mod shard;
mod size;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod time_test;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_types::{ProducerEpoch, ProducerId};

use crate::batch::Producer;

pub use call::{
    AddPartitions, Call, Described, Effect, End, Init, Listed, ListedTransaction, MarkerAnswer, MarkersAnswered, Reply,
    TransactionFilter, Verify,
};
pub use record::Record;
pub use shard::{Change, Event, Shard};

/// Partitions by topic.
pub type Partitions = BTreeMap<String, BTreeSet<i32>>;

/// The highest epoch that a producer is given. One more is left, so that a coordinator can always fence it.
pub const EPOCH_MAX: ProducerEpoch = ProducerEpoch(i16::MAX - 1);

/// The broker's settings for transactions. The comments name the Kafka settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.max.timeout.ms`
    pub timeout_max: Duration,
    /// `transactional.id.expiration.ms`
    pub id_expiration: Duration,
    /// How long a call waits for the transaction before it to end.
    pub wait_max: Duration,
    /// How many calls of one transactional id may wait. In transaction version 2 brokers call for the partitions that
    /// they lead, several times if the producer's batches arrive one after the other.
    pub parked_max: usize,
    /// The pause before a marker that could not be written is sent again.
    pub marker_pause: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            timeout_max: Duration::from_secs(900),
            id_expiration: Duration::from_secs(7 * 86_400),
            wait_max: Duration::from_secs(5),
            parked_max: 100,
            marker_pause: Duration::from_millis(100),
        }
    }
}

/// Kafka's states, with its numbers in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
    /// Kafka's coordinators pass through it. Here the fence and the abort are one step, but the log may hold it.
    PrepareEpochFence = 7,
}

impl State {
    pub const ALL: [State; 7] = [
        State::Empty,
        State::Ongoing,
        State::PrepareCommit,
        State::PrepareAbort,
        State::CompleteCommit,
        State::CompleteAbort,
        State::PrepareEpochFence,
    ];

    /// The name in ListTransactions and DescribeTransactions.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::Ongoing => "Ongoing",
            State::PrepareCommit => "PrepareCommit",
            State::PrepareAbort => "PrepareAbort",
            State::CompleteCommit => "CompleteCommit",
            State::CompleteAbort => "CompleteAbort",
            State::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// The outcome is decided, and markers are being written.
    pub fn is_prepared(self) -> bool {
        matches!(self, State::PrepareCommit | State::PrepareAbort)
    }

    /// There is no transaction that could still change anything.
    pub fn is_over(self) -> bool {
        matches!(self, State::Empty | State::CompleteCommit | State::CompleteAbort)
    }
}

/// The version of the protocol that the producer speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The producer adds partitions itself, and keeps its epoch.
    #[default]
    V1,
    /// KIP-890: brokers add partitions, and each end of a transaction raises the epoch.
    V2,
}

/// What the coordinator knows of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer: Producer,
    /// The id before `producer.id`, if its epochs were used up.
    pub previous_id: ProducerId,
    /// The id for the time after this transaction, if the epochs of `producer.id` are used up.
    pub next_id: ProducerId,
    /// The epoch with which the present producer called before it got its own, so that a repeated call is recognised.
    /// Not in the log.
    pub last_epoch: ProducerEpoch,
    pub timeout_ms: i32,
    pub state: State,
    /// In a prepared state, those of the whole transaction.
    pub partitions: Partitions,
    pub updated_ms: i64,
    /// -1: there has been no transaction yet.
    pub started_ms: i64,
    pub transaction_version: TransactionVersion,
}

impl Transaction {
    /// Whether this producer has its id for the time after this transaction, which has yet to end.
    pub fn is_followed_by(&self, producer: Producer) -> bool {
        let next = Producer {
            id: self.next_id,
            epoch: ProducerEpoch(0),
        };
        self.state.is_prepared() && self.next_id != ProducerId::NONE && producer == next
    }
}
