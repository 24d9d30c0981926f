//! Checks a produced batch before it reaches its partition, and applies the topic's settings to it.
//!
//! The partition's core checks leadership, the ISR and the producer's sequence.

use bytes::Bytes;
use klamm_record::{
    BadRecord, Batch, BatchError, BatchHeader, CheckRules, Checked, Compression, CompressionLevel,
    DECOMPRESSED_SIZE_MAX, DecompressError, HEADER_SIZE, LOG_OVERHEAD, RecordBlock, RecordDepth, RecordFault,
    TimestampBounds, TimestampType, check_and_recompress, split_first,
};
use klamm_types::{ErrorCode, Timestamp, chain};

use crate::api::{PartitionError, RECORD_ERRORS_MAX};

/// The topic's `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicCompression {
    /// The producer's codec is kept.
    Producer,
    Codec(Compression, CompressionLevel),
}

/// Whether every record needs a key, as in compacted topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicKeys {
    Optional,
    Required,
}

/// The topic settings that apply to produced batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRules {
    pub message_bytes_max: usize,
    pub decompressed_message_bytes_max: usize,
    pub segment_bytes: usize,
    pub timestamp_type: TimestampType,
    /// How far behind and ahead of this broker's clock a record may be, in milliseconds.
    pub timestamp_before_ms_max: i64,
    pub timestamp_after_ms_max: i64,
    pub compression: TopicCompression,
    pub keys: TopicKeys,
}

/// A batch that may be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub batch: Batch,
    /// Set if the topic uses the log append time.
    pub log_append_time: Timestamp,
}

/// Checks `records` against the topic's rules at the wall time `now`, and converts them to the form that is stored.
pub fn accept(records: Bytes, rules: &ProduceRules, now: Timestamp) -> Result<Accepted, PartitionError> {
    let batch = only_batch(records)?;
    check_size(&batch, rules)?;
    if claims_append_time(&batch, rules) {
        let fault = RecordFault::LogAppendTime;
        let indexes = (0..batch.header().records_count).take(record_errors_max(&batch));
        return Err(PartitionError {
            record_errors: indexes.map(|index| BadRecord { index, fault }.into()).collect(),
            ..refused(ErrorCode::InvalidTimestamp, fault.message())
        });
    }
    let checks = check_rules(rules, now);
    let converted = check_and_convert(batch.clone(), rules, &checks);
    let (batch, checked) = converted.map_err(|error| with_bad_records(&error, &batch, &checks))?;
    check_size(&batch, rules)?;
    Ok(stamp(batch, checked, rules, now))
}

/// Like `accept`, but reads at most `bytes_max` bytes of records. Returns `None` if the batch is larger or invalid.
pub fn accept_within(records: Bytes, rules: &ProduceRules, now: Timestamp, bytes_max: usize) -> Option<Accepted> {
    let batch = batch_within(records, rules, bytes_max)?;
    let checks = CheckRules {
        depth: RecordDepth::Records {
            decompressed_size_max: bytes_max,
        },
        ..check_rules(rules, now)
    };
    let (batch, checked) = check_and_convert(batch, rules, &checks).ok()?;
    check_size(&batch, rules).ok()?;
    Some(stamp(batch, checked, rules, now))
}

/// Like `accept_within`, but also returns the decompressed records. Returns `None` if the topic needs another codec.
pub fn accept_and_keep(
    records: Bytes,
    rules: &ProduceRules,
    now: Timestamp,
    bytes_max: usize,
) -> Option<(Accepted, RecordBlock)> {
    let batch = batch_within(records, rules, bytes_max)?;
    if matches!(rules.compression, TopicCompression::Codec(codec, _) if batch.header().attributes.compression() != Ok(codec))
    {
        return None;
    }
    let (checked, block) = batch.check_and_keep(&check_rules(rules, now), bytes_max).ok()?;
    Some((stamp(batch, checked, rules, now), block))
}

fn batch_within(records: Bytes, rules: &ProduceRules, bytes_max: usize) -> Option<Batch> {
    let fits = |batch: &Batch| batch.size() <= bytes_max && check_size(batch, rules).is_ok();
    only_batch(records)
        .ok()
        .filter(|batch| fits(batch) && !claims_append_time(batch, rules))
}

/// Whether the broker must compress the batch. At high levels that is slow even for small batches.
pub fn recompresses(records: &Bytes, rules: &ProduceRules) -> bool {
    match rules.compression {
        TopicCompression::Producer | TopicCompression::Codec(Compression::None, _) => false,
        TopicCompression::Codec(codec, _) => {
            BatchHeader::parse(records).is_ok_and(|header| header.attributes.compression() != Ok(codec))
        }
    }
}

fn claims_append_time(batch: &Batch, rules: &ProduceRules) -> bool {
    rules.timestamp_type == TimestampType::LogAppendTime
        && batch.header().attributes.timestamp_type() == TimestampType::LogAppendTime
}

/// Whether there is exactly one batch, valid or not. Only the leader may report what is wrong in a batch, but any
/// broker may report that there is not one batch.
pub fn is_one_batch(mut records: Bytes) -> bool {
    match split_first(&mut records) {
        Ok(Some(_)) => records.len() < REMAINDER_BYTES,
        Err(BatchError::BadOffsets { .. }) => true,
        Ok(None) | Err(_) => false,
    }
}

