//! Batches of internal topics: built from what a coordinator decides, and recognised when they are loaded.

use klamm_record::{
    Batch, BatchBuilder, BatchError, BatchOptions, BuildError, DECOMPRESSED_SIZE_MAX, EndTxnMarker, MarkerBatch,
    ProducerStamp, TxnResult,
};
use klamm_types::{LeaderEpoch, Offset, Sequence, Timestamp};

use crate::batch::{BatchKind, Marker, Outcome, Producer};
use crate::serving::LogRecord;

/// The batch for one append. `now` is the timestamp of a marker.
///
/// # Errors
/// The records are too large for a batch.
pub fn build(kind: BatchKind, records: &[LogRecord], now: Timestamp) -> Result<Batch, BuildError> {
    let options = match kind {
        BatchKind::Plain => BatchOptions::default(),
        BatchKind::Transactional(producer) => BatchOptions {
            producer: ProducerStamp {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                // As in Kafka. Nobody checks the sequences of coordinators.
                base_sequence: Sequence(0),
            },
            transactional: true,
            ..BatchOptions::default()
        },
        BatchKind::Marker(marker) => return marker_batch(&marker, now).build(),
    };
    let mut builder = BatchBuilder::new(options);
    for LogRecord { timestamp, key, value } in records {
        builder.append(*timestamp, Some(key), value.as_deref(), &[])?;
    }
    builder.build()
}

fn marker_batch(marker: &Marker, timestamp: Timestamp) -> MarkerBatch {
    MarkerBatch {
        marker: EndTxnMarker {
            result: match marker.outcome {
                Outcome::Commit => TxnResult::Commit,
                Outcome::Abort => TxnResult::Abort,
            },
            coordinator_epoch: marker.coordinator_epoch,
        },
        producer_id: marker.producer.id,
        producer_epoch: marker.producer.epoch,
        timestamp,
        base_offset: Offset(0),
        leader_epoch: LeaderEpoch::NONE,
    }
}

/// What kind of batch this is; `None` for a control batch that ends no transaction.
///
/// # Errors
/// The batch is damaged.
pub fn kind_of(batch: &Batch) -> Result<Option<BatchKind>, BatchError> {
    let header = batch.header();
    let producer = Producer {
        id: header.producer_id,
        epoch: header.producer_epoch,
    };
    if !header.attributes.is_control() {
        return Ok(Some(if header.attributes.is_transactional() {
            BatchKind::Transactional(producer)
        } else {
            BatchKind::Plain
        }));
    }
    let record = batch.records(DECOMPRESSED_SIZE_MAX)?.next().transpose()?;
    let marker = record.as_ref().and_then(EndTxnMarker::from_record);
    Ok(marker.map(|marker| {
        BatchKind::Marker(Marker {
            producer,
            coordinator_epoch: marker.coordinator_epoch,
            outcome: match marker.result {
                TxnResult::Commit => Outcome::Commit,
                TxnResult::Abort => Outcome::Abort,
            },
        })
    }))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_record::CheckRules;
    use klamm_types::{ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn a_batch_is_recognised_as_what_it_was_built_for() {
        let producer = Producer {
            id: ProducerId(7),
            epoch: ProducerEpoch(3),
        };
        let marker = |outcome| {
            BatchKind::Marker(Marker {
                producer,
                coordinator_epoch: 5,
                outcome,
            })
        };
        let record = LogRecord {
            timestamp: Timestamp(9),
            key: Bytes::from_static(b"k"),
            value: None,
        };
        for kind in [BatchKind::Plain, BatchKind::Transactional(producer)] {
            let batch = build(kind, std::slice::from_ref(&record), Timestamp(9)).unwrap();
            assert_eq!(kind_of(&batch).unwrap(), Some(kind));
            batch.check(&CheckRules::stored()).expect("followers accept it");
        }
        for kind in [marker(Outcome::Commit), marker(Outcome::Abort)] {
            assert_eq!(kind_of(&build(kind, &[], Timestamp(9)).unwrap()).unwrap(), Some(kind));
        }
    }
}
