//! The store's only writing thread. It takes queued changes in order and applies each to sled. Then it flushes and
//! syncs once for all of them before any is answered (group commit).
//!
//! After a failed write nothing more is written, because it is unknown what a failed sync has left on the disk.
//!
//! The writer counts the synced changes. The number is in the database and, once it is durable there, also in a small
//! file beside it, the mark. A database that was cut short, or replaced by an older one, opens without an error. But
//! its number is then lower than the one in the file, which shows that it has lost acknowledged changes.
//!
//! The file is not synced with every change. It guards against damage to the database, and a loss of power removes
//! synced data from neither. After such a loss the file may be behind the database, but never ahead.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_os::segment_barrier::SegmentBarrier;
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::database::{self, Batch, Database, from_sled};
use super::sweeper::Sweeper;
use super::sync_time::SyncTime;
use super::{codec, rows};
use crate::raft::{StoreId, Types};
use crate::system::sync_folder;

/// How many changes may wait for the writer. Further callers wait until there is room.
const QUEUE_MAX: usize = 256;
/// The most changes that share one sync.
const GROUP_MAX: usize = 64;
/// Bytes after which a group takes no further change, so that no change waits long for the later ones of its group.
pub const GROUP_BYTES_MAX: usize = 128 * 1024;

/// One change to the store, applied completely or not at all.
pub struct Change {
    pub batch: Batch,
    /// Entries to remove. The writer looks up their rows, because entries that were appended just before may not be in
    /// the database until then.
    pub removed: Range<u64>,
    pub done: Done,
    /// The log's next index on disk after this change, if the change affects it.
    pub next_index: Option<u64>,
}

/// Where the result of a change is reported once it is on disk.
pub enum Done {
    /// Nobody waits, so the change may reach the disk with a later one.
    Lazy,
    /// Nobody waits, but the change is synced before the next one: it is a part of a long append.
    Part,
    Reply(oneshot::Sender<io::Result<()>>),
    Raft(IOFlushed<Types>),
}

impl Done {
    fn tell(self, result: io::Result<()>) {
        match self {
            Done::Lazy | Done::Part => {}
            // A caller that has gone away needs no answer.
            Done::Reply(reply) => drop(reply.send(result)),
            Done::Raft(flushed) => flushed.io_completed(result),
        }
    }
}

/// The database, the handle that syncs it (sled's own flush is not durable), and the mark of what was acknowledged.
pub struct Disk {
    pub db: Database,
    /// `None` in the model, which has no files.
    files: Option<Files>,
    pub sync_time: SyncTime,
    pub sweeper: Sweeper,
}

struct Files {
    data: File,
    barrier: SegmentBarrier,
    mark: Mark,
}

impl Disk {
    /// `folder` is the one in which `db` was opened. Files that sled created there while it opened, and their names,
    /// are durable when this returns. Sled creates none later.
    pub fn new(db: sled::Db, folder: &Path, mark: Mark) -> io::Result<Disk> {
        for file in database::files(folder)? {
            File::open(file)?.sync_all()?;
        }
        sync_folder(folder)?;
        let data = File::open(folder.join(database::FILE))?;
        let barrier = SegmentBarrier::new(&data, database::SEGMENT_BYTES as u64)?;
        Ok(Disk {
            db: Database::Sled(db),
            files: Some(Files { data, barrier, mark }),
            sync_time: SyncTime::default(),
            sweeper: Sweeper::default(),
        })
    }

    #[cfg(test)]
    pub fn simulated(model: super::test_model::Model) -> Disk {
        Disk {
            db: Database::Model(model),
            files: None,
            sync_time: SyncTime::default(),
            sweeper: Sweeper::default(),
        }
    }

    /// Makes everything written so far durable, and records that in the mark.
    pub fn sync(&self) -> io::Result<()> {
        let Some(Files { data, barrier, mark }) = &self.files else {
            return self.db.flush();
        };
        let change = mark.next();
        barrier.commit(|| {
            self.db.apply(change.row())?;
            self.db.flush()?;
            klamm_os::slow_disk::wait();
            data.sync_data()
        })?;
        mark.acknowledge(change)
    }
}

