//! Kafka's record batches, format 2: parse, check, build, rewrite and (de)compress.
//!
//! Producers send batches, leaders append them, followers copy them and consumers read them, all as the same bytes.
//! This crate therefore returns batches as reference-counted [`bytes::Bytes`] and encodes them again only on request.
//! It does no I/O, keeps no state, and does not depend on requests or files.
//!
//! * [`BatchHeader`]: the 61-byte header as plain values.
//! * [`Batch`]: a complete batch. [`Batches`] iterates over a buffer of them. [`CheckRules`] say what to check.
//! * [`BatchBuilder`]: builds a batch from records. [`Record`]: a record of a batch.
//! * [`EndTxnMarker`]: the control batches that end transactions.
//! * [`Compression`]: the four codecs. Decompression always has a size limit.
//!
//! ```
//! use klamm_record::{Batch, BatchBuilder, BatchOptions, CheckRules, DECOMPRESSED_SIZE_MAX};
//! use klamm_types::{LeaderEpoch, Offset, Timestamp};
//!
//! let mut builder = BatchBuilder::new(BatchOptions::default());
//! builder.append(Timestamp(1_700_000_000_000), Some(b"k"), Some(b"v"), &[])?;
//! let batch = builder.build()?;
//!
//! let received = Batch::parse(batch.bytes().clone())?;
//! received.check(&CheckRules::produced())?;
//! let stored = received.assigned(Offset(41), LeaderEpoch(3));
//! assert_eq!(stored.next_offset(), Offset(42));
//! let record = stored.records(DECOMPRESSED_SIZE_MAX)?.next().expect("one record")?;
//! assert_eq!(record.value.as_deref(), Some(&b"v"[..]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod bad_records;
mod batch;
mod builder;
mod check;
mod compact;
mod compression;
mod control;
mod error;
mod fetched;
mod header;
mod inspect;
mod open;
mod record;
mod rewrite;
mod varint;

pub use bad_records::{BadRecord, RecordFault};
pub use batch::{Batch, Batches, split_first};
pub use builder::{BatchBuilder, BatchOptions, record_size};
pub use check::{CheckRules, Checked, KeyRule, OriginRule, RecordDepth, TimestampBounds, crc32c};
pub use compact::{Candidate, Compacted, Verdict};
pub use compression::{Compression, CompressionLevel, compress, decompress};
pub use control::{AbortedTransaction, EndTxnMarker, MarkerBatch, TxnResult};
pub use error::{BatchError, BuildError, CodecFailure, DecompressError, RecordError};
pub use fetched::{UnreadableBatch, split_fetched};
pub use header::{Attributes, BatchHeader, HEADER_SIZE, LOG_OVERHEAD, TimestampType};
pub use inspect::{RecordBlock, RecordView};
pub use open::OpenBatch;
pub use record::{Header, Record, Records};
pub use rewrite::{ProducerStamp, check_and_recompress, recompress};

/// The default limit for the decompressed records of a batch: 100 MiB.
///
/// Kafka limits requests to the same size, so no valid batch is refused.
pub const DECOMPRESSED_SIZE_MAX: usize = 100 * 1024 * 1024;
