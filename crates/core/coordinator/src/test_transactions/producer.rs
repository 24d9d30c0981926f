//! A transactional producer that reads, writes and commits offsets, in either version of the protocol.

use klamm_types::ErrorCode;

use crate::batch::{Outcome, Producer};
use crate::call::{Call, CommitInTransaction, CommitOffsets};
use crate::offsets::testing::{partition, simple};
use crate::transactions::{self, AddPartitions, End, Init, Partitions, TransactionVersion};

/// The partitions that every transaction writes to.
pub const PARTITIONS: [i32; 2] = [0, 1];

/// What the producer does at the moment, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Init,
    Add,
    Write(usize),
    Offsets,
    End,
    /// It has stopped for good.
    Stopped,
}

/// A request, by who gets it.
#[derive(Clone, Debug)]
pub enum Request {
    ToTransactions(transactions::Call),
    ToGroups(Producer, Call),
    Write {
        partition: i32,
        producer: Producer,
        transaction: u64,
    },
}

/// See the module.
#[derive(Debug)]
pub struct Client {
    /// Its transactional id, and the group that it commits for.
    pub id: String,
    pub transaction_version: TransactionVersion,
    pub step: Step,
    pub own: Producer,
    pub transaction: u64,
    pub outcome: Outcome,
    /// The request that it waits for.
    pub ticket: u64,
    /// It stops after this transaction.
    pub is_stopping: bool,
}

/// What an answer leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Then {
    /// The next request can be sent.
    GoOn,
    /// The same request once more, after a pause.
    Repeat,
    /// The transaction has this outcome, and the next one can begin.
    Ended(Outcome),
    /// Another producer has taken over, or the transaction was aborted.
    Fenced,
}

impl Client {
    pub fn request(&self) -> Option<Request> {
        let id = self.id.clone();
        let call = match self.step {
            Step::Init => transactions::Call::Init(Init {
                id,
                timeout_ms: 10_000,
                current: Producer::NONE,
                version: 5,
            }),
            // In transaction version 2 the brokers that are written to make this call.
            Step::Add => {
                let partitions = Partitions::from([("orders".to_owned(), PARTITIONS.into())]);
                let call = AddPartitions {
                    id: id.clone(),
                    producer: self.own,
                    partitions,
                    transaction_version: self.transaction_version,
                    version: 3,
                    connection: None,
                };
                transactions::Call::AddPartitions(call.of_group(&id, 1))
            }
            Step::End => transactions::Call::End(End {
                id,
                producer: self.own,
                outcome: self.outcome,
                version: if self.transaction_version == TransactionVersion::V2 {
                    5
                } else {
                    4
                },
                connection: None,
            }),
            Step::Write(index) => {
                return Some(Request::Write {
                    partition: PARTITIONS[index],
                    producer: self.own,
                    transaction: self.transaction,
                });
            }
            Step::Offsets => {
                let offset = i64::try_from(self.transaction).expect("histories are short");
                let commit = CommitOffsets {
                    group: id,
                    ..simple(vec![partition(0, offset)])
                };
                let call = Call::CommitInTransaction(Box::new(CommitInTransaction {
                    producer: self.own,
                    last_marker: None,
                    offsets: commit,
                }));
                return Some(Request::ToGroups(self.own, call));
            }
            Step::Stopped => return None,
        };
        Some(Request::ToTransactions(call))
    }

    /// Hears the answer to its request, with its id and epoch from now on if the answer names them.
    pub fn hear(&mut self, error: ErrorCode, next: Option<Producer>) -> Then {
        match error {
            ErrorCode::None => {}
            ErrorCode::ConcurrentTransactions
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator => return Then::Repeat,
            _ => return Then::Fenced,
        }
        self.own = next.unwrap_or(self.own);
        self.step = match self.step {
            Step::Init => Step::Add,
            Step::Add => Step::Write(0),
            Step::Write(index) if index + 1 < PARTITIONS.len() => Step::Write(index + 1),
            Step::Write(_) => Step::Offsets,
            Step::Offsets => Step::End,
            Step::End => {
                self.step = Step::Add;
                return Then::Ended(self.outcome);
            }
            Step::Stopped => Step::Stopped,
        };
        Then::GoOn
    }
}
