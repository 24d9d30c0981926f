//! Errors in batches, and the Kafka error codes for them.
//!
//! There are many variants because callers treat them differently: the front end maps them to error codes, recovery
//! cuts off an incomplete last batch but not damage before it, and consumers skip an incomplete last batch.

use klamm_types::{ErrorCode, Offset, Timestamp};

use crate::compression::Compression;

/// Why bytes are not a valid batch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The buffer ends before the batch does. At the end of a file this is an incomplete write.
    #[error("the batch needs {needed} bytes, but only {available} are available")]
    Truncated { needed: usize, available: usize },
    /// The length field is too small for a header, or negative.
    #[error("the batch length {batch_length} is invalid")]
    BadLength { batch_length: i32 },
    /// More bytes follow, but only one batch was expected.
    #[error("the batch is followed by extra data of length {count}")]
    TrailingBytes { count: usize },
    /// Only format 2 is supported. Formats 0 and 1 are obsolete, and there is no higher one.
    #[error("the batch has magic {magic}, but only 2 is supported")]
    UnsupportedMagic { magic: i8 },
    /// The bytes have changed since the batch was written.
    #[error("the batch has checksum {stored:#010x}, but {computed:#010x} was computed")]
    BadCrc { stored: u32, computed: u32 },
    /// An offset is negative or above the largest possible one.
    #[error("the base offset {base_offset} and last offset delta {last_offset_delta} are not a valid range")]
    BadOffsets {
        base_offset: Offset,
        last_offset_delta: i32,
    },
    /// The number of records does not match the range of offsets.
    #[error("the record count {records_count} does not match last offset delta {last_offset_delta}")]
    BadCount { records_count: i32, last_offset_delta: i32 },
    /// Producer id, epoch and sequence do not match.
    #[error("producer id {producer_id}, epoch {producer_epoch} and base sequence {base_sequence} do not match")]
    BadProducer {
        producer_id: i64,
        producer_epoch: i16,
        base_sequence: i32,
    },
    /// Codecs 5, 6 and 7 do not exist.
    #[error("there is no compression codec {codec}")]
    UnknownCompression { codec: u8 },
    /// Producers send base offset 0, and the leader assigns the real one.
    #[error("a producer's batch must have base offset 0, not {base_offset}")]
    BaseOffsetNotZero { base_offset: Offset },
    /// Only brokers may write control batches.
    #[error("a producer must not write control batches")]
    ControlNotAllowed,
    /// A timestamp is outside the range of 64 bits.
    #[error("record {index} has a timestamp outside the range of 64 bits")]
    BadTimestamp { index: i32 },
    /// The timestamp is too far from the current time for this topic. `index` is 0 if only the header was checked.
    #[error("record {index} has timestamp {timestamp}, outside what the topic accepts")]
    TimestampOutOfBounds { index: i32, timestamp: Timestamp },
    /// Records in compacted topics need a key.
    #[error("record {index} has no key and the topic is compacted")]
    KeyMissing { index: i32 },
    /// A record can't be parsed.
    #[error("record {index} is malformed")]
    BadRecord {
        index: i32,
        #[source]
        cause: RecordError,
    },
    /// A producer's offset deltas must be 0, 1, 2, … In stored batches they must increase.
    #[error("record {index} has offset delta {found}")]
    BadOffsetDelta { index: i32, found: i32 },
    /// More bytes follow after the number of records in the header. For compressed batches `count` may be too low.
    #[error("the last record is followed by extra data of length {count} or more")]
    RecordsLeftOver { count: usize },
    /// The records could not be decompressed.
    #[error("decompressing the records failed")]
    Decompress(#[source] DecompressError),
    /// The records could not be compressed again.
    #[error("recompressing the records failed")]
    Rebuild(#[source] BuildError),
}

impl BatchError {
    /// The error code for this batch in a Produce response.
    pub fn error_code(&self) -> ErrorCode {
        match self {
            BatchError::BadCrc { .. } | BatchError::BadLength { .. } => ErrorCode::CorruptMessage,
            BatchError::UnsupportedMagic { magic } if !(0..=2).contains(magic) => ErrorCode::CorruptMessage,
            BatchError::TimestampOutOfBounds { .. } | BatchError::BadTimestamp { .. } => ErrorCode::InvalidTimestamp,
            BatchError::Rebuild(_) => ErrorCode::UnknownServerError,
            _ => ErrorCode::InvalidRecord,
        }
    }

    /// The record to name in a Produce response, if the error is in a single record.
    pub fn record_index(&self) -> Option<i32> {
        match self {
            BatchError::BadTimestamp { index }
            | BatchError::TimestampOutOfBounds { index, .. }
            | BatchError::KeyMissing { index }
            | BatchError::BadRecord { index, .. }
            | BatchError::BadOffsetDelta { index, .. } => Some(*index),
            _ => None,
        }
    }
}

/// Why a record can't be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the record ends too early")]
    Truncated,
    #[error("a variable-length number is too long")]
    BadVarint,
    #[error("the length {0} is invalid")]
    BadLength(i32),
    #[error("the header count {0} is invalid")]
    BadHeaderCount(i32),
    #[error("a header has no key")]
    NullHeaderKey,
}

/// Why records could not be decompressed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecompressError {
    /// The data is, or claims to be, larger than the caller allows. Decompression stopped there.
    #[error("the {codec} data expands to more than {size_max} bytes")]
    TooLarge { codec: Compression, size_max: usize },
    /// The data is not valid for this codec.
    #[error("the {codec} data is corrupt")]
    Corrupt {
        codec: Compression,
        #[source]
        cause: CodecFailure,
    },
}

/// The error text of a compression library, because its errors can't be compared or cloned.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CodecFailure(pub String);

/// Why a batch could not be built.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BuildError {
    #[error("a batch must contain at least one record")]
    Empty,
    #[error("the batch would be larger than 2 GiB")]
    TooLarge,
    #[error("the timestamp {timestamp} is too far from the batch's first")]
    BadTimestamp { timestamp: Timestamp },
    #[error("compressing with {codec} failed")]
    Compress {
        codec: Compression,
        #[source]
        cause: CodecFailure,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_for_clients() {
        let code = |error: BatchError| error.error_code();
        assert_eq!(
            code(BatchError::UnsupportedMagic { magic: 1 }),
            ErrorCode::InvalidRecord
        );
        assert_eq!(
            code(BatchError::UnsupportedMagic { magic: 3 }),
            ErrorCode::CorruptMessage
        );
        assert_eq!(
            code(BatchError::UnsupportedMagic { magic: -1 }),
            ErrorCode::CorruptMessage
        );
        assert_eq!(
            code(BatchError::BadCrc { stored: 1, computed: 2 }),
            ErrorCode::CorruptMessage
        );
        assert_eq!(
            code(BatchError::Truncated {
                needed: 61,
                available: 0
            }),
            ErrorCode::InvalidRecord
        );
        let late = BatchError::TimestampOutOfBounds {
            index: 4,
            timestamp: Timestamp(9),
        };
        assert_eq!(
            (late.error_code(), late.record_index()),
            (ErrorCode::InvalidTimestamp, Some(4))
        );
    }
}