/// Starts the thread. It ends when the last sender is dropped, and then closes the database. `next_index` is updated to
/// the log's next index on disk.
pub fn start(disk: Disk, next_index: Arc<AtomicU64>) -> io::Result<mpsc::Sender<Change>> {
    let (sender, receiver) = mpsc::channel(QUEUE_MAX);
    #[cfg(test)]
    if crate::test_simulation::is_running() {
        tokio::spawn(run_simulated(disk, receiver, next_index));
        return Ok(sender);
    }
    let thread = std::thread::Builder::new().name("quorum-store".into());
    thread.spawn(move || run(&disk, receiver, &next_index))?;
    Ok(sender)
}

fn run(disk: &Disk, mut changes: mpsc::Receiver<Change>, next_index: &AtomicU64) {
    let mut failed: Option<String> = None;
    while let Some(first) = changes.blocking_recv() {
        let mut group = Group::gather(first, &mut changes);
        if failed.is_none() {
            failed = guarded(|| group.apply(disk).and_then(|()| group.sync(disk))).err();
        }
        group.tell(failed.as_ref(), next_index);
    }
}

/// The same in virtual time: a flush takes a while, and a crash may happen before it.
#[cfg(test)]
async fn run_simulated(disk: Disk, mut changes: mpsc::Receiver<Change>, next_index: Arc<AtomicU64>) {
    use crate::test_simulation::{self, Planted};
    while let Some(first) = changes.recv().await {
        let mut group = Group::gather(first, &mut changes);
        guarded(|| group.apply(&disk)).expect("the model takes every batch");
        for planted in [Planted::AppendBeforeFlush, Planted::VoteBeforeFlush] {
            if test_simulation::is_planted(planted) {
                group.tell_early(planted == Planted::AppendBeforeFlush);
            }
        }
        test_simulation::disk_time().await;
        if let Database::Model(model) = &disk.db {
            let sync_time = test_simulation::sync_time() * u32::from(group.needs_sync());
            tokio::time::sleep(model.slowness() + sync_time).await;
        }
        guarded(|| group.sync(&disk)).expect("the model flushes");
        group.tell(None, &next_index);
    }
}

/// Changes that share one sync.
struct Group {
    batches: Vec<(Batch, Range<u64>)>,
    waiting: Vec<Done>,
    began: Instant,
    next_index: Option<u64>,
}

impl Group {
    fn gather(first: Change, changes: &mut mpsc::Receiver<Change>) -> Group {
        let mut group = Group {
            batches: Vec::new(),
            waiting: Vec::new(),
            began: Instant::now(),
            next_index: None,
        };
        let (mut next, mut bytes) = (Some(first), 0);
        while let Some(change) = next.take() {
            bytes += change.batch.size();
            group.batches.push((change.batch, change.removed));
            group.waiting.push(change.done);
            group.next_index = change.next_index.or(group.next_index);
            if group.waiting.len() < GROUP_MAX && bytes < GROUP_BYTES_MAX {
                next = changes.try_recv().ok();
            }
        }
        group
    }

    fn apply(&mut self, disk: &Disk) -> io::Result<()> {
        if self.needs_sync() {
            disk.sweeper.sweep(&disk.db)?;
        }
        self.batches
            .drain(..)
            .try_for_each(|(batch, removed)| rows::remove(&disk.db, removed, batch))
    }

    fn needs_sync(&self) -> bool {
        !self.waiting.iter().all(|done| matches!(done, Done::Lazy))
    }

    fn sync(&self, disk: &Disk) -> io::Result<()> {
        if self.needs_sync() {
            disk.sync()?;
            disk.sync_time.record(self.began.elapsed());
        }
        Ok(())
    }

    /// `failed`: the error after which nothing more is written.
    fn tell(self, failed: Option<&String>, next_index: &AtomicU64) {
        if let (None, Some(index)) = (failed, self.next_index) {
            next_index.store(index, Ordering::Release);
        }
        for done in self.waiting {
            done.tell(failed.map_or(Ok(()), |error| Err(io::Error::other(error.clone()))));
        }
    }

    #[cfg(test)]
    fn tell_early(&mut self, appends: bool) {
        for done in &mut self.waiting {
            if matches!(done, Done::Raft(_)) == appends {
                std::mem::replace(done, Done::Lazy).tell(Ok(()));
            }
        }
        // The flush is still needed, as if another caller waited for it.
        self.waiting.push(Done::Reply(oneshot::channel().0));
    }
}

