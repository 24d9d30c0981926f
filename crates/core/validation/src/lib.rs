//! Schema validation: decides which records of a batch break their topic's rules.
//!
//! The caller supplies a [`Snapshot`] of the registry, and interrupts work that takes too long. A verdict depends only on the
//! record, the rules and the snapshot, never on time: an interrupted batch has no verdict.

mod contract;
mod json;
mod judge;
#[cfg(test)]
mod tests;
mod violation;

pub use contract::{Contract, Effort, STACK_BYTES};
pub use judge::{Judge, Membership, Snapshot, Undecided, header_of};
pub use violation::{Cause, Verdict, Violation, shortened};
