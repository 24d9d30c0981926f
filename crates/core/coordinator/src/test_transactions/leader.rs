//! The leader of a partition that transactions write to: what it must know of producers, and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};

use crate::batch::{Marker, Producer};

/// See the module. Transactions are named by numbers.
#[derive(Debug, Default)]
pub struct Leader {
    /// Epoch and coordinator epoch.
    known: BTreeMap<ProducerId, (ProducerEpoch, i32)>,
    pub open: BTreeMap<ProducerId, Vec<u64>>,
    written: BTreeSet<u64>,
}

impl Leader {
    pub fn write(&mut self, producer: Producer, transaction: u64) -> ErrorCode {
        let (epoch, _) = self.known.entry(producer.id).or_insert((producer.epoch, 0));
        if *epoch > producer.epoch {
            return ErrorCode::InvalidProducerEpoch;
        }
        *epoch = producer.epoch;
        // A repeated batch is recognised by its sequence number.
        if self.written.insert(transaction) {
            self.open.entry(producer.id).or_default().push(transaction);
        }
        ErrorCode::None
    }

    /// Returns the transactions that end.
    pub fn end(&mut self, marker: &Marker) -> Result<Vec<u64>, ErrorCode> {
        let Marker {
            producer,
            coordinator_epoch,
            ..
        } = *marker;
        let known = self
            .known
            .entry(producer.id)
            .or_insert((producer.epoch, coordinator_epoch));
        if known.1 > coordinator_epoch {
            return Err(ErrorCode::TransactionCoordinatorFenced);
        }
        if known.0 > producer.epoch {
            return Err(ErrorCode::InvalidProducerEpoch);
        }
        *known = (producer.epoch, coordinator_epoch);
        Ok(self.open.remove(&producer.id).unwrap_or_default())
    }
}
