//! Share groups on whole nodes, driven by raw requests and by the Rust client.

#![allow(clippy::unwrap_used, reason = "tests")]

mod consumers;
mod delivery;
mod failover;
mod support;
