//! Sled in a separate process that gets killed, also on a disk that then loses unsynced data, if one can be mounted;
//! and a loss of power while megabytes are written but not yet synced: any of their pages may survive.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures_util::poll;
use klamm_faults::disk::{Disk, Survivors, Trouble};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::coop::unconstrained;

use super::{Held, Op, Said, Twin, has_disks, mounted, open, owner, reopened, wait_until_closed, work};
use crate::raft::Types;

const FOLDER: &str = "KLAMM_CONTRACT_FOLDER";
const SEED: &str = "KLAMM_CONTRACT_SEED";
/// More than any child process completes.
const ENDLESS: usize = 100_000;

/// The store and the seed of a process that [`spawn`] has started. `None` in an ordinary run of the tests.
fn assignment() -> Option<(PathBuf, u64)> {
    let folder = PathBuf::from(std::env::var_os(FOLDER)?);
    Some((folder, std::env::var(SEED).unwrap().parse().unwrap()))
}

/// Runs one of the processes below.
///
/// A store must not outlive its disk in the test's process. Sled's threads would go on, find the files of the next mount
/// under the same paths, and could keep the lock that sled has for all databases of a process.
fn spawn(process: &str, folder: &Path, seed: u64) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            &format!("store::contract_test::power::{process}"),
            "--nocapture",
        ])
        .env(FOLDER, folder)
        .env(SEED, seed.to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap()
}

/// The child process of [`kill_after`], not a test. Reports each begun or acknowledged operation on standard error.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_process_that_is_killed() {
    let Some((folder, seed)) = assignment() else { return };
    let mut log = open(&folder, &owner(5)).unwrap().log;
    // One system call for each line, because a killed process does not flush its buffers.
    let say = |said| eprintln!("{said:?}");
    work(&folder, &mut log, twin_of(seed), ENDLESS, say).await;
}

/// Most seeds write large entries, so that sled fills and reuses its segments.
fn twin_of(seed: u64) -> Twin {
    if seed.is_multiple_of(4) {
        Twin::new(seed)
    } else {
        Twin::with(seed, LARGE)
    }
}

/// Runs a child process on `folder`, and calls `kill` after `enough` acknowledgements. Returns the numbers of
/// acknowledged and of begun operations.
fn kill_after(enough: usize, folder: &Path, seed: u64, mut kill: impl FnMut(&mut Child)) -> (usize, usize) {
    let mut child = spawn("the_process_that_is_killed", folder, seed);
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let (mut acknowledged, mut begun) = (0, 0);
    let mut killed = false;
    // What it wrote before it died is still in the pipe.
    while let Some(Ok(line)) = lines.next() {
        match parse(&line) {
            Some(Said::Begun(number)) => begun = number,
            Some(Said::Acknowledged(number)) => acknowledged = number,
            // The last line may be incomplete.
            None => continue,
        }
        if acknowledged >= enough && !killed {
            kill(&mut child);
            killed = true;
        }
    }
    child.wait().unwrap();
    assert!(
        killed,
        "the process ended by itself after {acknowledged} acknowledgements"
    );
    // One more may have been begun if its line was lost.
    (acknowledged, begun + 1)
}

fn parse(line: &str) -> Option<Said> {
    let (what, number) = line.strip_suffix(')')?.split_once('(')?;
    let number = number.parse().ok()?;
    match what {
        "Begun" => Some(Said::Begun(number)),
        "Acknowledged" => Some(Said::Acknowledged(number)),
        _ => None,
    }
}

