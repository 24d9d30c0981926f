//! Transactions: producers with transactional ids, their coordinator, and what an observer of all partitions sees.
//!
//! The coordinator is the shipped shard with a log that never fails, because the groups already show how a shard works
//! with the log of a partition. It starts anew from time to time, with a higher epoch. Markers and questions travel
//! between it and the brokers like all messages: late, or not at all.

mod coordinator;
mod leaders;
mod offsets;
mod producer;

use klamm_coordinator::transactions::{Call, MarkerAnswer, Reply, TransactionVersion};
use klamm_record::Batch;
use klamm_replication::VerificationAttempt;
use klamm_types::{ErrorCode, Offset};

use crate::broker::ReplicaId;
use crate::checks::Observer;
use crate::plan::{MS, Setup, Time};
use crate::world::{MemberAnswer, SimEvent, World};

pub use coordinator::FIRST_PRODUCER_ID;
pub use klamm_coordinator::batches::{build as batch_of, kind_of};
pub use offsets::answer_to_marker;

use coordinator::TransactionCoordinator;
use producer::TransactionalProducer;

/// How long the sender of a request waits for the answer.
const TIMEOUT: Time = 80 * MS;

/// Something that happens at the coordinator or at a producer.
#[derive(Debug)]
pub enum AtTransactions {
    Called {
        caller: Caller,
        call: Call,
    },
    Tick,
    /// The coordinator fails, and another one loads its log.
    Restart,
    /// A leader answers, or has not answered in time.
    MarkerAnswered {
        attempt: u64,
        answer: MarkerAnswer,
    },
    Wakes {
        producer: usize,
    },
    Hears {
        producer: usize,
        attempt: u64,
        answer: Answer,
    },
}

/// Who waits for the coordinator's answer.
#[derive(Clone, Copy, Debug)]
pub enum Caller {
    Producer {
        producer: usize,
        attempt: u64,
    },
    Leader {
        replica_id: ReplicaId,
        life: u32,
        attempt: VerificationAttempt,
    },
}

#[derive(Debug)]
pub enum Answer {
    Coordinator(Reply),
    Leader(Result<Offset, ErrorCode>),
    Group(Box<MemberAnswer>),
    /// Nobody has answered in time.
    Nothing,
}

/// A batch of a transaction, on its way to the leader.
#[derive(Debug)]
pub struct Written {
    pub producer: usize,
    pub attempt: u64,
    pub batch: Batch,
    /// The verdict of schema validation.
    pub refusal: Option<ErrorCode>,
    pub transaction_version: TransactionVersion,
}

/// A marker, on its way to the leader.
#[derive(Debug)]
pub struct Marked {
    pub attempt: u64,
    pub batch: Batch,
    pub transaction_version: TransactionVersion,
}

/// See the module.
#[derive(Debug)]
pub struct Transactions {
    coordinator: TransactionCoordinator,
    /// Also those that were replaced by another one with the same transactional id.
    producers: Vec<TransactionalProducer>,
    pub observer: Observer,
}

impl Transactions {
    pub fn what_is_unfinished(&self) -> Option<String> {
        let busy = self.producers.iter().find_map(TransactionalProducer::what_it_does);
        busy.or_else(|| self.coordinator.what_is_open())
    }

    pub fn new(setup: &Setup) -> Transactions {
        Transactions {
            coordinator: TransactionCoordinator::default(),
            producers: (0..setup.transactional_ids).map(TransactionalProducer::new).collect(),
            observer: Observer::new(setup),
        }
    }
}

/// An answer reaches a producer.
fn hears(producer: usize, attempt: u64, answer: Answer) -> SimEvent {
    SimEvent::Transactions(AtTransactions::Hears {
        producer,
        attempt,
        answer,
    })
}

impl World {
    pub fn begin_transactions(&mut self) {
        for producer in 0..self.transactions.producers.len() {
            self.after(20 * MS, SimEvent::Transactions(AtTransactions::Wakes { producer }));
        }
        if !self.transactions.producers.is_empty() {
            self.after(100 * MS, SimEvent::Transactions(AtTransactions::Restart));
        }
    }

    pub fn at_transactions(&mut self, what: AtTransactions) {
        match what {
            AtTransactions::Called { caller, call } => self.transaction_called(caller, call),
            AtTransactions::Tick => self.transaction_tick(),
            AtTransactions::Restart => self.restart_transaction_coordinator(),
            AtTransactions::MarkerAnswered { attempt, answer } => self.marker_answered(attempt, answer),
            AtTransactions::Wakes { producer } => self.transactional_wakes(producer),
            AtTransactions::Hears {
                producer,
                attempt,
                answer,
            } => self.transactional_hears(producer, attempt, &answer),
        }
    }
}
