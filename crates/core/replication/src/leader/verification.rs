//! Batches that wait for the transaction coordinator.
//!
//! The first batch of a transaction in a partition is appended only once the coordinator has confirmed that the
//! partition belongs to the transaction. Otherwise a batch that arrives after the end of its transaction would open it
//! again, and no marker would ever end it. The producer's later batches wait behind the first one, in their order.
//!
//! An answer counts only if nothing has changed since the question: after a marker of the same producer the coordinator
//! is asked again, and a leader that steps down refuses the waiting batches.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId};

use super::Leader;
use crate::effect::{Effect, VerifyTransaction};
use crate::event::{Origin, Produce, TransactionVerified, TransactionVersion, VerificationAttempt};
use crate::producers::{BATCHES_REMEMBERED, Verdict};
use crate::replica::Context;

/// How long batches wait for the coordinator: longer than its failover takes.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How many bytes of batches may wait in one partition, unless one batch is larger.
const BYTES_MAX: usize = 16 << 20;

/// The batches of one producer. There is at least one.
#[derive(Debug)]
struct Held {
    attempt: VerificationAttempt,
    epoch: ProducerEpoch,
    transaction_version: TransactionVersion,
    deadline: Moment,
    batches: VecDeque<Produce>,
}

#[derive(Debug, Default)]
pub(super) struct Verifications {
    producers: BTreeMap<ProducerId, Held>,
}

impl Verifications {
    /// How many batches wait.
    pub fn len(&self) -> usize {
        self.producers.values().map(|held| held.batches.len()).sum()
    }

    fn bytes(&self) -> usize {
        let batches = self.producers.values().flat_map(|held| &held.batches);
        batches.map(|produce| produce.batch.size()).sum()
    }

    fn has_room(&self, produce: &Produce) -> bool {
        let bytes = self.bytes();
        bytes == 0 || bytes + produce.batch.size() <= BYTES_MAX
    }

    pub fn next_deadline(&self) -> Option<Moment> {
        self.producers.values().map(|held| held.deadline).min()
    }

    /// The producers whose coordinator has not answered in time.
    fn late(&self, now: Moment) -> Vec<ProducerId> {
        let late = self.producers.iter().filter(|(_, held)| held.deadline <= now);
        late.map(|(&producer, _)| producer).collect()
    }
}

impl Leader {
    /// Holds a batch back if the coordinator must be asked first, or if earlier batches of its producer wait. Returns
    /// the batch if it need not wait.
    pub(super) fn hold_unverified(&mut self, ctx: &mut Context<'_>, produce: Produce) -> Option<Produce> {
        let Origin::Transaction(transaction_version) = produce.origin else {
            return Some(produce);
        };
        let header = produce.batch.header();
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        if let Some(held) = self.verifications.producers.get(&producer) {
            if epoch == held.epoch {
                self.hold_behind(ctx, produce);
                return None;
            }
            if epoch < held.epoch {
                self.refuse(ctx, &produce, ErrorCode::InvalidProducerEpoch);
                return None;
            }
            // The producer has begun a new epoch, so nobody waits for its old batches.
            self.refuse_held(ctx, producer, ErrorCode::InvalidProducerEpoch);
        }
        let is_open = ctx.log.producers.has_open_transaction(producer, epoch) || is_planted(Bug::AcceptZombie);
        if is_open || self.may_append(ctx, &produce).is_err() || self.verdict(ctx, &produce) != Verdict::Append {
            return Some(produce);
        }
        if !self.verifications.has_room(&produce) {
            self.refuse(ctx, &produce, ErrorCode::NotEnoughReplicas);
            return None;
        }
        let held = Held {
            attempt: VerificationAttempt(0),
            epoch,
            transaction_version,
            deadline: ctx.now.moment + WAIT_MAX,
            batches: VecDeque::from([produce]),
        };
        self.verifications.producers.insert(producer, held);
        self.ask_coordinator(ctx, producer);
        None
    }

    fn hold_behind(&mut self, ctx: &mut Context<'_>, produce: Produce) {
        let has_room = self.verifications.has_room(&produce);
        let producer = produce.batch.header().producer_id;
        match self.verifications.producers.get_mut(&producer) {
            Some(held) if has_room && held.batches.len() < BATCHES_REMEMBERED => held.batches.push_back(produce),
            _ => self.refuse(ctx, &produce, ErrorCode::NotEnoughReplicas),
        }
    }

    /// Asks the coordinator about the waiting batches of a producer, if there are any. Earlier answers no longer count.
    pub(super) fn ask_coordinator(&mut self, ctx: &mut Context<'_>, producer: ProducerId) {
        let Some(held) = self.verifications.producers.get_mut(&producer) else {
            return;
        };
        *ctx.attempts += 1;
        held.attempt = VerificationAttempt(*ctx.attempts);
        if let Some(first) = held.batches.front() {
            ctx.effects.push(Effect::VerifyTransaction(VerifyTransaction {
                attempt: held.attempt,
                request: first.request,
                producer_id: producer,
                producer_epoch: held.epoch,
                transaction_version: held.transaction_version,
            }));
        }
    }

    /// Appends or refuses the batches that waited for this answer.
    pub fn transaction_verified(&mut self, ctx: &mut Context<'_>, answer: TransactionVerified) {
        let mut held = self.verifications.producers.iter();
        let Some((&producer, held)) = held.find(|(_, held)| held.attempt == answer.attempt) else {
            return;
        };
        if let Err(code) = answer.result {
            let code = told_to_producer(code, held.transaction_version);
            self.refuse_held(ctx, producer, code);
            return;
        }
        let held = self.verifications.producers.remove(&producer);
        for produce in held.into_iter().flat_map(|held| held.batches) {
            self.append(ctx, produce);
        }
    }

    pub(super) fn expire_verifications(&mut self, ctx: &mut Context<'_>) {
        for producer in self.verifications.late(ctx.now.moment) {
            self.refuse_held(ctx, producer, ErrorCode::NotEnoughReplicas);
        }
    }

    pub(super) fn refuse_all_held(&mut self, ctx: &mut Context<'_>, code: ErrorCode) {
        let producers: Vec<ProducerId> = self.verifications.producers.keys().copied().collect();
        for producer in producers {
            self.refuse_held(ctx, producer, code);
        }
    }

    fn refuse_held(&mut self, ctx: &mut Context<'_>, producer: ProducerId, code: ErrorCode) {
        let held = self.verifications.producers.remove(&producer);
        for produce in held.into_iter().flat_map(|held| held.batches) {
            self.refuse(ctx, &produce, code);
        }
    }
}

/// The producer's view of an error of the coordinator. Producers of transaction version 1 retry only after errors that
/// they know from Produce.
fn told_to_producer(code: ErrorCode, transaction_version: TransactionVersion) -> ErrorCode {
    match code {
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::NetworkException
        | ErrorCode::RequestTimedOut => ErrorCode::NotEnoughReplicas,
        ErrorCode::ConcurrentTransactions if transaction_version == TransactionVersion::V1 => {
            ErrorCode::NotEnoughReplicas
        }
        code => code,
    }
}
