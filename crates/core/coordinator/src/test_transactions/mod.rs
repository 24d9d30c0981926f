//! Random histories of transactions: producers with the same transactional ids fence each other, calls and answers are
//! lost or come twice, markers come late, and both coordinators die and load again.
//!
//! The seed alone determines a history, and a failure prints it. For a while every fault may happen. Then the network
//! works again, and every transaction must end. Checked all the time: a transaction has one outcome in all partitions,
//! and its offsets are visible only if it was committed.
//!
//! Both coordinators are real, with logs; the leaders of the written partitions are models ([`leader`]).

mod leader;
mod producer;
mod world;

use std::time::Duration;

use world::{Counts, World};

/// How long faults may happen.
const UNREST: Duration = Duration::from_secs(60);
/// How long everything may then take to end: the time-out of a transaction, and some calls.
const REST: Duration = Duration::from_secs(60);

fn history(seed: u64) -> Counts {
    let mut world = World::new(seed);
    world.run(UNREST);
    world.heal();
    world.run(REST);
    world.check_the_end();
    world.counts
}

#[test]
fn random_histories_keep_transactions_whole() {
    const HISTORIES: u64 = 100;
    let mut all = Counts::default();
    for seed in 0..HISTORIES {
        match std::panic::catch_unwind(|| history(seed)) {
            Ok(counts) => all.add(counts),
            Err(panic) => {
                eprintln!("the history of seed {seed} failed");
                std::panic::resume_unwind(panic);
            }
        }
    }
    assert!(all.is_varied(), "{all:?}");
}

#[test]
fn a_seed_decides_a_history() {
    assert_eq!(history(7), history(7));
    assert_ne!(history(7), history(8));
}
