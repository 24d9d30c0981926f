//! openraft's log on sled. Appended entries can be read at once, and are acknowledged when the writer has synced them.
//!
//! Three words have different meanings here: *accepted* (in `View`, readable), *written* (in sled), *flushed*
//! (acknowledged). Reads are served from the bounded tail in memory, or from sled on a blocking thread.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use futures_util::{Stream, stream};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{mpsc, oneshot};

use super::database::{Batch, Database};
use super::rows::REMOVE_ENTRIES_MAX;
use super::sweeper::Sweeper;
use super::sync_time::SyncTime;
use super::view::View;
use super::writer::{self, Change, Disk, Done, GROUP_BYTES_MAX};
use super::{codec, rows};
use crate::raft::{Entry, LogId, Types, Vote, convert};
use crate::system::blocking;

pub(super) const VOTE: &str = "vote";
pub(super) const COMMITTED: &str = "committed";
pub(super) const PURGED: &str = "purged";

/// The most bytes of entries that one read for replication returns. A single larger entry is returned alone.
const READ_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The same for one append to a follower. It is smaller, so that less has to be sent again when a slow link breaks.
const APPEND_BYTES_MAX: usize = 256 * 1024;

/// What the store held when it was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    pub vote: Option<Vote>,
    pub committed: Option<LogId>,
    pub purged: Option<LogId>,
    /// The last entry's id, or the purged one if the log is empty.
    pub last: Option<LogId>,
    /// The first entry's index; the next index if the log is empty.
    pub first_index: u64,
}

impl Recovered {
    pub fn next_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }
}

/// A handle to the store, which is also its own reader. All clones see the same log.
#[derive(Clone)]
pub struct LogStore {
    db: Database,
    view: Arc<Mutex<View>>,
    changes: mpsc::Sender<Change>,
    sweeper: Sweeper,
    pub sync_time: SyncTime,
}

impl LogStore {
    pub fn start(disk: Disk, recovered: Recovered) -> io::Result<LogStore> {
        let db = disk.db.clone();
        let sync_time = disk.sync_time.clone();
        let sweeper = disk.sweeper.clone();
        if let Some(purged) = recovered.purged {
            sweeper.release(purged);
        }
        let written = Arc::new(AtomicU64::new(recovered.next_index()));
        let changes = writer::start(disk, written.clone())?;
        Ok(LogStore {
            db,
            view: Arc::new(Mutex::new(View::new(recovered, written))),
            changes,
            sweeper,
            sync_time,
        })
    }

    /// Whether the store has a vote or an entry. If so, it belongs to a quorum that was founded.
    pub fn is_initialized(&self) -> bool {
        let view = self.view.lock();
        view.vote.is_some() || view.last.is_some()
    }

    /// The store's vote, and the id of its last entry.
    pub fn ends(&self) -> (Option<Vote>, Option<LogId>) {
        let view = self.view.lock();
        (view.vote, view.last)
    }

    pub fn committed(&self) -> Option<LogId> {
        self.view.lock().committed
    }

    /// Makes all earlier changes durable.
    pub async fn sync(&self) -> io::Result<()> {
        self.change_and_wait(Batch::default(), 0..0, None).await
    }

    async fn change(&self, change: Change) -> io::Result<()> {
        self.changes
            .send(change)
            .await
            .map_err(|_| io::Error::other("the quorum's store is closed"))
    }

    async fn change_and_wait(&self, batch: Batch, removed: Range<u64>, next_index: Option<u64>) -> io::Result<()> {
        let (reply, answer) = oneshot::channel();
        self.change(Change {
            batch,
            removed,
            done: Done::Reply(reply),
            next_index,
        })
        .await?;
        answer
            .await
            .map_err(|_| io::Error::other("the quorum's store closed before it responded"))?
    }

    /// Removes the entries in `range` in batches, from the end backward, so that a crash in between leaves no gap.
    async fn remove(&self, mut range: Range<u64>) -> io::Result<()> {
        while !range.is_empty() {
            let start = range.start.max(range.end.saturating_sub(REMOVE_ENTRIES_MAX));
            self.change_and_wait(Batch::default(), start..range.end, Some(start))
                .await?;
            range.end = start;
        }
        Ok(())
    }