/// Sled reports some failures by a panic. Both panics and errors are returned as text.
fn guarded(work: impl FnOnce() -> io::Result<()>) -> Result<(), String> {
    let result = match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => result.map_err(|error| format!("writing the quorum's store: {error}")),
        Err(_) => Err("writing the quorum's store: the database panicked".into()),
    };
    if let Err(error) = &result {
        tracing::error!(
            error,
            "writing to the quorum's store failed; it accepts no further writes"
        );
    }
    result
}

/// The row with the number of synced changes.
const MARK_ROW: &str = "changes";
/// In the database's own folder, so that both are moved together.
const MARK_FILE: &str = "acknowledged";

/// Why a database does not fit the mark.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    #[error("reading the acknowledgement marker")]
    Io(#[from] io::Error),
    #[error("the acknowledgement marker is damaged")]
    Damaged(#[source] codec::CodecError),
    #[error("the acknowledgement marker is missing")]
    Missing,
    #[error("the acknowledgement marker belongs to another store")]
    OtherStore,
    #[error("the store ends at change {held}, but had acknowledged change {acknowledged}")]
    Lost { held: u64, acknowledged: u64 },
}

/// The open mark of one store.
pub struct Mark {
    file: File,
    store_id: StoreId,
    changes: AtomicU64,
}

/// Opens the mark in `folder` for writing, if there is one. A process that may not write it cannot use the database
/// either.
pub fn writable_mark(folder: &Path) -> io::Result<Option<File>> {
    match OpenOptions::new().read(true).write(true).open(folder.join(MARK_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

/// The number of a change that is about to be synced.
#[must_use]
pub struct Counted(u64);

impl Counted {
    pub fn row(&self) -> Batch {
        let mut batch = Batch::default();
        batch.insert(codec::state_key(MARK_ROW), codec::seal(&self.0.to_be_bytes()));
        batch
    }
}

impl Mark {
    /// Compares the mark in `folder` with the number in the database there. A store that has neither is new, or was
    /// made before there were marks.
    pub fn open(folder: &Path, db: &sled::Db, store_id: StoreId) -> Result<Mark, MarkError> {
        let held = match db.get(codec::state_key(MARK_ROW)).map_err(from_sled)? {
            None => None,
            Some(sealed) => Some(number(&sealed)?),
        };
        let path = folder.join(MARK_FILE);
        let acknowledged = match std::fs::read(&path) {
            Ok(bytes) => Some(parse(&bytes, store_id)?),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error.into()),
        };
        let held = match (held, acknowledged) {
            (Some(_), None) => return Err(MarkError::Missing),
            (held, acknowledged) => {
                let (held, acknowledged) = (held.unwrap_or(0), acknowledged.unwrap_or(0));
                if held < acknowledged {
                    return Err(MarkError::Lost { held, acknowledged });
                }
                held
            }
        };
        let file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)?;
        let mark = Mark {
            file,
            store_id,
            changes: AtomicU64::new(held),
        };
        // Made durable before the database counts. Otherwise a loss of power could remove the file and leave the row.
        mark.acknowledge(Counted(held))?;
        mark.file.sync_all()?;
        sync_folder(folder)?;
        Ok(mark)
    }

    /// The number of the next change. Only one thread calls this.
    pub fn next(&self) -> Counted {
        Counted(self.changes.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Records that the change is durable in the database.
    pub fn acknowledge(&self, change: Counted) -> io::Result<()> {
        let mut body = self.store_id.0.to_vec();
        body.extend_from_slice(&change.0.to_be_bytes());
        self.file.write_all_at(&codec::seal(&body), 0)
    }
}

fn number(sealed: &[u8]) -> Result<u64, MarkError> {
    let body = codec::unseal(sealed).map_err(MarkError::Damaged)?;
    let bytes = body
        .try_into()
        .map_err(|_| MarkError::Damaged(codec::CodecError::Content))?;
    Ok(u64::from_be_bytes(bytes))
}

fn parse(bytes: &[u8], store_id: StoreId) -> Result<u64, MarkError> {
    let body = codec::unseal(bytes).map_err(MarkError::Damaged)?;
    let content = || MarkError::Damaged(codec::CodecError::Content);
    let (owner, changes) = body.split_at_checked(16).ok_or_else(content)?;
    if owner != store_id.0 {
        return Err(MarkError::OtherStore);
    }
    let changes = changes.try_into().map_err(|_| content())?;
    Ok(u64::from_be_bytes(changes))
}
