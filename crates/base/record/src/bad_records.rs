//! Lists the bad records of a refused batch, so that a producer can tell them from the valid ones.
//!
//! [`Batch::check`] stops at the first error. This second pass runs only after a refusal, so valid batches do not pay
//! for it.

use klamm_types::Timestamp;

use crate::batch::Batch;
use crate::check::{CheckRules, KeyRule, RecordDepth, check_timestamp};
use crate::compression::{Compression, Unpacked};
use crate::header::HEADER_SIZE;
use crate::record::RawRecord;
use crate::varint::{Cursor, Part, Source};

/// A record that caused its batch to be refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadRecord {
    /// The record's position in its batch.
    pub index: i32,
    pub fault: RecordFault,
}

/// Why a record is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordFault {
    Malformed,
    OffsetDelta,
    KeyMissing,
    Timestamp,
    LogAppendTime,
}

impl RecordFault {
    /// The record's error message in a Produce response.
    pub fn message(self) -> &'static str {
        match self {
            RecordFault::Malformed => "the record is malformed",
            RecordFault::OffsetDelta => "the record's offset delta is out of sequence",
            RecordFault::KeyMissing => "the record has no key and the topic is compacted",
            RecordFault::Timestamp => "the record's timestamp is outside what the topic accepts",
            RecordFault::LogAppendTime => "a producer must not set the log append time",
        }
    }
}

impl Batch {
    /// The first `count_max` records of a producer's batch that break `rules`. A malformed record ends the list,
    /// because the start of the next record is unknown.
    #[cold]
    pub fn bad_records(&self, rules: &CheckRules, count_max: usize) -> Vec<BadRecord> {
        let stored = &self.bytes[HEADER_SIZE..];
        match (rules.depth, self.header.attributes.compression()) {
            (RecordDepth::Header, _) | (_, Err(_)) => Vec::new(),
            (_, Ok(Compression::None)) => self.find_bad_records(&mut Cursor::new(stored, 0), rules, count_max),
            (RecordDepth::Records { decompressed_size_max }, Ok(codec)) => {
                Unpacked::open(codec, stored, decompressed_size_max)
                    .map(|mut records| self.find_bad_records(&mut records, rules, count_max))
                    .unwrap_or_default()
            }
        }
    }

    fn find_bad_records<S: Source>(&self, records: &mut S, rules: &CheckRules, count_max: usize) -> Vec<BadRecord> {
        // Reading through `Part` gives this pass its own copy of the parser. A second caller of the check's copy could
        // keep the compiler from inlining it.
        let size = records.remaining_max();
        let Ok(mut records) = Part::new(records, size) else {
            return Vec::new();
        };
        let mut found = Vec::new();
        for index in 0..self.header.records_count {
            let is_accepted = |delta| {
                let timestamp = self.header.base_timestamp.0.checked_add(delta);
                timestamp.is_some_and(|timestamp| check_timestamp(rules, index, Timestamp(timestamp)).is_ok())
            };
            let fault = match RawRecord::read(&mut records) {
                Err(_) => RecordFault::Malformed,
                Ok(record) if record.offset_delta != index => RecordFault::OffsetDelta,
                Ok(record) if rules.keys == KeyRule::Required && record.key.is_none() => RecordFault::KeyMissing,
                Ok(record) if !is_accepted(record.timestamp_delta) => RecordFault::Timestamp,
                Ok(_) => continue,
            };
            if found.len() == count_max {
                break;
            }
            found.push(BadRecord { index, fault });
            if fault == RecordFault::Malformed {
                break;
            }
        }
        found
    }
}