    /// The number of rows in the log, including the rows of purged entries.
    #[cfg(test)]
    pub(super) fn row_count(&self) -> usize {
        self.db.range(codec::log_keys()).count()
    }

    /// Reads entries in `range`, at most `bytes_max` bytes but at least one entry.
    async fn read(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let (on_disk, tail) = self.view.lock().split(range);
        let mut entries = Vec::new();
        let mut bytes = 0;
        if !on_disk.is_empty() {
            let db = self.db.clone();
            let wanted = on_disk.end - on_disk.start;
            (entries, bytes) = blocking(move || rows::read(&db, on_disk, bytes_max).map_err(io::Error::other)).await?;
            if (entries.len() as u64) < wanted {
                return Ok(entries);
            }
        }
        for (entry, size) in tail {
            if !entries.is_empty() && bytes + size > bytes_max {
                break;
            }
            bytes += size;
            entries.push(Entry::clone(&entry));
        }
        Ok(entries)
    }
}

fn to_range(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index.saturating_add(1),
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(to_range(&range), usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start..end, APPEND_BYTES_MAX).await
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let store = self.clone();
        let state = (store, to_range(&range), Vec::new().into_iter());
        Box::pin(stream::try_unfold(state, |(store, mut rest, mut ready)| async move {
            loop {
                if let Some(entry) = ready.next() {
                    return Ok(Some((entry, (store, rest, ready))));
                }
                let entries: Vec<Entry> = store.read(rest.clone(), READ_BYTES_MAX).await?;
                let Some(last) = entries.last() else { return Ok(None) };
                rest.start = last.log_id.index + 1;
                ready = entries.into_iter();
            }
        }))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.view.lock().vote)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<Types>, io::Error> {
        let view = self.view.lock();
        Ok(LogState {
            last_purged_log_id: view.purged,
            last_log_id: view.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let mut batch = Batch::default();
        let body = convert::vote_to_wire(vote).encode_to_vec();
        batch.insert(codec::state_key(VOTE), codec::seal(&body));
        self.change_and_wait(batch, 0..0, None).await?;
        self.view.lock().vote = Some(*vote);
        Ok(())
    }

    /// Not awaited: if the pointer is lost, a restarted node only applies less until it hears from the leader.
    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.view.lock().committed = committed;
        let mut batch = Batch::default();
        match committed {
            None => batch.remove(codec::state_key(COMMITTED)),
            Some(id) => batch.insert(codec::state_key(COMMITTED), rows::seal_log_id(&id)),
        }
        self.change(Change {
            batch,
            removed: 0..0,
            done: Done::Lazy,
            next_index: None,
        })
        .await
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.committed())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let (mut batch, mut parts) = (Batch::default(), Vec::new());
        let mut accepted = Vec::new();
        for entry in entries {
            if batch.size() >= GROUP_BYTES_MAX {
                parts.push((std::mem::take(&mut batch), entry.log_id.index));
            }
            let rows = codec::entry_rows(&entry).map_err(io::Error::other)?;
            let size = rows.iter().map(|(_, bytes)| bytes.len()).sum();
            for (key, bytes) in rows {
                batch.insert(key, bytes);
            }
            accepted.push((Arc::new(entry), size));
        }
        let next_index = self.view.lock().accept(accepted)?;
        for (batch, next_index) in parts {
            self.change(Change {
                batch,
                removed: 0..0,
                done: Done::Part,
                next_index: Some(next_index),
            })
            .await?;
        }
        self.change(Change {
            batch,
            removed: 0..0,
            done: Done::Raft(callback),
            next_index: Some(next_index),
        })
        .await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let removed = self.view.lock().truncate_after(last_log_id);
        if removed.is_empty() {
            return Ok(());
        }
        #[cfg(test)]
        crate::test_simulation::truncating(removed.end - removed.start);
        #[cfg(test)]
        if crate::test_simulation::is_planted(crate::test_simulation::Planted::TruncateFromStart) {
            self.remove(removed.start..removed.start + 1).await?;
        }
        self.remove(removed).await
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.view.lock().purge(log_id);
        let mut batch = Batch::default();
        batch.insert(codec::state_key(PURGED), rows::seal_log_id(&log_id));
        self.change_and_wait(batch, 0..0, None).await?;
        self.sweeper.release(log_id);
        Ok(())
    }
}
