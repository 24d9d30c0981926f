//! Registries over a real cluster, asked by HTTP.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod answers;
mod nodes;
mod support;
