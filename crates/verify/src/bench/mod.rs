//! The timed loops of `klamm bench`, which must be optimised. Flags, set-up and reports belong to the command.

mod latency;
pub mod offsets;
pub mod records;
pub mod transactions;

pub use latency::Latency;
