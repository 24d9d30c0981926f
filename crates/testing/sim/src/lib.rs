//! Simulates a cluster in one thread, from one seed. The replication core, group coordinator, log and controller are
//! the real code; disks, network and time are simulated.
//!
//! There are three to five brokers, several partitions and one of `__consumer_offsets`, producers, readers, groups of
//! both protocols, and transactions. Brokers crash, lose power and disks, are paused and cut off; disks are slow, full and damaged;
//! clocks drift and jump; the network delays and loses messages and breaks connections; the controller fails or makes
//! mistakes; group members come and go. The faults are a list of values that can be printed, shortened and run again
//! ([`Plan`]). After every step the invariants of `klamm-invariants` must hold, and once all faults have ended
//! everything must become healthy again.
//!
//! In some seeds, partitions also move: by hand, through the planner, and by self-healing after a broker is lost.
//! The topic may also begin as a mirror of a modelled cluster, and a share group may consume it. Retention may
//! delete its records by time and by size. A careless operator may send any request, and recover the quorum. The
//! topic may be tiered to a store that fails, and brokers may have several disks, between which replicas move.
//!
//! docs/contributing/testing.md lists what is real, what is modelled, and what does not run.

mod broker;
mod checks;
mod clients;
mod faults;
pub mod lives;
mod metadata;
mod mirror;
mod operator;
mod plan;
mod rng;
mod shares;
mod shrink;
mod tier;
mod transactions;
mod world;

pub use plan::{Fault, Options, Plan, Switch, What};
pub use shrink::{Shrunk, shrink};
pub use world::{Counts, Keep, Outcome, Violation, run, run_plan};

// For the tests as well as the program: with musl's allocator, which release builds use, a run takes twice as long.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
