//! Finds a directory's journal at a start, and prepares it in the background. Until then, flushes sync their segments.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_log::disk::remove_if_present;
use klamm_log::{DiskError, Journal, OpenMode};
use klamm_partition::{JournalLayout, LastStop, UsableJournal};
use klamm_types::chain;

use super::{external_journal, group_commits, journal_marks};
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;

/// Each data thread adds at most this part of the data directory's disk to the journal.
const DISK_SHARE: u64 = 64;
/// Further data threads add nothing, because a start after a crash reads the whole journal.
const THREADS_MAX: usize = 4;
/// All journals together use at most this part of a volume of their own.
const VOLUME_SHARE: u64 = 2;
const BYTES_MIN: u64 = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Why a data directory cannot start with its journal.
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error(
        "{problem} after a crash, and the journal may have had the only local copy of acknowledged records. Put it back, \
         or replace this disk if other brokers have all its partitions. To accept the loss instead, delete {mark}"
    )]
    Lost { problem: String, mark: PathBuf },
    #[error("journal_dir must be an existing directory that the node may write to")]
    Folder(#[source] DiskError),
    #[error(transparent)]
    Disk(#[from] DiskError),
}

fn path(shared: &Shared, directory: &Directory) -> PathBuf {
    match &shared.config.journal_dir {
        Some(folder) => folder.join(format!("journal-{}", directory.id)),
        None => directory.data.path.join("journal.0"),
    }
}

/// Checks that no journal is lost. Recovery may remove journals from the data directory, so their marks go first.
pub(crate) fn locate(
    shared: &Shared,
    directory: &Directory,
    last_stop: LastStop,
) -> Result<JournalLayout, JournalError> {
    let (data, disk, path) = (&*directory.data, &*directory.data.disk, path(shared, directory));
    let configured = shared.config.journal_dir.as_ref().map(|_| path.as_path());
    let marked = journal_marks::list(disk, &data.path)?;
    let external = match (last_stop, marked.iter().find(|one| one.is_missing)) {
        (LastStop::Clean, _) => external_journal::unmark(data).map(|()| None)?,
        (LastStop::Unclean, Some(lost)) => {
            let problem = format!("{} is missing", lost.journal.display());
            return Err(JournalError::Lost {
                problem,
                mark: lost.mark.clone(),
            });
        }
        (LastStop::Unclean, None) => external_journal::read(data, configured).map_err(|error| JournalError::Lost {
            problem: chain(&error),
            mark: external_journal::mark_path(data),
        })?,
    };
    let is_on = shared.config.journal_bytes > 0;
    if let Some(path) = configured.filter(|_| is_on) {
        disk.open(path, OpenMode::Create)
            .map_err(DiskError::at("creating", path))
            .map_err(JournalError::Folder)?;
    }
    marked
        .iter()
        .try_for_each(|one| journal_marks::clear(disk, &one.journal))?;
    Ok(JournalLayout {
        path: is_on.then_some(path),
        external,
    })
}

/// Opens or creates the journal, on a thread that nobody waits for.
pub(crate) fn prepare(shared: &Arc<Shared>, directory: &Arc<Directory>, journal: UsableJournal) {
    let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
    directory.threads.syncs.submit_required(move || {
        let is_void = journal.content.is_none();
        if let Err(error) = open(&shared, &here, journal) {
            tracing::warn!(
                error = chain(&error),
                "there is no journal: every batch is synced with its segment"
            );
            if is_void {
                let number = here.number;
                shared.after(RETRY_INTERVAL, move |shared| renew(shared, &shared.directories[number]));
            }
        }
    });
}

fn renew(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    if !directory.threads.ending.load(Ordering::Relaxed) {
        prepare(shared, directory, UsableJournal::void(path(shared, directory)));
    }
}

/// The journal's part in a checkpoint. Only this function renews a journal, so the stamp that it stores is never that of
/// a former one.
pub(crate) fn checkpoint(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    let writes = &directory.writes;
    if writes.journal.release_if_failed() {
        return renew(shared, directory);
    }
    group_commits::order_syncs(shared, directory, writes.journal.overdue());
    if let Some(stamp) = writes.journal.stamp().filter(|_| shared.config.journal_dir.is_some())
        && writes.marked_number.swap(stamp.number, Ordering::Relaxed) != stamp.number
        && let Err(error) = external_journal::mark(&directory.data, &path(shared, directory), stamp)
    {
        tracing::warn!(error = chain(&error), "updating the mark of the journal failed");
    }
}

fn open(shared: &Shared, directory: &Directory, journal: UsableJournal) -> Result<(), DiskError> {
    let (UsableJournal { path, content }, disk) = (journal, &*directory.data.disk);
    let journal = if let Some(content) = content {
        content.resume(disk, &path)?
    } else {
        external_journal::unmark(&directory.data)?;
        journal_marks::clear(disk, &path)?;
        let Some(bytes) = size(shared, directory, &path)? else {
            match &shared.config.journal_dir {
                Some(folder) => tracing::warn!(path = %folder.display(), "journal_dir has no room for a journal"),
                None => tracing::info!(path = %path.display(), "the disk has no room for a journal"),
            }
            return remove_if_present(disk, &path).map_err(DiskError::at("removing", &path));
        };
        // Writing the file takes a moment, in which the disk also belongs to others.
        let rest = &mut || std::thread::sleep(Duration::from_millis(5));
        Journal::create(disk, &path, (bytes, rand::random()), rest)?
    };
    if shared.config.journal_dir.is_some() {
        external_journal::mark(&directory.data, &path, journal.stamp())?;
    } else if let Err(error) = journal_marks::set(disk, &path) {
        tracing::warn!(error = chain(&error), "the loss of this journal would go unnoticed");
    }
    directory.writes.journal.open(journal);
    shared.metrics.journals.add(1);
    Ok(())
}

/// The size of a new journal; `None` if its disk is too small or too full.
fn size(shared: &Shared, directory: &Directory, path: &Path) -> Result<Option<u64>, DiskError> {
    let (disk, threads) = (&*directory.data.disk, directory.workers.len().min(THREADS_MAX) as u64);
    let (bytes_max, free) = if let Some(folder) = &shared.config.journal_dir {
        let space = disk.space(folder).map_err(DiskError::at("measuring", folder))?;
        (
            space.capacity / VOLUME_SHARE / shared.directories.len() as u64,
            space.available,
        )
    } else {
        let room = directory.space.room();
        (
            room.capacity / DISK_SHARE * threads,
            room.available.saturating_sub(room.thresholds.low),
        )
    };
    let bytes = shared.config.journal_bytes.saturating_mul(threads).min(bytes_max);
    let present = disk
        .open(path, OpenMode::Read)
        .and_then(|file| file.size())
        .unwrap_or(0);
    Ok((BYTES_MIN..=free.saturating_add(present))
        .contains(&bytes)
        .then_some(bytes))
}
