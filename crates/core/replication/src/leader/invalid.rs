//! Transactions with a batch that failed schema validation.
//!
//! After a sequence error, librdkafka keeps the batch for a retry and blocks its commit until the transaction times out. It
//! also continues after the abort with the same epoch, without reusing the sequences of refused batches. So the rest of the
//! transaction is refused for good, and the next transaction may skip exactly the refused sequences.
//!
//! Only this leader remembers them. At another leader, the next transaction gets the sequence error, as it does in Kafka.

use std::collections::BTreeMap;

use klamm_record::BatchHeader;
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
    has_ended: bool,
}

impl InvalidTransactions {
    pub fn refused(&mut self, header: &BatchHeader) {
        let invalid = Invalid {
            epoch: header.producer_epoch,
            next: header.last_sequence().plus(1),
            has_ended: false,
        };
        self.0.insert(header.producer_id, invalid);
        if self.0.len() > PRODUCERS_MAX {
            self.0.pop_first();
        }
    }

    pub fn appended(&mut self, header: &BatchHeader) {
        match self.0.get_mut(&header.producer_id) {
            Some(invalid) if header.attributes.is_control() => invalid.has_ended = true,
            Some(_) => drop(self.0.remove(&header.producer_id)),
            None => {}
        }
    }

    /// The verdict for a batch that does not continue its producer's sequence.
    pub fn after_gap(&self, header: &BatchHeader) -> Verdict {
        let continues = |invalid: &&Invalid| {
            header.attributes.is_transactional()
                && (invalid.epoch, invalid.next) == (header.producer_epoch, header.base_sequence)
        };
        match self.0.get(&header.producer_id).filter(continues) {
            Some(Invalid { has_ended: true, .. }) => Verdict::Append,
            Some(_) => Verdict::Refuse(ErrorCode::InvalidRecord),
            None => Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber),
        }
    }
}
