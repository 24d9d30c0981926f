//! Reads a replica's records for consumers, share groups and followers.
//!
//! Every read begins at a [`Reader`], on the thread that owns the replica, and never waits for a segment there. If the
//! records are not in memory, the caller gets a [`ColdRead`] to run on a thread that may wait. `Reader::batches` is
//! the only place that asks the log for batches. Below the local start, a client's read becomes a [`TieredRead`].

mod failure;
mod fetch;
mod search;
mod share;
#[cfg(test)]
mod tests;
mod tier;

use klamm_log::{AbortedLookup, BatchBytes, Log};
use klamm_record::AbortedTransaction;
use klamm_replication::effect::Push;
use klamm_replication::{Isolation, Replica};
use klamm_types::Offset;

pub use failure::ReadFailure;
pub use fetch::{ColdFetch, Consumer, FetchPartition, FetchRead, Fetched, FetchedData, TierProgress, TieredFetch};
pub use search::{Search, SearchTarget, Searched, TieredSearch};
pub use share::{Fitting, ShareBatches, ShareQuery, ShareRead, Sizes};
pub use tier::TieredRead;

/// A replica and its log. The replica decides how far a client may read, and the log has the bytes.
#[derive(Clone, Copy)]
pub struct Reader<'a> {
    replica: &'a Replica,
    log: &'a Log,
}

/// A read that has begun.
#[derive(Debug)]
pub enum Read {
    Ready(Records),
    Cold(ColdRead),
}

/// A read that waits for the disk. It does not borrow the log, which may change meanwhile.
#[derive(Debug)]
pub struct ColdRead {
    read: klamm_log::ColdRead,
    aborted: Aborted,
}

/// Whole batches, as the log stores them.
#[derive(Debug)]
pub struct Records {
    pub batches: BatchBytes,
    aborted: Aborted,
}

/// The aborted transactions that overlap a read. Only `read_committed` wants them.
#[derive(Debug)]
enum Aborted {
    Unwanted,
    /// The lookup reads files, so it runs only once the batches are known to be needed.
    Lookup(AbortedLookup),
    Listed(Vec<AbortedTransaction>),
}

/// The bytes that are left in a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Budget {
    bytes: usize,
    /// The first batch of a response is returned whatever its size, so that a consumer always advances.
    is_untouched: bool,
}

impl<'a> Reader<'a> {
    pub fn new(replica: &'a Replica, log: &'a Log) -> Self {
        Reader { replica, log }
    }

    /// Reads the batches that a leader pushes to a follower, including uncommitted batches and placeholders.
    ///
    /// # Errors
    /// [`ReadFailure::for_push`] converts the failure for the core.
    pub fn push(self, push: &Push) -> Result<Read, ReadFailure> {
        let bytes_max = usize::try_from(push.bytes_max).unwrap_or(usize::MAX);
        Ok(
            match self.batches(push.from, bytes_max, push.up_to, Aborted::Unwanted)? {
                // The follower must not pass a tombstone that expires during the read.
                Read::Cold(ColdRead { read, aborted }) => Read::Cold(ColdRead {
                    read: read.failing_if_changed(),
                    aborted,
                }),
                Read::Ready(records) => Read::Ready(records),
            },
        )
    }

    /// Reads the records that a client with this isolation level may see.
    fn visible(self, from: Offset, bytes_max: usize, isolation: Isolation) -> Result<Read, ReadFailure> {
        let aborted = match isolation {
            Isolation::ReadCommitted => Aborted::Lookup(self.log.aborted(from)),
            Isolation::ReadUncommitted => Aborted::Unwanted,
        };
        self.batches(from, bytes_max, self.replica.fetch_bound(isolation), aborted)
    }

    fn batches(self, from: Offset, bytes_max: usize, up_to: Offset, aborted: Aborted) -> Result<Read, ReadFailure> {
        Ok(match self.log.read(from, bytes_max, up_to)? {
            klamm_log::Read::Ready(batches) => Read::Ready(Records { batches, aborted }),
            klamm_log::Read::Cold(read) => Read::Cold(ColdRead { read, aborted }),
        })
    }
}

impl Read {
    /// Finishes the read on this thread, which waits for the disk if necessary.
    ///
    /// # Errors
    /// As [`ColdRead::run`].
    pub fn wait(self) -> Result<Records, ReadFailure> {
        match self {
            Read::Ready(records) => Ok(records),
            Read::Cold(read) => read.run(),
        }
    }
}

impl ColdRead {
    /// Reads, and waits for the disk.
    ///
    /// # Errors
    /// The log is damaged or has changed, or the disk failed.
    pub fn run(self) -> Result<Records, ReadFailure> {
        Ok(Records {
            batches: self.read.run()?,
            aborted: self.aborted,
        })
    }
}

impl Aborted {
    /// The transactions for batches that end at `end`.
    fn below(self, end: Offset) -> Result<Vec<AbortedTransaction>, ReadFailure> {
        Ok(match self {
            Aborted::Unwanted => Vec::new(),
            Aborted::Lookup(lookup) => lookup.run(end)?,
            Aborted::Listed(transactions) => transactions,
        })
    }
}

impl Budget {
    /// The budget of an empty response.
    pub fn new(bytes: usize) -> Budget {
        Budget {
            bytes,
            is_untouched: true,
        }
    }

    pub fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        self.is_untouched &= bytes == 0;
    }

    /// Lowers the bytes that are left.
    pub fn limit(&mut self, bytes_max: usize) {
        self.bytes = self.bytes.min(bytes_max);
    }

    /// Whether the response has no records yet.
    pub fn is_untouched(self) -> bool {
        self.is_untouched
    }

    pub fn is_used_up(self) -> bool {
        self.bytes == 0 && !self.is_untouched
    }

    fn admits(self, bytes: usize) -> bool {
        self.is_untouched || bytes <= self.bytes
    }
}
