//! Validates batches. The rules depend on where a batch comes from, so the caller passes them.
//!
//! Limits from a topic's settings (sizes, accepted timestamps) are part of the rules. Whether a batch continues its
//! producer's sequence is not checked here, because only the partition's producer state knows that.

use crc_fast::{CrcAlgorithm, checksum};
use klamm_types::Timestamp;

use crate::DECOMPRESSED_SIZE_MAX;
use crate::batch::Batch;
use crate::compression::{Compression, Unpacked};
use crate::error::{BatchError, DecompressError};
use crate::header::{AT_ATTRIBUTES, BatchHeader, HEADER_SIZE};
use crate::record::RawRecord;
use crate::varint::{Cursor, Source};

/// Where a batch comes from. This decides which headers are valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginRule {
    /// From a producer: base offset 0, no control batch, at least one record, and one record for each offset.
    Produced,
    /// From a log or a leader: compaction may have removed records, and control batches are allowed.
    Stored,
}

/// How much of the records to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordDepth {
    /// Only the header and the checksum.
    Header,
    /// All records, decompressed piece by piece.
    Records {
        /// Limit for the decompressed size, in bytes.
        decompressed_size_max: usize,
    },
}

/// Whether records need a key. Applies only if the records are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyRule {
    Optional,
    /// For compacted topics.
    Required,
}

/// The timestamps that a topic accepts, both ends included. -1 (no timestamp) is always accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampBounds {
    pub min: Timestamp,
    pub max: Timestamp,
}

/// Rules for [`Batch::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckRules {
    pub origin: OriginRule,
    pub depth: RecordDepth,
    pub keys: KeyRule,
    /// `None` accepts all timestamps. Applies only if the records are checked.
    pub timestamps: Option<TimestampBounds>,
    /// Limit for each record of a compressed batch, without its length field. Applies only if the records are checked.
    pub decompressed_record_size_max: usize,
}

impl CheckRules {
    /// For a producer's batch to an ordinary topic.
    pub fn produced() -> CheckRules {
        CheckRules {
            origin: OriginRule::Produced,
            depth: RecordDepth::Records {
                decompressed_size_max: DECOMPRESSED_SIZE_MAX,
            },
            keys: KeyRule::Optional,
            timestamps: None,
            decompressed_record_size_max: usize::MAX,
        }
    }

    /// For a producer's batch to a compacted topic, in which every record needs a key.
    pub fn produced_compacted() -> CheckRules {
        CheckRules {
            keys: KeyRule::Required,
            ..CheckRules::produced()
        }
    }

    /// For a batch from a log or a leader: header and checksum.
    pub fn stored() -> CheckRules {
        CheckRules {
            origin: OriginRule::Stored,
            depth: RecordDepth::Header,
            keys: KeyRule::Optional,
            timestamps: None,
            decompressed_record_size_max: usize::MAX,
        }
    }

    /// The same rules with limits for the timestamps.
    pub fn within(self, timestamps: TimestampBounds) -> CheckRules {
        CheckRules {
            timestamps: Some(timestamps),
            ..self
        }
    }
}

/// What a successful check found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The largest timestamp of the records, if they were checked. Some clients leave it out of the header or use the
    /// first record's, so a leader corrects the header with [`Batch::with_create_time`].
    pub max_timestamp: Option<Timestamp>,
}

impl Batch {
    /// Checks the checksum first, then the header, then the records as far as `rules` require.
    ///
    /// # Errors
    /// The first error found.
    pub fn check(&self, rules: &CheckRules) -> Result<Checked, BatchError> {
        self.check_header(rules)?;
        self.check_contents(rules)
    }

    /// Checks the records as far as the rules require.
    pub(crate) fn check_contents(&self, rules: &CheckRules) -> Result<Checked, BatchError> {
        let codec = self.header.attributes.compression()?;
        let stored = &self.bytes[HEADER_SIZE..];
        match (rules.depth, codec) {
            (RecordDepth::Header, _) => Ok(Checked::default()),
            (RecordDepth::Records { .. }, Compression::None) => self.check_records(&mut Cursor::new(stored, 0), rules),
            (RecordDepth::Records { decompressed_size_max }, codec) => {
                let mut records =
                    Unpacked::open(codec, stored, decompressed_size_max).map_err(BatchError::Decompress)?;
                let checked = self.check_records(&mut records, rules);
                // A malformed record or an early end may be the result of a decompression error, so that error takes
                // precedence.
                match records.fault() {
                    Some(cause) => Err(BatchError::Decompress(cause)),
                    None => checked,
                }
            }
        }
    }

