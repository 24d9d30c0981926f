//! Removes the rows of purged entries, one batch with each sync.
//!
//! Raft sends no heartbeats while it waits for a purge. If a purge waited for all of its batches, a leader with a slow
//! disk would be deposed.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::codec;
use super::database::{Batch, Database};
use super::rows::{self, REMOVE_ENTRIES_MAX};
use crate::raft::LogId;

/// The index below which rows remain to be removed, or 0. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct Sweeper(Arc<AtomicU64>);

impl Sweeper {
    /// The pointer to `purged` MUST be on disk, or a crash could leave a gap in the log.
    pub fn release(&self, purged: LogId) {
        self.0.store(purged.index + 1, Ordering::Release);
    }

    /// Removes the oldest batch of released entries. The caller syncs.
    pub fn sweep(&self, db: &Database) -> io::Result<()> {
        let end = self.0.load(Ordering::Acquire);
        if end == 0 {
            return Ok(());
        }
        let Some(row) = db.range(codec::log_key(0, 0)..codec::log_key(end, 0)).next() else {
            // If another purge has raised the index meanwhile, that index stays.
            let _ = self.0.compare_exchange(end, 0, Ordering::AcqRel, Ordering::Acquire);
            return Ok(());
        };
        let (first, _) = codec::parse_log_key(&row?.0).map_err(io::Error::other)?;
        rows::remove(db, first..end.min(first + REMOVE_ENTRIES_MAX), Batch::default())
    }
}
