//! The errors of the log's operations, and what each means for the log.

use std::io;
use std::path::{Path, PathBuf};

use klamm_record::BatchError;
use klamm_types::{LeaderEpoch, Offset};

/// A disk operation failed: which one, on which path, and the system's error.
#[derive(Debug, thiserror::Error)]
#[error("{act} {path}")]
pub struct DiskError {
    /// The operation, such as "writing" or "syncing".
    pub act: &'static str,
    pub path: PathBuf,
    #[source]
    pub source: io::Error,
}

impl DiskError {
    /// The disk or the quota is full: nothing is broken, and a later attempt may succeed.
    pub fn is_full(&self) -> bool {
        matches!(
            self.source.kind(),
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
        )
    }

    /// A file could not be opened for lack of descriptors or memory: nothing is broken.
    pub fn is_shortage(&self) -> bool {
        crate::disk::is_shortage(&self.source)
    }

    /// Returns a function that adds the operation and the path to an I/O error.
    pub fn at(act: &'static str, path: &Path) -> impl FnOnce(io::Error) -> DiskError {
        move |source| DiskError {
            act,
            path: path.to_owned(),
            source,
        }
    }
}

/// Why a log could not be opened. Damage is not such a reason; see [`Recovery`](crate::Recovery).
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("opening the log")]
    Disk(#[from] DiskError),
}

/// Bytes in the log that differ from what was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log is damaged at offset {offset}, in segment {segment} at byte {position}")]
pub struct Damage {
    /// The first offset that may be damaged. Everything below is intact.
    pub offset: Offset,
    /// The base offset of the segment.
    pub segment: Offset,
    /// The position in the segment's file.
    pub position: u64,
    #[source]
    pub kind: DamageKind,
}

/// How a log is damaged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DamageKind {
    #[error("a batch is invalid")]
    Batch(#[source] BatchError),
    #[error("a batch header states {size} bytes, more than a batch may have")]
    TooLarge { size: usize },
    #[error("expected offset {expected}, found {found}")]
    Gap { expected: Offset, found: Offset },
    #[error("the leader epoch decreases from {last} to {found}")]
    FallingEpoch { last: LeaderEpoch, found: LeaderEpoch },
    #[error("a batch has the leader epoch {found} instead of {expected}")]
    WrongEpoch { expected: LeaderEpoch, found: LeaderEpoch },
    #[error("the batch waits for a repair")]
    Hole,
    #[error("a file is missing")]
    Missing,
    #[error("the disk cannot read a file")]
    Unreadable,
    #[error("the file has {found} bytes instead of {expected}")]
    Resized { expected: u64, found: u64 },
    #[error("the index of aborted transactions fails its checksum")]
    AbortIndex,
    #[error("the log ends below its recovery point {recovery_point}")]
    EndsBelowRecoveryPoint { recovery_point: Offset },
}

/// Why nothing more can be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// A write failed and may be incomplete. [`Log::truncate_to`](crate::Log::truncate_to) repairs the log.
    #[error("a write failed and may be incomplete")]
    Write,
    /// A flush failed. What the disk holds is unknown, because reading it back returns only what is in memory. The log
    /// is repaired only by opening it again, which writes everything above the recovery point once more.
    #[error("a flush failed")]
    Flush,
    /// Recovery found damage. Truncation to its offset or below repairs the log.
    #[error("the log is damaged")]
    Damaged,
}

/// Why an append failed. Except after [`AppendError::Write`], none of the batches is in the log.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    #[error("appending to a log that has failed")]
    Failed(#[source] Failure),
    #[error("the log ends at offset {expected}, but the batch begins at {found}")]
    NotContiguous { expected: Offset, found: Offset },
    #[error("the log is in leader epoch {last}, but the batch has epoch {found}")]
    FallingEpoch { last: LeaderEpoch, found: LeaderEpoch },
    #[error("the batch has {size} bytes, but at most {max} are allowed")]
    TooLarge { size: usize, max: usize },
    /// The log has failed. It may hold some of the batches, and the file may hold a part of others after the log end.
    #[error("writing batches")]
    Write(#[source] DiskError),
    /// Nothing was written, and the log is unchanged. The usual cause is a full disk.
    #[error("preparing to write batches")]
    Prepare(#[source] DiskError),
}

impl AppendError {
    /// The disk is full.
    pub fn is_full(&self) -> bool {
        matches!(self, AppendError::Write(cause) | AppendError::Prepare(cause) if cause.is_full())
    }
}

/// A flush failed: nothing above the flushed offset may be acknowledged. Except after a shortage, the log has failed.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    #[error("flushing the log")]
    Disk(#[from] DiskError),
    #[error("flushing a log that has failed")]
    Failed(#[source] Failure),
}

/// Why a read failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("offset {offset} is outside the log, which holds {start} to {end} (exclusive)")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
    /// The log has marked the segment as suspect, and its owner must start a repair.
    #[error("reading a damaged batch")]
    Corrupt(#[source] Damage),
    /// The log was truncated or compacted, or the segment deleted, during the read. Read again.
    #[error("the log changed during the read")]
    Changed,
    #[error("reading the log")]
    Disk(#[from] DiskError),
}

/// Why a log could not be truncated, deleted from or closed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeError {
    #[error("changing the log")]
    Disk(#[from] DiskError),
    #[error("offset {offset} is outside the log, which holds {start} to {end}")]
    OutOfRange { offset: Offset, start: Offset, end: Offset },
    #[error("changing a log that has failed")]
    Failed(#[source] Failure),
}
