//! Builds a batch from records. Their offset deltas are 0, 1, 2, … The producer and the base offset can be set later.

use klamm_types::{LeaderEpoch, Offset, Timestamp};

use crate::batch::Batch;
use crate::compression::{Compression, CompressionLevel};
use crate::error::BuildError;
use crate::header::{Attributes, BatchHeader, HEADER_SIZE, MAGIC};
use crate::record::Header;
use crate::rewrite::{ProducerStamp, pack};
use crate::varint::{varlong_size, write_varlong};

/// Options for a new batch.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BatchOptions {
    pub compression: Compression,
    pub level: CompressionLevel,
    pub base_offset: Offset,
    pub leader_epoch: LeaderEpoch,
    pub producer: ProducerStamp,
    /// The batch belongs to an open transaction of `producer`.
    pub transactional: bool,
    /// Only brokers write control batches.
    pub control: bool,
    /// Expected ratio of compressed to uncompressed size, for estimates. 1.0 expects no reduction.
    pub compression_ratio: f32,
}

impl Default for BatchOptions {
    /// An uncompressed batch, as sent by a producer that is not idempotent.
    fn default() -> BatchOptions {
        BatchOptions {
            compression: Compression::None,
            level: CompressionLevel::Default,
            base_offset: Offset(0),
            leader_epoch: LeaderEpoch::NONE,
            producer: ProducerStamp::NONE,
            transactional: false,
            control: false,
            compression_ratio: 1.0,
        }
    }
}

/// An upper bound for a record's size in an uncompressed batch, in bytes.
pub fn record_size(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Header]) -> usize {
    // The maximum lengths of the record length, timestamp delta and offset delta (5, 10 and 5 bytes), and 1 for
    // attributes.
    21 + payload_size(key, value, headers)
}

fn payload_size(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Header]) -> usize {
    let headers_size: usize = headers
        .iter()
        .map(|header| field_size(Some(&header.key)) + field_size(header.value.as_deref()))
        .sum();
    field_size(key) + field_size(value) + varlong_size(headers.len() as i64) + headers_size
}

fn field_size(field: Option<&[u8]>) -> usize {
    match field {
        None => 1,
        Some(bytes) => varlong_size(bytes.len() as i64) + bytes.len(),
    }
}

fn write_field(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => write_varlong(out, -1),
        Some(bytes) => {
            write_varlong(out, bytes.len() as i64);
            out.extend_from_slice(bytes);
        }
    }
}

/// Collects records and builds a batch from them.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    options: BatchOptions,
    records: Vec<u8>,
    records_count: i32,
    base_timestamp: Timestamp,
    max_timestamp: Timestamp,
}

impl BatchBuilder {
    pub fn new(options: BatchOptions) -> BatchBuilder {
        BatchBuilder {
            options,
            records: Vec::new(),
            records_count: 0,
            base_timestamp: Timestamp::NONE,
            max_timestamp: Timestamp::NONE,
        }
    }

    /// Adds a record and returns its offset delta, counted from 0. The first record's timestamp becomes the batch's
    /// base timestamp.
    ///
    /// # Errors
    /// The batch would exceed 2 GiB, or the timestamp is too far from the first one. The record is not added.
    pub fn append(
        &mut self,
        timestamp: Timestamp,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[Header],
    ) -> Result<i32, BuildError> {
        let base = if self.records_count == 0 {
            timestamp
        } else {
            self.base_timestamp
        };
        let delta = timestamp
            .0
            .checked_sub(base.0)
            .ok_or(BuildError::BadTimestamp { timestamp })?;
        let offset_delta = self.records_count;
        let payload = payload_size(key, value, headers);
        let length = 1 + varlong_size(delta) + varlong_size(i64::from(offset_delta)) + payload;
        if HEADER_SIZE + self.records.len() + length + 5 > i32::MAX as usize {
            return Err(BuildError::TooLarge);
        }
        let out = &mut self.records;
        out.reserve(length + 5);
        write_varlong(out, length as i64);
        out.push(0);
        write_varlong(out, delta);
        write_varlong(out, i64::from(offset_delta));
        write_field(out, key);
        write_field(out, value);
        write_varlong(out, headers.len() as i64);
        for header in headers {
            write_field(out, Some(&header.key));
            write_field(out, header.value.as_deref());
        }
        self.base_timestamp = base;
        self.max_timestamp = if offset_delta == 0 {
            timestamp
        } else {
            self.max_timestamp.max(timestamp)
        };
        self.records_count += 1;
        Ok(offset_delta)
    }

    /// Sets the producer, if it was not known when the batch was started.
    pub fn set_producer(&mut self, producer: ProducerStamp) {
        self.options.producer = producer;
    }

    pub fn records_count(&self) -> i32 {
        self.records_count
    }

    pub fn is_empty(&self) -> bool {
        self.records_count == 0
    }

    /// The size of the uncompressed batch in bytes, including its header.
    pub fn uncompressed_size(&self) -> usize {
        HEADER_SIZE + self.records.len()
    }

    /// Whether a record of `record_size` bytes probably fits into a batch of `batch_size_max` bytes. The first record
    /// always fits, so a record above the limit gets a batch of its own.
    pub fn has_room(&self, record_size: usize, batch_size_max: usize) -> bool {
        let ratio = match self.options.compression {
            Compression::None => 1.0,
            _ => f64::from(self.options.compression_ratio),
        };
        let records_size = (self.records.len() + record_size) as f64 * ratio;
        self.is_empty() || HEADER_SIZE + records_size as usize <= batch_size_max
    }

    /// Compresses the records and builds the batch.
    ///
    /// # Errors
    /// There are no records, the batch exceeds 2 GiB, or the codec failed.
    pub fn build(self) -> Result<Batch, BuildError> {
        if self.is_empty() {
            return Err(BuildError::Empty);
        }
        let options = self.options;
        let mut attributes = 0;
        if options.transactional {
            attributes |= Attributes::TRANSACTIONAL;
        }
        if options.control {
            attributes |= Attributes::CONTROL;
        }
        let header = BatchHeader {
            base_offset: options.base_offset,
            batch_length: 0,
            partition_leader_epoch: options.leader_epoch,
            magic: MAGIC,
            crc: 0,
            attributes: Attributes(attributes),
            last_offset_delta: self.records_count - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: options.producer.producer_id,
            producer_epoch: options.producer.producer_epoch,
            base_sequence: options.producer.base_sequence,
            records_count: self.records_count,
        };
        pack(header, options.compression, options.level, &self.records)
    }
}
