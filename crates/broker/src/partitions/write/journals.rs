//! The journal files of a data directory, one for each worker: finds what a run has left that did not end cleanly, and
//! prepares them for this one.
//!
//! A partition never has batches in two journals, because recovery could not tell which of them are newer. So when a
//! partition gets another worker, its old journal is made void before any journal is written.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::disk::remove_if_present;
use klamm_log::{DiskError, FlushError, Journal, JournalContent, Log, OpenMode};
use klamm_partition::chain;
use klamm_types::TopicPartition;

use crate::partitions::state::command::Command;
use crate::partitions::state::shared::{LastStop, Shared};

const FILE: &str = "journal.";
/// A journal may use this part of the disk at most.
const DISK_SHARE: u64 = 64;
const BYTES_MIN: u64 = 1 << 20;

/// The journals that the last run has left.
#[derive(Clone)]
pub(crate) struct Found {
    /// The numbers of all files.
    files: Vec<usize>,
    /// Those that count, by the number of their worker. None after a clean stop.
    journals: BTreeMap<usize, Left>,
}

#[derive(Clone)]
struct Left {
    content: Arc<JournalContent>,
    /// It has batches of partitions that another worker has now.
    has_moved_partitions: bool,
}

impl Left {
    fn can_go_on(&self, shared: &Shared, worker: usize) -> bool {
        worker < count(shared) && !self.has_moved_partitions && !self.content.is_damaged()
    }
}

impl Found {
    pub fn contents(&self) -> Vec<Arc<JournalContent>> {
        self.journals.values().map(|left| Arc::clone(&left.content)).collect()
    }

    pub fn is_damaged(&self) -> bool {
        self.journals.values().any(|left| left.content.is_damaged())
    }
}

fn path(shared: &Shared, worker: usize) -> PathBuf {
    shared.config.data_dir.join(format!("{FILE}{worker}"))
}

/// How many journals this run has.
fn count(shared: &Shared) -> usize {
    match shared.config.journal_bytes {
        0 => 0,
        _ => shared.workers.inboxes().len(),
    }
}

/// The numbers of the journals on the disk.
fn numbers(shared: &Shared) -> Result<Vec<usize>, DiskError> {
    let data = &shared.config.data_dir;
    let entries = shared.disk.list(data).map_err(|source| DiskError {
        act: "listing",
        path: data.clone(),
        source,
    })?;
    let number = |name: &str| name.strip_prefix(FILE)?.parse().ok();
    Ok(entries.iter().filter_map(|entry| number(&entry.name)).collect())
}

/// Looks for journals, and reads them unless the last run has closed all logs.
pub(crate) fn find(shared: &Shared, last_stop: LastStop) -> Result<Found, DiskError> {
    let files = numbers(shared)?;
    let mut journals = BTreeMap::new();
    for &worker in files.iter().filter(|_| last_stop == LastStop::Unclean) {
        let Some(content) = JournalContent::read(shared.disk.as_ref(), &path(shared, worker))? else {
            continue;
        };
        if content.is_damaged() {
            tracing::error!(
                worker,
                "the journal is damaged: replicas here may lack acknowledged records"
            );
        }
        let has_moved_partitions = content.partitions().any(|one| shared.workers.owner(one) != worker);
        let left = Left {
            content: Arc::new(content),
            has_moved_partitions,
        };
        journals.insert(worker, left);
    }
    Ok(Found { files, journals })
}

/// Syncs a log that has batches in a journal which cannot go on. Nobody knows which logs have some in a damaged one.
pub(crate) fn sync_if_needed(
    shared: &Shared,
    partition: TopicPartition,
    found: &Found,
    log: &mut Log,
) -> Result<(), FlushError> {
    let ends = |(&worker, left): (&usize, &Left)| left.content.has(partition) && !left.can_go_on(shared, worker);
    if found.is_damaged() || found.journals.iter().any(ends) {
        log.flush()?;
    }
    Ok(())
}

/// Prepares the journal of each worker. Until it is there, segments are synced at once. A journal that has batches of a
/// partition which could not be opened is left alone: only it has them, perhaps. So is a damaged one: if this run
/// dies before it has reported that, the next one must find it.
pub(crate) fn start(shared: &Arc<Shared>, mut found: Found, broken: &[TopicPartition]) {
    let (mut kept, mut resumed, mut may_write) = (Vec::new(), BTreeMap::new(), true);
    for worker in found.files {
        match found.journals.remove(&worker) {
            Some(left) if left.content.is_damaged() || broken.iter().any(|one| left.content.has(*one)) => {
                may_write &= !left.has_moved_partitions;
                kept.push(worker);
            }
            Some(left) if left.can_go_on(shared, worker) => {
                let content = Arc::into_inner(left.content).expect("recovery has ended");
                resumed.insert(worker, content);
            }
            _ => may_write &= end(shared, worker),
        }
    }
    if !may_write {
        tracing::warn!("an old journal must stay: in this run every batch is synced with its segment");
        return;
    }
    for worker in (0..count(shared)).filter(|worker| !kept.contains(worker)) {
        prepare(shared, worker, resumed.remove(&worker));
    }
}

/// Makes a journal void, and removes it if no worker has its number. Returns whether it is void.
fn end(shared: &Shared, worker: usize) -> bool {
    let (path, disk) = (path(shared, worker), shared.disk.as_ref());
    if let Err(error) = Journal::void(disk, &path) {
        tracing::warn!(worker, error = chain(&error), "emptying an old journal failed");
        return false;
    }
    if worker >= count(shared)
        && let Err(error) = remove_if_present(disk, &path)
    {
        tracing::warn!(worker, %error, "removing an old journal failed");
    }
    true
}

/// Opens or creates the journal of a worker, on a thread that nobody waits for.
fn prepare(shared: &Arc<Shared>, worker: usize, found: Option<JournalContent>) {
    let room = shared.space.room();
    let bytes = shared.config.journal_bytes.min(room.capacity / DISK_SHARE);
    let has_room = room.available
        >= room
            .marks
            .low
            .saturating_add(bytes.saturating_mul(count(shared) as u64));
    let here = Arc::clone(shared);
    shared.threads.syncs.submit_owed(move || {
        let (path, disk) = (path(&here, worker), here.disk.as_ref());
        let size = disk.open(&path, OpenMode::Read).and_then(|file| file.size());
        let has_its_room = size.is_ok_and(|size| size >= bytes);
        let made = match found {
            Some(content) => content.resume(disk, &path),
            None if bytes < BYTES_MIN || !(has_room || has_its_room) => {
                // What is there is void, and only takes room.
                let _ = remove_if_present(disk, &path);
                return;
            }
            // Writing it takes a moment, in which the disk also belongs to others.
            None => {
                let rest = &mut || std::thread::sleep(Duration::from_millis(5));
                Journal::create(disk, &path, (bytes, rand::random()), rest)
            }
        };
        match made {
            Ok(journal) => {
                let _ = here.workers.inboxes()[worker].push(Command::Journal(Box::new(journal)));
                here.metrics.journals.add(1);
            }
            Err(error) => {
                let error = chain(&error);
                tracing::warn!(error, "there is no journal: every batch is synced with its segment");
            }
        }
    });
}
