//! Tests the store's contract on both databases. After a crash the store opens with everything that it had
//! acknowledged, and with nothing but the operations that it was given, in their order. Damage is detected.
//!
//! The model crashes in virtual time. Sled crashes in a separate process by `kill -9`, on a disk that loses unsynced
//! data if one can be mounted, and copies of its folder are damaged. Errors of the operating system do not count as
//! damage.

mod power;
mod refusals;

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use klamm_faults::disk::{Disk, NamesLast};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::vote::RaftLeaderId;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::{LogStore, open};
use crate::raft::snapshot::{self, State as MachineState};
use crate::raft::{Command, Entry, LeaderId, LogId, Payload, Types, Vote};
use crate::store::tests::owner;
use crate::test_simulation::{self, Loss, Planted, Simulation};

/// Appends that may be unfinished at the same time.
const OPEN_MAX: usize = 4;

/// The content of the store, or what it should be.
#[derive(Clone, Debug, Default, PartialEq)]
struct Held {
    vote: Option<Vote>,
    purged: Option<LogId>,
    entries: Vec<Entry>,
}

#[derive(Debug)]
enum Op {
    Vote(Vote),
    Append(Vec<Entry>),
    TruncateAfter(Option<LogId>),
    Purge(LogId),
}

/// A simple model of the store, which also chooses the next operation.
struct Twin {
    random: SmallRng,
    /// How many of a hundred entries are large.
    large: u32,
    term: u64,
    /// The expected content after each operation. The first item is the content before any.
    states: Vec<Held>,
    truncations: Vec<bool>,
}

impl Twin {
    fn new(seed: u64) -> Twin {
        Twin::with(seed, 5)
    }

    fn with(seed: u64, large: u32) -> Twin {
        Twin {
            random: SmallRng::seed_from_u64(seed),
            large,
            term: 0,
            states: vec![Held::default()],
            truncations: vec![false],
        }
    }

    fn next(&mut self) -> Op {
        let mut held = self.states.last().expect("the first is there").clone();
        let last = held.entries.last().map(|entry| entry.log_id).or(held.purged);
        let kind = if self.term == 0 {
            0
        } else {
            self.random.random_range(0..10)
        };
        let op = match kind {
            0 => {
                self.term += 1;
                let vote = Vote {
                    leader_id: LeaderId::new(self.term, 1),
                    committed: true,
                };
                held.vote = Some(vote);
                Op::Vote(vote)
            }
            1 if held.entries.len() > 1 => {
                let keep = self.random.random_range(0..held.entries.len());
                held.entries.truncate(keep);
                Op::TruncateAfter(held.entries.last().map(|entry| entry.log_id).or(held.purged))
            }
            2 if held.entries.len() > 8 => {
                let gone = self.random.random_range(1..held.entries.len());
                let upto = held.entries[gone - 1].log_id;
                held.entries.drain(..gone);
                held.purged = Some(upto);
                Op::Purge(upto)
            }
            _ => {
                let next = last.map_or(0, |id| id.index + 1);
                let count = self.random.random_range(1..4);
                let entries: Vec<Entry> = (next..next + count).map(|index| self.entry(index)).collect();
                held.entries.extend(entries.iter().cloned());
                Op::Append(entries)
            }
        };
        self.truncations.push(matches!(op, Op::TruncateAfter(_)));
        self.states.push(held);
        op
    }

    fn entry(&mut self, index: u64) -> Entry {
        let size = if self.random.random_range(0..100) < self.large {
            self.random.random_range(0..200_000)
        } else {
            self.random.random_range(0..500)
        };
        let leader_id = LeaderId::new(self.term, 1);
        let bytes = Bytes::from(vec![self.random.random(); size]);
        Entry {
            log_id: LogId { leader_id, index },
            payload: Payload::Normal(Command::Records(bytes)),
        }
    }

    /// Whether a store may contain `found` after `acknowledged` operations were acknowledged and `begun` were begun.
    fn allows(&mut self, found: &Held, acknowledged: usize, begun: usize) -> bool {
        while self.states.len() <= begun {
            self.next();
        }
        let whole = self.states[acknowledged..=begun].contains(found);
        // A truncation removes entries from the end, and a long append adds them at the end, in steps.
        let in_part = (acknowledged..begun).any(|before| {
            let (old, new) = (&self.states[before], &self.states[before + 1]);
            let (longer, shorter) = if self.truncations[before + 1] {
                (old, new)
            } else {
                (new, old)
            };
            let same = |state: &Held| (state.vote, state.purged) == (found.vote, found.purged);
            same(old)
                && same(new)
                && longer.entries.starts_with(&found.entries)
                && found.entries.len() >= shorter.entries.len()
        });
        whole || in_part
    }
}

/// The progress of the work, with the number of the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Said {
    Begun(usize),
    Acknowledged(usize),
}

/// Performs this many operations on the store, or fewer if something stops it.
async fn work(folder: &Path, log: &mut LogStore, mut twin: Twin, operations: usize, mut say: impl FnMut(Said)) {
    let mut open_appends = VecDeque::new();
    for number in 1..=operations {
        let op = twin.next();
        say(Said::Begun(number));
        match op {
            Op::Append(entries) => {
                let (sender, flushed) = Types::oneshot();
                log.append(entries, IOFlushed::signal(sender)).await.unwrap();
                open_appends.push_back((number, flushed));
            }
            op => {
                perform(folder, log, op).await;
                // The store keeps the order, so the earlier appends are done too.
                open_appends.clear();
                say(Said::Acknowledged(number));
            }
        }
        if open_appends.len() > OPEN_MAX
            && let Some((number, flushed)) = open_appends.pop_front()
        {
            flushed.await.unwrap().unwrap();
            say(Said::Acknowledged(number));
        }
    }
    for (number, flushed) in open_appends {
        flushed.await.unwrap().unwrap();
        say(Said::Acknowledged(number));
    }
}

