//! Opens the database with precautions. Sled may panic or hang on a torn file, so it is opened and read once in a
//! separate thread. A slow disk is waited for, however long it takes; what the kernel reports about the threads shows
//! whether they only wait for each other, or one loops.
//!
//! If sled cannot read a part of its file, it takes that part for one that was never written, and clears it. So each
//! file is read completely before sled opens it: a read error is found while nothing has been changed yet, and what
//! sled reads afterwards comes from memory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::FileExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use klamm_types::Uuid;

use super::database::{self, Database, from_sled};
use super::failure::Failure;
use super::log_store::Recovered;
use super::rows;
use super::writer::{self, Disk, Mark};
use crate::raft::StoreId;

pub const STORE_ID: &str = "store-id";

const CACHE_BYTES: u64 = 8 * 1024 * 1024;
const READ_BYTES: usize = 1024 * 1024;
/// Space for the rest of a segment, and for a snapshot of where the pages are.
const ROOM_BYTES: usize = 1024 * 1024;
/// How often it is logged that a store is still being opened.
const COMPLAINT_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for a process that still holds the store and is about to exit.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// The store to which the database must belong. A new one must not belong to any yet.
#[derive(Clone, Copy)]
pub enum Expected {
    New(StoreId),
    Existing(StoreId),
}

/// Opens the database at `path` and reads everything in it. Blocking.
pub fn open(path: &Path, expected: Expected) -> Result<(Disk, Recovered), Failure> {
    #[cfg(test)]
    if let Some(model) = crate::test_simulation::open_database(path) {
        let recovered = scan(&Database::Model(model.clone()), expected)?;
        return Ok((Disk::simulated(model), recovered));
    }
    let (sender, receiver) = mpsc::sync_channel(1);
    let owned = path.to_owned();
    let work = move || {
        let result = catch_unwind(AssertUnwindSafe(|| open_and_scan(&owned, expected)));
        let result = result.unwrap_or_else(|payload| Err(Failure::of_panic(payload.as_ref())));
        // The receiver waits as long as this takes.
        let _ = sender.send(result);
    };
    let spawned = thread::Builder::new().name(OPENER.into()).spawn(work);
    spawned.map_err(|error| Failure::of("starting a thread for the database", error))?;
    wait(path, &receiver)
}

/// Waits until the thread has opened the database, or until it is certain that it never will.
fn wait<T>(path: &Path, opened: &mpsc::Receiver<Result<T, Failure>>) -> Result<T, Failure> {
    let (begun, mut told) = (Instant::now(), Instant::now());
    let mut progress = Progress::default();
    loop {
        match opened.recv_timeout(LOOK_INTERVAL) {
            Ok(result) => return result,
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => {
                let gone = io::Error::other("the worker thread exited");
                return Err(Failure::of("opening the database", gone));
            }
        }
        // Even an undamaged or new store can hang: sled has one lock for all databases of a process, and a database
        // whose disk has disappeared may keep it.
        if let Some(stuck) = progress.look(&threads()) {
            let source = match stuck {
                Stuck::NoWorkers => ErrorKind::WouldBlock.into(),
                Stuck::Deadlock | Stuck::Circle => io::Error::other(format!("the operation is stuck: {stuck:?}")),
            };
            return Err(Failure::of("opening the database", source));
        }
        if told.elapsed() > COMPLAINT_INTERVAL {
            told = Instant::now();
            let seconds = begun.elapsed().as_secs();
            tracing::warn!(path = %path.display(), seconds, "still waiting for the quorum's store to open");
        }
    }
}

fn open_and_scan(path: &Path, expected: Expected) -> Result<(Disk, Recovered), Failure> {
    prepare(path)?;
    let db = open_database(path)?;
    let recovered = scan(&Database::Sled(db.clone()), expected)?;
    let (Expected::New(store_id) | Expected::Existing(store_id)) = expected;
    let mark = Mark::open(path, &db, store_id)?;
    let disk = Disk::new(db, path, mark).map_err(|error| Failure::of("syncing the database's files", error))?;
    Ok((disk, recovered))
}

