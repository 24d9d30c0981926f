//! EndTxn, in both transaction versions.
//!
//! A repeated call is recognised by what it names. In transaction version 1 the state tells: the same outcome is
//! answered again, the other one refused. In the second the first call has raised the epoch, so a repetition names the
//! epoch before, or the producer id before if its epochs were used up.
//!
//! A call of transaction version 1 does not name its transaction, so a delayed call could end the next one. A producer
//! gives up on a call only by reconnecting, though, so the delayed call arrives on an older connection and is refused.
//!
//! | state | same outcome | other outcome |
//! | --- | --- | --- |
//! | Ongoing | prepared | prepared |
//! | PrepareCommit, PrepareAbort | waits | INVALID_TXN_STATE |
//! | CompleteCommit, CompleteAbort, repeated | the same answer | INVALID_TXN_STATE |
//! | Empty; transaction version 2: also complete, not repeated | abort: raises the epoch | commit: INVALID_TXN_STATE |

use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::draft::{Draft, Refusal};
use super::{EPOCH_MAX, End, Reply, State, Transaction, TransactionVersion, markers};
use crate::batch::Outcome;

/// EndTxn belongs to transaction version 2 from this version on.
const TRANSACTION_V2: i16 = 5;

/// How the call relates to the state of its transactional id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sent {
    /// By the newest producer, with its present epoch.
    Now,
    /// Once more, after it was carried out.
    Again,
}

pub fn end(draft: &mut Draft<'_>, call: &End) -> Result<Reply, Refusal> {
    if call.id.is_empty() {
        return Err(ErrorCode::InvalidRequest.into());
    }
    draft.wait_for_end_before(call.producer)?;
    let transaction = draft.entry.transaction.as_ref();
    let transaction = transaction.ok_or(ErrorCode::InvalidProducerIdMapping)?;
    let (sent, transaction_version) = if call.version >= TRANSACTION_V2 {
        (second_sent(transaction, call)?, TransactionVersion::V2)
    } else {
        (first_sent(transaction, call)?, TransactionVersion::V1)
    };
    let ended_so = match transaction.state {
        State::PrepareCommit | State::CompleteCommit => Some(Outcome::Commit),
        State::PrepareAbort | State::CompleteAbort => Some(Outcome::Abort),
        State::Empty | State::Ongoing | State::PrepareEpochFence => None,
    };
    let is_stale = transaction_version == TransactionVersion::V1 && call.connection < draft.entry.progress.connection;
    match transaction.state {
        State::Ongoing if is_stale => return Err(End::STALE_CONNECTION.into()),
        State::Ongoing => {}
        State::PrepareEpochFence => return Err(Refusal::Wait),
        State::PrepareCommit | State::PrepareAbort
            if sent == Sent::Now && transaction_version == TransactionVersion::V2 =>
        {
            // The call is about the next transaction.
            return Err(Refusal::Wait);
        }
        State::PrepareCommit | State::PrepareAbort if ended_so == Some(call.outcome) => return Err(Refusal::Wait),
        State::CompleteCommit | State::CompleteAbort if sent == Sent::Again && ended_so == Some(call.outcome) => {
            // If a fence has taken the last epoch, there is none to go on with.
            return if transaction.producer.epoch <= EPOCH_MAX {
                Ok(Reply::End(ErrorCode::None, transaction.producer))
            } else {
                Err(ErrorCode::ProducerFenced.into())
            };
        }
        State::Empty | State::CompleteCommit | State::CompleteAbort
            if sent == Sent::Now && transaction_version == TransactionVersion::V2 && call.outcome == Outcome::Abort => {
        }
        _ => return Err(ErrorCode::InvalidTxnState.into()),
    }
    prepare(draft, call, transaction_version)
}

/// In transaction version 1 a call that names the present epoch may be a repetition, as epochs stay the same.
fn first_sent(transaction: &Transaction, call: &End) -> Result<Sent, ErrorCode> {
    if transaction.producer.id != call.producer.id {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if transaction.producer.epoch == call.producer.epoch {
        Ok(Sent::Again)
    } else {
        Err(ErrorCode::ProducerFenced)
    }
}

fn second_sent(transaction: &Transaction, call: &End) -> Result<Sent, ErrorCode> {
    let (known, named) = (transaction.producer, call.producer);
    // A producer of transaction version 1 has got the epoch after that of the one before it by InitProducerId.
    let may_repeat = transaction.transaction_version == TransactionVersion::V2
        && matches!(
            transaction.state,
            State::PrepareCommit | State::PrepareAbort | State::CompleteCommit | State::CompleteAbort
        );
    let used_up = known.epoch == ProducerEpoch(0) && named.epoch == EPOCH_MAX;
    if may_repeat && used_up && named.id == transaction.previous_id && named.id != ProducerId::NONE {
        return Ok(Sent::Again);
    }
    if known.id != named.id {
        return Err(ErrorCode::InvalidProducerIdMapping);
    }
    if known.epoch == named.epoch && named.epoch <= EPOCH_MAX {
        return Ok(Sent::Now);
    }
    if may_repeat && i32::from(known.epoch.0) == i32::from(named.epoch.0) + 1 {
        Ok(Sent::Again)
    } else {
        Err(ErrorCode::ProducerFenced)
    }
}

fn prepare(draft: &mut Draft<'_>, call: &End, transaction_version: TransactionVersion) -> Result<Reply, Refusal> {
    let is_last_epoch = call.producer.epoch >= EPOCH_MAX;
    let next_id = if transaction_version == TransactionVersion::V2 && is_last_epoch {
        draft.new_producer_id()?
    } else {
        ProducerId::NONE
    };
    let now = draft.ground.at.wall.0;
    let Some(transaction) = &mut draft.entry.transaction else {
        return Err(ErrorCode::InvalidProducerIdMapping.into());
    };
    transaction.transaction_version = transaction_version;
    if transaction.state != State::Ongoing {
        transaction.started_ms = now;
    }
    let mut next = transaction.producer;
    if transaction_version == TransactionVersion::V2 {
        transaction.last_epoch = transaction.producer.epoch;
        transaction.producer.epoch.0 += 1;
        transaction.next_id = next_id;
        next = transaction.producer;
        if next_id != ProducerId::NONE {
            (next.id, next.epoch) = (next_id, ProducerEpoch(0));
        }
    }
    markers::prepare(draft, call.outcome);
    Ok(Reply::End(ErrorCode::None, next))
}
