//! Stops the data path. Each data directory is closed by itself, so a failed disk costs only its own clean stop.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use klamm_types::{DirectoryId, chain};

use super::Partitions;
use super::state::command::{Command, applying_for_thread};
use super::state::directory::Directory;
use super::state::shared::Shared;
use super::worker::retiring;
use super::write::external_journal;

/// How often a wait for a disk checks whether the disk has failed.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Whether the data path stopped cleanly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// In every working directory, the logs are closed and the checkpoints are written.
    Clean,
    Unclean,
}

/// The housekeeping thread of a directory.
pub(super) struct Housekeeper {
    pub directory: Arc<Directory>,
    pub thread: JoinHandle<()>,
    /// Dropping it ends the thread.
    pub stop: mpsc::Sender<()>,
}

impl Partitions {
    /// Ends the streams, closes every log cleanly, writes the checkpoints, and joins the threads. Blocks. A second call
    /// does nothing and returns `Unclean`.
    pub fn stop(&self) -> Stopped {
        let Some(housekeepers) = self.running.lock().take() else {
            return Stopped::Unclean;
        };
        let shared = &self.shared;
        shared.tier.iter().for_each(crate::tier::Tier::stop);
        shared.streams.followers.end_all();
        shared.streams.links.end_all(shared.as_ref());
        let mut closing = Vec::new();
        for Housekeeper {
            directory,
            thread,
            stop,
        } in housekeepers
        {
            directory.threads.ending.store(true, Ordering::Relaxed);
            let (guard, logs_closed) = applying_for_thread();
            shared.workers.send_to_directory(directory.number, || Command::Stop {
                stopped: Arc::clone(&guard),
            });
            drop(stop);
            closing.push((directory, thread, logs_closed));
        }
        for (directory, housekeeper, logs_closed) in closing {
            let is_open = || logs_closed.recv_timeout(POLL_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout);
            while !directory.health.has_failed() && is_open() {}
            while !directory.health.has_failed() && !housekeeper.is_finished() {
                std::thread::sleep(POLL_INTERVAL);
            }
            if !directory.health.has_failed() {
                let _ = housekeeper.join();
                close(shared, &directory);
            }
        }
        if shared.working().all(|directory| self.is_closed_cleanly(directory.id)) {
            Stopped::Clean
        } else {
            Stopped::Unclean
        }
    }

    /// Whether [`Partitions::stop`] has closed this directory so that its stop may be recorded as clean.
    pub fn is_closed_cleanly(&self, id: DirectoryId) -> bool {
        self.shared.directory(id).is_some_and(|directory| {
            let is_unclean = directory.unclean.load(Ordering::Relaxed) || directory.health.has_failed();
            directory.is_closed.load(Ordering::Relaxed) && !is_unclean
        })
    }
}

/// Finishes a directory whose workers have closed their logs.
fn close(shared: &Shared, directory: &Directory) {
    let mut assigned = shared.hosting.assigned.lock();
    let unused: Vec<_> = assigned.found.extract_if(|&(_, id), _| id == directory.id).collect();
    drop(assigned);
    for (log, _) in unused.into_iter().filter_map(|(_, opened)| opened.ok()) {
        if log.close_clean().is_err() {
            directory.stopped_unclean();
        }
    }
    if !retiring::finish(directory) {
        directory.stopped_unclean();
    }
    if let Err(error) = directory.data.checkpoints.write() {
        tracing::error!(error = chain(&error), "writing the checkpoints failed");
        directory.stopped_unclean();
    }
    // The journal's volume may now be replaced, even if the next start is interrupted.
    if shared.config.journal_dir.is_some()
        && !directory.unclean.load(Ordering::Relaxed)
        && let Err(error) = external_journal::unmark(&directory.data)
    {
        tracing::warn!(error = chain(&error), "removing the mark of the journal failed");
    }
    directory.is_closed.store(true, Ordering::Relaxed);
}
