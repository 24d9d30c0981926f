//! Prepares the journal file of each worker in the background. Until then, the worker's flushes sync their segments.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_log::disk::remove_if_present;
use klamm_log::{Journal, OpenMode};
use klamm_partition::UsableJournal;
use klamm_types::chain;

use super::journal_marks;
use crate::partitions::state::command::Command;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;

/// A journal may use this part of the disk at most.
const DISK_SHARE: u64 = 64;
/// The same for all journals of a directory.
const TOTAL_DISK_SHARE: u64 = 16;
const BYTES_MIN: u64 = 1 << 20;
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// How many journals a directory has in this run.
pub(crate) fn count(shared: &Shared, directory: &Directory) -> usize {
    match shared.config.journal_bytes {
        0 => 0,
        _ => directory.workers.len(),
    }
}

/// Opens or creates the journal of a worker, on a thread that nobody waits for.
pub(crate) fn prepare(shared: &Arc<Shared>, directory: &Arc<Directory>, journal: UsableJournal) {
    let UsableJournal { worker, path, content } = journal;
    let room = directory.space.room();
    let share = DISK_SHARE.max(TOTAL_DISK_SHARE * count(shared, directory) as u64);
    let bytes = shared.config.journal_bytes.min(room.capacity / share);
    let has_room = room.available
        >= room
            .thresholds
            .low
            .saturating_add(bytes.saturating_mul(count(shared, directory) as u64));
    let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
    directory.threads.syncs.submit_required(move || {
        let disk = here.data.disk.as_ref();
        let size = disk.open(&path, OpenMode::Read).and_then(|file| file.size());
        let has_its_room = size.is_ok_and(|size| size >= bytes);
        let is_void = content.is_none();
        let made = match content {
            Some(content) => content.resume(disk, &path),
            None if bytes < BYTES_MIN || !(has_room || has_its_room) => {
                // What is there is void, and only takes room.
                if journal_marks::clear(disk, &path).is_ok() {
                    let _ = remove_if_present(disk, &path);
                }
                return;
            }
            // Writing it takes a moment, in which the disk also belongs to others.
            None => {
                let rest = &mut || std::thread::sleep(Duration::from_millis(5));
                journal_marks::clear(disk, &path)
                    .and_then(|()| Journal::create(disk, &path, (bytes, rand::random()), rest))
            }
        };
        match made {
            Ok(journal) => {
                if let Err(error) = journal_marks::set(disk, &path) {
                    tracing::warn!(error = chain(&error), "the loss of this journal would go unnoticed");
                }
                let _ = shared.workers.of_directory(here.number)[worker].push(Command::Journal(Box::new(journal)));
                shared.metrics.journals.add(1);
            }
            Err(error) => {
                let error = chain(&error);
                tracing::warn!(error, "there is no journal: every batch is synced with its segment");
                if is_void {
                    prepare_later(&shared, here.number, worker);
                }
            }
        }
    });
}

fn prepare_later(shared: &Arc<Shared>, directory: usize, worker: usize) {
    shared.after(RETRY_INTERVAL, move |shared| {
        let directory = &shared.directories[directory];
        if !directory.threads.ending.load(Ordering::Relaxed) {
            prepare(shared, directory, UsableJournal::void(&directory.data, worker));
        }
    });
}
