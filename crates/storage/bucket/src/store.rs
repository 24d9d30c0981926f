//! What a bucket needs from S3, a folder or memory. Retries, limits and counts are the bucket's job.

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;

use crate::Cause;

/// A listed object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Object {
    /// Relative to the bucket's URL.
    pub key: String,
    pub size: u64,
    /// By the store's clock, in milliseconds since 1970.
    pub modified_ms: i64,
}

/// The part of an object to read.
#[derive(Clone, Debug)]
pub(crate) enum Extent {
    Whole {
        bytes_max: u64,
    },
    /// Consecutive ranges, none of them empty. Each gets a buffer of its own.
    Pieces(Vec<Range<u64>>),
}

impl Extent {
    /// The range to request; `None` for the whole object.
    pub(crate) fn span(&self) -> Option<Range<u64>> {
        match self {
            Extent::Whole { .. } => None,
            Extent::Pieces(pieces) => Some(pieces.first()?.start..pieces.last()?.end),
        }
    }

    /// The pieces to read from an object of this size.
    pub(crate) fn within(&self, size: u64) -> Result<Vec<Range<u64>>, Cause> {
        match self {
            Extent::Whole { bytes_max } if size > *bytes_max => Err(Cause::TooLarge { limit: *bytes_max }),
            Extent::Whole { .. } => Ok(std::iter::once(0..size).collect()),
            Extent::Pieces(pieces) if pieces.iter().any(|piece| piece.end > size) => Err(Cause::Short),
            Extent::Pieces(pieces) => Ok(pieces.clone()),
        }
    }
}

/// Keys are valid, and a folder is empty or ends with a slash. Every method must end within its deadline.
#[async_trait]
pub(crate) trait Store: Send + Sync {
    /// Must return only when the object is durable. Readers must never see a part of it.
    async fn put(&self, key: &str, parts: &[Bytes]) -> Result<(), Cause>;

    /// Must return every piece of the extent in full.
    async fn get(&self, key: &str, extent: &Extent) -> Result<Vec<Bytes>, Cause>;

    /// The first `count` objects anywhere below the folder that come after the key `after`.
    async fn list(&self, folder: &str, after: Option<&str>, count: usize) -> Result<Vec<Object>, Cause>;

    /// The names of the folder's direct subfolders.
    async fn folders(&self, folder: &str) -> Result<Vec<String>, Cause>;

    /// May return [`Cause::NotFound`] for a missing object.
    async fn delete(&self, key: &str) -> Result<(), Cause>;
}

/// The time that a request may take apart from its transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeout(pub(crate) Duration);

impl Timeout {
    /// Runs a request that transfers so many bytes. Each MiB adds a second.
    pub(crate) async fn limit<T>(self, bytes: u64, work: impl Future<Output = Result<T, Cause>>) -> Result<T, Cause> {
        let allowed = self.0 + Duration::from_secs(bytes >> 20);
        let outcome = tokio::time::timeout(allowed, work).await;
        outcome.unwrap_or(Err(Cause::TimedOut(allowed)))
    }
}

pub(crate) fn total_length(pieces: &[Range<u64>]) -> u64 {
    pieces.iter().map(|piece| piece.end - piece.start).sum()
}

pub(crate) fn total_bytes(parts: &[Bytes]) -> u64 {
    parts.iter().map(|part| part.len() as u64).sum()
}
