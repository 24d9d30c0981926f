//! Breaks a cluster of real processes and checks that it keeps its guarantees.
//!
//! A fault is data ([`faults`]): the nodes it hits, and its steps. [`run`] starts a load, carries out the steps, reads
//! everything back and gets the verdict from `klamm-verify`. Every run becomes a line of the record ([`Line`]), and the
//! record a [`table`]. Only processes that this program has started are touched, unless the user gives commands
//! to signal and start the nodes of a running cluster.
//!
//! Packets pass through a TUN device and files through FUSE, because netem and device mapper are not always available,
//! and a real disk rarely drops unsynced data. A fault switch inside the server would test only the switch.

mod ask;
mod catalogue;
mod catch_up;
mod client_process;
mod clock_jumps;
mod cluster;
mod compacted;
mod damage;
mod delayed_end;
mod diagnosis;
pub mod disk;
mod environment;
mod fault;
mod fleet;
mod flood;
mod ledger;
mod loss;
mod member_process;
mod members;
mod moves;
pub mod network;
mod node_clock;
mod node_disk;
mod node_limits;
mod owners;
mod queue;
mod rack_reader;
mod record;
mod results;
mod run;
mod scene;
mod starvation;
mod steps;
mod storage;
mod testbed;
mod tls;
mod transactions;
mod wait;
mod why;
mod workloads;

pub use catalogue::{CHECKLIST, chosen, faults};
pub use client_process::{ClientArgs, run_client};
pub use cluster::{Cluster, Foreign};
pub use environment::Environment;
pub use fault::{Act, Fault, Loss, Need, Shape, Step, Target};
pub use fleet::{Fleet, Member, Peer, Placement, Program, Roles};
pub use member_process::{MemberArgs, run_member};
pub use node_clock::faketime_for;
pub use node_disk::SmallDisk;
pub use node_limits::MemoryLimit;
pub use queue::{HolderArgs, run_holder};
pub use record::{Counts, Line, Seen, Start, Summary, summaries};
pub use results::{page, table};
pub use run::run;
pub use testbed::{BEHIND_BYTES, Setup, Testbed};
