//! Tests with several controllers in one process. Each has a runtime of its own. Dropping that runtime kills the
//! controller, because its sockets close. Tests wait for events; the time limits only turn a hang into a failure.

mod brokers;
mod copies;
pub mod harness;
mod levels;
pub mod members;
mod quorum;
