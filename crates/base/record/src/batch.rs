//! A single batch in reference-counted bytes, and buffers of consecutive ones, such as a fetch response or a segment
//! file.

use bytes::Bytes;
use klamm_types::{LeaderEpoch, Offset};

use crate::error::BatchError;
use crate::header::BatchHeader;

/// A complete batch. Its header is parsed, and its length field matches its size.
///
/// Cloning is cheap and copies no bytes. Use [`Batch::check`] to verify the checksum and the records.
#[derive(Clone, PartialEq, Eq)]
pub struct Batch {
    pub(crate) bytes: Bytes,
    pub(crate) header: BatchHeader,
}

impl Batch {
    /// Parses bytes that contain exactly one batch.
    ///
    /// # Errors
    /// See [`BatchHeader::parse`]. Also [`BatchError::Truncated`] and [`BatchError::TrailingBytes`] if the length field
    /// does not match the buffer.
    pub fn parse(mut bytes: Bytes) -> Result<Batch, BatchError> {
        let batch = Batch::split_off(&mut bytes)?;
        match bytes.len() {
            0 => Ok(batch),
            count => Err(BatchError::TrailingBytes { count }),
        }
    }

    /// Removes the batch at the start of `bytes`, unless there is an error.
    fn split_off(bytes: &mut Bytes) -> Result<Batch, BatchError> {
        let header = BatchHeader::parse(bytes)?;
        let (needed, available) = (header.size(), bytes.len());
        if available < needed {
            return Err(BatchError::Truncated { needed, available });
        }
        Ok(Batch {
            bytes: bytes.split_to(needed),
            header,
        })
    }

    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// The encoded batch, as stored on disk and sent over the network.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    pub fn base_offset(&self) -> Offset {
        self.header.base_offset
    }

    pub fn last_offset(&self) -> Offset {
        self.header.last_offset()
    }

    /// The offset of the next batch.
    pub fn next_offset(&self) -> Offset {
        self.header.next_offset()
    }

    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.header.partition_leader_epoch
    }

    /// The size of the batch in bytes, including its header. `max.message.bytes` limits this size.
    pub fn size(&self) -> usize {
        self.bytes.len()
    }

    pub fn records_count(&self) -> i32 {
        self.header.records_count
    }
}

impl std::fmt::Debug for Batch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Records are left out, because they would fill the log with payload.
        f.debug_struct("Batch")
            .field("header", &self.header)
            .field("size", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

/// Removes the first batch from `bytes`. `None` if `bytes` is empty.
///
/// # Errors
/// As for [`Batch::parse`]; `bytes` is then unchanged. [`BatchError::Truncated`] means that the last batch is
/// incomplete, which is normal at the end of a fetch response.
pub fn split_first(bytes: &mut Bytes) -> Result<Option<Batch>, BatchError> {
    if bytes.is_empty() {
        return Ok(None);
    }
    Batch::split_off(bytes).map(Some)
}

/// Iterates over the complete batches of a buffer. Stops after the first error.
#[derive(Clone, Debug)]
pub struct Batches {
    rest: Bytes,
    failed: bool,
}

impl Batches {
    pub fn new(bytes: Bytes) -> Batches {
        Batches {
            rest: bytes,
            failed: false,
        }
    }

    /// The remaining bytes. After an error they start with the batch that caused it.
    pub fn rest(&self) -> &Bytes {
        &self.rest
    }
}

impl Iterator for Batches {
    type Item = Result<Batch, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let step = split_first(&mut self.rest);
        self.failed = step.is_err();
        step.transpose()
    }
}
