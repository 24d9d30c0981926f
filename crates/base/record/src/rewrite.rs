//! Changes finished batches: offsets, epochs, timestamps and producer, and recompression.
//!
//! A batch is changed in place if nothing else refers to its bytes. Otherwise it is copied first.

use bytes::{Bytes, BytesMut};
use klamm_types::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::DECOMPRESSED_SIZE_MAX;
use crate::batch::Batch;
use crate::check::{CheckRules, Checked, RecordDepth, crc32c};
use crate::compression::{Compression, CompressionLevel, compress};
use crate::error::{BatchError, BuildError};
use crate::header::{
    AT_ATTRIBUTES, AT_BASE_SEQUENCE, AT_CRC, AT_LEADER_EPOCH, AT_MAX_TIMESTAMP, AT_PRODUCER_EPOCH, AT_PRODUCER_ID,
    Attributes, BatchHeader, HEADER_SIZE, LOG_OVERHEAD,
};
use crate::varint::Cursor;

/// The producer id, epoch and sequence number by which brokers recognise duplicates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerStamp {
    pub producer_id: ProducerId,
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the first record. The others follow without gaps.
    pub base_sequence: Sequence,
}

impl ProducerStamp {
    /// For producers that are not idempotent.
    pub const NONE: ProducerStamp = ProducerStamp {
        producer_id: ProducerId::NONE,
        producer_epoch: ProducerEpoch::NONE,
        base_sequence: Sequence::NONE,
    };
}

enum Checksum {
    Keep,
    Renew,
}

impl Batch {
    /// Sets the offset and leader epoch that the leader has assigned. The checksum covers neither.
    #[must_use]
    pub fn assigned(self, base_offset: Offset, leader_epoch: LeaderEpoch) -> Batch {
        self.edit(Checksum::Keep, |bytes| {
            put(bytes, 0, &base_offset.0.to_be_bytes());
            put(bytes, AT_LEADER_EPOCH, &leader_epoch.0.to_be_bytes());
        })
    }

    /// Sets `timestamp` for all records, for topics with LogAppendTime. Updates the checksum.
    #[must_use]
    pub fn with_log_append_time(self, timestamp: Timestamp) -> Batch {
        let attributes = self.header.attributes.0 | Attributes::LOG_APPEND_TIME;
        self.edit(Checksum::Renew, |bytes| {
            put(bytes, AT_ATTRIBUTES, &attributes.to_be_bytes());
            put(bytes, AT_MAX_TIMESTAMP, &timestamp.0.to_be_bytes());
        })
    }

    /// Uses the producer's own timestamps, of which `max_timestamp` is the largest. If the header already says so,
    /// nothing changes and no checksum is computed.
    #[must_use]
    pub fn with_create_time(self, max_timestamp: Timestamp) -> Batch {
        let attributes = self.header.attributes.0 & !Attributes::LOG_APPEND_TIME;
        if attributes == self.header.attributes.0 && max_timestamp == self.header.max_timestamp {
            return self;
        }
        self.edit(Checksum::Renew, |bytes| {
            put(bytes, AT_ATTRIBUTES, &attributes.to_be_bytes());
            put(bytes, AT_MAX_TIMESTAMP, &max_timestamp.0.to_be_bytes());
        })
    }

    /// Replaces the producer id, epoch and sequence number. Updates the checksum.
    #[must_use]
    pub fn with_producer(self, stamp: ProducerStamp) -> Batch {
        self.edit(Checksum::Renew, |bytes| {
            put(bytes, AT_PRODUCER_ID, &stamp.producer_id.0.to_be_bytes());
            put(bytes, AT_PRODUCER_EPOCH, &stamp.producer_epoch.0.to_be_bytes());
            put(bytes, AT_BASE_SEQUENCE, &stamp.base_sequence.0.to_be_bytes());
        })
    }

    fn edit(self, checksum: Checksum, change: impl FnOnce(&mut [u8])) -> Batch {
        let mut bytes = match self.bytes.try_into_mut() {
            Ok(owned) => owned,
            Err(shared) => BytesMut::from(&shared[..]),
        };
        change(&mut bytes);
        if let Checksum::Renew = checksum {
            let crc = crc32c(&bytes[AT_ATTRIBUTES..]);
            put(&mut bytes, AT_CRC, &crc.to_be_bytes());
        }
        let header = bytes
            .first_chunk::<HEADER_SIZE>()
            .expect("a batch is at least as large as its header");
        let header = BatchHeader::decode(header);
        Batch {
            bytes: bytes.freeze(),
            header,
        }
    }
}

fn put(bytes: &mut [u8], at: usize, field: &[u8]) {
    bytes[at..at + field.len()].copy_from_slice(field);
}

/// Compresses the records and combines them with the header.
pub(crate) fn pack(
    header: BatchHeader,
    codec: Compression,
    level: CompressionLevel,
    records: &[u8],
) -> Result<Batch, BuildError> {
    if codec == Compression::None {
        return assemble(header, codec, records);
    }
    let records = compress(codec, level, records).map_err(|cause| BuildError::Compress { codec, cause })?;
    assemble(header, codec, &records)
}

/// Combines header and records. Sets the length, the checksum and the codec bits.
pub(crate) fn assemble(mut header: BatchHeader, codec: Compression, records: &[u8]) -> Result<Batch, BuildError> {
    let length = HEADER_SIZE - LOG_OVERHEAD + records.len();
    header.batch_length = i32::try_from(length).map_err(|_| BuildError::TooLarge)?;
    header.attributes = Attributes((header.attributes.0 & !Attributes::CODEC) | i16::from(codec.id()));
    let mut bytes = Vec::with_capacity(HEADER_SIZE + records.len());
    bytes.extend_from_slice(&header.encode());
    bytes.extend_from_slice(records);
    header.crc = crc32c(&bytes[AT_ATTRIBUTES..]);
    put(&mut bytes, AT_CRC, &header.crc.to_be_bytes());
    Ok(Batch {
        bytes: Bytes::from(bytes),
        header,
    })
}

/// Compresses a batch with another codec, for topics whose `compression.type` is not `producer`.
///
/// Offsets, producer and timestamps stay the same. A batch that already uses the codec is returned unchanged.
///
/// # Errors
/// The records can't be decompressed within `decompressed_size_max` bytes, or compressing them failed.
pub fn recompress(
    batch: Batch,
    codec: Compression,
    level: CompressionLevel,
    decompressed_size_max: usize,
) -> Result<Batch, BatchError> {
    if batch.header.attributes.compression()? == codec {
        return Ok(batch);
    }
    let block = batch.block(decompressed_size_max)?;
    pack(batch.header, codec, level, &block).map_err(BatchError::Rebuild)
}

/// Does the same as [`Batch::check`] followed by [`recompress`], but decompresses the records only once.
///
/// # Errors
/// As for these two.
pub fn check_and_recompress(
    batch: Batch,
    rules: &CheckRules,
    codec: Compression,
    level: CompressionLevel,
) -> Result<(Batch, Checked), BatchError> {
    batch.check_header(rules)?;
    if batch.header.attributes.compression()? == codec {
        let checked = batch.check_contents(rules)?;
        return Ok((batch, checked));
    }
    let size_max = match rules.depth {
        RecordDepth::Header => DECOMPRESSED_SIZE_MAX,
        RecordDepth::Records { decompressed_size_max } => decompressed_size_max,
    };
    let block = batch.block(size_max)?;
    let checked = batch.check_records(&mut Cursor::new(&block, 0), rules)?;
    let packed = pack(batch.header, codec, level, &block).map_err(BatchError::Rebuild)?;
    Ok((packed, checked))
}