/// Finds whatever would keep sled from its files, before sled changes them.
fn prepare(path: &Path) -> Result<(), Failure> {
    let refused = |doing: &str, file: &Path| {
        let doing = format!("{doing} {}", file.display());
        move |error| Failure::of(doing, error)
    };
    if !path.try_exists().map_err(refused("looking for", path))? {
        return Ok(());
    }
    // Held until the end. Sled never has more files open at once, so a limit for open files is noticed here.
    let mut held = vec![lock(path)?];
    for file in database::files(path).map_err(refused("listing", path))? {
        if file.extension().is_some_and(|extension| extension == "generating") {
            // An incomplete snapshot from a process that ended while writing it. Sled would take it for the newest one.
            fs::remove_file(&file).map_err(refused("removing", &file))?;
            continue;
        }
        held.push(Some(read_through(&file).map_err(refused("reading", &file))?));
    }
    if let Some(Some(file)) = held.first() {
        write_again(file).map_err(refused("rewriting the data in", path))?;
    }
    held.push(writer::writable_mark(path).map_err(refused("writing the marker in", path))?);
    probe_room(path).map_err(refused("writing into", path))?;
    // If sled cannot start threads, it goes on without them and then waits for them forever.
    let spawned = thread::Builder::new().spawn(|| ());
    let spawned = spawned.map_err(|error| Failure::of("starting a thread for the database", error))?;
    // The thread does nothing that could fail.
    let _ = spawned.join();
    Ok(())
}

fn read_through(path: &Path) -> io::Result<File> {
    let mut reader = BufReader::with_capacity(READ_BYTES, File::open(path)?);
    io::copy(&mut reader, &mut io::sink())?;
    Ok(reader.into_inner())
}

/// Writes the content of the database's file once more. After a failed sync, the operating system has data in memory
/// that the disk never got, but treats it as written. Sled would read this data and build on it, and a loss of power
/// would remove it.
fn write_again(file: &File) -> io::Result<()> {
    let mut block = vec![0; READ_BYTES];
    let mut offset = 0;
    loop {
        let length = file.read_at(&mut block, offset)?;
        if length == 0 {
            return Ok(());
        }
        file.write_all_at(&block[..length], offset)?;
        offset += length as u64;
    }
}

/// Writes as much as the database does while it opens, to a file that is removed again.
fn probe_room(folder: &Path) -> io::Result<()> {
    let path = folder.join("room");
    let written = fs::write(&path, vec![1; ROOM_BYTES]);
    let removed = fs::remove_file(&path);
    written.and(removed)
}

/// Takes the database's own lock, if there is a database. Waits for a process that is about to exit.
fn lock(path: &Path) -> Result<Option<File>, Failure> {
    let locking = |error| Failure::of("locking the database", error);
    let file = match OpenOptions::new()
        .read(true)
        .write(true)
        .open(path.join(database::FILE))
    {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(locking)?,
    };
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(Some(file)),
            Err(TryLockError::WouldBlock) if Instant::now() > deadline => return Err(Failure::InUse),
            Err(TryLockError::WouldBlock) => thread::sleep(LOCK_RETRY),
            Err(TryLockError::Error(error)) => return Err(locking(error)),
        }
    }
}

/// Sled takes its lock anew. A child process that this one is just starting may still hold the one of [`prepare`].
fn open_database(path: &Path) -> Result<sled::Db, Failure> {
    let deadline = Instant::now() + LOCK_TIMEOUT;
    loop {
        match try_open_database(path) {
            Err(Failure::InUse) if Instant::now() < deadline => thread::sleep(LOCK_RETRY),
            opened => return opened,
        }
    }
}

fn try_open_database(path: &Path) -> Result<sled::Db, Failure> {
    let config = sled::Config::new().path(path).cache_capacity(CACHE_BYTES);
    let opened = config.segment_size(database::SEGMENT_BYTES).open();
    opened.map_err(|error| match error {
        // Sled has no separate error for a lock that another process holds.
        sled::Error::Io(error) if error.to_string().contains("could not acquire lock") => Failure::InUse,
        sled::Error::Unsupported(_) if database::has_torn_settings(path) => Failure::Damaged(format!(
            "opening the database: its settings fail their checksum: {error}"
        )),
        error => Failure::of("opening the database", from_sled(error)),
    })
}

fn scan(db: &Database, expected: Expected) -> Result<Recovered, Failure> {
    let stored = rows::state(db, STORE_ID, Uuid::from_slice)?;
    let belongs = match expected {
        Expected::New(_) => stored.is_none(),
        Expected::Existing(store_id) => stored == Some(store_id),
    };
    if !belongs {
        return Err(Failure::Damaged("the database belongs to another store".into()));
    }
    Ok(rows::scan(db)?)
}

/// How often the threads are checked.
pub const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// An opening is stuck if this many checks in a row find only threads that wait for each other: 30 seconds.
const LOOKS_IDLE: u32 = 60;
/// More CPU time than any store needs to be read, on any machine. Waiting for a disk does not count.
const COMPUTING_MAX: Duration = Duration::from_secs(600);

