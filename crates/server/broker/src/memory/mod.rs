//! The memory that all client connections share, and the memory of the state that they leave behind.

mod budget;
mod responses;
mod state;

pub use budget::{Budget, Exhausted, Hold};
pub use responses::{Lease, Priority, ResponseMemory};
pub use state::{Charge, Fill, Metrics, StateLimits, StateMemory};
