//! The records of `__transaction_state`, to and from bytes.

use bytes::Bytes;
use klamm_types::{ProducerEpoch, ProducerId};
use klamm_wire::transaction_log_value::PartitionsSchema;
use klamm_wire::{
    EncodeError, RecordKey, TransactionLogKey, TransactionLogValue, decode_record_key, decode_record_value,
    encode_record_key, encode_record_value, record_type,
};

use super::{Partitions, State, Transaction, TransactionVersion};
use crate::batch::Producer;
use crate::record::Unreadable;

/// Kafka's numbers for the version of the protocol that a client speaks.
const TRANSACTION_V2: i16 = 2;

/// The state of a transactional id. `None` is a tombstone: the id has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub id: String,
    pub value: Option<Transaction>,
}

impl Record {
    /// Key and value as they are in the log.
    ///
    /// # Errors
    /// A string is longer than the protocol allows.
    pub fn to_bytes(&self) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let key = encode_record_key(&TransactionLogKey {
            transactional_id: &self.id,
        })?;
        let value = self.value.as_ref().map(value_to_bytes).transpose()?;
        Ok((key, value))
    }

    /// # Errors
    /// The record is malformed, or of an unknown type or version.
    pub fn from_bytes(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<Record, Unreadable> {
        let key = key.ok_or(Unreadable::NoKey)?;
        let kind = record_type(key)?;
        if kind != TransactionLogKey::TYPE {
            return Err(Unreadable::UnknownType(kind));
        }
        let key: TransactionLogKey<'_> = decode_record_key(key)?;
        Ok(Record {
            id: key.transactional_id.to_owned(),
            value: value.map(value_from_bytes).transpose()?,
        })
    }
}

fn value_to_bytes(transaction: &Transaction) -> Result<Bytes, EncodeError> {
    let partitions = transaction.partitions.iter().map(|(topic, ids)| PartitionsSchema {
        topic,
        partition_ids: ids.iter().copied().collect(),
    });
    let is_second = transaction.transaction_version == TransactionVersion::V2;
    let value = TransactionLogValue {
        producer_id: transaction.producer.id.0,
        previous_producer_id: transaction.previous_id.0,
        next_producer_id: transaction.next_id.0,
        producer_epoch: transaction.producer.epoch.0,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != State::Empty).then(|| partitions.collect()),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.started_ms,
        client_transaction_version: if is_second { TRANSACTION_V2 } else { 0 },
        ..TransactionLogValue::default()
    };
    // Old tools of Kafka read only version 0. It has no fields for transaction version 2 and for other producer ids.
    let needs_fields = is_second || transaction.previous_id.0 >= 0 || transaction.next_id.0 >= 0;
    encode_record_value(&value, i16::from(needs_fields))
}

fn value_from_bytes(bytes: &Bytes) -> Result<Transaction, Unreadable> {
    let value: TransactionLogValue<'_> = decode_record_value(bytes)?;
    let mut partitions = Partitions::new();
    for topic in value.transaction_partitions.unwrap_or_default() {
        if !topic.partition_ids.is_empty() {
            partitions.insert(topic.topic.to_owned(), topic.partition_ids.into_iter().collect());
        }
    }
    Ok(Transaction {
        producer: Producer {
            id: ProducerId(value.producer_id),
            epoch: ProducerEpoch(value.producer_epoch),
        },
        previous_id: ProducerId(value.previous_producer_id),
        next_id: ProducerId(value.next_producer_id),
        last_epoch: ProducerEpoch::NONE,
        timeout_ms: value.transaction_timeout_ms,
        state: state(value.transaction_status)?,
        partitions,
        updated_ms: value.transaction_last_update_timestamp_ms,
        started_ms: value.transaction_start_timestamp_ms,
        transaction_version: match value.client_transaction_version {
            TRANSACTION_V2.. => TransactionVersion::V2,
            _ => TransactionVersion::V1,
        },
    })
}

fn state(number: i8) -> Result<State, Unreadable> {
    let mut all = State::ALL.into_iter();
    all.find(|state| *state as i8 == number)
        .ok_or(Unreadable::UnknownState(number))
}
