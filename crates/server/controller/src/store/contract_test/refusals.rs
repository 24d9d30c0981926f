//! Stores that do not open. A damaged copy of a store's folder opens with everything that was acknowledged, or is
//! reported as damaged. After errors of the operating system (no space, failed reads, missing permissions, too many
//! open files) the store stays undamaged, and opens again once the cause is gone.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use klamm_faults::disk::{Disk, Survivors, Trouble};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::power::check;
use super::{Held, Said, Twin, filled, has_disks, mounted, open, owner, reopened, wait_until_closed, work};
use crate::store::StoreError;
use crate::store::tests::copy_folder;

const TRIALS: u32 = 60;

#[derive(Debug)]
enum Damage {
    Flip { at: u64, bit: u8 },
    Zero { at: u64, bytes: usize },
    Cut { to: u64 },
    Remove,
}

pub fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        if entry.file_type().unwrap().is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.push(entry.path());
        }
    }
    found.sort();
    found
}

fn damage(path: &Path, used: u64, random: &mut SmallRng) -> Damage {
    let at = random.random_range(0..used.max(1));
    match random.random_range(0..8) {
        0..=2 => Damage::Flip {
            at,
            bit: random.random_range(0..8),
        },
        3 | 4 => Damage::Zero {
            at: at & !4095,
            bytes: 4096,
        },
        5 | 6 => Damage::Cut { to: at },
        _ if path.ends_with("db") => Damage::Cut { to: used * 3 / 4 },
        _ => Damage::Remove,
    }
}

fn harm(path: &Path, damage: &Damage) {
    let mut bytes = fs::read(path).unwrap();
    match *damage {
        Damage::Remove => return fs::remove_file(path).unwrap(),
        Damage::Cut { to } => bytes.truncate(to as usize),
        Damage::Flip { at, bit } => {
            if let Some(byte) = bytes.get_mut(at as usize) {
                *byte ^= 1 << bit;
            }
        }
        Damage::Zero { at, bytes: count } => {
            let end = bytes.len().min(at as usize + count);
            bytes[at as usize..end].fill(0);
        }
    }
    fs::write(path, bytes).unwrap();
}

/// The size of the file without the zeros at its end.
fn used(path: &Path) -> u64 {
    let bytes = fs::read(path).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |at| at as u64 + 1)
}

/// Before the store had a mark of what was acknowledged, it opened with fewer entries if the database was cut short or
/// one of its pages was zeroed: sled takes that for the end of the data.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn damage_is_never_a_shorter_log() {
    let seed = rand::random();
    let original = tempfile::tempdir().unwrap();
    let whole = filled(original.path(), seed, OPERATIONS).await;
    let mut random = SmallRng::seed_from_u64(seed);
    let names: Vec<PathBuf> = files(original.path());
    let mut refused = 0;
    for _ in 0..TRIALS {
        let copy = tempfile::tempdir().unwrap();
        copy_folder(original.path(), copy.path());
        // The database itself in half of the trials.
        let path = match random.random_range(0..2) {
            0 => original.path().join("raft/db"),
            _ => names[random.random_range(0..names.len())].clone(),
        };
        let path = copy.path().join(path.strip_prefix(original.path()).unwrap());
        let damage = damage(&path, used(&path), &mut random);
        harm(&path, &damage);
        match reopened(copy.path()).await {
            Err(why) => {
                println!(
                    "{damage:?} of {}: {why}",
                    path.strip_prefix(copy.path()).unwrap().display()
                );
                refused += 1;
            }
            Ok(found) => assert!(
                found == whole,
                "seed {seed}: {damage:?} of {} came up with vote {:?}, {} of {} entries",
                path.display(),
                found.vote,
                found.entries.len(),
                whole.entries.len()
            ),
        }
    }
    assert!(refused > 0, "no damage mattered");
    println!("seed {seed}: {refused} of {TRIALS} damaged copies were refused");
}

const FOLDER: &str = "KLAMM_REFUSED_FOLDER";
const OPERATIONS: usize = 80;
const PAGE: u64 = 4096;
/// How many pages of the database are made unreadable, one after another, after one page of each file.
const SPOILT: usize = 12;

/// Why the store does not open. Panics if the store is taken for damaged.
fn refusal(folder: &Path) -> String {
    match open(folder, &owner(6)) {
        Err(error @ (StoreError::Refused { .. } | StoreError::Io { .. })) => format!("{:#}", anyhow::Error::new(error)),
        Err(error) => panic!("{error}"),
        Ok(opened) => panic!("it opened; damage: {:?}", opened.damage),
    }
}

fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| (path.clone(), fs::read(path).unwrap());
    files(folder).into_iter().map(read).collect()
}

