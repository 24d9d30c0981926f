//! The quorum's durable state: the Raft log and vote in sled, and a small file with the identity of their store.
//!
//! Only `database` and the modules that open it use sled. The metadata snapshot is a plain file and belongs to the
//! state machine.

pub mod codec;
mod database;
mod failure;
mod guard;
pub mod identity;
mod log_store;
mod open;
mod rows;
mod sweeper;
pub mod sync_time;
#[cfg(test)]
pub mod test_model;
mod view;
mod writer;

pub use identity::Identity;
pub use log_store::{LogStore, Recovered};
pub use open::{KeptLog, Opened, Owner, StoreError, open, read_log, set_aside, write_fresh};

#[cfg(test)]
mod contract_test;
#[cfg(test)]
mod tests;
