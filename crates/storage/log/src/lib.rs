//! The log of one partition: segments of record batches on a disk, real or simulated.
//!
//! A [`Log`] appends, reads, recovers, truncates and deletes batches. It has one writer, starts no threads, reads no
//! clock, and waits for the disk only where its methods say so; long operations are returned as jobs. Its files have
//! Kafka's names and formats. Replication, the assignment of offsets and producer state are handled elsewhere.
//!
//! * [`Disk`], [`DiskFile`]: the interface to a file system, implemented by [`RealDisk`] and [`SimDisk`].
//! * [`Log::open`] with [`RecoveryHint`] returns a log and a [`Recovery`]: what was truncated, what is damaged.
//! * [`Log::append`], [`Log::start_flush`], [`Log::read`]: the frequent operations.
//! * [`Log::start_compaction`]: keeps the log of a compacted topic small.
//! * [`Log::start_scrub`], [`Log::start_rebuild`]: find damage, and replace the damaged segments.
//! * [`Journal`]: makes small batches of many logs durable with one write.
//! * [`Log::truncate_to`], [`Log::delete_old_segments`], [`Log::close_clean`]: the rare operations.
//! * [`Checkpoint`], [`PartitionMetadata`], [`UnflushedMark`]: the small files beside the logs.
//!
//! ```
//! use std::{path::Path, sync::Arc};
//! use klamm_log::{Log, LogConfig, Read, RecoveryHint, SimDisk};
//! use klamm_record::{BatchBuilder, BatchOptions};
//! use klamm_types::{LeaderEpoch, Offset, Timestamp};
//!
//! let disk = Arc::new(SimDisk::new());
//! let (mut log, recovery) = Log::open(disk, Path::new("/topic-0"), LogConfig::default(), RecoveryHint::default())?;
//! assert_eq!(recovery.log_end_offset, Offset(0));
//!
//! let mut builder = BatchBuilder::new(BatchOptions::default());
//! builder.append(Timestamp(1), None, Some(b"hello"), &[])?;
//! let batch = builder.build()?.assigned(Offset(0), LeaderEpoch(1));
//! log.append(&[batch.clone()], Timestamp(1))?;
//! log.flush()?;
//! assert_eq!(log.flushed_offset(), Offset(1));
//!
//! let Read::Ready(read) = log.read(Offset(0), 1 << 20, Offset(1))? else { unreachable!("it is in memory") };
//! assert_eq!(read.into_bytes(), batch.into_bytes());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod aborted;
mod cache;
mod compaction;
mod config;
mod copy;
mod damage;
mod deferred;
pub mod disk;
mod epochs;
mod error;
mod excerpt;
mod files;
mod flush;
mod index;
mod journal;
mod log;
mod names;
mod read;
mod recovery;
mod reopen;
mod restart;
mod resume;
mod retention;
mod salvage;
mod scan;
mod segment;
mod segment_list;
mod small_files;
mod snapshots;
mod suffix;
mod tail;
mod tiered;
mod timestamps;
mod truncate;

#[cfg(test)]
mod tests;

pub use aborted::AbortedLookup;
pub use cache::CacheDemand;
pub use compaction::{CompactedTo, CompactionJob, CompactionOutcome, Exchanged};
pub use config::{CompactionRules, LogConfig};
pub use copy::{CopyProgress, LogCopy, LogSnapshot};
pub use damage::{DamagedSegment, Finding, Hole, Inspection, Rebuild, RebuiltSegments, Severity};
pub use disk::{DirectoryEntry, Disk, DiskFile, EntryKind, OpenMode, PooledDisk, RealDisk, SimDisk, Space};
pub use error::{AppendError, ChangeError, Damage, DamageKind, DiskError, Failure, FlushError, OpenError, ReadError};
pub use excerpt::{Bookmark, Excerpt, SegmentPart};
pub use flush::{FlushJob, FlushedTo};
pub use journal::{
    Finished, GROUP_COMMIT_BYTES_MAX, GroupCommit, Journal, JournalContent, JournalRing, JournalStamp, JournalWrite,
    Journalled, Spare,
};
pub use log::{Appended, Log};
pub use read::{ColdRead, Read};
pub use recovery::{Rebuilt, Recovery, RecoveryHint, TornTail};
pub use resume::{ResumeError, ResumeJob, ResumeKind};
pub use retention::{RemoveJob, Retired};
pub use salvage::{SegmentFile, segment_files};
pub use segment_list::{FILE as SEGMENT_LIST_FILE, LogStartJob};
pub use small_files::{
    Checkpoint, CheckpointError, LOG_START, PartitionMetadata, PartitionMetadataError, RECOVERY_POINT, REPLICATION,
    UnflushedMark, with_checksum, without_checksum,
};
pub use snapshots::{ProducerSnapshot, ProducersBelow, Replay};
pub use suffix::Suffix;
pub use tail::{BatchBytes, ForClient};
pub use tiered::{FILE as TIERED_EPOCHS_FILE, Pressure, Uploaded};
pub use timestamps::{TimestampLookup, TimestampOffset};