async fn assert_whole(folder: &Path, whole: &Held, after: &str) {
    assert_eq!(reopened(folder).await.as_ref(), Ok(whole), "after {after}");
    wait_until_closed(folder);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_disk_that_refuses_costs_no_store() {
    if !has_disks() {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let disk = mounted(folder.path());
    let seed = rand::random();
    println!("seed {seed}");
    let whole = filled(disk.at(), seed, OPERATIONS).await;
    for (trouble, told) in [
        (Trouble::full(), "free some space"),
        (Trouble::fail_writes(), "check the disk"),
        (Trouble::fail_syncs(), "check the disk"),
    ] {
        disk.set(trouble);
        let refused = refusal(disk.at());
        assert!(refused.contains(told), "{refused}");
        disk.heal();
        assert_whole(disk.at(), &whole, &refused).await;
    }
    let mut random = SmallRng::seed_from_u64(seed);
    let all = files(disk.at()).len();
    for number in 0..all + SPOILT {
        // Listed again each time, because sled renames some files.
        let database = disk.at().join("raft/db");
        let path = files(disk.at()).into_iter().nth(number).unwrap_or(database);
        let page = random.random_range(0..fs::metadata(&path).unwrap().len().div_ceil(PAGE).max(1));
        let name = path.strip_prefix(disk.at()).unwrap().to_str().unwrap();
        let before = contents(&disk.content());
        disk.spoil(name, page * PAGE..(page + 1) * PAGE);
        let refused = refusal(disk.at());
        disk.heal();
        assert!(
            contents(&disk.content()) == before,
            "page {page} of {name}: files were changed"
        );
        assert_whole(disk.at(), &whole, &format!("page {page} of {name}: {refused}")).await;
    }
}

/// Works until the disk fails with `trouble`. Returns how many operations were acknowledged and begun.
async fn work_until(disk: &Arc<Disk>, seed: u64, trouble: Trouble) -> (usize, usize) {
    let said = Arc::new(Mutex::new((0, 0)));
    let (telling, troubled) = (Arc::clone(&said), Arc::clone(disk));
    let enough = SmallRng::seed_from_u64(seed).random_range(1..60);
    let mut trouble = Some(trouble);
    let task = tokio::spawn(async move {
        let folder = troubled.at().to_owned();
        let mut log = open(&folder, &owner(5)).unwrap().log;
        let say = |now| {
            let mut said = telling.lock();
            match now {
                Said::Begun(number) => said.1 = number,
                Said::Acknowledged(number) => said.0 = number,
            }
            if said.0 >= enough
                && let Some(trouble) = trouble.take()
            {
                troubled.set(trouble);
            }
        };
        work(&folder, &mut log, Twin::new(seed), 10 * OPERATIONS, say).await;
    });
    assert!(task.await.unwrap_err().is_panic(), "seed {seed}: nothing was refused");
    *said.lock()
}

/// The store is opened once more before the power fails, because that may have read data which was only in memory.
async fn refuse_and_fail(trouble: Trouble) {
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(mounted(folder.path()));
    let seed = rand::random();
    println!("seed {seed}: {trouble:?}");
    let said = work_until(&disk, seed, trouble).await;
    disk.heal();
    let at = disk.at().to_owned();
    check(&at, seed, Twin::new(seed), said).await;
    let mut disk = Arc::into_inner(disk).unwrap();
    disk.power_loss(Survivors::SomePages { seed }).unwrap();
    check(&at, seed, Twin::new(seed), said).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_write_that_is_refused_takes_nothing_that_was_acknowledged() {
    if has_disks() {
        refuse_and_fail(Trouble::full()).await;
        refuse_and_fail(Trouble::fail_writes()).await;
    }
}

/// After a failed sync, the operating system has data in memory that never reached the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_sync_that_fails_takes_nothing_that_was_acknowledged() {
    if has_disks() {
        refuse_and_fail(Trouble::fail_syncs()).await;
    }
}

/// Runs one of the tests below in a separate process, on `folder`.
fn in_a_process(test: &str, folder: &Path, change: impl FnOnce(&mut Command)) {
    // Other users can run the program under this name even if they have no access to its folder.
    let mut command = Command::new("/proc/self/exe");
    let name = format!("store::contract_test::refusals::{test}");
    command.args(["--exact", &name, "--nocapture"]).env(FOLDER, folder);
    change(&mut command);
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// Not a test by itself: opens the store with a growing limit for open files.
#[test]
fn the_process_that_may_open_few_files() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let mut limit = getrlimit(Resource::Nofile);
    let before = contents(&folder);
    for files in 3..64 {
        limit.current = Some(files);
        setrlimit(Resource::Nofile, limit).unwrap();
        match open(&folder, &owner(6)) {
            Ok(opened) => return assert_eq!(opened.damage, None, "{files} files"),
            Err(error) => {
                let refused = format!("{:#}", anyhow::Error::new(error));
                assert!(refused.contains("limit on open files"), "{files} files: {refused}");
                limit.current = limit.maximum;
                setrlimit(Resource::Nofile, limit).unwrap();
                assert!(contents(&folder) == before, "{files} files: they were changed");
            }
        }
    }
    panic!("it never opened");
}

/// Not a test by itself: opens a store without the necessary permissions.
#[test]
fn the_process_without_rights() {
    let Some(folder) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    let refused = refusal(&folder);
    assert!(refused.contains("read and write access"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limit_or_a_missing_right_costs_no_store() {
    let folder = tempfile::tempdir().unwrap();
    let whole = filled(folder.path(), rand::random(), OPERATIONS).await;
    in_a_process("the_process_that_may_open_few_files", folder.path(), |_| ());
    assert_whole(folder.path(), &whole, "too few files").await;
    if !rustix::process::geteuid().is_root() {
        klamm_tests::skip("only root can be another user");
        return;
    }
    let allow = |path: &Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
    let mut paths = files(folder.path());
    paths.push(folder.path().join("raft"));
    // Files that are only read need not be writable.
    let written = ["db", "acknowledged", "raft"];
    let is_written = |path: &Path| written.iter().any(|name| path.ends_with(name));
    let forbidden = |path: &PathBuf| [(path.clone(), 0), (path.clone(), 0o555)];
    for (path, mode) in paths.iter().flat_map(forbidden) {
        if mode != 0 && !is_written(&path) {
            continue;
        }
        allow(folder.path(), 0o777);
        paths.iter().for_each(|path| allow(path, 0o777));
        allow(&path, mode);
        let before = contents(folder.path());
        in_a_process("the_process_without_rights", folder.path(), |command| {
            command.uid(65534).gid(65534);
        });
        let is_same = contents(folder.path()) == before;
        assert!(is_same, "{} {mode:o}: files were changed", path.display());
    }
    assert_whole(folder.path(), &whole, "missing rights").await;
}
