//! What a run knows about transactions. It sees only records below the last stable offset, so all of their transactions
//! have ended, and those that are not in the transaction index were committed.

use std::collections::{BTreeMap, HashSet};

use klamm_record::{AbortedTransaction, BatchHeader};
use klamm_types::{Offset, ProducerId};

/// The aborted transactions that overlap a range of offsets.
#[derive(Debug, Default)]
pub(super) struct Aborted {
    /// The offset of the marker, by producer and first offset.
    markers: BTreeMap<(ProducerId, Offset), Offset>,
}

impl Aborted {
    pub fn new(transactions: &[AbortedTransaction]) -> Aborted {
        let marker = |found: &AbortedTransaction| ((found.producer_id, found.first_offset), found.last_offset);
        Aborted {
            markers: transactions.iter().map(marker).collect(),
        }
    }

    /// Whether the records of a batch were aborted. The batch must be in the range.
    pub fn has_records_of(&self, header: &BatchHeader) -> bool {
        let (producer, offset) = (header.producer_id, header.base_offset);
        let mut begun = self.markers.range((producer, Offset(0))..=(producer, offset));
        header.attributes.is_transactional() && begun.next_back().is_some_and(|(_, marker)| offset < *marker)
    }
}

/// The producers whose current transaction has kept a record. Batches must come in the order of the log.
#[derive(Debug, Default)]
pub(super) struct WithRecords(HashSet<ProducerId>);

impl WithRecords {
    /// Notes what a run has left of a batch with records.
    pub fn kept(&mut self, header: &BatchHeader) {
        if header.attributes.is_transactional() && header.records_count > 0 {
            self.0.insert(header.producer_id);
        }
    }

    /// Ends the producer's transaction. Returns whether records of it are left.
    pub fn end(&mut self, marker: &BatchHeader) -> bool {
        self.0.remove(&marker.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use klamm_record::{BatchBuilder, BatchOptions, ProducerStamp};
    use klamm_types::{LeaderEpoch, ProducerEpoch, Sequence, Timestamp};

    use super::*;

    fn is_aborted(aborted: &Aborted, producer: i64, offset: i64, transactional: bool) -> bool {
        let mut builder = BatchBuilder::new(BatchOptions {
            transactional,
            producer: ProducerStamp {
                producer_id: ProducerId(producer),
                producer_epoch: ProducerEpoch(0),
                base_sequence: Sequence(0),
            },
            ..BatchOptions::default()
        });
        builder.append(Timestamp(1), Some(b"a"), None, &[]).unwrap();
        let batch = builder.build().unwrap().assigned(Offset(offset), LeaderEpoch(1));
        aborted.has_records_of(batch.header())
    }

    #[test]
    fn a_record_is_aborted_between_the_first_one_and_the_marker() {
        let transaction = |producer, first, last| AbortedTransaction {
            producer_id: ProducerId(producer),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable_offset: Offset(last + 1),
        };
        let aborted = Aborted::new(&[transaction(7, 5, 9), transaction(8, 2, 10), transaction(7, 20, 25)]);
        for (producer, offset, expected) in [
            (7, 4, false),
            (7, 5, true),
            (7, 8, true),
            (7, 10, false),
            (7, 24, true),
            (8, 8, true),
            (9, 8, false),
        ] {
            assert_eq!(
                is_aborted(&aborted, producer, offset, true),
                expected,
                "{producer} {offset}"
            );
        }
        assert!(!is_aborted(&aborted, 7, 5, false));
    }
}
