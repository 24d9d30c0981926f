//! Renames directories and retires released replicas in batches. A batch rewrites the checkpoint files once, and only one
//! batch runs at a time, so that thousands of releases leave a background thread free for cold reads.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::partitions::metadata;
use crate::partitions::state::directory::{Directory, DirectoryJob, Retiring};
use crate::partitions::state::shared::Shared;
use crate::space::Level;

const BATCH_MAX: usize = 1024;
const FINISH_MAX: Duration = Duration::from_secs(10);

pub(super) fn add(shared: &Arc<Shared>, directory: &Arc<Directory>, job: DirectoryJob) {
    let mut queue = directory.retiring.lock();
    if queue.is_none() {
        schedule(shared, directory);
    }
    queue.get_or_insert_default().push(job);
}

/// Starts the job that empties the queue.
pub(crate) fn schedule(shared: &Arc<Shared>, directory: &Arc<Directory>) {
    let (shared, here) = (Arc::clone(shared), Arc::clone(directory));
    directory.threads.background.submit_required(move || {
        while let Some(batch) = next_batch(&here) {
            run(&shared, &here, batch);
        }
    });
}

/// Blocks until the queue is empty. Returns false if the next start may still find the log of a released replica.
pub(crate) fn finish(directory: &Directory) -> bool {
    let began = Instant::now();
    while directory.retiring.lock().is_some() {
        if began.elapsed() > FINISH_MAX {
            return false;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    !directory.data.has_failed_to_retire()
}

fn next_batch(directory: &Directory) -> Option<Vec<DirectoryJob>> {
    let mut queue = directory.retiring.lock();
    queue.take_if(|waiting| waiting.is_empty());
    let waiting = queue.as_mut()?;
    Some(waiting.drain(..waiting.len().min(BATCH_MAX)).collect())
}

/// Renames go first, because a replica's release is its last job.
fn run(shared: &Shared, directory: &Arc<Directory>, batch: Vec<DirectoryJob>) {
    let (mut renames, mut releases) = (Vec::new(), Vec::new());
    for job in batch {
        match job {
            DirectoryJob::Rename(partition) => renames.push(partition),
            DirectoryJob::Retire(replica) => releases.push(replica),
            DirectoryJob::Discard(copy) => {
                let name = Arc::clone(&copy.partition().name);
                if let Some(path) = copy.discard() {
                    directory.remove_leftover(path);
                }
                metadata::name_freed(shared, |roster| roster.released(directory.id, &name));
            }
        }
    }
    for (partition, outcome) in renames.iter().zip(directory.data.rename_all(&renames)) {
        metadata::name_freed(shared, |roster| roster.renamed(directory.id, partition.id, outcome));
    }
    if !releases.is_empty() {
        retire(shared, directory, releases);
    }
}

fn retire(shared: &Shared, directory: &Arc<Directory>, mut batch: Vec<Retiring>) {
    let paths = directory.data.retire_all(batch.iter_mut().map(|replica| {
        let log = replica.log.take().map(|(log, mark_gate)| {
            mark_gate.shut();
            *log
        });
        (&replica.release.partition, log, replica.release.disposal)
    }));
    shared.metrics.replicas_released.add(batch.len() as u64);
    let is_urgent = directory.space.level() >= Level::Low;
    for (replica, path) in batch.into_iter().zip(paths) {
        if let Some(path) = path {
            let delay = if is_urgent {
                Duration::ZERO
            } else {
                replica.delete_delay
            };
            directory.remove_later(delay, move |directory| directory.remove_folder(&path));
        }
        metadata::name_freed(shared, |roster| {
            roster.released(directory.id, &replica.release.partition.name)
        });
        drop(replica.release.applying);
    }
}
