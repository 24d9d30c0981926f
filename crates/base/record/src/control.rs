//! Control batches, which brokers write between the producers' batches. Applications never see them.

use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::batch::Batch;
use crate::builder::{BatchBuilder, BatchOptions};
use crate::error::BuildError;
use crate::header::BatchHeader;
use crate::record::Record;
use crate::rewrite::ProducerStamp;

const KEY_VERSION: i16 = 0;
const MARKER_VERSION: i16 = 0;

/// Identifies a producer reset. Other markers have no sequence, so WriteTxnMarkers cannot forge a reset.
const RESET_STAMP: ProducerStamp = ProducerStamp {
    producer_id: ProducerId(i64::MAX),
    producer_epoch: ProducerEpoch(0),
    base_sequence: Sequence(0),
};

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxnResult {
    Abort,
    Commit,
}

/// Marks the end of a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndTxnMarker {
    pub result: TxnResult,
    /// The epoch of the transaction coordinator that wrote the marker. Markers with a lower epoch than before are
    /// fenced.
    pub coordinator_epoch: i32,
}

/// An aborted transaction in one partition, as the transaction index of a log and the answers to consumers list it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTransaction {
    pub producer_id: ProducerId,
    /// The offset of the first record.
    pub first_offset: Offset,
    /// The offset of the abort marker.
    pub last_offset: Offset,
    /// The last stable offset once this transaction has ended: no older transaction ends after it below this offset.
    pub last_stable_offset: Offset,
}

impl EndTxnMarker {
    /// The marker in a batch; `None` if it is a batch of another kind.
    pub fn from_batch(batch: &Batch) -> Option<EndTxnMarker> {
        let attributes = batch.header().attributes;
        if !attributes.is_control() || !attributes.is_transactional() {
            return None;
        }
        let record = batch.records(batch.size()).ok()?.next()?.ok()?;
        EndTxnMarker::from_record(&record)
    }

    /// Parses the only record of a control batch. `None` if it is another type or malformed.
    pub fn from_record(record: &Record) -> Option<EndTxnMarker> {
        let kind = versioned(record.key.as_deref()?, KEY_VERSION)?;
        let result = match i16::from_be_bytes(*kind.first_chunk::<2>()?) {
            0 => TxnResult::Abort,
            1 => TxnResult::Commit,
            // Records of Kafka's own quorum, and types that Kafka may add.
            _ => return None,
        };
        let epoch = versioned(record.value.as_deref()?, MARKER_VERSION)?;
        Some(EndTxnMarker {
            result,
            coordinator_epoch: i32::from_be_bytes(*epoch.first_chunk::<4>()?),
        })
    }
}

/// The bytes after the version, which must be at least `lowest`.
fn versioned(bytes: &[u8], lowest: i16) -> Option<&[u8]> {
    let (version, rest) = bytes.split_first_chunk::<2>()?;
    (i16::from_be_bytes(*version) >= lowest).then_some(rest)
}

/// A batch that ends a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerBatch {
    pub marker: EndTxnMarker,
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    pub timestamp: Timestamp,
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
}

impl MarkerBatch {
    /// # Errors
    /// None in practice, because the batch has one small record and no compression.
    pub fn build(&self) -> Result<Batch, BuildError> {
        let number: i16 = match self.marker.result {
            TxnResult::Abort => 0,
            TxnResult::Commit => 1,
        };
        let key = [KEY_VERSION.to_be_bytes(), number.to_be_bytes()].concat();
        let value = [
            &MARKER_VERSION.to_be_bytes()[..],
            &self.marker.coordinator_epoch.to_be_bytes(),
        ]
        .concat();
        let mut builder = BatchBuilder::new(BatchOptions {
            base_offset: self.base_offset,
            leader_epoch: self.leader_epoch,
            producer: ProducerStamp {
                producer_id: self.producer_id,
                producer_epoch: self.producer_epoch,
                base_sequence: Sequence::NONE,
            },
            transactional: true,
            control: true,
            ..BatchOptions::default()
        });
        builder.append(self.timestamp, Some(&key), Some(&value), &[])?;
        builder.build()
    }
}

impl Batch {
    /// The batch that ends the copied part of a mirrored log. Replicas forget all earlier producers when they replay it,
    /// because another cluster assigned those ids.
    ///
    /// Clients see the commit marker of an empty transaction, and skip it like any other marker.
    pub fn producer_reset(base_offset: Offset, leader_epoch: LeaderEpoch, timestamp: Timestamp) -> Batch {
        let marker = MarkerBatch {
            marker: EndTxnMarker {
                result: TxnResult::Commit,
                coordinator_epoch: 0,
            },
            producer_id: RESET_STAMP.producer_id,
            producer_epoch: RESET_STAMP.producer_epoch,
            timestamp,
            base_offset,
            leader_epoch,
        };
        marker
            .build()
            .expect("a marker is small and uncompressed")
            .with_producer(RESET_STAMP)
    }
}

impl BatchHeader {
    /// Whether the batch is a [`Batch::producer_reset`].
    pub fn is_producer_reset(&self) -> bool {
        self.attributes.is_control()
            && self.producer_id == RESET_STAMP.producer_id
            && self.base_sequence == RESET_STAMP.base_sequence
    }
}