/// The thread that opens the database. The kernel keeps 15 characters of a name.
pub const OPENER: &str = "quorum-opening";
/// Sled's own threads.
const WORKERS: &str = "sled-io-";
const FLUSHER: &str = "log flusher";
/// The number of the system call in which threads wait for each other.
const FUTEX: &str = if cfg!(target_arch = "x86_64") { "202" } else { "98" };

/// The state of one thread at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Thread {
    name: String,
    /// The number of its current system call. Other text while it runs or waits for memory, empty if the kernel does
    /// not report it.
    call: String,
    /// Its CPU time since it started.
    computed: Duration,
}

/// Why an opening never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stuck {
    /// Its threads wait for each other.
    Deadlock,
    /// It reads the same data again and again.
    Circle,
    /// Sled could not start a thread to work with.
    NoWorkers,
}

/// What the checks of one opening have found so far.
#[derive(Debug, Default)]
pub struct Progress {
    idle: u32,
}

impl Progress {
    /// Evaluates one more check.
    pub fn look(&mut self, threads: &[Thread]) -> Option<Stuck> {
        let opener = threads.iter().find(|thread| thread.name == OPENER)?;
        if opener.computed > COMPUTING_MAX {
            return Some(Stuck::Circle);
        }
        self.idle = if threads.iter().all(|thread| thread.call == FUTEX) {
            self.idle + 1
        } else {
            0
        };
        if self.idle < LOOKS_IDLE {
            return None;
        }
        let has_workers = threads.iter().any(|thread| thread.name.starts_with(WORKERS));
        Some(if has_workers { Stuck::Deadlock } else { Stuck::NoWorkers })
    }
}

/// The threads of this process that belong to the database. Empty if the kernel does not report them.
pub fn threads() -> Vec<Thread> {
    let Ok(tasks) = fs::read_dir("/proc/self/task") else {
        return Vec::new();
    };
    let threads = tasks.flatten().map(|task| thread(&task.path()));
    threads.filter(|thread| takes_part(&thread.name)).collect()
}

fn takes_part(name: &str) -> bool {
    name == OPENER || name == FLUSHER || name.starts_with(WORKERS)
}

fn thread(task: &Path) -> Thread {
    let first = |file: &str| {
        let text = fs::read_to_string(task.join(file)).unwrap_or_default();
        text.split_whitespace().next().unwrap_or_default().to_owned()
    };
    let name = fs::read_to_string(task.join("comm")).unwrap_or_default();
    Thread {
        name: name.trim_end().to_owned(),
        call: first("syscall"),
        computed: Duration::from_nanos(first("schedstat").parse().unwrap_or(0)),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    fn thread(name: &str, call: &str) -> Thread {
        Thread {
            name: name.to_owned(),
            call: call.to_owned(),
            computed: Duration::ZERO,
        }
    }

    /// The result, and after how many checks it was reached.
    fn looked(threads: &[Thread]) -> Option<(Stuck, u32)> {
        let mut progress = Progress::default();
        (1..1_000).find_map(|look| progress.look(threads).map(|stuck| (stuck, look)))
    }

    #[test]
    fn a_disk_is_waited_for_and_a_deadlock_is_not() {
        let (opener, worker) = (|call| thread(OPENER, call), |call| thread("sled-io-3", call));
        assert_eq!(looked(&[opener(FUTEX), worker("74")]), None, "it syncs");
        assert_eq!(looked(&[opener("running"), worker(FUTEX)]), None);
        assert_eq!(looked(&[opener(""), worker("")]), None, "nothing is told");
        assert_eq!(looked(&[worker(FUTEX)]), None, "nobody opens anything");
        let deadlock = looked(&[opener(FUTEX), worker(FUTEX)]);
        assert_eq!(deadlock, Some((Stuck::Deadlock, LOOKS_IDLE)));
        assert_eq!(looked(&[opener(FUTEX)]), Some((Stuck::NoWorkers, LOOKS_IDLE)));
        let mut circle = opener("running");
        circle.computed = COMPUTING_MAX + Duration::from_secs(1);
        assert_eq!(looked(&[circle]), Some((Stuck::Circle, 1)));
    }

    #[test]
    fn the_kernel_tells_who_waits() {
        let (sender, receiver) = mpsc::channel::<()>();
        let waiting = std::thread::Builder::new().name("sled-io-waiting".to_owned());
        let waiting = waiting.spawn(move || receiver.recv()).unwrap();
        let is_waiting = |thread: &Thread| thread.name == "sled-io-waiting" && thread.call == FUTEX;
        while !threads().iter().any(is_waiting) {
            std::thread::yield_now();
        }
        drop(sender);
        assert!(waiting.join().unwrap().is_err());
    }
}