    /// Checks the checksum and everything that needs only the header.
    pub(crate) fn check_header(&self, rules: &CheckRules) -> Result<(), BatchError> {
        let computed = crc32c(&self.bytes[AT_ATTRIBUTES..]);
        if computed != self.header.crc {
            return Err(BatchError::BadCrc {
                stored: self.header.crc,
                computed,
            });
        }
        let header = &self.header;
        check_producer(header)?;
        let (count, offsets) = (i64::from(header.records_count), i64::from(header.last_offset_delta) + 1);
        let fits = match rules.origin {
            OriginRule::Produced => count == offsets,
            OriginRule::Stored => (0..=offsets).contains(&count),
        };
        if !fits {
            return Err(BatchError::BadCount {
                records_count: header.records_count,
                last_offset_delta: header.last_offset_delta,
            });
        }
        if rules.origin == OriginRule::Produced {
            if header.base_offset.0 != 0 {
                return Err(BatchError::BaseOffsetNotZero {
                    base_offset: header.base_offset,
                });
            }
            if header.attributes.is_control() {
                return Err(BatchError::ControlNotAllowed);
            }
        }
        Ok(())
    }

    /// Checks all records from `records` without keeping them.
    pub(crate) fn check_records<S: Source>(&self, records: &mut S, rules: &CheckRules) -> Result<Checked, BatchError> {
        let (mut last_delta, mut max) = (-1, Timestamp::NONE);
        for index in 0..self.header.records_count {
            let record = RawRecord::read(records).map_err(|cause| BatchError::BadRecord { index, cause })?;
            if record.size > rules.decompressed_record_size_max {
                self.refuse_if_compressed(rules.decompressed_record_size_max)?;
            }
            let follows = match rules.origin {
                OriginRule::Produced => record.offset_delta == index,
                OriginRule::Stored => {
                    record.offset_delta > last_delta && record.offset_delta <= self.header.last_offset_delta
                }
            };
            if !follows {
                return Err(BatchError::BadOffsetDelta {
                    index,
                    found: record.offset_delta,
                });
            }
            last_delta = record.offset_delta;
            if rules.keys == KeyRule::Required && record.key.is_none() {
                return Err(BatchError::KeyMissing { index });
            }
            let timestamp = self.header.base_timestamp.0.checked_add(record.timestamp_delta);
            let timestamp = Timestamp(timestamp.ok_or(BatchError::BadTimestamp { index })?);
            check_timestamp(rules, index, timestamp)?;
            max = max.max(timestamp);
        }
        match records.ahead(1).len() {
            0 => Ok(Checked {
                max_timestamp: Some(max),
            }),
            count => Err(BatchError::RecordsLeftOver { count }),
        }
    }

    /// As in Kafka, only the batch size limits an uncompressed record.
    #[cold]
    fn refuse_if_compressed(&self, size_max: usize) -> Result<(), BatchError> {
        match self.header.attributes.compression()? {
            Compression::None => Ok(()),
            codec => Err(BatchError::Decompress(DecompressError::TooLarge { codec, size_max })),
        }
    }
}

fn check_producer(header: &BatchHeader) -> Result<(), BatchError> {
    let (id, epoch, sequence) = (header.producer_id.0, header.producer_epoch.0, header.base_sequence.0);
    let good = if id < 0 {
        // Without a producer id, epoch and sequence may have any value, because old clients set them arbitrarily.
        id == -1
    } else if header.attributes.is_control() {
        epoch >= 0
    } else {
        epoch >= 0 && sequence >= 0
    };
    if good {
        return Ok(());
    }
    Err(BatchError::BadProducer {
        producer_id: id,
        producer_epoch: epoch,
        base_sequence: sequence,
    })
}

#[inline]
pub(crate) fn check_timestamp(rules: &CheckRules, index: i32, timestamp: Timestamp) -> Result<(), BatchError> {
    match rules.timestamps {
        Some(bounds) if timestamp != Timestamp::NONE && !(bounds.min..=bounds.max).contains(&timestamp) => {
            Err(BatchError::TimestampOutOfBounds { index, timestamp })
        }
        _ => Ok(()),
    }
}

/// The CRC-32C (Castagnoli) of `bytes`, the checksum of batches.
pub fn crc32c(bytes: &[u8]) -> u32 {
    // The checksum has 32 bits, so the upper half of the 64-bit result is always zero.
    checksum(CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_published_check_value() {
        assert_eq!(super::crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(super::crc32c(b""), 0);
    }
}
