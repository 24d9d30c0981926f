//! What a transactional producer does in addition: it adds partitions to the transaction before their first batch, and
//! keeps the first failure, after which the transaction can only be aborted.
//!
//! The sequence numbers of a transaction that failed are not repaired, as `core` does it otherwise: the next transaction
//! gets a new producer epoch.

use std::collections::BTreeSet;

use super::queue::{FlightState, Queue};
use super::{Completed, Core, Effect, Identity, IdentityState};
use crate::consumer::TopicPartition;
use crate::producer::error::{self, ProduceError};
use crate::producer::transaction::TransactionError;

/// Kafka's versions of the transaction protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::producer) enum TransactionVersion {
    /// The producer tells the coordinator which partitions it writes to, and keeps its epoch.
    V1,
    /// KIP-890: brokers tell the coordinator, and each transaction has an epoch of its own.
    V2,
    /// There is no transaction: the epoch only fences earlier producers. Otherwise the producer does the same, so it never
    /// takes another epoch by itself, and sends nothing after a failure.
    Outside,
}

/// The open transaction.
#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub transaction_version: TransactionVersion,
    /// The queues of the partitions that are part of it. Only for transaction version 1.
    added: BTreeSet<usize>,
    /// The queues whose partitions the coordinator is asked to add.
    adding: Vec<usize>,
    /// Whether the coordinator may know of it, so that it has to be ended there.
    begun: bool,
    /// A request that adds something to it may still be on its way.
    unanswered: bool,
    failure: Option<TransactionError>,
}

impl Transaction {
    /// Whether there really is one.
    pub fn is_real(&self) -> bool {
        self.transaction_version != TransactionVersion::Outside
    }
}

impl<T: Clone> Core<T> {
    /// Begins a transaction. The one before has ended, so no batch is unresolved.
    pub fn begin(&mut self, identity: Identity, transaction_version: TransactionVersion) {
        if self.identity != IdentityState::Known(identity) {
            self.identity = IdentityState::Known(identity);
            self.queues.iter_mut().for_each(Queue::begin_anew);
        }
        self.transaction = Some(Transaction {
            transaction_version,
            added: BTreeSet::new(),
            adding: Vec::new(),
            begun: false,
            unanswered: false,
            failure: None,
        });
    }

    /// Why the transaction can't be committed, if so.
    pub fn transaction_failure(&self) -> Option<TransactionError> {
        self.transaction.as_ref()?.failure.clone()
    }

    /// Gives the transaction up, so that all batches fail that are not under way.
    pub fn abandon_transaction(&mut self) {
        self.fail_transaction(TransactionError::Record(ProduceError::Closed {
            effect: error::Effect::None,
        }));
    }

    /// The transaction can't be committed for this reason. All batches fail that are not under way.
    pub fn fail_transaction(&mut self, failure: TransactionError) {
        if let Some(transaction) = &mut self.transaction {
            transaction.unanswered |= matches!(
                failure,
                TransactionError::Cancelled | TransactionError::Incomplete { .. }
            );
            transaction.failure.get_or_insert(failure);
        }
    }

    /// Notes that offsets are sent in the transaction.
    pub fn mark_begun(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.begun = true;
        }
    }

    /// Whether the coordinator may know of the transaction.
    pub fn has_begun(&self) -> bool {
        self.transaction.as_ref().is_some_and(|transaction| transaction.begun)
    }

    /// Whether the next transaction needs a new epoch: sequence numbers are missing, or a late request of this transaction
    /// would count in the next one.
    pub fn needs_new_epoch(&self) -> bool {
        let unanswered = self
            .transaction
            .as_ref()
            .is_some_and(|transaction| transaction.unanswered);
        unanswered || self.queues.iter().any(|queue| queue.broken)
    }

    /// The coordinator has answered [`Effect::AddPartitions`].
    pub(super) fn partitions_added(&mut self, outcome: Result<(), TransactionError>) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        let asked = std::mem::take(&mut transaction.adding);
        match outcome {
            Ok(()) => transaction.added.extend(asked),
            Err(failure) => self.fail_transaction(failure),
        }
    }

    /// Notes the first failure. After it, fails all batches that are not under way.
    pub(super) fn watch_transaction(&mut self, effects: &mut Vec<Effect<T>>) {
        let Some(transaction) = &mut self.transaction else {
            return;
        };
        if transaction.failure.is_none() {
            let broken = |&slot: &usize| self.queues[slot].refused_producer();
            let failure = effects
                .iter()
                .find_map(failure)
                .or_else(|| self.active.iter().find_map(broken));
            transaction.failure = failure.map(TransactionError::Record);
        }
        // While the coordinator is asked to add partitions, their batches are kept: whoever ends the transaction waits for
        // them, and so for the answer.
        if transaction.failure.is_some() && transaction.adding.is_empty() {
            for &slot in &self.active {
                self.queues[slot].fail_waiting(effects);
            }
        }
    }

    /// Whether a batch may be sent to the partition of this queue.
    pub(super) fn is_added(&self, slot: usize) -> bool {
        match &self.transaction {
            Some(transaction) if transaction.transaction_version == TransactionVersion::V1 => {
                transaction.added.contains(&slot)
            }
            _ => true,
        }
    }

    /// Asks the coordinator to add the partitions of these queues to the transaction; one request at a time.
    pub(super) fn add_partitions(&mut self, slots: Vec<usize>, effects: &mut Vec<Effect<T>>) {
        let (Some(transaction), IdentityState::Known(identity)) = (&mut self.transaction, self.identity) else {
            return;
        };
        if slots.is_empty() || !transaction.adding.is_empty() || transaction.failure.is_some() {
            return;
        }
        let partition = |&slot: &usize| TopicPartition {
            topic: self.queues[slot].topic.clone(),
            partition: self.queues[slot].partition,
        };
        let partitions = slots.iter().map(partition).collect();
        transaction.begun = true;
        transaction.adding = slots;
        effects.push(Effect::AddPartitions { identity, partitions });
    }
}

fn failure<T>(effect: &Effect<T>) -> Option<ProduceError> {
    match effect {
        Effect::Complete(Completed {
            outcome: Err(error), ..
        }) => Some(error.clone()),
        _ => None,
    }
}

impl<T> Queue<T> {
    /// Starts with sequence number 0 under the next identity.
    fn begin_anew(&mut self) {
        self.identity = None;
        self.next_sequence = klamm_types::Sequence(0);
        self.written_at = None;
        self.broken = false;
        self.identity_lost = false;
    }

    /// The broker's error if it does not accept the producer id or epoch.
    fn refused_producer(&self) -> Option<ProduceError> {
        let code = self.flights.iter().find_map(|flight| flight.last);
        let refused = |code| ProduceError::Refused {
            code,
            message: None,
            effect: error::Effect::None,
        };
        code.filter(|_| self.broken).map(refused)
    }

    /// Fails all batches but those under way.
    fn fail_waiting(&mut self, effects: &mut Vec<Effect<T>>) {
        let waits = |state: FlightState| !matches!(state, FlightState::Sent { .. });
        while let Some(index) = self.flights.iter().rposition(|flight| waits(flight.state)) {
            let Some(flight) = self.give_up(index) else { break };
            let effect = flight.effect();
            effects.push(flight.meta.complete(Err(ProduceError::Closed { effect })));
        }
        self.abort_sealed(effects);
    }
}
