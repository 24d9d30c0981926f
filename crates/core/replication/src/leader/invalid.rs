//! Transactions with a batch that failed schema validation.
//!
//! After a sequence error, librdkafka keeps the batch for a retry and blocks its commit until the transaction times out. It
//! also continues after the abort with the same epoch, without reusing the sequences of refused batches. So the rest of the
//! transaction is refused for good, and the next transaction may skip exactly the refused sequences.
//!
//! A commit ends this exception, and so does a lower sequence after the abort: a producer that reuses the refused sequences
//! relies on the sequence check to keep its retries in order.
//!
//! Only this leader remembers them. At another leader, the next transaction gets the sequence error, as it does in Kafka.

use std::collections::BTreeMap;

use klamm_record::{Batch, BatchHeader, EndTxnMarker, TxnResult};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, ProducerEpoch, ProducerId, Sequence};

use crate::producers::Verdict;

/// Beyond this, the producer with the lowest id is forgotten.
const PRODUCERS_MAX: usize = 1000;

#[derive(Debug, Default)]
pub(crate) struct InvalidTransactions(BTreeMap<ProducerId, Invalid>);

#[derive(Debug)]
struct Invalid {
    epoch: ProducerEpoch,
    /// The sequence after the latest refused batch.
    next: Sequence,
    is_aborted: bool,
}

impl InvalidTransactions {
    pub fn refused(&mut self, header: &BatchHeader) {
        let invalid = Invalid {
            epoch: header.producer_epoch,
            next: header.last_sequence().plus(1),
            is_aborted: false,
        };
        self.0.insert(header.producer_id, invalid);
        if self.0.len() > PRODUCERS_MAX {
            self.0.pop_first();
        }
    }

    /// Notes a producer's batch before any check can refuse it.
    pub fn arrived(&mut self, header: &BatchHeader) {
        let is_reuse = |invalid: &Invalid| {
            // Sequences wrap around, so the lower ones are the half of the range that precedes `next`.
            let distance = invalid.next.0.wrapping_sub(header.base_sequence.0) & i32::MAX;
            invalid.is_aborted && invalid.epoch == header.producer_epoch && (1..=i32::MAX / 2).contains(&distance)
        };
        if self.0.get(&header.producer_id).is_some_and(is_reuse) && !is_planted(Bug::ForgiveGapAfterReuse) {
            self.0.remove(&header.producer_id);
        }
    }

    pub fn appended(&mut self, batch: &Batch) {
        let producer = batch.header().producer_id;
        let Some(invalid) = self.0.get_mut(&producer) else {
            return;
        };
        match EndTxnMarker::from_batch(batch).map(|marker| marker.result) {
            Some(TxnResult::Abort) => invalid.is_aborted = true,
            Some(TxnResult::Commit) if is_planted(Bug::ForgiveGapAfterCommit) => invalid.is_aborted = true,
            // A later transaction may include this partition without writing to it.
            Some(TxnResult::Commit) if invalid.is_aborted => {}
            Some(TxnResult::Commit) | None => drop(self.0.remove(&producer)),
        }
    }

    /// The verdict for a batch that does not continue its producer's sequence.
    pub fn after_gap(&self, header: &BatchHeader) -> Verdict {
        let continues = |invalid: &&Invalid| {
            header.attributes.is_transactional()
                && (invalid.epoch, invalid.next) == (header.producer_epoch, header.base_sequence)
        };
        match self.0.get(&header.producer_id).filter(continues) {
            Some(Invalid { is_aborted: true, .. }) => Verdict::Append,
            Some(_) => Verdict::Refuse(ErrorCode::InvalidRecord),
            None => Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber),
        }
    }
}
