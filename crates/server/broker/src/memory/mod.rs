//! The memory that all client connections share.

mod budget;
mod responses;

pub use budget::{Budget, Exhausted, Hold};
pub use responses::{Lease, Priority, ResponseMemory};
