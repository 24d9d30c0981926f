//! Client requests, in the caller's task: checks them, queues them for the workers, and returns the results.

mod checking;
pub(crate) mod delete;
pub(crate) mod fetch;
mod mirror;
pub(crate) mod produce;
pub(crate) mod queries;
mod share;
mod validating;
