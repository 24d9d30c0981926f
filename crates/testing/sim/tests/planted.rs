//! Every planted bug is caught: each is put back into the cores, and must then break an invariant in several seeds.
//!
//! Prints which invariant catches which bug, and within how many seeds. Only debug builds have planted bugs.
//!
//! A bug that random seeds rarely expose has a pinned plan, `plans/<bug>.plan`. The plan must fail with the bug and pass
//! without the bug, so a stale plan fails the test.
#![cfg(debug_assertions)]

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicUsize, Ordering};

use klamm_invariants::Invariant;
use klamm_sim::{Keep, Options, Plan, Switch, run, run_plan};
use klamm_types::planted::{Bug, plant};
use parking_lot::Mutex;

/// If a bug shows in fewer than [`catches_needed`] of this many seeds, the simulated faults don't exercise it.
const SEEDS: u64 = 200;

/// One, or five with `KLAMM_PLANTED=all`.
fn catches_needed() -> usize {
    if std::env::var("KLAMM_PLANTED").as_deref() == Ok("all") {
        5
    } else {
        1
    }
}

/// The number of seeds within which a bug must be caught.
const fn seeds_for(bug: Bug) -> u64 {
    match bug {
        // Show only if a disk fails, which happens in a third of the seeds.
        Bug::TrustEmptyDirectory | Bug::TrustPageCache => 2 * SEEDS,
        // Shows only if a leader's append fails, and the log is then written again in the same epoch.
        Bug::LeadOnAfterFailedAppend => 4 * SEEDS,
        // Shows only if a removed replica is soon added again.
        Bug::KeepEpochOnRemoval => 4 * SEEDS,
        // Shows only if the damaged file is a transaction index, and its replica serves a reader before the repair.
        Bug::TrustAbortIndex => 4 * SEEDS,
        // Shows only if the power fails soon after a half of the journal was used again.
        Bug::OverwriteJournal => 2 * SEEDS,
        // Shows only if a move is cancelled while a new replica is in the ELR.
        Bug::KeepRemovedEligible => 4 * SEEDS,
        // Shows only if an unclean election at the source replaces copied records.
        Bug::TrustSourceLog => 4 * SEEDS,
        // Show only in a race of a few milliseconds, once per seed.
        Bug::AcceptLateCopy | Bug::PromoteAtZeroLag => 4 * SEEDS,
        // Show only if consumers return to a leader that does not know that it is deposed.
        Bug::TrustDeposedShareLeader | Bug::DeliverWithoutLease => 2 * SEEDS,
        // Shows only if the lost file is the first segment, and its broker restarts before the repair.
        Bug::TakeAbsenceForDeletion => 4 * SEEDS,
        // Shows in about one seed of a hundred.
        Bug::ForgiveGapAfterReuse => 4 * SEEDS,
        _ => SEEDS,
    }
}

