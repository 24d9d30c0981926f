//! Breaks a cluster of real processes and checks that it keeps its promises.
//!
//! A fault is data ([`faults`]): the nodes it hits, and its steps. [`run`] starts a load, carries out the steps, reads
//! everything back and gets the verdict from `klamm-verify`. Every run becomes a line of the record ([`Line`]), and the
//! record a page ([`page`]). Only processes that this program has started are touched, unless the user gives commands
//! to signal and start the nodes of a running cluster.

mod ask;
mod catalogue;
mod catch_up;
mod client_process;
mod clock_jumps;
mod cluster;
mod compacted;
pub mod disk;
mod fault;
mod fleet;
mod flood;
mod ground;
mod harm;
mod ledger;
mod loss;
mod member_process;
mod members;
mod moves;
pub mod network;
mod node_clock;
mod node_disk;
mod others;
mod owners;
mod page;
mod queue;
mod rack_reader;
mod record;
mod run;
mod scene;
mod steps;
mod tls;
mod transactions;
mod why;

pub use catalogue::{CHECKLIST, chosen, faults};
pub use client_process::{ClientArgs, run_client};
pub use cluster::{Cluster, Foreign};
pub use fault::{Act, Fault, Loss, Need, Shape, Step, Target};
pub use fleet::{Fleet, Member, Peer, Placement, Program, Roles};
pub use ground::{BEHIND_BYTES, Ground, Setup};
pub use member_process::{MemberArgs, run_member};
pub use node_clock::faketime_for;
pub use node_disk::SmallDisk;
pub use page::page;
pub use queue::{HolderArgs, run_holder};
pub use record::{Counts, Line, Seen, Summary, summaries};
pub use run::run;