async fn perform(folder: &Path, log: &mut LogStore, op: Op) {
    match op {
        Op::Vote(vote) => log.save_vote(&vote).await.unwrap(),
        Op::TruncateAfter(last) => log.truncate_after(last).await.unwrap(),
        Op::Purge(upto) => {
            let state = MachineState {
                applied: Some(upto),
                ..MachineState::default()
            };
            snapshot::write(folder, &state.encode()).unwrap();
            log.purge(upto).await.unwrap();
        }
        Op::Append(_) => unreachable!("appends are not awaited one by one"),
    }
}

/// The content of the store in `folder`, or why it does not open.
async fn reopened(folder: &Path) -> Result<Held, String> {
    let opened = open(folder, &owner(6)).map_err(|error| error.to_string())?;
    if let Some(damage) = opened.damage {
        return Err(damage);
    }
    let mut log = opened.log;
    Ok(Held {
        vote: log.read_vote().await.unwrap(),
        purged: log.get_log_state().await.unwrap().last_purged_log_id,
        entries: log.try_get_log_entries(0..).await.map_err(|error| error.to_string())?,
    })
}

/// Performs operations on a new store in `folder`, closes it, and returns its content.
async fn filled(folder: &Path, seed: u64, operations: usize) -> Held {
    {
        let mut log = open(folder, &owner(5)).unwrap().log;
        work(folder, &mut log, Twin::new(seed), operations, |_| ()).await;
    }
    let closed = reopened(folder).await;
    wait_until_closed(folder);
    let mut twin = Twin::new(seed);
    twin.allows(&Held::default(), operations, operations);
    let whole = twin.states.pop().unwrap();
    assert_eq!(closed, Ok(whole.clone()), "seed {seed}: undamaged");
    whole
}

/// Waits until the store in `folder` is closed: its writer does that after the last handle is dropped.
fn wait_until_closed(folder: &Path) {
    std::fs::File::open(folder.join("raft/db")).unwrap().lock().unwrap();
}

/// Whether disks of `klamm_faults` can be mounted here. In CI this is required.
fn has_disks() -> bool {
    let has = rustix::process::geteuid().is_root() && Path::new("/dev/fuse").exists();
    if !has {
        assert!(std::env::var_os("CI").is_none(), "a disk needs root and /dev/fuse");
        klamm_tests::skip("a disk that can be harmed needs root and /dev/fuse");
    }
    has
}

/// An empty disk in `folder`.
fn mounted(folder: &Path) -> Disk {
    let (backing, at) = (folder.join("backing"), folder.join("at"));
    std::fs::create_dir(&at).unwrap();
    Disk::mount_with(&backing, &at, NamesLast::WithTheirFolder).unwrap()
}

fn paused() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_time().start_paused(true).build().unwrap()
}

/// Works on the model, crashes it at a time chosen by the seed, and opens it again.
fn crash_the_model(seed: u64, planted: Option<Planted>) -> Result<(), String> {
    let _simulation = Simulation::begin(seed, planted);
    let folder = tempfile::tempdir_in("/dev/shm")
        .or_else(|_| tempfile::tempdir())
        .unwrap();
    let (mut acknowledged, mut begun) = (0, 0);
    paused().block_on(async {
        let mut log = open(folder.path(), &owner(5)).unwrap().log;
        let worked = work(folder.path(), &mut log, Twin::new(seed), 60, |said| match said {
            Said::Begun(number) => begun = number,
            Said::Acknowledged(number) => acknowledged = number,
        });
        let moment = Duration::from_millis(test_simulation::number::<u64>() % 150);
        // The timeout is the crash.
        let _ = tokio::time::timeout(moment, worked).await;
    });
    test_simulation::crash(folder.path(), Loss::Some);
    let found = paused().block_on(reopened(folder.path()))?;
    if Twin::new(seed).allows(&found, acknowledged, begun) {
        Ok(())
    } else {
        Err(format!("acknowledged {acknowledged} of {begun}, found {found:?}"))
    }
}

#[test]
fn the_model_keeps_the_contract() {
    for seed in 0..200 {
        assert_eq!(crash_the_model(seed, None), Ok(()), "seed {seed}");
    }
}

/// The number of seeds in which a planted bug has to break the contract five times.
const SEEDS_MAX: usize = 500;

#[test]
fn planted_bugs_break_the_contract() {
    for bug in [
        Planted::VoteBeforeFlush,
        Planted::AppendBeforeFlush,
        Planted::PurgeBeforeSnapshot,
        Planted::TruncateFromStart,
    ] {
        let broken = (0..SEEDS_MAX).filter(|seed| crash_the_model(*seed as u64, Some(bug)).is_err());
        let caught: Vec<usize> = broken.take(5).collect();
        println!("{bug:?}: seeds {caught:?}");
        assert_eq!(caught.len(), 5, "{bug:?} in {SEEDS_MAX} seeds");
    }
}
