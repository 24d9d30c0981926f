//! Random histories of one group: members crash, answers are lost or duplicated, and the coordinator moves.
//!
//! The seed alone determines a history, and a failure prints it. For a while every fault may happen. Then the network
//! works again, and the group must become stable, with one owner for every partition, and process records again.
//!
//! The coordinator is a real [`Shard`] with a log. Records are committed some time after they are appended, answers
//! wait for that, and when the coordinator moves, uncommitted records may be lost. Members are models that implement
//! [`member::Member`]. To add a protocol, write a model for it and list it in [`World::recruit`].

mod classic;
mod consumer;
mod member;
mod network;
mod watch;
mod world;

use std::time::Duration;

use klamm_types::TopicId;
use world::World;

const GROUP: &str = "g";
const TOPIC: &str = "t";
const TOPIC_ID: TopicId = TopicId(klamm_types::Uuid([1; 16]));
const PARTITIONS: i32 = 12;

/// How long faults may happen.
const UNREST: Duration = Duration::from_secs(45);
/// How long the group may then take to become stable: a request times out, a session ends, a rebalance reaches its
/// timeout.
const REST: Duration = Duration::from_secs(90);

fn history(seed: u64) {
    let mut world = World::new(seed);
    world.run(UNREST);
    world.heal();
    world.come_to_rest(REST);
}

#[test]
fn random_histories_keep_the_promises() {
    const HISTORIES: u64 = 120;
    for seed in 0..HISTORIES {
        let outcome = std::panic::catch_unwind(|| history(seed));
        if let Err(panic) = outcome {
            eprintln!("the history of seed {seed} failed");
            std::panic::resume_unwind(panic);
        }
    }
}

#[test]
fn a_seed_decides_a_history() {
    let trace = |seed| {
        let mut world = World::new(seed);
        world.run(UNREST);
        world.trace()
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}
