//! Share groups on whole nodes, driven by raw requests.

#![allow(clippy::unwrap_used, reason = "tests")]

mod delivery;
mod failover;
mod support;