/// Seeds without moves cannot catch these bugs, so they are skipped.
const NEED_MOVES: [Bug; 5] = [
    Bug::FinishBelowMinimum,
    Bug::KeepRemovedEligible,
    Bug::KeepEpochOnRemoval,
    Bug::HostBeforeRename,
    Bug::DeleteBeforeMoveEnds,
];
/// All seeds have a mirror for these bugs, and no seed has one for the other bugs.
const NEED_MIRRORING: [Bug; 5] = [
    Bug::KeepSourceProducers,
    Bug::KeepSourceEpochs,
    Bug::AcceptLateCopy,
    Bug::PromoteAtZeroLag,
    Bug::TrustSourceLog,
];
/// The same for share groups.
const NEED_SHARING: [Bug; 8] = [
    Bug::CountUnsentDelivery,
    Bug::KeepStartInMemory,
    Bug::ConfirmBeforeStored,
    Bug::TrustDeposedShareLeader,
    Bug::DeliverWithoutLease,
    Bug::DropLocksOnReload,
    Bug::ArchiveBeforeDeadLetter,
    Bug::FetchBesideLastAttempt,
];
/// The same for share groups with key order.
const NEED_KEY_ORDER: [Bug; 3] = [
    Bug::UnblockBeforeStored,
    Bug::ForgetKeysOnLoad,
    Bug::UnblockBeforeDeadLetter,
];
/// The same for share groups with backoff.
const NEED_BACKOFF: [Bug; 1] = [Bug::SkipBackoffOnLoad];
/// The same for retention.
const NEED_RETENTION: [Bug; 4] = [
    Bug::ExpireUncommitted,
    Bug::ExpireByFirstBatch,
    Bug::KeepTooFewBytes,
    Bug::CountBytesTwice,
];
/// The same for the bucket.
const NEED_TIERING: [Bug; 5] = [
    Bug::TakePutForCommit,
    Bug::LeadAgainstTier,
    Bug::CountBytesTwice,
    Bug::ForgetLaterAborts,
    Bug::DeleteBeforeUpload,
];
/// The same for several disks.
const NEED_DISKS: [Bug; 2] = [Bug::SwitchToUnsyncedCopy, Bug::ResumeUnansweredSwitch];
/// The first seeds that catch the rare bugs, from the table that this test prints. The search begins there and wraps
/// around, so an outdated entry only costs time.
const LATE_SEEDS: [(Bug, u64); 17] = [
    (Bug::LoseEpochFile, 62),
    (Bug::KeepEpochOnRemoval, 32),
    (Bug::TakeAbsenceForDeletion, 102),
    (Bug::TrustAbortIndex, 334),
    (Bug::OrderPointsByTime, 41),
    (Bug::LeadOnAfterFailedAppend, 246),
    (Bug::TrustEmptyDirectory, 38),
    (Bug::TrustOldSnapshot, 20),
    (Bug::TrustPageCache, 66),
    (Bug::AcceptLateCopy, 80),
    (Bug::PromoteAtZeroLag, 141),
    (Bug::LeadAgainstTier, 40),
    (Bug::FinishBelowMinimum, 27),
    (Bug::KeepRemovedEligible, 22),
    (Bug::TrustDeposedShareLeader, 263),
    (Bug::DeliverWithoutLease, 145),
    (Bug::TrustSourceLog, 57),
];
/// Only the lives of several clusters expose these bugs.
const LIVES: [Bug; 5] = [
    Bug::KeepInheritedObjects,
    Bug::TakeOverRunningCluster,
    Bug::SweepWholeOrigin,
    Bug::OrderPointsByTime,
    Bug::IgnoreSecondWriter,
];
const THREADS: usize = 2;

/// The results for one bug. No more seeds are run once enough of them have caught it.
#[derive(Debug)]
struct Caught {
    bug: Bug,
    /// The broken invariants, with the number of seeds.
    by: BTreeMap<Invariant, usize>,
    seeds: u64,
    first: Option<u64>,
}

impl Caught {
    fn count(&self) -> usize {
        self.by.values().sum()
    }
}

fn hunt_in_lives(bug: Bug) -> Caught {
    let mut caught = Caught {
        bug,
        by: BTreeMap::new(),
        seeds: 0,
        first: None,
    };
    let start = LATE_SEEDS.iter().find(|late| late.0 == bug).map_or(0, |late| late.1);
    klamm_types::planted::plant(Some(bug));
    while caught.seeds < 4 * SEEDS && caught.count() < catches_needed() {
        let seed = start + caught.seeds;
        if let Some(broken) = klamm_sim::lives::run(seed).broken {
            *caught.by.entry(broken.invariant).or_default() += 1;
            caught.first.get_or_insert(seed);
        }
        caught.seeds += 1;
    }
    caught
}

