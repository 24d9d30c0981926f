//! The delivery of one partition's records to one share group (KIP-932). Kafka calls this pair a *share-partition*.
//!
//! The partition's leader keeps the locks in memory. The group's coordinator keeps the rest as a [`Stored`] value.
//! This crate makes the decisions of both sides, and does no I/O.

mod event;
mod stored;

pub use event::*;
pub use stored::*;