/// If this many bytes follow a batch, they count as the beginning of another one.
const REMAINDER_BYTES: usize = LOG_OVERHEAD + 5;
/// The position of a batch's length field, and the shortest length that any format has.
const LENGTH_AT: usize = 8;
const SHORTEST_LENGTH: i32 = 14;

/// Returns the one batch that must be there. A remainder too short for a header is cut off, as in Kafka.
fn only_batch(mut records: Bytes) -> Result<Batch, PartitionError> {
    let batch = split_first(&mut records).map_err(|error| from_batch(&error))?;
    let Some(batch) = batch else {
        return Err(refused(
            ErrorCode::InvalidRecord,
            "a produce request needs one batch per partition",
        ));
    };
    if records.len() >= REMAINDER_BYTES {
        let length = records.slice(LENGTH_AT..LOG_OVERHEAD);
        if length.as_ref().try_into().map_or(0, i32::from_be_bytes) < SHORTEST_LENGTH {
            return Err(refused(
                ErrorCode::CorruptMessage,
                "the batch is followed by invalid bytes",
            ));
        }
        return Err(refused(
            ErrorCode::InvalidRecord,
            "a produce request may have only one batch per partition",
        ));
    }
    debug_assert!(batch.size() >= HEADER_SIZE);
    Ok(batch)
}

fn check_size(batch: &Batch, rules: &ProduceRules) -> Result<(), PartitionError> {
    let size = batch.size();
    if size > rules.message_bytes_max {
        let text = format!(
            "the batch has {size} bytes and max.message.bytes is {}",
            rules.message_bytes_max
        );
        return Err(refused(ErrorCode::MessageTooLarge, &text));
    }
    if size > rules.segment_bytes {
        let text = format!(
            "the batch has {size} bytes and segment.bytes is {}",
            rules.segment_bytes
        );
        return Err(refused(ErrorCode::RecordListTooLarge, &text));
    }
    Ok(())
}

fn check_rules(rules: &ProduceRules, now: Timestamp) -> CheckRules {
    let mut base = match rules.keys {
        TopicKeys::Optional => CheckRules::produced(),
        TopicKeys::Required => CheckRules::produced_compacted(),
    };
    base.decompressed_record_size_max = rules.decompressed_message_bytes_max;
    match rules.timestamp_type {
        TimestampType::LogAppendTime => base,
        TimestampType::CreateTime => base.within(TimestampBounds {
            min: Timestamp(now.0.saturating_sub(rules.timestamp_before_ms_max)),
            max: Timestamp(now.0.saturating_add(rules.timestamp_after_ms_max)),
        }),
    }
}

/// Checks all records, and compresses them again if the topic has a codec of its own.
fn check_and_convert(batch: Batch, rules: &ProduceRules, checks: &CheckRules) -> Result<(Batch, Checked), BatchError> {
    match rules.compression {
        TopicCompression::Producer => batch.check(checks).map(|checked| (batch, checked)),
        TopicCompression::Codec(codec, level) => check_and_recompress(batch, checks, codec, level),
    }
}

fn stamp(batch: Batch, checked: Checked, rules: &ProduceRules, now: Timestamp) -> Accepted {
    if rules.timestamp_type == TimestampType::LogAppendTime {
        return Accepted {
            batch: batch.with_log_append_time(now),
            log_append_time: now,
        };
    }
    let max = checked.max_timestamp.unwrap_or(batch.header().max_timestamp);
    Accepted {
        batch: batch.with_create_time(max),
        log_append_time: Timestamp::NONE,
    }
}

pub fn refused(code: ErrorCode, text: &str) -> PartitionError {
    PartitionError {
        message: Some(text.to_owned()),
        ..PartitionError::from(code)
    }
}

fn from_batch(error: &BatchError) -> PartitionError {
    refused(error.error_code(), &chain(error))
}

/// Refuses a batch whose first error is `error`, and names its bad records.
#[cold]
fn with_bad_records(error: &BatchError, batch: &Batch, checks: &CheckRules) -> PartitionError {
    // The only limit below that of a whole batch is the topic's limit for one record.
    if let BatchError::Decompress(DecompressError::TooLarge { size_max, .. }) = error
        && *size_max < DECOMPRESSED_SIZE_MAX
    {
        let text = format!("a decompressed record exceeds max.decompressed.message.bytes, which is {size_max}");
        return refused(error.error_code(), &text);
    }
    let mut refusal = from_batch(error);
    let bad_records = error
        .record_index()
        .map(|_| batch.bad_records(checks, record_errors_max(batch)))
        .unwrap_or_default();
    // As in Kafka, a bad timestamp anywhere in the batch decides the error code.
    if bad_records.iter().any(|bad| bad.fault == RecordFault::Timestamp) {
        refusal.code = ErrorCode::InvalidTimestamp;
    }
    refusal.record_errors = bad_records.into_iter().map(Into::into).collect();
    refusal
}

/// Keeps the list of bad records proportional to the request, however well the batch compresses.
pub fn record_errors_max(batch: &Batch) -> usize {
    batch.size().saturating_mul(2).min(RECORD_ERRORS_MAX)
}

#[cfg(test)]
mod tests;