fn hunt(bug: Bug) -> Caught {
    let only_for = |bugs: &[Bug]| Some(if bugs.contains(&bug) { Switch::On } else { Switch::Off });
    let options = Options {
        bug: Some(bug),
        mirroring: only_for(&NEED_MIRRORING),
        sharing: only_for(&[&NEED_SHARING[..], &NEED_KEY_ORDER, &NEED_BACKOFF].concat()),
        backoff: only_for(&NEED_BACKOFF),
        key_order: only_for(&NEED_KEY_ORDER),
        streams: only_for(&[Bug::GrantHeldTask, Bug::IgnoreSiblingThreads]),
        retention: only_for(&NEED_RETENTION),
        eager_compaction: only_for(&[Bug::MissExpiredTombstones, Bug::MissExpiredMarkers]),
        careless: only_for(&[Bug::TrustRecoveredIsr]),
        tiering: only_for(&NEED_TIERING),
        disks: only_for(&NEED_DISKS),
        threads: only_for(&[Bug::IgnoreFormerJournals]),
        corruption: only_for(&[Bug::TakeAbsenceForDeletion, Bug::TrustAbortIndex]),
        old_copies: only_for(&[Bug::TrustOldSnapshot]),
        refusals: only_for(&[Bug::ForgiveGapAfterCommit, Bug::ForgiveGapAfterReuse]),
        passing_faults: Some(Switch::Off),
        demotions: Some(Switch::Off),
        ..Options::default()
    };
    let mut caught = Caught {
        bug,
        by: BTreeMap::new(),
        seeds: 0,
        first: None,
    };
    let start = LATE_SEEDS
        .iter()
        .find(|(late, _)| *late == bug)
        .map_or(0, |late| late.1);
    while caught.seeds < seeds_for(bug) && caught.count() < catches_needed() {
        let seed = (start + caught.seeds) % seeds_for(bug);
        caught.seeds += 1;
        if NEED_MOVES.contains(&bug) && !Plan::draw(seed, &options).setup.moves {
            continue;
        }
        if let Some(violation) = run(seed, options, Keep::Nothing).violation {
            *caught.by.entry(violation.broken.invariant).or_default() += 1;
            caught.first.get_or_insert(seed);
        }
    }
    caught
}

fn table(all: &[Caught]) -> String {
    let mut table = format!(
        "{:<28} {:>11} {:>12}  broken invariants\n",
        "planted bug",
        "first seed",
        format!("{} caught in", catches_needed())
    );
    for caught in all {
        let by: Vec<String> = caught
            .by
            .iter()
            .map(|(invariant, count)| format!("{invariant} ({count})"))
            .collect();
        let (name, by) = (caught.bug.name(), by.join(", "));
        let first = caught.first.map_or("-".to_owned(), |seed| seed.to_string());
        let within = if caught.count() < catches_needed() {
            "never".to_owned()
        } else {
            format!("{} seeds", caught.seeds)
        };
        writeln!(table, "{name:<28} {first:>11} {within:>12}  {by}").expect("writing to a string cannot fail");
    }
    table
}

#[test]
fn every_planted_bug_is_caught_by_several_seeds() {
    let (next, found) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(&bug) = Bug::ALL.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if LIVES.contains(&bug) {
                        let caught = hunt_in_lives(bug);
                        found.lock().push(caught);
                    } else if pinned_plan(bug).is_none() {
                        let caught = hunt(bug);
                        found.lock().push(caught);
                    }
                }
            });
        }
    });
    let mut found = found.into_inner();
    found.sort_by_key(|caught| caught.bug as usize);
    let table = table(&found);
    println!("{table}");
    let missed = found.iter().any(|caught| caught.count() < catches_needed());
    assert!(!missed, "some planted bugs are caught by too few seeds");
}

fn pinned_plan(bug: Bug) -> Option<Plan> {
    let text = std::fs::read_to_string(format!("tests/plans/{}.plan", bug.name())).ok()?;
    Some(text.parse().expect("a pinned plan is valid"))
}

/// A change of behaviour shifts the timing, so the search tries other noise. Store the printed value in the plan.
#[test]
fn every_pinned_plan_fails_with_its_bug_and_passes_without_it() {
    let violation = |bug: Option<Bug>, plan: &Plan| {
        plant(bug);
        run_plan(plan.clone(), Keep::Nothing).violation
    };
    let (mut pinned, mut stale) = (0, Vec::new());
    for (bug, plan) in Bug::ALL.iter().filter_map(|&bug| Some((bug, pinned_plan(bug)?))) {
        pinned += 1;
        let mut variants = (plan.noise..plan.noise + SEEDS).map(|noise| Plan { noise, ..plan.clone() });
        let Some((found, plan)) = variants.find_map(|plan| Some((violation(Some(bug), &plan)?, plan))) else {
            stale.push(bug.name());
            continue;
        };
        println!("{}, noise {}: {}", bug.name(), plan.noise, found.broken);
        assert_eq!(violation(None, &plan), None, "{} without the bug", bug.name());
    }
    assert!(stale.is_empty(), "these plans no longer expose their bugs: {stale:?}");
    assert_eq!(
        pinned,
        std::fs::read_dir("tests/plans").unwrap().count(),
        "a plan is named after no bug"
    );
}