pub(super) async fn check(folder: &Path, seed: u64, mut twin: Twin, (acknowledged, begun): (usize, usize)) {
    let found = reopened(folder)
        .await
        .unwrap_or_else(|refused| panic!("seed {seed}: after {acknowledged} acknowledged operations: {refused}"));
    let allowed = twin.allows(&found, acknowledged, begun);
    assert!(
        allowed,
        "seed {seed}: acknowledged {acknowledged} of {begun}; found vote {:?}, purged {:?}, {} entries",
        found.vote,
        found.purged,
        found.entries.len()
    );
    // If a store's disk disappears while the store is being closed, it hangs, and so does every other one of this
    // process.
    wait_until_closed(folder);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_killed_process_loses_nothing_that_was_acknowledged() {
    for _ in 0..5 {
        let folder = tempfile::tempdir().unwrap();
        let seed = rand::random();
        let enough = rand::rng().random_range(1..150);
        let said = kill_after(enough, folder.path(), seed, |child| child.kill().unwrap());
        check(folder.path(), seed, twin_of(seed), said).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_loss_of_power_takes_nothing_that_was_acknowledged() {
    if !has_disks() {
        return;
    }
    for seed in seeds() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = mounted(folder.path());
        let at = disk.at().to_owned();
        let mut rng = StdRng::seed_from_u64(seed);
        let survivors = if seed % 5 == 1 {
            Survivors::None
        } else {
            Survivors::SomePages { seed }
        };
        let (enough, passing) = (rng.random_range(1..100), rng.random_range(1..10));
        // The power fails during an arbitrary sync, which is when the most data are at risk.
        let said = kill_after(enough, &at, seed, |child| {
            disk.set(Trouble::stall_syncs(Some(Duration::from_millis(1))).times(passing));
            disk.set(Trouble::stall_syncs(None));
            wait_for_stalls(&disk, passing + 1);
            child.kill().unwrap();
            println!("seed {seed}: {:?}", disk.power_loss(survivors).unwrap());
        });
        check(&at, seed, twin_of(seed), said).await;
    }
}

/// How many of a hundred entries are large: an operation has about 50 KB.
const LARGE: u32 = 30;
/// Operations that are acknowledged before the power fails.
const OPERATIONS: usize = 60;
/// The most operations that share the sync during which the power fails.
const UNSYNCED: usize = 60;
/// How long the first sync takes, so that the other operations queue behind it.
const FIRST_SYNC: Duration = Duration::from_millis(50);

fn wait_for_stalls(disk: &Disk, stalls: u64) {
    while disk.counters().stalled < stalls {
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// The child process of [`fail`], not a test. Completes [`OPERATIONS`] operations, and then queues appends and votes
/// until a truncation or a purge is next. After each report, the child waits for a line on standard input.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_process_that_loses_power() {
    let Some((folder, seed)) = assignment() else { return };
    let report = |said: Said| {
        eprintln!("{said:?}");
        std::io::stdin().read_line(&mut String::new()).unwrap();
    };
    let mut log = open(&folder, &owner(5)).unwrap().log;
    work(&folder, &mut log, Twin::with(seed, LARGE), OPERATIONS, |_| ()).await;
    let mut twin = Twin::with(seed, LARGE);
    twin.allows(&Held::default(), OPERATIONS, OPERATIONS);
    report(Said::Acknowledged(OPERATIONS));
    let (mut begun, mut votes) = (0, Vec::new());
    while begun < UNSYNCED {
        match twin.next() {
            Op::Append(entries) => log
                .append(entries, IOFlushed::signal(Types::oneshot().0))
                .await
                .unwrap(),
            Op::Vote(vote) => {
                // The first poll queues the vote, unless the task has used up its budget.
                let mut log = log.clone();
                let mut saving = Box::pin(unconstrained(async move { log.save_vote(&vote).await }));
                assert!(poll!(&mut saving).is_pending(), "a vote must wait for its sync");
                votes.push(saving);
            }
            // Raft waits for a truncation or a purge to finish.
            Op::TruncateAfter(_) | Op::Purge(_) => break,
        }
        begun += 1;
        if begun == 1 {
            report(Said::Begun(begun));
        }
    }
    report(Said::Begun(begun));
}

/// Stalls the disk, and returns the number of operations that the child then begins. The first operation has a slow sync
/// of its own. The other operations queue behind that sync, and share a second sync that never ends.
fn begin(disk: &Disk, child: &mut Child) -> usize {
    let mut reports = BufReader::new(child.stderr.as_mut().unwrap()).lines();
    let mut report = || {
        let line = reports.next().expect("the process reports").unwrap();
        parse(&line).unwrap_or_else(|| panic!("the process has failed: {line}"))
    };
    let mut proceed = || writeln!(child.stdin.as_mut().unwrap()).unwrap();
    assert_eq!(report(), Said::Acknowledged(OPERATIONS));
    let before = disk.counters().stalled;
    disk.set(Trouble::stall_syncs(Some(FIRST_SYNC)).times(1));
    disk.set(Trouble::stall_syncs(None));
    proceed();
    if report() == Said::Begun(0) {
        return 0;
    }
    wait_for_stalls(disk, before + 1);
    proceed();
    let Said::Begun(begun) = report() else {
        panic!("the child's last report must count the begun operations");
    };
    wait_for_stalls(disk, before + begun.min(2) as u64);
    begun
}

#[derive(Debug)]
#[allow(dead_code, reason = "the test prints them")]
enum Outcome {
    /// Everything that was acknowledged is there. So many pages were lost.
    Whole(u64),
    /// Sled cannot open its file. The controller says so, and copies the log from the others.
    Refused(String),
    Lost(String),
}

async fn fail(disk: &mut Disk, seed: u64) -> Outcome {
    let at = disk.at().to_owned();
    let mut child = spawn("the_process_that_loses_power", &at, seed);
    let begun = begin(disk, &mut child);
    // The killed child cannot exit until the power loss ends its stalled sync.
    child.kill().unwrap();
    let lost = disk.power_loss(Survivors::SomePages { seed }).unwrap();
    child.wait().unwrap();
    let found = reopened(&at).await;
    // A store must be closed before its disk goes.
    wait_until_closed(&at);
    let found = match found {
        Ok(found) => found,
        Err(refused) => return Outcome::Refused(refused),
    };
    let mut twin = Twin::with(seed, LARGE);
    if twin.allows(&found, OPERATIONS, OPERATIONS + begun) {
        Outcome::Whole(lost.pages)
    } else {
        let outline = |held: &Held| {
            let last = held.entries.last().map(|entry| entry.log_id.index);
            let term = held.vote.map(|vote| vote.leader_id.term);
            format!("term {term:?}, {} entries up to {last:?}", held.entries.len())
        };
        let allowed: Vec<String> = twin.states[OPERATIONS..].iter().map(outline).collect();
        Outcome::Lost(format!("found {}, but expected one of {allowed:?}", outline(&found)))
    }
}

fn seeds() -> std::ops::Range<u64> {
    let given = std::env::var("KLAMM_SEEDS").ok();
    let range = given.as_deref().and_then(|given| given.split_once(".."));
    range.map_or(0..4, |(from, to)| from.parse().unwrap()..to.parse().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_of_power_amid_megabytes_takes_nothing_that_was_acknowledged() {
    if !has_disks() {
        return;
    }
    for seed in seeds() {
        let folder = tempfile::tempdir().unwrap();
        let mut disk = mounted(folder.path());
        let outcome = fail(&mut disk, seed).await;
        println!("seed {seed}: {outcome:?}");
        assert!(matches!(outcome, Outcome::Whole(_)), "seed {seed}: {outcome:?}");
    }
}
