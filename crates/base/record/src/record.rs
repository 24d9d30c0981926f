//! Records: reads them from a batch, and decompresses them if necessary.

use std::borrow::Cow;
use std::ops::Range;

use bytes::Bytes;
use klamm_types::{Offset, Timestamp};

use crate::batch::Batch;
use crate::compression::{Compression, decompress};
use crate::error::{BatchError, RecordError};
use crate::header::{HEADER_SIZE, TimestampType};
use crate::varint::{Cursor, Part, Source};

/// A key and value attached to a record. Keys may repeat, and the order is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// UTF-8 by convention. Brokers don't check it, so any bytes are accepted.
    pub key: Bytes,
    pub value: Option<Bytes>,
}

impl Header {
    pub fn new(key: impl Into<String>, value: impl Into<Bytes>) -> Header {
        Header {
            key: Bytes::from(key.into()),
            value: Some(value.into()),
        }
    }

    /// A header with a null value, which differs from an empty value.
    pub fn null(key: impl Into<String>) -> Header {
        Header {
            key: Bytes::from(key.into()),
            value: None,
        }
    }

    /// The key as text. Invalid UTF-8 is replaced.
    pub fn key_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.key)
    }
}

/// A record of a batch. Its fields are slices of the batch, or of the decompressed records, and keep those in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub offset: Offset,
    /// The producer's timestamp, or the leader's if the batch has LogAppendTime. -1 if there is none.
    pub timestamp: Timestamp,
    pub key: Option<Bytes>,
    /// `None` is a tombstone on compacted topics.
    pub value: Option<Bytes>,
    pub headers: Vec<Header>,
}

/// A record as ranges of its block, so that nothing is copied before it is needed. If the block is decompressed piece
/// by piece, its earlier bytes are already gone, and only lengths and deltas can be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RawRecord {
    /// The size without the length field.
    pub size: usize,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key: Option<Range<usize>>,
    pub value: Option<Range<usize>>,
    pub headers_count: usize,
    pub headers: Range<usize>,
    /// The position of the next record.
    pub end: usize,
}

impl RawRecord {
    /// Parses the record at `at`, including its headers.
    pub fn parse(block: &[u8], at: usize) -> Result<RawRecord, RecordError> {
        RawRecord::read(&mut Cursor::new(block, at))
    }

    /// Parses the next record without keeping its bytes, and advances `source` past it.
    pub fn read<S: Source>(source: &mut S) -> Result<RawRecord, RecordError> {
        let length = source.varint()?;
        let size = usize::try_from(length).map_err(|_| RecordError::BadLength(length))?;
        let mut body = Part::new(source, size)?;
        body.byte()?; // Attributes of records are unused so far.
        let timestamp_delta = body.varlong()?;
        let offset_delta = body.varint()?;
        let key = nullable(&mut body)?;
        let value = nullable(&mut body)?;
        let count = body.varint()?;
        let headers_count = usize::try_from(count).map_err(|_| RecordError::BadHeaderCount(count))?;
        // A header has at least two bytes, which limits the loop here and the allocation later.
        if headers_count > body.remaining_max() / 2 {
            return Err(RecordError::BadHeaderCount(count));
        }
        let headers_start = body.position();
        for _ in 0..headers_count {
            header(&mut body)?;
        }
        if body.remaining_max() > 0 {
            return Err(RecordError::BadLength(length));
        }
        let end = source.position();
        Ok(RawRecord {
            size,
            timestamp_delta,
            offset_delta,
            key,
            value,
            headers_count,
            headers: headers_start..end,
            end,
        })
    }

    /// The headers as slices of `block`, which must be the block that this record was parsed from.
    pub fn headers(&self, block: &Bytes) -> Result<Vec<Header>, RecordError> {
        let mut cursor = Cursor::new(&block[..self.headers.end], self.headers.start);
        let mut headers = Vec::with_capacity(self.headers_count);
        for _ in 0..self.headers_count {
            let (key, value) = header(&mut cursor)?;
            headers.push(Header {
                key: block.slice(key),
                value: value.map(|range| block.slice(range)),
            });
        }
        Ok(headers)
    }
}

fn nullable<S: Source>(source: &mut S) -> Result<Option<Range<usize>>, RecordError> {
    match source.varint()? {
        -1 => Ok(None),
        length => {
            let length = usize::try_from(length).map_err(|_| RecordError::BadLength(length))?;
            source.take(length).map(Some)
        }
    }
}

pub(crate) fn header<S: Source>(source: &mut S) -> Result<(Range<usize>, Option<Range<usize>>), RecordError> {
    let key = nullable(source)?.ok_or(RecordError::NullHeaderKey)?;
    Ok((key, nullable(source)?))
}

impl Batch {
    /// The records in offset order. Compressed records are decompressed all at once.
    ///
    /// `decompressed_size_max` limits their decompressed size in bytes; see
    /// [`DECOMPRESSED_SIZE_MAX`](crate::DECOMPRESSED_SIZE_MAX).
    ///
    /// # Errors
    /// The codec is unknown, or the data is corrupt or too large. Malformed records are reported by the iterator.
    pub fn records(&self, decompressed_size_max: usize) -> Result<Records, BatchError> {
        Ok(Records {
            block: self.block(decompressed_size_max)?,
            at: 0,
            index: 0,
            count: self.header.records_count,
            base_offset: self.header.base_offset,
            base_timestamp: self.header.base_timestamp,
            append_time: match self.header.attributes.timestamp_type() {
                TimestampType::CreateTime => None,
                TimestampType::LogAppendTime => Some(self.header.max_timestamp),
            },
        })
    }

    /// The decompressed records as bytes.
    pub(crate) fn block(&self, size_max: usize) -> Result<Bytes, BatchError> {
        let stored = self.bytes.slice(HEADER_SIZE..);
        match self.header.attributes.compression()? {
            Compression::None => Ok(stored),
            codec => decompress(codec, &stored, size_max)
                .map(Bytes::from)
                .map_err(BatchError::Decompress),
        }
    }
}

/// Iterates over the records of a batch. Stops after the first error.
#[derive(Clone, Debug)]
pub struct Records {
    block: Bytes,
    at: usize,
    index: i32,
    count: i32,
    base_offset: Offset,
    base_timestamp: Timestamp,
    append_time: Option<Timestamp>,
}

impl Records {
    fn read(&mut self) -> Result<Record, BatchError> {
        let index = self.index;
        let malformed = |cause: RecordError| BatchError::BadRecord { index, cause };
        let raw = RawRecord::parse(&self.block, self.at).map_err(malformed)?;
        let created = self.base_timestamp.0.checked_add(raw.timestamp_delta).map(Timestamp);
        let record = Record {
            offset: Offset(self.base_offset.0.saturating_add(i64::from(raw.offset_delta))),
            timestamp: self.append_time.or(created).ok_or(BatchError::BadTimestamp { index })?,
            headers: raw.headers(&self.block).map_err(malformed)?,
            key: raw.key.map(|range| self.block.slice(range)),
            value: raw.value.map(|range| self.block.slice(range)),
        };
        self.at = raw.end;
        self.index += 1;
        Ok(record)
    }
}

impl Records {
    /// The size of all records of the batch, decompressed.
    pub fn size(&self) -> usize {
        self.block.len()
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index >= self.count {
            return None;
        }
        let step = self.read();
        if step.is_err() {
            self.count = self.index;
        }
        Some(step)
    }
}
