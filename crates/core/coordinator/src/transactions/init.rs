//! InitProducerId: gives the producer of a transactional id its epoch, and fences the one before it.

use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::draft::{Draft, Refusal};
use super::{EPOCH_MAX, Init, Partitions, Reply, State, Transaction, TransactionVersion, markers};
use crate::batch::Producer;

pub fn init(draft: &mut Draft<'_>, call: &Init) -> Result<Reply, Refusal> {
    let lacks_half = (call.current.id == ProducerId::NONE) != (call.current.epoch == ProducerEpoch::NONE);
    if call.id.is_empty() || lacks_half {
        return Err(ErrorCode::InvalidRequest.into());
    }
    let longest = draft.ground.settings.timeout_max.as_millis();
    if !u128::try_from(call.timeout_ms).is_ok_and(|timeout| timeout > 0 && timeout <= longest) {
        return Err(ErrorCode::InvalidTransactionTimeout.into());
    }
    let is_new = call.current == Producer::NONE;
    if let Some(transaction) = &draft.entry.transaction {
        if !is_new && !may_go_on(transaction, call.current) {
            return Err(ErrorCode::ProducerFenced.into());
        }
        if !transaction.state.is_over() {
            if !transaction.state.is_prepared() {
                // The producer that calls is never given this epoch, unless it was its own transaction.
                markers::fence(draft, call.current.epoch);
            }
            // A transaction without partitions has ended at once.
            let ends = draft.entry.transaction.as_ref();
            if ends.is_some_and(|transaction| transaction.state.is_prepared()) {
                return Err(Refusal::Wait);
            }
        }
    }
    next_producer(draft, call, is_new).map(|producer| Reply::Init(ErrorCode::None, producer))
}

/// Whether this is still the newest producer. One that repeats a call, because it missed the answer, names the epoch
/// from before the call.
fn may_go_on(transaction: &Transaction, current: Producer) -> bool {
    if current == transaction.producer || transaction.is_followed_by(current) {
        return true;
    }
    // A producer that has begun a transaction has got its answer.
    let repeats = transaction.state != State::Ongoing && current.epoch == transaction.last_epoch;
    let is_former = current.id == transaction.previous_id && current.epoch >= EPOCH_MAX;
    repeats && (current.id == transaction.producer.id || is_former)
}

fn next_producer(draft: &mut Draft<'_>, call: &Init, is_new: bool) -> Result<Producer, Refusal> {
    let before = draft.entry.transaction.take();
    let (producer, previous_id) = match &before {
        Some(before) if before.producer.epoch < EPOCH_MAX => {
            if !is_new && call.current != before.producer {
                let producer = before.producer;
                draft.entry.transaction = Some(Transaction {
                    timeout_ms: call.timeout_ms,
                    ..before.clone()
                });
                return Ok(producer);
            }
            let epoch = ProducerEpoch(before.producer.epoch.0 + 1);
            let id = before.producer.id;
            (Producer { id, epoch }, before.previous_id)
        }
        _ => {
            let former = before.as_ref().map_or(ProducerId::NONE, |before| before.producer.id);
            match draft.new_producer_id() {
                Ok(id) => {
                    let epoch = ProducerEpoch(0);
                    (Producer { id, epoch }, former)
                }
                Err(code) => {
                    draft.entry.transaction = before;
                    return Err(code.into());
                }
            }
        }
    };
    draft.entry.transaction = Some(Transaction {
        producer,
        previous_id,
        next_id: ProducerId::NONE,
        last_epoch: call.current.epoch,
        timeout_ms: call.timeout_ms,
        state: State::Empty,
        partitions: Partitions::new(),
        updated_ms: draft.ground.at.wall.0,
        started_ms: -1,
        transaction_version: before.map_or(TransactionVersion::V1, |before| before.transaction_version),
    });
    Ok(producer)
}
