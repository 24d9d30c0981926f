//! Runs of several seeds, and the planted bugs that they must catch.

use std::time::{Duration, Instant};

use super::Planted;
use super::environment::Environment;
use super::report::Report;
use super::world::{Ending, run, run_failover};

/// Seeds from `KLAMM_SEEDS` (`0..1000`), or a few.
fn seeds() -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("KLAMM_SEEDS") else {
        return 0..3;
    };
    let (from, to) = text.split_once("..").expect("KLAMM_SEEDS is from..to");
    from.parse().unwrap()..to.parse().unwrap()
}

#[test]
fn seeds_keep_the_promises() {
    let begin = Instant::now();
    let mut reports = Vec::new();
    let mut failed = Vec::new();
    for seed in seeds() {
        match run(seed, None) {
            Ok(report) => {
                println!("seed {seed}: {report:?}");
                reports.push(report);
            }
            Err(failure) => {
                println!("{failure}\n");
                failed.push(seed);
            }
        }
    }
    summarize(&reports, begin.elapsed().as_secs_f64());
    assert!(failed.is_empty(), "broken promises in the seeds {failed:?}");
}

#[test]
fn seeds_elect_one_successor_in_every_environment() {
    // A plain run has time only for the hardest environment.
    let environments = match std::env::var_os("KLAMM_SEEDS") {
        Some(_) => &Environment::ALL[..],
        None => &[Environment::DistantWithSlowDisks],
    };
    let (mut failovers, mut repeated) = (0, 0);
    for seed in seeds().step_by(10) {
        for &environment in environments {
            for (ending, local_max) in [(Ending::Killed, 700), (Ending::Silent, 2_000)] {
                print!("seed {seed}, {environment:?}, {ending:?}: ");
                let failover = run_failover(seed, environment, ending).unwrap_or_else(|failure| panic!("{failure}"));
                println!("{failover:?}");
                assert!(failover.took < Duration::from_millis(local_max) + environment.commit_time() * 20);
                failovers += 1;
                repeated += usize::from(failover.is_repeated);
            }
        }
    }
    println!("{repeated} of {failovers} failovers needed a second election");
    assert!(repeated <= failovers / 200, "second elections must stay rare");
}

fn summarize(reports: &[Report], seconds: f64) {
    let of = reports.len().max(1);
    let share = |what: &str, had: fn(&Report) -> bool| {
        let seeds = reports.iter().filter(|report| had(report)).count();
        println!("  {what}: {} %", seeds * 100 / of);
    };
    println!(
        "{} seeds in {seconds:.1} s: {:.0} a minute; of them with",
        reports.len(),
        reports.len() as f64 * 60.0 / seconds
    );
    share("changes of leader", |report| report.leaderships > 1);
    share("snapshots installed", |report| report.snapshots_installed > 0);
    share("changes of voters", |report| report.voter_changes > 0);
    share("refused unsafe changes of voters", |report| report.unsafe_changes > 0);
    share("interrupted changes of voters", |report| report.changes_interrupted > 0);
    share("crashes", |report| report.crashes > 0);
    share("crashes with loss", |report| report.crashes_with_loss > 0);
    share("truncations", |report| report.truncations > 0);
    share("truncations of several entries", |report| report.truncated_max > 1);
    share("a lost store", |report| report.stores_lost > 0);
    share("a store that became an old copy", |report| report.copies_restored > 0);
    share("writes of unknown outcome", |report| report.unknown > 0);
    let writes: u64 = reports.iter().map(|report| report.writes).sum();
    let slowest = reports.iter().map(|report| report.healed_in_ms).max().unwrap_or(0);
    println!(
        "  {} acknowledged writes a seed; whole again within {slowest} ms",
        writes / of as u64
    );
}

/// The number of seeds in which a planted bug has to be caught as often as required.
const SEEDS_MAX: u64 = 300;

/// The first seeds in which a bug is caught.
fn caught(bug: Planted, times: usize) -> Vec<u64> {
    let seeds = (0..SEEDS_MAX).filter(|seed| match run(*seed, Some(bug)) {
        Ok(_) => false,
        Err(failure) => {
            let broken = failure.broken.lines().next().unwrap_or_default();
            println!("  {bug:?} in seed {seed}: {broken}");
            // A busy machine times out without any bug.
            !broken.ends_with("of real time")
        }
    });
    seeds.take(times).collect()
}

/// Two planted bugs are not here. `TruncateFromStart` is caught by the tests of the store's contract. Here it would
/// take three entries that only one node has, and a crash of that node at the second. `OldCopyTakesPart` is not
/// reliably caught: Raft sends the copy what it lacks, and two other nodes would have to lack what it has lost.
const BUGS: [Planted; 7] = [
    Planted::VoteBeforeFlush,
    Planted::AppendBeforeFlush,
    Planted::SnapshotWithoutMembers,
    Planted::ReadWithoutQuorum,
    Planted::PurgeBeforeSnapshot,
    Planted::ChangeLeftHalfDone,
    Planted::ChangeWithoutMajority,
];

#[test]
fn planted_bugs_are_caught() {
    // All of them take minutes. `scripts/prove quorum` tests them all, or one by its name.
    let asked = std::env::var("KLAMM_PLANTED").ok();
    let (bugs, times): (Vec<Planted>, usize) = match &asked {
        Some(asked) => (
            BUGS.into_iter()
                .filter(|bug| asked == "all" || *asked == format!("{bug:?}"))
                .collect(),
            5,
        ),
        None => (vec![Planted::AppendBeforeFlush], 1),
    };
    let table: Vec<(Planted, Vec<u64>)> = bugs.into_iter().map(|bug| (bug, caught(bug, times))).collect();
    for (bug, seeds) in &table {
        println!("{bug:?} is caught in the seeds {seeds:?}");
    }
    assert!(
        table.iter().all(|(_, seeds)| seeds.len() == times),
        "not caught {times} times in {SEEDS_MAX} seeds"
    );
}
