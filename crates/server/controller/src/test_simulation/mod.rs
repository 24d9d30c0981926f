//! The quorum under turmoil: the real controllers (openraft, our gRPC over HTTP/2, store, state machine, shell) in one
//! thread, on a simulated network and in virtual time, from one seed.
//!
//! These parts are replaced: the sockets (by turmoil's), the clock, sled (by a model of what the store expects of it,
//! which loses what was not flushed) and the thread that writes to it. The code that replaces them is `#[cfg(test)]`
//! and calls [`is_running`]; a release does not contain it.

mod clients;
mod environment;
mod faults;
mod judge;
mod network;
mod node;
mod operator;
mod plan;
mod report;
mod slow;
mod world;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rand::distr::{Distribution, StandardUniform};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::store::test_model::Model;

#[cfg(test)]
mod tests;

/// A bug that is put back on purpose, to see whether the tests catch it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Planted {
    /// A vote is granted before it is on disk.
    VoteBeforeFlush,
    /// Entries are acknowledged before they are on disk.
    AppendBeforeFlush,
    /// A snapshot is installed without the members that it lists.
    SnapshotWithoutMembers,
    /// A read is answered without a confirmation by the quorum.
    ReadWithoutQuorum,
    /// The log is purged before the snapshot that covers it is on disk.
    PurgeBeforeSnapshot,
    /// A truncation removes rows from the start instead of from the end.
    TruncateFromStart,
    /// A store that is an old copy takes part.
    OldCopyTakesPart,
    /// An interrupted change of the members is never finished.
    ChangeLeftHalfDone,
    /// Voters are changed without checking that a live majority remains.
    ChangeWithoutMajority,
    /// Entries and snapshots have to arrive within a fixed time, even if bytes keep moving.
    TransfersWithDeadline,
}

/// The state of one simulated cluster. A thread has one at a time.
struct Context {
    random: SmallRng,
    planted: Option<Planted>,
    databases: BTreeMap<PathBuf, Model>,
    /// The previous content of files that were replaced but are not on disk. Only a planted bug leaves any.
    unsynced_files: BTreeMap<PathBuf, Option<Vec<u8>>>,
    truncations: Truncations,
    /// What the environment adds to each sync of a store.
    sync_time: Duration,
}

/// How often logs were truncated, and the most entries that were removed at once.
#[derive(Clone, Copy, Default)]
struct Truncations {
    count: u64,
    entries_max: u64,
}

/// What a crash does to unflushed data.
#[derive(Clone, Copy, Debug)]
pub enum Loss {
    /// Any part of it is lost, often all of it.
    Some,
    All,
}

/// A copy of a disk at an earlier time.
struct DiskCopy {
    model: Model,
    files: BTreeMap<PathBuf, Vec<u8>>,
}

thread_local! {
    static CONTEXT: RefCell<Option<Context>> = const { RefCell::new(None) };
}

fn with<T>(work: impl FnOnce(&mut Context) -> T) -> Option<T> {
    // The variable no longer exists while its thread ends.
    let inside = CONTEXT.try_with(|context| context.borrow_mut().as_mut().map(work));
    inside.ok().flatten()
}

/// The simulation in this thread, until this is dropped.
pub struct Simulation;

impl Simulation {
    pub fn begin(seed: u64, planted: Option<Planted>) -> Simulation {
        let context = Context {
            random: SmallRng::seed_from_u64(seed),
            planted,
            databases: BTreeMap::new(),
            unsynced_files: BTreeMap::new(),
            truncations: Truncations::default(),
            sync_time: Duration::ZERO,
        };
        CONTEXT.with(|slot| *slot.borrow_mut() = Some(context));
        Simulation
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        CONTEXT.with(|slot| *slot.borrow_mut() = None);
    }
}

/// Whether a simulation runs in this thread.
pub fn is_running() -> bool {
    with(|_| ()).is_some()
}

pub fn is_planted(bug: Planted) -> bool {
    with(|context| context.planted == Some(bug)).unwrap_or(false)
}

pub fn number<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    with(|context| context.random.random()).expect("a simulation is running")
}

