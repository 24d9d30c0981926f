//! The controller quorum: Raft over the metadata log, and the shell that carries out what the metadata core decides.
//!
//! ```text
//!   broker ──ControllerClient──► services ──► shell (owns the metadata core) ──propose──► openraft ──► sled
//!     ▲                                          ▲                                            │
//!     └── metadata stream ◄── feed ◄─────────────┴──────────── state machine ◄──── applied ◄──┘
//! ```
//!
//! Only this crate uses openraft and sled. Decisions about brokers and partitions are made in `klamm-metadata`. A node
//! without the controller role uses [`ControllerClient`].

mod config;
mod controller;
mod node;
mod peers;
mod plans;
mod quorum;
mod raft;
mod remote;
mod service;
mod shell;
pub mod spans;
mod store;
mod system;
mod workload;

pub use config::{ControllerConfig, Timing};
pub use controller::{Controller, StartError, VoterChangeError};
pub use quorum::describe::{DescribeError, MemberDescription, QuorumDescription};
pub use quorum::levels::Program;
pub use quorum::progress::BrokerProgress;
pub use quorum::voters::{VoterAction, VoterChange};
pub use quorum::{backup, recover};
pub use raft::snapshot::SnapshotError;
pub use remote::{
    ControllerClient, MetadataEvent, MetadataFollower, Session, SessionEnd, SessionError, SubmitError, Unanswered,
};
pub use store::StoreError;
pub use workload::Workload;

#[cfg(test)]
mod test_simulation;
#[cfg(test)]
mod tests;