/// A random number below `end`.
fn below(end: u64) -> u64 {
    with(|context| context.random.random_range(0..end)).expect("a simulation is running")
}

pub fn wall_millis() -> i64 {
    let since = turmoil::sim_elapsed().unwrap_or_default();
    1_795_000_000_000 + i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The time that it takes to read or write a small file.
pub async fn disk_time() {
    tokio::time::sleep(Duration::from_micros(500 + below(2_000))).await;
}

/// The time that the environment's disk needs to make a change durable.
pub fn sync_time() -> Duration {
    with(|context| context.sync_time).unwrap_or_default()
}

/// Opens the simulated database at `path`. `None` if no simulation is running.
pub fn open_database(path: &Path) -> Option<Model> {
    let model = database(path)?;
    // The store checks whether this folder exists.
    std::fs::create_dir_all(path).expect("the folder of a simulated store");
    Some(model)
}

fn database(path: &Path) -> Option<Model> {
    with(|context| context.databases.entry(path.to_owned()).or_default().clone())
}

/// The database at `path` no longer exists.
pub fn moved_aside(path: &Path) {
    with(|context| context.databases.remove(path));
}

/// Called when a store is about to replace a file.
pub fn replacing(path: &Path) {
    let is_snapshot = path.ends_with(crate::raft::snapshot::SNAPSHOT_FILE);
    if is_snapshot && is_planted(Planted::PurgeBeforeSnapshot) {
        let before = std::fs::read(path).ok();
        with(|context| {
            context.unsynced_files.entry(path.to_owned()).or_insert(before);
        });
    }
}

/// Called when a log is about to be truncated.
pub fn truncating(entries: u64) {
    with(|context| {
        context.truncations.count += 1;
        context.truncations.entries_max = context.truncations.entries_max.max(entries);
    });
}

fn truncations() -> Truncations {
    with(|context| context.truncations).unwrap_or_default()
}

/// The process in `folder` dies. Returns how many batches could be lost, and how many were.
pub fn crash(folder: &Path, loss: Loss) -> (usize, usize) {
    let Some(Some(model)) = with(|context| context.databases.get(&folder.join("raft")).cloned()) else {
        return (0, 0);
    };
    let unflushed = model.unflushed();
    let kept = match loss {
        Loss::Some if below(2) == 0 => below(unflushed as u64 + 1) as usize,
        Loss::Some | Loss::All => 0,
    };
    model.crash(kept);
    let files = with(|context| {
        let all = std::mem::take(&mut context.unsynced_files);
        let (own, others) = all.into_iter().partition(|(path, _)| path.starts_with(folder));
        context.unsynced_files = others;
        own
    });
    let files: BTreeMap<PathBuf, Option<Vec<u8>>> = files.unwrap_or_default();
    for (path, before) in files {
        match before {
            Some(bytes) => std::fs::write(&path, bytes),
            None => std::fs::remove_file(&path),
        }
        .expect("a file as it was before");
    }
    (unflushed, unflushed - kept)
}

/// Copies the disk in `folder`. No process may be running on it.
fn copy(folder: &Path) -> DiskCopy {
    let files = std::fs::read_dir(folder).expect("the folder of a simulated store");
    let paths = files.map(|entry| entry.expect("an entry of the folder").path());
    let read = |path: PathBuf| (path.clone(), std::fs::read(path).expect("a file of the store"));
    DiskCopy {
        model: database(&folder.join("raft")).expect("a simulation is running").copy(),
        files: paths.filter(|path| path.is_file()).map(read).collect(),
    }
}

/// Replaces the disk in `folder` by the copy.
fn restore(folder: &Path, copy: DiskCopy) {
    wipe(folder);
    let path = folder.join("raft");
    std::fs::create_dir_all(&path).expect("the folder of a simulated store");
    for (path, bytes) in copy.files {
        std::fs::write(path, bytes).expect("a file of the copy");
    }
    with(|context| context.databases.insert(path, copy.model));
}

/// Deletes the disk in `folder`.
fn wipe(folder: &Path) {
    with(|context| context.databases.remove(&folder.join("raft")));
    if folder.exists() {
        std::fs::remove_dir_all(folder).expect("the folder of a simulated store");
    }
}
